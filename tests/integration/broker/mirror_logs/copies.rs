//! The batches that a mirror accepts from its source, and how it stores them (rules M2, M3).

use harness::client::{assigned_topic, connect, request_topic, text, until_all};
use harness::eventually;
use ketcd::client::messages::create_topics_request::CreatableTopicConfig;
use ketcd::protocol::records::NewRecord;
use ketcd::protocol::records::compression::Codec;
use ketcd::replication::traffic::Totals;

use super::*;
use crate::broker::fixture::{OwnBroker, fresh_name, is_served, peer, topic};
use crate::broker::security::SecureBroker;

async fn error_of(peer: &mut BrokerConn, request: &ProduceRequest) -> ErrorCode {
    code(send(peer, request).await.error_code)
}

#[tokio::test]
async fn batches_are_stored_unchanged_but_for_the_leader_epoch_whatever_the_settings_say() {
    let mut peer = peer().await;
    let settings = [
        ("compression.type", "zstd"),
        ("message.timestamp.type", "LogAppendTime"),
        ("max.message.bytes", "100"),
        ("cleanup.policy", "compact"),
    ];
    let topic = mirror(&mut peer, &settings).await;
    let mut without_key = BatchBuilder::new().base_offset(0).codec(Codec::Lz4, None);
    without_key.push(NewRecord { timestamp: LONG_AGO, key: None, value: Some(b"a"), headers: &[] }).unwrap();
    let whole = record(1, "b");
    let mut compacted = BatchHeader { last_offset_delta: 3, ..BatchHeader::parse(&whole).unwrap() };
    let sequence = |number| BatchBuilder::new().producer(COPIED_PRODUCER, 0, number);
    let batches = [
        without_key.build(),
        compacted.write(&whole[BATCH_HEADER_BYTES..]).into(),
        gap(5..20),
        record_of(sequence(7), 20, &"large".repeat(100)),
        record_of(sequence(7), 21, "same sequence"),
    ];

    copy(&mut peer, &topic, &batches, 0).await;

    // Consumers do not get the batch of the gap.
    let stored = fetch(&mut peer, &topic.name, 0, 0).await.records.unwrap();
    let mut stamped = batches.map(|batch| {
        let header = BatchHeader { partition_leader_epoch: 0, ..BatchHeader::parse(&batch).unwrap() };
        [&header.to_bytes(), &batch[BATCH_HEADER_BYTES..]].concat()
    });
    stamped[2].clear();
    assert_eq!(stored, stamped.concat());
}

#[tokio::test]
async fn consumer_gets_one_empty_batch_only_if_nothing_else_takes_it_to_the_end() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[]).await;
    copy(&mut peer, &topic, &[record(0, "a"), gap(1..4), gap(4..9)], 0).await;
    for (from, expected) in [(0, 0..1), (1, 4..9)] {
        let fetched = headers(&fetch(&mut peer, &topic.name, 0, from).await.records.unwrap());
        assert_eq!(Vec::from_iter(fetched.iter().map(|it| it.base_offset..it.next_offset())), [expected]);
    }
}

/// The limit of one byte ends a read after one batch, as a segment does that is not in memory.
#[tokio::test]
async fn consumer_gets_a_record_although_a_read_ends_after_the_empty_batch_of_a_producer() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[]).await;
    let producer = BatchHeader {
        producer_id: COPIED_PRODUCER,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchHeader::EMPTY
    };
    let emptied = BatchHeader { base_offset: 1, last_offset_delta: 0, ..producer }.write(&[]).into();
    copy(&mut peer, &topic, &[record(0, "a"), emptied, gap(2..4), record(4, "b")], 0).await;

    let request = fetch_request(&topic.name, vec![fetch_partition(0, 1).with_partition_max_bytes(1)]);
    let fetched = peer.call_at(&request, 12).await.unwrap().responses.remove(0).partitions.remove(0);
    assert_eq!(Vec::from_iter(records_of(fetched.records.as_ref()).iter().map(|it| it.offset)), [4]);
}

#[tokio::test]
async fn batches_that_do_not_continue_the_log_get_its_end_and_none_is_appended() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[]).await;
    copy(&mut peer, &topic, &[record(0, "a"), record(1, "b")], 0).await;

    for offsets in [[1, 2], [3, 4], [2, 4], [2, 2]] {
        let refused = try_copy(&mut peer, &topic, &offsets.map(|offset| record(offset, "x"))).await;
        assert_eq!((code(refused.error_code), refused.base_offset), (ErrorCode::OffsetOutOfRange, 2));
        assert!(refused.error_message.unwrap().contains("ends at offset 2"), "{offsets:?}");
    }
    assert_eq!(read(&mut peer, &topic, 0).await, ["0=a", "1=b"]);
}

#[tokio::test]
async fn one_bad_batch_keeps_the_earlier_batches_out_too() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[("segment.bytes", "1048576")]).await;
    let mut flipped = record(1, "b").to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    let of_producer = |id| record_of(BatchBuilder::new().producer(id, 0, 0), 1, "b");
    let cases = [
        (flipped.into(), ErrorCode::CorruptMessage),
        (record(1, "b").slice(..BATCH_HEADER_BYTES + 1), ErrorCode::CorruptMessage),
        (of_producer(5), ErrorCode::InvalidRecord),
        (of_producer(-2), ErrorCode::InvalidRecord),
        (marker(1, 5, true), ErrorCode::InvalidRecord),
        (record(1, &"x".repeat(1 << 20)), ErrorCode::RecordListTooLarge),
    ];

    for (bad, expected) in cases {
        assert_eq!(code(try_copy(&mut peer, &topic, &[record(0, "a"), bad]).await.error_code), expected);
    }
    assert_eq!(end_of(&mut peer, &topic).await, 0);
}

#[tokio::test]
async fn copy_needs_all_acks_and_a_mirror_of_the_same_source() {
    let mut peer = peer().await;
    let ordinary = topic(&mut peer, "no-mirror").await;
    let topic = mirror(&mut peer, &[]).await;
    let batches = [record(0, "a")];

    let to_ordinary = copy_request(&ordinary, &batches, source(0));
    assert_eq!(error_of(&mut peer, &to_ordinary).await, ErrorCode::PolicyViolation);
    for topic_id in [None, TopicId::new(Uuid::from_u128(0x51))] {
        let of_other = copy_request(&topic, &batches, CopiedFrom { topic_id, log_start: 0 });
        assert_eq!(error_of(&mut peer, &of_other).await, ErrorCode::PolicyViolation);
    }
    let unreplicated = copy_request(&topic, &batches, source(0)).with_acks(1);
    assert_eq!(error_of(&mut peer, &unreplicated).await, ErrorCode::InvalidRequiredAcks);

    assert_eq!([end_of(&mut peer, &ordinary).await, end_of(&mut peer, &topic).await], [0, 0]);
}

#[tokio::test]
async fn user_who_may_only_write_cannot_send_batches_with_their_own_offsets() {
    const TOPIC: i8 = 2;
    const WRITE: i8 = 4;
    const ALTER: i8 = 7;
    let secured = SecureBroker::start(&[]).await;
    let mut admin = secured.admin().await;
    let mut peer = connect(&secured.address("PLAINTEXT")).await;

    for [first, second] in [[WRITE, ALTER], [ALTER, WRITE]] {
        let topic = mirror(&mut admin, &[]).await;
        copy(&mut admin, &topic, &[record(0, "a")], 0).await;
        let append = copy_request(&topic, &[record(1, "b")], source(0));
        let trim = copy_request(&topic, &[], source(1));

        secured.allow("ANONYMOUS", first, TOPIC, &topic.name).await;
        assert_eq!(error_of(&mut peer, &append).await, ErrorCode::TopicAuthorizationFailed);
        assert_eq!(error_of(&mut peer, &trim).await, ErrorCode::TopicAuthorizationFailed);
        assert_eq!(read(&mut admin, &topic, 0).await, ["0=a"]);

        secured.allow("ANONYMOUS", second, TOPIC, &topic.name).await;
        assert_eq!(error_of(&mut peer, &append).await, ErrorCode::None);
    }
    secured.broker.stop().await;
}

#[tokio::test]
async fn read_committed_sees_the_transactions_as_the_source_has_ended_them() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[]).await;
    let other = COPIED_PRODUCER + 1;

    let begun = [in_transaction(0, COPIED_PRODUCER, "aborted"), in_transaction(1, other, "committed")];
    copy(&mut peer, &topic, &begun, 0).await;
    assert_eq!(transactions(&mut peer, &topic).await, (0, vec![]));

    copy(&mut peer, &topic, &[gap(2..5), marker(5, COPIED_PRODUCER, false)], 0).await;
    assert_eq!(transactions(&mut peer, &topic).await, (1, vec![(COPIED_PRODUCER, 0)]));

    copy(&mut peer, &topic, &[marker(6, other, true)], 0).await;
    assert_eq!(transactions(&mut peer, &topic).await, (7, vec![(COPIED_PRODUCER, 0)]));
}

#[tokio::test]
async fn request_with_many_small_batches_fills_several_segments() {
    let mut peer = peer().await;
    let topic = mirror(&mut peer, &[("segment.bytes", "1048576")]).await;
    let batches: Vec<_> = (0..40_000).map(|offset| record(offset, "v")).collect();

    // The thread of the connection begins to write the second request, and a storage thread the others.
    for part in [&batches[..1], &batches[1..3_000], &batches[3_000..]] {
        copy(&mut peer, &topic, part, 0).await;
    }

    let expected: Vec<_> = (0..40_000).map(|offset| format!("{offset}=v")).collect();
    assert!(read(&mut peer, &topic, 0).await == expected);
}

#[tokio::test]
async fn gaps_and_markers_do_not_count_as_produced_records() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let topic = mirror(&mut peer, &[]).await;
    let batches = [in_transaction(0, COPIED_PRODUCER, "a"), gap(1..900), marker(900, COPIED_PRODUCER, true)];

    copy(&mut peer, &topic, &batches, 0).await;

    let partition = broker.node().broker().cx.replica(&topic.name, 0).unwrap();
    let mut totals = Totals::default();
    partition.traffic().add_to(&mut totals);
    assert_eq!((totals.produced_records, totals.produced_bytes), (1, batches.concat().len() as u64));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_has_the_gaps_and_the_log_start_and_continues_as_the_leader() {
    const FIRST: i64 = 1 << 34;
    let data = [harness::directory(), harness::directory()];
    let follower = OwnBroker::start(data[0].path(), &["node.id=0"]).await;
    let etcd = format!("etcd.endpoints={}", follower.etcd());
    let leader = OwnBroker::start(data[1].path(), &["node.id=1", &etcd]).await;
    let name = fresh_name("replicated-mirror");
    let brokers = [follower.address.clone(), leader.address.clone()];
    until_all(&brokers, &name, "the brokers know each other", |view| view.brokers.len() == 2).await;

    let mut peer = connect(&leader.address).await;
    let mark = CreatableTopicConfig::default().with_name(text(MARK_SETTING)).with_value(Some(text(&mark())));
    let created = request_topic(&mut peer, assigned_topic(&name, &[&[1, 0]]).with_configs(vec![mark]));
    let topic = Topic { id: created.await.unwrap().topic_id, name };
    is_served(&mut peer, &topic.name, 0).await;

    let batches = [gap(0..FIRST), record(FIRST, "a"), gap(FIRST + 1..FIRST + 9), record(FIRST + 9, "b")];
    assert_eq!(copy(&mut peer, &topic, &batches, FIRST).await, FIRST);
    let replica = follower.node().broker().cx.replica(&topic.name, 0).unwrap();
    assert_eq!(replica.log().log_end_offset().get(), FIRST + 10, "the response waits for the follower");
    eventually("the follower deletes the gap", async || segments(data[0].path(), &topic).len() == 1).await;
    assert_eq!(replica.log().log_start_offset().get(), FIRST);

    leader.stop().await;
    let mut peer = connect(&follower.address).await;
    is_served(&mut peer, &topic.name, 0).await;
    copy(&mut peer, &topic, &[record(FIRST + 10, "c")], FIRST).await;
    let expected = [(0, "a"), (9, "b"), (10, "c")].map(|(at, value)| format!("{}={value}", FIRST + at));
    assert_eq!(read(&mut peer, &topic, FIRST).await, expected);
    follower.stop().await;
}

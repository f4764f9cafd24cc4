//! ListOffsets and OffsetForLeaderEpoch.

use harness::client::{build, list_offset, named, now_ms, produce, produce_values, text};
use harness::eventually;
use ketcd::client::messages::OffsetForLeaderEpochRequest;
use ketcd::client::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::compression::Codec;

use crate::broker::delete_records::delete;
use crate::broker::fixture::{is_served, peer, topic, topic_with};
use crate::broker::replicas::{ThreeBrokers, create};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const UNKNOWN_LEADER_EPOCH: i16 = 75;

#[tokio::test]
async fn special_timestamps_work_on_an_empty_partition() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "empty").await;
    assert_eq!(list_offset(&mut peer, &topic.name, 0, LATEST).await, (0, -1, 0, 0));
    let (code, timestamp, offset, _) = list_offset(&mut peer, &topic.name, 0, EARLIEST).await;
    assert_eq!((code, timestamp, offset), (0, -1, 0));
    assert_eq!(list_offset(&mut peer, &topic.name, 0, MAX_TIMESTAMP).await, (0, -1, -1, -1));
    assert_eq!(list_offset(&mut peer, &topic.name, 0, 0).await, (0, -1, -1, -1));
}

#[tokio::test]
async fn offsets_are_found_by_time_in_batches_of_every_codec() {
    let mut peer = peer().await;
    for codec in Codec::ALL {
        let topic = topic(&mut peer, "by-time").await;
        let t = now_ms() - 1_000_000;
        // Two batches; the largest timestamp is in the middle of the second.
        for records in
            [[(t, "0"), (t + 10, "1"), (t + 20, "2")], [(t + 30, "3"), (t + 90, "4"), (t + 40, "5")]]
        {
            let batch = build(BatchBuilder::new().codec(codec, None), &records);
            assert_eq!(produce(&mut peer, &topic.name, 0, batch).await.error_code, 0);
        }
        let cases = [
            (0, (0, t, 0, 0)),
            (t, (0, t, 0, 0)),
            (t + 1, (0, t + 10, 1, 0)),
            (t + 20, (0, t + 20, 2, 0)),
            (t + 21, (0, t + 30, 3, 0)),
            (t + 35, (0, t + 90, 4, 0)),
            (t + 90, (0, t + 90, 4, 0)),
            (t + 91, (0, -1, -1, -1)),
            (i64::MAX, (0, -1, -1, -1)),
            (LATEST, (0, -1, 6, 0)),
            (EARLIEST, (0, -1, 0, 0)),
            (MAX_TIMESTAMP, (0, t + 90, 4, 0)),
            (EARLIEST_LOCAL, (0, -1, 0, 0)),
            (LATEST_TIERED, (0, -1, -1, -1)),
        ];
        for (timestamp, expected) in cases {
            assert_eq!(
                list_offset(&mut peer, &topic.name, 0, timestamp).await,
                expected,
                "{codec:?} {timestamp}"
            );
        }
    }
}

#[tokio::test]
async fn deleted_records_do_not_have_the_largest_timestamp() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "largest-time").await;
    let t = now_ms() - 1_000_000;
    for records in [[(t + 90, "0"), (t + 50, "1")], [(t, "2"), (t + 40, "3")]] {
        let batch = build(BatchBuilder::new(), &records);
        assert_eq!(produce(&mut peer, &topic.name, 0, batch).await.error_code, 0);
    }
    let cases =
        [(0, (0, t + 90, 0, 0)), (1, (0, t + 50, 1, 0)), (2, (0, t + 40, 3, 0)), (4, (0, -1, -1, -1))];
    for (start, expected) in cases {
        assert_eq!(delete(&mut peer, &topic.name, 0, start).await, (0, start));
        assert_eq!(list_offset(&mut peer, &topic.name, 0, MAX_TIMESTAMP).await, expected);
    }
}

fn one(topic: &str, timestamp: i64, epoch: i32) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition { index: 0, current_leader_epoch: epoch, timestamp };
    let topic = ListOffsetsTopic { name: text(topic), partitions: vec![partition] };
    ListOffsetsRequest { topics: vec![topic], ..ListOffsetsRequest::default() }
}

#[tokio::test]
async fn special_timestamps_are_refused_below_their_version() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "special").await;
    for (timestamp, first) in [
        (MAX_TIMESTAMP, 7),
        (EARLIEST_LOCAL, 8),
        (LATEST_TIERED, 9),
        (EARLIEST_PENDING_UPLOAD, 11),
        (-7, i16::MAX),
    ] {
        for version in 1..=11 {
            let response = peer.call_at(&one(&topic.name, timestamp, -1), version).await.unwrap();
            let found = response.topics[0].partitions[0];
            let is_known = version >= first;
            let expected = if is_known { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
            assert_eq!(found.error, expected, "timestamp {timestamp} in v{version}");
            let has_offset = is_known && timestamp == EARLIEST_LOCAL;
            assert_eq!(found.offset, if has_offset { 0 } else { -1 }, "timestamp {timestamp} in v{version}");
        }
    }
}

#[tokio::test]
async fn invalid_requests_get_their_error_codes() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "wrong").await;
    let unknown = (UNKNOWN_TOPIC_OR_PARTITION, -1, -1, -1);
    assert_eq!(list_offset(&mut peer, "no-such-topic", 0, LATEST).await, unknown);
    assert_eq!(list_offset(&mut peer, &topic.name, 1, LATEST).await, unknown);
    for version in 4..=11 {
        let response = peer.call_at(&one(&topic.name, LATEST, 3), version).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error, ErrorCode::UnknownLeaderEpoch, "v{version}");
    }
}

#[tokio::test]
async fn end_offset_of_leader_epoch_is_returned() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "epoch-end").await;
    produce_values(&mut peer, &topic.name, 0, &["a", "b"]).await;
    let partition = |index: i32, current: i32, epoch: i32| {
        OffsetForLeaderPartition::default()
            .with_partition(index)
            .with_current_leader_epoch(current)
            .with_leader_epoch(epoch)
    };
    let asked = vec![
        partition(0, -1, 0),
        partition(0, 0, 0),
        partition(0, 0, 7),
        partition(0, 7, 0),
        partition(1, -1, 0),
        partition(0, -1, -1),
    ];
    let topic = OffsetForLeaderTopic::default().with_topic(named(&topic.name)).with_partitions(asked);
    for version in 2..=4 {
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic.clone()]);
        let request = if version >= 3 { request.with_replica_id((-1).into()) } else { request };
        let response = peer.call_at(&request, version).await.unwrap();
        let ends: Vec<_> = response.topics[0]
            .partitions
            .iter()
            .map(|it| (it.error_code, it.leader_epoch, it.end_offset))
            .collect();
        let expected = [
            (0, 0, 2),
            (0, 0, 2),
            (0, -1, -1),
            (UNKNOWN_LEADER_EPOCH, -1, -1),
            (UNKNOWN_TOPIC_OR_PARTITION, -1, -1),
            (0, -1, -1),
        ];
        assert_eq!(ends, expected, "v{version}");
    }
}

#[tokio::test]
async fn offsets_are_found_by_log_append_time() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "append-time", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    let mut times = Vec::new();
    for codec in Codec::ALL {
        let batch = build(BatchBuilder::new().codec(codec, None), &[(5, "a"), (6, "b")]);
        let response = produce(&mut peer, &topic.name, 0, batch).await;
        times.push(response.log_append_time_ms);
        // The next batch must get a later timestamp.
        eventually("a millisecond", async || now_ms() > response.log_append_time_ms).await;
    }
    for (n, time) in (0i64..).zip(&times) {
        assert_eq!(list_offset(&mut peer, &topic.name, 0, *time).await, (0, *time, n * 2, 0), "batch {n}");
    }
    let last = times[4];
    assert_eq!(list_offset(&mut peer, &topic.name, 0, last + 1).await, (0, -1, -1, -1));
    assert_eq!(list_offset(&mut peer, &topic.name, 0, MAX_TIMESTAMP).await, (0, last, 8, 0));
}

#[tokio::test]
async fn follower_answers_only_the_replica_id_for_debugging() {
    let trio = ThreeBrokers::start().await;
    let mut leader = trio.peer(0).await;
    let (topic, _) = create(&mut leader, &[&[0, 1]]).await;
    is_served(&mut leader, &topic, 0).await;
    produce_values(&mut leader, &topic, 0, &["a", "b"]).await;

    let refused = (ErrorCode::NotLeaderOrFollower, -1);
    for (broker, replica_id, expected) in
        [(1, -2, (ErrorCode::None, 2)), (1, -1, refused), (1, 0, refused), (2, -2, refused)]
    {
        let mut peer = trio.peer(broker).await;
        let request = ListOffsetsRequest { replica_id, ..one(&topic, LATEST, -1) };
        eventually(&format!("broker {broker} answers {replica_id} with {expected:?}"), async || {
            let found = peer.call(&request).await.unwrap().topics[0].partitions[0];
            (found.error, found.offset) == expected
        })
        .await;
    }
    trio.stop().await;
}

//! Idempotent producers: InitProducerId, sequences, epochs, DescribeProducers.

use std::collections::BTreeSet;

use bytes::Bytes;
use harness::client::{build, fetch, named, now_ms, produce, values_of};
use ketcd::client::BrokerConn;
use ketcd::client::messages::create_partitions_request::CreatePartitionsTopic;
use ketcd::client::messages::describe_producers_request::TopicRequest;
use ketcd::client::messages::{CreatePartitionsRequest, DescribeProducersRequest, InitProducerIdRequest};
use ketcd::protocol::records::BatchBuilder;

use crate::broker::fixture::{LONG_MS, peer, topic, topic_with};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const INVALID_PRODUCER_EPOCH: i16 = 47;

async fn init(peer: &mut BrokerConn) -> i64 {
    let request =
        InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    let response = peer.call_at(&request, 5).await.unwrap();
    assert_eq!((response.error_code, response.producer_epoch), (0, 0));
    response.producer_id.0
}

fn sequenced(id: i64, epoch: i16, sequence: i32, values: &[&str]) -> Bytes {
    let now = now_ms();
    let records: Vec<_> = values.iter().map(|value| (now, *value)).collect();
    build(BatchBuilder::new().producer(id, epoch, sequence), &records)
}

async fn add_second_partition(peer: &mut BrokerConn, topic: &str) {
    let wanted =
        CreatePartitionsTopic::default().with_name(named(topic)).with_count(2).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![wanted]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&request, 3).await.unwrap().results[0].error_code, 0);
}

#[tokio::test]
async fn each_producer_gets_a_unique_id() {
    let mut ids = BTreeSet::new();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..8 {
        tasks.spawn(async {
            let mut peer = peer().await;
            let mut ids = Vec::new();
            for _ in 0..200 {
                ids.push(init(&mut peer).await);
            }
            ids
        });
    }
    while let Some(got) = tasks.join_next().await {
        for id in got.unwrap() {
            assert!(id >= 0 && ids.insert(id), "{id} was given twice");
        }
    }
    assert_eq!(ids.len(), 1600);
}

#[tokio::test]
async fn repeated_batch_is_stored_once_and_returns_its_offset() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "duplicates").await;
    let id = init(&mut peer).await;
    let batches: Vec<_> = (0..5).map(|n| sequenced(id, 0, n * 2, &["a", "b"])).collect();
    for (n, batch) in (0..).zip(&batches) {
        let response = produce(&mut peer, &topic.name, 0, batch.clone()).await;
        assert_eq!((response.error_code, response.base_offset), (0, n * 2));
    }
    // The broker recognizes repetitions of the last five batches.
    for (n, batch) in (0..).zip(&batches) {
        let response = produce(&mut peer, &topic.name, 0, batch.clone()).await;
        assert_eq!((response.error_code, response.base_offset), (0, n * 2), "batch {n} again");
    }
    assert_eq!(fetch(&mut peer, &topic.name, 0, 0).await.high_watermark, 10);
}

#[tokio::test]
async fn sequence_gap_is_refused_as_out_of_order() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "gaps").await;
    let id = init(&mut peer).await;
    assert_eq!(produce(&mut peer, &topic.name, 0, sequenced(id, 0, 0, &["a"])).await.error_code, 0);
    for sequence in [2, 7, i32::MAX] {
        let response = produce(&mut peer, &topic.name, 0, sequenced(id, 0, sequence, &["x"])).await;
        assert_eq!(response.error_code, OUT_OF_ORDER_SEQUENCE_NUMBER, "sequence {sequence}");
    }
    let response = produce(&mut peer, &topic.name, 0, sequenced(id, 0, 1, &["b"])).await;
    assert_eq!((response.error_code, response.base_offset), (0, 1));
    let fetched = fetch(&mut peer, &topic.name, 0, 0).await;
    assert_eq!(values_of(fetched.records.as_ref()), ["a", "b"]);
}

#[tokio::test]
async fn batch_after_a_refused_batch_is_refused_too() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "refused").await;
    let id = init(&mut peer).await;
    let batch = |sequence, value| sequenced(id, 0, sequence, &[value]);
    assert_eq!(
        produce(&mut peer, &topic.name, 1, batch(0, "a")).await.error_code,
        UNKNOWN_TOPIC_OR_PARTITION
    );
    add_second_partition(&mut peer, &topic.name).await;
    // The client sent this batch before it got the error for the first one; the broker has no state of the
    // producer.
    let response = produce(&mut peer, &topic.name, 1, batch(1, "b")).await;
    assert_eq!(response.error_code, NOT_LEADER_OR_FOLLOWER);
    for (sequence, value) in [(0, "a"), (1, "b")] {
        assert_eq!(produce(&mut peer, &topic.name, 1, batch(sequence, value)).await.error_code, 0);
    }
    let fetched = fetch(&mut peer, &topic.name, 1, 0).await;
    assert_eq!(values_of(fetched.records.as_ref()), ["a", "b"]);
    // On a partition with records a producer may start with any sequence, because its earlier state may have
    // expired.
    assert_eq!(produce(&mut peer, &topic.name, 0, batch(7, "c")).await.error_code, 0);
}

#[tokio::test]
async fn producer_that_has_gone_on_with_another_leader_need_not_repeat_its_refused_batch() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "returned").await;
    let id = init(&mut peer).await;
    let refused = produce(&mut peer, &topic.name, 1, sequenced(id, 0, 0, &["a"])).await;
    assert_eq!(refused.error_code, UNKNOWN_TOPIC_OR_PARTITION);
    add_second_partition(&mut peer, &topic.name).await;

    // Meanwhile another leader takes the sequences 0 to 4, and those records are deleted.
    for error_code in [NOT_LEADER_OR_FOLLOWER, 0] {
        assert_eq!(
            produce(&mut peer, &topic.name, 1, sequenced(id, 0, 5, &["f"])).await.error_code,
            error_code
        );
    }
}

#[tokio::test]
async fn older_epoch_is_fenced_and_newer_epoch_starts_at_sequence_zero() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "epochs").await;
    let id = init(&mut peer).await;
    assert_eq!(produce(&mut peer, &topic.name, 0, sequenced(id, 1, 0, &["a"])).await.error_code, 0);
    let response = produce(&mut peer, &topic.name, 0, sequenced(id, 0, 1, &["x"])).await;
    assert_eq!(response.error_code, INVALID_PRODUCER_EPOCH);
    let response = produce(&mut peer, &topic.name, 0, sequenced(id, 2, 5, &["x"])).await;
    assert_eq!(response.error_code, OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(produce(&mut peer, &topic.name, 0, sequenced(id, 2, 0, &["b"])).await.error_code, 0);
    assert_eq!(fetch(&mut peer, &topic.name, 0, 0).await.high_watermark, 2);
}

#[tokio::test]
async fn active_producers_are_described_per_partition() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "described", 2, &[]).await;
    let id = init(&mut peer).await;
    let before = now_ms();
    assert_eq!(produce(&mut peer, &topic.name, 0, sequenced(id, 4, 0, &["a", "b"])).await.error_code, 0);
    let asked = TopicRequest::default().with_name(named(&topic.name)).with_partition_indexes(vec![0, 1, 2]);
    let unknown = TopicRequest::default().with_name(named("no-such-topic")).with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![asked, unknown]);
    let response = peer.call(&request).await.unwrap();
    let partitions = &response.topics[0].partitions;
    let producer = &partitions[0].active_producers[0];
    let state = (producer.producer_id.0, producer.producer_epoch, producer.last_sequence);
    assert_eq!(state, (id, 4, 1));
    assert!((before..=now_ms()).contains(&producer.last_timestamp));
    assert_eq!((partitions[1].error_code, partitions[1].active_producers.len()), (0, 0));
    assert_eq!(partitions[2].error_code, 3);
    assert_eq!(response.topics[1].partitions[0].error_code, 3);
}

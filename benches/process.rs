//! Measurements of the real binary as a whole: start, many partitions, memory.
//! `cargo bench -p ketcd --bench process` prints one line per measurement, with the median of [`RUNS`] runs,
//! the minimum and the maximum. Throughput and latency are measured by `ketcd perf`.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use harness::measure::{Measurement, create, ms, start_broker};
use harness::{TIMEOUT, logs};
use ketcd::client::messages::TopicName;
use ketcd::client::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ketcd::client::{BrokerConn, StrBytes};
use ketcd::types::Clock;

const RUNS: usize = 5;

/// Sends one record to each partition of `partitions`, in one request.
async fn produce(peer: &mut BrokerConn, topic: &str, partitions: std::ops::Range<i32>) {
    let batch = logs::batch(1, 100);
    let data = partitions
        .map(|index| PartitionProduceData::default().with_index(index).with_records(Some(batch.clone())))
        .collect();
    let topic = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partition_data(data);
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(60_000).with_topic_data(vec![topic]);
    let response = peer.call_within(&request, 9, TIMEOUT).await.expect("an answer");
    let responses = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    assert!(responses.into_iter().all(|answer| answer.error_code == 0), "every append is acknowledged");
}

/// Time from exec to the first acknowledged produce, with a new data directory (including topic creation),
/// and with one that has the topic.
async fn starts(clock: &Clock) -> [Measurement; 2] {
    let mut fresh = Vec::new();
    let mut again = Vec::new();
    for _ in 0..RUNS {
        let data = tempfile::tempdir().unwrap();
        let begun = clock.moment();
        let mut broker = start_broker(data.path(), &[]);
        let mut peer = broker.peer().await;
        create(&mut peer, "first", 1).await;
        produce(&mut peer, "first", 0..1).await;
        fresh.push(ms(clock.moment() - begun));
        broker.stop();
        let begun = clock.moment();
        let mut broker = start_broker(data.path(), &[]);
        produce(&mut broker.peer().await, "first", 0..1).await;
        again.push(ms(clock.moment() - begun));
        broker.stop();
    }
    [
        Measurement { name: "exec to first acknowledged produce, new directory", unit: "ms", runs: fresh },
        Measurement { name: "exec to first acknowledged produce, clean restart", unit: "ms", runs: again },
    ]
}

/// Creates a topic of 1,000 partitions: time until one partition accepts a record, and until each has
/// accepted one.
async fn thousand(clock: &Clock) -> [Measurement; 2] {
    let mut producible = Vec::new();
    let mut produced = Vec::new();
    for _ in 0..RUNS {
        let data = tempfile::tempdir().unwrap();
        let mut broker = start_broker(data.path(), &[]);
        let mut peer = broker.peer().await;
        let begun = clock.moment();
        create(&mut peer, "many", 1000).await;
        produce(&mut peer, "many", 999..1000).await;
        producible.push(ms(clock.moment() - begun));
        produce(&mut peer, "many", 0..1000).await;
        produced.push(ms(clock.moment() - begun));
        broker.stop();
    }
    [
        Measurement { name: "1,000 partitions created, first one produced to", unit: "ms", runs: producible },
        Measurement { name: "1,000 partitions created, every one produced to", unit: "ms", runs: produced },
    ]
}

/// 4,000 partitions with one record each: the time of a clean start, and the memory of an idle partition.
async fn four_thousand(clock: &Clock) -> [Measurement; 3] {
    let mut start = Vec::new();
    let mut unused = Vec::new();
    let mut used = Vec::new();
    let data = tempfile::tempdir().unwrap();
    let mut broker = start_broker(data.path(), &[]);
    let mut peer = broker.peer().await;
    produce_nothing(&mut peer).await;
    let empty = broker.memory_bytes("RssAnon") / 1024;
    create(&mut peer, "idle", 4000).await;
    unused.push(((broker.memory_bytes("RssAnon") / 1024).saturating_sub(empty)) as f64 / 4000.0);
    for first in (0..4000).step_by(1000) {
        produce(&mut peer, "idle", first..first + 1000).await;
    }
    broker.stop();
    for _ in 0..RUNS {
        let begun = clock.moment();
        let mut broker = start_broker(data.path(), &[]);
        produce(&mut broker.peer().await, "idle", 7..8).await;
        start.push(ms(clock.moment() - begun));
        used.push(((broker.memory_bytes("RssAnon") / 1024).saturating_sub(empty)) as f64 / 4000.0);
        broker.stop();
    }
    [
        Measurement { name: "clean start with 4,000 partitions, to first produce", unit: "ms", runs: start },
        Measurement { name: "an idle partition, never used", unit: "KiB", runs: unused },
        Measurement { name: "an idle partition with data, after a restart", unit: "KiB", runs: used },
    ]
}

/// Makes the broker allocate what the first topic and the first append need once, so that it is not counted
/// per partition.
async fn produce_nothing(peer: &mut BrokerConn) {
    create(peer, "warm", 1).await;
    produce(peer, "warm", 0..1).await;
}

fn main() {
    let clock = Clock::system();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let marks = runtime.block_on(async {
        let mut marks = Vec::from(starts(&clock).await);
        marks.extend(thousand(&clock).await);
        marks.extend(four_thousand(&clock).await);
        marks
    });
    marks.into_iter().for_each(Measurement::print);
}

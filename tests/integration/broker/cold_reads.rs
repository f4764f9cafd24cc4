//! A request for many partitions does not wait for the disk once for each of them.

use std::path::Path;

use harness::client::share_member::{ShareMember, acquired, from_earliest};
use harness::client::{connect, fetch_partition, fetch_request, named, produce_values, values_of};
use harness::{eventually, pause};
use ketcd::broker::fetch::DISK_WAIT_MAX;
use ketcd::client::BrokerConn;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::{DeleteRecordsRequest, FetchRequest, FetchResponse};
use ketcd::protocol::messages::share_fetch::{AcknowledgedPartition, ShareFetch};

use crate::broker::fixture::{LONG_MS, OwnBroker, topic_with};

/// Further partitions of the topic. Each can block the storage thread once.
const SPARE_PARTITIONS: u8 = 3;

/// A broker with a topic whose logs have one record each, and are closed.
struct ColdTopic {
    broker: OwnBroker,
    name: String,
    partitions: i32,
}

impl ColdTopic {
    async fn start(data: &Path, partitions: i32) -> Self {
        let slow = data.join("slow").display().to_string();
        let fast = data.join("fast").display().to_string();
        let dirs = format!("log.dirs={slow},{fast}");
        let cordoned = format!("cordoned.log.dirs={fast}");

        let broker = OwnBroker::start(data, &[&dirs, &cordoned]).await;
        let mut peer = connect(&broker.address).await;
        let count = partitions + i32::from(SPARE_PARTITIONS);
        let name = topic_with(&mut peer, "cold", count, &[]).await.name;
        for partition in 0..count {
            produce_values(&mut peer, &name, partition, &["v"]).await;
        }
        broker.stop().await;

        // Internal topics must not wait for the slow directory, and background work must not open its logs.
        let cordoned = format!("cordoned.log.dirs={slow}");
        let retention = format!("log.retention.check.interval.ms={LONG_MS}");
        let keys =
            [&dirs, &cordoned, &retention, "storage.threads=1", "data.threads=1", "log.scrub.interval.ms=0"];
        Self { broker: OwnBroker::start(data, &keys).await, name, partitions }
    }

    /// The number of logs that wait for the storage thread.
    fn waiting_logs(&self) -> usize {
        let topic = self.broker.node().broker().cx.partitions.topic(&self.name).unwrap();
        (0..self.partitions).filter(|index| topic.partition(*index).unwrap().log().jobs() > 0).count()
    }

    /// Blocks the storage thread until `request` has waited for longer than [`DISK_WAIT_MAX`]. `logs` is the
    /// number of logs that must be waiting.
    async fn with_slow_disk<T>(&self, logs: usize, request: impl Future<Output = T>) -> T {
        let cx = &self.broker.node().broker().cx;
        let faults = cx.log_dirs.faults(0).unwrap();
        // The first append to a closed log runs on the storage thread.
        let spare = (self.partitions..).map(|index| cx.partitions.partition(&self.name, index).unwrap());
        let closed =
            spare.take(SPARE_PARTITIONS.into()).find(|partition| !partition.log().is_open()).unwrap();
        let mut producer = connect(&self.broker.address).await;

        faults.set_hold_writes(true);
        let blocks = produce_values(&mut producer, &self.name, closed.name().partition, &["v"]);
        let waits = async {
            eventually("the append has the storage thread", async || closed.log().is_open()).await;
            request.await
        };
        let releases = async {
            eventually("the request waits for the disk", async || self.waiting_logs() >= logs).await;
            // The only data thread answers the handshake when the request has begun to wait.
            connect(&self.broker.address).await;
            pause(DISK_WAIT_MAX).await;

            let waiting = self.waiting_logs();
            faults.set_hold_writes(false);
            assert_eq!(waiting, logs);
        };

        let (_, response, ()) = tokio::join!(blocks, waits, releases);
        response
    }

    fn request(&self, partitions: &[i32]) -> FetchRequest {
        fetch_request(&self.name, partitions.iter().map(|index| fetch_partition(*index, 0)).collect())
    }

    async fn slow_fetch(&self, peer: &mut BrokerConn, request: &FetchRequest) -> FetchResponse {
        self.with_slow_disk(1, peer.call_at(request, 12)).await.unwrap()
    }
}

/// The partitions that have records in the response.
fn served(response: &FetchResponse) -> Vec<i32> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(partitions.clone().all(|one| one.error_code == 0), "{response:?}");
    partitions
        .filter(|one| !values_of(one.records.as_ref()).is_empty())
        .map(|one| one.partition_index)
        .collect()
}

#[tokio::test]
async fn fetch_responds_after_one_slow_read_with_all_records_that_are_in_memory() {
    let data = harness::directory();
    let cold = ColdTopic::start(data.path(), 4).await;
    let mut peer = connect(&cold.broker.address).await;
    let recent = produce_values(&mut peer, &cold.name, 3, &["recent"]).await;

    let mut request = cold.request(&[0, 1, 2]).with_min_bytes(1 << 20).with_max_wait_ms(LONG_MS);
    request.topics[0].partitions.push(fetch_partition(3, recent));
    assert_eq!(served(&cold.slow_fetch(&mut peer, &request).await), [0, 3]);
    cold.broker.stop().await;
}

#[tokio::test]
async fn cold_partitions_take_turns_whatever_the_order_of_the_requests() {
    let data = harness::directory();
    let cold = ColdTopic::start(data.path(), 4).await;
    let mut peer = connect(&cold.broker.address).await;

    for (asked, expected) in [(&[1, 2, 3][..], 1), (&[0, 3, 2], 2), (&[0, 3], 3)] {
        assert_eq!(served(&cold.slow_fetch(&mut peer, &cold.request(asked)).await), [expected]);
    }
    cold.broker.stop().await;
}

#[tokio::test]
async fn session_gets_a_cold_partition_later_without_naming_it_again() {
    let data = harness::directory();
    let cold = ColdTopic::start(data.path(), 2).await;
    let mut peer = connect(&cold.broker.address).await;

    let first = cold.slow_fetch(&mut peer, &cold.request(&[0, 1]).with_session_epoch(0)).await;
    assert_eq!(served(&first), [0]);

    let next = fetch_request(&cold.name, vec![fetch_partition(0, 1)]);
    let next = next.with_session_id(first.session_id).with_session_epoch(1);
    assert_eq!(served(&cold.slow_fetch(&mut peer, &next).await), [1]);
    cold.broker.stop().await;
}

#[tokio::test]
async fn share_fetch_responds_after_one_slow_read_and_continues_with_the_next_partition() {
    let data = harness::directory();
    let cold = ColdTopic::start(data.path(), 3).await;
    from_earliest(&cold.broker.address, "workers").await;
    let mut member = ShareMember::join(&cold.broker.address, "workers", "m", &cold.name).await;

    let name_all = |request: &mut ShareFetch| {
        request.max_wait_ms = LONG_MS;
        request.topics[0].1 =
            (0..3).map(|index| AcknowledgedPartition { index, batches: Vec::new() }).collect();
    };
    for _ in 0..3 {
        let response = cold.with_slow_disk(1, member.fetch_loaded(name_all)).await;
        assert_eq!(acquired(&response), [(0..1, 1)]);
    }
    cold.broker.stop().await;
}

#[tokio::test]
async fn delete_records_begins_in_all_partitions_before_it_waits_for_one() {
    let data = harness::directory();
    let cold = ColdTopic::start(data.path(), 40).await;
    let mut peer = connect(&cold.broker.address).await;

    let partitions =
        (0..40).map(|index| DeleteRecordsPartition::default().with_partition_index(index).with_offset(1));
    let topic =
        DeleteRecordsTopic::default().with_name(named(&cold.name)).with_partitions(partitions.collect());
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);

    let response = cold.with_slow_disk(40, peer.call_at(&request, 2)).await.unwrap();
    assert!(response.topics[0].partitions.iter().all(|one| one.low_watermark == 1), "{response:?}");
    cold.broker.stop().await;
}

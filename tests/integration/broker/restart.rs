//! A broker that restarts on its directory keeps topics, records, producers and configuration.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use harness::client::{
    batch, build, connect, fetch, fetch_partition, fetch_request, list_offset, named, now_ms, produce,
    produce_values, values_of,
};
use harness::eventually;
use harness::process::command;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::{DeleteRecordsRequest, DescribeClusterRequest, InitProducerIdRequest};
use ketcd::client::reports::ProblemKind;
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::BATCH_HEADER_BYTES;

use crate::broker::configs::{TOPIC, alter};
use crate::broker::fixture::{LONG_MS, OwnBroker, config, groups_are_served, is_served, topic, topic_with};
use crate::broker::waiting_fetch::WaitingFetch;

#[tokio::test]
async fn partition_with_lost_log_continues_after_its_old_offsets_and_reports_it() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let lost = topic(&mut peer, "lost").await;
    produce_values(&mut peer, &lost.name, 0, &["a", "b", "c"]).await;
    broker.stop().await;
    std::fs::remove_dir_all(data.path().join(format!("{}-0", lost.name))).unwrap();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let response = eventually("the partition is served again", async || {
        let response = produce(&mut peer, &lost.name, 0, batch(&["d"])).await;
        (response.error_code == 0).then_some(response)
    });
    assert_eq!(response.await.base_offset, 3, "no offset is used twice");
    let problems = broker.node().broker().reports.problems();
    let found = problems.iter().find(|problem| problem.kind == ProblemKind::LostRecords);
    assert_eq!(found.map(|problem| problem.count), Some(3), "{problems:?}");
    broker.stop().await;
}

#[tokio::test]
async fn restart_keeps_topics_records_producers_and_configuration() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let cluster_id = peer.call(&DescribeClusterRequest::default()).await.unwrap().cluster_id;
    let init =
        InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    let id = peer.call_at(&init, 5).await.unwrap().producer_id.0;
    let kept = topic_with(&mut peer, "kept", 3, &[("retention.ms", "5000000")]).await;
    let trimmed = topic(&mut peer, "trimmed").await;
    let now = now_ms();
    let sequenced =
        |sequence: i32, value: &str| build(BatchBuilder::new().producer(id, 0, sequence), &[(now, value)]);
    assert_eq!(produce(&mut peer, &kept.name, 1, sequenced(0, "one")).await.error_code, 0);
    assert_eq!(produce(&mut peer, &kept.name, 1, sequenced(1, "two")).await.error_code, 0);
    produce_values(&mut peer, &trimmed.name, 0, &["a"]).await;
    produce_values(&mut peer, &trimmed.name, 0, &["b"]).await;
    let before = DeleteRecordsPartition::default().with_partition_index(0).with_offset(1);
    let before = DeleteRecordsTopic::default().with_name(named(&trimmed.name)).with_partitions(vec![before]);
    let request = DeleteRecordsRequest::default().with_topics(vec![before]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&request, 2).await.unwrap().topics[0].partitions[0].error_code, 0);
    assert_eq!(alter(&mut peer, TOPIC, &trimmed.name, "max.message.bytes", 0, Some("1000")).await, 0);
    broker.stop().await;

    let mut next_id = id;
    for round in 0..3 {
        let broker = OwnBroker::start_with(config(data.path(), &[])).await;
        let mut peer = connect(&broker.address).await;
        assert_eq!(peer.call(&DescribeClusterRequest::default()).await.unwrap().cluster_id, cluster_id);
        // "latest" returns the end offset even as the first request.
        let (code, _, latest, _) = list_offset(&mut peer, &kept.name, 1, -1).await;
        assert_eq!((code, latest), (0, 2 + round));
        let fetched = fetch(&mut peer, &kept.name, 1, 0).await;
        assert_eq!(&values_of(fetched.records.as_ref())[..2], ["one", "two"]);
        is_served(&mut peer, &trimmed.name, 0).await;
        let fetched = fetch(&mut peer, &trimmed.name, 0, 1).await;
        assert_eq!(
            (values_of(fetched.records.as_ref()), fetched.log_start_offset),
            (vec!["b".to_owned()], 1)
        );
        // The broker still has the producer's state: it detects a repetition and a gap.
        let again = produce(&mut peer, &kept.name, 1, sequenced(round as i32 + 1, "two")).await;
        assert_eq!((again.error_code, again.base_offset), (0, 1 + round), "round {round}");
        let gap = produce(&mut peer, &kept.name, 1, sequenced(99, "gap")).await;
        assert_eq!(gap.error_code, 45);
        let next = produce(&mut peer, &kept.name, 1, sequenced(round as i32 + 2, "next")).await;
        assert_eq!((next.error_code, next.base_offset), (0, 2 + round));
        let large = produce(&mut peer, &trimmed.name, 0, batch(&[&"x".repeat(2000)])).await;
        assert_eq!(large.error_code, 10, "the topic's configuration is kept");
        let fresh = peer.call_at(&init, 5).await.unwrap().producer_id.0;
        assert!(fresh > next_id, "producer id {fresh} was assigned before");
        next_id = fresh;
        broker.stop().await;
    }
}

#[tokio::test]
async fn stop_sends_response_to_parked_fetch() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "stopping").await;
    produce_values(&mut peer, &topic.name, 0, &["a"]).await;
    let request = fetch_request(&topic.name, vec![fetch_partition(0, 1)]);
    let parked = WaitingFetch::start(&broker.address, request).await;
    broker.stop().await;
    assert_eq!(parked.response().await.responses[0].partitions[0].high_watermark, 1);
    assert!(peer.call_at(&DescribeClusterRequest::default(), 0).await.is_err(), "the connection is closed");
}

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const LEADER_NOT_AVAILABLE: i16 = 5;

/// A log that cannot be recovered before this is dropped: its segment is replaced by a FIFO, whose opening
/// waits for a writer.
struct HeldLog {
    segment: PathBuf,
    original: PathBuf,
    fifo: PathBuf,
}

impl HeldLog {
    fn new(data: &Path, partition: &str) -> Self {
        let segment = data.join(partition).join("00000000000000000000.log");
        let held = Self {
            segment,
            original: data.join(format!("{partition}.original")),
            fifo: data.join(format!("{partition}.fifo")),
        };
        fs::rename(&held.segment, &held.original).unwrap();
        assert!(command("mkfifo").arg(&held.segment).status().unwrap().success());
        held
    }
}

impl Drop for HeldLog {
    fn drop(&mut self) {
        fs::rename(&self.segment, &self.fifo).unwrap();
        fs::rename(&self.original, &self.segment).unwrap();
        // Opened for both, it does not wait itself.
        OpenOptions::new().read(true).write(true).open(&self.fifo).unwrap();
    }
}

#[tokio::test]
async fn log_in_recovery_does_not_delay_other_partitions_of_a_request() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic_with(&mut peer, "recovers", 2, &[]).await;
    for partition in 0..2 {
        produce_values(&mut peer, &topic.name, partition, &["v"]).await;
    }
    broker.stop().await;
    fs::remove_file(data.path().join(".kafka_cleanshutdown")).unwrap();
    let held = HeldLog::new(data.path(), &format!("{}-0", topic.name));
    let broker = OwnBroker::start_with(config(data.path(), &[])).await;
    // If the test fails, this is dropped before the broker, which waits for its storage threads.
    let held = held;
    let mut peer = connect(&broker.address).await;
    eventually("the other log is recovered", async || {
        fetch(&mut peer, &topic.name, 1, 0).await.error_code == 0
    })
    .await;
    let both = fetch_request(&topic.name, vec![fetch_partition(0, 0), fetch_partition(1, 0)]);
    let both = both.with_max_wait_ms(500);
    let response = peer.call_at(&both, 12).await.unwrap();
    let partitions = response.responses[0].partitions.iter();
    let found: Vec<_> = partitions.map(|it| (it.error_code, values_of(it.records.as_ref()))).collect();
    assert_eq!(found, [(NOT_LEADER_OR_FOLLOWER, vec![]), (0, vec!["v".to_owned()])]);
    assert_eq!(list_offset(&mut peer, &topic.name, 0, -1).await.0, LEADER_NOT_AVAILABLE);
    drop(held);
    broker.stop().await;
}

/// Leaves the offsets topic and `count` logs with two batches behind, as a kill does. Returns the folders of
/// these logs.
async fn unclean_logs(data: &Path, count: usize) -> Vec<String> {
    let broker = OwnBroker::start(data, &[]).await;
    let mut peer = connect(&broker.address).await;
    let mut folders = Vec::new();
    for _ in 0..count {
        let name = topic(&mut peer, "recovers").await.name;
        for value in ["a", "b"] {
            produce_values(&mut peer, &name, 0, &[value]).await;
        }
        folders.push(format!("{name}-0"));
    }

    groups_are_served(&broker.address).await;
    for partition in broker.node().broker().cx.partitions.all() {
        // A log has no files before its first use.
        partition.log().settled().await.unwrap();
    }
    broker.stop().await;

    fs::remove_file(data.join(".kafka_cleanshutdown")).unwrap();
    folders
}

fn count_of(broker: &OwnBroker, kind: ProblemKind) -> u64 {
    let problems = broker.node().broker().reports.problems();
    problems.iter().filter(|problem| problem.kind == kind).map(|problem| problem.count).sum()
}

fn is_registered_as_recovering(broker: &OwnBroker) -> bool {
    let broker = broker.node().broker();
    broker.image().recovers_logs(broker.id())
}

#[tokio::test]
async fn broker_recovers_internal_topics_first_and_reports_the_logs_that_are_left() {
    let data = harness::directory();
    let folders = unclean_logs(data.path(), 12).await;
    let held: Vec<_> = folders.iter().map(|folder| HeldLog::new(data.path(), folder)).collect();
    let broker = OwnBroker::start_with(config(data.path(), &["storage.threads=1"])).await;
    // If the test fails, this is dropped before the broker, which waits for its storage threads.
    let held = held;

    groups_are_served(&broker.address).await;
    eventually("only the held logs are left", async || count_of(&broker, ProblemKind::LogsRecovering) == 12)
        .await;
    assert!(is_registered_as_recovering(&broker));

    drop(held);
    eventually("the recovery ends", async || !is_registered_as_recovering(&broker)).await;
    assert_eq!(count_of(&broker, ProblemKind::LogsRecovering), 0);
    broker.stop().await;
}

#[tokio::test]
async fn logs_that_are_damaged_or_cannot_be_opened_do_not_count_as_recovering() {
    let data = harness::directory();
    let folders = unclean_logs(data.path(), 2).await;
    let [damaged, not_opened] =
        [0, 1].map(|at| data.path().join(&folders[at]).join("00000000000000000000.log"));

    let mut bytes = fs::read(&damaged).unwrap();
    bytes[..BATCH_HEADER_BYTES].fill(0xff);
    // Without the other files of the log, its recovery must read the segment from the beginning.
    let folder = damaged.parent().unwrap();
    fs::remove_dir_all(folder).unwrap();
    fs::create_dir(folder).unwrap();
    fs::write(&damaged, bytes).unwrap();

    fs::remove_file(&not_opened).unwrap();
    std::os::unix::fs::symlink(&not_opened, &not_opened).unwrap();

    let broker = OwnBroker::start_with(config(data.path(), &[])).await;
    eventually("each log has its own problem", async || {
        let counts =
            [ProblemKind::DamagedLogs, ProblemKind::LogsNotOpened].map(|kind| count_of(&broker, kind));
        (counts == [1, 1])
            .then_some(())
            .ok_or_else(|| format!("{:?}", broker.node().broker().reports.problems()))
    })
    .await;

    eventually("the recovery ends", async || !is_registered_as_recovering(&broker)).await;
    assert_eq!(count_of(&broker, ProblemKind::LogsRecovering), 0);
    broker.stop().await;
}

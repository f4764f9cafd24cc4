//! Failed and full disks, and logs that cannot be written: other replicas take over the partitions.

use std::path::PathBuf;
use std::sync::Arc;

use harness::client::{batch, connect, fetch, named, produce, produce_values, values_of};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::DeleteTopicsRequest;
use ketcd::config::TopicConfig;
use ketcd::log::LogDirs;

use crate::broker::fixture::{OwnBroker, is_served, topic};
use crate::broker::problems;
use crate::broker::replicas::{ThreeBrokers, create, ids, in_sync, partition};

const KAFKA_STORAGE_ERROR: i16 = 56;
const SMALL_SEGMENTS: &str = "log.segment.bytes=1048576";

fn log_dirs(trio: &ThreeBrokers, id: usize) -> Arc<LogDirs> {
    Arc::clone(&trio.brokers[id].as_ref().unwrap().node().broker().cx.log_dirs)
}

/// Waits until broker 1 is neither leader nor in sync; returns the new leader.
async fn without_broker_1(peer: &mut BrokerConn, topic: &str) -> i32 {
    eventually("the partition continues without broker 1", async || {
        let state = partition(peer, topic).await;
        let relies = state.leader_id.0 == 1 || ids(&state.isr_nodes).contains(&1);
        (state.leader_id.0 >= 0 && !relies).then_some(state.leader_id.0)
    })
    .await
}

#[tokio::test]
async fn broker_with_failed_disk_loses_leadership_and_leaves_isr() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (led, _) = create(&mut peer, &[&[1, 0, 2]]).await;
    let (followed, _) = create(&mut peer, &[&[0, 1]]).await;
    let (last_copy, _) = create(&mut peer, &[&[1]]).await;
    in_sync(&mut peer, &led, 3).await;
    in_sync(&mut peer, &followed, 2).await;
    log_dirs(&trio, 1).faults(0).unwrap().set_fail_syncs(true);
    let leader = without_broker_1(&mut peer, &led).await;
    without_broker_1(&mut peer, &followed).await;
    let mut leader = trio.peer(usize::try_from(leader).unwrap()).await;
    is_served(&mut leader, &led, 0).await;
    produce_values(&mut leader, &led, 0, &["after"]).await;
    // No other replica exists, so clients get an error that states the reason.
    let mut failed = trio.peer(1).await;
    assert_eq!(produce(&mut failed, &last_copy, 0, batch(&["v"])).await.error_code, KAFKA_STORAGE_ERROR);
    eventually("the registration lists no working directory", async || {
        let image = trio.brokers[0].as_ref().unwrap().node().broker().image();
        image.brokers.values().any(|live| live.id.get() == 1 && !live.accepts_leadership()).then_some(())
    })
    .await;
    trio.stop().await;
}

#[tokio::test]
async fn broker_whose_failed_disk_keeps_a_deleted_log_reports_its_logs_after_a_restore() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (name, _) = create(&mut peer, &[&[1, 0, 2]]).await;
    in_sync(&mut peer, &name, 3).await;
    log_dirs(&trio, 1).faults(0).unwrap().set_fail_syncs(true);
    without_broker_1(&mut peer, &name).await;

    let broker = trio.brokers[1].as_ref().unwrap().node().broker();
    let request = DeleteTopicsRequest::default().with_topic_names(vec![named(&name)]);
    peer.call_at(&request, 5).await.unwrap();
    eventually("the replica is closed", async || broker.cx.partitions.all().is_empty()).await;

    let before = broker.image().position().restore();
    broker.cx.metadata.accept_restored().await.unwrap();
    eventually("the broker reports after the restore", async || {
        broker.restore.report_logs().is_some_and(|report| report.restore != before && !report.is_complete)
    })
    .await;
    trio.stop().await;
}

#[tokio::test]
async fn broker_with_full_disk_gives_up_leaderships_until_space_is_free() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (name, _) = create(&mut peer, &[&[1, 0, 2]]).await;
    in_sync(&mut peer, &name, 3).await;
    let disks = log_dirs(&trio, 1);
    disks.faults(0).unwrap().set_space_left(Some(0));
    let leader = without_broker_1(&mut peer, &name).await;
    let mut leader = trio.peer(usize::try_from(leader).unwrap()).await;
    is_served(&mut leader, &name, 0).await;
    produce_values(&mut leader, &name, 0, &["meanwhile"]).await;
    disks.faults(0).unwrap().set_space_left(None);
    in_sync(&mut peer, &name, 3).await;
    trio.stop().await;
}

#[tokio::test]
async fn only_replica_on_full_disk_serves_reads_and_accepts_records_once_space_is_free() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "full").await;
    produce_values(&mut peer, &topic.name, 0, &["before"]).await;
    let disks = Arc::clone(&broker.node().broker().cx.log_dirs);
    disks.faults(0).unwrap().set_space_left(Some(0));
    eventually("the broker has noticed the full disk", async || disks.offline().len() == 1).await;
    let large = "x".repeat(900_000);
    let refused = produce(&mut peer, &topic.name, 0, batch(&[&large])).await;
    assert_eq!(refused.error_code, KAFKA_STORAGE_ERROR);
    assert_eq!(values_of(fetch(&mut peer, &topic.name, 0, 0).await.records.as_ref()), ["before"]);
    disks.faults(0).unwrap().set_space_left(None);
    assert_eq!(produce(&mut peer, &topic.name, 0, batch(&[&large])).await.error_code, 0);
    broker.stop().await;
}

/// Writes large records until one is refused: the log needs its next segment.
async fn until_refused(peer: &mut BrokerConn, topic: &str) {
    let large = "x".repeat(600_000);
    eventually("a record is refused", async || {
        produce(peer, topic, 0, batch(&[&large])).await.error_code == KAFKA_STORAGE_ERROR
    })
    .await;
}

fn folder_of(broker: &OwnBroker, topic: &str) -> PathBuf {
    broker.node().broker().cx.log_dirs.directories()[0].path.join(format!("{topic}-0"))
}

#[tokio::test]
async fn leader_that_cannot_create_its_next_segment_hands_over_until_it_can() {
    let trio = ThreeBrokers::start_with(&[SMALL_SEGMENTS]).await;
    let mut peer = trio.peer(0).await;
    let mut failing = trio.peer(1).await;
    let (name, _) = create(&mut peer, &[&[1, 0, 2]]).await;
    let (other, _) = create(&mut peer, &[&[1, 0, 2]]).await;
    in_sync(&mut peer, &name, 3).await;
    is_served(&mut failing, &name, 0).await;
    produce_values(&mut failing, &name, 0, &[&"x".repeat(600_000)]).await;
    let in_the_way = folder_of(trio.brokers[1].as_ref().unwrap(), &name).join("00000000000000000001.log");
    std::fs::create_dir(&in_the_way).unwrap();
    until_refused(&mut failing, &name).await;
    without_broker_1(&mut peer, &name).await;
    assert_eq!(partition(&mut peer, &other).await.leader_id.0, 1);
    let problems = trio.brokers[1].as_ref().unwrap().node().broker().reports.problems();
    assert!(
        problems[0].text.contains(&format!("{name}-0) cannot be written (roll in "))
            && problems[0].text.contains("Is a directory"),
        "{problems:?}"
    );
    std::fs::remove_dir(&in_the_way).unwrap();
    in_sync(&mut peer, &name, 3).await;
    trio.stop().await;
}

#[tokio::test]
async fn leader_whose_folder_was_removed_hands_over_and_copies_its_log_again() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let mut failing = trio.peer(1).await;
    let (name, _) = create(&mut peer, &[&[1, 0, 2]]).await;
    in_sync(&mut peer, &name, 3).await;
    is_served(&mut failing, &name, 0).await;
    produce_values(&mut failing, &name, 0, &["before"]).await;
    let folder = folder_of(trio.brokers[1].as_ref().unwrap(), &name);
    std::fs::remove_dir_all(&folder).unwrap();
    // The open file would take these records for a long time.
    eventually("a small record is refused", async || {
        produce(&mut failing, &name, 0, batch(&["small"])).await.error_code != 0
    })
    .await;
    let first = folder.join("00000000000000000000.log");
    eventually("the first record is copied", async || {
        std::fs::read(&first).is_ok_and(|bytes| bytes.windows(6).any(|bytes| bytes == b"before"))
    })
    .await;
    in_sync(&mut peer, &name, 3).await;
    trio.stop().await;
}

#[tokio::test]
async fn only_replica_whose_folder_was_removed_is_read_and_refuses_records() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let name = topic(&mut peer, "removed").await.name;
    produce_values(&mut peer, &name, 0, &["before"]).await;
    std::fs::remove_dir_all(folder_of(&broker, &name)).unwrap();
    eventually("a small record is refused", async || {
        produce(&mut peer, &name, 0, batch(&["small"])).await.error_code != 0
    })
    .await;
    problems::until(&mut peer, &[("logs_not_written", 1)]).await;
    assert_eq!(values_of(fetch(&mut peer, &name, 0, 0).await.records.as_ref())[0], "before");
    broker.stop().await;
}

#[tokio::test]
async fn only_replica_that_cannot_be_written_is_read_applies_retention_and_is_a_problem() {
    let data = harness::directory();
    let broker =
        OwnBroker::start(data.path(), &[SMALL_SEGMENTS, "log.retention.check.interval.ms=100"]).await;
    let mut peer = connect(&broker.address).await;
    let name = topic(&mut peer, "unwritable").await.name;
    let large = "x".repeat(600_000);
    for _ in 0..2 {
        produce_values(&mut peer, &name, 0, &[&large]).await;
    }
    let in_the_way = folder_of(&broker, &name).join("00000000000000000002.log");
    std::fs::create_dir(&in_the_way).unwrap();
    until_refused(&mut peer, &name).await;
    problems::until(&mut peer, &[("logs_not_written", 1)]).await;
    assert_eq!(values_of(fetch(&mut peer, &name, 0, 1).await.records.as_ref()).len(), 1);
    let log = broker.node().broker().cx.replica(&name, 0).unwrap().log().clone();
    log.update_config(Arc::new(TopicConfig { retention_ms: Some(1), ..TopicConfig::clone(&log.config()) }));
    eventually("the sealed segment is deleted", async || log.log_start_offset().get() == 1).await;
    std::fs::remove_dir(&in_the_way).unwrap();
    problems::until(&mut peer, &[]).await;
    produce_values(&mut peer, &name, 0, &[&large]).await;
    broker.stop().await;
}

#[tokio::test]
async fn directory_in_which_no_file_can_be_opened_comes_back_without_a_restart() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let canary =
        broker.node().broker().cx.log_dirs.directories()[0].path.join(ketcd::log::format::file_names::CANARY);
    eventually("a folder is in its place", async || {
        std::fs::remove_file(&canary).and_then(|()| std::fs::create_dir(&canary)).is_ok()
    })
    .await;
    problems::until(&mut peer, &[("log_directory_not_writable", 1)]).await;
    std::fs::remove_dir(&canary).unwrap();
    problems::until(&mut peer, &[]).await;
    broker.stop().await;
}

//! AlterReplicaLogDirs and `cordoned.log.dirs`: placement of partitions in the log directories of one broker.

use std::path::PathBuf;

use harness::client::{batch, connect, fetch, named, produce, produce_values, text, values_of};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use ketcd::client::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd::client::messages::{
    AlterReplicaLogDirsRequest, CreateTopicsRequest, DescribeLogDirsRequest, IncrementalAlterConfigsRequest,
    create_topics_request,
};
use ketcd::protocol::messages::log_dirs;
use tempfile::TempDir;

use crate::broker::fixture::{LONG_MS, OwnBroker, create_topic, fresh_name, topic, topic_with};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const INVALID_REPLICATION_FACTOR: i16 = 38;
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
const INVALID_REQUEST: i16 = 42;
const KAFKA_STORAGE_ERROR: i16 = 56;
const LOG_DIR_NOT_FOUND: i16 = 57;

/// A broker with two log directories.
struct Disks {
    _data: TempDir,
    paths: [String; 2],
    broker: OwnBroker,
    peer: BrokerConn,
}

impl Disks {
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    async fn start_with(keys: &[&str]) -> Self {
        let data = harness::directory();
        let root = data.path().canonicalize().unwrap();
        let paths = ["a", "b"].map(|name| root.join(name).display().to_string());
        let broker = OwnBroker::start(&PathBuf::from(paths.join(",")), keys).await;
        let peer = connect(&broker.address).await;
        Self { _data: data, paths, broker, peer }
    }

    /// Requests a move and returns the error code.
    async fn move_to(&mut self, topic: &str, path: &str) -> i16 {
        let topic = AlterReplicaLogDirTopic::default().with_name(named(topic)).with_partitions(vec![0]);
        let directory = AlterReplicaLogDir::default().with_path(text(path)).with_topics(vec![topic]);
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
        self.peer.call(&request).await.unwrap().results[0].partitions[0].error_code
    }

    /// The log directories that contain partition 0 of a topic: their numbers, and whether the log is a
    /// future replica.
    async fn places(&mut self, topic: &str) -> Vec<(usize, bool)> {
        let response = self.peer.call(&DescribeLogDirsRequest::default().with_topics(None)).await.unwrap();
        let mut places = Vec::new();
        for directory in &response.results {
            let number = self.paths.iter().position(|path| *path == directory.log_dir.as_str()).unwrap();
            let topics = directory.topics.iter().filter(|it| it.name.as_str() == topic);
            places.extend(topics.flat_map(|it| &it.partitions).map(|it| (number, it.is_future_key)));
        }
        places
    }

    async fn moved_to(&mut self, topic: &str, number: usize) {
        eventually("the log is moved", async || self.places(topic).await == [(number, false)]).await;
    }

    /// Sets `cordoned.log.dirs` of the broker and returns the error code.
    async fn cordon(&mut self, value: &str) -> i16 {
        self.set("cordoned.log.dirs", value).await
    }

    /// Sets a key of the broker and returns the error code.
    async fn set(&mut self, key: &str, value: &str) -> i16 {
        let config = AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(0)
            .with_value(Some(text(value)));
        let broker = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(text("0"))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![broker]);
        self.peer.call(&request).await.unwrap().responses[0].error_code
    }

    async fn create(&mut self) -> i16 {
        let topic = create_topics_request::CreatableTopic::default()
            .with_name(named(&fresh_name("cordoned")))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);
        self.peer.call(&request).await.unwrap().topics[0].error_code
    }
}

#[tokio::test]
async fn partition_moves_to_another_log_directory_with_its_records() {
    let mut disks = Disks::start().await;
    let topic = topic(&mut disks.peer, "moves").await.name;
    produce_values(&mut disks.peer, &topic, 0, &["before"]).await;
    let [(from, _)] = disks.places(&topic).await.try_into().unwrap();
    let to = 1 - from;
    let path = disks.paths[to].clone();
    assert_eq!(disks.move_to(&topic, &path).await, 0);
    disks.moved_to(&topic, to).await;
    produce_values(&mut disks.peer, &topic, 0, &["after"]).await;
    let read = fetch(&mut disks.peer, &topic, 0, 0).await;
    assert_eq!(values_of(read.records.as_ref()), ["before", "after"]);
    assert_eq!(disks.move_to(&topic, &path).await, 0, "the log is there already");
    assert_eq!(disks.move_to(&topic, "/not/configured").await, LOG_DIR_NOT_FOUND);
    assert_eq!(disks.move_to("nothing-there", &path).await, UNKNOWN_TOPIC_OR_PARTITION);
    disks.broker.node().broker().cx.log_dirs.faults(from).unwrap().set_fail_syncs(true);
    let path = disks.paths[from].clone();
    eventually("the disk has failed", async || disks.move_to(&topic, &path).await == KAFKA_STORAGE_ERROR)
        .await;
    assert_eq!(produce(&mut disks.peer, &topic, 0, batch(&["v"])).await.error_code, 0);
    disks.broker.stop().await;
}

/// Kafka refuses this move, because its name for the copy's directory would be too long.
#[tokio::test]
async fn partition_of_a_topic_with_the_longest_name_moves() {
    let mut disks = Disks::start().await;
    let topic = "x".repeat(249);
    assert_eq!(create_topic(&mut disks.peer, &topic, 1, &[]).await.error_code, 0);
    produce_values(&mut disks.peer, &topic, 0, &["before"]).await;

    let [(from, _)] = disks.places(&topic).await.try_into().unwrap();
    let path = disks.paths[1 - from].clone();
    assert_eq!(disks.move_to(&topic, &path).await, 0);
    disks.moved_to(&topic, 1 - from).await;

    assert_eq!(values_of(fetch(&mut disks.peer, &topic, 0, 0).await.records.as_ref()), ["before"]);
    disks.broker.stop().await;
}

#[tokio::test]
async fn partition_is_served_during_its_move_and_listed_in_both_directories() {
    let mut disks = Disks::start().await;
    let topic = topic(&mut disks.peer, "moving").await.name;
    produce_values(&mut disks.peer, &topic, 0, &["before"]).await;
    let [(from, _)] = disks.places(&topic).await.try_into().unwrap();
    let to = 1 - from;
    let path = disks.paths[to].clone();
    let hold_copy = |disks: &Disks, hold| {
        disks.broker.node().broker().cx.log_dirs.faults(to).unwrap().set_hold_writes(hold);
    };
    hold_copy(&disks, true);
    assert_eq!(disks.move_to(&topic, &path).await, 0);
    let places = disks.places(&topic).await;
    assert!(
        places.len() == 2 && places.contains(&(from, false)) && places.contains(&(to, true)),
        "{places:?}"
    );
    produce_values(&mut disks.peer, &topic, 0, &["meanwhile"]).await;
    let read = fetch(&mut disks.peer, &topic, 0, 0).await;
    assert_eq!(values_of(read.records.as_ref()), ["before", "meanwhile"]);
    hold_copy(&disks, false);
    disks.moved_to(&topic, to).await;
    let read = fetch(&mut disks.peer, &topic, 0, 0).await;
    assert_eq!(values_of(read.records.as_ref()), ["before", "meanwhile"]);
    disks.broker.stop().await;
}

#[tokio::test]
async fn cordoned_log_directories_get_no_partitions() {
    let mut disks = Disks::start().await;
    let [a, b] = disks.paths.clone();
    assert_eq!(disks.cordon("/not/configured").await, INVALID_REQUEST);
    assert_eq!(disks.cordon(&a).await, 0);
    let mut last = String::new();
    for _ in 0..3 {
        last = topic_with(&mut disks.peer, "cordoned", 1, &[]).await.name;
        assert_eq!(disks.places(&last).await, [(1, false)]);
    }
    assert_eq!(disks.move_to(&last, &a).await, INVALID_REPLICA_ASSIGNMENT);
    let described = disks.peer.call(&log_dirs::DescribeLogDirsRequest { topics: None }).await.unwrap();
    let cordoned = described.results.iter().filter(|directory| directory.is_cordoned);
    assert_eq!(cordoned.map(|directory| directory.path.as_str()).collect::<Vec<_>>(), [&*a]);
    // All directories are cordoned: the broker gets no new replicas and keeps serving the existing ones.
    assert_eq!(disks.cordon("*").await, 0);
    assert_eq!(disks.create().await, INVALID_REPLICATION_FACTOR);
    produce_values(&mut disks.peer, &last, 0, &["v"]).await;
    // A log can move out of a cordoned directory.
    assert_eq!(disks.cordon(&b).await, 0);
    assert_eq!(disks.move_to(&last, &a).await, 0);
    disks.moved_to(&last, 0).await;
    assert_eq!(disks.create().await, 0);
    disks.broker.stop().await;
}

#[tokio::test]
async fn cordon_applies_to_the_first_request_after_a_start_or_a_change() {
    let keys = ["cordoned.log.dirs=*"];
    let mut disks = Disks::start_with(&keys).await;
    assert_eq!(disks.create().await, INVALID_REPLICATION_FACTOR);

    assert_eq!(disks.cordon("").await, 0);
    assert_eq!(disks.create().await, 0);

    // The dynamic value overrides the value with which the broker starts.
    disks.broker.stop().await;
    disks.broker = OwnBroker::start(&PathBuf::from(disks.paths.join(",")), &keys).await;
    disks.peer = connect(&disks.broker.address).await;
    assert_eq!(disks.create().await, 0);
    disks.broker.stop().await;
}

#[tokio::test]
async fn cordoned_directory_that_was_removed_does_not_block_other_changes() {
    let mut disks = Disks::start().await;
    let [a, b] = disks.paths.clone();
    assert_eq!(disks.cordon(&b).await, 0);
    disks.broker.stop().await;
    disks.broker = OwnBroker::start(&PathBuf::from(&a), &[]).await;
    disks.peer = connect(&disks.broker.address).await;
    assert_eq!(disks.set("log.cleaner.threads", "2").await, 0);
    assert_eq!(disks.cordon(&format!("{b},{a}")).await, 0, "the removed one is no change");
    assert_eq!(disks.cordon("/not/configured").await, INVALID_REQUEST);
    assert_eq!(disks.cordon("").await, 0);
    assert_eq!(disks.cordon(&b).await, INVALID_REQUEST);
    disks.broker.stop().await;
}

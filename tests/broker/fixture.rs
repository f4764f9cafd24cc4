//! Brokers for tests: a shared broker, on which each test has its own topics, and brokers for single tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ketcd::config::{self, LoadOptions, Mode};
use ketcd::protocol::peer::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ketcd::protocol::peer::messages::create_topics_response::CreatableTopicResult;
use ketcd::protocol::peer::messages::fetch_request::{FetchPartition, FetchTopic};
use ketcd::protocol::peer::messages::fetch_response::PartitionData;
use ketcd::protocol::peer::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ketcd::protocol::peer::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ketcd::protocol::peer::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd::protocol::peer::messages::produce_response::PartitionProduceResponse;
use ketcd::protocol::peer::messages::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, GroupId, ListOffsetsRequest,
    OffsetFetchRequest, ProduceRequest, TopicName,
};
use ketcd::protocol::peer::{Peer, StrBytes};
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use ketcd::server::node::Node;
use ketcd::types::Clock;
use uuid::Uuid;

pub use crate::shared::shared;

/// Time limit of every step, on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// The configuration of a test broker with the data directory `data`; `keys` are further `key=value` settings.
pub fn config(data: &Path, keys: &[&str]) -> config::Config {
    config::load(&options(data, keys)).expect("a configuration without errors")
}

/// What [`config`] loads.
pub fn options(data: &Path, keys: &[&str]) -> LoadOptions {
    let mut set = vec![
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        "etcd.embedded.listen=127.0.0.1:0".to_owned(),
        "admin.listen=127.0.0.1:0".to_owned(),
        format!("log.dirs={}", data.display()),
        "log.retention.check.interval.ms=200".to_owned(),
        "data.threads=2".to_owned(),
    ];
    set.extend(keys.iter().map(ToString::to_string));
    LoadOptions {
        mode: Mode::Dev,
        file: None,
        env: BTreeMap::new(),
        flags: Vec::new(),
        set,
        read: Arc::new(|path: &Path| std::fs::read_to_string(path)),
    }
}

/// A broker for one test. Must be stopped with [`OwnBroker::stop`].
pub struct OwnBroker {
    node: Node,
    pub address: String,
}

impl OwnBroker {
    /// Starts a broker with the data directory `data`, which a later broker can reuse.
    pub async fn start(data: &Path, keys: &[&str]) -> Self {
        Self::start_with(config(data, keys)).await
    }

    pub async fn start_with(config: config::Config) -> Self {
        let node = Node::start(config, axum::Router::new()).await.expect("the broker starts");
        let address = node.listeners()[0].address.to_string();
        Self { node, address }
    }

    /// The broker itself.
    pub const fn node(&self) -> &Node {
        &self.node
    }

    /// The endpoint of its embedded store.
    pub fn etcd(&self) -> String {
        self.node.etcd_endpoint().expect("a broker with an embedded store")
    }

    pub async fn stop(self) {
        tokio::time::timeout(DEADLINE, self.node.stop()).await.expect("the broker stops");
    }
}

/// A typed connection to the shared broker.
pub async fn peer() -> Peer {
    connect(shared()).await
}

/// A typed connection to a broker.
pub async fn connect(address: &str) -> Peer {
    Peer::connect(address, "tests", DEADLINE).await.expect("the broker serves")
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn named(topic: &str) -> TopicName {
    TopicName(text(topic))
}

pub fn now_ms() -> i64 {
    Clock::system().now_ms()
}

/// A topic name that no other test uses.
pub fn fresh_name(word: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{word}-{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

#[derive(Debug, Clone)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
}

/// Creates a topic for one test.
pub async fn topic_with(peer: &mut Peer, word: &str, partitions: i32, configs: &[(&str, &str)]) -> Topic {
    let name = fresh_name(word);
    let made = create_topic(peer, &name, partitions, configs).await;
    assert_eq!(made.error_code, 0, "{made:?}");
    Topic { name, id: made.topic_id }
}

/// With `partitions` -1 the broker chooses partitions and replication factor.
pub async fn create_topic(
    peer: &mut Peer,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> CreatableTopicResult {
    let configs = configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let wanted = CreatableTopic::default()
        .with_name(named(name))
        .with_num_partitions(partitions)
        .with_replication_factor(if partitions == -1 { -1 } else { 1 })
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default().with_topics(vec![wanted]).with_timeout_ms(30_000);
    peer.call_at(&request, 7).await.unwrap().topics.remove(0)
}

/// A topic of one partition with the default configuration.
pub async fn topic(peer: &mut Peer, word: &str) -> Topic {
    topic_with(peer, word, 1, &[]).await
}

/// An uncompressed batch of one record per value, with the current time.
pub fn batch(values: &[&str]) -> Bytes {
    let now = now_ms();
    batch_at(&values.iter().map(|value| (now, *value)).collect::<Vec<_>>())
}

/// A batch of records with the given timestamps.
pub fn batch_at(records: &[(i64, &str)]) -> Bytes {
    build(BatchBuilder::new(), records)
}

/// Builds a batch of keyed records with a builder that has codec and producer set.
pub fn build(mut builder: BatchBuilder, records: &[(i64, &str)]) -> Bytes {
    for (timestamp, value) in records {
        let record = NewRecord {
            timestamp: *timestamp,
            key: Some(b"key"),
            value: Some(value.as_bytes()),
            headers: &[(b"h", Some(b"1"))],
        };
        builder.push(record).unwrap();
    }
    builder.build()
}

/// A Produce request for one partition, with the topic's name.
pub fn produce_request(topic: &str, partition: i32, acks: i16, records: Option<Bytes>) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(records);
    let topic = TopicProduceData::default().with_name(named(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

/// Produces to one partition with acks=all and returns its response.
pub async fn produce(
    peer: &mut Peer,
    topic: &str,
    partition: i32,
    records: Bytes,
) -> PartitionProduceResponse {
    let request = produce_request(topic, partition, -1, Some(records));
    let mut response = peer.call_at(&request, 12).await.unwrap();
    response.responses.remove(0).partition_responses.remove(0)
}

/// Produces values, which must succeed; returns their base offset.
pub async fn produce_values(peer: &mut Peer, topic: &str, partition: i32, values: &[&str]) -> i64 {
    let answer = produce(peer, topic, partition, batch(values)).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    answer.base_offset
}

/// One partition of a Fetch request, starting at `offset`.
pub fn fetch_partition(partition: i32, offset: i64) -> FetchPartition {
    FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 20)
}

/// A Fetch request with topic name (v4-12) that does not wait.
pub fn fetch_request(topic: &str, partitions: Vec<FetchPartition>) -> FetchRequest {
    let topic = FetchTopic::default().with_topic(named(topic)).with_partitions(partitions);
    FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(0)
        .with_min_bytes(1)
        .with_max_bytes(50 << 20)
        .with_session_id(0)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Fetches one partition without waiting and without a session.
pub async fn fetch(peer: &mut Peer, topic: &str, partition: i32, offset: i64) -> PartitionData {
    let request = fetch_request(topic, vec![fetch_partition(partition, offset)]);
    let mut response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.responses.remove(0).partitions.remove(0)
}

/// Sends ListOffsets v10 for one partition; returns error code, timestamp, offset and leader epoch.
pub async fn list_offset(
    peer: &mut Peer,
    topic: &str,
    partition: i32,
    timestamp: i64,
) -> (i16, i64, i64, i32) {
    let asked = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(named(topic)).with_partitions(vec![asked]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let response = peer.call_at(&request, 10).await.unwrap();
    let found = &response.topics[0].partitions[0];
    (found.error_code, found.timestamp, found.offset, found.leader_epoch)
}

/// Polls until `look` returns `Some`.
pub async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let found = tokio::time::timeout(DEADLINE, async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    found.await.unwrap_or_else(|_| panic!("not within {DEADLINE:?}: {what}"))
}

/// Waits until the broker coordinates groups: the first request creates the offsets topic.
pub async fn groups_are_served(address: &str) {
    groups_are_served_to(&mut connect(address).await).await;
}

/// As [`groups_are_served`], for a client that may describe groups.
pub async fn groups_are_served_to(peer: &mut Peer) {
    // Each partition of the topic gets its leader and is loaded independently.
    for group in 0..12 {
        let group = GroupId(text(&format!("warm-{group}")));
        eventually("the coordinator serves groups", async || {
            let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![group.0.clone()]);
            let found = peer.call_at(&find, 4).await.unwrap().coordinators.remove(0).error_code;
            let asked = OffsetFetchRequestGroup::default().with_group_id(group.clone()).with_topics(None);
            let fetch = OffsetFetchRequest::default().with_groups(vec![asked]);
            let fetched = peer.call_at(&fetch, 8).await.unwrap().groups.remove(0).error_code;
            assert!(
                [0, 14, 15, 16].contains(&found) && [0, 14, 15, 16].contains(&fetched),
                "{found} {fetched}"
            );
            (found == 0 && fetched == 0).then_some(())
        })
        .await;
    }
}

//! Brokers for tests: a shared broker, on which each test has its own topics, and brokers for single tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use harness::client::{code, connect, list_offset, new_topic, request_topic, text};
use harness::{TIMEOUT, Wait, eventually, in_time};
use ketcd::client::BrokerConn;
use ketcd::client::messages::create_topics_response::CreatableTopicResult;
use ketcd::client::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ketcd::client::messages::{FindCoordinatorRequest, GroupId, OffsetFetchRequest};
use ketcd::config::{self, LoadOptions, Mode};
use ketcd::node::Node;
use uuid::Uuid;

pub use crate::broker::shared::shared;

/// For timeouts whose end is not the subject. A test fails after [`TIMEOUT`], so what ends at all has not
/// waited for this time.
pub const LONG_MS: i32 = 600_000;

/// The keys of the times after which a broker gives up on a replica, a member or the lock of a record.
const TIMEOUT_KEYS: [&str; 9] = [
    "replica.lag.time.max.ms",
    "group.streams.session.timeout.ms",
    "group.streams.max.session.timeout.ms",
    "group.consumer.session.timeout.ms",
    "group.consumer.max.session.timeout.ms",
    "group.share.session.timeout.ms",
    "group.share.max.session.timeout.ms",
    "group.share.record.lock.duration.ms",
    "group.share.max.record.lock.duration.ms",
];

/// Settings with which no session, lease, lock or wait for etcd ends during a test.
pub fn long_times() -> impl Iterator<Item = String> {
    let etcd = ["etcd.session.ttl=300000", harness::Broker::LONG_ETCD_REQUESTS].map(str::to_owned);
    TIMEOUT_KEYS.iter().map(|key| format!("{key}={LONG_MS}")).chain(etcd)
}

/// The configuration of a test broker with the data directory `data`; `keys` are further `key=value`
/// settings.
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
    set.extend(long_times());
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
    /// Starts a broker with the data directory `data`, which a later broker can reuse, and waits until it
    /// serves its partitions.
    pub async fn start(data: &Path, keys: &[&str]) -> Self {
        let started = Self::start_with(config(data, keys)).await;
        for partition in started.node.broker().cx.partitions.all() {
            // The test sees the error of a log that cannot be used.
            partition.ready_before(tokio::time::Instant::now() + TIMEOUT).await.ok();
        }
        started
    }

    /// Returns as soon as the broker accepts connections.
    pub async fn start_with(config: config::Config) -> Self {
        // The program does this too. Many brokers in one process need more than the usual 1,024 files.
        ketcd::sys::host::raise_limits();
        let node = Node::start(config, axum::Router::new()).await.expect("the broker starts");
        let address = node.listeners()[0].address.to_string();
        Self { node, address }
    }

    /// The broker itself.
    pub const fn node(&self) -> &Node {
        &self.node
    }

    /// The endpoint of its embedded etcd.
    pub fn etcd(&self) -> String {
        self.node.etcd_endpoint().expect("a broker with an embedded etcd")
    }

    pub async fn stop(self) {
        in_time(self.node.stop()).await;
    }
}

/// A typed connection to the shared broker.
pub async fn peer() -> BrokerConn {
    connect(shared()).await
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
pub async fn topic_with(
    peer: &mut BrokerConn,
    word: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Topic {
    let name = fresh_name(word);
    let made = create_topic(peer, &name, partitions, configs).await;
    assert_eq!(made.error_code, 0, "{made:?}");
    Topic { name, id: made.topic_id }
}

/// With `partitions` -1 the broker chooses partitions and replication factor. Returns when it serves them.
pub async fn create_topic(
    peer: &mut BrokerConn,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> CreatableTopicResult {
    let replicas = if partitions == -1 { -1 } else { 1 };
    let made = request_topic(peer, new_topic(name, partitions, replicas, configs)).await.unwrap();
    for partition in 0..made.num_partitions {
        is_served(peer, name, partition).await;
    }
    made
}

/// Waits until the broker has begun to lead a partition. A fetch without `max_wait_ms` waits only 100 ms for
/// that.
pub async fn is_served(peer: &mut BrokerConn, topic: &str, partition: i32) {
    let wait = Wait::until("the partition is served");
    loop {
        let error = code(list_offset(peer, topic, partition, -1).await.0);
        if !error.retriable() {
            return;
        }
        wait.again(format!("{topic}-{partition}: {error:?}")).await;
    }
}

/// A topic of one partition with the default configuration.
pub async fn topic(peer: &mut BrokerConn, word: &str) -> Topic {
    topic_with(peer, word, 1, &[]).await
}

/// Waits until the broker coordinates groups: the first request creates the offsets topic.
pub async fn groups_are_served(address: &str) {
    groups_are_served_to(&mut connect(address).await).await;
}

/// As [`groups_are_served`], for a client that may describe groups.
pub async fn groups_are_served_to(peer: &mut BrokerConn) {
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
            found == 0 && fetched == 0
        })
        .await;
    }
}

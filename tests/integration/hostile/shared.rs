//! Broker processes with limited memory.

use std::sync::LazyLock;

use harness::client::{connect, produce_values};
use harness::{Broker, ControlGroup, eventually_blocking};
use ketcd::client::BrokerConn;

use crate::broker::fixture::topic;
use crate::hostile::MIB;

/// The memory of a small pod.
pub const MEMORY_BYTES: usize = 512 * MIB;
/// Memory that the allocator and caches may keep after an attack.
const KEPT_BYTES: usize = 96 * MIB;

/// A broker process in its own control group.
pub struct LimitedBroker {
    pub node: Broker,
    group: Option<ControlGroup>,
}

impl LimitedBroker {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// With more arguments for `ketcd dev`.
    pub fn start_with(arguments: &[&str]) -> Self {
        let data = harness::directory();
        let node = Broker::dev(data.path(), arguments).owning(data);
        let group = ControlGroup::new(MEMORY_BYTES);
        let node = match &group {
            Some(group) => group.limit(node),
            None => node,
        };
        Self { node: node.started(), group }
    }

    /// Whether the system limits the broker's memory.
    pub const fn is_limited(&self) -> bool {
        self.group.is_some()
    }

    /// Memory that is neither file-backed nor shared.
    pub fn memory_bytes(&self) -> usize {
        self.node.memory_bytes("RssAnon")
    }

    /// Asserts that the broker runs, has not panicked, and has freed its memory.
    pub fn is_well_after(&mut self, what: &str, before_bytes: usize) {
        let ended = self.node.ended();
        assert!(ended.is_none(), "{what}: the broker ended with {ended:?}\n{}", self.node.output());
        assert_eq!(self.node.lines_with(0, "panicked"), 0, "{what}:\n{}", self.node.output());
        let most = before_bytes + KEPT_BYTES;
        eventually_blocking(&format!("{what}: its memory is free again"), || self.memory_bytes() <= most);
    }
}

/// A connection to the shared broker.
pub async fn peer() -> BrokerConn {
    connect(shared()).await
}

/// The address of the broker that the tests share which need no broker of their own.
pub fn shared() -> &'static str {
    static SHARED: LazyLock<(String, LimitedBroker)> = LazyLock::new(|| {
        let broker = LimitedBroker::start();
        (broker.node.bootstrap(), broker)
    });
    &SHARED.0
}

/// Asserts that another client gets responses, on a new connection.
pub async fn others_are_served(address: &str) {
    let mut peer = connect(address).await;
    let topic = topic(&mut peer, "bystander").await;
    assert_eq!(produce_values(&mut peer, &topic.name, 0, &["served"]).await, 0);
}

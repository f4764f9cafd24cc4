//! The configuration of a coordinator.

use std::time::Duration;

use ketcd_protocol::records::compression::Codec;

/// The configuration of the runtime, beside [`Shard::Settings`](super::Shard::Settings).
#[derive(Debug, Clone)]
pub struct RuntimeOptions {
    /// The kind of coordinator for log lines, in the singular: `group`.
    pub name: &'static str,
    /// The internal topic that stores its records.
    pub topic: InternalTopic,
    /// Codec of its records.
    pub codec: Codec,
    /// Bytes read at a time when a shard is loaded.
    pub load_bytes: usize,
    /// How long a response may wait for the replicas.
    pub commit_timeout: Duration,
}

/// An internal topic, as the brokers create it.
#[derive(Debug, Clone)]
pub struct InternalTopic {
    pub name: &'static str,
    /// Its name in log lines: `offsets topic`.
    pub title: &'static str,
    pub partitions: i32,
    /// The replication factor. With fewer live brokers, the topic gets fewer replicas.
    pub replication_factor: i16,
    /// Its configuration. Without `min.insync.replicas`, that depends on the number of replicas.
    pub configs: Vec<(&'static str, String)>,
}

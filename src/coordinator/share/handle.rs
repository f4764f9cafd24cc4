//! The share coordinator of a broker.

use std::fmt;
use std::sync::Arc;

use ketcd_base::types::TopicId;
use ketcd_base::types::ids::encode_uuid;
use ketcd_config::ShareConfig;
use ketcd_protocol::records::compression::Codec;

use super::shard::ShareShard;
use crate::runtime::{Coordinator, InternalTopic, RuntimeOptions};

/// The topic that stores the state of share groups.
pub const STATE_TOPIC: &str = "__share_group_state";

/// The share coordinator of a broker.
pub type ShareCoordinator = Coordinator<ShareShard>;

/// A partition that a share group reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub topic: TopicId,
    pub index: i32,
}

/// The key of FindCoordinator, which determines the partition of [`STATE_TOPIC`].
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, encode_uuid(self.topic.uuid()), self.index)
    }
}

impl From<&ShareConfig> for RuntimeOptions {
    fn from(config: &ShareConfig) -> Self {
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", config.state_topic_segment_bytes.to_string()),
            ("min.insync.replicas", config.state_topic_min_isr.to_string()),
        ];
        Self {
            name: "share",
            topic: InternalTopic {
                name: STATE_TOPIC,
                title: "share state topic",
                partitions: config.state_topic_partitions,
                replication_factor: config.state_topic_replication_factor,
                configs,
            },
            codec: Codec::from_id(config.state_topic_compression_codec).unwrap_or(Codec::None),
            load_bytes: config.load_buffer_size,
            commit_timeout: config.write_timeout,
        }
    }
}

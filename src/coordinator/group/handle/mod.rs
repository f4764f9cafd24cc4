//! The group coordinator of a broker.

use ketcd_config::GroupConfig;
use ketcd_protocol::records::compression::Codec;

use super::shard::GroupShard;
use crate::runtime::{Coordinator, InternalTopic, RuntimeOptions};

/// The topic that stores groups and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The group coordinator of a broker.
pub type GroupCoordinator = Coordinator<GroupShard>;

impl From<&GroupConfig> for RuntimeOptions {
    fn from(config: &GroupConfig) -> Self {
        // Kafka sets these configurations in `GroupCoordinatorService.groupMetadataTopicConfigs`.
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", config.offsets_topic_segment_bytes.to_string()),
        ];
        Self {
            name: "group",
            topic: InternalTopic {
                name: OFFSETS_TOPIC,
                title: "offsets topic",
                partitions: config.offsets_topic_num_partitions,
                replication_factor: config.offsets_topic_replication_factor,
                configs,
            },
            codec: Codec::from_id(config.offsets_topic_compression_codec).unwrap_or(Codec::None),
            load_bytes: config.offsets_load_buffer_size,
            commit_timeout: config.offsets_commit_timeout,
        }
    }
}

#[cfg(test)]
mod tests;

//! The transaction coordinator of a broker.

use std::time::Duration;

use ketcd_config::TransactionConfig;
use ketcd_protocol::records::compression::Codec;

use super::shard::TransactionShard;
use crate::runtime::{Coordinator, InternalTopic, RuntimeOptions};

/// The topic that stores the transactional ids.
pub const STATE_TOPIC: &str = "__transaction_state";
/// How long a request may wait for the replicas of the topic. Kafka has a constant too.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The transaction coordinator of a broker.
pub type TransactionCoordinator = Coordinator<TransactionShard>;

impl From<&TransactionConfig> for RuntimeOptions {
    fn from(config: &TransactionConfig) -> Self {
        // Kafka sets these configurations in `TransactionStateManager.transactionStateTopicConfigs`.
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "uncompressed".to_owned()),
            ("segment.bytes", config.state_log_segment_bytes.to_string()),
            ("min.insync.replicas", config.state_log_min_isr.to_string()),
            ("unclean.leader.election.enable", false.to_string()),
        ];
        Self {
            name: "transaction",
            topic: InternalTopic {
                name: STATE_TOPIC,
                title: "transactions topic",
                partitions: config.state_log_partitions,
                replication_factor: config.state_log_replication_factor,
                configs,
            },
            codec: Codec::None,
            load_bytes: config.state_log_load_buffer_size,
            commit_timeout: COMMIT_TIMEOUT,
        }
    }
}

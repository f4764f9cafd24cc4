//! The configuration of the transaction coordinator.

use ketcd_base::types::Millis;

use super::table::keys;

keys! {
    /// Configuration of the transaction coordinator.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct TransactionConfig {
        ["Transactions"]
        /// Maximum timeout that a producer can set for its transactions.
        timeout_ms_max: i32 = "transaction.max.timeout.ms = 900000 (int >=1 high)";
        /// Time after which an unused transactional id expires.
        id_expiration_ms: Millis = "transactional.id.expiration.ms = 604800000 (int >=1 high)";
        /// Interval between checks for expired transactional ids.
        id_expiration_check_ms: Millis =
            "transaction.remove.expired.transaction.cleanup.interval.ms = 3600000 (int >=1 low)";
        /// Check that the partition was added to the transaction before its first write, for clients older
        /// than Kafka 4.
        partition_verification_enable: bool =
            "transaction.partition.verification.enable = true (boolean low cluster-wide)";
        /// Number of partitions of __transaction_state. It cannot change once the topic exists.
        state_log_partitions: i32 = "transaction.state.log.num.partitions = 50 (int >=1 high)";
        /// Number of replicas of __transaction_state. With fewer brokers, the topic is created with fewer
        /// replicas.
        state_log_replication_factor: i16 = "transaction.state.log.replication.factor = 3 (short >=1 high)";
        /// Minimum number of in-sync replicas for writes to __transaction_state, at most its number of
        /// replicas.
        state_log_min_isr: i32 = "transaction.state.log.min.isr = 2 (int >=1 high)";
        /// Segment size of __transaction_state.
        state_log_segment_bytes: u32 = "transaction.state.log.segment.bytes = 104857600 (int >=1 high)";
        /// Maximum bytes per read when the coordinator loads transactions.
        state_log_load_buffer_size: usize = "transaction.state.log.load.buffer.size = 5242880 (int >=1 high)";
    }
}

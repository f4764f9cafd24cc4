//! What the caller of an append says about its batch.

use ketcd_base::types::LeaderEpoch;
use ketcd_protocol::state_id::StateId;

/// The origin of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Origin {
    /// A client's Produce request: sequences are checked, control batches refused.
    #[default]
    Client,
    /// This broker's own coordinator: trusted with control batches and sequences.
    Coordinator,
    /// A transaction coordinator, which ends a transaction in this partition.
    Marker {
        /// Whether the marker has a higher producer epoch than its transaction (KIP-890). If so, an open
        /// transaction with the marker's epoch is a later transaction.
        has_new_epoch: bool,
        /// The only open transaction that the marker may end. With `None`, it ends any.
        may_end: Option<StateId>,
    },
    /// The source of a mirror. The append may have several batches, which keep their offsets.
    Source,
}

/// The state of a log at the start of the check whether a batch is in an ongoing transaction (KIP-890,
/// `VerificationGuard`). The result of the check is only valid if no marker of the producer came since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationGuard {
    pub(crate) leader_epoch: LeaderEpoch,
    /// Offset of the producer's last marker, -1 if none is known.
    pub(crate) last_marker: i64,
}

/// Options for the checks of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AppendOptions {
    /// The source of the batch.
    pub origin: Origin,
    /// The first sequence of a producer that has no state in this log, after an earlier batch of it was
    /// refused and not sent again. `None`: any sequence, since the state may have expired.
    pub begins_at: Option<i32>,
    /// The transaction coordinator has confirmed that the partition belongs to the producer's transaction
    /// (rule T2). Needed for the first batch of a transaction.
    pub verified: Option<VerificationGuard>,
    /// The calling thread has no time left, so a storage thread decompresses even a small batch.
    pub is_caller_busy: bool,
    /// The topic may not grow. Only the retry of a batch that the log has already succeeds.
    pub is_over_limit: bool,
    /// Whether a limit has refused an earlier batch of this producer. librdkafka then aborts its transaction,
    /// but goes on counting. So the batch may skip sequences if it begins the next transaction.
    pub follows_limit: bool,
}

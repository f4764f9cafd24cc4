//! The transaction coordinator: the state of transactional ids (KIP-98), with an epoch for each transaction
//! (KIP-890).
//!
//! A transaction ends in two steps. The first writes the decision (`PrepareCommit`, `PrepareAbort`): from
//! then on it is final. The second writes a marker to every partition of the transaction; when all have
//! theirs, the transaction is complete. After a failover, the new leader of the partition of
//! `__transaction_state` sends the markers again.
//!
//! Read first: [`command`], then [`state`] (one transactional id), then [`shard`].

pub mod command;
mod handle;
pub mod records;
pub mod shard;
pub mod state;
#[cfg(test)]
mod tests;

pub use handle::{STATE_TOPIC, TransactionCoordinator};
use ketcd_protocol::error::ErrorCode;

/// Whether a marker that a partition refused with this error is no longer needed (KAFKA-19999). The marker's
/// transaction is then over in that partition, and a later transaction of the producer has begun there.
pub fn ends_marker(code: ErrorCode) -> bool {
    code == ErrorCode::InvalidProducerEpoch
}

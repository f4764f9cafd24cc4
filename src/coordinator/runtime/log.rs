//! The log interface of the coordinator. `broker/` implements it for the partitions that it leads; tests use
//! an in-memory log.

use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_protocol::error::ErrorCode;

/// The log of one partition of an internal topic that this broker leads.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// Waits until the offsets of the log are known.
    fn ready(&self) -> MaybeFuture<Result<(), ShardLogError>>;

    /// Offset of the first retained record.
    fn start_offset(&self) -> Offset;

    /// Offset of the next record.
    fn end_offset(&self) -> Offset;

    /// The largest batch that the log accepts.
    fn batch_bytes_max(&self) -> usize;

    /// Whether enough replicas are in sync for an append.
    fn accepts_records(&self) -> bool;

    /// Appends one batch as leader of `epoch` and returns the offset after it. Appends take effect in the
    /// order of the calls.
    fn append(&self, batch: Bytes, epoch: LeaderEpoch) -> MaybeFuture<Result<Offset, ShardLogError>>;

    /// Whole batches from `from` to `end`: about `max_bytes` of them, at least one if there is any.
    fn read(
        &self,
        from: Offset,
        end: Offset,
        max_bytes: usize,
    ) -> MaybeFuture<Result<Vec<Bytes>, ShardLogError>>;

    /// Waits until everything below `end` is below the high watermark. Fails as soon as this broker no longer
    /// leads in `epoch`, even if the high watermark has reached `end`: checked at append and at completion.
    fn committed(&self, end: Offset, epoch: LeaderEpoch) -> MaybeFuture<Result<(), ShardLogError>>;
}

/// Why the log refused an operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ShardLogError {
    /// This broker does not lead the partition in that epoch.
    #[error("this broker does not lead the partition in epoch {0}")]
    NotLeader(LeaderEpoch),
    /// Fewer in-sync replicas than `min.insync.replicas`.
    #[error("too few in-sync replicas")]
    NotEnoughReplicas,
    /// One record is larger than a segment.
    #[error("a record of {size_bytes} bytes is larger than the limit of the log, {max_bytes}")]
    TooLarge {
        /// Size of the record.
        size_bytes: usize,
        /// The log's limit.
        max_bytes: usize,
    },
    /// The log cannot be written or read now.
    #[error("{0}")]
    Unusable(Arc<str>),
    /// The logic of the shard panicked: its state may be inconsistent.
    #[error("the coordinator's shard panicked")]
    Panicked,
}

impl ShardLogError {
    /// The error for all requests that wait for the log (`CoordinatorOperationExceptionHelper`). All of these
    /// codes make clients look up the coordinator and retry.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NotEnoughReplicas => ErrorCode::CoordinatorNotAvailable,
            Self::NotLeader(_) | Self::TooLarge { .. } | Self::Unusable(_) | Self::Panicked => {
                ErrorCode::NotCoordinator
            }
        }
    }
}

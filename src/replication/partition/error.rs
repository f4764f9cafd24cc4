//! The errors with which a partition refuses appends and reads.

use std::time::Duration;

use ketcd_base::types::{BrokerId, LeaderEpoch, TopicPartition};
use ketcd_log::{AppendError, ReadError, Unusable};
use ketcd_tier::TierError;

use crate::leader::FollowerFetchError;

/// Why a partition refuses an append or a read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PartitionError {
    /// This broker does not lead the partition.
    #[error(
        "this broker does not lead {partition}; the leader is {} in epoch {epoch}",
        .leader.map_or_else(|| "unknown".to_owned(), |id| format!("broker {id}"))
    )]
    NotLeader {
        partition: TopicPartition,
        /// The partition's leader, if this broker knows it.
        leader: Option<BrokerId>,
        /// The leader epoch that this broker knows.
        epoch: LeaderEpoch,
    },
    /// The replica was not ready for its role within the request's timeout. The client should retry.
    #[error(
        "{partition} is not available yet: its log is being recovered or compared with the bucket, or \
         earlier appends are still being written"
    )]
    RoleNotReady { partition: TopicPartition },
    /// The request has an older leader epoch.
    #[error("leader epoch {got} is older than the current {current}")]
    FencedLeaderEpoch {
        /// The leader epoch in the request.
        got: LeaderEpoch,
        /// The leader epoch that this broker knows.
        current: LeaderEpoch,
    },
    /// The request has a newer leader epoch.
    #[error("leader epoch {got} is newer than the {current} known here")]
    UnknownLeaderEpoch {
        /// The leader epoch in the request.
        got: LeaderEpoch,
        /// The leader epoch that this broker knows.
        current: LeaderEpoch,
    },
    /// The append has acks=all, and fewer replicas are in sync than `min.insync.replicas` requires.
    #[error(
        "{partition} has too few in-sync replicas: {isr_size}, fewer than min.insync.replicas = {required}"
    )]
    NotEnoughReplicas {
        partition: TopicPartition,
        isr_size: usize,
        /// The value of `min.insync.replicas`, limited to the number of replicas.
        required: usize,
    },
    /// The records were appended, but the ISR is too small now; they may be committed later.
    #[error("{partition}: the records are appended, but too few replicas are in sync to acknowledge them")]
    NotEnoughReplicasAfterAppend { partition: TopicPartition },
    /// The replicas did not get the records in time; they may be committed later.
    #[error("{partition}: the records were not replicated within {waited:?}")]
    TimedOut {
        partition: TopicPartition,
        /// The time limit that has passed.
        waited: Duration,
    },
    /// This broker does not follow the leader of `epoch`, or no longer does, so the data from that leader is
    /// dropped.
    #[error("this broker does not follow {partition} in epoch {epoch}")]
    NotFollowing {
        partition: TopicPartition,
        /// The epoch of the leader that sent the data.
        epoch: LeaderEpoch,
    },
    /// A follower's fetch was refused.
    #[error(transparent)]
    Follower(#[from] FollowerFetchError),
    /// The log refused the append.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The log refused the read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The records are in the bucket, and cannot be read or deleted now.
    #[error("remote storage: {0}")]
    Remote(Box<TierError>),
}

impl From<TierError> for PartitionError {
    fn from(error: TierError) -> Self {
        match error {
            TierError::Log(error) => Self::Read(error),
            error => Self::Remote(Box::new(error)),
        }
    }
}

impl From<Unusable> for PartitionError {
    fn from(error: Unusable) -> Self {
        Self::Append(error.into())
    }
}

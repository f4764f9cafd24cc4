//! The reasons for which records may be removed, each with its evidence (rule S14). This module does no I/O.
//!
//! The section "Removal of records" at the [head of the crate](crate#removal-of-records) says for each reason
//! what happens if its evidence is stale.

use std::fmt;
use std::ops::Range;

use ketcd_base::telemetry::labels::RemovalLabel;
use ketcd_base::types::{LeaderEpoch, Millis, Offset, PartitionEpoch, TopicId};
use ketcd_config::TopicConfig;

/// In a range of removed offsets: the end of a log that is not open.
pub const UNKNOWN_END: i64 = i64::MAX;

/// The reason for a removal of records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemovalReason {
    /// The newest of the records has this age (rule S15).
    RetentionTime {
        age_ms: Millis,
        retention_ms: Millis,
    },
    RetentionSize {
        size_bytes: u64,
        retention_bytes: u64,
    },
    DeleteRecords {
        who: String,
    },
    /// A follower adopts the log start offset of its leader (rule F8).
    LeaderStart {
        epoch: LeaderEpoch,
        start: Offset,
    },
    /// The leader of a mirror adopts the log start offset of its source (rule M4).
    SourceStart {
        start: Offset,
    },
    /// A follower that cannot write empties its log: no election needs its records from the leader's `start`
    /// on.
    FullFollower {
        start: Offset,
    },
    /// A confirmed manifest has the records before this offset, and the store has just shown their objects
    /// (rules R2, R6).
    Eviction {
        copied_end: Offset,
    },
    /// The newer records that replace them are synced, and lie before this offset.
    Compaction {
        keys_end: Offset,
    },
    /// The leader lacks records that were never acknowledged with acks=all (rules F2, F3).
    Divergence {
        epoch: LeaderEpoch,
        high_watermark: Offset,
    },
    /// A stray has a synced copy (rule F3).
    SetAside {
        stray: TopicId,
    },
    /// A crash has interrupted a write after the synced records (rule S7).
    IncompleteWrite {
        recovery_point: Offset,
    },
    /// The records follow damage, and another replica leads, or only the end of the last copy is missing
    /// (rule S9).
    Damage,
    /// etcd has confirmed the record that assigns the partition to other brokers.
    Reassignment {
        record: PartitionEpoch,
    },
    /// The topic is marked as permanently deleted since this revision. The logs of strays are deleted in this
    /// way too.
    TopicDeleted {
        revision: i64,
    },
    /// The topic's tier has begun this generation, because tiering was disabled or the topic deleted.
    TierEnded {
        generation: u32,
    },
    StrayExpired {
        age_ms: Millis,
        retention_ms: Millis,
    },
    /// Files of records that another reason has put before this start offset.
    BeforeStart {
        start: Offset,
    },
    /// Files or bytes without records of this log, or a second copy of them on this broker.
    Unused,
}

impl RemovalReason {
    /// The setting that removes records of this age from a partition of this size.
    pub fn of_retention(config: &TopicConfig, age_ms: Millis, size_bytes: u64) -> Self {
        match config.retention_ms {
            Some(retention_ms) if age_ms > retention_ms => Self::RetentionTime { age_ms, retention_ms },
            _ => Self::RetentionSize {
                size_bytes,
                retention_bytes: config.retention_bytes.unwrap_or(u64::MAX),
            },
        }
    }

    /// Whether the evidence holds for these offsets.
    pub(super) const fn covers(&self, offsets: &Range<i64>) -> bool {
        match *self {
            Self::RetentionTime { age_ms, retention_ms } | Self::StrayExpired { age_ms, retention_ms } => {
                age_ms > retention_ms
            }
            Self::RetentionSize { size_bytes, retention_bytes } => size_bytes > retention_bytes,
            Self::LeaderStart { start: end, .. }
            | Self::SourceStart { start: end }
            | Self::BeforeStart { start: end }
            | Self::Eviction { copied_end: end }
            | Self::Compaction { keys_end: end } => offsets.end <= end.get(),
            Self::Divergence { high_watermark: start, .. }
            | Self::IncompleteWrite { recovery_point: start } => offsets.start >= start.get(),
            Self::DeleteRecords { .. }
            | Self::SetAside { .. }
            | Self::FullFollower { .. }
            | Self::Damage
            | Self::Reassignment { .. }
            | Self::TopicDeleted { .. }
            | Self::TierEnded { .. }
            | Self::Unused => true,
        }
    }

    /// `None` if no reader could have read the records any more.
    pub const fn label(&self) -> Option<RemovalLabel> {
        Some(match self {
            Self::RetentionTime { .. } => RemovalLabel::RetentionTime,
            Self::RetentionSize { .. } => RemovalLabel::RetentionSize,
            Self::DeleteRecords { .. } => RemovalLabel::DeleteRecords,
            Self::LeaderStart { .. } | Self::FullFollower { .. } => RemovalLabel::LeaderStart,
            Self::SourceStart { .. } => RemovalLabel::SourceStart,
            Self::Eviction { .. } => RemovalLabel::Eviction,
            Self::Compaction { .. } => RemovalLabel::Compaction,
            Self::Divergence { .. } => RemovalLabel::Divergence,
            Self::SetAside { .. } => RemovalLabel::SetAside,
            Self::IncompleteWrite { .. } => RemovalLabel::IncompleteWrite,
            Self::Damage => RemovalLabel::Damage,
            Self::Reassignment { .. } => RemovalLabel::Reassignment,
            Self::TopicDeleted { .. } => RemovalLabel::TopicDeleted,
            Self::TierEnded { .. } => RemovalLabel::TierEnded,
            Self::StrayExpired { .. } => RemovalLabel::StrayExpired,
            Self::BeforeStart { .. } | Self::Unused => return None,
        })
    }
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RetentionTime { age_ms, retention_ms } => {
                write!(f, "the newest is {age_ms} ms old, and retention.ms is {retention_ms}")
            }
            Self::RetentionSize { size_bytes, retention_bytes } => {
                write!(f, "the partition has {size_bytes} bytes, and retention.bytes is {retention_bytes}")
            }
            Self::DeleteRecords { who } => write!(f, "{who} has requested it"),
            Self::LeaderStart { epoch, start } => {
                write!(f, "the leader's local log begins at {start} in epoch {epoch}")
            }
            Self::SourceStart { start } => {
                write!(f, "the mirror's source has deleted its records before {start}")
            }
            Self::FullFollower { start } => {
                write!(
                    f,
                    "the disk is full; the leader's local log begins at {start}, and has the records from \
                     there on"
                )
            }
            Self::Eviction { copied_end } => write!(f, "the bucket has the records before {copied_end}"),
            Self::Compaction { keys_end } => write!(f, "each key keeps its last record before {keys_end}"),
            Self::Divergence { epoch, .. } => {
                write!(f, "they are uncommitted, and the leader of epoch {epoch} lacks them")
            }
            Self::SetAside { stray } => write!(f, "the leader lacks them, and the stray {stray} has them"),
            Self::IncompleteWrite { recovery_point } => {
                write!(f, "a crash has interrupted a write; the log was synced up to {recovery_point}")
            }
            Self::Damage => f.write_str("the log is damaged there"),
            Self::Reassignment { record } => {
                write!(f, "other brokers have the partition at revision {record}")
            }
            Self::TopicDeleted { revision } => write!(f, "the topic is deleted at revision {revision}"),
            Self::TierEnded { generation } => {
                write!(f, "the topic has given up its tiers before generation {generation}")
            }
            Self::StrayExpired { age_ms, retention_ms } => {
                write!(f, "they were set aside {age_ms} ms ago, and retention.ms is {retention_ms}")
            }
            Self::BeforeStart { start } => write!(f, "the log begins at {start}"),
            Self::Unused => f.write_str("the log does not use them"),
        }
    }
}

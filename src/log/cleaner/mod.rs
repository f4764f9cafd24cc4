//! The log cleaner: compaction keeps the newest record of every key (KIP-58, KIP-354, KIP-534). Kafka's `LogCleaner`.
//!
//! This module decides when a log is cleaned and which records stay, and replaces segments by cleaned ones. Offsets never change. The
//! active segment and records above the high watermark are not cleaned. The cleaner must not hold a log's writer while it reads or
//! writes records, so that appends, truncation, retention and closing continue. If its segments no longer exist when it wants to
//! replace them, it stops.
//!
//! | file | concept |
//! |---|---|
//! | `choose` | which part of a log may be cleaned, and whether it is due (pure) |
//! | `offset_map` | the newest offset of every key, in bounded memory |
//! | `transactions` | aborted transactions and their markers (pure) |
//! | `filter` | the records of a batch that are kept (pure) |
//! | `source`, `target` | the segments that are read, and the segment that is written |
//! | `run` | one cleaning of one log |
//! | `space` | what changes on a full disk |
//! | `swap` | replaces segments by cleaned ones, safe against crashes and concurrent changes (rule S11) |
//! | `threads` | the threads, their I/O limit, the choice of the next log |
//!
//! Read first: `run`, then `filter`, then `swap`.

mod choose;
mod filter;
mod offset_map;
mod run;
mod source;
mod space;
pub(super) mod swap;
mod target;
pub(super) mod threads;
mod transactions;

use std::collections::HashSet;

use super::error::Unusable;
use crate::types::TopicPartition;

pub use run::Cleaned;

/// Why a cleaning stopped early. The log is unchanged, or some of its segments are cleaned.
#[derive(Debug, thiserror::Error)]
pub(in crate::log) enum Stopped {
    /// The broker stops, or the log was truncated, deleted or closed meanwhile.
    #[error("the log changed, or the broker is stopping")]
    Aborted,
    /// The log cannot be cleaned, and the cleaner skips it from now on.
    #[error("segment {segment} at byte {position}: {reason}")]
    Bad {
        /// Base offset of the segment.
        segment: i64,
        /// The position in its file.
        position: u32,
        reason: String,
    },
    /// The disk is full or has failed. A full disk is tried again later.
    #[error(transparent)]
    Unusable(Unusable),
}

impl From<Unusable> for Stopped {
    fn from(unusable: Unusable) -> Self {
        match unusable {
            // The log was deleted.
            Unusable::Closed => Self::Aborted,
            other => Self::Unusable(other),
        }
    }
}

impl super::LogDirs {
    /// Changes the cleaner's configuration, including the number of its threads.
    pub fn configure_cleaner(&self, config: crate::config::CleanerConfig) {
        self.shared.cleaner.configure(&self.shared, config);
    }

    /// Whether the cleaner has a running thread.
    pub fn is_cleaner_running(&self) -> bool {
        self.shared.cleaner.is_running()
    }

    /// The logs that the cleaner skips because they cannot be cleaned.
    pub fn uncleanable(&self) -> HashSet<TopicPartition> {
        self.shared.cleaner.uncleanable()
    }

    /// Cleans the log that needs cleaning most, on the calling thread. `None` if no log is due. For tests and tools: the cleaner's
    /// threads do this on their own.
    pub fn clean_dirtiest(&self) -> Result<Option<Cleaned>, String> {
        self.shared.cleaner.clean_dirtiest(&self.shared)
    }
}

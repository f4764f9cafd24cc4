//! The log cleaner: compaction keeps the newest record of every key (KIP-58, KIP-354, KIP-534). Kafka's
//! `LogCleaner`.
//!
//! This module decides when a log is cleaned and which records stay, and replaces segments by cleaned ones.
//! Offsets never change. The active segment and records above the high watermark are not cleaned. The cleaner
//! must not hold a log's writer while it reads or writes records, so that appends, truncation, retention and
//! closing continue. If its segments no longer exist when it wants to replace them, it stops.
//!
//! | file | concept |
//! |---|---|
//! | `choose` | which part of a log may be cleaned, and whether it is due (pure) |
//! | `planner` | the facts about a log that `choose` needs, and the last plan of each log |
//! | `schedule` | the order of the logs that are due, and how long they wait (pure) |
//! | `obstacles` | the logs whose cleaning has failed |
//! | `threads`, `control` | the threads, their loop and their I/O limit |
//! | `run` | one cleaning of one log |
//! | `offset_map` | the newest offset of every key, in bounded memory |
//! | `rewrite` | which segments are written again, and which of them are merged |
//! | `filter` | the records of a batch that are kept, and when tombstones expire (pure) |
//! | `transactions` | aborted transactions and their markers (pure) |
//! | `source`, `target` | the segments that are read, and the segment that is written |
//! | `space` | what changes on a full disk |
//!
//! Read first: `run`, then `rewrite` and `filter`, then `recovery::swap` of the log, which replaces the
//! segments (rule S11).

mod choose;
mod control;
pub(super) mod filter;
mod obstacles;
mod offset_map;
mod planner;
mod rewrite;
mod run;
mod schedule;
mod source;
mod space;
mod target;
pub(super) mod threads;
mod transactions;

pub use control::DelayedLog;
pub use run::Cleaned;

use super::error::Unusable;

/// Why a cleaning stopped early. The log is unchanged, or some of its segments are cleaned.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stopped {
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

impl Stopped {
    fn bad(segment: i64, position: u32, reason: &str) -> Self {
        Self::Bad { segment, position, reason: reason.to_owned() }
    }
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

//! Logs of partitions: append, read, recover, delete. This module owns Kafka's files.
//!
//! A log is a sequence of segments in one log directory. Batches are stored as received from the socket; readers get slices of mapped
//! files. The module does not handle acks, leadership, requests or metadata: callers pass the leader epoch of an append and the offset up
//! to which they may read. Operations that may wait for a disk run on storage threads: see [`MaybeFuture`](ketcd_base::types::MaybeFuture).
//!
//! A module uses only those in the rows above its own.
//!
//! | module | subject |
//! |---|---|
//! | [`mod@format`], `producers`, `segment` | the names and formats of files; the state of producers and transactions; one segment |
//! | `background` | the storage threads |
//! | `log_dir` | one log directory: its identity, health, checkpoints, the names of the logs in it, and the gate through which records are removed |
//! | `partition_log` | one log: appends, reads, syncs, truncations, retention, recovery |
//! | `cleaner`, `moves`, [`adopt`] | compaction; moves of a log to another directory while it is in use; logs of a stopped broker |
//! | `dirs` | all directories and their logs: start, stop, housekeeping, deletion, strays |
//!
//! Read first: [`Log`], then its modules `write` and `read`.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod adopt;
mod append_options;
mod background;
mod callbacks;
mod cleaner;
mod dirs;
mod error;
pub mod format;
mod log_dir;
mod moves;
mod partition_log;
mod producers;
mod removal_reason;
mod segment;
#[cfg(any(test, feature = "testing"))]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::new_without_default
)]
pub mod testing;
#[cfg(test)]
mod tests;

pub use append_options::{AppendOptions, Origin, VerificationGuard};
pub use background::io_threads::Storage;
pub use cleaner::Cleaned;
pub use cleaner::filter::records_from;
pub use dirs::strays::Stray;
pub use dirs::{DirectoryInfo, LogDirs};
pub use error::{AppendError, OpenError, ReadError, RecordRefusal, RefusedRecord, Unusable};
pub use log_dir::gate::{PastRemoval, Permit};
pub use log_dir::hang::Hang;
pub use log_dir::identity::invalidate_segment_lists;
pub use log_dir::settings_check::SettingsChecks;
pub use log_dir::strays::{Extent, MAY_COME_BACK, SetAsideNote};
pub use log_dir::{LogDirsOptions, LogOptions, ScrubOptions};
pub use moves::{FutureLog, MoveError};
pub use partition_log::Log;
pub use partition_log::expiry::FollowerFetch;
pub use partition_log::failing::{FailingLog, LogHealth};
pub use partition_log::read::by_timestamp::{FoundOffset, find_in_batch};
pub use partition_log::read::{Read, ReadCursor, ReadOptions};
pub use partition_log::recovery::damage::Missing;
pub use partition_log::recovery::repair;
pub use partition_log::tiering::SegmentSummary;
pub use partition_log::write::append::AppendResult;
pub use partition_log::write::clean_copy::LeaderCompaction;
pub use partition_log::write::set_aside::Diverged;
pub use partition_log::writer::AppendInfo;
pub use producers::transactions::AbortedTransaction;
pub use producers::usage::ProducerUsage;
pub use producers::{Batch, ProducerEntry, ProducerState, Producers, snapshot as producer_snapshot};
pub use removal_reason::{RemovalReason, UNKNOWN_END};
pub use segment::holes::{Hole, HoleKind};

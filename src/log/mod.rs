//! Logs of partitions: append, read, recover, delete. This module owns Kafka's files.
//!
//! A log is a sequence of segments in one log directory. Batches are stored as received from the socket; readers get slices of mapped
//! files. The module does not handle acks, leadership, requests or metadata: callers pass the leader epoch of an append and the offset up
//! to which they may read. Operations that may wait for a disk run on storage threads: see [`MaybeFuture`](crate::types::MaybeFuture).
//!
//! | module | subject |
//! |---|---|
//! | `partition_log` | one log |
//! | `write`, `read` | its appends, syncs and truncations; its reads |
//! | `segment`, [`mod@format`] | one segment; the names and formats of the other files |
//! | `producers` | the state of idempotent producers and of transactions |
//! | [`recovery`] | opening, closing, damage and its repair |
//! | `dirs` | log directories: locks, ids, failures, deletion of logs, strays |
//! | `background`, `cleaner` | storage threads, retention and other periodic work; compaction |
//! | `moves`, [`adopt`] | moves of a log to another directory while it is in use; logs of a stopped broker |
//!
//! Read first: [`Log`], then `write`, then `read`.

pub mod adopt;
mod background;
mod callbacks;
mod cleaner;
mod dirs;
mod error;
pub mod format;
mod moves;
mod partition_log;
mod producers;
mod read;
pub mod recovery;
mod segment;
#[cfg(test)]
pub(crate) mod tests;
mod write;

pub use background::io_threads::Storage;
pub use cleaner::Cleaned;
pub use dirs::failing::{FailingLog, LogHealth};
pub use dirs::hang::Hang;
pub use dirs::log_dir::{LogDirsOptions, LogOptions, ScrubOptions};
pub use dirs::strays::{Extent, MAY_COME_BACK, Stray};
pub use dirs::{DirectoryInfo, LogDirs};
pub use error::{AppendError, OpenError, ReadError, RecordRefusal, RefusedRecord, Unusable};
pub use moves::{FutureLog, MoveError};
pub use partition_log::Log;
pub use producers::transactions::AbortedTransaction;
pub use producers::{Batch, ProducerEntry, ProducerState, Producers};
pub use read::by_timestamp::FoundOffset;
pub use read::{Read, ReadCursor, ReadOptions};
pub use recovery::damage::Missing;
pub use recovery::verify::DamagedLog;
pub use write::append::AppendResult;
pub use write::validate::{AppendOptions, Origin, VerificationGuard};
pub use write::writer::AppendInfo;

//! Logs of partitions: append, read, recover, delete. This module owns Kafka's files.
//!
//! A log is a sequence of segments in one log directory. Batches are stored as received from the socket; readers get slices of mapped
//! files. The module does not handle acks, leadership, requests or metadata: callers pass the leader epoch of an append and the offset up
//! to which they may read. Operations that may wait for a disk run on storage threads: see [`MaybeFuture`](crate::types::MaybeFuture).
//!
//! | file | concept |
//! |---|---|
//! | `directories`, `start`, `owner`, `on_disk`, `removal`, `deleting`, `strays`, `stop`, `home`, `listener`, `identity`, `offsets`, `ends` | log directories: locks, ids, checkpoints, clean stop |
//! | `handle`, `slot`, `open_logs` | one log, the slot that passes its writer between threads, and which logs have open files |
//! | `validate`, `append`, `writer`, `producers` | appends |
//! | `read`, `search`, `segment`, `index` | reads |
//! | `open`, `listing`, `scan`, `replay`, `damage`, `close`, `snapshot`, `epochs` | recovery and what it needs |
//! | `transactions`, `read_committed` | undecided and aborted transactions |
//! | `follow`, `truncate` | a follower's appends and truncations |
//! | `verify`, `scrub` | damaged segments: detected, not served, removed |
//! | `retention`, `sync`, `housekeeping`, `signal` | periodic work |
//! | `failing`, `hang` | logs that cannot be opened or written, and disks that do not answer |
//! | `clean` | compaction |
//! | `moves` | moves of a log to another log directory while it is in use |
//! | `repair` | recovery of the data in a damaged last copy |
//! | `adopt` | logs of a stopped broker, taken over into a new log directory |
//!
//! Read first: [`Log`] in `handle`, then `writer`, then `read`.

pub mod adopt;
mod append;
mod checked;
pub mod checkpoint;
mod clean;
mod close;
mod damage;
mod deleting;
mod directories;
mod ends;
pub(crate) mod epochs;
mod error;
mod failing;
mod follow;
mod handle;
mod hang;
mod home;
mod housekeeping;
mod identity;
pub mod index;
mod listener;
mod listing;
mod moves;
pub mod names;
mod offsets;
mod on_disk;
mod open;
mod open_logs;
mod owner;
mod producers;
mod read;
mod read_committed;
mod removal;
pub mod repair;
mod replay;
mod retention;
mod scan;
mod scrub;
mod search;
mod segment;
mod signal;
mod slot;
pub mod snapshot;
mod start;
mod stop;
mod storage;
mod strays;
mod sync;
mod transactions;
mod truncate;
mod validate;
mod verify;
mod writer;

#[cfg(test)]
pub(crate) mod tests;

pub use append::AppendResult;
pub use clean::Cleaned;
pub use damage::Missing;
pub use directories::{DirectoryInfo, LogDirs};
pub use error::{AppendError, OpenError, ReadError, RecordRefusal, RefusedRecord, Unusable};
pub use failing::{FailingLog, LogHealth};
pub use handle::Log;
pub use hang::Hang;
pub use home::{LogDirsOptions, LogOptions, ScrubOptions};
pub use moves::{FutureLog, MoveError};
pub use producers::{Batch, ProducerEntry, ProducerState, Producers};
pub use read::{Read, ReadCursor, ReadOptions};
pub use search::FoundOffset;
pub use storage::Storage;
pub use strays::{Extent, MAY_COME_BACK, Stray};
pub use transactions::AbortedTransaction;
pub use validate::{AppendOptions, Origin, VerificationGuard};
pub use verify::DamagedLog;
pub use writer::AppendInfo;

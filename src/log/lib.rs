//! Stores the records of partitions on disk, in Kafka's file formats: appends, reads, recovery, retention and
//! compaction.
//!
//! A [`Log`] is a sequence of segments in one log directory, and [`LogDirs`] has all directories and logs of
//! a broker. Batches are stored as they came from the socket, and readers get slices of memory-mapped files.
//!
//! This crate knows nothing of acks, leadership, requests or the cluster's metadata. The caller passes the
//! leader epoch of an append, and the offset up to which a reader may read.
//!
//! A module uses only the modules in the rows above its own, and `tests/tidy` checks that no two folders
//! import each other.
//!
//! | module | subject |
//! |---|---|
//! | [`mod@format`], `producers`, `segment` | names and formats of files; the state of producers and transactions; one segment |
//! | `background` | the storage threads |
//! | `log_dir` | one log directory: identity, health, checkpoints, names of logs, the gate for removals |
//! | `partition_log` | one log: appends, reads, syncs, truncations, retention, recovery |
//! | `cleaner`, `moves`, [`adopt`] | compaction; moving a log that is in use to another directory; logs of a stopped broker |
//! | `manager` | all directories and their logs: start, stop, housekeeping, deletion, strays |
//!
//! Begin reading at [`Log`], and then read `partition_log/write/` and `partition_log/read/`. Any thread may
//! call the methods of a `Log`. The operations that need the log's writer are methods of `Writing`, which
//! only `partition_log/writer_queue.rs` can create.
//!
//! # Waiting for the disk
//!
//! Requests run on single-threaded runtimes, one per core, which must never wait for a disk. So work that
//! opens, allocates or syncs a file, or that reads a page which is not in memory, goes to *storage threads*.
//! They do the changes of each log in order. The caller gets a
//! [`MaybeFuture`](ketcd_base::types::MaybeFuture), which is ready immediately if nothing had to wait.
//!
//! An append is normally a write into the page cache, on the runtime's own thread. It goes to a storage
//! thread if that write would wait too: while the file is being extended, or after Linux has delayed a write
//! of this log because the disk is behind. So a producer that saturates the disk does not delay other topics.
//!
//! On a disk that hangs, even a write into the page cache can block. Therefore such a write holds no lock,
//! and its thread can be replaced. The coordinators and the broker's background tasks leave all their writes
//! to the storage threads, and each log directory has storage threads of its own.
//!
//! A write-ahead log common to all partitions was considered, and not built. Written with `O_DIRECT`, it
//! would cost less CPU time than the page cache. But consumers that are behind would read from the disk,
//! every record would be written twice, and a sync would take just as long.
//!
//! # The segment list and the indexes
//!
//! The cost of a log follows the work that it does, not its size. To avoid reading its segments again, each
//! log writes down what it has in its file `ketcd-segments` (rule S17):
//!
//! - A *row* describes one segment up to a position: its end, its last batch, its leader epochs, and the
//!   checksums of its indexes.
//! - A *point* is a row for which the log also has a producer snapshot.
//! - A *note* is a fact about the whole log, such as its start offset.
//!
//! A log takes a point after each 8 MiB, when it rolls a segment, after a recovery or a truncation, and when
//! it closes. Points are written without a sync, and a log is synced when its point is a minute old. Recovery
//! and truncation read only the batches after a point. The earlier batches are checked by their readers and
//! by the *scrub*, a background search for damage, just as after a clean stop.
//!
//! `SegmentList` in `partition_log/segment_list/` owns that file, and the order of its writes, on which its
//! safety rests. `segment/rows.rs` has the format. `partition_log/write/points.rs` takes the points, and
//! `partition_log/segment_list/kept_points.rs` decides which of them stay.
//!
//! `IndexFiles` in `partition_log/index_files.rs` owns the index files. A segment keeps only its newest index
//! entries on the heap (`segment/index.rs`). The older entries are appended to the files, which are mapped
//! and checked when a reader needs them. The maps of records are dropped every ten seconds, which frees their
//! page tables (`manager/housekeeping.rs`).
//!
//! A broker can go back to an earlier version, which does not update the files that it does not know. So the
//! file `ketcd-run` in each log directory records which of ketcd's own files the last process kept up to
//! date. After an earlier version has run there, the next process does not trust the other files. This is why
//! files need no feature level, as new data in etcd does.
//!
//! # Damage
//!
//! One function, in `segment/judge.rs`, judges a segment against its rows, the notes and the checkpoints. A
//! range that is missing or wrong is a [`Hole`], which the function tells from a write that a crash has
//! interrupted. Its callers only choose what to do with a hole: the start keeps the log closed, reads and the
//! scrub let the rest be served, and `ketcd log verify` prints the hole. [`repair`] gives up the records of a
//! hole, with or without a running broker.
//!
//! A lost `.txnindex` cannot be noticed in this way if no row has its checksum. In that case,
//! `partition_log/read/missing_aborts.rs` follows the transactions of a read to their markers, and rebuilds
//! an index that lacks an aborted transaction.
//!
//! Other crates repair a damaged replica from the other replicas. The paths are below `src/`:
//!
//! - `replication/holes.rs` decides which replica leads, and whether any replica has the records.
//! - `replication/lifecycle/` decides each step of the repair (rules S9, F9).
//! - `broker/replicas/damage/` runs a task for each bad replica, which asks the leader, cuts the log and
//!   rejoins the ISR. It also writes the file `ketcd-damage`.
//! - `replication/partition/losses.rs` records what each replica has lost or may have lost. A loss is stored
//!   in `ketcd-damage` before the log changes.
//!
//! A follower fetches everything after its hole again, not only the hole. Replicas compact at different
//! times, so copying a single range could revive deleted keys. A follower that may have missed a tombstone or
//! a marker must also fetch its records again (rule F9), and `partition_log/expiry.rs` decides which follower
//! that is. `partition_log/write/clean_copy.rs` notes how far a follower's leaders had compacted, so that its
//! copy can go on with another leader.
//!
//! Some damage cannot be seen, or is seen only late:
//!
//! - If the log of a killed broker is cut within the records of its last five seconds, nothing shows that,
//!   unless all its segments are gone (`log_dir/young_logs.rs`).
//! - If the value of a destroyed record contains Kafka batches, they can pass for batches of the log.
//! - No checksum covers the offset of a batch. Each read checks the offset, unless the batch is sent with
//!   `sendfile`. If the wrong offset lies within a gap that compaction has left in a segment of more than
//!   8 MiB, only the scrub can find it.
//! - A batch is trusted for one minute after a check, and for two minutes after its append, unless a read
//!   finds that it has left the page cache.
//! - A truncation copies a segment that a reader may still hold. If there is no space for the copy, a reader
//!   that has stalled since then can get overwritten bytes.
//!
//! # Removal of records
//!
//! Records leave a disk or the bucket only with a [`Permit`] from the *gate* in `log_dir/gate.rs` (rule S14).
//! The caller passes a [`RemovalReason`] with its evidence, and the gate refuses offsets that the evidence
//! does not cover. Only `ketcd log repair` needs no permit, because it keeps the old file.
//!
//! Evidence can be stale by the time it is used. The following list gives the evidence for each reason, and
//! says what happens if it is stale. A *partition record* is the state of a partition in etcd, and a *stray*
//! is a log that is kept on the disk but not served.
//!
//! - **`RetentionTime`, `RetentionSize`**: etcd has just confirmed the setting (rule S16), and the log
//!   exceeds it in size, or in age by the time on which the brokers agree (rule S15). Without that
//!   confirmation the removal waits, unless all brokers lack etcd and know the same settings. After a restore
//!   of etcd, the safer setting is held.
//! - **`DeleteRecords`**: A client has sent the request to the leader. If that leader was already replaced,
//!   it still removes only committed records that the client has named.
//! - **`LeaderStart`**: The leader has sent its log start offset in a response of the present epoch. A
//!   follower with a full disk does not fetch, so it asks for that offset. A stale offset is lower, so less
//!   is removed.
//! - **`SourceStart`**: `ketcd mirror run` has sent the log start offset of a mirror's source, together with
//!   the id of the source's topic (rule M4). A stale offset is lower, so less is removed.
//! - **`FullFollower`**: A follower with a full disk empties its log, because no election needs its records.
//!   Either the leader's local start and high watermark show that none of them is committed, or the partition
//!   record names the replica in neither the ISR nor the ELR. The second case also needs an ELR or two
//!   in-sync replicas. With neither of these, only the last follower empties its log. The high watermark
//!   rises only when the replica has left the ELR, and a replica that has missed an unclean election removes
//!   nothing.
//! - **`Eviction`**: A confirmed manifest lists the records, and the store has shown the sizes of their
//!   objects in the same round (rule R2). An object that vanishes after that is lost. Followers trust the
//!   leader's evidence.
//! - **`Compaction`**: The settings are confirmed, and the newer records of the same keys are synced and
//!   committed. A truncation ends a running compaction. A log that was already compacted beyond a truncation
//!   becomes a stray.
//! - **`Divergence`**: The leader's epochs show that it lacks the records, they are beyond the high
//!   watermark, and there has been no unclean election or reelection since. The partition record that names
//!   the leader also names such elections, so a follower cannot know the leader and miss them.
//! - **`SetAside`**: A synced stray has a copy of the records. If the truncation is interrupted, it finds the
//!   same stray again.
//! - **`IncompleteWrite`**: The bytes lie after the recovery point (rule S7). A stale recovery point is
//!   lower, but a bad batch before the known end of the log still counts as damage.
//! - **`Damage`**: The partition record no longer counts on this replica, and the leader has checked that it
//!   can serve the records. Or an operator has requested the removal (rule S9). The replica is not in the
//!   ISR, so no election relies on it. If it has missed an unclean election, the segments become a stray.
//! - **`Reassignment`**: etcd has just confirmed the partition record that moves the replica away. After a
//!   restore of etcd, or a missed unclean election, the log becomes a stray instead.
//! - **`TopicDeleted`, `TierEnded`**: The topic is marked as deleted, or its tier has begun a new generation.
//!   Neither is ever taken back. If a restore brings back the mark of a topic that is in use, the mark is
//!   dropped.
//! - **`StrayExpired`**: The stray's note says when it was set aside, and the topic's retention has passed
//!   since then. The settings are confirmed as they are for retention. Without the note or the topic, the
//!   stray stays.
//! - **`BeforeStart`, `Unused`**: The files lie before the log start offset, or they are a second copy or
//!   have no records. A stale start offset is lower, so less is removed. These two reasons are not counted in
//!   the metrics.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod adopt;
mod append_options;
mod background;
mod callbacks;
mod cleaner;
mod error;
pub mod format;
mod log_dir;
mod manager;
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
pub use cleaner::filter::records_from;
pub use cleaner::{Cleaned, DelayedLog};
pub use error::{AppendError, OpenError, ReadError, RecordRefusal, RefusedRecord, Unusable};
pub use log_dir::gate::{PastRemoval, Permit};
pub use log_dir::hang::Hang;
pub use log_dir::identity::invalidate_segment_lists;
pub use log_dir::settings_check::SettingsChecks;
pub use log_dir::strays::{Extent, MAY_COME_BACK, NAME_IS_TAKEN, SetAsideNote};
pub use log_dir::{LogDirsOptions, LogOptions, ScrubOptions};
pub use manager::strays::Stray;
pub use manager::{DirectoryInfo, LogDirs, UnopenedAdoption};
pub use moves::{FutureLog, MoveError};
pub use partition_log::Log;
pub use partition_log::expiry::FollowerFetch;
pub use partition_log::failing::{FailingLog, LogHealth};
pub use partition_log::open_limit::{ProcessLimit, Reopenings};
pub use partition_log::read::ahead::{ReadAhead, ReadAheadCredit};
pub use partition_log::read::by_timestamp::{FoundOffset, find_in_batch};
pub use partition_log::read::{Read, ReadCursor, ReadOptions};
pub use partition_log::recovery::damage::{Missing, MissingPart};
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

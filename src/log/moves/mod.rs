//! Moving a log from one log directory of the broker to another while it is in use (KIP-113).
//!
//! A thread copies the log, at most as fast as `replica.alter.log.dirs.io.max.bytes.per.second` allows. When
//! few bytes are missing, appends pause briefly, and the copy replaces the log. Other modules only see that
//! [`Log::directory_id`] changes.
//!
//! | file | concept |
//! |---|---|
//! | `copy` | the copy of a log |
//! | `switch` | replaces the log by its copy; safe against crashes |
//! | `start` | moves that a crash interrupted |
//! | `thread` | carries out the requested moves one after the other |
//!
//! Read first: `switch`.

mod copy;
mod start;
mod switch;
mod thread;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use ketcd_base::types::TopicPartition;
use parking_lot::Mutex;
pub(super) use start::Interrupted;
pub(super) use thread::Moves;
use uuid::Uuid;

use self::copy::Copy;
use super::error::Unusable;
use super::log_dir::LogDir;
use super::partition_log::Log;

/// Why a log is not moved (`ReplicaManager.alterReplicaLogDirs`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    /// Kafka: `LOG_DIR_NOT_FOUND`.
    #[error("log directory {0} is not in the configuration of this broker")]
    UnknownDirectory(PathBuf),
    /// Kafka: `KAFKA_STORAGE_ERROR`.
    #[error("log directory {0} is offline")]
    Offline(PathBuf),
    /// Kafka: `INVALID_REPLICA_ASSIGNMENT`.
    #[error("log directory {0} is cordoned")]
    Cordoned(PathBuf),
    /// The partition has no log here yet. Its log will be created in the requested directory. Kafka:
    /// `REPLICA_NOT_AVAILABLE`.
    #[error("the partition has no replica on this broker yet")]
    NoLog,
}

/// A log that is being copied to another directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FutureLog {
    pub partition: TopicPartition,
    /// Id of the target directory.
    pub directory_id: Uuid,
    /// Bytes copied so far.
    pub size_bytes: u64,
    /// Offsets that the log has and the copy lacks.
    pub offset_lag: i64,
}

/// Why a move stopped early.
#[derive(Debug)]
enum Stopped {
    /// It was cancelled, the log was deleted, or the broker stops.
    Cancelled,
    /// The log changed during the copy: there is more to copy.
    Changed,
    /// A disk is full or broken.
    Failed(Unusable),
}

impl From<Unusable> for Stopped {
    fn from(unusable: Unusable) -> Self {
        match unusable {
            // The log was deleted.
            Unusable::Closed => Self::Cancelled,
            other => Self::Failed(other),
        }
    }
}

/// A requested move.
#[derive(Debug)]
pub(super) struct Move {
    log: Arc<Log>,
    to: Arc<LogDir>,
    phase: Mutex<Phase>,
    beginning: Mutex<MoveStart>,
    copied_bytes: AtomicU64,
    /// End offset of the copy.
    copied_end: AtomicI64,
}

/// The start of a move. It does not run on the copying thread, which may be busy for a long time.
#[derive(Debug)]
enum MoveStart {
    Asked,
    Begun(Copy),
    /// The moving thread has taken the copy.
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Copying,
    /// The copy is taking the log's place.
    Switching,
    Cancelled,
}

impl Move {
    fn new(log: &Arc<Log>, to: &Arc<LogDir>) -> Self {
        Self {
            log: Arc::clone(log),
            to: Arc::clone(to),
            phase: Mutex::new(Phase::Copying),
            beginning: Mutex::new(MoveStart::Asked),
            copied_bytes: AtomicU64::new(0),
            copied_end: AtomicI64::new(log.log_start_offset().get()),
        }
    }

    /// Creates the copy's directory on disk, so that the move resumes after a restart. Only the first call
    /// has an effect.
    fn begin(&self) -> Result<(), Unusable> {
        let mut beginning = self.beginning.lock();
        if matches!(*beginning, MoveStart::Asked) {
            *beginning = MoveStart::Begun(Copy::begin(&self.log, &self.to)?);
        }
        Ok(())
    }

    /// Takes the copy; `None` if it was taken before.
    fn take_copy(&self) -> Option<Copy> {
        match std::mem::replace(&mut *self.beginning.lock(), MoveStart::Over) {
            MoveStart::Begun(copy) => Some(copy),
            MoveStart::Asked | MoveStart::Over => None,
        }
    }

    /// Cancels the move unless the copy is replacing the log already. Returns whether it is cancelled.
    fn cancel(&self) -> bool {
        let mut phase = self.phase.lock();
        if *phase == Phase::Copying {
            *phase = Phase::Cancelled;
        }
        *phase == Phase::Cancelled
    }

    fn is_cancelled(&self) -> bool {
        *self.phase.lock() == Phase::Cancelled
    }

    /// After this the move cannot be cancelled. Returns `false` if it was cancelled before.
    fn begin_to_switch(&self) -> bool {
        let mut phase = self.phase.lock();
        if *phase == Phase::Copying {
            *phase = Phase::Switching;
        }
        *phase == Phase::Switching
    }

    fn describe(&self) -> FutureLog {
        let copied_end = self.copied_end.load(Ordering::Relaxed);
        FutureLog {
            partition: self.log.partition().clone(),
            directory_id: self.to.directory_id,
            size_bytes: self.copied_bytes.load(Ordering::Relaxed),
            offset_lag: (self.log.log_end_offset().get() - copied_end).max(0),
        }
    }
}

//! Tracks a log that cannot be opened or written although its log directory is online (rule B5).
//!
//! The error number does not decide whether a log works. Instead, the log remembers the operation that
//! failed, and counts as working again when [`Log::try_again`] repeats that operation successfully.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ketcd_base::types::{MaybeFuture, Moment, Offset, TopicPartition};
use ketcd_base::{info, warn};
use ketcd_protocol::records::batch::BatchHeader;
use parking_lot::Mutex;

use super::Log;
use super::writer_queue::{WriterState, Writing};
use crate::error::Unusable;
use crate::format::file_names::SegmentFile;
use crate::log_dir::gate::{self, Permit};

/// A log counts as failing only when its writes have failed for this long. A brief shortage of file
/// descriptors must not move leaderships.
const FAILING_AFTER: Duration = Duration::from_millis(900);

/// Says whether a log accepts records, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogHealth {
    /// The log accepts records.
    Works,
    /// The log can be read, but its disk is full or its writes keep failing.
    NotWritten,
    /// The log's disk does not respond, or has not responded reliably since a hang. Records that are in
    /// memory can still be read.
    Hangs,
    /// The last attempt to open the log's files failed.
    NotOpened,
    /// The log directory has failed.
    Offline,
}

/// Describes a log that keeps failing, for a report to an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingLog {
    pub partition: TopicPartition,
    /// Either [`LogHealth::NotOpened`] or [`LogHealth::NotWritten`].
    pub health: LogHealth,
    /// The directory that has the log's files.
    pub path: PathBuf,
    pub cause: String,
    /// Whether the file of its active segment was removed while the broker had it open.
    pub is_removed: bool,
}

/// An operation on a log's files that can fail and be repeated.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Attempt {
    Open,
    /// The append of a batch with this header and size.
    Append(BatchHeader, usize),
    Sync,
    /// The write of a point for recovery, or of the index entries between two points.
    Point,
    /// The check that the file of the active segment still exists.
    Find,
}

impl Attempt {
    /// Whether a failure of this operation is remembered in place of an `earlier` failure. A failed point
    /// must not hide a failure that costs records.
    const fn replaces(self, earlier: Self) -> bool {
        !matches!(self, Self::Point) || matches!(earlier, Self::Point | Self::Open)
    }
}

/// Why the last attempt to open or write a log's files failed.
#[derive(Debug, Default)]
pub(super) struct FailureState {
    last: Mutex<Option<Box<LogFailure>>>,
    /// Whether the file of the active segment has been missing for so long that appends are refused.
    pub lacks_active_file: AtomicBool,
}

/// The last operation that failed.
#[derive(Debug, Clone)]
struct LogFailure {
    attempt: Attempt,
    cause: String,
    /// The log end offset at the time of the failure.
    end: Offset,
    /// The time of the first failure since the log last worked.
    since: Moment,
    health: LogHealth,
    /// Whether a job of [`Log::try_again`] is already in the log's queue.
    is_queued: bool,
}

impl Log {
    /// Returns whether the log accepts records, as the last check found. Does not touch the disk.
    pub fn health(&self) -> LogHealth {
        let log_dir = self.log_dir();
        let own = self.failure.last.lock().as_ref().map_or(LogHealth::Works, |failure| failure.health);
        match own {
            _ if log_dir.check().is_err() => LogHealth::Offline,
            LogHealth::NotOpened => own,
            _ if log_dir.responsiveness.hang().is_some() => LogHealth::Hangs,
            _ if !log_dir.takes_records() => LogHealth::NotWritten,
            own => own,
        }
    }

    /// Whether an operation has failed that [`Log::try_again`] can repeat.
    pub fn has_failed(&self) -> bool {
        self.failure.last.lock().is_some()
    }

    /// Repeats the operation that failed, without appending records, and returns whether the log works again.
    ///
    /// `is_replaceable` says that another replica has all committed records. In that case, a log whose files
    /// were removed is closed, and reopening it finds the damage. Otherwise the log keeps its removed files
    /// open, because they are the last copy of the records.
    pub fn try_again(self: &Arc<Self>, is_replaceable: bool) -> MaybeFuture<bool> {
        let was_queued = |failure: &mut LogFailure| std::mem::replace(&mut failure.is_queued, true);
        if self.failure.last.lock().as_deref_mut().is_none_or(was_queued) {
            return MaybeFuture::Ready(false);
        }
        let repeated = self.submit(move |writing| {
            let repeated = writing.repeat(is_replaceable);
            match &repeated {
                Err(Unusable::Io(_) | Unusable::DiskFull { .. }) => {
                    writing.log.failure.last.lock().iter_mut().for_each(|failure| failure.is_queued = false);
                }
                // The failure also ends if the log is damaged or its directory has failed. Other code reports
                // and repairs those cases.
                _ => writing.log.end_failure(|_| true),
            }
            repeated
        });
        repeated.map(|repeated| repeated.is_ok())
    }

    /// Fails if the file of the active segment was removed. Waits for the disk.
    pub(crate) fn check_active_file(&self) -> Result<(), Unusable> {
        let is_missing = |path: String| matches!(self.log_dir().volume.file_size(&path), Ok(None));
        if !self.active_file().is_some_and(is_missing) {
            return Ok(());
        }
        let error = self.active_file_removed();
        self.note_not_written(Attempt::Find, &error);
        Err(error)
    }

    fn active_file(&self) -> Option<String> {
        Some(SegmentFile::Log.path(&self.directory(), self.segments()?.last()?.base_offset()))
    }

    pub(crate) fn active_file_removed(&self) -> Unusable {
        let path = self.active_file().unwrap_or_default();
        let cause =
            format!("{path} was removed, so a restart loses the records unless another replica has them");
        Unusable::Io(Arc::new(io::Error::new(io::ErrorKind::NotFound, cause)))
    }

    pub(crate) fn note_not_written(&self, attempt: Attempt, error: &Unusable) {
        if matches!(error, Unusable::Io(_) | Unusable::DiskFull { .. }) {
            self.note_failure(attempt, error, |failing_for| {
                if failing_for < FAILING_AFTER { LogHealth::Works } else { LogHealth::NotWritten }
            });
        }
    }

    /// Remembers that `attempt` has failed. `health_after` gets the milliseconds since the first failure, and
    /// returns the log's health.
    fn note_failure(&self, attempt: Attempt, error: &Unusable, health_after: impl Fn(Duration) -> LogHealth) {
        let log_dir = self.log_dir();
        let cause = match error {
            Unusable::DiskFull { .. } if log_dir.space().lacks_inodes => {
                "its file system has no inodes left".to_owned()
            }
            Unusable::DiskFull { .. } => {
                "its file system has no space left, or a quota is used up".to_owned()
            }
            Unusable::Io(error) => error.to_string(),
            other => other.to_string(),
        };
        let now = log_dir.clock.moment();
        let end = self.log_end_offset();
        let mut failure = self.failure.last.lock();
        if failure.as_ref().is_some_and(|earlier| !attempt.replaces(earlier.attempt)) {
            return;
        }

        let before = failure.as_ref().map(|before| before.health);
        let (since, is_queued) = failure.as_ref().map_or((now, false), |it| (it.since, it.is_queued));
        let health = health_after(now - since);
        *failure =
            Some(Box::new(LogFailure { attempt, cause: cause.clone(), end, since, health, is_queued }));
        let lacks_file = matches!(attempt, Attempt::Find) && health == LogHealth::NotWritten;
        self.failure.lacks_active_file.store(lacks_file, Ordering::Relaxed);
        drop(failure);
        if before == Some(health) {
            return;
        }
        // A full disk is reported once, and not again for each log on it.
        if health != LogHealth::Works && !log_dir.is_full() {
            let what = if health == LogHealth::NotOpened { "opened" } else { "written" };
            warn!(
                partition = %self.partition(),
                path = %self.path().display(),
                cause,
                "a log cannot be {what}"
            );
        }
        log_dir.failed_logs.lock().insert(self.partition().clone());
        log_dir.health_changed();
    }

    fn end_failure(&self, has_ended: impl FnOnce(&LogFailure) -> bool) {
        let mut failure = self.failure.last.lock();
        let Some(ended) = failure.take_if(|failure| has_ended(failure)) else { return };
        self.failure.lacks_active_file.store(false, Ordering::Relaxed);
        drop(failure);
        if ended.health != LogHealth::Works {
            info!(partition = %self.partition(), cause = ended.cause, "a log that had failed works again");
            self.log_dir().health_changed();
        }
    }

    /// Describes why the log keeps failing. Returns `None` if the log works, or if the state of its log
    /// directory explains the failure.
    pub(crate) fn failing(&self) -> Option<FailingLog> {
        let LogFailure { health, cause, attempt, .. } = *self.failure.last.lock().clone()?;
        let is_own = match health {
            LogHealth::NotOpened => self.log_dir().check().is_ok(),
            LogHealth::NotWritten => self.log_dir().takes_records(),
            _ => false,
        };
        let (partition, is_removed) = (self.partition().clone(), matches!(attempt, Attempt::Find));
        is_own.then(|| FailingLog { partition, health, path: self.path(), cause, is_removed })
    }

    fn path(&self) -> PathBuf {
        self.log_dir().path().join(self.directory())
    }
}

impl Writing<'_, WriterState> {
    /// Repeats the operation that failed, for [`Log::try_again`].
    fn repeat(&mut self, is_replaceable: bool) -> Result<(), Unusable> {
        let Some(failure) = self.log.failure.last.lock().clone() else { return Ok(()) };
        if is_replaceable && self.log.check_active_file().is_err() {
            self.reopen_unfinished();
            return self.open().map(drop);
        }
        let log = self.log;
        let mut open = self.open()?;
        match failure.attempt {
            Attempt::Open => Ok(()),
            Attempt::Find => log.check_active_file(),
            Attempt::Sync => log.sync_now().map(drop),
            Attempt::Point => log.check_active_file().and_then(|()| open.repeat_point()),
            // Later appends have succeeded, so the log works.
            Attempt::Append(..) if log.log_end_offset() > failure.end => Ok(()),
            Attempt::Append(header, size) => {
                let header = BatchHeader { base_offset: open.writer.end.offset, ..header };
                let log_dir = log.log_dir();
                open.make_room(&header, size, log_dir.clock.latest_ms(), &log.config())?;
                // The test writes zeros, because the file has zeros after its last batch anyway.
                let end = u64::from(open.writer.end.position);
                let written = gate::overwrite(&Permit::UNUSED, &open.writer.file, end..end + size as u64);
                let written = written.map_err(|error| log_dir.write_error("append", error));
                written.inspect_err(|error| log.note_not_written(failure.attempt, error))
            }
        }
    }

    /// Ends the failure that an attempt to open the log has caused.
    pub(crate) fn note_opened(&self) {
        self.log.end_failure(|failure| matches!(failure.attempt, Attempt::Open));
    }

    /// Ends the failure that the removal of the active segment's file has caused. Call it when another file
    /// has become the active segment.
    pub(crate) fn forget_removed_file(&self) {
        self.log.end_failure(|failure| matches!(failure.attempt, Attempt::Find));
    }

    /// Remembers that the log cannot be opened.
    pub(crate) fn note_not_opened(&self, error: &Unusable) {
        self.log.note_failure(Attempt::Open, error, |_| LogHealth::NotOpened);
    }
}

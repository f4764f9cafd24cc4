//! Tracks the logs that are in use: the logs that housekeeping must check, and the logs with open files.
//! Housekeeping is the periodic task of a log directory that syncs logs and writes checkpoints.
//!
//! A broker may have more partitions than file descriptors, so the least recently used logs close their files
//! (rule S13).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ketcd_base::types::{AtomicMoment, Moment};
use parking_lot::Mutex;
use uuid::Uuid;

use super::Log;
use super::open_limit::{OpenLimit, REOPENED_WITHIN, Reopenings};
use crate::log_dir::LogDir;
use crate::partition_log::writer_queue::{WriterState, Writing};

/// The logs that are in use, in all log directories. Its locks are never held during a call to a disk.
#[derive(Debug)]
pub(crate) struct LogRegistry {
    limit: OpenLimit,
    pub reopenings: Mutex<Reopenings>,
    /// The logs with open files, by the id of their log directory.
    open: Mutex<BTreeMap<Uuid, OpenLogs>>,
    /// The logs that have become active, and that housekeeping has not taken over yet.
    activated: Mutex<Vec<Weak<Log>>>,
}

impl LogRegistry {
    pub fn new(limit: OpenLimit) -> Self {
        Self { limit, reopenings: Mutex::default(), open: Mutex::default(), activated: Mutex::default() }
    }

    /// Closes logs of `log_dir` if new connections need their descriptors, even logs that are in use.
    pub fn give_back_descriptors(&self, log_dir: &LogDir) {
        let Some(most) = self.limit.after_giving_back() else { return };
        // The first pass spares the logs that were used since they were last considered.
        for _ in 0..2 {
            self.close_surplus(log_dir, most);
        }
    }

    fn close_surplus(&self, log_dir: &LogDir, most: usize) {
        let surplus = self.open.lock().entry(log_dir.directory_id).or_default().take_surplus(most);
        for log in surplus {
            *log.usage.closed_for_limit.lock() = Some(log_dir.clock.moment());
            // The close is queued as a job of that log, whose next use opens the files again.
            drop(log.close_files());
        }
    }

    /// Hands a log to the next round of housekeeping in its log directory.
    pub fn add_activated(&self, log: Weak<Log>) {
        self.activated.lock().push(log);
    }

    pub fn take_activated(&self, log_dir: &Arc<LogDir>) -> Vec<Arc<Log>> {
        let is_here = |log: &mut Weak<Log>| log.upgrade().is_none_or(|log| log.is_in(log_dir));
        self.activated.lock().extract_if(.., is_here).filter_map(|log| log.upgrade()).collect()
    }
}

/// A log's own record of how it is registered in the [`LogRegistry`].
#[derive(Debug)]
pub(super) struct Usage {
    registry: Arc<LogRegistry>,
    log: Weak<Log>,
    /// The second of the log's last use. It seldom changes, so threads that use the log seldom write it.
    last_used: AtomicMoment,
    /// Whether housekeeping checks the log each second, which [`Log::activate`] asks for.
    is_active: AtomicBool,
    /// The log's key in [`OpenLogs`].
    open_number: AtomicU64,
    /// When the log had to make room for others, if it has not been opened since.
    closed_for_limit: Mutex<Option<Moment>>,
}

impl Usage {
    pub fn new(registry: &Arc<LogRegistry>, log: &Weak<Log>, now: Moment) -> Self {
        let registry = Arc::clone(registry);
        let log = Weak::clone(log);
        Self {
            registry,
            log,
            last_used: AtomicMoment::new(now.whole_second()),
            is_active: false.into(),
            open_number: 0.into(),
            closed_for_limit: Mutex::default(),
        }
    }

    /// Marks the log as used now, by the clock of its `log_dir`.
    pub fn touch(&self, log_dir: &LogDir) {
        let now = log_dir.clock.moment().whole_second();
        if self.last_used.get() != now {
            self.last_used.set(now);
        }
    }
}

/// The logs of one log directory that have open files, in the order in which they are considered for closing.
#[derive(Debug, Default)]
struct OpenLogs {
    logs: BTreeMap<u64, OpenLog>,
    next: u64,
}

#[derive(Debug)]
struct OpenLog {
    log: Weak<Log>,
    /// The value of [`Log::last_used`] when the log was opened or last considered for closing.
    used: Moment,
}

impl OpenLogs {
    fn insert(&mut self, log: &Arc<Log>) {
        self.next += 1;
        log.usage.open_number.store(self.next, Ordering::Relaxed);
        self.logs.insert(self.next, OpenLog { log: Arc::downgrade(log), used: log.last_used() });
    }

    /// Removes and returns the logs that should be closed so that only `most` stay open. A log that was used
    /// since it was last considered stays open, so more than `most` may remain.
    fn take_surplus(&mut self, most: usize) -> Vec<Arc<Log>> {
        let mut surplus = Vec::new();
        let mut checks = self.logs.len();
        while self.logs.len() > most && checks > 0 {
            checks -= 1;
            let Some((_, OpenLog { log, used })) = self.logs.pop_first() else { break };
            let Some(log) = log.upgrade() else { continue };
            // A log with holes stays open, because closing its segments would forget that damage.
            if log.last_used() > used || !log.holes().is_empty() {
                self.insert(&log);
            } else {
                surplus.push(log);
            }
        }
        surplus
    }
}

impl Log {
    /// Registers the log with housekeeping, which then checks it each second until its files are closed and
    /// all checkpoints have its offsets.
    ///
    /// Call this after opening the files and after every change of an offset, because housekeeping skips the
    /// logs that are not registered.
    pub(crate) fn activate(&self) {
        if !self.usage.is_active.load(Ordering::Acquire) && !self.usage.is_active.swap(true, Ordering::AcqRel)
        {
            self.usage.registry.add_activated(Weak::clone(&self.usage.log));
        }
    }

    pub(crate) fn last_used(&self) -> Moment {
        self.usage.last_used.get()
    }

    pub(crate) fn touch(&self) {
        self.usage.touch(&self.log_dir());
    }

    /// Unregisters the log from housekeeping, unless `has_work` returns true. Returns whether the caller must
    /// keep checking the log.
    pub(crate) fn stays_active(&self, has_work: impl Fn() -> bool) -> bool {
        if has_work() {
            return true;
        }
        self.usage.is_active.store(false, Ordering::Release);
        // The log may have changed just before the flag was cleared. If another thread has activated the log
        // again, the next round of housekeeping gets it from the registry.
        has_work() && !self.usage.is_active.swap(true, Ordering::AcqRel)
    }
}

impl Writing<'_, WriterState> {
    /// Registers that the log has open files, and closes the files of other logs if too many are open.
    pub(super) fn note_files_opened(&self) {
        let log = self.log;
        let log_dir = log.log_dir();
        let registry = &log.usage.registry;
        let (most, limit) = registry.limit.now();
        let now = log_dir.clock.moment();
        if log.usage.closed_for_limit.lock().take().is_some_and(|closed| now < closed + REOPENED_WITHIN) {
            registry.reopenings.lock().add(limit, now);
        }

        registry.open.lock().entry(log_dir.directory_id).or_default().insert(log);
        registry.close_surplus(&log_dir, most.min(log_dir.options.open_logs_max));
    }

    /// Registers that the log has no open files any more.
    pub(crate) fn note_files_closed(&self) {
        let log = self.log;
        if let Some(open) = log.usage.registry.open.lock().get_mut(&log.directory_id()) {
            open.logs.remove(&log.usage.open_number.load(Ordering::Relaxed));
        }
    }
}

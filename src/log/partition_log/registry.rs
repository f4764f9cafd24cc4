//! The logs that are in use: those that housekeeping must check, and those with open files.
//!
//! A broker may have more partitions than file descriptors, so the least recently used logs close their files (rule S13).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use ketcd_base::sys::host::Limits;
use parking_lot::Mutex;
use uuid::Uuid;

use super::Log;
use crate::log_dir::LogDir;

/// The logs in use, of all directories. No lock is held while a disk is used.
#[derive(Debug, Default)]
pub(crate) struct LogRegistry {
    /// By the id of the directory.
    open: Mutex<BTreeMap<Uuid, OpenLogs>>,
    /// Logs that housekeeping must check from now on.
    activated: Mutex<Vec<Weak<Log>>>,
}

impl LogRegistry {
    /// Gives a log to the next round of housekeeping in its directory.
    pub fn add_activated(&self, log: Weak<Log>) {
        self.activated.lock().push(log);
    }

    pub fn take_activated(&self, log_dir: &Arc<LogDir>) -> Vec<Arc<Log>> {
        let is_here = |log: &mut Weak<Log>| log.upgrade().is_none_or(|log| log.is_in(log_dir));
        self.activated.lock().extract_if(.., is_here).filter_map(|log| log.upgrade()).collect()
    }
}

/// A log's entries in the registry.
#[derive(Debug)]
pub(super) struct Usage {
    registry: Arc<LogRegistry>,
    log: Weak<Log>,
    /// Seconds of [`ketcd_base::types::Clock::elapsed`] when the log was last used.
    last_used_s: AtomicU64,
    /// Whether housekeeping checks the log each second: see [`Log::activate`].
    is_active: AtomicBool,
    /// The log's key in [`OpenLogs`].
    open_number: AtomicU64,
}

impl Usage {
    pub fn new(registry: &Arc<LogRegistry>, log: &Weak<Log>, now_s: u64) -> Self {
        let registry = Arc::clone(registry);
        let log = Weak::clone(log);
        Self { registry, log, last_used_s: now_s.into(), is_active: false.into(), open_number: 0.into() }
    }
}

/// The logs of a directory that have open files, in the order of the next check.
#[derive(Debug, Default)]
struct OpenLogs {
    logs: BTreeMap<u64, OpenLog>,
    next: u64,
}

#[derive(Debug)]
struct OpenLog {
    log: Weak<Log>,
    /// [`Log::last_used_s`] at the last check.
    used_s: u64,
}

impl OpenLogs {
    fn insert(&mut self, log: &Arc<Log>) {
        self.next += 1;
        log.usage.open_number.store(self.next, Ordering::Relaxed);
        self.logs.insert(self.next, OpenLog { log: Arc::downgrade(log), used_s: log.last_used_s() });
    }

    /// Removes and returns logs that should be closed so that `most` stay open: those that were not used since the last check.
    /// Returns fewer if all are in use.
    fn take_surplus(&mut self, most: usize) -> Vec<Arc<Log>> {
        let mut surplus = Vec::new();
        let mut checks = self.logs.len();
        while self.logs.len() > most && checks > 0 {
            checks -= 1;
            let Some((_, OpenLog { log, used_s })) = self.logs.pop_first() else { break };
            let Some(log) = log.upgrade() else { continue };
            // Closing the segments would drop the information about damage.
            if log.last_used_s() > used_s || !log.holes().is_empty() {
                self.insert(&log);
            } else {
                surplus.push(log);
            }
        }
        surplus
    }
}

impl Log {
    /// Registers the log with housekeeping, which checks it each second until its files are closed and all checkpoints have its offsets.
    /// Call it after every change of these: housekeeping skips all other logs.
    pub(crate) fn activate(&self) {
        if !self.usage.is_active.load(Ordering::Acquire) && !self.usage.is_active.swap(true, Ordering::AcqRel)
        {
            self.usage.registry.add_activated(Weak::clone(&self.usage.log));
        }
    }

    pub(crate) fn last_used_s(&self) -> u64 {
        self.usage.last_used_s.load(Ordering::Relaxed)
    }

    pub(crate) fn touch(&self) {
        self.touch_in(&self.log_dir());
    }

    pub(super) fn touch_in(&self, log_dir: &LogDir) {
        let now = log_dir.clock.elapsed().as_secs();
        if self.usage.last_used_s.load(Ordering::Relaxed) != now {
            self.usage.last_used_s.store(now, Ordering::Relaxed);
        }
    }

    /// Ends the checks of housekeeping, unless `has_work`. Returns whether the caller must go on with them.
    pub(crate) fn stays_active(&self, has_work: impl Fn() -> bool) -> bool {
        if has_work() {
            return true;
        }
        self.usage.is_active.store(false, Ordering::Release);
        // It may have changed in between. If another thread has activated it, it will be back with the next round.
        has_work() && !self.usage.is_active.swap(true, Ordering::AcqRel)
    }

    /// Registers the log's open files, and closes those of other logs if there are too many.
    pub(super) fn note_files_opened(self: &Arc<Self>) {
        let log_dir = self.log_dir();
        let mut all = self.usage.registry.open.lock();
        let open = all.entry(log_dir.directory_id).or_default();
        open.insert(self);
        let surplus = open.take_surplus(log_dir.options.open_logs_max);
        drop(all);
        for log in surplus {
            // This runs in the log's queue; the next use opens the files again.
            drop(log.close_files());
        }
    }

    pub(crate) fn note_files_closed(&self) {
        if let Some(open) = self.usage.registry.open.lock().get_mut(&self.directory_id()) {
            open.logs.remove(&self.usage.open_number.load(Ordering::Relaxed));
        }
    }
}

/// The limit of logs with open files, over all directories: each needs one file and two maps. Half of the file descriptors are for
/// connections, and sealed segments need maps too.
pub(crate) fn open_logs_max(limits: Limits, sealed_segments: usize) -> usize {
    let maps = limits.maps.saturating_mul(7) / 10;
    let maps_left = maps.saturating_sub(2 * sealed_segments as u64).max(maps / 2);
    let files = limits.open_files / 4;
    usize::try_from(files.min(maps_left / 2)).unwrap_or(usize::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_maps_bound_the_open_logs() {
        let of = |open_files, maps| open_logs_max(Limits { open_files, maps }, 4096);
        assert_eq!(of(1024, 65_530), 256);
        assert_eq!(of(1 << 20, 65_530), 18_839);
        assert_eq!(of(1 << 20, 10), 1);
    }
}

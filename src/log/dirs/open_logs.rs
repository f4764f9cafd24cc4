//! Limits the number of logs with open files: a broker may have more partitions than file descriptors, so the least recently used
//! logs close their files (rule S13).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use crate::sys::host::Limits;

use super::log_dir::LogDir;
use crate::log::partition_log::Log;

/// The logs of a directory that have open files, in the order of the next check.
#[derive(Debug, Default)]
pub(in crate::log) struct OpenLogs {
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
        log.open_number.store(self.next, Ordering::Relaxed);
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
            if log.last_used_s() > used_s || log.damaged_records().is_some() {
                self.insert(&log);
            } else {
                surplus.push(log);
            }
        }
        surplus
    }
}

impl LogDir {
    /// Registers a log with open files, and closes others if there are too many.
    pub fn opened_log(&self, log: &Arc<Log>) {
        let surplus = {
            let mut open = self.open_logs.lock();
            open.insert(log);
            open.take_surplus(self.options.open_logs_max)
        };
        for log in surplus {
            // This runs in the log's queue; the next use opens the files again.
            drop(log.close_files());
        }
    }

    /// Unregisters a log whose files were closed.
    pub fn closed_log(&self, log: &Log) {
        self.open_logs.lock().logs.remove(&log.open_number.load(Ordering::Relaxed));
    }
}

/// The limit of logs with open files, over all directories: each needs one file and two maps. Half of the file descriptors are for
/// connections, and sealed segments need maps too.
pub(in crate::log) fn open_logs_max(limits: Limits, sealed_segments: usize) -> usize {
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

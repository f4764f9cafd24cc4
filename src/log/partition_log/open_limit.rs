//! How many logs may have open files, and whether that limit makes them close and open in turn (rule S13).

use std::collections::VecDeque;
use std::time::Duration;

use ketcd_base::sys::descriptors::{Purpose, Shares};
use ketcd_base::sys::host::Limits;
use ketcd_base::types::Moment;

/// A log was still in use if it opens again within this time after the limit has closed it.
pub(super) const REOPENED_WITHIN: Duration = Duration::from_secs(60);
/// The limit is too low if this many logs open again within that time.
const REOPENINGS_MANY: usize = 100;

/// A limit of the process that bounds the open logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessLimit {
    OpenFiles,
    MemoryMaps,
}

/// Each open log needs one file descriptor and two memory maps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenLimit {
    files: Shares,
    /// The most logs for which there are maps.
    by_maps: u64,
    directories: u64,
}

impl OpenLimit {
    /// Each of the log `directories` also keeps this many `sealed_segments` open, which need maps too.
    pub fn new(limits: Limits, directories: usize, sealed_segments: usize) -> Self {
        let directories = directories.max(1) as u64;
        let maps = limits.maps.saturating_mul(7) / 10;
        let of_sealed = (sealed_segments as u64).saturating_mul(2 * directories);
        let by_maps = maps.saturating_sub(of_sealed).max(maps / 2) / 2;
        Self { files: Shares { open_files: limits.open_files }, by_maps, directories }
    }

    /// How many logs of one directory may have open files now, and which limit says so.
    pub fn now(self) -> (usize, ProcessLimit) {
        self.beside(Purpose::Connection.in_use())
    }

    /// How many logs of one directory may stay open, if the logs of the process have taken descriptors that
    /// new connections need.
    pub fn after_giving_back(self) -> Option<usize> {
        let by_files = self.files.logs_beside(Purpose::Connection.in_use());
        (Purpose::Log.in_use() > by_files).then(|| self.of_directory(by_files))
    }

    fn of_directory(self, logs: u64) -> usize {
        usize::try_from(logs / self.directories).unwrap_or(usize::MAX).max(1)
    }

    fn beside(self, connections: u64) -> (usize, ProcessLimit) {
        let by_files = self.files.logs_beside(connections);
        let limit = if by_files <= self.by_maps { ProcessLimit::OpenFiles } else { ProcessLimit::MemoryMaps };
        (self.of_directory(by_files.min(self.by_maps)), limit)
    }
}

/// The times that a log was closed because of a limit although it was still in use.
#[derive(Debug, Clone, Default)]
pub struct Reopenings {
    pub for_open_files: u64,
    pub for_memory_maps: u64,
    /// The latest ones, the oldest first.
    latest: VecDeque<(Moment, ProcessLimit)>,
}

impl Reopenings {
    pub(super) fn add(&mut self, limit: ProcessLimit, now: Moment) {
        match limit {
            ProcessLimit::OpenFiles => self.for_open_files += 1,
            ProcessLimit::MemoryMaps => self.for_memory_maps += 1,
        }
        if self.latest.len() == REOPENINGS_MANY {
            self.latest.pop_front();
        }
        self.latest.push_back((now, limit));
    }

    /// The limit that should be raised, if logs are closed and opened in turn.
    pub fn limit_to_raise(&self, now: Moment) -> Option<ProcessLimit> {
        let &(oldest, limit) = self.latest.front().filter(|_| self.latest.len() == REOPENINGS_MANY)?;
        (now < oldest + REOPENED_WITHIN).then_some(limit)
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::Clock;

    use super::*;

    #[test]
    fn files_and_maps_bound_the_open_logs() {
        let of = |open_files, maps| OpenLimit::new(Limits { open_files, maps }, 1, 4096).beside(0);
        assert_eq!(of(1024, 65_530), (640, ProcessLimit::OpenFiles));
        assert_eq!(of(1 << 20, 65_530), (18_839, ProcessLimit::MemoryMaps));
        assert_eq!(of(1 << 20, 4).0, 1);
    }

    #[test]
    fn limit_is_named_only_while_many_logs_open_again() {
        let now = Clock::system().moment();
        let mut reopenings = Reopenings::default();
        for _ in 0..REOPENINGS_MANY {
            assert_eq!(reopenings.limit_to_raise(now), None);
            reopenings.add(ProcessLimit::MemoryMaps, now);
        }
        assert_eq!(reopenings.limit_to_raise(now), Some(ProcessLimit::MemoryMaps));
        assert_eq!(reopenings.limit_to_raise(now + REOPENED_WITHIN), None);
    }
}

//! Counters of the coordinator, for metrics.

use std::time::Duration;

use super::batches::Replayed;

/// Totals since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// Shards that were loaded from a log with records.
    pub loads: u64,
    /// Total load time in milliseconds.
    pub load_ms: u64,
    /// Longest load time in milliseconds.
    pub load_ms_max: u64,
    /// Records replayed.
    pub records: u64,
    /// Records of unknown kinds or versions.
    pub unknown: u64,
    /// Records and batches that could not be decoded.
    pub broken: u64,
    /// Shards dropped because of a failed append or a panic.
    pub dropped: u64,
}

impl Totals {
    pub(super) fn loaded(&mut self, took: Duration, replayed: &Replayed) {
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        self.loads += 1;
        self.load_ms += ms;
        self.load_ms_max = self.load_ms_max.max(ms);
        self.records += replayed.records;
        self.unknown += replayed.unknown;
        self.broken += replayed.broken;
    }
}

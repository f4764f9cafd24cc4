//! A model of a partition's log on disk: records with their epochs, the synced part, and the real epoch
//! cache.

use std::ops::Range;

use ketcd_base::types::{LeaderEpoch, Offset};
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_replication::follower::EpochLog;

use super::at;

/// The log. Offsets begin at 0; one value is one record.
#[derive(Debug, Clone, Default)]
pub struct Log {
    pub values: Vec<u64>,
    /// The leader epoch of each value.
    pub stamps: Vec<i32>,
    pub epochs: Epochs,
    /// How many records survive a power failure.
    pub synced: usize,
    /// The high watermark of the last checkpoint.
    pub checkpoint: i64,
    /// Records from here on cannot be read: a bit flipped while no process ran.
    pub damaged: Option<usize>,
    /// Records from here on cannot be read: the scrub found that while the process runs.
    pub scrubbed: Option<usize>,
    /// This record is damaged, and nothing has read it since.
    pub flipped: Option<usize>,
}

impl Log {
    /// What a process finds of a log whose directory or disk is gone.
    pub fn missing() -> Self {
        Self { damaged: Some(0), ..Self::default() }
    }

    /// Whether the log is [missing](Log::missing), and no empty one has replaced it yet.
    pub const fn is_missing(&self) -> bool {
        self.damaged.is_some() && self.values.is_empty()
    }

    /// The offsets that the scrub has found damaged.
    pub fn holes(&self) -> Vec<Range<i64>> {
        self.scrubbed.iter().map(|index| at(*index).get()..at(index + 1).get()).collect()
    }

    pub fn end(&self) -> Offset {
        at(self.values.len())
    }

    pub fn append(&mut self, epoch: LeaderEpoch, value: u64) -> Offset {
        let at = self.end();
        self.epochs.assign(epoch.get(), at.get());
        self.values.push(value);
        self.stamps.push(epoch.get());
        at
    }

    /// Starts a leader epoch at the end of the log (rule L1).
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        let end = self.end();
        self.epochs.assign(epoch.get(), end.get());
    }

    /// Truncates the log. Epochs that start at the new end are removed even if no record is: a follower that
    /// started an epoch without a record would otherwise report that epoch forever (`UnifiedLog.truncateTo`).
    pub fn truncate(&mut self, to: Offset) {
        let to = usize::try_from(to.get()).unwrap().min(self.values.len());
        self.values.truncate(to);
        self.stamps.truncate(to);
        self.synced = self.synced.min(to);
        self.damaged = self.damaged.filter(|from| *from < to);
        self.scrubbed = self.scrubbed.filter(|from| *from < to);
        self.flipped = self.flipped.filter(|index| *index < to);
        // Other records may be appended there, and a crash may follow before the next checkpoint.
        self.checkpoint = self.checkpoint.min(i64::try_from(to).unwrap());
        self.epochs.truncate_from_end(i64::try_from(to).unwrap());
    }

    pub fn sync(&mut self) {
        self.synced = self.values.len();
    }

    /// Records from `from` on, at most `limit`, below `to`.
    pub fn read(&self, from: Offset, to: Offset, limit: usize) -> Vec<(i32, u64)> {
        let from = usize::try_from(from.get()).unwrap();
        let to = usize::try_from(to.get()).unwrap().min(self.values.len()).min(from.saturating_add(limit));
        (from..to).map(|at| (self.stamps[at], self.values[at])).collect()
    }
}

impl EpochLog for Log {
    fn log_end(&self) -> Offset {
        self.end()
    }

    fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest().map(LeaderEpoch)
    }

    fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end_offset_for(epoch, self.end())
    }
}

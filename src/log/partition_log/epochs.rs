//! Keeps the leader epochs of a log with their start offsets. They stay in memory while the log is closed.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use ketcd_base::types::{LeaderEpoch, Offset};
use parking_lot::Mutex;

use super::Log;
use crate::format::index::IndexSums;
use crate::format::leader_epochs::Epochs;
use crate::partition_log::writer_queue::Writing;
use crate::segment::end::SegmentEnd;
use crate::segment::rows::Row;

/// The leader epochs of a log, in memory.
#[derive(Debug)]
pub(super) struct EpochCache {
    pub entries: Mutex<Epochs>,
    /// The newest epoch in `entries`, or -1 if there is no entry. Appends read it without the lock.
    latest: AtomicI32,
    /// Whether `entries` has changes that are not in the file `leader-epoch-checkpoint` yet.
    pub is_dirty: AtomicBool,
}

impl EpochCache {
    pub fn new(entries: Vec<(i32, i64)>) -> Self {
        let epochs = Epochs::new(entries);
        let latest = AtomicI32::new(epochs.latest().unwrap_or(-1));
        Self { latest, entries: Mutex::new(epochs), is_dirty: AtomicBool::new(false) }
    }

    /// Starts `epoch` at `start_offset`, unless it is not newer than the latest epoch.
    pub fn assign(&self, epoch: LeaderEpoch, start_offset: i64) {
        self.change(|epochs| epochs.assign(epoch.get(), start_offset));
    }

    /// Applies `change` to the leader epochs. `change` must return whether it has changed them, so that the
    /// next sync writes the checkpoint.
    pub fn change(&self, change: impl FnOnce(&mut Epochs) -> bool) {
        let mut epochs = self.entries.lock();
        if change(&mut epochs) {
            self.latest.store(epochs.latest().unwrap_or(-1), Ordering::Release);
            self.is_dirty.store(true, Ordering::Release);
        }
    }
}

impl Log {
    /// Returns the newest leader epoch of the log, or `None` if the log has no epoch.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        let latest = self.epochs.latest.load(Ordering::Acquire);
        (latest >= 0).then_some(LeaderEpoch(latest))
    }

    /// Starts the leader epoch `epoch` at the log's end. Call it before the first append of that epoch. An
    /// epoch that is not newer than the latest epoch changes nothing.
    ///
    /// No file is written. The next sync writes the checkpoint, and recovery rebuilds lost entries from the
    /// batches.
    pub fn begin_epoch(&self, epoch: LeaderEpoch) {
        self.epochs.assign(epoch, self.log_end.load(Ordering::Acquire));
    }

    /// Answers OffsetForLeaderEpoch: returns the log's largest epoch that is not above `epoch`, and the
    /// offset at which that epoch ends. Returns `None` if `epoch` is newer than all epochs of the log, or if
    /// the log has no epoch.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.entries.lock().end_offset_for(epoch, self.log_end_offset())
    }

    /// Returns the leader epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.entries.lock().epoch_of(offset.get()).map(LeaderEpoch)
    }

    /// Returns all leader epochs with their start offsets, in the form that checkpoints store.
    pub(crate) fn epoch_entries(&self) -> Vec<(i32, i64)> {
        self.epochs.entries.lock().entries().to_vec()
    }
}

impl<W> Writing<'_, W> {
    /// Returns the row of `ketcd-segments` that describes a segment up to `end`, with the leader epochs of
    /// those batches. Returns `None` if the segment is empty or its last batch is unknown.
    pub(super) fn row_of(&self, end: &SegmentEnd, indexes: IndexSums) -> Option<Row> {
        // A scan would not see the offsets that compaction has removed after the last batch, so the row omits
        // them.
        let end = SegmentEnd { offset: end.last_batch?.next_offset, ..*end };
        let epochs = self.log.epochs.entries.lock().within(end.base_offset..end.offset);
        Some(Row { end, indexes, epochs, aborted: None })
    }
}

//! Lets the copy of a compacted log go on with another leader (rule F9).
//!
//! A follower needs a tombstone only if it has an older record of that key, and a marker only if that transaction is open in its log. So it notes
//! how far its leaders had compacted their logs before it copied from them.
//!
//! For example, a copy begins when the leader has cleaned its log up to offset 900. At offset 300 another broker takes over, which has removed
//! tombstones up to offset 700. The records that they deleted were gone before the copy began, so the follower goes on. If it has an open
//! transaction, whose marker may be gone too, it first cuts its log back to an offset at which none is open. If the new leader had removed a
//! tombstone at offset 950, the copy would begin again.

use std::io;
use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};

use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::format::offset;
use crate::partition_log::Log;
use crate::segment::list::{CleanCopy, Rows};

/// What a leader says about the compaction of its log. An offset is 0 if the follower has reached it, or if the leader's version does not send it.
#[derive(Debug, Clone, Copy)]
pub struct LeaderCompaction {
    pub epoch: LeaderEpoch,
    /// The leader's [`Log::removed_end`].
    pub removed_end: Offset,
    /// The leader's [`Log::cleaned_end`].
    pub cleaned_end: Offset,
}

impl Log {
    /// Whether the follower must call [`Log::note_compaction`] before it appends records of this leader.
    pub fn must_note_compaction(&self, leader: LeaderCompaction) -> bool {
        let is_compacted = leader.removed_end.max(leader.cleaned_end) > Offset::ZERO;
        is_compacted
            && (leader.removed_end > self.removed_end() || self.clean_copy_from(leader.epoch).is_none())
    }

    /// Durably notes how far the leader has compacted its log. This replica may lead later, so it takes over the [`Log::removed_end`] too. The
    /// follower must then fetch again, because the leader may have read the records of this response before a cleaning.
    ///
    /// `unclean_epoch` is the last election whose winner may have lacked committed records, and has given their offsets to others.
    pub fn note_compaction(
        self: &Arc<Self>,
        leader: LeaderCompaction,
        unclean_epoch: Option<LeaderEpoch>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |log, state| {
            log.writer(state)?;

            let mut end = leader.cleaned_end.get();
            if log.log_start_offset() < log.log_end_offset() {
                let earlier =
                    log.clean_copy().filter(|copy| unclean_epoch <= Some(LeaderEpoch(copy.leader_epoch)));
                end = end.min(earlier.map_or(0, |copy| copy.end));
            }

            let clean_copy = Some(CleanCopy { end, leader_epoch: leader.epoch.get() });
            let stored = log.list.store_removed_end(&log.location(), leader.removed_end.get(), |rows| {
                rows.notes.clean_copy = clean_copy;
            });
            log.load_changed_notes(stored)
        })
    }

    /// What a follower tells the leader of `epoch`: its records need no tombstone or marker before this offset. It is 0 if that says no more than
    /// the end of its log does.
    pub fn end_of_clean_copy(&self, epoch: LeaderEpoch) -> Offset {
        match self.clean_copy_from(epoch) {
            Some(copy) if self.log_end_offset().get() < copy.end && self.first_undecided().is_none() => {
                offset(copy.end)
            }
            _ => Offset::ZERO,
        }
    }

    /// Where a follower must cut its log after its leader has answered that it may have missed a tombstone or marker. It is the end of the log
    /// if nothing must be cut.
    pub fn start_of_new_copy(&self) -> Offset {
        let start = self.log_start_offset();
        if self.clean_copy().is_none_or(|copy| copy.end < self.removed_end().get()) {
            return start;
        }

        self.undecided_since().map_or(self.log_end_offset(), offset).max(start)
    }

    /// Whether records of the leader of `epoch` could make the note untrue, because that leader has not said how far it has compacted.
    pub(super) fn would_outdate_clean_copy(&self, epoch: LeaderEpoch) -> bool {
        self.clean_copy()
            .is_some_and(|copy| copy.leader_epoch != epoch.get() && self.log_end_offset().get() < copy.end)
    }

    /// Durably removes the note. The caller holds the writer of the open log.
    pub(super) fn forget_clean_copy(&self) -> Result<(), Unusable> {
        self.load_changed_notes(self.list.change(&self.location(), |rows| rows.notes.clean_copy = None))
    }

    /// It is known once the log has been open.
    pub(crate) fn clean_copy(&self) -> Option<CleanCopy> {
        self.expiry.lock().as_ref()?.clean_copy
    }

    fn clean_copy_from(&self, epoch: LeaderEpoch) -> Option<CleanCopy> {
        self.clean_copy().filter(|copy| copy.leader_epoch == epoch.get())
    }

    /// Loads the notes of a `changed` list into memory, or reports the failed write to the log directory.
    fn load_changed_notes(&self, changed: io::Result<Rows>) -> Result<(), Unusable> {
        let rows = changed.map_err(|error| self.log_dir().write_error("write of the segment list", error))?;
        self.load_notes(rows.notes);
        Ok(())
    }
}

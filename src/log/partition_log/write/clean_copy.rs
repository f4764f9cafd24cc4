//! Lets a follower go on copying a compacted log when the leader changes (rule F9).
//!
//! A follower needs a tombstone only if it has an older record of that key. It needs a transaction marker
//! only if that transaction is open in its log. So the follower stores how far its leaders had compacted
//! their logs before it copied from them. That offset is the end of its *clean copy*, and is kept as a note
//! in the [segment list](crate::partition_log::segment_list).
//!
//! For example, a follower begins to copy when its leader has cleaned the log up to offset 900, and
//! notes 900. When the copy has reached offset 300, another broker becomes the leader.
//!
//! - Suppose that the new leader has removed tombstones up to offset 700. The records that those tombstones
//!   deleted were gone before the copy began, so the follower goes on at 300.
//! - If a transaction has been open in the follower's log since offset 280, its marker may be gone too. The
//!   follower then first truncates to 280, where no transaction is open.
//! - Suppose instead that the new leader has removed a tombstone at offset 950. The follower may have the
//!   record that this tombstone deleted, so the copy begins again.

use std::io;
use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};

use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::format::offset;
use crate::partition_log::Log;
use crate::partition_log::writer_queue::Writing;
use crate::segment::rows::{CleanCopy, Rows};

/// What a leader tells a follower about the compaction of its log. Either offset is 0 if the follower has
/// reached it, or if the leader's version of ketcd does not send it.
#[derive(Debug, Clone, Copy)]
pub struct LeaderCompaction {
    pub epoch: LeaderEpoch,
    /// The offset after the last tombstone or marker that the leader has removed ([`Log::removed_end`]).
    pub removed_end: Offset,
    /// The offset up to which the leader has compacted its log ([`Log::cleaned_end`]).
    pub cleaned_end: Offset,
}

impl Log {
    /// Whether the follower must call [`Log::note_compaction`] before it appends records of this leader.
    pub fn must_note_compaction(&self, leader: LeaderCompaction) -> bool {
        let is_compacted = leader.removed_end.max(leader.cleaned_end) > Offset::ZERO;
        is_compacted
            && (leader.removed_end > self.removed_end() || self.clean_copy_from(leader.epoch).is_none())
    }

    /// Durably notes how far the leader has compacted its log. This replica may lead later, so it also takes
    /// over the leader's [`Log::removed_end`]. The follower must then fetch again, because the leader may
    /// have read the records of this response before that compaction.
    ///
    /// `unclean_epoch` is the last election whose winner may have lacked committed records, and may have
    /// given their offsets to other records. A note from before that election no longer counts.
    pub fn note_compaction(
        self: &Arc<Self>,
        leader: LeaderCompaction,
        unclean_epoch: Option<LeaderEpoch>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            let log = writing.log;
            writing.open()?;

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
            writing.load_changed_notes(stored)
        })
    }

    /// Returns the offset that a follower reports to the leader of `epoch`: the follower's records need no
    /// tombstone or marker before it.
    ///
    /// Returns 0 if the log has reached that offset anyway, if a transaction is open, or if the follower has
    /// not noted this leader's compaction.
    pub fn end_of_clean_copy(&self, epoch: LeaderEpoch) -> Offset {
        match self.clean_copy_from(epoch) {
            Some(copy) if self.log_end_offset().get() < copy.end && self.undecided.first_open().is_none() => {
                offset(copy.end)
            }
            _ => Offset::ZERO,
        }
    }

    /// Returns the offset to which a follower must truncate its log, after its leader has answered that it
    /// may have missed a tombstone or marker. Returns the log end offset if nothing must be removed.
    pub fn start_of_new_copy(&self) -> Offset {
        let start = self.log_start_offset();
        if self.clean_copy().is_none_or(|copy| copy.end < self.removed_end().get()) {
            return start;
        }

        self.undecided.open_since().map_or(self.log_end_offset(), offset).max(start)
    }

    /// Returns how far the leaders had compacted their logs when this replica copied from them. Returns
    /// `None` if there is no such note, or if the log has not been opened yet.
    pub(crate) fn clean_copy(&self) -> Option<CleanCopy> {
        self.expiry.lock().as_ref()?.clean_copy
    }

    fn clean_copy_from(&self, epoch: LeaderEpoch) -> Option<CleanCopy> {
        self.clean_copy().filter(|copy| copy.leader_epoch == epoch.get())
    }
}

impl<W> Writing<'_, W> {
    /// Whether appending records from the leader of `epoch` could make the note of the clean copy untrue,
    /// because that leader has not said how far it has compacted.
    pub(super) fn would_outdate_clean_copy(&self, epoch: LeaderEpoch) -> bool {
        self.log.clean_copy().is_some_and(|copy| {
            copy.leader_epoch != epoch.get() && self.log.log_end_offset().get() < copy.end
        })
    }

    /// Durably removes the note of the clean copy. The log must be open.
    pub(super) fn forget_clean_copy(&self) -> Result<(), Unusable> {
        self.load_changed_notes(
            self.log.list.change(&self.log.location(), |rows| rows.notes.clean_copy = None),
        )
    }

    /// Loads the notes of a `changed` list into memory, or reports the failed write to the log directory.
    fn load_changed_notes(&self, changed: io::Result<Rows>) -> Result<(), Unusable> {
        let rows =
            changed.map_err(|error| self.log.log_dir().write_error("write of the segment list", error))?;
        self.load_notes(rows.notes);
        Ok(())
    }
}

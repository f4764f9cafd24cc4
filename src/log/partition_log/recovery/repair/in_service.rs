//! Repairs a log while its broker runs. Appends wait while the segments with holes are copied.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::MaybeFuture;

use super::holes::holes_in;
use super::{Patch, apply, list_files, patches};
use crate::background::io_threads::Work;
use crate::error::Unusable;
use crate::partition_log::Log;
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;
use crate::segment::holes::Hole;
use crate::segment::judge::{Evidence, LastWrite};

impl Log {
    /// Gives up the records in `holes` and replaces them by empty batches, as `ketcd log repair` does.
    /// Returns the patches that were applied.
    ///
    /// If the segments of `holes` turn out to have other holes too, no segment is changed and no patch is
    /// returned, because another replica may have those records.
    pub fn give_up(self: &Arc<Self>, holes: Vec<Hole>) -> MaybeFuture<Result<Vec<Patch>, Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            let log = writing.log;
            let failed = |error| log.log_dir().write_error("repair", error);
            writing.open()?;
            log.write_epochs()?;

            let segments = log.segments().ok_or(Unusable::Closed)?;
            let patches = writing.patches_for(&segments, &holes).map_err(failed)?;
            if patches.is_empty() {
                return Ok(patches);
            }
            for patch in &patches {
                log.permit(RemovalReason::Damage, patch.hole.lost_offsets())?;
            }

            let others = log.holes();
            writing.close_now()?;
            let applied = {
                // Readers must not open the new files with the positions of the old ones.
                let _alone = log.swapping.write();
                segments.iter().for_each(|segment| segment.set_replaced());
                apply(&log.log_dir().volume, &log.directory(), &patches)
            };

            writing.open()?;
            // Closing the log has forgotten its holes, so the segments that had any are checked again.
            for hole in others {
                drop(log.check_offsets(hole.segment..hole.segment + 1));
            }
            applied.map_err(failed)?;
            Ok(patches)
        })
    }
}

impl Writing<'_, WriterState> {
    /// Searches the segments of `holes` again, and returns the patches for what it finds. If it finds a hole
    /// that `holes` does not name, it records that hole in its segment and returns no patch.
    fn patches_for(&self, segments: &[Arc<Segment>], holes: &[Hole]) -> io::Result<Vec<Patch>> {
        let log = self.log;
        let log_dir = log.log_dir();
        let directory = log.directory();
        let rows = SegmentList::read(&log.location())?;
        let bases = list_files(&log_dir.volume, &directory)?.bases;

        // Zeros follow the batches of the active segment.
        let known_end = log.log_end_offset().get();
        let evidence = Evidence { known_end, last_write: LastWrite::Killed, ..log.evidence(&rows) };
        let is_chosen = |offsets: Range<i64>| {
            holes.iter().any(|hole| offsets.contains(&hole.segment) || offsets.contains(&hole.offsets.start))
        };
        let found = holes_in(&log_dir.volume, &directory, &bases, evidence, is_chosen)?;

        let segment_of = |hole: &Hole| segments.iter().find(|segment| segment.base_offset() == hole.segment);
        let is_named =
            |offset| holes.iter().any(|hole| (hole.offsets.start..=hole.offsets.end).contains(&offset));
        let is_agreed = |new: &Hole| {
            // In a compacted log, the hole for a missing file also includes the gap before that file's first
            // offset.
            let follows_gap = new.bytes.is_empty()
                && evidence.gaps
                && segment_of(new).is_some_and(|it| is_named(it.end_offset()));
            let has_named_start = follows_gap || is_named(new.offsets.start.max(evidence.log_start));
            !new.is_ahead_of(evidence.log_start) || (has_named_start && is_named(new.offsets.end))
        };

        if let Some(other) = found.iter().find(|new| !is_agreed(new)) {
            // Another replica may have these records.
            if let Some(segment) = segment_of(other) {
                log.note_holes(
                    segment,
                    found.iter().filter(|hole| hole.segment == other.segment).cloned().collect(),
                );
            }
            return Ok(Vec::new());
        }
        patches(&log_dir.volume, &directory, &found)
    }
}

//! Checks the batches of an open log before a reader gets them, and records the log's *holes*, the ranges
//! that are damaged or missing (rules C6, S9).
//!
//! Batches that were recently appended or checked are trusted while they stay in the page cache. All other
//! batches are checked before they are read, and in the background by [`super::scrub`]. If a check fails,
//! [`judge`] examines the whole segment. Everything outside of the holes is still served.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::error;
use ketcd_base::sys::Map;
use ketcd_base::types::{MaybeFuture, Offset};
use ketcd_protocol::records::batch::BATCH_HEADER_BYTES;

use crate::background::io_threads::Work;
use crate::error::{ReadError, Unusable};
use crate::format::offset;
use crate::partition_log::Log;
use crate::partition_log::segment_list::SegmentList;
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;
use crate::segment::holes::Hole;
use crate::segment::judge::{Evidence, LastWrite, judge};
use crate::segment::raw_batches::header_at;
use crate::segment::rows::Rows;
use crate::segment::scan::{Scan, ScanOptions, continues, scan_from};

/// A compacted segment of up to this size is checked as a whole, even for a read of a part of it.
const WHOLE_CHECK_BYTES_MAX: u32 = 8 << 20;

impl Log {
    /// Returns the holes that have been found so far from the log start offset on, in order. A log whose
    /// files are closed knows no holes. Reads no file.
    pub fn holes(&self) -> Vec<Hole> {
        let start = self.log_start_offset().get();
        let segments = self.segments().unwrap_or_default();
        let all = segments.iter().flat_map(|segment| segment.holes());
        let ahead = all.filter(|hole| hole.is_ahead_of(start));
        ahead.map(|hole| Hole { offsets: hole.offsets.start.max(start)..hole.offsets.end, ..hole }).collect()
    }

    /// Returns the offset to pass to [`Log::cut_from`] in order to remove the last hole, or `None` if the log
    /// knows no hole. The offset lies far enough back that the segment which becomes active has no hole
    /// either.
    pub fn start_of_repair(&self) -> Option<Offset> {
        let start = self.log_start_offset();
        let segments = self.segments()?;
        let first_holes = segments.iter().rev().map(|segment| segment.holes().into_iter().next());
        let mut cut = None;
        for hole in first_holes.skip_while(Option::is_none).map_while(|hole| hole) {
            cut = Some(if hole.offsets.is_empty() { hole.segment } else { hole.offsets.start });
            if cut != Some(hole.segment) {
                break;
            }
        }
        if self.holes().is_empty() { None } else { Some(offset(cut?).max(start)) }
    }

    /// Removes the records from the offset `from` on, so that a follower fetches them again. Returns the new
    /// log end offset.
    pub fn cut_from(self: &Arc<Self>, from: Offset) -> MaybeFuture<Result<Offset, Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| {
            let log = writing.log;
            writing.open()?;
            if from <= log.log_start_offset() {
                writing.restart_now(log.log_start_offset(), RemovalReason::Damage)?;
            } else {
                writing.truncate(from, RemovalReason::Damage)?;
            }
            writing.forget_removed_file();
            Ok(log.log_end_offset())
        })
    }

    /// Checks the batches at the positions `range` of a segment, and records any holes in the segment.
    /// `range` must start at a batch. Waits for the disk.
    pub(crate) fn check(&self, segment: &Arc<Segment>, range: Range<u32>) -> Result<(), ReadError> {
        let (end_offset, end_position) = segment.tail();
        let Some(map) = self.map_again(segment, end_position)? else { return Ok(()) };
        let map = map.first(end_position as usize);
        let base = segment.base_offset();
        let failed = |error| self.read_failed(segment, error);

        let options = ScanOptions {
            verify_from: i64::MIN,
            gaps: self.may_have_gaps(),
            end_offset,
            listed: segment.listed_end().and_then(|end| end.last_batch),
            ..ScanOptions::known(base)
        };
        // Beside a gap, the neighbours of a batch do not confirm its offset. Only the sum in the row does.
        let checks_all = options.gaps && segment.file.is_sealed() && end_position <= WHOLE_CHECK_BYTES_MAX;
        let is_part = range != (0..end_position) && !checks_all;
        if is_part && check_part(segment, &map, range, options).map_err(failed)? {
            return Ok(());
        }

        let rows = SegmentList::read(&self.location()).map_err(failed)?;
        let verdict = judge(&map, Scan::of_empty(base), Some(end_offset), self.evidence(&rows), |_| {})
            .map_err(failed)?;
        if segment.size_bytes() < end_position || !self.has_segment(segment) {
            // The segment changed during the check, so the verdict is void. Either a truncation has
            // overwritten its end with zeros, or the rows describe a segment that has replaced it.
            return Ok(());
        }

        // A wrong entry in the index file can hide a batch, so the index is corrected or no longer trusted.
        if segment.file.is_sealed() && segment.size_bytes() == end_position {
            if verdict.holes.is_empty() {
                let no_swap = self.hold_file_names();
                let corrected = self.index_files().correct_offsets(segment, verdict.intact.index);
                drop(no_swap);
                self.report_optional(corrected);
            }
            segment.checks.note_index_checked();
        } else {
            segment.indexes.offsets.write().distrust();
        }

        // ORDER: the holes are published first. Otherwise a reader could see the segment as checked, and
        // serve damaged batches.
        self.note_holes(segment, verdict.holes);
        segment.checks.note_checked(0..end_position);
        Ok(())
    }

    /// Returns the evidence with which [`judge`] examines a segment whose end offset is known and whose
    /// writes are complete.
    pub(super) fn evidence<'a>(&self, rows: &'a Rows) -> Evidence<'a> {
        Evidence {
            rows,
            log_start: self.log_start_offset().get(),
            known_end: i64::MAX,
            gaps: self.may_have_gaps(),
            last_write: LastWrite::Complete,
            verify_from: i64::MIN,
            interval_bytes: self.config_ref().index_interval_bytes,
        }
    }

    /// Replaces the known holes of a segment by `holes`. If they have changed, logs the first hole and tells
    /// the log directory that this log is damaged.
    pub(crate) fn note_holes(&self, segment: &Segment, holes: Vec<Hole>) {
        if holes == segment.holes() {
            return;
        }
        if let Some(Hole { offsets, reason, .. }) = holes.first() {
            error!(
                partition = %self.partition(),
                from = offsets.start,
                until = offsets.end,
                reason,
                "records are damaged and not served"
            );
        }
        segment.set_holes(holes);
        self.log_dir().damaged.lock().insert(self.partition().clone());
    }

    /// Whether offsets may be missing, because the log is or was compacted.
    pub(crate) fn may_have_gaps(&self) -> bool {
        self.config_ref().cleanup_compact || self.cleaned_offset().is_some()
    }
}

/// Checks the batches in `range`, unless another thread has checked them in the meantime. Returns whether
/// they are intact.
fn check_part(segment: &Segment, map: &Map, range: Range<u32>, options: ScanOptions) -> io::Result<bool> {
    // The pages are loaded before the lock is taken, so that readers at other positions do not wait for this
    // disk read.
    map.populate(range.start as usize..(range.end as usize + BATCH_HEADER_BYTES).min(map.len()))?;
    let _alone = segment.checks.begin();
    let Some(range) = segment.checks.unchecked(range) else { return Ok(true) };
    let is_sound = is_sound(segment, map, &range, options)?;
    if is_sound {
        segment.checks.note_checked(range);
    }
    Ok(is_sound)
}

/// Whether all batches in `range` of a segment are intact, and the header after them continues their offsets.
/// No checksum covers a base offset, so only that header shows whether the last batch has the right offset.
/// `options` must describe the whole segment.
fn is_sound(segment: &Segment, map: &Map, range: &Range<u32>, options: ScanOptions) -> io::Result<bool> {
    let base_offset = match (range.start, header_at(map, range.start)) {
        (0, _) => options.base_offset,
        (_, Some(first)) if first.base_offset >= options.base_offset => first.base_offset,
        _ => return Ok(false),
    };
    let options = ScanOptions { base_offset, ..options };
    let found = scan_from(&map.first(range.end as usize), range.start, options, |_, _| {})?;
    let is_continued = if range.end as usize == map.len() {
        options.gaps || found.end.offset == options.end_offset
    } else {
        header_at(map, range.end).is_some_and(|after| continues(&found, &after, options).is_ok())
    };
    let is_whole = found.stopped_by.is_none() && found.end.position == range.end;
    Ok(is_whole && (is_continued || segment.has_hole_at(range.end)))
}

//! Damage in segments (rules C6, S8, S9): detected before a reader gets damaged bytes, recorded, and truncated.
//!
//! Batches that were recently appended or checked are trusted while they stay in memory. All others are checked before they are read,
//! and by the scrub (`dirs/scrub.rs`): checksums, continuous offsets, epochs that do not decrease, and an end at the start of the next segment. A
//! damaged segment is served up to its first bad batch.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::error;

use crate::log::background::io_threads::Work;
use crate::log::error::{ReadError, Unusable};
use crate::log::format::offset;
use crate::log::partition_log::Log;
use crate::log::partition_log::writer_queue::WriterState;
use crate::log::removal_reason::RemovalReason;
use crate::log::segment::Segment;
use crate::log::segment::end::SegmentEnd;
use crate::log::segment::scan::{Scan, ScanOptions, continues, scan, scan_from};
use crate::log::segment::verified_ranges::Damage;
use crate::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::sys::Map;
use crate::types::{MaybeFuture, Offset, TopicPartition};

/// A log with damaged records. They are not served.
#[derive(Debug, Clone)]
pub struct DamagedLog {
    pub partition: TopicPartition,
    /// Where the damaged segment begins.
    pub segment: Offset,
    /// The first record that cannot be read.
    pub from: Offset,
    /// Where the records of the damaged segment end.
    pub until: Offset,
    /// What is wrong.
    pub reason: Arc<str>,
}

impl Log {
    /// The first damaged records of this log, if it has any.
    pub fn damaged_records(&self) -> Option<DamagedLog> {
        let segments = self.segments()?;
        let (segment, damage) = segments.iter().find_map(|segment| Some((segment, segment.damage()?)))?;
        Some(DamagedLog {
            partition: self.partition().clone(),
            segment: offset(segment.base_offset()),
            from: offset(damage.offset),
            until: offset(segment.end_offset()),
            reason: Arc::clone(&damage.reason),
        })
    }

    /// Removes the first damaged segment and everything after it, so that a follower fetches the records again. Returns the new end.
    pub fn cut_damage(self: &Arc<Self>) -> MaybeFuture<Result<Offset, Unusable>> {
        self.submit_as(Work::Rewrite, |log, state| {
            log.writer(state)?;
            match log.damaged_records() {
                None => Ok(log.log_end_offset()),
                Some(damaged) => log.cut_from_now(state, damaged.segment),
            }
        })
    }

    /// Removes the segment that begins at `base`, and everything after it. Returns the new end.
    pub fn cut_from(self: &Arc<Self>, base: Offset) -> MaybeFuture<Result<Offset, Unusable>> {
        self.submit_as(Work::Rewrite, move |log, state| log.cut_from_now(state, base))
    }

    fn cut_from_now(self: &Arc<Self>, state: &mut WriterState, base: Offset) -> Result<Offset, Unusable> {
        self.writer(state)?;
        let first = self.segments().and_then(|all| all.first().map(|first| first.base_offset()));
        if first.is_none_or(|first| first >= base.get()) {
            // Nothing is left.
            self.restart_now(state, self.log_start_offset(), RemovalReason::Damage)?;
        } else {
            self.truncate(state, base, RemovalReason::Damage)?;
        }
        Ok(self.log_end_offset())
    }

    /// Checks the batches in `range` of a segment. `range` must start at a batch. Waits for the disk.
    pub(in crate::log) fn check(&self, segment: &Arc<Segment>, range: Range<u32>) -> Result<(), ReadError> {
        let (end_offset, end_position) = segment.tail();
        let Some(map) = self.map_again(segment, end_position)? else { return Ok(()) };
        let map = map.first(end_position as usize);
        let options = ScanOptions {
            verify_from: i64::MIN,
            gaps: self.may_have_gaps(),
            end_offset,
            interval_bytes: self.config_ref().index_interval_bytes,
            ..ScanOptions::known(segment.base_offset())
        };
        let failed = |error| self.log_dir().fail_unless_temporary("read", error);
        if range != (0..end_position) && check_part(segment, &map, range, options).map_err(failed)? {
            return Ok(());
        }
        // Check from the start of the segment, to find its first damage.
        let found = scan(&map, options, |_, _| {}).map_err(failed)?;
        let Some(reason) = reason_of_damage(&found, end_position, options) else {
            if segment.is_sealed() && segment.size_bytes() == end_position {
                // A wrong entry in the index file can hide a batch.
                self.report_optional(self.correct_index(segment, found.index));
                segment.note_index_checked();
            } else {
                segment.indexes.offsets.write().distrust();
            }
            segment.note_checked(0..end_position);
            return Ok(());
        };
        if segment.size_bytes() < end_position {
            // A truncation has overwritten its end with zeros.
            return Ok(());
        }
        let SegmentEnd { position, offset, .. } = found.end;
        segment.note_checked(0..position);
        Err(self.mark_damaged(segment, Damage { position, offset, reason: reason.into() }))
    }

    /// Records the damage in the segment. The record ends when the segment is removed.
    pub(in crate::log) fn mark_damaged(&self, segment: &Segment, damage: Damage) -> ReadError {
        let error = damage.error(segment);
        let from = damage.offset;
        let until = segment.end_offset();
        if segment.set_damage(damage) {
            error!(partition = %self.partition(), from, until, %error, "records are damaged and not served");
            self.log_dir().damaged.lock().insert(self.partition().clone());
        }
        error
    }

    /// Marks missing records of a log that is being opened: empty sealed segments, and records before the first segment.
    pub(super) fn mark_missing(&self, segments: &mut Vec<Arc<Segment>>) {
        let missing = |position, offset| Damage { position, offset, reason: "the segment is missing".into() };
        let start = self.log_start_offset().get();
        if let Some(first) = segments.first().map(|first| first.base_offset()).filter(|first| start < *first)
        {
            let segment = Arc::new(Segment::sealed(start, 0, first));
            self.mark_damaged(&segment, missing(0, start));
            segments.insert(0, segment);
        }
        let sealed = segments.len().saturating_sub(1);
        let is_empty = |segment: &&Arc<Segment>| {
            segment.size_bytes() == 0 && segment.end_offset() > segment.base_offset().max(start)
        };
        for segment in segments.iter().take(sealed).filter(is_empty) {
            // Compaction leaves empty segments.
            if !self.may_have_gaps() {
                self.mark_damaged(segment, missing(0, segment.base_offset()));
            }
        }
    }

    /// Whether offsets may be missing, because the log is or was compacted.
    pub(in crate::log) fn may_have_gaps(&self) -> bool {
        self.config_ref().cleanup_compact || self.cleaned_offset().is_some()
    }
}

/// What is wrong with a segment that should end at `end_position`, after a scan of all of it.
fn reason_of_damage(found: &Scan, end_position: u32, options: ScanOptions) -> Option<String> {
    if let Some(reason) = &found.stopped_by {
        return Some(reason.clone());
    }

    let ends_in_zeros = found.end.position < end_position;
    if found.end.offset < options.end_offset && (ends_in_zeros || !options.gaps) {
        return Some(format!("records before offset {} are missing", options.end_offset));
    }
    // A client would read them as a batch.
    ends_in_zeros.then(|| "zeros follow the last batch of a segment".to_owned())
}

/// Checks the batches in `range`, unless another thread does so meanwhile. Returns whether they are good.
fn check_part(segment: &Segment, map: &Map, range: Range<u32>, options: ScanOptions) -> io::Result<bool> {
    // Before the lock, so that readers at other positions do not wait for this one's disk.
    map.populate(range.start as usize..(range.end as usize + BATCH_HEADER_BYTES).min(map.len()))?;
    let _alone = segment.begin_check();
    let Some(range) = segment.unchecked(range) else { return Ok(true) };
    let is_sound = is_sound(map, &range, options)?;
    if is_sound {
        segment.note_checked(range);
    }
    Ok(is_sound)
}

/// Whether all batches in `range` of a segment are good, and the header after them continues them: no checksum covers base offsets, but that
/// header shows whether the last batch has the right one. `options` are those for the whole segment.
fn is_sound(map: &Map, range: &Range<u32>, options: ScanOptions) -> io::Result<bool> {
    let header = |at: u32| BatchHeader::parse(map.get(at as usize..map.len()).unwrap_or_default());
    let base_offset = match (range.start, header(range.start)) {
        (0, _) => options.base_offset,
        (_, Ok(first)) if first.base_offset >= options.base_offset => first.base_offset,
        _ => return Ok(false),
    };
    let options = ScanOptions { base_offset, ..options };
    let found = scan_from(&map.first(range.end as usize), range.start, options, |_, _| {})?;
    let is_continued = if range.end as usize == map.len() {
        options.gaps || found.end.offset == options.end_offset
    } else {
        header(range.end).is_ok_and(|after| continues(&found, &after, options).is_ok())
    };
    Ok(found.stopped_by.is_none() && found.end.position == range.end && is_continued)
}

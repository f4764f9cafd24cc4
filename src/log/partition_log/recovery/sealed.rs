//! Sets up the sealed segments of a log that is being opened, which are all segments before the active
//! segment.
//!
//! Their batches are normally not read. Only if a segment's size or end disagrees with its *rows* in
//! `ketcd-segments` is it searched for *holes*. The [head of this crate](crate) explains both terms.

use std::io;
use std::sync::Arc;

use ketcd_base::sys::Volume;
use ketcd_base::warn;

use crate::format::file_names::SegmentFile;
use crate::format::index;
use crate::log_dir::gate::{self, Permit};
use crate::partition_log::Log;
use crate::segment::Segment;
use crate::segment::holes::Hole;
use crate::segment::judge::judge;
use crate::segment::raw_batches::header_at;
use crate::segment::rows::Rows;
use crate::segment::scan::{Scan, map_segment, next_position};

/// Returns the first `count` of the segments with the base offsets `bases`, without keeping their files open.
/// Each segment ends at the base offset of the next segment.
pub(super) fn sealed_before(
    log: &Log,
    rows: &Rows,
    bases: &[i64],
    count: usize,
) -> io::Result<Vec<Arc<Segment>>> {
    let directory = log.directory();
    let volume = &log.log_dir().volume;
    let ends = bases.iter().skip(1);
    let mut segments = Vec::with_capacity(count + 1);
    for (base, end) in bases.iter().zip(ends).take(count) {
        remove_foreign_batches(log, *base, *end)?;
        let path = SegmentFile::Log.path(&directory, *base);
        // A file that has vanished since the listing gets the size 0, and `judge_end` then fails to open it.
        let size = u32::try_from(volume.file_size(&path)?.unwrap_or_default()).unwrap_or(u32::MAX);
        let segment = match rows.at(*base, size) {
            Some(row) => Segment::sealed_after(Scan::at(row), *end),
            None => Segment::sealed(*base, size, *end),
        };

        let listed = rows.last_within(*base..*end).map(|row| (row.end.base_offset, row.end.position));
        let ends_early =
            segment.listed_end().is_some_and(|listed| listed.offset < *end) && !log.may_have_gaps();
        if size == 0 || ends_early || listed > Some((*base, size)) {
            judge_end(log, rows, &segment, *end)?;
        }
        segments.push(Arc::new(segment));
    }
    Ok(segments)
}

/// Finds and records the holes after the last intact row of a segment that should end at the offset `end`.
/// Call it if the segment's file may have been cut, or if the next segment may be missing.
pub(super) fn judge_end(log: &Log, rows: &Rows, segment: &Segment, end: i64) -> io::Result<()> {
    let base = segment.base_offset();
    let file = log.log_dir().volume.open_file(&SegmentFile::Log.path(&log.directory(), base))?;
    let start = log
        .index_files()
        .row_to_resume(&file, rows.of_segment(base))?
        .map_or_else(|| Scan::of_empty(base), Scan::at);

    let map = file.map(segment.size_bytes() as usize)?;
    log.note_holes(segment, judge(&map, start, Some(end), log.evidence(rows), |_| {})?.holes);
    Ok(())
}

/// Returns a placeholder for the records between the log start offset and `first`, the base offset of the
/// first segment. The placeholder is a segment without a file that consists of one hole. Returns `None` if no
/// records are missing there.
pub(super) fn missing_before(log: &Log, first: i64) -> Option<Arc<Segment>> {
    let start = log.log_start_offset().get();
    if first <= start {
        return None;
    }

    let segment = Segment::sealed(start, 0, first);
    log.note_holes(&segment, vec![Hole::before_first_segment(start..first)]);
    Some(Arc::new(segment))
}

/// Removes batches that another broker has appended to the segment at `base`. `end` is the base offset of the
/// next segment.
///
/// On a file system without reflinks, an adopted log shares its files with the old directory through hard
/// links ([`crate::adopt`]). If a broker uses that directory again, it appends to the last shared file.
pub(super) fn remove_foreign_batches(log: &Log, base: i64, end: i64) -> io::Result<()> {
    let directory = log.directory();
    let volume = &log.log_dir().volume;
    let path = SegmentFile::Log.path(&directory, base);
    let is_last_shared =
        volume.is_hard_linked(&path)? && !volume.is_hard_linked(&SegmentFile::Log.path(&directory, end))?;
    if !is_last_shared {
        return Ok(());
    }
    if let Some(position) = start_of_foreign(volume, &directory, base, end)? {
        warn!(
            partition = %log.partition(),
            segment = base,
            end,
            "another broker appended to this segment after the log was adopted: its records are removed here"
        );
        // The batches must be removed now: once the old directory is deleted, nothing shows that the file was
        // shared.
        gate::cut_copy(&Permit::UNUSED, volume, &path, position)?;
        log.syncs.note_names_changed();
    }
    Ok(())
}

/// Returns the position of the first batch at or after the offset `end` in the segment at `base`. Returns
/// `None` if there is no such batch, or if the batch before it does not end exactly at `end`. In the second
/// case, a base offset may be damaged, so the batch is not known to be foreign.
fn start_of_foreign(volume: &Arc<Volume>, directory: &str, base: i64, end: i64) -> io::Result<Option<u32>> {
    let map = map_segment(volume, directory, base)?;
    let mut position = index::last_position_before(volume, directory, base, map.len(), end)?;
    let mut next = None;
    while let Some(header) = header_at(&map, position) {
        if header.base_offset >= end {
            return Ok((next == Some(end)).then_some(position));
        }
        next = Some(header.next_offset());
        position = next_position(position, &header);
    }
    Ok(None)
}

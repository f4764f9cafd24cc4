//! [`SegmentList`] reads and changes the file `ketcd-segments` of one log (rule S17).
//!
//! The file has *rows* and *notes*, whose format is in [`crate::segment::rows`]. A row describes a segment up
//! to a position, so that recovery need not read the batches before it. A note is a fact about the whole log.
//! A *point* is an offset that has a row and a producer snapshot: recovery and truncation can begin there.
//!
//! Every write obeys three laws:
//!
//! 1. A row is appended after the bytes that it describes, without a sync. A killed process loses no pages,
//!    and a lost row only makes the next recovery read more.
//! 2. If pages may be lost, as after a power failure, rows count only up to the recovery point. Recovery
//!    removes the later rows before the first append.
//! 3. A row is durably removed before the bytes that it describes change. Retention removes no rows, because
//!    rows before the first segment are never used.
//!
//! For example, a segment has rows at 8 MiB and at 16 MiB, and a follower truncates it to 10 MiB. The row at
//! 16 MiB must leave the disk first. Otherwise the segment could grow again with other records, and a
//! recovery would take the old row for their description.
//!
//! A full disk may cost the list all its rows and notes, except for [`Notes::removed_end`], which nothing
//! else records (rule F9).

mod kept_points;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ketcd_base::sys::DataFile;
use ketcd_base::sys::volume::is_full;
use ketcd_base::types::Moment;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::kept_points::KeptPoints;
use super::first_offset;
use super::location::Location;
use crate::format::file_names::SEGMENT_LIST;
use crate::log_dir::gate;
use crate::segment::Segment;
use crate::segment::end::LastBatch;
use crate::segment::rows::{Notes, Row, Rows};
use crate::segment::scan::next_position;

/// A list with fewer superseded lines than this is not worth the syncs of a rewrite.
const SUPERSEDED_LINES_MIN: usize = 64;

/// The file `ketcd-segments` of one log, and the points whose producer snapshots the log keeps.
///
/// The rows are only in the file. Each method that takes a [`Location`] waits for the disk.
#[derive(Debug, Default)]
pub(crate) struct SegmentList {
    /// The lock is held while the file changes, and no other lock of the log is taken meanwhile. The value is
    /// `None` while the log is closed, so that an idle log stays small.
    state: Mutex<Option<Box<State>>>,
}

/// What an open log remembers about its list.
#[derive(Debug, Default)]
struct State {
    /// The number of rows and notes in the file, including those that later lines supersede.
    lines: usize,
    points: KeptPoints,
    /// Whether [`SegmentList::is_first_failure`] was called.
    has_failed: bool,
}

impl SegmentList {
    fn lock(&self) -> MappedMutexGuard<'_, State> {
        MutexGuard::map(self.state.lock(), |state| &mut **state.get_or_insert_default())
    }

    /// Frees the memory of the list and forgets its points, because the log closes. The file stays.
    pub fn close(&self) {
        *self.state.lock() = None;
    }

    /// Counts a failed write, and returns whether it is the first since the log was opened. Only the first
    /// failure is worth a warning.
    pub fn is_first_failure(&self) -> bool {
        !std::mem::replace(&mut self.lock().has_failed, true)
    }

    /// Reads the rows and notes before the first bad line. A missing file is an empty list.
    ///
    /// Reading needs no lock, because every beginning of the file is a true list.
    pub fn read(location: &Location) -> io::Result<Rows> {
        let file = location.volume.read(&path(location))?.unwrap_or_default();
        Ok(Rows::decode(&file, location.list_header))
    }

    /// Writes `rows` as the list of a complete copy of the log, which no other thread uses yet.
    pub fn write_copy(copy: &Location, rows: &Rows) -> io::Result<()> {
        let file = rows.encode(copy.list_header);
        if has_removed_end(rows.notes) {
            copy.volume.write_atomically(&path(copy), &file)
        } else {
            copy.volume.write_rebuildable(&path(copy), &file)
        }
    }

    /// Appends a row without a sync, after the caller has written what the row describes. A full disk loses
    /// the row without an error.
    pub fn append_row(&self, location: &Location, row: &Row) -> io::Result<()> {
        self.lock().append(location, row.encode())
    }

    /// Appends notes without a sync. A full disk loses them without an error, so [`Notes::removed_end`] needs
    /// [`SegmentList::store_removed_end`] instead.
    pub fn append_notes(&self, location: &Location, notes: Notes) -> io::Result<()> {
        debug_assert!(notes.removed_end.is_none(), "an appended note may be lost");
        self.lock().append(location, notes.encode())
    }

    /// Puts the checksums of a segment's rebuilt indexes into the row that describes the whole segment. Does
    /// nothing if the segment has no such row.
    pub fn update_row(&self, location: &Location, segment: &Segment) -> io::Result<()> {
        let mut state = self.lock();
        let rows = Self::read(location)?;
        let Some(old) = rows.at(segment.base_offset(), segment.size_bytes()) else { return Ok(()) };

        let indexes = segment.indexes.sums().unwrap_or(old.indexes);
        // An active segment may have aborted another transaction since its size was read.
        let aborted =
            if segment.file.is_sealed() { segment.aborts.sum().or(old.aborted) } else { old.aborted };
        let row = Row { indexes, aborted, ..old.clone() };
        if row == *old { Ok(()) } else { state.append(location, row.encode()) }
    }

    /// Makes the list true for a log that continues in the segment at `active`. Durably removes the rows for
    /// which `keeps` is false, the note of a later segment, and any bad lines. Returns the remaining list.
    ///
    /// Each opening of the log calls this, which tells the list how many lines the file has.
    pub fn retain(&self, location: &Location, active: i64, keeps: impl Fn(&Row) -> bool) -> io::Result<Rows> {
        self.change(location, |rows| {
            rows.retain(keeps);
            rows.notes.newest_segment = rows.notes.newest_segment.min(Some(active));
        })
    }

    /// Lets `change` remove rows or change notes, durably, and returns the changed list. Writes nothing if
    /// `change` does neither and the file has no bad line.
    ///
    /// What was removed is gone for certain. But on a full disk, the file may lack rows and notes of the
    /// returned list. Only [`Notes::removed_end`] is never dropped.
    pub fn change(&self, location: &Location, change: impl FnOnce(&mut Rows)) -> io::Result<Rows> {
        let mut state = self.lock();
        let mut rows = Self::read(location)?;
        state.lines = rows.lines;

        let has_rest = rows.has_rest;
        let before = (rows.len(), rows.notes);
        change(&mut rows);
        if has_rest || (rows.len(), rows.notes) != before {
            state.replace(location, &rows)?;
        }
        Ok(rows)
    }

    /// Raises [`Notes::removed_end`] to `end`, applies `change` in the same write, and returns the changed
    /// list. Fails unless the value is durably stored, also if the reason is a full disk (rule F9).
    ///
    /// After an error, the caller must not remove a tombstone or a marker. Otherwise this replica could lead
    /// after a restart, and not know that a follower has missed the removal.
    pub fn store_removed_end(
        &self,
        location: &Location,
        end: i64,
        change: impl FnOnce(&mut Rows),
    ) -> io::Result<Rows> {
        let mut state = self.lock();
        let mut rows = Self::read(location)?;
        let removed_end = rows.notes.removed_end.max(Some(end));
        change(&mut rows);
        rows.notes.removed_end = removed_end;

        // The file is written even if it has the value already: an earlier call may have failed before its
        // sync.
        state.replace(location, &rows)?;
        Ok(rows)
    }

    /// Durably removes all rows and notes and forgets the points, before the log begins again without
    /// records.
    pub fn clear(&self, location: &Location) -> io::Result<()> {
        self.change(location, |rows| *rows = Rows::default())?;
        self.close();
        Ok(())
    }

    /// Rewrites the file if most of its lines are superseded. Each of the log's `segments` keeps its last
    /// row, and the rows of its points.
    pub fn shorten(&self, location: &Location, segments: &[Arc<Segment>]) -> io::Result<()> {
        let mut state = self.lock();
        if state.lines < 2 * (segments.len() + state.points.len()) + SUPERSEDED_LINES_MIN {
            return Ok(());
        }

        let first = first_offset(segments).get();
        let all = Self::read(location)?;
        let mut rows = all.clone();
        rows.retain(|row| {
            let is_last = all.of_segment(row.end.base_offset).next() == Some(row);
            row.end.base_offset >= first && (is_last || state.points.contains(row.end.offset))
        });
        state.replace(location, &rows)
    }

    /// Replaces the points by those at `offsets`, whose snapshots a log has found after it was opened or
    /// truncated.
    pub fn set_points(&self, offsets: BTreeSet<i64>, recovery_point: i64, now: Moment) {
        self.lock().points = KeptPoints::new(offsets, recovery_point, now);
    }

    /// Whether the log keeps the producer snapshot of a point at `offset`.
    pub fn has_point(&self, offset: i64) -> bool {
        self.lock().points.contains(offset)
    }

    /// Adds the point at `offset`, whose snapshot the caller has written, and appends its `row`. The point
    /// counts even if that fails, so that its snapshot is removed later.
    pub fn add_point(
        &self,
        location: &Location,
        offset: i64,
        row: Option<&Row>,
        now: Moment,
    ) -> io::Result<()> {
        let mut state = self.lock();
        state.points.add(offset, now);
        row.map_or(Ok(()), |row| state.append(location, row.encode()))
    }

    /// Forgets the points that no recovery or truncation needs any more, and removes their snapshots. A
    /// snapshot at the base offset of one of the log's `segments` stays as long as that segment.
    pub fn remove_old_points(
        &self,
        location: &Location,
        segments: &[Arc<Segment>],
        high_watermark: i64,
    ) -> io::Result<()> {
        let unneeded = self.lock().points.take_outdated(first_offset(segments).get(), high_watermark);

        for offset in unneeded {
            if segments.binary_search_by_key(&offset, |segment| segment.base_offset()).is_err() {
                location.remove_snapshot(offset)?;
            }
        }
        Ok(())
    }

    /// Returns the offset up to which the log must be synced now, so that a recent point counts after a power
    /// failure. Never waits: while another thread writes the file, a later call returns the offset.
    pub fn take_due_sync(&self, now: Moment) -> Option<i64> {
        self.state.try_lock()?.as_mut()?.points.take_due_sync(now)
    }
}

impl State {
    /// Appends a line without a sync, and begins a new file with its header. A full disk is no error.
    fn append(&mut self, location: &Location, line: Vec<u8>) -> io::Result<()> {
        let path = path(location);
        let size = location.volume.file_size(&path)?.unwrap_or_default();
        let mut bytes = if size == 0 { location.list_header.encode() } else { Vec::new() };
        bytes.extend(line);

        self.lines += 1;
        match location.volume.replace_end(&path, size, &bytes) {
            Err(error) if !is_full(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Durably replaces the file by `rows`, or by a part of them if the disk is full.
    fn replace(&mut self, location: &Location, rows: &Rows) -> io::Result<()> {
        self.lines = rows.len();
        if self.lines > 0 || rows.notes != Notes::default() {
            match location.volume.write_atomically(&path(location), &rows.encode(location.list_header)) {
                Err(error) if is_full(&error) => {}
                written => return written,
            }
        }

        if !has_removed_end(rows.notes) {
            // A missing list is true as well, and needs no space.
            return gate::remove_segment_list(&location.volume, &location.directory);
        }

        // The header and the notes fit into the first sector of the old file. So they need no space, and a
        // crash leaves the old or the new `removed_end`. This fails if there is no old file, or if the file
        // system copies on write.
        let notes_only = [location.list_header.encode(), rows.notes.encode()].concat();
        location.volume.write_also_if_full(&path(location), &notes_only)
    }
}

fn path(location: &Location) -> String {
    format!("{}/{SEGMENT_LIST}", location.directory)
}

/// Whether compaction has removed a tombstone or a marker, which the list must not forget (rule F9).
fn has_removed_end(notes: Notes) -> bool {
    notes.removed_end.is_some_and(|end| end > 0)
}

/// Whether the segment in `file` has the batch with which `row` ends.
pub(super) fn has_last_batch_of(file: &DataFile, row: &Row) -> io::Result<bool> {
    let Some(last) = row.end.last_batch else { return Ok(false) };
    if file.size()? < u64::from(row.end.position) {
        return Ok(false);
    }

    Ok(read_header(file, last.position)?.is_some_and(|header| {
        LastBatch::new(last.position, &header) == last
            && next_position(last.position, &header) == row.end.position
    }))
}

/// Reads the header of the batch at `position`; `None` if no valid header is there. It uses no memory map,
/// which would make Linux read far ahead.
pub(super) fn read_header(file: &DataFile, position: u32) -> io::Result<Option<BatchHeader>> {
    let mut head = [0; BATCH_HEADER_BYTES];
    match file.read_exact_at(&mut head, position.into()) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| BatchHeader::parse(&head).ok()),
    }
}

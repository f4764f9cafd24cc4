//! Reads and changes a log's `ketcd-segments` (rule S17). Waits for the disk.
//!
//! 1. A row is appended after what it describes, without a sync. A killed process loses no pages, and a lost row only means a longer scan.
//! 2. If pages may be lost, rows count only up to the recovery point. Recovery removes the others before the first append.
//! 3. A row is durably removed before its bytes change. Retention removes none, because rows before the first segment are never used.

use std::io;

use ketcd_base::sys::DataFile;
use ketcd_base::sys::volume::is_full;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::{MappedMutexGuard, MutexGuard};

use super::Log;
use super::kept_points::KeptPoints;
use super::recovery::open::first_offset;
use crate::format::file_names::{SEGMENT_LIST, SegmentFile};
use crate::format::index::IndexSums;
use crate::log_dir::{LogDir, gate};
use crate::segment::Segment;
use crate::segment::end::{LastBatch, SegmentEnd};
use crate::segment::list::{Header, Notes, Row, Rows};
use crate::segment::scan::next_position;

/// A list with fewer outdated rows is not worth the syncs of a rewrite.
const OUTDATED_ROWS_MIN: usize = 64;

/// What an open log remembers of its list. The rows themselves are only in the file.
#[derive(Debug, Default)]
pub(super) struct ListState {
    /// The number of rows and notes in the file.
    lines: usize,
    pub points: KeptPoints,
    /// Whether a failed write was logged.
    pub has_warned: bool,
}

impl Log {
    /// The lock is held while the file changes.
    pub(super) fn lock_list(&self) -> MappedMutexGuard<'_, ListState> {
        MutexGuard::map(self.list.lock(), |list| &mut **list.get_or_insert_default())
    }

    pub(crate) fn read_rows(&self) -> io::Result<Rows> {
        let log_dir = self.log_dir();
        let file = log_dir.volume.read(&self.list_path())?.unwrap_or_default();
        Ok(Rows::decode(&file, self.list_header(&log_dir)))
    }

    /// The row for a segment of this log; `None` if its last batch is unknown, or it has none.
    pub(super) fn row_of(&self, end: &SegmentEnd, indexes: IndexSums) -> Option<Row> {
        // The offsets that compaction has removed after the last batch do not count, as in a scan.
        let end = SegmentEnd { offset: end.last_batch?.next_offset, ..*end };
        let epochs = self.epochs.entries.lock().within(end.base_offset..end.offset);
        Some(Row { end, indexes, epochs, aborted: None })
    }

    /// Appends a row, unless the disk is full.
    pub(super) fn append_row(&self, list: &mut ListState, row: &Row) -> io::Result<()> {
        self.append_line(list, row.encode())
    }

    /// Appends notes without a sync. They are only evidence of damage, so the log goes on without them.
    pub(crate) fn append_notes(&self, notes: Notes) {
        let appended = self.append_line(&mut self.lock_list(), notes.encode());
        self.report_optional(appended);
    }

    fn append_line(&self, list: &mut ListState, line: Vec<u8>) -> io::Result<()> {
        let log_dir = self.log_dir();
        let path = self.list_path();
        let size = log_dir.volume.file_size(&path)?.unwrap_or_default();
        let mut bytes = if size == 0 { self.list_header(&log_dir).encode() } else { Vec::new() };
        bytes.extend(line);

        list.lines += 1;
        match log_dir.volume.replace_end(&path, size, &bytes) {
            Err(error) if !is_full(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Gives the row of a whole segment, if it has one, the sums of its rebuilt indexes.
    pub(super) fn update_row(&self, segment: &Segment) -> io::Result<()> {
        let mut list = self.lock_list();
        let rows = self.read_rows()?;
        let Some(old) = rows.at(segment.base_offset(), segment.size_bytes()) else { return Ok(()) };

        let indexes = segment.indexes.sums().unwrap_or(old.indexes);
        // An active segment may have aborted another transaction since its size was read.
        let aborted = if segment.is_sealed() { segment.aborted_sum().or(old.aborted) } else { old.aborted };
        let row = Row { indexes, aborted, ..old.clone() };
        if row == *old { Ok(()) } else { self.append_row(&mut list, &row) }
    }

    /// Durably removes all other rows, and returns those that stay.
    pub(super) fn retain_rows(&self, keeps: impl Fn(&Row) -> bool) -> io::Result<Rows> {
        self.change_list(|rows| rows.retain(keeps))
    }

    /// Lets `change` remove rows or change notes, durably. Writes nothing if it does neither. Each opening of the log calls this.
    pub(super) fn change_list(&self, change: impl FnOnce(&mut Rows)) -> io::Result<Rows> {
        let mut list = self.lock_list();
        let mut rows = self.read_rows()?;
        list.lines = rows.lines;

        let has_rest = rows.has_rest;
        let before = (rows.len(), rows.notes);
        change(&mut rows);
        if has_rest || (rows.len(), rows.notes) != before {
            self.replace_list(&mut list, &rows)?;
        }

        if let Some(end) = rows.notes.removed_end.filter(|end| *end > self.removed_end().get()) {
            self.lock_expiry().removed(end);
        }
        if rows.notes.clean_copy != self.clean_copy() {
            self.lock_expiry().clean_copy = rows.notes.clean_copy;
        }
        Ok(rows)
    }

    /// Removes the list and forgets its points, before the log begins again without records.
    pub(super) fn clear_list(&self) -> io::Result<()> {
        self.change_list(|rows| *rows = Rows::default())?;
        *self.expiry.lock() = None;
        *self.list.lock() = None;
        Ok(())
    }

    /// Rewrites the list if most of it is outdated. Each segment keeps its last row, and those of points with a snapshot.
    pub(super) fn shorten_list(&self, list: &mut ListState) -> io::Result<()> {
        let Some(segments) = self.segments() else { return Ok(()) };
        if list.lines < 2 * (segments.len() + list.points.len()) + OUTDATED_ROWS_MIN {
            return Ok(());
        }

        let first = first_offset(&segments).get();
        let all = self.read_rows()?;
        let mut rows = all.clone();
        rows.retain(|row| {
            let is_last = all.of_segment(row.end.base_offset).next() == Some(row);
            row.end.base_offset >= first && (is_last || list.points.contains(row.end.offset))
        });
        self.replace_list(list, &rows)
    }

    fn replace_list(&self, list: &mut ListState, rows: &Rows) -> io::Result<()> {
        let log_dir = self.log_dir();
        list.lines = rows.len();
        if list.lines > 0 || rows.notes != Notes::default() {
            let file = rows.encode(self.list_header(&log_dir));
            match log_dir.volume.write_atomically(&self.list_path(), &file) {
                // No list is true as well, and needs no space.
                Err(error) if is_full(&error) => {}
                written => return written,
            }
        }
        gate::remove_segment_list(&log_dir.volume, &self.directory())
    }

    /// Writes the list for a complete copy of this log, which is the `directory` of `to`.
    pub(crate) fn copy_list(&self, to: &LogDir, directory: &str) -> io::Result<()> {
        // An error of this log's disk must not count as one of the other disk.
        let file = self.read_rows().unwrap_or_default().encode(self.list_header(to));
        to.volume.write_rebuildable(&format!("{directory}/{SEGMENT_LIST}"), &file)
    }

    /// The first of `rows` from which the segment in `file` and its indexes can be continued.
    pub(super) fn row_to_resume<'a>(
        &self,
        file: &DataFile,
        rows: impl IntoIterator<Item = &'a Row>,
    ) -> io::Result<Option<&'a Row>> {
        for row in rows {
            if self.has_indexes_of(row)? && has_last_batch_of(file, row)? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Even empty indexes must exist: `ketcd log repair` of an earlier version leaves the list, but removes them.
    pub(super) fn has_indexes_of(&self, row: &Row) -> io::Result<bool> {
        let IndexSums { offsets, times } = row.indexes;
        for (kind, sum) in [(SegmentFile::Index, offsets), (SegmentFile::TimeIndex, times)] {
            let size = self.log_dir().volume.file_size(&kind.path(&self.directory(), row.end.base_offset))?;
            if size.is_none_or(|size| size < sum.bytes as u64) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn list_header(&self, log_dir: &LogDir) -> Header {
        Header::new(self.topic_id(), log_dir.stamp)
    }

    fn list_path(&self) -> String {
        format!("{}/{SEGMENT_LIST}", self.directory())
    }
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

/// The header at `position`, if there is one. A map would make Linux read far ahead.
pub(super) fn read_header(file: &DataFile, position: u32) -> io::Result<Option<BatchHeader>> {
    let mut head = [0; BATCH_HEADER_BYTES];
    match file.read_exact_at(&mut head, position.into()) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| BatchHeader::parse(&head).ok()),
    }
}

//! Opens a log that was closed cleanly, normally without reading its records.
//!
//! The end of the active segment comes from its *row* in `ketcd-segments`, which the [head of this
//! crate](crate) explains. Without a usable row, it comes from the index files or, as a last resort, from the
//! batches.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::info;
use ketcd_base::sys::Map;

use super::open::Opened;
use super::sealed::sealed_before;
use crate::format::file_names::SegmentFile;
use crate::format::index::{FileSum, IndexSums, OffsetEntry, TimeEntry};
use crate::log_dir::on_disk::read_epochs;
use crate::partition_log::Log;
use crate::partition_log::segment_list::{SegmentList, read_header};
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::segment::Segment;
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::end::SegmentEnd;
use crate::segment::scan::{Scan, ScanOptions, index_of, scan_from};

impl Writing<'_, WriterState> {
    /// Opens a log whose active segment had the base offset `base` and the size `position` when it was
    /// closed. Returns `None` if the files have changed since then, so that the log must be recovered.
    pub(super) fn open_clean(&self, base: i64, position: u32) -> io::Result<Option<Opened>> {
        let log = self.log;
        let directory = log.directory();
        let volume = &log.log_dir().volume;
        let Some(on_disk) = DirectoryFiles::read(volume, &directory)? else { return Ok(None) };
        if on_disk.bases.last() != Some(&base) {
            return Ok(None);
        }

        let file = volume.open_to_change(&SegmentFile::Log.path(&directory, base))?;
        let first = read_header(&file, 0)?;
        let begins_right = position == 0 || first.is_some_and(|header| header.base_offset >= base);
        if file.size()? != u64::from(position) || !begins_right {
            return Ok(None);
        }

        let location = log.location();
        let rows = SegmentList::read(&location)?;
        // The row is not compared with the segment's last batch here. If that batch differs, the row must
        // stay as the evidence of the damage.
        let row = match rows.at(base, position) {
            Some(row) if log.index_files().has_indexes_of(row)? => Some(row),
            _ => None,
        };
        let listed = row.map_or(0, |row| row.end.position);
        let kept = log
            .list
            .retain(&location, base, |row| (row.end.base_offset, row.end.position) <= (base, listed))?;
        self.load_notes(kept.notes);

        let active = Segment::sealed(base, position, log.log_end_offset().get());
        let mut found = match row {
            Some(row) => Scan::at(row),
            None => end_without_row(log, &active, &file.map(position as usize)?)?,
        };
        found.end.offset = log.log_end_offset().get();
        found.end.first_timestamp = first.map(|header| header.max_timestamp);

        // If a log got a leader epoch but no records, the clean stop has stored that epoch only with the
        // log's end, and not in `leader-epoch-checkpoint`.
        if read_epochs(volume, &directory)?.unwrap_or_default() != log.epoch_entries() {
            log.epochs.is_dirty.store(true, Ordering::Release);
        }

        let segments = sealed_before(log, &rows, &on_disk.bases, on_disk.bases.len() - 1)?;
        let mut writer = self.writer_after(Arc::new(file), found, position);
        self.through(&mut writer).load_producers(&on_disk, &rows, &segments)?;

        let mut opened = Opened { writer, segments, has_row: listed == position };
        if opened.is_at_point(log) {
            opened.writer.note_unchanged();
        }
        Ok(Some(opened))
    }
}

/// Finds the end of the active segment from its index files. If they are missing or damaged, it scans all
/// batches and rebuilds the indexes.
fn end_without_row(log: &Log, active: &Segment, map: &Map) -> io::Result<Scan> {
    let base = active.base_offset();
    let index_files = log.index_files();
    let mut found = match index_files.read(active)?.zip(index_files.read(active)?) {
        Some((offsets, times)) => end_of_indexes(base, map, &offsets, &times)?,
        None => index_of(map, base, active.size_bytes(), log.config_ref().index_interval_bytes)?,
    };
    // A segment with few batches may need no index entries. No index was lost in that case, so nothing is
    // logged.
    if !found.index.is_empty() {
        info!(partition = %log.partition(), segment = base, "the index of a segment is rebuilt");
    }

    if (found.end.offset, found.end.position) != active.tail() {
        // The scan stopped at a damaged batch. The segment keeps its known end, and its readers will find the
        // damage.
        found.end.position = active.size_bytes();
        found.end.last_batch = None;
        found.end.header_sum = None;
    }
    Ok(found)
}

fn end_of_indexes(base: i64, map: &Map, offsets: &[OffsetEntry], times: &[TimeEntry]) -> io::Result<Scan> {
    let last_entry = offsets.last().map_or(0, |entry| entry.position);
    let rest = scan_from(map, last_entry, ScanOptions::known(base), |_, _| {})?;

    let largest = times.last().map(|entry| (entry.timestamp, base + i64::from(entry.relative_offset)));
    let end = SegmentEnd {
        // A power failure may have cut the time index.
        largest: largest
            .filter(|(timestamp, _)| *timestamp >= rest.end.largest.0)
            .unwrap_or(rest.end.largest),
        last_time_entry: largest.map_or(-1, |(timestamp, _)| timestamp),
        index_entries: u32::try_from(offsets.len()).unwrap_or(u32::MAX),
        time_entries: u32::try_from(times.len()).unwrap_or(u32::MAX),
        ..rest.end
    };
    let stored = IndexSums { offsets: FileSum::of_entries(offsets), times: FileSum::of_entries(times) };
    Ok(Scan { end, stored, ..rest })
}

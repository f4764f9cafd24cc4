//! Writes, loads and rebuilds the index files of a segment (rule S6). Waits for the disk.

use std::io;
use std::sync::Arc;

use ketcd_base::info;
use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::sys::volume::is_full;
use ketcd_base::types::Millis;
use parking_lot::RwLock;

use super::Log;
use crate::format::file_names::SegmentFile;
use crate::format::index::{self, FileSum, IndexEntry, OffsetEntry, TimeEntry};
use crate::log_dir::gate;
use crate::segment::Segment;
use crate::segment::index::{FilesGuard, Index, NotLoaded};
use crate::segment::scan::{index_of, map_segment};

/// The number of entries at the end of a time index that are validated before its last timestamp is used.
const LAST_TIME_ENTRIES: u64 = 16;

impl Log {
    /// Appends the entries that are only in memory. Returns `false` if the disk is full.
    pub(super) fn store_indexes(&self, _: &FilesGuard<'_>, segment: &Segment) -> io::Result<bool> {
        let has_offsets = self.store_index(segment, &segment.indexes.offsets)?;
        let has_times = self.store_index(segment, &segment.indexes.times)?;
        Ok(has_offsets && has_times)
    }

    fn store_index<E: IndexEntry>(&self, segment: &Segment, index: &RwLock<Index<E>>) -> io::Result<bool> {
        let volume = &self.log_dir().volume;
        let path = self.index_path::<E>(segment);
        let stored = index.read().stored().unwrap_or_default().bytes as u64;
        let bytes = index.read().unstored_bytes();

        match volume.replace_end(&path, stored, &bytes) {
            Ok(size_before) => {
                let mut index = index.write();
                index.note_stored(&bytes);
                if size_before < stored {
                    index.distrust();
                }
                Ok(true)
            }
            // A short index would be believed, while a missing one is rebuilt.
            Err(error) if is_full(&error) => gate::remove_other_file(volume, &path).map(|()| false),
            Err(error) => Err(error),
        }
    }

    /// Syncs a complete time index. Without a row, its last entry counts as the largest timestamp, also for Kafka and earlier versions.
    pub(super) fn sync_time_index(&self, segment: &Segment) -> io::Result<()> {
        // A single entry is either there or missing.
        if segment.indexes.times.read().stored().is_some_and(|stored| stored.bytes <= TimeEntry::BYTES) {
            return Ok(());
        }

        let file = if_present(self.log_dir().volume.open_file(&self.index_path::<TimeEntry>(segment)))?;
        file.map_or(Ok(()), |file| file.sync())
    }

    /// Loads what a search in the index of this `kind` needs. Rebuilds the indexes if its file is missing or damaged. The caller holds the
    /// lock `swapping`.
    pub(super) fn load_index(
        &self,
        segment: &Arc<Segment>,
        kind: SegmentFile,
        needed: NotLoaded,
    ) -> io::Result<()> {
        // The reader's next attempt finds the present segments.
        let Some(files) = segment.indexes.lock_files() else { return Ok(()) };

        let is_loaded = if kind == SegmentFile::TimeIndex {
            self.load_entry(segment, &segment.indexes.times, needed)?
        } else {
            self.load_entry(segment, &segment.indexes.offsets, needed)?
        };
        if !is_loaded {
            self.rebuild_indexes(&files, segment)?;
        }

        self.log_dir().count_maps_of(segment);
        Ok(())
    }

    /// Returns `false` if the file is missing or damaged.
    fn load_entry<E: IndexEntry>(
        &self,
        segment: &Segment,
        index: &RwLock<Index<E>>,
        NotLoaded(position): NotLoaded,
    ) -> io::Result<bool> {
        let is_mapped = index.read().map().is_some();
        if !is_mapped && !self.map_index(segment, index)? {
            return Ok(false);
        }

        let stored = index.read().stored().unwrap_or_default().bytes;
        let map = index.read().map().cloned();
        let log_dir = self.log_dir();
        let _call = log_dir.volume.pending().begin("read");
        Ok(map.is_none_or(|map| map.populate(position..stored.min(position + E::BYTES)).is_ok()))
    }

    /// Returns `false` if the file is missing or damaged.
    fn map_index<E: IndexEntry>(&self, segment: &Segment, index: &RwLock<Index<E>>) -> io::Result<bool> {
        let expected = index.read().stored();
        if expected.is_some_and(|expected| expected.bytes == 0) {
            return Ok(true);
        }

        let is_verified = index.read().is_verified();
        let stored = if is_verified { expected } else { self.verify_index::<E>(segment, expected)? };
        let file = if_readable(self.log_dir().volume.open_file(&self.index_path::<E>(segment)))?;
        let Some((stored, file)) = stored.zip(file) else { return Ok(false) };
        if file.size()? < stored.bytes as u64 {
            return Ok(false);
        }

        // The map has room for the entries that an active segment adds.
        let map = file.map(stored.bytes * 2)?;
        map.expect_random_reads();
        index.write().set_loaded(stored, map);
        Ok(true)
    }

    /// The sum of an index file, if it is the `expected` one. Without one, the entries must fit the segment.
    fn verify_index<E: IndexEntry>(
        &self,
        segment: &Segment,
        expected: Option<FileSum>,
    ) -> io::Result<Option<FileSum>> {
        let Some(expected) = expected else {
            return Ok(self.read_index::<E>(segment)?.map(|entries| FileSum::of_entries(&entries)));
        };

        let file = self.read_derived(E::FILE, segment.base_offset())?;
        Ok(file.get(..expected.bytes).map(FileSum::of).filter(|found| *found == expected))
    }

    /// All entries of an index file; `None` if it is missing or does not fit the segment.
    pub(super) fn read_index<E: IndexEntry>(&self, segment: &Segment) -> io::Result<Option<Vec<E>>> {
        let file = self.read_derived(E::FILE, segment.base_offset())?;
        let may_be_empty = E::may_be_none(segment.size_bytes(), self.config_ref().index_interval_bytes);
        Ok(index::decode(&file, segment.relative_end()).filter(|entries| may_be_empty || !entries.is_empty()))
    }

    /// The timestamp at the end of a sealed segment's time index; `None` if that end is missing or damaged.
    pub(super) fn read_last_timestamp(&self, segment: &Segment) -> Option<Millis> {
        let _no_swap = self.hold_file_names();
        let _files = segment.indexes.lock_files()?;
        let file = self.log_dir().volume.open_file(&self.index_path::<TimeEntry>(segment)).ok()?;

        let size = file.size().ok()?;
        let entry_bytes = TimeEntry::BYTES as u64;
        let from = (size / entry_bytes).saturating_sub(LAST_TIME_ENTRIES) * entry_bytes;
        let mut bytes = vec![0; usize::try_from(size - from).ok()?];
        file.read_exact_at(&mut bytes, from).ok()?;

        Some(index::decode::<TimeEntry>(&bytes, segment.relative_end())?.last()?.timestamp)
    }

    fn rebuild_indexes(&self, _: &FilesGuard<'_>, segment: &Segment) -> io::Result<()> {
        let base = segment.base_offset();
        let end_position = segment.size_bytes();
        let map = map_segment(&self.log_dir().volume, &self.directory(), base)?;
        let found = index_of(&map, base, end_position, self.config_ref().index_interval_bytes)?;
        // A segment of few large batches has no index entries: nothing was lost.
        if !found.index.is_empty() {
            info!(partition = %self.partition(), segment = base, "the index of a segment is rebuilt");
        }

        self.replace_index(segment, &segment.indexes.offsets, found.index)?;
        self.replace_index(segment, &segment.indexes.times, found.times)?;
        self.sync_time_index(segment)?;
        self.update_row(segment)
    }

    /// Makes `entries`, which a check of all batches has found, the offset index of a sealed segment.
    pub(super) fn correct_index(&self, segment: &Segment, entries: Vec<OffsetEntry>) -> io::Result<()> {
        let _no_swap = self.hold_file_names();
        let Some(_files) = segment.indexes.lock_files() else { return Ok(()) };

        let sum = FileSum::of_entries(&entries);
        let is_expected = segment.indexes.offsets.read().sum() == Some(sum);
        if is_expected && self.verify_index::<OffsetEntry>(segment, Some(sum))?.is_some() {
            return Ok(());
        }

        self.replace_index(segment, &segment.indexes.offsets, entries)?;
        self.update_row(segment)
    }

    fn replace_index<E: IndexEntry>(
        &self,
        segment: &Segment,
        index: &RwLock<Index<E>>,
        entries: Vec<E>,
    ) -> io::Result<()> {
        index.write().replace(entries);
        // A crash must not leave a mixture of both.
        gate::remove_other_file(&self.log_dir().volume, &self.index_path::<E>(segment))?;
        self.store_index(segment, index).map(drop)
    }

    /// The bytes of an index or a snapshot; none if it is missing or unreadable.
    pub(super) fn read_derived(&self, kind: SegmentFile, at: i64) -> io::Result<Vec<u8>> {
        let file = if_readable(self.log_dir().volume.read(&kind.path(&self.directory(), at)))?;
        Ok(file.flatten().unwrap_or_default())
    }

    fn index_path<E: IndexEntry>(&self, segment: &Segment) -> String {
        E::FILE.path(&self.directory(), segment.base_offset())
    }
}

/// A file that belongs to another user can be replaced like a missing one.
fn if_readable<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(None),
        opened => if_present(opened),
    }
}

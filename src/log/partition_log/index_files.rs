//! [`IndexFiles`] stores, checks and rebuilds the `.index`, `.timeindex` and `.txnindex` of segments
//! (rule S6).
//!
//! A segment keeps only its newest index entries in memory, with the length and checksum that each file
//! should have ([`crate::segment::index`]). The first reader that needs an older entry compares the file with
//! that checksum. If the file is missing or differs, both indexes are rebuilt from the segment's batches.
//!
//! For example, the *row* of a segment, which is its line in the [`SegmentList`], says that the `.index` has
//! 800 bytes. A power failure has left only 512. The first fetch from that segment finds the difference,
//! reads the batches, writes both files again, and corrects the row if the new checksums differ.

use std::io;

use ketcd_base::info;
use ketcd_base::sys::DataFile;
use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::sys::volume::is_full;
use ketcd_base::types::Millis;
use parking_lot::RwLock;

use super::location::{Location, if_readable};
use super::segment_list::{SegmentList, has_last_batch_of};
use crate::format::file_names::SegmentFile;
use crate::format::index::{self, FileSum, IndexEntry, IndexSums, OffsetEntry, TimeEntry};
use crate::log_dir::gate;
use crate::producers::transactions;
use crate::segment::Segment;
use crate::segment::index::{FilesGuard, Index, NotLoaded};
use crate::segment::rows::Row;
use crate::segment::scan::{index_of, map_segment};

/// The number of entries at the end of a time index that are validated before its last timestamp is used.
const LAST_TIME_ENTRIES: u64 = 16;

/// The index files of one log's segments. Every method waits for the disk.
///
/// A value serves one operation, because the log's location and configuration can change. What is known about
/// each file stays with its segment, where readers find it without a lock of the log.
#[derive(Debug)]
pub(super) struct IndexFiles<'a> {
    location: Location,
    /// The topic's `index.interval.bytes`.
    interval_bytes: u32,
    /// The rows of this list have the checksums of the files, so a rebuild updates them.
    list: &'a SegmentList,
}

impl<'a> IndexFiles<'a> {
    pub const fn new(location: Location, interval_bytes: u32, list: &'a SegmentList) -> Self {
        Self { location, interval_bytes, list }
    }

    /// Appends the entries that are only in memory to the `.index` and the `.timeindex`, without a sync.
    /// Returns `false` if the disk is full.
    pub fn store(&self, _: &FilesGuard<'_>, segment: &Segment) -> io::Result<bool> {
        let has_offsets = self.store_index(segment, &segment.indexes.offsets)?;
        let has_times = self.store_index(segment, &segment.indexes.times)?;
        Ok(has_offsets && has_times)
    }

    fn store_index<E: IndexEntry>(&self, segment: &Segment, index: &RwLock<Index<E>>) -> io::Result<bool> {
        let volume = &self.location.volume;
        let path = self.path::<E>(segment);
        let stored = index.read().stored().expect("only a scanned or rebuilt index is stored").bytes as u64;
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
            // A short index would be believed, while a missing index is rebuilt.
            Err(error) if is_full(&error) => gate::remove_other_file(volume, &path).map(|()| false),
            Err(error) => Err(error),
        }
    }

    /// Durably writes the segment's transactions that were aborted before `end` to its `.txnindex`. A segment
    /// without such transactions has no file. Does nothing if the transactions are not in memory.
    pub fn store_aborted(&self, segment: &Segment, end: i64) -> io::Result<()> {
        let bytes = segment.aborts.with_loaded(|all| {
            let count = all.partition_point(|aborted| aborted.last_offset < end);
            let (before_end, _) = all.split_at(count);
            transactions::encode_index(before_end)
        });
        let Some(bytes) = bytes else { return Ok(()) };
        if self.location.read_derived(SegmentFile::TxnIndex, segment.base_offset())? == bytes {
            return Ok(());
        }

        let volume = &self.location.volume;
        let path = self.location.path(SegmentFile::TxnIndex, segment.base_offset());
        if bytes.is_empty() {
            gate::remove_other_file(volume, &path)?;
            return volume.sync_directory(&self.location.directory);
        }
        volume.write_atomically(&path, &bytes)
    }

    /// Durably writes the rebuilt `.txnindex` of a sealed segment, and puts its checksum into the segment's
    /// row.
    pub fn replace_aborted(&self, segment: &Segment) -> io::Result<()> {
        self.store_aborted(segment, i64::MAX)?;
        self.list.update_row(&self.location, segment)
    }

    /// Syncs a complete time index. If the segment has no row, the last entry of this file counts as its
    /// largest timestamp, also for Kafka and for earlier versions of ketcd.
    pub fn sync_time_index(&self, segment: &Segment) -> io::Result<()> {
        // A crash cannot leave a misleading part of a single entry: it is there, missing, or all zeros.
        if segment.indexes.times.read().stored().is_some_and(|stored| stored.bytes <= TimeEntry::BYTES) {
            return Ok(());
        }

        let file = if_present(self.location.volume.open_file(&self.path::<TimeEntry>(segment)))?;
        file.map_or(Ok(()), |file| file.sync())
    }

    /// Brings the entry that a search has `needed` into memory, from the index of this `kind`. Rebuilds both
    /// indexes if that file is missing or damaged. The caller keeps the cleaner from renaming the files.
    pub fn load(
        &self,
        files: &FilesGuard<'_>,
        segment: &Segment,
        kind: SegmentFile,
        needed: NotLoaded,
    ) -> io::Result<()> {
        let is_loaded = if kind == SegmentFile::TimeIndex {
            self.load_entry(segment, &segment.indexes.times, needed)?
        } else {
            self.load_entry(segment, &segment.indexes.offsets, needed)?
        };
        if is_loaded { Ok(()) } else { self.rebuild(files, segment) }
    }

    /// Brings the page of one entry into memory. Returns `false` if the file is missing or damaged.
    fn load_entry<E: IndexEntry>(
        &self,
        segment: &Segment,
        index: &RwLock<Index<E>>,
        NotLoaded(position): NotLoaded,
    ) -> io::Result<bool> {
        let is_mapped = index.read().map().is_some();
        if !is_mapped && !self.map(segment, index)? {
            return Ok(false);
        }

        let stored = index.read().stored().expect("the length of a mapped index is known").bytes;
        let map = index.read().map().cloned();
        let _call = self.location.volume.pending().begin("read");
        Ok(map.is_none_or(|map| map.populate(position..stored.min(position + E::BYTES)).is_ok()))
    }

    /// Maps an index file, and checks it first unless this process has written or checked it before. Returns
    /// `false` if the file is missing or damaged.
    fn map<E: IndexEntry>(&self, segment: &Segment, index: &RwLock<Index<E>>) -> io::Result<bool> {
        let expected = index.read().stored();
        if expected.is_some_and(|expected| expected.bytes == 0) {
            return Ok(true);
        }

        let is_verified = index.read().is_verified();
        let stored = if is_verified { expected } else { self.verify::<E>(segment, expected)? };
        let file = if_readable(self.location.volume.open_file(&self.path::<E>(segment)))?;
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

    /// Returns the checksum of an index file if the file is intact, which means that it begins with the
    /// `expected` bytes. If no checksum is known, the entries must fit the segment instead.
    fn verify<E: IndexEntry>(
        &self,
        segment: &Segment,
        expected: Option<FileSum>,
    ) -> io::Result<Option<FileSum>> {
        let Some(expected) = expected else {
            return Ok(self.read::<E>(segment)?.map(|entries| FileSum::of_entries(&entries)));
        };

        let file = self.location.read_derived(E::FILE, segment.base_offset())?;
        Ok(file.get(..expected.bytes).map(FileSum::of).filter(|found| *found == expected))
    }

    /// Reads all entries of an index file. Returns `None` if they do not fit the segment, or if the file is
    /// missing or empty although a segment of this size must have entries.
    pub fn read<E: IndexEntry>(&self, segment: &Segment) -> io::Result<Option<Vec<E>>> {
        let file = self.location.read_derived(E::FILE, segment.base_offset())?;
        let may_be_empty = E::may_be_none(segment.size_bytes(), self.interval_bytes);
        Ok(index::decode(&file, segment.relative_end()).filter(|entries| may_be_empty || !entries.is_empty()))
    }

    /// Reads the timestamp at the end of a sealed segment's time index. Returns `None` if that end is missing
    /// or damaged, or if the segment has left its log. The caller keeps the cleaner from renaming the files.
    pub fn read_last_timestamp(&self, segment: &Segment) -> Option<Millis> {
        let _files = segment.indexes.lock_files()?;
        let file = self.location.volume.open_file(&self.path::<TimeEntry>(segment)).ok()?;

        let size = file.size().ok()?;
        let entry_bytes = TimeEntry::BYTES as u64;
        let from = (size / entry_bytes).saturating_sub(LAST_TIME_ENTRIES) * entry_bytes;
        let mut bytes = vec![0; usize::try_from(size - from).ok()?];
        file.read_exact_at(&mut bytes, from).ok()?;

        Some(index::decode::<TimeEntry>(&bytes, segment.relative_end())?.last()?.timestamp)
    }

    fn rebuild(&self, _: &FilesGuard<'_>, segment: &Segment) -> io::Result<()> {
        let Location { volume, directory, .. } = &self.location;
        let base = segment.base_offset();
        let end_position = segment.size_bytes();
        let map = map_segment(volume, directory, base)?;
        let found = index_of(&map, base, end_position, self.interval_bytes)?;
        // A segment of a few large batches has no index entries, so nothing was lost.
        if !found.index.is_empty() {
            info!(partition = %directory, segment = base, "the index of a segment is rebuilt");
        }

        self.replace(segment, &segment.indexes.offsets, found.index)?;
        self.replace(segment, &segment.indexes.times, found.times)?;
        self.sync_time_index(segment)?;
        self.list.update_row(&self.location, segment)
    }

    /// Makes `entries`, which a check of all batches has found, the offset index of a sealed segment. Writes
    /// nothing if the file has them already. The caller keeps the cleaner from renaming the files.
    pub fn correct_offsets(&self, segment: &Segment, entries: Vec<OffsetEntry>) -> io::Result<()> {
        let Some(_files) = segment.indexes.lock_files() else { return Ok(()) };

        let sum = FileSum::of_entries(&entries);
        let is_expected = segment.indexes.offsets.read().sum() == Some(sum);
        if is_expected && self.verify::<OffsetEntry>(segment, Some(sum))?.is_some() {
            return Ok(());
        }

        self.replace(segment, &segment.indexes.offsets, entries)?;
        self.list.update_row(&self.location, segment)
    }

    fn replace<E: IndexEntry>(
        &self,
        segment: &Segment,
        index: &RwLock<Index<E>>,
        entries: Vec<E>,
    ) -> io::Result<()> {
        index.write().replace(entries);
        // The old file is removed first, so that a crash cannot leave a mixture of old and new entries.
        gate::remove_other_file(&self.location.volume, &self.path::<E>(segment))?;
        self.store_index(segment, index).map(drop)
    }

    /// Returns the first of `rows` from which a scan can continue the segment in `file` and its indexes.
    pub fn row_to_resume<'r>(
        &self,
        file: &DataFile,
        rows: impl IntoIterator<Item = &'r Row>,
    ) -> io::Result<Option<&'r Row>> {
        for row in rows {
            if self.has_indexes_of(row)? && has_last_batch_of(file, row)? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Whether both index files are at least as long as `row` says. Even an empty index must exist, because
    /// `ketcd log repair` of an earlier version removes the indexes of a segment and leaves its stale rows.
    pub fn has_indexes_of(&self, row: &Row) -> io::Result<bool> {
        let IndexSums { offsets, times } = row.indexes;
        for (kind, sum) in [(SegmentFile::Index, offsets), (SegmentFile::TimeIndex, times)] {
            let size = self.location.volume.file_size(&self.location.path(kind, row.end.base_offset))?;
            if size.is_none_or(|size| size < sum.bytes as u64) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn path<E: IndexEntry>(&self, segment: &Segment) -> String {
        self.location.path(E::FILE, segment.base_offset())
    }
}

#[cfg(test)]
mod tests {
    use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};

    use super::*;
    use crate::segment::scan::Scan;
    use crate::testing::{NOW, batch};

    const BATCHES: i64 = 50;

    /// Runs `test` on a sealed segment with one record in each batch, whose index entries are only in memory.
    /// The third argument is the row that describes the segment once its indexes are stored.
    fn with_segment(test: impl FnOnce(&IndexFiles<'_>, &Segment, Row)) {
        let (_root, location) = Location::temporary();
        let mut records = Vec::new();
        for offset in 0..BATCHES {
            let bytes = batch(NOW + offset, &[b"value"]);
            let header = BatchHeader { base_offset: offset, ..BatchHeader::parse(&bytes).unwrap() };
            records.extend(header.to_bytes());
            records.extend(&bytes[BATCH_HEADER_BYTES..]);
        }
        location.volume.write_rebuildable(&location.path(SegmentFile::Log, 0), &records).unwrap();

        let map = map_segment(&location.volume, &location.directory, 0).unwrap();
        let found = index_of(&map, 0, records.len() as u32, 100).unwrap();
        let end = found.end;
        let segment = Segment::sealed_after(found, BATCHES);
        let row = Row { end, indexes: segment.indexes.sums().unwrap(), epochs: Vec::new(), aborted: None };
        test(&IndexFiles::new(location, 100, &SegmentList::default()), &segment, row);
    }

    fn store(files: &IndexFiles<'_>, segment: &Segment) -> bool {
        files.store(&segment.indexes.lock_files().unwrap(), segment).unwrap()
    }

    fn offset_index(files: &IndexFiles<'_>) -> Vec<u8> {
        files.location.read_derived(SegmentFile::Index, 0).unwrap()
    }

    #[test]
    fn row_can_be_resumed_only_after_its_indexes_are_stored() {
        with_segment(|files, segment, row| {
            let records = files.location.volume.open_file(&files.location.path(SegmentFile::Log, 0)).unwrap();
            assert_eq!(files.row_to_resume(&records, [&row]).unwrap(), None);
            assert_eq!(files.read_last_timestamp(segment), None);

            assert!(store(files, segment));
            assert_eq!(files.row_to_resume(&records, [&row]).unwrap(), Some(&row));
            assert_eq!(files.read_last_timestamp(segment), Some(NOW + BATCHES - 1));
        });
    }

    #[test]
    fn index_with_any_changed_byte_is_rebuilt_when_it_is_loaded() {
        with_segment(|files, segment, row| {
            store(files, segment);
            let intact = offset_index(files);
            assert!(!intact.is_empty());

            for position in 0..intact.len() {
                let mut changed = intact.clone();
                changed[position] ^= 1;
                files
                    .location
                    .volume
                    .write_rebuildable(&files.path::<OffsetEntry>(segment), &changed)
                    .unwrap();

                let reopened = Segment::sealed_after(Scan::at(&row), BATCHES);
                let guard = reopened.indexes.lock_files().unwrap();
                files.load(&guard, &reopened, SegmentFile::Index, NotLoaded(0)).unwrap();
                assert_eq!(offset_index(files), intact, "byte {position}");
            }
        });
    }

    #[test]
    fn corrected_index_gets_its_checksum_into_the_row() {
        with_segment(|files, segment, row| {
            store(files, segment);
            files.list.append_row(&files.location, &row).unwrap();
            let entries = files.read::<OffsetEntry>(segment).unwrap().unwrap().split_off(1);

            files.correct_offsets(segment, entries.clone()).unwrap();

            let rows = SegmentList::read(&files.location).unwrap();
            assert_eq!(rows.at(0, row.end.position).unwrap().indexes.offsets, FileSum::of_entries(&entries));
            assert_eq!(files.read(segment).unwrap(), Some(entries));
        });
    }
}

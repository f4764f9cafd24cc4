//! The offset index and the time index of a segment while its log is open.
//!
//! Only the newest entries are on the heap. The older entries are in the index files, which are mapped when a
//! reader needs them. Nothing here waits for a disk: `partition_log/index_files.rs` reads and writes the
//! files.

use ketcd_base::sys::Map;
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::scan::Scan;
use crate::format::index::{FileSum, IndexEntry, IndexSums, OffsetEntry, TimeEntry, encode};

/// New entries are appended to the index files when the offset index has gathered this many.
const BLOCK_ENTRIES: usize = 160;
/// The number of entries that stay in memory after they were written, for the readers near the end of the
/// log.
const KEPT_ENTRIES: usize = 32;
/// The fixed capacity of the buffer for the entries of a busy segment. If one thread grew the buffer and
/// another thread shrank it for each block, the allocator would keep three times as much memory in freed
/// pieces.
const BUFFER_ENTRIES: usize = 256;
/// The smallest size that a page of memory has on any supported system.
pub(super) const PAGE_BYTES: usize = 4096;

/// The offset index and the time index of a segment.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    pub offsets: RwLock<Index<OffsetEntry>>,
    pub times: RwLock<Index<TimeEntry>>,
    /// Whether the segment has left its log. A storage thread holds the lock while it uses the index files.
    has_left: Mutex<bool>,
}

/// Proves that the names of the index files still belong to this segment, and that no other thread uses the
/// files.
pub(crate) struct FilesGuard<'a> {
    _locked: MutexGuard<'a, bool>,
}

impl Indexes {
    /// Creates the indexes for the batches that a scan has `found`.
    pub fn of(found: Scan) -> Self {
        let mut offsets = Index::continuing(found.stored.offsets, found.index);
        if offsets.recent.is_empty() {
            // With an entry for the last batch in memory, readers of new records do not need the index file.
            offsets.recent.extend(found.end.entry_of_last_batch());
        }

        let times = Index::continuing(found.stored.times, found.times);
        Self { offsets: offsets.into(), times: times.into(), has_left: false.into() }
    }

    /// Returns the lengths and checksums that the two files will have once all present entries are written,
    /// or `None` while the contents of either file are unknown.
    pub fn sums(&self) -> Option<IndexSums> {
        let offsets = self.offsets.read().sum()?;
        let times = self.times.read().sum()?;
        Some(IndexSums { offsets, times })
    }

    /// Adds the index entries of a batch. Returns whether enough entries have gathered to be written.
    pub fn add(&self, offset: OffsetEntry, time: Option<TimeEntry>) -> bool {
        if let Some(time) = time {
            self.times.write().push(time);
        }

        let mut offsets = self.offsets.write();
        offsets.push(offset);
        offsets.unstored >= BLOCK_ENTRIES
    }

    /// Waits until no other thread uses the index files, and locks them. Returns `None` if the segment has
    /// left its log.
    pub fn lock_files(&self) -> Option<FilesGuard<'_>> {
        let has_left = self.has_left.lock();
        if *has_left { None } else { Some(FilesGuard { _locked: has_left }) }
    }

    /// Ends all use of the index files, so that another segment may shorten them. Reading a map beyond the
    /// end of its file would end the process with SIGBUS (rule S2).
    pub fn give_up_files(&self) {
        *self.has_left.lock() = true;
        unmap(&self.offsets);
        unmap(&self.times);
    }

    /// Frees the entries that are also in the files.
    pub fn free_stored(&self) {
        self.shrink_to(0);
    }

    /// Frees the spare capacity of the buffers, when the segment takes no more appends.
    pub fn finish(&self) {
        self.shrink_to(KEPT_ENTRIES);
    }

    fn shrink_to(&self, count: usize) {
        self.offsets.write().keep_stored(count, count);
        self.times.write().keep_stored(count, count);
    }
}

/// Drops the map of an index. The lock is released before the file is unmapped, because an append may be
/// waiting for the lock.
pub(super) fn unmap<E>(index: &RwLock<Index<E>>) {
    let map = index.write().map.take();
    drop(map);
}

/// The error of a search that needs the entry at this position of the index file, while the file is not
/// mapped or that page is not in memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NotLoaded(pub usize);

/// One index of a segment. It consists of the entries at the beginning of its file, followed by the entries
/// that are not written yet.
#[derive(Debug)]
pub(crate) struct Index<E> {
    /// The length and checksum of the valid beginning of the file, or `None` while nothing is known about the
    /// file.
    stored: Option<FileSum>,
    /// Whether this process has written or checked the part of the file that `stored` describes.
    is_verified: bool,
    /// The map of the index file, which may be longer than the file.
    map: Option<Map>,
    /// The newest entries, whether or not they are in the file.
    recent: Vec<E>,
    /// The number of entries at the end of `recent` that the file lacks. It never exceeds `recent.len()`.
    unstored: usize,
}

impl<E> Default for Index<E> {
    fn default() -> Self {
        Self { stored: None, is_verified: false, map: None, recent: Vec::new(), unstored: 0 }
    }
}

impl<E: IndexEntry> Index<E> {
    fn continuing(stored: FileSum, recent: Vec<E>) -> Self {
        let is_verified = stored.bytes == 0;
        Self { stored: Some(stored), is_verified, map: None, unstored: recent.len(), recent }
    }

    pub const fn stored(&self) -> Option<FileSum> {
        self.stored
    }

    pub const fn is_verified(&self) -> bool {
        self.is_verified
    }

    pub fn sum(&self) -> Option<FileSum> {
        Some(self.stored?.followed_by(&self.unstored_bytes()))
    }

    /// Adds an entry if it follows the last entry. It may not, because a rebuild can have found its batch
    /// already.
    pub fn push(&mut self, entry: E) {
        if self.recent.last().is_none_or(|last| entry.follows(last)) {
            if self.recent.len() == KEPT_ENTRIES {
                self.recent.reserve_exact(BUFFER_ENTRIES - KEPT_ENTRIES);
            }
            self.recent.push(entry);
            self.unstored += 1;
        }
    }

    /// Returns the encoded entries that the file lacks.
    pub fn unstored_bytes(&self) -> Vec<u8> {
        let first = self.recent.len().checked_sub(self.unstored).expect("unstored entries stay in memory");
        let (_, unstored) = self.recent.split_at(first);
        encode(unstored)
    }

    /// Records that `bytes`, a result of [`Index::unstored_bytes`], were appended to the file.
    pub fn note_stored(&mut self, bytes: &[u8]) {
        self.stored = self.stored.map(|stored| stored.followed_by(bytes));
        self.unstored -= bytes.len() / E::BYTES;
        self.keep_stored(KEPT_ENTRIES, BUFFER_ENTRIES);
    }

    fn keep_stored(&mut self, count: usize, capacity: usize) {
        self.recent.drain(..self.recent.len().saturating_sub(self.unstored + count));
        self.recent.shrink_to(capacity);
    }

    /// Replaces the index by rebuilt `entries`, which must then be written to an empty file. The entries of
    /// batches that were appended during the rebuild stay.
    pub fn replace(&mut self, entries: Vec<E>) {
        let old = std::mem::replace(self, Self::continuing(FileSum::default(), entries));
        for entry in old.recent {
            self.push(entry);
        }
    }

    /// Sets the map of the index file, after the caller has checked the file's contents.
    pub fn set_loaded(&mut self, stored: FileSum, map: Map) {
        self.stored = Some(stored);
        self.is_verified = true;
        self.map = Some(map);
    }

    /// Makes the next use check the file again.
    pub fn distrust(&mut self) {
        self.is_verified = false;
        self.map = None;
    }

    /// Returns the map of the index file, if it covers all stored entries.
    pub fn map(&self) -> Option<&Map> {
        let stored = self.stored?;
        self.map.as_ref().filter(|map| map.len() >= stored.bytes)
    }

    /// Returns the last entry for which `holds` is true. The search is binary, so `holds` must be true up to
    /// some entry and false for all later entries.
    pub fn floor(&self, holds: impl Fn(&E) -> bool) -> Result<Option<E>, NotLoaded> {
        match self.recent.partition_point(&holds).checked_sub(1) {
            Some(at) => Ok(self.recent.get(at).copied()),
            None => self.floor_in_file(holds),
        }
    }

    fn floor_in_file(&self, holds: impl Fn(&E) -> bool) -> Result<Option<E>, NotLoaded> {
        let mut left = 0..self.stored.ok_or(NotLoaded(0))?.bytes / E::BYTES;
        let mut floor = None;
        let mut resident = 0..0;

        while !left.is_empty() {
            let middle = left.start + left.len() / 2;
            let bytes = middle * E::BYTES..(middle + 1) * E::BYTES;
            let not_loaded = NotLoaded(bytes.start);
            let map = self.map().ok_or(not_loaded)?;

            let pages = bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES);
            if pages != resident && !map.is_resident(bytes.clone()) {
                return Err(not_loaded);
            }
            resident = pages;

            let entry = E::read(map.get(bytes).ok_or(not_loaded)?);
            if holds(&entry) {
                floor = Some(entry);
                left.start = middle + 1;
            } else {
                left.end = middle;
            }
        }
        Ok(floor)
    }

    #[cfg(test)]
    pub const fn heap_bytes(&self) -> usize {
        self.recent.capacity() * size_of::<E>()
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::sys::Volume;

    use super::*;
    use crate::segment::scan::map_file;

    #[test]
    fn floor_is_last_entry_not_above() {
        let entries: Vec<_> =
            (1..=100).map(|i| OffsetEntry { relative_offset: i * 10, position: i * 4096 }).collect();
        let directory = support::directory_in_memory();
        let volume = Volume::open(directory.path()).unwrap();
        volume.write_rebuildable("index", &encode(&entries)).unwrap();

        let mut mapped = Index::default();
        mapped.set_loaded(FileSum::of_entries(&entries), map_file(&volume, "index").unwrap());
        let memory = Index::continuing(FileSum::default(), entries);

        for index in [memory, mapped] {
            let by_offset = |offset: u32| index.floor(|entry| entry.relative_offset <= offset).unwrap();
            let by_position = |position: u32| index.floor(|entry| entry.position <= position).unwrap();
            assert_eq!(by_offset(9), None);
            assert_eq!(by_offset(10).unwrap().position, 4096);
            assert_eq!(by_offset(19).unwrap().position, 4096);
            assert_eq!(by_offset(u32::MAX).unwrap().position, 409_600);
            assert_eq!(by_position(4095), None);
            assert_eq!(by_position(8192).unwrap().relative_offset, 20);
        }
    }
}

//! One segment of a log: its `.log` file, the memory map of that file, and its sparse indexes.
//!
//! Readers and the log's writer share a [`Segment`], and readers take no lock to read its bytes. The last
//! segment of a log is *active* and takes the appends. A roll *seals* it, which gives its file the final
//! size. A *position* counts bytes in the file, and an *offset* counts records.
//!
//! A reader runs on a thread that must not wait for the disk. A method that needs the disk therefore returns
//! a [`BlockingIo`], which tells a storage thread what to do before the reader tries again.
//!
//! [`rows`] explains the *rows* that describe a segment in the file `ketcd-segments`. [`judge`] explains how
//! a segment is compared with its rows to find its *holes*, the ranges that are damaged or missing.

pub(super) mod aborted;
mod active_file;
mod checks;
pub(super) mod directory_files;
pub(super) mod end;
pub(super) mod holes;
pub(super) mod index;
pub(super) mod judge;
pub(super) mod raw_batches;
pub(super) mod rows;
pub(super) mod scan;
pub(super) mod search;
mod sending;
mod timestamps;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

pub(super) use active_file::step;
use arc_swap::ArcSwapOption;
use ketcd_base::sys::{DataFile, Map};
use parking_lot::Mutex;

use self::aborted::Aborts;
use self::active_file::ActiveFile;
use self::checks::Checks;
use self::end::SegmentEnd;
use self::holes::Hole;
use self::index::{Indexes, NotLoaded};
use self::scan::Scan;
use self::sending::Sending;
use self::timestamps::{Timestamps, UNKNOWN};
use super::background::io_threads::SingleJob;
use super::error::{ReadError, Unusable};
use super::format::file_names::SegmentFile;
use super::format::index::OffsetEntry;

/// Reads assume that at most this many newly appended bytes are in the page cache, without asking the kernel.
const HOT_BYTES: u32 = 1 << 20;
/// A reader of new records within this distance of the log's end does not count as behind.
const NEAR_END_BYTES: u32 = 32 << 20;
/// The id for the next segment. The counter wraps after four billion segments, and by then no reader's cursor
/// refers to the earlier segment with the same id.
static NEXT_ID: AtomicU32 = AtomicU32::new(0);

/// One segment of a log. Its end grows while it is active. Once it is sealed, its batches do not change, and
/// only a truncation moves its end.
#[derive(Debug, Default)]
pub(super) struct Segment {
    base_offset: i64,
    /// Distinguishes segments with the same base offset, such as a segment and its compacted replacement.
    id: u32,
    /// Whether another segment has replaced this segment and taken over its file names.
    replaced: AtomicBool,
    /// The end of the segment: the end offset minus the base offset in the high half, and the end position in
    /// the low half. They share one atomic value, so that a reader always gets an offset and a position that
    /// match.
    tail: AtomicU64,
    /// The bytes from this position on were written in the last seconds, so the newest of them are assumed to
    /// be in the page cache. [`Segment::expire_hot_bytes`] advances the position.
    hot_from: AtomicU32,
    /// The size of the segment at the last call of [`Segment::expire_hot_bytes`].
    size_at_last_round: AtomicU32,
    pub file: ActiveFile,
    pub indexes: Indexes,
    pub timestamps: Timestamps,
    pub aborts: Aborts,
    pub checks: Checks,
    pub sending: Sending,
    /// The map of the `.log` file, while readers use it.
    map: ArcSwapOption<Map>,
    /// The end of the segment according to its newest row in `ketcd-segments`, if that end is known.
    listed_end: Mutex<Option<SegmentEnd>>,
    /// Whether the segment was used since the last call of [`Segment::close_if_unused`].
    used: AtomicBool,
    /// Whether the log directory counts this segment against its limit of memory maps.
    pub is_counted: AtomicBool,
    /// Allows only one read-ahead at a time in this segment.
    pub read_ahead: SingleJob,
    /// The holes that have been found so far. The list is never empty.
    holes: ArcSwapOption<Vec<Hole>>,
}

/// Work for a storage thread that a reader has to wait for.
#[derive(Debug)]
pub(super) enum BlockingIo {
    /// The log's files must be opened.
    Open,
    /// This segment's file must be opened and mapped.
    Segment(Arc<Segment>),
    /// A page of this index file of the segment must be loaded.
    Index(Arc<Segment>, SegmentFile, NotLoaded),
    /// These bytes of the map must be read into memory.
    Pages(Arc<Segment>, Range<u32>),
    /// The batches at these positions must be checked for damage, because this process did not write them
    /// recently.
    Check(Arc<Segment>, Range<u32>),
    /// The read has failed, so there is nothing to wait for.
    Failed(ReadError),
}

impl BlockingIo {
    /// If pages are needed, asks also for the pages after them up to the position `end`, or up to the end of
    /// the segment if that is earlier.
    pub fn with_pages_until(self, end: u32) -> Self {
        let Self::Pages(segment, range) = self else { return self };
        let end = end.min(segment.size_bytes()).max(range.end);
        Self::Pages(segment, range.start..end)
    }
}

impl Segment {
    /// Creates an active segment whose appends continue after the batches that a scan has `found`.
    pub fn active(file: Arc<DataFile>, found: Scan, file_bytes: u32) -> Self {
        let end = found.end;
        Self {
            timestamps: Timestamps::with_largest(end.largest.0),
            indexes: Indexes::of(found),
            listed_end: Mutex::new(Some(end)),
            file: ActiveFile::active(file, file_bytes),
            used: AtomicBool::new(true),
            ..Self::sealed(end.base_offset, end.position, end.offset)
        }
    }

    /// Creates a sealed segment that ends at `position` and `end_offset` (exclusive). Does not access the
    /// file.
    pub fn sealed(base_offset: i64, position: u32, end_offset: i64) -> Self {
        Self {
            base_offset,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            tail: AtomicU64::new(pack(end_offset - base_offset, position)),
            timestamps: Timestamps::with_largest(UNKNOWN),
            checks: Checks::of_size(position),
            file: ActiveFile::sealed(position),
            ..Self::default()
        }
    }

    /// Creates a sealed segment from a scan that has `found` all its batches, so that its indexes and its
    /// largest timestamp are known. `end_offset` is exclusive. Does not access the file.
    pub fn sealed_after(found: Scan, end_offset: i64) -> Self {
        let end = found.end;
        let indexes = Indexes::of(found);
        indexes.free_stored();
        Self {
            timestamps: Timestamps::with_largest(end.largest.0),
            indexes,
            listed_end: Mutex::new(Some(end)),
            ..Self::sealed(end.base_offset, end.position, end_offset)
        }
    }

    pub const fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub const fn id(&self) -> u32 {
        self.id
    }

    /// Marks the segment as replaced: another segment will use its file names.
    pub fn set_replaced(&self) {
        self.replaced.store(true, Ordering::Release);
    }

    /// Whether another segment has taken over this segment's file names. The caller must hold the lock
    /// `swapping` of [`super::Log`].
    pub fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Acquire)
    }

    /// Returns the end offset (exclusive) and the end position. They are read atomically, so they match.
    pub fn tail(&self) -> (i64, u32) {
        let (relative, position) = unpack(self.tail.load(Ordering::Acquire));
        (self.base_offset + i64::from(relative), position)
    }

    pub fn end_offset(&self) -> i64 {
        self.tail().0
    }

    pub fn size_bytes(&self) -> u32 {
        self.tail().1
    }

    /// Returns the end of the segment in the form of an entry of the offset index.
    pub fn relative_end(&self) -> OffsetEntry {
        let (relative_offset, position) = unpack(self.tail.load(Ordering::Acquire));
        OffsetEntry { relative_offset, position }
    }

    /// Moves the end of the segment. From now on, readers may read the bytes before `position`.
    pub fn publish(&self, end_offset: i64, position: u32) {
        // ORDER: the bytes are in the page cache before the end is published.
        self.tail.store(pack(end_offset - self.base_offset, position), Ordering::Release);
    }

    /// Returns how many bytes at the start of `range` need no read-ahead, because they are checked and in
    /// memory. Only their last page is probed. Positions after the end of the log count as ready, but
    /// positions that stand for the next segment do not.
    pub fn ready_bytes(&self, range: Range<u32>) -> usize {
        let size = self.size_bytes();
        let end = range.end.min(size);
        let end = self.checks.unchecked(range.start..end).map_or(end, |unchecked| unchecked.start);
        let last_byte = end.saturating_sub(1) as usize..end as usize;
        if !self.map.load().as_deref().is_some_and(|map| map.is_resident(last_byte)) {
            return 0;
        }

        let is_active = self.file.is_active() && self.file.is_open();
        if is_active && end == size { range.len() } else { (range.start..end).len() }
    }

    /// Returns the end of the segment according to its newest row in `ketcd-segments`, if that end is known.
    pub fn listed_end(&self) -> Option<SegmentEnd> {
        *self.listed_end.lock()
    }

    pub fn set_listed_end(&self, end: SegmentEnd) {
        *self.listed_end.lock() = Some(end);
    }

    /// Sets the map of a sealed segment.
    pub fn set_map(&self, map: Map) {
        self.map.store(Some(Arc::new(map)));
        self.used.store(true, Ordering::Relaxed);
    }

    #[cfg(test)]
    pub fn is_mapped(&self) -> bool {
        self.map.load().is_some()
    }

    /// Frees the maps and whatever else can be loaded from the files again, unless the segment was used since
    /// the last call. Returns whether the segment was closed.
    pub fn close_if_unused(&self) -> bool {
        if self.used.swap(false, Ordering::Relaxed) {
            return false;
        }

        self.unmap();
        index::unmap(&self.indexes.offsets);
        // Once the `.log` file is closed, the indexes and the aborted transactions are in their files too.
        if !self.file.is_open() {
            self.indexes.free_stored();
            self.aborts.unload();
        }
        true
    }

    /// Drops the maps of the `.log` file and of the time index, which is the only way to free their page
    /// tables on every kernel. The next read maps the files again, and slices that readers hold stay valid.
    ///
    /// The small map of the offset index stays, because a fetch would have to wait for a storage thread to
    /// get it back.
    pub fn unmap(&self) {
        // Load first: a store into an `ArcSwap` is expensive, because it visits every thread.
        if let Some(map) = self.map.load_full() {
            self.map.store(None);
            // A stalled connection may keep the map alive for a long time, so release its pages now.
            map.unmap_pages();
        }
        index::unmap(&self.indexes.times);
    }

    /// Returns a map of the `.log` file that is at least `length` bytes long. A new map covers `capacity`
    /// bytes if that is more, so that it also serves later appends.
    ///
    /// Fails with [`BlockingIo::Segment`] if the file must be opened first, and with [`BlockingIo::Failed`]
    /// if it cannot be mapped.
    pub fn map(self: &Arc<Self>, length: u32, capacity: u32) -> Result<Arc<Map>, BlockingIo> {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
        if let Some(map) = self.map.load_full()
            && map.len() >= length as usize
        {
            return Ok(map);
        }
        let file = self.file.handle().ok_or_else(|| BlockingIo::Segment(Arc::clone(self)))?;
        let failed = |error| BlockingIo::Failed(Unusable::Io(Arc::new(error)).into());
        let map = Arc::new(file.map(capacity.max(length) as usize).map_err(failed)?);
        self.map.store(Some(Arc::clone(&map)));
        Ok(map)
    }

    /// Whether a reader at `position` follows the appends closely.
    pub fn is_near_end(&self, position: u32) -> bool {
        self.is_among_last(NEAR_END_BYTES, position)
    }

    /// Whether the bytes from `position` on were written so recently that they are assumed to be in memory.
    fn is_hot(&self, position: u32) -> bool {
        self.is_among_last(HOT_BYTES, position)
    }

    /// Whether the segment is active, and `position` is among its last `bytes` and was written in the last
    /// seconds.
    fn is_among_last(&self, bytes: u32, position: u32) -> bool {
        self.file.is_active()
            && position >= self.hot_from.load(Ordering::Relaxed)
            && self.checks.is_recently_written(position)
            && position.saturating_add(bytes) >= self.size_bytes()
    }

    /// Stops assuming that bytes are in memory, unless they were appended since the last call. Housekeeping
    /// calls this each second.
    pub fn expire_hot_bytes(&self) {
        let size_before = self.size_at_last_round.swap(self.size_bytes(), Ordering::Relaxed);
        self.hot_from.store(size_before, Ordering::Relaxed);
    }

    /// Fails with [`BlockingIo::Pages`] if reading the positions in `range` would wait for the disk.
    pub fn probe(self: &Arc<Self>, map: &Map, range: Range<u32>) -> Result<(), BlockingIo> {
        if self.is_hot(range.start) || map.is_resident(range.start as usize..range.end as usize) {
            return Ok(());
        }
        Err(BlockingIo::Pages(Arc::clone(self), range))
    }
}

fn pack(relative_offset: i64, position: u32) -> u64 {
    // A segment ends where the next segment begins, and more than 2^32 offsets can be missing between them.
    let relative = relative_offset.clamp(0, i64::from(u32::MAX)).cast_unsigned();
    (relative << 32) | u64::from(position)
}

#[allow(clippy::cast_possible_truncation)] // the two halves
const fn unpack(tail: u64) -> (u32, u32) {
    ((tail >> 32) as u32, tail as u32)
}

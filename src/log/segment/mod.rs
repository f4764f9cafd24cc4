//! One segment of a log: a `.log` file, its map, its sparse index. Readers and the writer share it; reads of bytes take no lock.

pub(super) mod aborted;
pub(super) mod end;
mod extension;
pub(super) mod holes;
pub(super) mod index;
pub(super) mod judge;
pub(super) mod list;
pub(super) mod listing;
pub(super) mod raw_batches;
pub(super) mod scan;
mod search;
mod verified_ranges;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;
pub(super) use extension::step;
use ketcd_base::sys::{DataFile, Map, SendableFile};
use ketcd_base::types::Millis;
use parking_lot::{FairMutex, Mutex};

use self::aborted::Aborted;
use self::end::SegmentEnd;
use self::holes::Hole;
use self::index::{Indexes, NotLoaded};
use self::scan::Scan;
use self::verified_ranges::CheckedRanges;
use super::background::io_threads::SingleJob;
use super::error::{ReadError, Unusable};
use super::format::file_names::SegmentFile;
use super::format::index::OffsetEntry;

/// Marks a largest timestamp that was not read yet.
const UNKNOWN: Millis = Millis::MIN;
/// The maximum number of newly appended bytes that reads assume to be in memory, without a check.
const HOT_BYTES: u32 = 1 << 20;
/// A reader of new records within this distance of the log's end does not count as behind.
const NEAR_END_BYTES: u32 = 32 << 20;
/// The next segment's id. It wraps after four billion segments, when no cursor with an equal id exists any more.
static NEXT_ID: AtomicU32 = AtomicU32::new(0);

/// A segment. Its end grows while it is active; after that it does not change until it is deleted.
#[derive(Debug, Default)]
pub(super) struct Segment {
    base_offset: i64,
    /// Distinguishes segments with the same base offset, before and after compaction.
    id: u32,
    /// Another segment has replaced this one and uses its file names.
    replaced: AtomicBool,
    /// End offset minus base offset in the high half, end position in the low half: one atomic value, so that they always match.
    tail: AtomicU64,
    largest_timestamp: AtomicI64,
    /// Positions from here on were written recently by this process, and need no check while they are in memory.
    written_from: AtomicU32,
    /// Whether appends go to it. Unlike `sealed`, this needs no lock.
    is_active: AtomicBool,
    /// See [`Segment::expire_checks`].
    size_at_last_expiry: AtomicU32,
    /// Positions from here on were written in the last seconds: see [`Segment::expire_hot_bytes`].
    hot_from: AtomicU32,
    size_at_last_round: AtomicU32,
    map: ArcSwapOption<Map>,
    pub indexes: Indexes,
    aborted: Mutex<Aborted>,
    /// See [`Segment::aborts_unconfirmed_before`].
    aborts_unconfirmed_before: AtomicI64,
    /// See [`Segment::are_aborts_compared`].
    aborts_compared: Mutex<Range<i64>>,
    listed_end: Mutex<Option<SegmentEnd>>,
    /// Open while the segment is active or has bytes that are not synced.
    file: Mutex<Option<Arc<DataFile>>>,
    /// Open while a reader is behind in this segment. The log's directory keeps it open.
    sendable_file: Mutex<Weak<SendableFile>>,
    /// The log's high watermark on the disk, when this segment was last read ahead.
    pub stored_high_watermark: AtomicI64,
    /// The size of the file: the records, and zeros while the segment is active.
    file_bytes: AtomicU32,
    /// Whether an extension of the file is queued or running.
    extending: AtomicBool,
    /// Whether the last extension has reserved its space.
    reserves: AtomicBool,
    /// Whether the file has its final size. Locked while the size changes.
    sealed: Mutex<bool>,
    /// Used since the last check of the map budget.
    used: AtomicBool,
    /// Whether it is among the segments whose maps the log directory counts.
    pub is_counted: AtomicBool,
    checked: Mutex<CheckedRanges>,
    checking: FairMutex<()>,
    pub read_ahead: SingleJob,
    /// Whether the index was compared with all batches.
    index_checked: AtomicBool,
    holes: ArcSwapOption<Vec<Hole>>,
}

/// Work for a storage thread that a reader has to wait for.
#[derive(Debug)]
pub(super) enum BlockingIo {
    /// The log's files must be opened.
    Open,
    /// The segment must be opened.
    Segment(Arc<Segment>),
    /// A part of this index must be loaded.
    Index(Arc<Segment>, SegmentFile, NotLoaded),
    /// These bytes of the map must be read into memory.
    Pages(Arc<Segment>, Range<u32>),
    /// These batches must be checked, because this process did not write them recently.
    Check(Arc<Segment>, Range<u32>),
    Failed(ReadError),
}

impl Segment {
    /// Creates an active segment that continues after the batches that are `found`.
    pub fn active(file: Arc<DataFile>, found: Scan, file_bytes: u32) -> Self {
        let end = found.end;
        Self {
            largest_timestamp: AtomicI64::new(end.largest.0),
            indexes: Indexes::of(found),
            listed_end: Mutex::new(Some(end)),
            file: Mutex::new(Some(file)),
            file_bytes: AtomicU32::new(file_bytes),
            sealed: Mutex::new(false),
            is_active: AtomicBool::new(true),
            used: AtomicBool::new(true),
            ..Self::sealed(end.base_offset, end.position, end.offset)
        }
    }

    /// Creates a sealed segment that ends at `position` and `end_offset` (exclusive). Does not access the file.
    pub fn sealed(base_offset: i64, position: u32, end_offset: i64) -> Self {
        Self {
            base_offset,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            tail: AtomicU64::new(pack(end_offset - base_offset, position)),
            largest_timestamp: AtomicI64::new(UNKNOWN),
            written_from: AtomicU32::new(position),
            file_bytes: AtomicU32::new(position),
            sealed: Mutex::new(true),
            ..Self::default()
        }
    }

    /// As [`Segment::sealed`], for a segment whose batches were all `found`.
    pub fn sealed_after(found: Scan, end_offset: i64) -> Self {
        let end = found.end;
        let indexes = Indexes::of(found);
        indexes.free_stored();
        Self {
            largest_timestamp: AtomicI64::new(end.largest.0),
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

    /// Whether another segment uses the file names. The caller holds the lock `swapping` of [`super::Log`].
    pub fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Acquire)
    }

    /// End offset (exclusive) and end position, read atomically.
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

    /// The end in the form of an index entry.
    pub fn relative_end(&self) -> OffsetEntry {
        let (relative_offset, position) = unpack(self.tail.load(Ordering::Acquire));
        OffsetEntry { relative_offset, position }
    }

    /// Moves the end: readers may read the bytes before it from now on.
    pub fn publish(&self, end_offset: i64, position: u32) {
        // ORDER: the bytes are in the page cache before the end is published.
        self.tail.store(pack(end_offset - self.base_offset, position), Ordering::Release);
    }

    /// The largest timestamp, or `None` if it must be read from the file first.
    pub fn largest_timestamp(&self) -> Option<Millis> {
        let timestamp = self.largest_timestamp.load(Ordering::Relaxed);
        (timestamp != UNKNOWN).then_some(timestamp)
    }

    pub fn set_largest_timestamp(&self, timestamp: Millis) {
        self.largest_timestamp.store(timestamp, Ordering::Relaxed);
    }

    /// Whether nothing is left to prepare for a read of `range`. Only its last page is probed. A range that continues in the next segment is
    /// not ready.
    pub fn is_ready(&self, range: Range<u32>) -> bool {
        let end = range.end.min(self.size_bytes());
        let last_byte = end.saturating_sub(1) as usize..end as usize;
        let is_active = self.is_active.load(Ordering::Relaxed) && self.file.lock().is_some();
        self.is_near_end(range.start)
            || ((is_active || end == range.end)
                && self.sendable_file().is_some()
                && self.unchecked(range.start..end).is_none()
                && self.map.load().as_deref().is_some_and(|map| map.is_resident(last_byte)))
    }

    /// The open file, if the segment is active or not synced.
    pub fn file(&self) -> Option<Arc<DataFile>> {
        self.file.lock().clone()
    }

    pub fn sendable_file(&self) -> Option<Arc<SendableFile>> {
        self.sendable_file.lock().upgrade()
    }

    pub fn set_sendable_file(&self, file: &Arc<SendableFile>) {
        *self.sendable_file.lock() = Arc::downgrade(file);
    }

    /// Closes the file, when all its bytes are synced.
    pub fn close_file(&self) {
        *self.file.lock() = None;
    }

    /// Notes that the offset index is the one that a check of all batches has found.
    pub fn note_index_checked(&self) {
        self.index_checked.store(true, Ordering::Release);
    }

    /// Whether the segment is sealed.
    pub fn is_sealed(&self) -> bool {
        *self.sealed.lock()
    }

    /// Its end as of its newest row.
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

    /// Frees all that can be loaded again, unless the segment was used since the last call.
    pub fn close_if_unused(&self) -> bool {
        if self.used.swap(false, Ordering::Relaxed) {
            return false;
        }

        self.unmap();
        index::unmap(&self.indexes.offsets);
        // A segment without an open file has written all its other files.
        if self.file.lock().is_none() {
            self.indexes.free_stored();
            self.unload_aborted();
        }
        true
    }

    /// Drops the maps; the next read makes new ones. Only this frees their page tables on every kernel. Slices that readers hold stay valid.
    /// The small map of the offset index stays, because a fetch would have to wait for a storage thread to get it back.
    pub fn unmap(&self) {
        // A store is expensive, because it visits every thread.
        if let Some(map) = self.map.load_full() {
            self.map.store(None);
            // A stalled connection may keep the map for long.
            map.unmap_pages();
        }
        index::unmap(&self.indexes.times);
    }

    /// The map, at least `length` bytes long.
    ///
    /// Errors: [`BlockingIo::Segment`] if the segment is closed; [`BlockingIo::Failed`] if it cannot be mapped.
    pub fn map(self: &Arc<Self>, length: u32, capacity: u32) -> Result<Arc<Map>, BlockingIo> {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
        if let Some(map) = self.map.load_full()
            && map.len() >= length as usize
        {
            return Ok(map);
        }
        let file = self.file().ok_or_else(|| BlockingIo::Segment(Arc::clone(self)))?;
        let failed = |error| BlockingIo::Failed(Unusable::Io(Arc::new(error)).into());
        let map = Arc::new(file.map(capacity.max(length) as usize).map_err(failed)?);
        self.map.store(Some(Arc::clone(&map)));
        Ok(map)
    }

    /// Whether a reader at `position` follows the appends closely.
    pub fn is_near_end(&self, position: u32) -> bool {
        self.is_among_last(NEAR_END_BYTES, position)
    }

    /// Whether the bytes from `position` on were written so recently that they are in memory.
    fn is_hot(&self, position: u32) -> bool {
        self.is_among_last(HOT_BYTES, position)
    }

    /// Whether `position` is among the last `bytes`, and was written in the last seconds.
    fn is_among_last(&self, bytes: u32, position: u32) -> bool {
        self.is_active.load(Ordering::Relaxed)
            && position >= self.hot_from.load(Ordering::Relaxed)
            && position >= self.written_from.load(Ordering::Relaxed)
            && position.saturating_add(bytes) >= self.size_bytes()
    }

    /// To be called each second. Only the bytes that were appended since the last call are still assumed to be in memory.
    pub fn expire_hot_bytes(&self) {
        let size_before = self.size_at_last_round.swap(self.size_bytes(), Ordering::Relaxed);
        self.hot_from.store(size_before, Ordering::Relaxed);
    }

    /// Returns [`BlockingIo::Pages`] if `range` is not in memory.
    pub fn probe(self: &Arc<Self>, map: &Map, range: Range<u32>) -> Result<(), BlockingIo> {
        if self.is_hot(range.start) || map.is_resident(range.start as usize..range.end as usize) {
            return Ok(());
        }
        Err(BlockingIo::Pages(Arc::clone(self), range))
    }
}

fn pack(relative_offset: i64, position: u32) -> u64 {
    // Records can be missing for more than 2^32 offsets between two segments.
    let relative = relative_offset.clamp(0, i64::from(u32::MAX)).cast_unsigned();
    (relative << 32) | u64::from(position)
}

#[allow(clippy::cast_possible_truncation)] // the two halves
const fn unpack(tail: u64) -> (u32, u32) {
    ((tail >> 32) as u32, tail as u32)
}

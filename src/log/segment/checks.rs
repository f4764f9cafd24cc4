//! Remembers which batches of a segment were recently checked for damage, so that each read does not check
//! them again.
//!
//! A batch needs no check for a while after it was appended or checked, as long as it stays in the page
//! cache.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use ketcd_base::sys::Map;
use parking_lot::{FairMutex, FairMutexGuard, Mutex};

use super::Segment;

/// The maximum number of checked ranges that a segment remembers. If more readers are at different positions,
/// some batches are checked again.
const RANGES_MAX: usize = 16;

/// The positions of recently checked batches, as disjoint ranges. The newest range is last.
#[derive(Debug, Default)]
struct CheckedRanges(Vec<Range<u32>>);

impl CheckedRanges {
    /// Adds a range, and merges it with the ranges that it touches or overlaps. If there are too many ranges,
    /// the oldest is dropped. The new range always stays, because a reader is waiting for it.
    fn add(&mut self, mut range: Range<u32>) {
        self.0.retain(|known| {
            let touches = known.start <= range.end && range.start <= known.end;
            if touches {
                range = known.start.min(range.start)..known.end.max(range.end);
            }
            !touches
        });
        if self.0.len() == RANGES_MAX {
            self.0.remove(0);
        }
        self.0.push(range);
    }

    /// Returns the first position from `start` on that is not checked.
    fn end_from(&self, start: u32) -> u32 {
        self.0.iter().rev().find(|known| known.contains(&start)).map_or(start, |known| known.end)
    }
}

/// Says which parts of a segment need no check for damage at present.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// This process has recently written the batches from this position on, so they need no check for damage
    /// while they stay in the page cache.
    written_from: AtomicU32,
    /// The size of the segment at the last call of [`Segment::expire_checks`].
    size_at_last_expiry: AtomicU32,
    /// The positions of the batches that were recently checked.
    ranges: Mutex<CheckedRanges>,
    /// Held by the thread that checks batches of the segment for damage.
    checking: FairMutex<()>,
    /// Whether the offset index has been compared with all batches of the segment.
    index_checked: AtomicBool,
}

impl Checks {
    /// Returns the state of a segment that had `size_bytes` when this process opened it. Nothing is checked.
    pub(super) fn of_size(size_bytes: u32) -> Self {
        Self { written_from: AtomicU32::new(size_bytes), ..Self::default() }
    }

    /// Whether this process has recently written the bytes from `position` on.
    pub(super) fn is_recently_written(&self, position: u32) -> bool {
        position >= self.written_from.load(Ordering::Relaxed)
    }

    /// Returns the part of `range` that begins with the first batch which must be checked before it is read.
    /// Returns `None` if all batches in `range` were recently appended or checked.
    pub fn unchecked(&self, range: Range<u32>) -> Option<Range<u32>> {
        let end = range.end.min(self.written_from.load(Ordering::Relaxed));
        let start = if range.start < end { self.ranges.lock().end_from(range.start) } else { end };
        (start < end).then_some(start..range.end)
    }

    /// Forgets all checks, and stops trusting the appends before the position `written_before`.
    fn forget(&self, written_before: u32) {
        *self.ranges.lock() = CheckedRanges::default();
        self.written_from.fetch_max(written_before, Ordering::Relaxed);
    }

    /// Waits until no other thread checks batches of the segment. That thread may be checking the same
    /// batches, so ask [`Checks::unchecked`] again afterwards.
    pub fn begin(&self) -> FairMutexGuard<'_, ()> {
        self.checking.lock()
    }

    /// Marks the batches in `range` as checked.
    pub fn note_checked(&self, range: Range<u32>) {
        self.ranges.lock().add(range);
    }

    /// Records that the offset index has been compared with all batches, so that searches can trust it.
    pub fn note_index_checked(&self) {
        self.index_checked.store(true, Ordering::Release);
    }

    /// Whether the offset index has been compared with all batches.
    pub(super) fn is_index_checked(&self) -> bool {
        self.index_checked.load(Ordering::Acquire)
    }
}

impl Segment {
    /// Makes all batches need a check again, except the batches that were appended since the last call.
    /// Housekeeping calls this periodically.
    pub fn expire_checks(&self) {
        self.checks.forget(self.checks.size_at_last_expiry.swap(self.size_bytes(), Ordering::Relaxed));
    }

    /// Forgets all checks of the segment if a part of `range` needs no check but has left the page cache.
    /// Call this before `range` is loaded.
    ///
    /// The disk may return other bytes than the bytes that were checked. That concerns more than `range`,
    /// because Linux loads more than it is asked for.
    pub fn forget_checks_if_evicted(&self, map: &Map, range: Range<u32>) {
        let end = self.checks.unchecked(range.clone()).map_or(range.end, |unchecked| unchecked.start);
        if !map.is_resident(range.start as usize..end as usize) {
            self.checks.forget(self.size_bytes());
        } else if !self.file.is_active() {
            // Nothing keeps the last appends of a sealed segment in memory, so they need a check from now on.
            self.checks.written_from.fetch_max(self.size_bytes(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_ranges_are_merged() {
        let mut checked = CheckedRanges::default();
        for range in [0..10, 20..30, 40..50, 10..20] {
            checked.add(range);
        }
        assert_eq!([0, 29, 30, 35, 45].map(|start| checked.end_from(start)), [30, 30, 30, 35, 50]);
    }

    #[test]
    fn newest_range_is_kept_even_if_small() {
        let mut checked = CheckedRanges::default();
        for at in 0..1_000 {
            let range = at * 100..at * 100 + 99 - at % 90;
            checked.add(range.clone());
            assert_eq!(checked.end_from(range.start), range.end);
            assert!(checked.0.len() <= RANGES_MAX);
        }
    }
}

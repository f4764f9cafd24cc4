//! Remembers which batches of a segment were recently checked for damage, so that each read does not check
//! them again.
//!
//! A batch needs no check for a while after it was appended or checked, as long as it stays in the page
//! cache.

use std::ops::Range;
use std::sync::atomic::Ordering;

use ketcd_base::sys::Map;
use parking_lot::FairMutexGuard;

use super::Segment;

/// The maximum number of checked ranges that a segment remembers. If more readers are at different positions,
/// some batches are checked again.
const RANGES_MAX: usize = 16;

/// The positions of recently checked batches, as disjoint ranges. The newest range is last.
#[derive(Debug, Default)]
pub(crate) struct CheckedRanges(Vec<Range<u32>>);

impl CheckedRanges {
    /// Adds a range, and merges it with the ranges that it touches or overlaps. If there are too many ranges,
    /// the oldest is dropped. The new range always stays, because a reader is waiting for it.
    pub fn add(&mut self, mut range: Range<u32>) {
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
    pub fn end_from(&self, start: u32) -> u32 {
        self.0.iter().rev().find(|known| known.contains(&start)).map_or(start, |known| known.end)
    }
}

impl Segment {
    /// Returns the part of `range` that begins with the first batch which must be checked before it is read.
    /// Returns `None` if all batches in `range` were recently appended or checked.
    pub fn unchecked(&self, range: Range<u32>) -> Option<Range<u32>> {
        let end = range.end.min(self.written_from.load(Ordering::Relaxed));
        let start = if range.start < end { self.checked.lock().end_from(range.start) } else { end };
        (start < end).then_some(start..range.end)
    }

    /// Makes all batches need a check again, except the batches that were appended since the last call.
    /// Housekeeping calls this periodically.
    pub fn expire_checks(&self) {
        self.forget_checks(self.size_at_last_expiry.swap(self.size_bytes(), Ordering::Relaxed));
    }

    /// Forgets all checks of the segment if a part of `range` needs no check but has left the page cache.
    /// Call this before `range` is loaded.
    ///
    /// The disk may return other bytes than the bytes that were checked. That concerns more than `range`,
    /// because Linux loads more than it is asked for.
    pub fn forget_checks_if_evicted(&self, map: &Map, range: Range<u32>) {
        let end = self.unchecked(range.clone()).map_or(range.end, |unchecked| unchecked.start);
        if !map.is_resident(range.start as usize..end as usize) {
            self.forget_checks(self.size_bytes());
        } else if !self.is_active.load(Ordering::Relaxed) {
            // Nothing keeps the last appends of a sealed segment in memory, so they need a check from now on.
            self.written_from.fetch_max(self.size_bytes(), Ordering::Relaxed);
        }
    }

    fn forget_checks(&self, written_before: u32) {
        *self.checked.lock() = CheckedRanges::default();
        self.written_from.fetch_max(written_before, Ordering::Relaxed);
    }

    /// Waits until no other thread checks batches of this segment. That thread may be checking the same
    /// batches, so ask [`Segment::unchecked`] again afterwards.
    pub fn begin_check(&self) -> FairMutexGuard<'_, ()> {
        self.checking.lock()
    }

    /// Marks the batches in `range` as checked.
    pub fn note_checked(&self, range: Range<u32>) {
        self.checked.lock().add(range);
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

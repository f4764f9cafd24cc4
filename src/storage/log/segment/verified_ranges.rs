//! What is known about the records of a segment: the ranges that were checked recently, and its damage.

use std::ops::Range;
use std::sync::Arc;

use super::Segment;
use crate::log::error::ReadError;
use crate::log::format::offset;

/// The most ranges per segment. With more readers at different positions, some ranges are checked again.
const RANGES_MAX: usize = 16;

/// The first damage of a segment.
#[derive(Debug, Clone)]
pub(in crate::log) struct Damage {
    /// Position in the segment's file.
    pub position: u32,
    /// The first offset that cannot be read.
    pub offset: i64,
    pub reason: Arc<str>,
}

impl Damage {
    /// The error of a read that reaches this damage of `segment`.
    pub fn error(&self, segment: &Segment) -> ReadError {
        let segment = offset(segment.base_offset());
        ReadError::Damaged { segment, position: self.position, reason: Arc::clone(&self.reason) }
    }
}

/// Disjoint ranges of positions, the newest one last.
#[derive(Debug, Default)]
pub(in crate::log) struct CheckedRanges(Vec<Range<u32>>);

impl CheckedRanges {
    /// Adds a range and merges it with adjacent and overlapping ones. It is never the one that is dropped, because a reader waits for
    /// it.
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

    /// The first position from `start` on that is not checked.
    pub fn end_from(&self, start: u32) -> u32 {
        self.0.iter().rev().find(|known| known.contains(&start)).map_or(start, |known| known.end)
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

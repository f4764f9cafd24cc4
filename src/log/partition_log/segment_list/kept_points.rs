//! Decides which points of a log keep their producer snapshots, and when the log is synced for them. A
//! *point* is an offset with a producer snapshot and a row in the [segment list](super), so that the log's
//! state can be rebuilt from there.
//!
//! Three events need a point to begin at:
//!
//! - Recovery after a kill begins at the newest point.
//! - A truncation begins at the newest point below the high watermark, or at a later point.
//! - Recovery after a power failure begins at a point below the stored recovery point, whose files Linux has
//!   written to the disk.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_base::types::Moment;

/// A log is synced when a point is this old. By then Linux has written the point's files and most of the
/// records before the point, so the sync is cheap.
const SYNC_AFTER: Duration = Duration::from_secs(60);
/// The largest number of points that are kept for truncations. A limit is needed because the high watermark
/// may stand still while a log grows.
const UNCOMMITTED_MAX: usize = 128;

/// The offsets of the points that have a snapshot.
#[derive(Debug, Default)]
pub(super) struct KeptPoints {
    offsets: BTreeSet<i64>,
    /// The point for which the log is synced next.
    waiting: Option<Waiting>,
    /// The last two points for which the log was synced. Both stay, because the checkpoint file may not have
    /// the recovery point of the newer sync yet.
    synced: [Option<i64>; 2],
}

#[derive(Debug, Clone, Copy)]
struct Waiting {
    offset: i64,
    since: Moment,
}

impl KeptPoints {
    /// Creates the points of a log that was just opened or truncated, and has snapshots at `offsets`.
    pub fn new(offsets: BTreeSet<i64>, recovery_point: i64, now: Moment) -> Self {
        let synced = offsets.range(..=recovery_point).next_back().copied();
        let unsynced = offsets.last().filter(|newest| **newest > recovery_point);
        let waiting = unsynced.map(|&offset| Waiting { offset, since: now });
        Self { offsets, waiting, synced: [None, synced] }
    }

    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.offsets.contains(&offset)
    }

    pub fn add(&mut self, offset: i64, now: Moment) {
        self.offsets.insert(offset);
        self.waiting.get_or_insert(Waiting { offset, since: now });
    }

    /// Removes and returns the points that are no longer needed in a log whose first segment begins at
    /// `first`.
    pub fn take_outdated(&mut self, first: i64, high_watermark: i64) -> Vec<i64> {
        let committed = self.offsets.range(..=high_watermark).next_back().copied().unwrap_or_default();
        let mut needed: BTreeSet<i64> =
            self.offsets.range(committed..).take(UNCOMMITTED_MAX).copied().collect();
        needed.extend(self.offsets.last());
        needed.extend(self.waiting.map(|waiting| waiting.offset));
        needed.extend(self.synced.iter().flatten());

        let (kept, outdated) = self.offsets.iter().partition(|at| **at >= first && needed.contains(at));
        self.offsets = kept;
        outdated.into_iter().collect()
    }

    /// Returns the offset up to which the log must be synced now, or `None` if no point has waited long
    /// enough.
    pub fn take_due_sync(&mut self, now: Moment) -> Option<i64> {
        let due = self.waiting.take_if(|waiting| now >= waiting.since + SYNC_AFTER)?;
        let [_, last] = self.synced;
        self.synced = [last, Some(due.offset)];

        // Linux may not have written the files of the newest point yet, so it counts only after its own wait.
        let newest = *self.offsets.last()?;
        self.waiting = (newest > due.offset).then_some(Waiting { offset: newest, since: now });
        Some(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_log_keeps_few_points_and_one_that_a_power_failure_leaves() {
        let mut points = KeptPoints::default();
        let mut syncs = 0;
        for second in 1..600 {
            let now = Moment::from_secs(second);
            let end = second as i64 * 100;
            points.add(end, now);
            points.take_outdated(0, end - 50);
            syncs += points.take_due_sync(now).iter().count();

            assert!(points.len() <= 5, "{points:?}");
            assert!(points.contains(end) && (second == 1 || points.contains(end - 100)));
            assert!(second <= 60 || points.offsets.range(end - 12_200..=end - 6_000).next().is_some());
        }
        assert_eq!(syncs, 9);
    }

    #[test]
    fn last_point_of_a_burst_stays_until_a_later_one_is_synced() {
        let mut points = KeptPoints::default();
        (1..=100).for_each(|end| points.add(end, Moment::BOOT));
        assert_eq!(
            [1, 2, 3].map(|times| points.take_due_sync(Moment::after_boot(SYNC_AFTER * times))),
            [Some(100), Some(100), None]
        );

        points.add(101, Moment::after_boot(SYNC_AFTER * 4));
        points.take_outdated(0, 101);
        assert!(points.contains(100));
    }

    #[test]
    fn points_are_limited_while_the_high_watermark_stands_still() {
        let mut points = KeptPoints::default();
        for end in 1..1000 {
            points.add(end, Moment::BOOT);
            points.take_outdated(0, 1);
        }
        assert_eq!(points.len(), UNCOMMITTED_MAX + 1);
        assert!(points.contains(1) && points.contains(999));
    }
}

//! Merges the records of all partitions into one page, in the order of time. It is pure: the caller reads the
//! windows that it asks for.
//!
//! A partition keeps its own order, so that an offset for each says where the next page begins. So a record
//! counts as at least as new as those before it in its partition. To go back in time, timestamps and offsets
//! are negated, and everything else stays the same.

use std::collections::BTreeMap;
use std::ops::Range;

use ketcd_base::types::Millis;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i64)]
pub enum Direction {
    Newer = 1,
    Older = -1,
}

/// The place of a record on the way: time, partition and offset, each multiplied by the direction.
pub type Rank = (Millis, i64, i64);

/// How far a partition has been read. Offsets lie between records, as a consumer's position does.
#[derive(Debug, Clone)]
struct Cursor {
    first: i64,
    next: i64,
    limit: i64,
    /// The greatest time of a rank in the earlier windows, and in all.
    passed: Millis,
    seen: Millis,
    /// The greatest timestamp in the current window.
    newest: Millis,
    /// The nearest record that had no room, as in a rank.
    left_out: Option<i64>,
}

#[derive(Debug)]
pub struct Page<T> {
    direction: Direction,
    /// The most records and bytes. A single record may be larger.
    room: (usize, usize),
    cursors: BTreeMap<i32, Cursor>,
    kept: BTreeMap<Rank, (T, usize)>,
    bytes: usize,
    /// The least rank that had no room.
    cutoff: Option<Rank>,
}

impl<T> Page<T> {
    /// `ways` has for each partition the offset to begin at, and the offset to stop at.
    pub fn new(direction: Direction, ways: BTreeMap<i32, (i64, i64)>, room: (usize, usize)) -> Self {
        let never = Millis::MIN;
        let cursor = |(first, limit)| Cursor {
            first,
            next: first,
            limit,
            passed: never,
            seen: never,
            newest: never,
            left_out: None,
        };
        let cursors = ways.into_iter().map(|(partition, way)| (partition, cursor(way))).collect();
        Self { direction, room, cursors, kept: BTreeMap::new(), bytes: 0, cutoff: None }
    }

    /// The next offsets, at most `width`, of each partition that may still have a record for this page.
    pub fn windows(&self, width: i64) -> BTreeMap<i32, Range<i64>> {
        let open = self.frontiers().filter(|(.., rank)| self.cutoff.is_none_or(|cutoff| *rank < cutoff));
        let window = |&Cursor { next, limit, .. }: &Cursor| match self.direction {
            Direction::Newer => next..limit.min(next.saturating_add(width)),
            Direction::Older => limit.max(next - width)..next,
        };
        open.map(|(partition, cursor, _)| (partition, window(cursor))).collect()
    }

    /// The partitions with unread records, and the least rank that those can have.
    fn frontiers(&self) -> impl Iterator<Item = (i32, &Cursor, Rank)> {
        let sign = self.direction as i64;
        self.cursors.iter().filter(|(_, it)| it.next != it.limit).map(move |(partition, cursor)| {
            let offset = if self.direction == Direction::Newer { cursor.next } else { 1 - cursor.next };
            (*partition, cursor, (cursor.seen, sign * i64::from(*partition), offset))
        })
    }

    /// Notes a record of a window, in the order of its offsets. Returns its rank, unless it is certain to
    /// have no room.
    pub fn rank(&mut self, partition: i32, offset: i64, timestamp: Millis) -> Option<Rank> {
        let sign = self.direction as i64;
        let cursor = self.cursors.get_mut(&partition)?;
        cursor.newest = cursor.newest.max(timestamp);
        let time = cursor.passed.max(cursor.newest.saturating_mul(sign));
        cursor.seen = cursor.seen.max(time);
        let rank = (time, sign * i64::from(partition), sign * offset);
        self.admits(rank).then_some(rank)
    }

    /// Leaves out a record that comes after one for which there was no room.
    fn admits(&mut self, rank: Rank) -> bool {
        let is_cut_off = self.cutoff.is_some_and(|cutoff| rank > cutoff);
        if is_cut_off {
            self.leave_out(rank);
        }
        !is_cut_off
    }

    /// Other records may have been inserted since this one got its rank.
    pub fn insert(&mut self, rank: Rank, record: T, bytes: usize) {
        if !self.admits(rank) {
            return;
        }
        self.kept.insert(rank, (record, bytes));
        self.bytes += bytes;
        while self.kept.len() > self.room.0.max(1) || self.bytes > self.room.1 && self.kept.len() > 1 {
            let Some((last, (_, bytes))) = self.kept.pop_last() else { break };
            self.bytes -= bytes;
            self.cutoff = Some(last);
            self.leave_out(last);
        }
    }

    fn leave_out(&mut self, rank: Rank) {
        let (_, partition, offset) = rank;
        let partition = i32::try_from(partition.abs()).unwrap_or(i32::MAX);
        if let Some(cursor) = self.cursors.get_mut(&partition) {
            cursor.left_out = Some(cursor.left_out.map_or(offset, |other| other.min(offset)));
        }
    }

    /// Notes that all records of a partition between these offsets were seen.
    pub fn pass(&mut self, partition: i32, window: Range<i64>) {
        if let Some(cursor) = self.cursors.get_mut(&partition) {
            cursor.next =
                if self.direction == Direction::Newer { window.end.min(cursor.limit) } else { window.start };
            cursor.passed = cursor.seen;
            cursor.newest = Millis::MIN;
        }
    }

    /// Continues without a partition. The next page begins where this one did.
    pub fn give_up(&mut self, partition: i32) {
        self.kept.retain(|(_, of, _), _| of.abs() != i64::from(partition));
        self.bytes = self.kept.values().map(|(_, bytes)| bytes).sum();
        if let Some(cursor) = self.cursors.get_mut(&partition) {
            cursor.next = cursor.first;
            cursor.limit = cursor.first;
            cursor.left_out = None;
        }
    }

    /// The records before which no unread one can come.
    pub fn finish(mut self) -> Finished<T> {
        if let Some(frontier) = self.frontiers().map(|(.., rank)| rank).min() {
            self.kept.split_off(&frontier).into_keys().for_each(|rank| self.leave_out(rank));
        }
        let mut finished = Finished {
            records: self.kept.into_values().map(|(record, _)| record).collect(),
            next: BTreeMap::new(),
            searched: 0,
            left: 0,
        };
        if self.direction == Direction::Older {
            finished.records.reverse();
        }
        for (partition, cursor) in self.cursors {
            let before = |offset: i64| if self.direction == Direction::Newer { offset } else { 1 - offset };
            let next = cursor.left_out.map_or(cursor.next, before);
            finished.searched += next.abs_diff(cursor.first);
            finished.left += next.abs_diff(cursor.limit);
            finished.next.insert(partition, next);
        }
        finished
    }
}

#[derive(Debug)]
pub struct Finished<T> {
    /// The oldest first.
    pub records: Vec<T>,
    /// Where the next page in the same direction begins.
    pub next: BTreeMap<i32, i64>,
    /// The numbers of offsets before and after that.
    pub searched: u64,
    pub left: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All pages, with the records whose timestamps are `wanted`. Each page may read `steps` windows.
    fn pages(
        log: &[Vec<Millis>],
        direction: Direction,
        steps: usize,
        wanted: fn(Millis) -> bool,
    ) -> Vec<Vec<Millis>> {
        let ends = (0..).zip(log).map(|(partition, times)| (partition, times.len() as i64));
        let way = |end| if direction == Direction::Newer { (0, end) } else { (end, 0) };
        let mut ways: BTreeMap<i32, _> = ends.map(|(partition, end)| (partition, way(end))).collect();
        let mut pages = Vec::new();
        while ways.values().any(|(first, limit)| first != limit) {
            let mut page = Page::new(direction, ways.clone(), (4, usize::MAX));
            for _ in 0..steps {
                for (partition, window) in page.windows(3) {
                    for offset in window.clone() {
                        let time = log[partition as usize][offset as usize];
                        if let Some(rank) = page.rank(partition, offset, time)
                            && wanted(time)
                        {
                            page.insert(rank, time, 1);
                        }
                    }
                    page.pass(partition, window);
                }
            }
            let finished = page.finish();
            assert!(finished.searched > 0);
            finished.next.iter().for_each(|(partition, next)| ways.get_mut(partition).unwrap().0 = *next);
            pages.push(finished.records);
        }
        if direction == Direction::Older {
            pages.reverse();
        }
        pages
    }

    #[test]
    fn pages_have_each_record_once_and_in_the_order_of_time() {
        let log = [(0..20).map(|n| n * 3).collect(), vec![], vec![7; 9], vec![1, 2, 100, 101]];
        for wanted in [|_| true, |time| time % 2 == 0] as [fn(Millis) -> bool; 2] {
            let mut all: Vec<_> = log.concat().into_iter().filter(|time| wanted(*time)).collect();
            all.sort_unstable();
            for (direction, steps) in
                [Direction::Newer, Direction::Older].into_iter().flat_map(|it| [(it, 1), (it, 9)])
            {
                assert_eq!(pages(&log, direction, steps, wanted).concat(), all, "{direction:?}, {steps}");
            }
        }
        assert!(pages(&log, Direction::Older, 9, |_| true).iter().skip(1).all(|page| page.len() == 4));
    }

    #[test]
    fn partition_whose_timestamps_go_back_keeps_its_order_and_loses_no_record() {
        let log = [vec![10, 90, 30, 20, 80, 40, 50, 70, 60], (1..30).map(|n| n * 10 + 1).collect()];
        for direction in [Direction::Newer, Direction::Older] {
            let all = pages(&log, direction, 2, |_| true).concat();
            let (first, second): (Vec<_>, Vec<_>) = all.into_iter().partition(|time| time % 10 == 0);
            assert_eq!([first, second], log);
        }
    }
}

//! How far the copy of one partition is. It does no I/O.
//!
//! The next fetch overlaps with the Produce request for the last one, so the cursor has two ends: the end of
//! the batches that were fetched, and the end that the mirror has acknowledged.

use bytes::Bytes;
use ketcd_base::types::Millis;

use crate::batches::{Abandoned, Chunk, Position};
use crate::verdict::Extent;

/// All partitions that are still behind after this many responses with their batches take equal turns.
const TURNS_BEHIND_MAX: u8 = 8;

#[derive(Debug, Clone)]
pub struct Cursor {
    /// Where the copy goes on after the batches that were fetched.
    position: Position,
    /// The end that the mirror has acknowledged. It is at most `position.end`.
    acknowledged: i64,
    mirror_start: i64,
    source_start: i64,
    source_end: i64,
    /// The mirror has all records that the source had at this time.
    synced_ms: Millis,
    /// A time, and the end that the source had then. `synced_ms` moves there when the mirror reaches that
    /// end.
    goal: Option<(Millis, i64)>,
    /// Whether the mirror has a record whose tombstone or marker it could miss.
    has_records: bool,
    /// Whether the mirror must move its log start before it takes more batches. A later marker may commit a
    /// transaction that has stayed open, and no consumer may get the records that were given up.
    awaits_start: bool,
    /// How many responses with batches have left the partition behind since it was last at the source's end.
    turns_behind: u8,
}

/// What the source has answered for the partition.
#[derive(Debug)]
pub struct Response {
    /// When the request was sent.
    pub asked_ms: Millis,
    pub records: Bytes,
    pub log_start: i64,
    pub high_watermark: i64,
}

impl Cursor {
    /// Begins at the end of a mirror whose mark has the time `synced_ms`. The transactions that are
    /// `abandoned` get their markers before the first batch.
    pub fn new(mirror: Extent, source: Extent, synced_ms: Millis, abandoned: Vec<Abandoned>) -> Self {
        // The mirror follows the source's log start, so it keeps none of the records before that.
        let keeps_records = mirror.start.max(source.start) < mirror.end;
        let awaits_marker = mirror.has_open_transaction() && source.start <= mirror.end;
        Self {
            position: Position::new(mirror.end, mirror.end.max(source.start), abandoned),
            acknowledged: mirror.end,
            mirror_start: mirror.start,
            source_start: source.start,
            source_end: source.end,
            synced_ms,
            goal: None,
            has_records: keeps_records || awaits_marker,
            awaits_start: false,
            turns_behind: u8::from(mirror.end < source.end),
        }
    }

    /// Returns what to append for a response. `tombstone_retention_ms` is set if the source compacts the
    /// topic, and `now_ms` is the time at which the response arrived.
    pub fn fetched(
        &mut self,
        response: &Response,
        tombstone_retention_ms: Option<i64>,
        now_ms: Millis,
    ) -> Chunk {
        self.source_start = self.source_start.max(response.log_start);
        self.source_end = self.source_end.max(response.high_watermark);
        self.goal.get_or_insert((response.asked_ms, response.high_watermark));

        let is_late = tombstone_retention_ms.is_some_and(|kept_ms| now_ms - self.synced_ms > kept_ms);
        self.awaits_start &= self.acknowledged < self.position.end || self.starts_too_early();
        let records = if self.awaits_start { &Bytes::new() } else { &response.records };
        let mut chunk = Chunk::of(records, &self.position, is_late && self.has_records);
        self.awaits_start |= chunk.keeps_transaction;
        if !self.has_records {
            // The copy begins only now.
            self.synced_ms = self.synced_ms.max(response.asked_ms);
            self.has_records = chunk.end > self.position.next;
        }
        if self.position.next == response.high_watermark {
            // The source has deleted all of its records, so no batch shows where the mirror must continue.
            chunk.reach_empty_source(self.position.next);
        }

        self.position = chunk.position_after(&self.position);
        if self.position.next >= response.high_watermark {
            self.turns_behind = 0;
        } else if !chunk.batches.is_empty() {
            self.turns_behind = TURNS_BEHIND_MAX.min(self.turns_behind + 1);
        }
        self.reach_goal();
        chunk
    }

    /// Notes that the mirror has all batches before `end`, and that its log begins at `log_start`.
    pub fn acknowledge(&mut self, end: i64, log_start: i64) {
        self.acknowledged = end;
        self.mirror_start = log_start;
        self.reach_goal();
    }

    fn reach_goal(&mut self) {
        if let Some((at_ms, _)) = self.goal.take_if(|(_, end)| *end <= self.acknowledged) {
            self.synced_ms = self.synced_ms.max(at_ms);
        }
    }

    pub fn fetch_offset(&self) -> i64 {
        self.position.look_ahead.map_or(self.position.next, |look_ahead| look_ahead.next)
    }

    pub fn has_more_to_fetch(&self) -> bool {
        self.fetch_offset() < self.source_end
    }

    /// Partitions with a lower number come first in a fetch. So a backlog does not delay the partitions that
    /// are in sync, and a short burst does not make a partition wait for the backlog.
    pub const fn turns_behind(&self) -> u8 {
        self.turns_behind
    }

    /// The high watermark of the mirror.
    pub const fn mirror_end(&self) -> i64 {
        self.acknowledged
    }

    pub const fn source_start(&self) -> i64 {
        self.source_start
    }

    /// Whether the mirror still has records that the source has deleted.
    pub fn starts_too_early(&self) -> bool {
        self.mirror_start < self.source_start.min(self.acknowledged)
    }

    /// The number of offsets that the mirror has yet to acknowledge.
    pub fn lag(&self) -> i64 {
        (self.source_end - self.acknowledged.max(self.source_start)).max(0)
    }

    pub const fn synced_ms(&self) -> Millis {
        self.synced_ms
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::batches::tests::{abandoned, batch, transactional};

    const RETENTION_MS: i64 = 1000;

    fn cursor(mirror: Range<i64>, source: Range<i64>) -> Cursor {
        let extent =
            |offsets: Range<i64>| Extent { start: offsets.start, stable: offsets.end, end: offsets.end };
        Cursor::new(extent(mirror), extent(source), 0, Vec::new())
    }

    fn fetch(cursor: &mut Cursor, at_ms: Millis, offsets: Range<i64>, source: Range<i64>) -> Chunk {
        let records = if offsets.is_empty() { Bytes::new() } else { batch(offsets, -1).into() };
        let response =
            Response { asked_ms: at_ms, records, log_start: source.start, high_watermark: source.end };
        cursor.fetched(&response, Some(RETENTION_MS), at_ms)
    }

    #[test]
    fn mirror_is_synced_as_of_a_fetch_when_it_has_acknowledged_the_end_of_that_time() {
        let mut cursor = cursor(0..5, 0..20);
        fetch(&mut cursor, 100, 5..10, 0..20);
        cursor.acknowledge(10, 0);
        fetch(&mut cursor, 200, 10..20, 0..30);
        assert_eq!((cursor.synced_ms(), cursor.lag()), (0, 20));

        cursor.acknowledge(20, 0);
        assert_eq!((cursor.synced_ms(), cursor.lag()), (100, 10));
    }

    #[test]
    fn gap_stops_only_a_mirror_with_records_that_was_behind_for_too_long() {
        let stops =
            |mirror: Range<i64>, at_ms| fetch(&mut cursor(mirror, 0..20), at_ms, 8..10, 0..20).stop.is_some();
        assert!(!stops(0..5, RETENTION_MS));
        assert!(stops(0..5, RETENTION_MS + 1));
        assert!(!stops(0..0, RETENTION_MS + 1));
    }

    #[test]
    fn first_copy_has_the_retention_of_tombstones_from_its_first_batch_on() {
        let mut cursor = cursor(0..0, 0..20);
        fetch(&mut cursor, 5000, 2..4, 0..20);
        assert_eq!(fetch(&mut cursor, 5000 + RETENTION_MS, 6..8, 0..20).stop, None);
        assert!(fetch(&mut cursor, 5001 + RETENTION_MS, 10..12, 0..20).stop.is_some());
    }

    #[test]
    fn mirror_of_an_emptied_partition_gets_its_offsets_and_then_its_log_start() {
        let mut cursor = cursor(0..0, 70..70);
        assert_eq!(fetch(&mut cursor, 0, 0..0, 70..70).end, 70);
        cursor.acknowledge(70, 0);
        assert!(cursor.starts_too_early());
        cursor.acknowledge(70, 70);
        assert!(!cursor.starts_too_early());
    }

    #[test]
    fn only_batches_that_leave_a_partition_behind_move_it_back_in_the_fetch() {
        let mut cursor = cursor(0..5, 0..5);
        let mut turns_after = |offsets, end| {
            fetch(&mut cursor, 0, offsets, 0..end);
            cursor.turns_behind()
        };
        let turns = [turns_after(0..0, 9), turns_after(5..6, 9), turns_after(6..7, 9), turns_after(7..9, 9)];
        assert_eq!(turns, [0, 1, 2, 0]);
    }

    #[test]
    fn transaction_that_stays_open_gets_no_batch_until_its_earlier_records_are_given_up() {
        let mirror = Extent { start: 0, stable: 3, end: 5 };
        let mut cursor = Cursor::new(mirror, Extent { start: 5, stable: 9, end: 9 }, 0, vec![abandoned(7)]);
        for _ in 0..2 {
            assert_eq!(fetch(&mut cursor, 0, 5..9, 5..9).end, 5);
        }
        cursor.acknowledge(5, 5);
        assert_eq!(fetch(&mut cursor, 0, 5..9, 5..9).end, 9);
    }

    #[test]
    fn copy_looks_ahead_until_it_knows_which_transaction_a_small_gap_may_have_ended() {
        let mirror = Extent { start: 0, stable: 3, end: 5 };
        let source = Extent { start: 6, stable: 40, end: 40 };
        let mut cursor = Cursor::new(mirror, source, 0, vec![abandoned(7), abandoned(8)]);
        let mut fetch = |offsets, producer| {
            let records = transactional(offsets, producer);
            let response = Response { asked_ms: 0, records, log_start: 6, high_watermark: 40 };
            let chunk = cursor.fetched(&response, None, 0);
            (chunk.end, chunk.stop, cursor.fetch_offset())
        };

        assert_eq!(fetch(6..10, 9), (5, None, 10));
        assert_eq!(fetch(10..20, 9), (5, None, 20));
        assert_eq!(fetch(20..21, 8), (5, None, 6));
        assert_eq!(fetch(6..10, 9), (6, None, 6), "the gap has the marker of producer 7");
    }

    #[test]
    fn response_without_room_for_the_partition_fills_no_gap() {
        let mut cursor = cursor(0..0, 70..80);
        assert!(fetch(&mut cursor, 0, 0..0, 70..80).batches.is_empty());
        assert_eq!(cursor.fetch_offset(), 70);
    }
}

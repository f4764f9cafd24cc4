//! How far the copy of one partition is. It does no I/O.
//!
//! The next fetch overlaps with the Produce request for the last one, so the cursor has two ends: the end of
//! the batches that were fetched, and the end that the mirror has acknowledged.

use bytes::Bytes;
use ketcd_base::types::Millis;

use crate::batches::{Chunk, Position};
use crate::verdict::Extent;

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
    /// Begins at the end of a mirror whose mark has the time `synced_ms`.
    pub fn new(mirror: Extent, source: Extent, synced_ms: Millis) -> Self {
        // The mirror follows the source's log start, so it keeps none of the records before that.
        let keeps_records = mirror.start.max(source.start) < mirror.end;
        Self {
            position: Position { end: mirror.end, next: mirror.end.max(source.start) },
            acknowledged: mirror.end,
            mirror_start: mirror.start,
            source_start: source.start,
            source_end: source.end,
            synced_ms,
            goal: None,
            has_records: keeps_records || mirror.has_open_transaction(),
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
        let mut chunk = Chunk::of(&response.records, self.position, is_late && self.has_records);
        if !self.has_records {
            // The copy begins only now.
            self.synced_ms = self.synced_ms.max(response.asked_ms);
            self.has_records = chunk.end > self.position.next;
        }
        if self.position.next == response.high_watermark {
            // The source has deleted all of its records, so no batch shows where the mirror must continue.
            chunk.fill_to(self.position.next);
        }

        self.position = Position { end: chunk.end, next: self.position.next.max(chunk.end) };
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

    pub const fn fetch_offset(&self) -> i64 {
        self.position.next
    }

    pub const fn has_more_to_fetch(&self) -> bool {
        self.position.next < self.source_end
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
    use crate::batches::tests::batch;

    const RETENTION_MS: i64 = 1000;

    fn cursor(mirror: Range<i64>, source: Range<i64>) -> Cursor {
        let extent =
            |offsets: Range<i64>| Extent { start: offsets.start, stable: offsets.end, end: offsets.end };
        Cursor::new(extent(mirror), extent(source), 0)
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
    fn response_without_room_for_the_partition_fills_no_gap() {
        let mut cursor = cursor(0..0, 70..80);
        assert!(fetch(&mut cursor, 0, 0..0, 70..80).batches.is_empty());
        assert_eq!(cursor.fetch_offset(), 70);
    }
}

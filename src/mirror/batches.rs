//! Turns the batches that a fetch has returned into the batches that a mirror appends. It does no I/O.
//!
//! For example, the mirror ends at offset 10, and the source returns the batches 10 to 12 and 20 to 24,
//! because compaction has removed the offsets between them. The mirror gets three batches: 10 to 12, an empty
//! batch for 13 to 19, and 20 to 24. The empty batch lets the mirror's leader insist on contiguous offsets,
//! so a batch that went missing on its way can never pass for a gap of compaction.
//!
//! If the source has deleted the records after the mirror's end, the markers of the mirror's open
//! transactions may be among them. That gap then begins with markers that abort these transactions (rule M9).
//! The source has deleted their records too, so nothing is lost by that. If such a transaction goes on after
//! the gap, the mirror takes its later records for a new transaction, which the source's marker ends.
//!
//! A gap may have fewer offsets than there are open transactions. It cannot have had the markers of all of
//! them then, so the copy looks ahead in the source until enough of their producers have appeared. Their
//! transactions stay open, and the mirror moves its log start past their first records before it takes any
//! later batch.

use bytes::Bytes;
use ketcd_base::types::mirror::{MIRRORED_PRODUCER_BIT, Stop, StopCause};
use ketcd_base::types::{Millis, Producer};
use ketcd_log::format::empty::empty_batches;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::legacy::{Message, Prefix};
use ketcd_protocol::records::marker::EndMarker;

/// The mirror's leader replaces the leader epoch of each batch.
const NO_EPOCH: i32 = -1;

/// Where the copy of a partition goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The end of the mirror's log.
    pub end: i64,
    /// The offset to fetch. It is above `end` only if the source has deleted the records between the two.
    pub next: i64,
    /// The transactions that are open in the mirror, if the source has deleted all records before `end`.
    pub abandoned: Vec<Abandoned>,
    pub look_ahead: Option<LookAhead>,
}

/// How far the copy has looked for the producers of abandoned transactions, without copying anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LookAhead {
    /// The first offset of the source's batch after the gap.
    gap_end: i64,
    /// The offset to fetch.
    pub next: i64,
}

impl Position {
    /// Begins at the `end` of a mirror, or at the `next` offset that the source has.
    pub const fn new(end: i64, next: i64, abandoned: Vec<Abandoned>) -> Self {
        Self { end, next, abandoned, look_ahead: None }
    }
}

/// A transaction that is open in a mirror, and whose records the source has deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Abandoned {
    pub producer: Producer,
    pub coordinator_epoch: i32,
    /// The timestamp of its last record. Its marker gets no later one, which would be found by a search for
    /// the records after it.
    pub timestamp: Millis,
    /// Whether its producer has appeared after the gap, so that the source has a marker for it.
    pub goes_on: bool,
}

impl Abandoned {
    fn abort_at(self, base_offset: i64) -> Vec<u8> {
        let marker = EndMarker { commits: false, coordinator_epoch: self.coordinator_epoch };
        // The checksum does not cover the base offset, which is the first field.
        let batch = marker.batch(self.producer, self.timestamp);
        [&base_offset.to_be_bytes(), batch.get(size_of::<i64>()..).unwrap_or_default()].concat()
    }
}

/// Why the copy stops, and the offset of the source that belongs to that cause.
type Obstacle = (StopCause, i64);

/// Contiguous batches that begin at the end of a mirror.
#[derive(Debug, Default)]
pub struct Chunk {
    pub batches: Vec<u8>,
    /// The end of the mirror after these batches.
    pub end: i64,
    /// The number of records, without the markers of transactions.
    pub records: u64,
    /// Why the next batch of the source must not be copied.
    pub stop: Option<Stop>,
    /// Whether an abandoned transaction stays open. The chunk then ends before the source's next batch.
    pub keeps_transaction: bool,
    /// The transactions that the next gap must abort.
    abandoned: Vec<Abandoned>,
    look_ahead: Option<LookAhead>,
}

impl Chunk {
    /// Takes the whole batches in `fetched`. `may_miss_tombstones` says that the mirror has been behind for
    /// longer than the source keeps tombstones and markers, so any sign of compaction stops the copy.
    pub fn of(fetched: &Bytes, from: &Position, may_miss_tombstones: bool) -> Self {
        let batches = Vec::with_capacity(fetched.len());
        let mut chunk = Self { batches, end: from.end, abandoned: from.abandoned.clone(), ..Self::default() };
        if let Some(look_ahead) = from.look_ahead {
            chunk.look_ahead_in(fetched, look_ahead);
            return chunk;
        }

        let mut rest = fetched.clone();
        loop {
            let next = chunk.end.max(from.next);
            let added = match take_batch(&mut rest) {
                Ok(None) => return chunk,
                Ok(Some((header, _))) if may_miss_tombstones && shows_compaction(&header, next) => {
                    Err((StopCause::TombstonesMayBeLost, next))
                }
                Ok(Some((header, _))) if chunk.lacks_room_before(&header) => {
                    chunk.look_ahead_in(fetched, LookAhead { gap_end: header.base_offset, next });
                    if chunk.look_ahead.is_none() {
                        chunk.keep_continued(header.base_offset);
                    }
                    return chunk;
                }
                Ok(Some((header, batch))) => {
                    chunk.abort_abandoned();
                    chunk.add(header, &batch)
                }
                Err(Unreadable) => Err((StopCause::Unreadable, next)),
            };

            if let Err((cause, source_offset)) = added {
                chunk.stop = Some(Stop { cause, mirror_end: chunk.end, source_offset });
                return chunk;
            }
        }
    }

    /// Covers the offsets up to `end`, where the source's log begins and ends. Without room for all markers,
    /// it waits: the source still has open transactions then, whose markers will come.
    pub fn reach_empty_source(&mut self, end: i64) {
        if self.abandoned.len() <= self.room_before(end) {
            self.abort_abandoned();
            self.fill_to(end);
        }
    }

    /// Returns where the copy goes on after this chunk, which has begun at `from`.
    pub fn position_after(&self, from: &Position) -> Position {
        let position = Position::new(self.end, from.next.max(self.end), self.abandoned.clone());
        Position { look_ahead: self.look_ahead, ..position }
    }

    fn room_before(&self, offset: i64) -> usize {
        usize::try_from(offset - self.end).unwrap_or(0)
    }

    /// Whether the gap before this batch of the source is too small to abort all abandoned transactions.
    fn lacks_room_before(&self, next: &BatchHeader) -> bool {
        self.abandoned.len() > self.room_before(next.base_offset)
    }

    /// Notes the abandoned transactions that go on in `fetched`. The copy looks further ahead while the gap
    /// has no room for the markers of all others.
    fn look_ahead_in(&mut self, fetched: &Bytes, mut look_ahead: LookAhead) {
        let mut rest = fetched.clone();
        let mut taken = take_batch(&mut rest);
        while let Ok(Some((header, _))) = taken {
            look_ahead.next = look_ahead.next.max(header.next_offset());
            for transaction in &mut self.abandoned {
                let is_its_batch = transaction.producer.id.get() == mirrored(header).producer_id;
                transaction.goes_on |= is_its_batch && header.is_transactional();
            }
            taken = take_batch(&mut rest);
        }

        // Without a gap, no marker can be lost.
        let room = self.room_before(look_ahead.gap_end);
        if room > 0 && self.abandoned.iter().filter(|it| !it.goes_on).count() > room {
            self.look_ahead = Some(look_ahead);
            let source_offset = look_ahead.next;
            let stop = Stop { cause: StopCause::Unreadable, mirror_end: self.end, source_offset };
            self.stop = taken.is_err().then_some(stop);
        }
    }

    /// Fills the gap before `offset` with markers, and leaves open the transactions that the source will end.
    fn keep_continued(&mut self, offset: i64) {
        self.abandoned.sort_by_key(|transaction| transaction.goes_on);
        self.abandoned.truncate(self.room_before(offset));
        self.abort_abandoned();
        self.keeps_transaction = true;
    }

    fn abort_abandoned(&mut self) {
        for transaction in std::mem::take(&mut self.abandoned) {
            self.batches.extend(transaction.abort_at(self.end));
            self.end += 1;
        }
    }

    /// Covers the offsets from the end of this chunk up to `offset` with empty batches.
    fn fill_to(&mut self, offset: i64) {
        for batch in empty_batches(self.end..offset, NO_EPOCH) {
            self.batches.extend_from_slice(&batch);
        }
        self.end = self.end.max(offset);
    }

    fn add(&mut self, header: BatchHeader, batch: &[u8]) -> Result<(), Obstacle> {
        if header.may_stand_for_lost_offsets() {
            // Such a batch only covers offsets, so it may begin before the end of the mirror.
            self.fill_to(header.next_offset());
            return Ok(());
        }
        if header.base_offset < self.end {
            return Err((StopCause::Diverged, header.base_offset));
        }

        self.fill_to(header.base_offset);
        self.batches.extend_from_slice(&mirrored(header).to_bytes());
        self.batches.extend_from_slice(batch.get(BATCH_HEADER_BYTES..).unwrap_or_default());
        self.end = header.next_offset();
        if !header.is_control() {
            self.records += u64::from(header.record_count.unsigned_abs());
        }
        Ok(())
    }
}

/// A batch has a wrong checksum, or an unknown format.
#[derive(Debug)]
pub struct Unreadable;

/// Returns the header of the first batch in `fetched`, or `None` without a whole batch.
pub fn first_header(fetched: &Bytes) -> Result<Option<BatchHeader>, Unreadable> {
    Ok(take_batch(&mut fetched.clone())?.map(|(header, _)| header))
}

/// Returns the header that a batch of the source has in a mirror.
pub fn mirrored(mut header: BatchHeader) -> BatchHeader {
    if header.has_producer_id() {
        header.set_producer_id(header.producer_id | MIRRORED_PRODUCER_BIT);
    }
    header
}

/// Removes the first batch from `rest`, and checks its checksum. A message of the formats 0 and 1 becomes a
/// batch. Returns `None` if the batch is not whole, because a broker may cut its response anywhere.
fn take_batch(rest: &mut Bytes) -> Result<Option<(BatchHeader, Bytes)>, Unreadable> {
    if rest.len() < Prefix::BYTES {
        return Ok(None);
    }
    let prefix = Prefix::parse(rest).ok_or(Unreadable)?;
    if rest.len() < prefix.size_bytes {
        return Ok(None);
    }

    let mut batch = rest.split_to(prefix.size_bytes);
    if prefix.is_legacy() {
        batch = Message::parse(&batch).and_then(|old| old.to_batch(NO_EPOCH)).map_err(|_| Unreadable)?;
    }
    let header = BatchHeader::parse(&batch).map_err(|_| Unreadable)?;
    header.verify_crc(&batch).map_err(|_| Unreadable)?;
    Ok(Some((header, batch)))
}

/// Whether compaction has removed records from this batch, or the batches from `expected` up to it.
fn shows_compaction(header: &BatchHeader, expected: i64) -> bool {
    header.base_offset > expected || !has_all_records(header)
}

/// Whether the batch has a record for each of its offsets.
pub const fn has_all_records(header: &BatchHeader) -> bool {
    header.record_count - 1 == header.last_offset_delta
}

#[cfg(test)]
pub mod tests {
    use std::ops::Range;

    use ketcd_base::types::{ProducerEpoch, ProducerId};
    use ketcd_protocol::records::batch::{ATTRIBUTE_TRANSACTIONAL, split};

    use super::*;

    /// A batch of `producer` with a record for each offset. Nothing here reads the records themselves.
    pub fn batch(offsets: Range<i64>, producer: i64) -> Vec<u8> {
        header(offsets, producer).write(b"records")
    }

    pub fn header(offsets: Range<i64>, producer_id: i64) -> BatchHeader {
        let record_count = (offsets.end - offsets.start) as i32;
        let last_offset_delta = record_count - 1;
        BatchHeader {
            base_offset: offsets.start,
            last_offset_delta,
            record_count,
            producer_id,
            ..BatchHeader::EMPTY
        }
    }

    fn chunk(fetched: &[Vec<u8>], end: i64, may_miss_tombstones: bool) -> Chunk {
        Chunk::of(&fetched.concat().into(), &Position::new(end, end, Vec::new()), may_miss_tombstones)
    }

    /// The offsets, the number of records and the producer of each batch, whose checksums must be right.
    fn contents(chunk: &Chunk) -> Vec<(Range<i64>, i32, i64)> {
        let describe = |(header, batch): (BatchHeader, Bytes)| {
            header.verify_crc(&batch).unwrap();
            (header.base_offset..header.next_offset(), header.record_count, header.producer_id)
        };
        split(&chunk.batches.clone().into()).map(Result::unwrap).map(describe).collect()
    }

    #[test]
    fn producer_ids_get_the_bit_once_and_gaps_get_empty_batches() {
        let mirrored = 7 | MIRRORED_PRODUCER_BIT;
        let chunk = chunk(&[batch(10..13, 7), batch(20..25, -1), batch(25..26, mirrored)], 10, false);
        let expected = [(10..13, 3, mirrored), (13..20, 0, -1), (20..25, 5, -1), (25..26, 1, mirrored)];
        assert_eq!(contents(&chunk), expected);
        assert_eq!((chunk.end, chunk.records, chunk.stop), (26, 9, None));
    }

    #[test]
    fn batch_that_the_broker_has_cut_is_left_for_the_next_fetch() {
        let second = batch(3..5, -1);
        for kept in 0..second.len() {
            let chunk = chunk(&[batch(0..3, -1), second[..kept].to_vec()], 0, false);
            assert_eq!((chunk.end, chunk.stop), (3, None), "{kept}");
        }
    }

    #[test]
    fn wrong_checksum_stops_the_copy_after_the_batches_before_it() {
        let mut damaged = batch(3..5, 7);
        *damaged.last_mut().unwrap() ^= 1;
        let chunk = chunk(&[batch(0..3, -1), damaged, batch(5..6, -1)], 0, false);
        assert_eq!(contents(&chunk), [(0..3, 3, -1)]);
        assert_eq!(chunk.stop, Some(Stop { cause: StopCause::Unreadable, mirror_end: 3, source_offset: 3 }));
    }

    #[test]
    fn batch_that_begins_before_the_end_of_the_mirror_is_a_divergence() {
        let stop = chunk(&[batch(8..12, -1)], 10, false).stop;
        assert_eq!(stop, Some(Stop { cause: StopCause::Diverged, mirror_end: 10, source_offset: 8 }));
    }

    #[test]
    fn log_start_within_a_batch_is_neither_a_divergence_nor_compaction() {
        let from = Position::new(0, 100, Vec::new());
        let chunk = Chunk::of(&batch(95..105, -1).into(), &from, true);
        assert_eq!(contents(&chunk), [(0..95, 0, -1), (95..105, 10, -1)]);
    }

    /// The producer id that `id` has in a mirror.
    const fn copied(id: i64) -> i64 {
        id | MIRRORED_PRODUCER_BIT
    }

    pub fn abandoned(id: i64) -> Abandoned {
        let producer = Producer { id: ProducerId(copied(id)), epoch: ProducerEpoch(0) };
        Abandoned { producer, coordinator_epoch: -1, timestamp: 0, goes_on: false }
    }

    pub fn transactional(offsets: Range<i64>, producer: i64) -> Bytes {
        BatchHeader { attributes: ATTRIBUTE_TRANSACTIONAL, ..header(offsets, producer) }
            .write(b"records")
            .into()
    }

    /// The mirror ends at 10, and has open transactions of the producers 7 and 8. The source begins at
    /// `next`, with a transactional batch of `producer` from `first` to 19.
    fn after_deletion(next: i64, first: i64, producer: i64) -> Chunk {
        let from = Position::new(10, next, vec![abandoned(7), abandoned(8)]);
        Chunk::of(&transactional(first..20, producer), &from, false)
    }

    #[test]
    fn gap_after_a_deletion_aborts_the_open_transactions() {
        let aborts = [(10..11, 1, copied(7)), (11..12, 1, copied(8))];
        let rest = [(12..15, 0, -1), (15..20, 5, copied(7))];
        assert_eq!(contents(&after_deletion(15, 15, 7)), [aborts.clone(), rest].concat());
        assert_eq!(contents(&after_deletion(15, 12, 9)), [&aborts[..], &[(12..20, 8, copied(9))]].concat());
    }

    #[test]
    fn gap_without_room_for_all_markers_keeps_only_transactions_that_the_source_will_end() {
        let outcome =
            |chunk: Chunk| (contents(&chunk), chunk.keeps_transaction, chunk.look_ahead.map(|it| it.next));
        assert_eq!(outcome(after_deletion(11, 11, 7)), (vec![(10..11, 1, copied(8))], true, None));
        assert_eq!(outcome(after_deletion(15, 10, 9)), (Vec::new(), true, None));
        assert_eq!(outcome(after_deletion(11, 11, 9)), (Vec::new(), false, Some(20)));
    }

    #[test]
    fn compaction_stops_a_mirror_that_may_have_missed_tombstones() {
        let thinned = BatchHeader { record_count: 1, ..header(3..6, -1) }.write(b"record");
        for compacted in [batch(5..6, -1), thinned] {
            let fetched = [batch(0..3, -1), compacted];
            assert_eq!(chunk(&fetched, 0, false).end, 6);

            let stopped = chunk(&fetched, 0, true);
            assert_eq!((stopped.end, stopped.stop.unwrap().cause), (3, StopCause::TombstonesMayBeLost));
        }
    }
}

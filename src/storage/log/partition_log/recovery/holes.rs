//! Finds the damaged ranges of a log that no broker uses, and decides what a repair writes in their place.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::damage::{good_batch, has_checksum_of, header_at, next_good_batch};
use crate::log::format::empty::empty_batch;
use crate::log::format::file_names::SegmentFile;
use crate::log::format::offset;
use crate::log::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::log::producers::transactions::{AbortedTransaction, decode_index};
use crate::log::segment::listing::Listing;
use crate::log::segment::scan::map_segment;
use crate::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::protocol::records::marker::EndMarker;
use crate::sys::{Map, Volume};
use crate::types::{Millis, Offset, Producer, ProducerEpoch, ProducerId, TopicPartition};

/// A range of damaged bytes in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hole {
    /// Base offset of the segment.
    pub segment: Offset,
    /// The position in its file.
    pub position: u64,
    /// The length of the range.
    pub size_bytes: u64,
    /// The first lost offset.
    pub from: Offset,
    /// The offset after the last lost one.
    pub to: Offset,
    /// Whether a transaction was open that may have ended in the lost offsets, with a marker that cannot be restored.
    pub may_lose_marker: bool,
    /// The batches that cover the lost offsets.
    pub(super) replacement: Vec<u8>,
}

/// Finds the damaged ranges of the log in the directory `partition` of a log directory. Reads the whole log.
pub fn holes(volume: &Arc<Volume>, partition: &str) -> io::Result<Vec<Hole>> {
    // ORDER: before the segments, which a running broker may extend during a dry run.
    let recorded = RecordedOffsets::read(volume, partition)?;
    let listing = Listing::read(volume, partition)?.unwrap_or_default();
    // Until the broker has completed a swap, records that seem to be missing may be in the cleaned segment.
    let recorded = if listing.has_unfinished_swap() { None } else { recorded };
    let bases = &listing.bases;

    let mut holes = Vec::from_iter(missing_first_segments(volume, partition, &listing, recorded)?);
    let mut earlier = EarlierBatches::default();
    for (at, &base) in bases.iter().enumerate() {
        let next_base = bases.get(at + 1).copied();
        let index = volume.read(&SegmentFile::TxnIndex.path(partition, base))?.unwrap_or_default();
        // Without an intact index no marker is restored, which `Hole::may_lose_marker` reports.
        let aborted = decode_index(&index, base, next_base.unwrap_or(i64::MAX)).unwrap_or_default();

        let map = map_segment(volume, partition, base)?;
        let mut segment = SegmentSearch { map, present: 0, base, next_base, recorded, aborted };
        holes.extend(segment.holes(&mut earlier)?);
    }
    Ok(holes)
}

/// The hole between the log start offset and the first segment.
fn missing_first_segments(
    volume: &Arc<Volume>,
    partition: &str,
    listing: &Listing,
    recorded: Option<RecordedOffsets>,
) -> io::Result<Option<Hole>> {
    let Some(&first) = listing.bases.first() else { return Ok(None) };
    let Some(recorded) = recorded else { return Ok(None) };
    if !recorded.is_log_start_certain {
        return Ok(None);
    }

    let start = listing.log_start(volume, partition, recorded.log_start, recorded.is_compacted)?;
    if first <= start {
        return Ok(None);
    }

    Ok(Some(Hole {
        segment: offset(start),
        position: 0,
        size_bytes: 0,
        from: offset(start),
        to: offset(first),
        may_lose_marker: false,
        replacement: empty_batch(start, first, 0),
    }))
}

/// What the checkpoints of the log directory say about the log.
#[derive(Clone, Copy)]
struct RecordedOffsets {
    log_start: i64,
    is_log_start_certain: bool,
    /// A batch ends here: the last one, after a clean shutdown.
    recovery_point: i64,
    is_compacted: bool,
}

impl RecordedOffsets {
    /// `None` if the checkpoints do not know the log, as for a copy of its directory.
    fn read(volume: &Volume, partition: &str) -> io::Result<Option<Self>> {
        let Some(partition) = TopicPartition::from_directory_name(partition) else { return Ok(None) };
        let checkpoints = OffsetCheckpoints::read(volume)?;

        Ok(checkpoints.find(Checkpoint::RecoveryPoint, &partition).map(|recovery_point| Self {
            log_start: checkpoints.get(Checkpoint::LogStart, &partition),
            is_log_start_certain: checkpoints.log_starts_are_certain(),
            recovery_point,
            is_compacted: checkpoints.find(Checkpoint::Cleaner, &partition).is_some(),
        }))
    }

    /// Whether neither compaction nor retention explains that `offsets` are missing.
    fn had_records(self, offsets: Range<i64>) -> bool {
        !self.is_compacted && offsets.start.max(self.log_start) < offsets.end
    }
}

/// What a replacement takes from the intact batches before it.
#[derive(Default)]
struct EarlierBatches {
    leader_epoch: i32,
    timestamp: Millis,
    producer_epochs: HashMap<i64, i16>,
    /// The producers whose transaction is open.
    in_transaction: HashSet<i64>,
}

impl EarlierBatches {
    fn add(&mut self, header: &BatchHeader) {
        self.leader_epoch = header.partition_leader_epoch.max(0);
        self.timestamp = header.max_timestamp;
        if !header.is_transactional() {
            return;
        }

        self.producer_epochs.insert(header.producer_id, header.producer_epoch);
        if header.is_control() {
            self.in_transaction.remove(&header.producer_id);
        } else {
            self.in_transaction.insert(header.producer_id);
        }
    }

    /// Empty batches, and the markers that `aborted` has at these offsets. A consumer skips all records of a producer from the start of an
    /// aborted transaction until it reads the marker.
    fn replacement(&mut self, offsets: &Range<i64>, aborted: &[AbortedTransaction]) -> io::Result<Vec<u8>> {
        let mut batches = Vec::new();
        let mut next = offsets.start;
        for transaction in aborted.iter().filter(|transaction| offsets.contains(&transaction.last_offset)) {
            batches.extend(self.empty_batch(next..transaction.last_offset));
            batches.push(self.abort_marker(transaction)?);
            self.in_transaction.remove(&transaction.producer_id);
            next = transaction.last_offset + 1;
        }

        batches.extend(self.empty_batch(next..offsets.end));
        Ok(batches.concat())
    }

    fn empty_batch(&self, offsets: Range<i64>) -> Option<Vec<u8>> {
        if offsets.is_empty() {
            return None;
        }
        Some(empty_batch(offsets.start, offsets.end, self.leader_epoch))
    }

    fn abort_marker(&self, transaction: &AbortedTransaction) -> io::Result<Vec<u8>> {
        // The index has neither the producer epoch nor the coordinator epoch of the lost marker. These values may be too low, but never too
        // high, which would make the log refuse the producer's next batches or the coordinator's next markers.
        let epoch = self.producer_epochs.get(&transaction.producer_id).copied().unwrap_or(0);
        let producer = Producer { id: ProducerId(transaction.producer_id), epoch: ProducerEpoch(epoch) };
        let batch = EndMarker { commits: false, coordinator_epoch: 0 }.batch(producer, self.timestamp);

        let mut header = BatchHeader::parse(&batch).map_err(io::Error::other)?;
        header.base_offset = transaction.last_offset;
        header.partition_leader_epoch = self.leader_epoch;
        Ok(header.write(batch.get(BATCH_HEADER_BYTES..).unwrap_or_default()))
    }
}

struct SegmentSearch {
    map: Map,
    /// The bytes before this position are in memory.
    present: usize,
    base: i64,
    /// `None` for the active segment.
    next_base: Option<i64>,
    recorded: Option<RecordedOffsets>,
    aborted: Vec<AbortedTransaction>,
}

impl SegmentSearch {
    fn holes(&mut self, earlier: &mut EarlierBatches) -> io::Result<Vec<Hole>> {
        let mut holes = Vec::new();
        let mut at = 0;
        let mut next = self.base;
        while at + BATCH_HEADER_BYTES <= self.map.len() {
            if let Some(header) = self.good_batch(at, next)?
                && !self.has_too_high_offset(at, &header, next)?
            {
                at += header.size_bytes();
                next = header.next_offset();
                earlier.add(&header);
                continue;
            }

            let Some((good, header)) = self.batch_after_damage(at, next)? else { break };
            holes.push(self.hole(at..good, next..header.base_offset, earlier)?);
            at = good;
            next = header.base_offset;
        }

        if let Some(offsets) = self.lost_at_end(at, next) {
            holes.push(self.hole(at..self.map.len(), offsets, earlier)?);
        }
        Ok(holes)
    }

    fn good_batch(&mut self, at: usize, least: i64) -> io::Result<Option<BatchHeader>> {
        good_batch(&self.map, &mut self.present, at, least)
    }

    /// The position and the header of the first intact batch after the damaged one at `at`.
    fn batch_after_damage(&self, at: usize, least: i64) -> io::Result<Option<(usize, BatchHeader)>> {
        let Some((found, header)) = next_good_batch(&self.map, at + 1, least)? else { return Ok(None) };
        let Some(damaged) = header_at(&self.map, at) else { return Ok(Some((found, header))) };
        let end = at + damaged.size_bytes();
        if found >= end || end > self.map.len() || has_checksum_of(&self.map, at..found, &damaged)? {
            return Ok(Some((found, header)));
        }

        // The value of a record may contain batches. They are skipped only if the length of the damaged batch leads to another batch or to the
        // end of the file, because a wrong length would skip intact records.
        self.map.populate(end..end + BATCH_HEADER_BYTES)?;
        if end == self.map.len() || header_at(&self.map, end).is_some() {
            return next_good_batch(&self.map, end, least);
        }
        Ok(Some((found, header)))
    }

    /// The offsets that are lost after the last intact batch, which ends at the position `at` and the offset `next`. `None` if the segment ends
    /// as it should.
    fn lost_at_end(&self, at: usize, next: i64) -> Option<Range<i64>> {
        let Some(next_base) = self.next_base else {
            // Beyond the recovery point, the broker itself truncates what a crash has left.
            let end = self.recovery_point().or_else(|| self.end_of_last_batch(at, next))?;
            return (next < end).then_some(next..end);
        };

        let has_other_bytes = at < self.map.len() && next <= next_base;
        let had_records = self.recorded.is_some_and(|recorded| recorded.had_records(next..next_base));
        (has_other_bytes || had_records).then_some(next..next_base)
    }

    fn recovery_point(&self) -> Option<i64> {
        self.recorded.map(|recorded| recorded.recovery_point)
    }

    /// The offset after a damaged batch that ends the file, if its header still tells it.
    fn end_of_last_batch(&self, at: usize, first_offset: i64) -> Option<i64> {
        let header = header_at(&self.map, at)?;
        let offsets = i64::from(header.last_offset_delta) + 1;
        let is_plausible =
            at + header.size_bytes() == self.map.len() && offsets == i64::from(header.record_count);
        is_plausible.then_some(first_offset.saturating_add(offsets))
    }

    /// No checksum covers a base offset. If the batch at `at` begins after `expected` and overlaps its successor, one of the two has a wrong
    /// one. Compaction leaves gaps too, so this batch counts as damaged only if it fills the gap exactly, or its successor does not fit after it.
    fn has_too_high_offset(&mut self, at: usize, header: &BatchHeader, expected: i64) -> io::Result<bool> {
        let gap = header.base_offset - expected;
        if gap == 0 {
            return Ok(false);
        }

        let after = at + header.size_bytes();
        let least_end = header.next_offset() - gap;
        let Some(successor) = self.good_batch(after, least_end)? else {
            return Ok(match self.next_base {
                Some(next_base) => next_base < header.next_offset(),
                None => self.recovery_point() == Some(least_end),
            });
        };
        let overlap = header.next_offset() - successor.base_offset;
        if overlap <= 0 {
            return Ok(false);
        }

        let third = self.good_batch(after + successor.size_bytes(), successor.next_offset())?;
        let limit = third.map(|third| third.base_offset).or(self.next_base);
        let successor_fits = limit.is_none_or(|limit| overlap <= limit - successor.next_offset());
        Ok(overlap == gap || !successor_fits)
    }

    fn hole(
        &self,
        bytes: Range<usize>,
        offsets: Range<i64>,
        earlier: &mut EarlierBatches,
    ) -> io::Result<Hole> {
        let replacement = earlier.replacement(&offsets, &self.aborted)?;
        Ok(Hole {
            segment: offset(self.base),
            position: bytes.start as u64,
            size_bytes: bytes.len() as u64,
            from: offset(offsets.start),
            to: offset(offsets.end),
            may_lose_marker: !offsets.is_empty() && !earlier.in_transaction.is_empty(),
            replacement,
        })
    }
}

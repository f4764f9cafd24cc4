//! Finds the damaged ranges of a log that no broker uses, and decides what a repair writes in their place.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::order::{LeaderEpochs, SegmentBounds};
use super::runs::{self, Run};
use crate::log::format::empty::empty_batch;
use crate::log::format::file_names::SegmentFile;
use crate::log::format::offset;
use crate::log::log_dir::offset_checkpoints::{Checkpoint, OffsetCheckpoints};
use crate::log::partition_log::recovery::damage::{header_at, next_good_batch};
use crate::log::producers::transactions::{AbortedTransaction, decode_index};
use crate::log::segment::list::Rows;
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
    /// The batches that cover the lost offsets, or a header with a corrected leader epoch.
    pub(super) replacement: Vec<u8>,
}

/// Finds the damaged ranges of the log in the directory `partition` of a log directory. Reads the whole log twice.
pub fn holes(volume: &Arc<Volume>, partition: &str) -> io::Result<Vec<Hole>> {
    // ORDER: before the segments, which a running broker may extend during a dry run.
    let recorded = RecordedOffsets::read(volume, partition)?;
    let listing = Listing::read(volume, partition)?.unwrap_or_default();
    // Until the broker has completed a swap, records that seem to be missing may be in the cleaned segment.
    let recorded = if listing.has_unfinished_swap() { None } else { recorded };

    let mut segments = Vec::new();
    for (at, &base) in listing.bases.iter().enumerate() {
        let next_base = listing.bases.get(at + 1).copied();
        segments.push(SegmentSearch::read(volume, partition, base, next_base, recorded)?);
    }
    let wrong_epochs = offsets_with_wrong_epoch(volume, partition, &segments)?;

    let mut holes = Vec::from_iter(missing_first_segments(volume, partition, &listing, recorded)?);
    let mut earlier = EarlierBatches::default();
    for segment in segments {
        let map = map_segment(volume, partition, segment.base)?;
        holes.extend(segment.holes(&map, &wrong_epochs, &mut earlier)?);
    }
    Ok(holes)
}

/// This needs a pass of its own, because only the later segments may show that a leader epoch is too high. The runs are not kept for the
/// second pass: a compacted log can have one for each batch.
fn offsets_with_wrong_epoch(
    volume: &Arc<Volume>,
    partition: &str,
    segments: &[SegmentSearch],
) -> io::Result<Vec<Range<i64>>> {
    let mut epochs = LeaderEpochs::default();
    for segment in segments {
        let map = map_segment(volume, partition, segment.base)?;
        let mut present = 0;
        for run in segment.intact_runs(&map)? {
            run.for_each_batch(&map, &mut present, |_, header| epochs.add(&header))?;
        }
    }
    Ok(epochs.out_of_order())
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

    let start =
        listing.log_start(volume, partition, &Rows::default(), recorded.log_start, recorded.is_compacted)?;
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
    high_watermark: i64,
    is_compacted: bool,
}

impl RecordedOffsets {
    /// `None` if the checkpoints do not know the log, as for a copy of its directory.
    fn read(volume: &Volume, partition: &str) -> io::Result<Option<Self>> {
        let Some(partition) = TopicPartition::from_directory_name(partition) else { return Ok(None) };
        let checkpoints = OffsetCheckpoints::read(volume)?;

        // A log that was never synced has only a high watermark.
        let ends = [Checkpoint::RecoveryPoint, Checkpoint::HighWatermark];
        if ends.into_iter().all(|kind| checkpoints.find(kind, &partition).is_none()) {
            return Ok(None);
        }

        Ok(Some(Self {
            log_start: checkpoints.get(Checkpoint::LogStart, &partition),
            is_log_start_certain: checkpoints.log_starts_are_certain(),
            recovery_point: checkpoints.get(Checkpoint::RecoveryPoint, &partition),
            high_watermark: checkpoints.get(Checkpoint::HighWatermark, &partition),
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
        self.leader_epoch = header.partition_leader_epoch;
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
    base: i64,
    /// `None` for the active segment.
    next_base: Option<i64>,
    recorded: Option<RecordedOffsets>,
    aborted: Vec<AbortedTransaction>,
}

impl SegmentSearch {
    fn read(
        volume: &Volume,
        partition: &str,
        base: i64,
        next_base: Option<i64>,
        recorded: Option<RecordedOffsets>,
    ) -> io::Result<Self> {
        let index = volume.read(&SegmentFile::TxnIndex.path(partition, base))?.unwrap_or_default();
        // Without an intact index no marker is restored, which `Hole::may_lose_marker` reports.
        let aborted = decode_index(&index, base, next_base.unwrap_or(i64::MAX)).unwrap_or_default();
        Ok(Self { base, next_base, recorded, aborted })
    }

    /// The runs that the repair keeps.
    fn intact_runs(&self, map: &Map) -> io::Result<Vec<Run>> {
        let known_ends = match (self.next_base, self.recorded) {
            (Some(next_base), _) => vec![next_base],
            (None, Some(recorded)) => vec![recorded.recovery_point, recorded.high_watermark],
            (None, None) => Vec::new(),
        };
        // The indexes store offsets relative to the base, in 31 bits. But a broker may have accepted a higher one as a gap of compaction.
        let highest = known_ends.iter().copied().fold(self.base.saturating_add(1 << 31), i64::max);
        let end = self.next_base.unwrap_or(highest);

        let bounds = SegmentBounds { offsets: self.base..end, known_ends, size_bytes: map.len() };
        Ok(bounds.runs_in_order(runs::find(map)?))
    }

    fn holes(
        &self,
        map: &Map,
        wrong_epochs: &[Range<i64>],
        earlier: &mut EarlierBatches,
    ) -> io::Result<Vec<Hole>> {
        let mut holes = Vec::new();
        let mut present = 0;
        let mut at = 0;
        let mut next = self.base;
        for run in self.intact_runs(map)? {
            // One empty batch covers all that a segment can have lost. A larger gap comes from a wrong offset.
            let is_plausible_gap = run.offsets.start - next <= i64::from(i32::MAX);
            if at < run.bytes.start || (is_plausible_gap && self.had_records(next..run.offsets.start)) {
                holes.push(self.hole(at..run.bytes.start, next..run.offsets.start, earlier)?);
            }

            run.for_each_batch(map, &mut present, |position, mut header| {
                if wrong_epochs.iter().any(|offsets| offsets.contains(&header.base_offset)) {
                    header.partition_leader_epoch = earlier.leader_epoch;
                    holes.push(self.corrected_header(position, &header));
                }
                earlier.add(&header);
            })?;
            at = run.bytes.end;
            next = run.offsets.end;
        }

        if let Some(offsets) = self.lost_at_end(map, at, next)? {
            holes.push(self.hole(at..map.len(), offsets, earlier)?);
        }
        Ok(holes)
    }

    fn had_records(&self, offsets: Range<i64>) -> bool {
        self.recorded.is_some_and(|recorded| recorded.had_records(offsets))
    }

    /// The offsets that are lost after the last intact batch, which ends at the position `at` and the offset `next`. `None` if the segment ends
    /// as it should.
    fn lost_at_end(&self, map: &Map, at: usize, next: i64) -> io::Result<Option<Range<i64>>> {
        let Some(next_base) = self.next_base else {
            let end = self.end_of_log(map, at, next)?;
            return Ok((next < end).then_some(next..end));
        };

        let has_other_bytes = at < map.len() && next <= next_base;
        Ok((has_other_bytes || self.had_records(next..next_base)).then_some(next..next_base))
    }

    /// The end offset that the repair gives to the log. Beyond the recovery point, the broker itself truncates what a crash has left, unless
    /// it finds a good batch there.
    fn end_of_log(&self, map: &Map, at: usize, next: i64) -> io::Result<i64> {
        if let Some(recorded) = self.recorded
            && next < recorded.recovery_point
        {
            return Ok(recorded.recovery_point);
        }

        let has_good_batch = next_good_batch(map, at, self.base)?.is_some();
        let damaged = header_at(map, at).filter(|header| header.last_offset_delta == header.record_count - 1);
        let ends_file = damaged.is_some_and(|header| at + header.size_bytes() == map.len());
        if has_good_batch || (ends_file && self.recorded.is_none()) {
            return Ok(next.saturating_add(damaged.map_or(1, |header| header.record_count.into())));
        }
        Ok(next)
    }

    fn corrected_header(&self, position: usize, header: &BatchHeader) -> Hole {
        Hole {
            segment: offset(self.base),
            position: position as u64,
            size_bytes: BATCH_HEADER_BYTES as u64,
            from: offset(header.base_offset),
            to: offset(header.base_offset),
            may_lose_marker: false,
            replacement: header.to_bytes().to_vec(),
        }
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

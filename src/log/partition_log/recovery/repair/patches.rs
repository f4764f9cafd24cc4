//! Builds the batches that a repair writes in place of *holes*, the damaged or missing ranges of a log. Lost
//! records become empty batches and abort markers, and a batch with a wrong leader epoch is kept with a
//! corrected epoch. [`super`] has an example.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::sys::files::small_file::if_present;
use ketcd_base::sys::{Map, Volume};
use ketcd_base::types::{Millis, Producer, ProducerEpoch, ProducerId};
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use super::{list_files, outside_of_segment};
use crate::format::empty::empty_batches;
use crate::format::file_names::SegmentFile;
use crate::format::leader_epochs::Epochs;
use crate::log_dir::on_disk::read_epochs;
use crate::log_dir::on_disk::read_list;
use crate::producers::transactions::{AbortedTransaction, decode_index};
use crate::producers::{Producers, snapshot};
use crate::segment::holes::{Hole, HoleKind};
use crate::segment::scan::{ScanOptions, map_segment, scan_from};

/// A hole, and the batches that replace it.
#[derive(Debug, Clone)]
pub struct Patch {
    pub hole: Hole,
    /// Whether a transaction is still open after this patch, although offsets were lost. Its marker may have
    /// been among them, and could not be restored.
    pub may_lose_marker: bool,
    pub(super) batches: Vec<u8>,
}

/// Returns a patch for each of the `holes` of the log in the directory `partition`. `holes` must be in order,
/// and must include all holes of each segment that it names. Reads these segments and changes no file.
pub fn patches(volume: &Arc<Volume>, partition: &str, holes: &[Hole]) -> io::Result<Vec<Patch>> {
    let mut patches = Vec::new();
    for of_segment in holes.chunk_by(|one, other| one.segment == other.segment) {
        let last = of_segment.last().expect("a chunk is never empty");
        let base = last.segment;
        let map = if_present(map_segment(volume, partition, base))?;
        let (aborted, _) = read_aborted(volume, partition, base..last.offsets.end)?;
        let mut state = LogState::at_segment(volume, partition, base, aborted)?;

        let mut position = 0;
        for hole in of_segment {
            if let Some(map) = &map {
                let before = map.first(hole.bytes.start as usize);
                scan_from(&before, position, ScanOptions::known(base), |header, batch| {
                    state.add(header, batch)
                })?;
            }
            patches.push(state.patch(map.as_ref(), hole)?);
            position = hole.bytes.end;
        }
    }
    Ok(patches)
}

/// Reads the aborted transactions of the segment at `offsets.start`, and of the missing segments within
/// `offsets` that have left a `.txnindex`. Returns the transactions, and the base offsets of those missing
/// segments.
///
/// A missing or damaged index counts as empty, so that the log can still be repaired. Its markers are then
/// not restored, which [`Patch::may_lose_marker`] reports.
pub(super) fn read_aborted(
    volume: &Volume,
    partition: &str,
    offsets: Range<i64>,
) -> io::Result<(Vec<AbortedTransaction>, Vec<i64>)> {
    let mut missing = Vec::from_iter(list_files(volume, partition)?.aborted);
    missing.retain(|base| offsets.start < *base && *base < offsets.end);

    let mut aborted = Vec::new();
    for &base in [offsets.start].iter().chain(&missing) {
        let file = volume.read(&SegmentFile::TxnIndex.path(partition, base))?.unwrap_or_default();
        aborted.extend(decode_index(&file, base, i64::MAX).unwrap_or_default());
    }

    // An interrupted repair may have joined the indexes already.
    aborted.sort_by_key(|transaction| transaction.last_offset);
    aborted.dedup();
    Ok((aborted, missing))
}

/// What a patch needs to know about the log: the state after the batches before its hole, and the leader
/// epochs and aborted transactions from the log's other files.
struct LogState {
    epochs: Epochs,
    aborted: Vec<AbortedTransaction>,
    producers: Producers,
    last_epoch: i32,
    last_timestamp: Millis,
}

impl LogState {
    fn at_segment(
        volume: &Volume,
        partition: &str,
        base: i64,
        aborted: Vec<AbortedTransaction>,
    ) -> io::Result<Self> {
        let mut epochs = Epochs::new(read_epochs(volume, partition)?.unwrap_or_default());
        if let Some((_, rows)) = read_list(volume, partition)? {
            for &(epoch, start_offset) in rows.iter().flat_map(|row| &row.epochs) {
                epochs.assign(epoch, start_offset);
            }
        }

        // A missing or damaged snapshot must not prevent the repair. Only the producers in this segment's own
        // batches are known then.
        let file = volume.read(&SegmentFile::Snapshot.path(partition, base))?.unwrap_or_default();
        let producers = snapshot::decode(&file).unwrap_or_default();
        Ok(Self { epochs, aborted, producers, last_epoch: 0, last_timestamp: 0 })
    }

    fn add(&mut self, header: &BatchHeader, batch: &[u8]) {
        self.last_epoch = header.partition_leader_epoch;
        self.last_timestamp = header.max_timestamp;
        let body = if header.is_control() { batch.get(BATCH_HEADER_BYTES..) } else { None };
        self.producers.replay(header, body.and_then(|body| EndMarker::read(header, body)), 0);
    }

    fn patch(&mut self, map: Option<&Map>, hole: &Hole) -> io::Result<Patch> {
        let lost = hole.lost_offsets();
        let contents = match map {
            Some(map) if hole.kind == HoleKind::LeaderEpoch => {
                let bytes = hole.bytes.start as usize..hole.bytes.end as usize;
                map.slice(bytes.clone()).ok_or_else(|| outside_of_segment(map, &bytes))?
            }
            _ => self.cover(&lost)?.into(),
        };

        // Each batch gets the leader epoch that the log has recorded for its offsets. A follower whose last
        // batch had an older epoch than the leader expects would truncate that batch again and again.
        let mut batches = Vec::new();
        for item in batch::split(&contents) {
            let (mut header, batch) = item.map_err(io::Error::other)?;
            let recorded = self.epochs.epoch_of(header.last_offset()).unwrap_or(-1);
            header.partition_leader_epoch = recorded.max(self.last_epoch);
            self.add(&header, &batch);
            batches.extend(header.write(body_of(&batch)));
        }

        let is_open = self.producers.iter().any(|(_, state)| state.transaction_start.is_some());
        Ok(Patch { hole: hole.clone(), may_lose_marker: is_open && !lost.is_empty(), batches })
    }

    /// Returns batches that cover `offsets`: the abort markers that were there, and empty batches for the
    /// other offsets. The markers are needed because a consumer skips all records of a producer from the
    /// start of an aborted transaction until it reads the marker.
    fn cover(&self, offsets: &Range<i64>) -> io::Result<Vec<u8>> {
        let mut batches = Vec::new();
        let mut next = offsets.start;
        for transaction in
            self.aborted.iter().filter(|transaction| offsets.contains(&transaction.last_offset))
        {
            batches.extend(empty_batches(next..transaction.last_offset, 0));
            batches.push(self.abort_marker(transaction)?.into());
            next = transaction.last_offset + 1;
        }

        batches.extend(empty_batches(next..offsets.end, 0));
        Ok(batches.concat())
    }

    fn abort_marker(&self, transaction: &AbortedTransaction) -> io::Result<Vec<u8>> {
        // The index has neither the producer epoch nor the coordinator epoch of the lost marker. The epochs
        // chosen here may be too low, but never too high. With too high an epoch, the log would refuse the
        // producer's next batches or the coordinator's next markers.
        let known = self.producers.iter().find(|(id, _)| *id == transaction.producer_id);
        let epoch = ProducerEpoch(known.map_or(0, |(_, state)| state.epoch));
        let producer = Producer { id: ProducerId(transaction.producer_id), epoch };
        let batch = EndMarker { commits: false, coordinator_epoch: 0 }.batch(producer, self.last_timestamp);

        let mut header = BatchHeader::parse(&batch).map_err(io::Error::other)?;
        header.base_offset = transaction.last_offset;
        Ok(header.write(body_of(&batch)))
    }
}

/// Returns the bytes after the header of a batch. The caller must have parsed that header.
fn body_of(batch: &[u8]) -> &[u8] {
    batch.get(BATCH_HEADER_BYTES..).expect("a batch whose header was parsed contains that header")
}

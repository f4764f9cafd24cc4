//! How the transactions in the segments of a partition have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use ketcd_base::types::mirror::MIRRORED_PRODUCER_BIT;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::records::segment_reader::SegmentBatch;

use super::{base_offset, for_each_batch};

#[derive(Debug, Default)]
pub struct Markers {
    /// The markers of each producer id, by their offsets.
    by_producer: BTreeMap<i64, BTreeMap<i64, EndMarker>>,
    /// Where batches are damaged. One of them may have been a marker.
    lost: BTreeSet<i64>,
    /// Where empty batches cover offsets. They stand for lost records, or for the gaps of a mirror's source.
    skipped: BTreeSet<i64>,
    /// The offset after the last intact batch.
    end: i64,
    /// No checksum covers the base offset of a batch. With a wrong one, a marker would end another
    /// transaction.
    has_wrong_order: bool,
}

impl Markers {
    /// Fails if the files are not the segments of one partition, or their offsets go back. The dump reports
    /// other damage.
    pub fn read(segments: &[PathBuf]) -> Outcome<Self> {
        check_one_partition(segments)?;

        let mut markers = Self::default();
        for path in segments {
            let read = for_each_batch(path, |batch| {
                markers.add(batch);
                Ok(())
            });
            if read.is_err() {
                markers.lost.insert(markers.end);
            }
            if markers.has_wrong_order {
                return Err(Error::failure("offsets go back, so the ends of transactions are unknown")
                    .at(path.display())
                    .help("--records prints everything, and ketcd log verify lists all damage"));
            }
        }
        Ok(markers)
    }

    fn add(&mut self, SegmentBatch { header, bytes, .. }: &SegmentBatch) {
        if header.verify_crc(bytes).is_err() {
            self.lost.insert(self.end);
            return;
        }
        if header.may_stand_for_lost_offsets() {
            self.skipped.insert(self.end);
            return;
        }

        self.has_wrong_order |= header.base_offset < self.end;
        self.end = header.next_offset();
        if header.is_control()
            && let Some(body) = bytes.get(BATCH_HEADER_BYTES..)
            && let Some(marker) = EndMarker::read(header, body)
        {
            self.by_producer.entry(header.producer_id).or_default().insert(header.base_offset, marker);
        }
    }

    /// The marker that ends the transaction of this batch. `None` if it is open, or its marker may be lost.
    pub fn end_of(&self, batch: &BatchHeader) -> Option<EndMarker> {
        let after = batch.next_offset();
        let (offset, marker) = self.by_producer.get(&batch.producer_id)?.range(after..).next()?;

        let is_between = |places: &BTreeSet<i64>| places.range(after..=*offset).next().is_some();
        let is_copied = batch.producer_id >= MIRRORED_PRODUCER_BIT;
        let may_be_lost = is_between(&self.lost) || (!is_copied && is_between(&self.skipped));
        if may_be_lost { None } else { Some(*marker) }
    }
}

fn check_one_partition(segments: &[PathBuf]) -> Outcome {
    let [first, _, ..] = segments else { return Ok(()) };
    match segments.iter().find(|path| path.parent() != first.parent() || base_offset(path).is_none()) {
        Some(other) => {
            Err(Error::invalid("--committed reads the segments of one partition, and this is another file")
                .at(other.display())
                .help("name a partition's directory without other .log files"))
        }
        None => Ok(()),
    }
}

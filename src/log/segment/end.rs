//! Where the batches of a segment end: all that is needed to continue it without reading it.

use ketcd_base::types::Millis;
use ketcd_protocol::records::batch::BatchHeader;
use serde::{Deserialize, Serialize};

use super::scan::next_position;
use crate::format::index::{OffsetEntry, TimeEntry};

/// Identifies the last batch before a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastBatch {
    pub position: u32,
    pub next_offset: i64,
    pub epoch: i32,
    pub crc: u32,
}

impl LastBatch {
    pub fn new(position: u32, header: &BatchHeader) -> Self {
        let epoch = header.partition_leader_epoch;
        Self { position, next_offset: header.next_offset(), epoch, crc: header.crc }
    }
}

/// Where the batches of a segment end, and what its next index entries depend on. The names of the fields are stored in `ketcd-segments`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentEnd {
    pub base_offset: i64,
    pub position: u32,
    /// The offset after the last batch.
    pub offset: i64,
    pub last_batch: Option<LastBatch>,
    /// Largest timestamp, and the last offset of the batch that has it; -1 if there is none.
    pub largest: (Millis, i64),
    /// Timestamp of the first batch.
    pub first_timestamp: Option<Millis>,
    pub bytes_since_entry: u32,
    /// Timestamp of the last time index entry.
    pub last_time_entry: Millis,
    pub index_entries: u32,
    pub time_entries: u32,
    /// The sum of all base offsets and leader epochs, which no checksum covers; `None` if not all batches were read.
    pub header_sum: Option<i64>,
}

impl SegmentEnd {
    pub fn of_empty(base_offset: i64) -> Self {
        Self {
            base_offset,
            offset: base_offset,
            largest: (-1, -1),
            last_time_entry: -1,
            header_sum: Some(0),
            ..Self::default()
        }
    }

    /// Moves the end after the next batch. Returns the index entries that are due.
    pub fn add(
        &mut self,
        header: &BatchHeader,
        interval_bytes: u32,
    ) -> Option<(OffsetEntry, Option<TimeEntry>)> {
        let uncovered = header.base_offset.wrapping_add(header.partition_leader_epoch.into());
        self.header_sum = self.header_sum.map(|sum| sum.wrapping_add(uncovered));
        self.first_timestamp.get_or_insert(header.max_timestamp);
        if header.max_timestamp > self.largest.0 {
            self.largest = (header.max_timestamp, header.last_offset());
        }
        let mut entries = None;
        if self.bytes_since_entry > interval_bytes {
            let relative_offset = self.relative(header.last_offset());
            let entry = OffsetEntry { relative_offset, position: self.position };
            entries = Some((entry, self.next_time_entry()));
            self.index_entries += 1;
            self.bytes_since_entry = 0;
        }
        let next = next_position(self.position, header);
        self.bytes_since_entry = self.bytes_since_entry.saturating_add(next - self.position);
        self.last_batch = Some(LastBatch::new(self.position, header));
        self.position = next;
        self.offset = header.next_offset();
        entries
    }

    /// The next time index entry, if the largest timestamp grew since the last one.
    pub fn next_time_entry(&mut self) -> Option<TimeEntry> {
        let (timestamp, offset) = self.largest;
        if timestamp <= self.last_time_entry {
            return None;
        }
        self.last_time_entry = timestamp;
        self.time_entries += 1;
        Some(TimeEntry { timestamp, relative_offset: self.relative(offset) })
    }

    /// Whether both end with the same batch, but not with the same offsets and epochs.
    pub fn contradicts(&self, other: &Self) -> bool {
        let last = |end: &Self| end.last_batch.map(|last| (last.position, last.crc));
        last(self) == last(other)
            && self.header_sum.zip(other.header_sum).is_some_and(|(one, other)| one != other)
    }

    pub fn entry_of_last_batch(&self) -> Option<OffsetEntry> {
        let last = self.last_batch?;
        Some(OffsetEntry { relative_offset: self.relative(last.next_offset - 1), position: last.position })
    }

    fn relative(&self, offset: i64) -> u32 {
        u32::try_from(offset - self.base_offset).unwrap_or_default()
    }
}

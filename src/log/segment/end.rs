//! Describes the end of a segment's batches, with all that is needed to append to the segment without reading
//! it.
//!
//! The writer and each scan keep a [`SegmentEnd`] up to date, and each row of `ketcd-segments` stores a copy
//! ([`super::rows`]).

use ketcd_base::types::Millis;
use ketcd_protocol::records::batch::BatchHeader;
use serde::{Deserialize, Serialize};

use super::scan::next_position;
use crate::format::index::{OffsetEntry, TimeEntry};

/// Identifies the last batch before a position, so that a row can be checked against the segment's file by
/// reading a single header.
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

/// Where the batches of a segment end, and the state on which its next index entries depend. The names of the
/// fields are stored in `ketcd-segments`, so they must not change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentEnd {
    pub base_offset: i64,
    /// The position after the last batch.
    pub position: u32,
    /// The offset after the last batch.
    pub offset: i64,
    pub last_batch: Option<LastBatch>,
    /// The largest timestamp, and the last offset of the batch that has it. Both are -1 if no batch has a
    /// timestamp.
    pub largest: (Millis, i64),
    /// The largest timestamp of the first batch.
    pub first_timestamp: Option<Millis>,
    /// The number of bytes from the batch with the last offset index entry to the end.
    pub bytes_since_entry: u32,
    /// The timestamp of the last time index entry, or -1 if there is no entry.
    pub last_time_entry: Millis,
    pub index_entries: u32,
    pub time_entries: u32,
    /// The wrapping sum of the base offsets and leader epochs of all batches. The CRC of a batch does not
    /// cover these fields, so the sum is what shows a change. It is `None` if not all batches were read.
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

    /// Moves the end past the next batch, which has `header`. Returns the index entries that are due for that
    /// batch.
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

    /// Returns the next time index entry and counts it as added, if the largest timestamp has grown since the
    /// last entry.
    pub fn next_time_entry(&mut self) -> Option<TimeEntry> {
        let (timestamp, offset) = self.largest;
        if timestamp <= self.last_time_entry {
            return None;
        }
        self.last_time_entry = timestamp;
        self.time_entries += 1;
        Some(TimeEntry { timestamp, relative_offset: self.relative(offset) })
    }

    /// Whether `self` and `other` end with the same batch but have different header sums, which means that
    /// the base offset or the leader epoch of some batch has changed.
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
        // No checksum covers a base offset, so a damaged batch can have an offset that does not fit. A scan
        // that only builds indexes must get past that batch. The checks before a read report the damage.
        u32::try_from(offset - self.base_offset).unwrap_or_default()
    }
}

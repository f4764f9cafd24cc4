//! The sparse indexes of a segment, in Kafka's file formats (`OffsetIndex`, `TimeIndex`).
//!
//! Offset index: 8 bytes per entry, big-endian: the last offset of a batch relative to the segment's base
//! offset, and the position of that batch. Time index: 12 bytes per entry: a timestamp, and the relative
//! offset of the last record of the batch that raised the segment's largest timestamp to it. Both files grow
//! in blocks, and are never preallocated.

use bytes::{Buf as _, BufMut as _};
use ketcd_base::sys::Volume;
use serde::{Deserialize, Serialize};

use crate::format::file_names::SegmentFile;

/// Bytes of an entry of the offset index.
pub const OFFSET_ENTRY_BYTES: usize = 8;
/// Bytes of an entry of the time index.
pub const TIME_ENTRY_BYTES: usize = 12;

/// One entry of the offset index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetEntry {
    /// Last offset of the batch, relative to the segment's base offset.
    pub relative_offset: u32,
    /// The position of the batch.
    pub position: u32,
}

/// One entry of the time index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeEntry {
    /// Largest timestamp of the segment up to here.
    pub timestamp: i64,
    /// Offset of the batch with that timestamp, relative to the segment's base offset.
    pub relative_offset: u32,
}

/// What both kinds of entries have in common.
pub trait IndexEntry: Copy {
    const FILE: SegmentFile;
    const BYTES: usize;

    /// Reads an entry from exactly [`IndexEntry::BYTES`] bytes.
    fn read(bytes: &[u8]) -> Self;

    fn write(&self, bytes: &mut Vec<u8>);

    /// Whether it may come after `earlier` in an index.
    fn follows(&self, earlier: &Self) -> bool;

    /// Whether it lies in a segment with this end.
    fn is_before(&self, end: OffsetEntry) -> bool;

    /// Whether an empty file is believable for a segment of this size.
    fn may_be_none(size_bytes: u32, interval_bytes: u32) -> bool;
}

impl IndexEntry for OffsetEntry {
    const FILE: SegmentFile = SegmentFile::Index;
    const BYTES: usize = OFFSET_ENTRY_BYTES;

    fn read(mut bytes: &[u8]) -> Self {
        Self { relative_offset: bytes.get_u32(), position: bytes.get_u32() }
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(self.relative_offset);
        bytes.put_u32(self.position);
    }

    fn follows(&self, earlier: &Self) -> bool {
        earlier.is_before(*self)
    }

    fn is_before(&self, end: Self) -> bool {
        self.relative_offset < end.relative_offset && self.position < end.position
    }

    fn may_be_none(size_bytes: u32, interval_bytes: u32) -> bool {
        size_bytes / 2 <= interval_bytes
    }
}

impl IndexEntry for TimeEntry {
    const FILE: SegmentFile = SegmentFile::TimeIndex;
    const BYTES: usize = TIME_ENTRY_BYTES;

    fn read(mut bytes: &[u8]) -> Self {
        Self { timestamp: bytes.get_i64(), relative_offset: bytes.get_u32() }
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i64(self.timestamp);
        bytes.put_u32(self.relative_offset);
    }

    fn follows(&self, earlier: &Self) -> bool {
        earlier.timestamp < self.timestamp && earlier.relative_offset <= self.relative_offset
    }

    fn is_before(&self, end: OffsetEntry) -> bool {
        self.relative_offset < end.relative_offset
    }

    fn may_be_none(size_bytes: u32, _: u32) -> bool {
        size_bytes == 0
    }
}

pub fn offset_entry(bytes: &[u8; OFFSET_ENTRY_BYTES]) -> OffsetEntry {
    OffsetEntry::read(bytes)
}

pub fn time_entry(bytes: &[u8; TIME_ENTRY_BYTES]) -> TimeEntry {
    TimeEntry::read(bytes)
}

/// The bytes of an index file.
pub fn encode<E: IndexEntry>(entries: &[E]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * E::BYTES);
    for entry in entries {
        entry.write(&mut bytes);
    }
    bytes
}

/// Decodes an index file; `None` if it cannot belong to a segment with this `end`.
pub fn decode<E: IndexEntry>(bytes: &[u8], end: OffsetEntry) -> Option<Vec<E>> {
    let entries: Vec<E> = bytes.chunks_exact(E::BYTES).map(E::read).collect();
    // A power failure can leave a file with its new size, but with zeros in the place of its bytes.
    let is_unwritten = !bytes.is_empty() && bytes.iter().all(|byte| *byte == 0);
    let is_sound = !is_unwritten
        && bytes.len().is_multiple_of(E::BYTES)
        && entries.is_sorted_by(|earlier, entry| entry.follows(earlier))
        && entries.last().is_none_or(|last| last.is_before(end));
    is_sound.then_some(entries)
}

/// The length and the CRC-32 of the beginning of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileSum {
    pub bytes: usize,
    crc: u32,
}

impl FileSum {
    pub fn of(bytes: &[u8]) -> Self {
        Self::default().followed_by(bytes)
    }

    pub fn of_entries(entries: &[impl IndexEntry]) -> Self {
        Self::of(&encode(entries))
    }

    pub fn followed_by(self, bytes: &[u8]) -> Self {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc);
        hasher.update(bytes);
        Self { bytes: self.bytes + bytes.len(), crc: hasher.finalize() }
    }
}

/// The sums of both index files of a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexSums {
    pub offsets: FileSum,
    pub times: FileSum,
}

/// The position of a batch before `offset` in a segment of `size` bytes, from its `.index` file; 0 if the
/// index has none. Waits for the disk.
pub fn last_position_before(
    volume: &Volume,
    directory: &str,
    base: i64,
    size: usize,
    offset: i64,
) -> std::io::Result<u32> {
    let bytes = volume.read(&SegmentFile::Index.path(directory, base))?.unwrap_or_default();
    let is_before = |entry: &OffsetEntry| {
        // Preallocated entries are zeros.
        entry.position > 0
            && base + i64::from(entry.relative_offset) < offset
            && (entry.position as usize) < size
    };
    let entries = bytes.as_chunks().0.iter().map(offset_entry);
    Ok(entries.take_while(is_before).last().map_or(0, |entry| entry.position))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries() -> Vec<OffsetEntry> {
        (1..=100).map(|i| OffsetEntry { relative_offset: i * 10, position: i * 4096 }).collect()
    }

    fn decode_offsets(bytes: &[u8], position: u32, relative_offset: u32) -> Option<Vec<OffsetEntry>> {
        decode(bytes, OffsetEntry { relative_offset, position })
    }

    fn decode_times(bytes: &[u8], relative_offset: u32) -> Option<Vec<TimeEntry>> {
        decode(bytes, OffsetEntry { relative_offset, position: 0 })
    }

    #[test]
    fn index_that_does_not_fit_its_segment_is_rejected() {
        let bytes = encode(&entries());
        assert_eq!(decode_offsets(&bytes, 409_601, 1001).unwrap(), entries());
        assert_eq!(decode_offsets(&bytes, 409_600, 1001), None, "position at the end");
        assert_eq!(decode_offsets(&bytes, 409_601, 1000), None, "offset at the end");
        assert_eq!(decode_offsets(&bytes[..bytes.len() - 1], 409_601, 1001), None, "torn");
        let mut garbled = bytes;
        garbled[80] = 0x7f;
        assert_eq!(decode_offsets(&garbled, 409_601, 1001), None, "not growing");
    }

    #[test]
    fn time_entries_must_be_ascending() {
        let entries =
            [TimeEntry { timestamp: 5, relative_offset: 0 }, TimeEntry { timestamp: 9, relative_offset: 3 }];
        let bytes = encode(&entries);
        assert_eq!(bytes.len(), 24);
        assert_eq!(decode_times(&bytes, 4).unwrap(), entries);
        assert_eq!(decode_times(&bytes, 3), None);
        assert_eq!(decode_times(&encode(&[entries[1], entries[0]]), 9), None);
    }

    #[test]
    fn zeros_are_no_entry() {
        assert_eq!(decode_times(&[0; TIME_ENTRY_BYTES], 4), None);
        assert_eq!(decode_times(&[], 4), Some(Vec::new()));
    }
}

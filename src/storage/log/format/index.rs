//! The sparse indexes of a segment, in Kafka's file formats (`OffsetIndex`, `TimeIndex`).
//!
//! Offset index: 8 bytes per entry, big-endian: the last offset of a batch relative to the segment's base offset, and the position of
//! that batch. Time index: 12 bytes per entry: a timestamp, and the relative offset of the last record of the batch that raised the
//! segment's largest timestamp to it. The active segment keeps both in memory; they are written when it is rolled or closed.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::log::format::file_names::SegmentFile;
use crate::sys::Volume;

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

/// Maps offsets to positions: in memory while the segment is active, then mapped from the file or in memory.
#[derive(Debug)]
pub enum OffsetIndex {
    /// The index of the active segment, or a rebuilt one.
    Memory(Vec<OffsetEntry>),
    /// The validated bytes of a sealed segment's `.index` file.
    Mapped(Bytes),
}

impl Default for OffsetIndex {
    fn default() -> Self {
        Self::Memory(Vec::new())
    }
}

impl OffsetIndex {
    /// Number of entries.
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(entries) => entries.len(),
            Self::Mapped(bytes) => bytes.len() / OFFSET_ENTRY_BYTES,
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, at: usize) -> Option<OffsetEntry> {
        match self {
            Self::Memory(entries) => entries.get(at).copied(),
            Self::Mapped(bytes) => bytes.as_chunks().0.get(at).map(offset_entry),
        }
    }

    /// The last entry with an offset of at most `relative_offset`.
    pub fn floor_by_offset(&self, relative_offset: u32) -> Option<OffsetEntry> {
        self.floor(|entry| entry.relative_offset <= relative_offset)
    }

    /// The last entry with a position of at most `position`.
    pub fn floor_by_position(&self, position: u32) -> Option<OffsetEntry> {
        self.floor(|entry| entry.position <= position)
    }

    /// The last entry for which `holds` is true. `holds` must be true for a prefix of the entries.
    fn floor(&self, holds: impl Fn(&OffsetEntry) -> bool) -> Option<OffsetEntry> {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low + (high - low) / 2;
            if self.get(middle).is_some_and(|entry| holds(&entry)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low.checked_sub(1).and_then(|at| self.get(at))
    }

    /// The bytes of the `.index` file.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Memory(entries) => {
                let mut bytes = Vec::with_capacity(entries.len() * OFFSET_ENTRY_BYTES);
                for entry in entries {
                    bytes.put_u32(entry.relative_offset);
                    bytes.put_u32(entry.position);
                }
                bytes
            }
            Self::Mapped(bytes) => bytes.to_vec(),
        }
    }

    /// Decodes an `.index` file; `None` if it cannot belong to a segment that ends at `end_position` and `end_relative_offset`: both
    /// columns must grow and stay below the end.
    pub fn decode(bytes: &[u8], end_position: u32, end_relative_offset: u32) -> Option<Vec<OffsetEntry>> {
        let (chunks, rest) = bytes.as_chunks();
        let mut entries = Vec::with_capacity(chunks.len());
        for entry in chunks.iter().map(offset_entry) {
            let grows = entries.last().is_none_or(|last: &OffsetEntry| {
                last.relative_offset < entry.relative_offset && last.position < entry.position
            });
            if !grows || entry.position >= end_position || entry.relative_offset >= end_relative_offset {
                return None;
            }
            entries.push(entry);
        }
        rest.is_empty().then_some(entries)
    }
}

pub fn offset_entry(bytes: &[u8; OFFSET_ENTRY_BYTES]) -> OffsetEntry {
    let mut bytes = bytes.as_slice();
    OffsetEntry { relative_offset: bytes.get_u32(), position: bytes.get_u32() }
}

pub fn time_entry(bytes: &[u8; TIME_ENTRY_BYTES]) -> TimeEntry {
    let mut bytes = bytes.as_slice();
    TimeEntry { timestamp: bytes.get_i64(), relative_offset: bytes.get_u32() }
}

/// The position of a batch before `offset` in a segment of `size` bytes, from its `.index` file; 0 if the index has none. Waits for the disk.
pub fn last_position_before(
    volume: &Volume,
    directory: &str,
    base: i64,
    size: usize,
    offset: i64,
) -> std::io::Result<u32> {
    let bytes = volume.read(&SegmentFile::Index.path(directory, base))?.unwrap_or_default();
    let index = OffsetIndex::Mapped(bytes.into());
    let is_before = |entry: &OffsetEntry| {
        // Preallocated entries are zeros.
        entry.position > 0
            && base + i64::from(entry.relative_offset) < offset
            && (entry.position as usize) < size
    };
    let entries = (0..index.len()).filter_map(|at| index.get(at));
    Ok(entries.take_while(is_before).last().map_or(0, |entry| entry.position))
}

/// The bytes of the `.timeindex` file.
pub fn encode_times(entries: &[TimeEntry]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * TIME_ENTRY_BYTES);
    for entry in entries {
        bytes.put_i64(entry.timestamp);
        bytes.put_u32(entry.relative_offset);
    }
    bytes
}

/// Decodes a `.timeindex` file; `None` if it cannot belong to a segment that ends at `end_relative_offset`.
pub fn decode_times(bytes: &[u8], end_relative_offset: u32) -> Option<Vec<TimeEntry>> {
    let (chunks, rest) = bytes.as_chunks::<TIME_ENTRY_BYTES>();
    let mut entries: Vec<TimeEntry> = Vec::with_capacity(chunks.len());
    for entry in chunks.iter().map(time_entry) {
        let grows = entries.last().is_none_or(|last| {
            last.timestamp < entry.timestamp && last.relative_offset <= entry.relative_offset
        });
        if !grows || entry.relative_offset >= end_relative_offset {
            return None;
        }
        entries.push(entry);
    }
    rest.is_empty().then_some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries() -> Vec<OffsetEntry> {
        (1..=100).map(|i| OffsetEntry { relative_offset: i * 10, position: i * 4096 }).collect()
    }

    #[test]
    fn floor_is_last_entry_not_above() {
        let memory = OffsetIndex::Memory(entries());
        let mapped = OffsetIndex::Mapped(memory.encode().into());
        for index in [memory, mapped] {
            assert_eq!(index.floor_by_offset(9), None);
            assert_eq!(index.floor_by_offset(10).unwrap().position, 4096);
            assert_eq!(index.floor_by_offset(19).unwrap().position, 4096);
            assert_eq!(index.floor_by_offset(u32::MAX).unwrap().position, 409_600);
            assert_eq!(index.floor_by_position(4095), None);
            assert_eq!(index.floor_by_position(8192).unwrap().relative_offset, 20);
        }
    }

    #[test]
    fn index_that_does_not_fit_its_segment_is_rejected() {
        let bytes = OffsetIndex::Memory(entries()).encode();
        assert_eq!(OffsetIndex::decode(&bytes, 409_601, 1001).unwrap(), entries());
        assert_eq!(OffsetIndex::decode(&bytes, 409_600, 1001), None, "position at the end");
        assert_eq!(OffsetIndex::decode(&bytes, 409_601, 1000), None, "offset at the end");
        assert_eq!(OffsetIndex::decode(&bytes[..bytes.len() - 1], 409_601, 1001), None, "torn");
        let mut garbled = bytes;
        garbled[80] = 0x7f;
        assert_eq!(OffsetIndex::decode(&garbled, 409_601, 1001), None, "not growing");
    }

    #[test]
    fn time_entries_must_be_ascending() {
        let entries =
            [TimeEntry { timestamp: 5, relative_offset: 0 }, TimeEntry { timestamp: 9, relative_offset: 3 }];
        let bytes = encode_times(&entries);
        assert_eq!(bytes.len(), 24);
        assert_eq!(decode_times(&bytes, 4).unwrap(), entries);
        assert_eq!(decode_times(&bytes, 3), None);
        assert_eq!(decode_times(&encode_times(&[entries[1], entries[0]]), 9), None);
    }
}

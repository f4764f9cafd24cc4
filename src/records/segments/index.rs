//! The entries of `.index` and `.timeindex` files as commands show them: unchecked, and with absolute
//! offsets.

use std::io;
use std::path::Path;

use ketcd_base::sys::files::read;
use ketcd_log::format::index;
use serde::Serialize;

/// Kafka's largest index file is 10 MiB by default; files larger than this limit are not read to the end.
const INDEX_BYTES_MAX: u64 = 1 << 30;
/// An entry of an `.index`: the batch at `position` holds `offset`, or a later batch does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct OffsetEntry {
    pub offset: i64,
    /// The position in the segment file, in bytes.
    pub position: u64,
}

/// An entry of a `.timeindex`: no record up to `offset` has a later timestamp than `timestamp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct TimeEntry {
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    pub offset: i64,
}

/// Reads an `.index`.
pub fn offsets(path: &Path, base_offset: i64) -> io::Result<Vec<OffsetEntry>> {
    let absolute = |it: index::OffsetEntry| OffsetEntry {
        offset: base_offset + i64::from(it.relative_offset),
        position: it.position.into(),
    };
    Ok(entries(path)?.iter().map(index::offset_entry).map(absolute).collect())
}

/// Reads a `.timeindex`.
pub fn times(path: &Path, base_offset: i64) -> io::Result<Vec<TimeEntry>> {
    let absolute = |it: index::TimeEntry| TimeEntry {
        timestamp: it.timestamp,
        offset: base_offset + i64::from(it.relative_offset),
    };
    Ok(entries(path)?.iter().map(index::time_entry).map(absolute).collect())
}

/// The entries of a file; none if it does not exist. The file is preallocated with zeros. A real entry of
/// zeros (first offset, first byte) carries no information anyway.
fn entries<const BYTES: usize>(path: &Path) -> io::Result<Vec<[u8; BYTES]>> {
    let bytes = match read::small(path, INDEX_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let (entries, _) = bytes.as_chunks();
    Ok(entries.iter().copied().take_while(|entry| entry.iter().any(|byte| *byte != 0)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_end_at_preallocated_zeros() {
        let directory = support::directory();
        let path = directory.path().join("00000000000000000100.index");
        let mut bytes = [5_u32.to_be_bytes(), 4096_u32.to_be_bytes()].concat();
        bytes.extend([0; 80]);
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(offsets(&path, 100).unwrap(), [OffsetEntry { offset: 105, position: 4096 }]);
        let mut bytes = [&1000_i64.to_be_bytes()[..], &7_u32.to_be_bytes()[..]].concat();
        bytes.extend([0; 24]);
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(times(&path, 100).unwrap(), [TimeEntry { timestamp: 1000, offset: 107 }]);
    }
}

//! Walks through the batches of a segment file, for recovery and to rebuild indexes and producer state. The
//! functions here wait for the disk.
//!
//! A scan stops at the first invalid batch and reports why. [`super::judge`] decides whether that is damage.
//! A scan can begin at a *row* of `ketcd-segments` ([`super::rows`]) instead of the start of the file.

use std::io;
use std::sync::Arc;

use ketcd_base::sys::{Map, Volume};
use ketcd_base::types::LeaderEpoch;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};

use super::end::{LastBatch, SegmentEnd};
use super::rows::Row;
use crate::format::file_names::SegmentFile;
use crate::format::index::{IndexSums, OffsetEntry, TimeEntry};

/// The number of bytes that a scan reads ahead at a time.
const STRIDE_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct ScanOptions {
    /// The base offset of the segment. The first batch must have this offset, unless `gaps` is set.
    pub base_offset: i64,
    /// Batches with offsets from this offset on may not have been synced, so the scan checks their CRC and
    /// stops at a wrong CRC. Of earlier batches, it checks only the headers.
    pub verify_from: i64,
    /// The last batch according to the segment's newest row. If the scan finds a batch with the same position
    /// and CRC, that batch must also have the same end offset and leader epoch.
    pub listed: Option<LastBatch>,
    /// Whether offsets may be missing, as in a compacted log.
    pub gaps: bool,
    /// The scan stops at a batch that ends after this offset.
    pub end_offset: i64,
    /// The topic's `index.interval.bytes`, for the indexes that the scan builds.
    pub interval_bytes: u32,
}

impl ScanOptions {
    /// Returns the options for a segment whose batches are synced and were checked before. Such a scan checks
    /// no CRC, allows gaps in the offsets, and builds no index.
    pub const fn known(base_offset: i64) -> Self {
        Self {
            base_offset,
            verify_from: i64::MAX,
            listed: None,
            gaps: true,
            end_offset: i64::MAX,
            interval_bytes: u32::MAX,
        }
    }

    /// Whether the batch at `position` has offsets that can follow the end offset `expected`.
    pub fn accepts_offsets(&self, position: u32, expected: i64, header: &BatchHeader) -> bool {
        (header.base_offset == expected || (self.gaps && header.base_offset > expected))
            && header.next_offset() <= self.end_offset
            && self
                .listed_at(position, header)
                .is_none_or(|listed| listed.next_offset == header.next_offset())
    }

    fn listed_at(&self, position: u32, header: &BatchHeader) -> Option<LastBatch> {
        self.listed.filter(|listed| listed.position == position && listed.crc == header.crc)
    }
}

/// What a scan has found so far. [`resume`] continues from it.
#[derive(Debug, Clone)]
pub(crate) struct Scan {
    /// The end of the last valid batch.
    pub end: SegmentEnd,
    /// The leader epoch of the last valid batch, or -1 if there is no such batch.
    pub epoch: LeaderEpoch,
    /// The lengths and checksums of the entries that are already in the index files. `index` and `times` hold
    /// the entries that follow them.
    pub stored: IndexSums,
    pub index: Vec<OffsetEntry>,
    pub times: Vec<TimeEntry>,
    /// Why the scan ended early. It is `None` if the scan reached zeros or the end of the file.
    pub stopped_by: Option<String>,
}

impl Scan {
    pub fn of_empty(base_offset: i64) -> Self {
        Self {
            end: SegmentEnd::of_empty(base_offset),
            epoch: LeaderEpoch(-1),
            stored: IndexSums::default(),
            index: Vec::new(),
            times: Vec::new(),
            stopped_by: None,
        }
    }

    /// Returns the state for a scan that begins at `position` and knows nothing of the batches before it.
    pub fn within(base_offset: i64, position: u32) -> Self {
        let header_sum = (position == 0).then_some(0);
        let end = SegmentEnd { position, header_sum, ..SegmentEnd::of_empty(base_offset) };
        Self { end, ..Self::of_empty(base_offset) }
    }

    /// Returns the state that a scan would have at the end of `row`, without reading a batch.
    pub fn at(row: &Row) -> Self {
        let epoch = LeaderEpoch(row.end.last_batch.map_or(-1, |last| last.epoch));
        Self { end: row.end, epoch, stored: row.indexes, ..Self::of_empty(row.end.base_offset) }
    }

    /// Adds the next batch to the indexes and moves the end.
    pub fn add(&mut self, header: &BatchHeader, interval_bytes: u32) {
        if let Some((entry, time)) = self.end.add(header, interval_bytes) {
            self.index.push(entry);
            self.times.extend(time);
        }
        self.epoch = LeaderEpoch(header.partition_leader_epoch);
    }

    /// Adds the time index entry for the largest timestamp, unless the index already has that timestamp.
    pub fn finish_times(&mut self) {
        self.times.extend(self.end.next_time_entry());
    }
}

/// Scans the file in `map` up to its first invalid batch, and calls `each` with the header and the bytes of
/// every valid batch. The bytes of a control batch are loaded into memory first. Touching the records of
/// other batches may wait for the disk.
pub(crate) fn scan(
    map: &Map,
    options: ScanOptions,
    each: impl FnMut(&BatchHeader, &[u8]),
) -> io::Result<Scan> {
    scan_from(map, 0, options, each)
}

/// Scans the file in `map` from the batch at `position` up to the first invalid batch, and calls `each` for
/// every valid batch. The indexes in the result lack the batches before `position`.
pub(crate) fn scan_from(
    map: &Map,
    position: u32,
    options: ScanOptions,
    each: impl FnMut(&BatchHeader, &[u8]),
) -> io::Result<Scan> {
    resume(map, Scan::within(options.base_offset, position), options, each)
}

/// Continues a scan after the batches that it has already `found`, without reading them again. Calls `each`
/// for every further batch, up to the first invalid batch.
pub(crate) fn resume(
    map: &Map,
    mut found: Scan,
    options: ScanOptions,
    mut each: impl FnMut(&BatchHeader, &[u8]),
) -> io::Result<Scan> {
    let mut present = found.end.position as usize;
    loop {
        let start = found.end.position as usize;
        let Some(rest) = map.get(start..map.len()) else {
            return Ok(stopped(found, "the file ends before the start of the scan".to_owned()));
        };

        let (head, _) = rest.split_at(rest.len().min(BATCH_HEADER_BYTES));
        present = read_ahead(map, present, start + head.len())?;
        // Zeros are space for later records: the log ends here (rule S7).
        if head.iter().all(|byte| *byte == 0) {
            return Ok(found);
        }

        let header = match BatchHeader::parse(head) {
            Ok(header) => header,
            Err(error) => return Ok(stopped(found, error.to_string())),
        };
        let Some(batch) = rest.get(..header.size_bytes()) else {
            return Ok(stopped(found, "the batch is longer than the file".to_owned()));
        };
        if let Err(reason) = continues(&found, &header, options) {
            return Ok(stopped(found, reason));
        }

        if header.next_offset() > options.verify_from {
            present = read_ahead(map, present, start + batch.len())?;
            if let Err(error) = header.verify_crc(batch) {
                return Ok(stopped(found, error.to_string()));
            }
        }
        if header.is_control() {
            present = read_ahead(map, present, start + batch.len())?;
        }

        found.add(&header, options.interval_bytes);
        each(&header, batch);
    }
}

/// Maps the whole `.log` file of a segment.
pub(crate) fn map_segment(volume: &Arc<Volume>, directory: &str, base_offset: i64) -> io::Result<Map> {
    map_file(volume, &SegmentFile::Log.path(directory, base_offset))
}

pub(crate) fn map_file(volume: &Arc<Volume>, path: &str) -> io::Result<Map> {
    let file = volume.open_file(path)?;
    // A position has 32 bits, so no batch can lie beyond the first 4 GiB.
    file.map(usize::try_from(file.size()?).unwrap_or(usize::MAX).min(u32::MAX as usize))
}

/// Builds the indexes of a segment whose batches are valid up to `end_position`.
pub(crate) fn index_of(
    map: &Map,
    base_offset: i64,
    end_position: u32,
    interval_bytes: u32,
) -> io::Result<Scan> {
    let options = ScanOptions { interval_bytes, ..ScanOptions::known(base_offset) };
    let mut found = scan(&map.first(end_position as usize), options, |_, _| {})?;
    found.finish_times();
    Ok(found)
}

/// Returns the position after the batch that begins at `position`.
pub(crate) fn next_position(position: u32, header: &BatchHeader) -> u32 {
    let size = u32::try_from(header.size_bytes()).expect("the length in a batch header has 31 bits");
    position.saturating_add(size)
}

fn stopped(mut found: Scan, reason: String) -> Scan {
    found.stopped_by = Some(reason);
    found
}

/// Checks that the batch with `header` can follow the batches that were `found`: its offsets continue theirs,
/// and its leader epoch is not lower (rule S8). The error is the reason, in words for an operator.
pub(crate) fn continues(found: &Scan, header: &BatchHeader, options: ScanOptions) -> Result<(), String> {
    let expected = found.end.offset;
    if !options.accepts_offsets(found.end.position, expected, header) {
        return Err(format!("base offset {} follows end offset {expected}", header.base_offset));
    }
    let epoch = LeaderEpoch(header.partition_leader_epoch);
    let listed = options.listed_at(found.end.position, header);
    if epoch < found.epoch || listed.is_some_and(|listed| listed.epoch != epoch.get()) {
        return Err(format!("leader epoch {epoch} follows {}", found.epoch));
    }
    Ok(())
}

/// Makes sure that the bytes up to `needed` are in memory, given that the bytes up to `present` already are.
/// If it must read, it reads [`STRIDE_BYTES`] more. Returns the new end of the bytes in memory.
pub(crate) fn read_ahead(map: &Map, present: usize, needed: usize) -> io::Result<usize> {
    if needed <= present {
        return Ok(present);
    }
    let end = needed.saturating_add(STRIDE_BYTES).min(map.len());
    map.populate(present..end)?;
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::empty::empty_batch;

    #[test]
    fn scan_that_starts_after_the_end_of_the_file_says_so() {
        let batch = empty_batch(0, 1, 0);
        let directory = support::directory_in_memory();
        let volume = Volume::open(directory.path()).unwrap();
        volume.write_rebuildable("segment", &batch).unwrap();
        let map = map_file(&volume, "segment").unwrap();

        let size = u32::try_from(batch.len()).unwrap();
        let reason = |start| scan_from(&map, start, ScanOptions::known(0), |_, _| {}).unwrap().stopped_by;
        assert_eq!(reason(size), None);
        assert_eq!(reason(size + 1).as_deref(), Some("the file ends before the start of the scan"));
    }
}

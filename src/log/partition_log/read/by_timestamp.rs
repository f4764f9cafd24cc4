//! Finds offsets by timestamp, for ListOffsets. A search runs on a storage thread, because it reads batches.
//!
//! A *hole* is a damaged or missing range of a segment. A search for a timestamp fails if its answer may lie
//! in a hole, because a later offset would make the client skip records.

use std::cmp::Reverse;
use std::sync::Arc;

use ketcd_base::sys::Map;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Millis, Offset};
use ketcd_config::TopicConfig;
use ketcd_protocol::records;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::compression::{self, CompressionError};

use super::segment_of;
use crate::background::io_threads::Work;
use crate::error::ReadError;
use crate::format::index::TimeEntry;
use crate::format::offset;
use crate::partition_log::Log;
use crate::partition_log::write::validate::plain_bytes_max;
use crate::segment::Segment;
use crate::segment::holes::Hole;
use crate::segment::scan::next_position;

/// A record found by its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    pub timestamp: Millis,
    pub offset: Offset,
    /// The leader epoch of the record's batch, or `None` if the batch has no epoch.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl Log {
    /// Finds the first record before `end` whose timestamp is at least `timestamp`. Decompresses batches as
    /// needed.
    pub fn offset_for_timestamp(
        self: &Arc<Self>,
        timestamp: Millis,
        end: Offset,
    ) -> MaybeFuture<Result<Option<FoundOffset>, ReadError>> {
        self.search(move |log, segments| {
            let start = log.log_start_offset().get();
            // `passed` is a hole at the end of a segment that the search has passed. The wanted record may
            // have been in that hole, unless the first record after the hole is still too old.
            let mut passed: Option<Hole> = None;
            for segment in segments.iter().filter(|segment| segment.base_offset() < end.get()) {
                if segment.size_bytes() > 0 {
                    let hole = passed.take();
                    let search = SegmentSearch { log, segment, from: start };
                    if log.largest_timestamp_of(segment) >= timestamp
                        && let Some(found) = search.first_since(timestamp)?
                    {
                        return match hole {
                            Some(hole) if search.first_since(Millis::MIN)? == Some(found) => {
                                Err(hole.error())
                            }
                            _ => Ok((found.offset < end).then_some(found)),
                        };
                    }
                }
                passed = segment.hole_ahead_of(segment.end_offset() - 1).or(passed);
            }
            passed.map_or(Ok(None), |hole| Err(hole.error()))
        })
    }

    /// Finds the record before `end` that has the largest timestamp. Of several such records, it finds the
    /// first.
    pub fn max_timestamp_offset(
        self: &Arc<Self>,
        end: Offset,
    ) -> MaybeFuture<Result<Option<FoundOffset>, ReadError>> {
        self.search(move |log, segments| {
            let start = log.log_start_offset().get();
            let with_records = segments.iter().filter(|segment| segment.size_bytes() > 0);
            let mut by_time: Vec<_> =
                with_records.map(|segment| (log.largest_timestamp_of(segment), segment)).collect();
            by_time.sort_by_key(|(largest, _)| Reverse(*largest));
            let mut best: Option<FoundOffset> = None;
            for (largest, segment) in by_time {
                if largest < 0 || best.is_some_and(|best| best.timestamp > largest) {
                    break;
                }
                let search = SegmentSearch { log, segment, from: start };
                let found = search.first_since(largest)?.filter(|found| found.offset < end);
                // The record with the segment's largest timestamp may lie before the log start offset, or at
                // or after `end`. Then the other batches of the segment must be compared.
                let found = match found {
                    None => search.largest_before(end.get())?,
                    found => found,
                };
                best = best.into_iter().chain(found).max_by_key(|one| (one.timestamp, Reverse(one.offset)));
            }
            Ok(best)
        })
    }

    /// Runs `read` on a storage thread, with the segments from the log start offset on. Repeats it if one of
    /// the segments was replaced meanwhile, or if it has failed and a segment has left the log.
    fn search<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl Fn(&Arc<Self>, &[Arc<Segment>]) -> Result<T, ReadError> + Send + 'static,
    ) -> MaybeFuture<Result<T, ReadError>> {
        self.when_open(Work::LookUp, move |log| {
            loop {
                let segments = log.segments().ok_or_else(|| log.why_closed())?;
                log.touch();
                let first = segment_of(&segments, log.log_start_offset().get());
                let found = read(log, segments.get(first..).expect("a search ends within the segments"));

                if let Err(ReadError::Damaged { segment: base, position, .. }) = &found
                    && let Some(segment) = segments.get(segment_of(&segments, base.get()))
                    && !segment.has_hole_at(*position)
                {
                    log.check(segment, 0..segment.size_bytes())?;
                }

                let has_left = |segment| found.is_err() && !log.has_segment(segment);
                if !segments.iter().any(|segment| segment.is_replaced() || has_left(segment)) {
                    return found;
                }
                // Wait until the replacement of the segment is complete, which releases this lock.
                drop(log.swapping.read());
            }
        })
    }

    /// Returns the last entry of a segment's time index for which `holds` is true. Waits for the disk.
    pub(crate) fn last_time_entry(
        &self,
        segment: &Arc<Segment>,
        holds: impl Fn(&TimeEntry) -> bool,
    ) -> Result<Option<TimeEntry>, ReadError> {
        self.retry(|| segment.floor_in(&segment.indexes.times, &holds))
    }
}

/// A search by timestamp among the records of one segment. Its methods wait for the disk.
struct SegmentSearch<'a> {
    log: &'a Log,
    segment: &'a Arc<Segment>,
    /// The search ignores the records before this offset.
    from: i64,
}

impl SegmentSearch<'_> {
    /// Finds the first record whose timestamp is at least `timestamp`.
    fn first_since(&self, timestamp: Millis) -> Result<Option<FoundOffset>, ReadError> {
        let Self { log, segment, from } = *self;
        // The search can begin at the last index entry with a smaller timestamp, because all batches up to
        // that entry have smaller timestamps too.
        let floor = log.last_time_entry(segment, |entry| entry.timestamp < timestamp)?;
        let begin = floor.map_or(0, |entry| i64::from(entry.relative_offset)) + segment.base_offset();
        let end_position = segment.size_bytes();
        let map = log.retry(|| segment.map(end_position, log.config_ref().segment_bytes))?;
        let mut position = log.retry(|| segment.position_of(&map, begin.max(from)))?;
        while position < end_position {
            let header = self.checked_header(&map, position, end_position)?;
            if header.max_timestamp >= timestamp && header.last_offset() >= from {
                let found = self.find_in_batch(&map, position, &header, timestamp)?;
                if let Some(found) = found.filter(|found| found.timestamp >= timestamp) {
                    return Ok(Some(found));
                }
            }
            position = next_position(position, &header);
        }
        Ok(None)
    }

    /// Returns the header of the batch at `position`, and fails if that batch is damaged. Without this check,
    /// a damaged timestamp could make a search skip the batch.
    fn checked_header(&self, map: &Map, position: u32, end_position: u32) -> Result<BatchHeader, ReadError> {
        let Self { log, segment, .. } = *self;
        let header = log.retry(|| segment.header_at(map, position, end_position))?;
        let hole = || segment.holes().into_iter().find(|hole| hole.bytes.contains(&position));
        if hole().is_none()
            && let Some(unchecked) = segment.checks.unchecked(position..next_position(position, &header))
        {
            log.check(segment, unchecked)?;
        }
        hole().map_or(Ok(header), |hole| Err(hole.error()))
    }

    /// Finds the first record with the largest timestamp among the records before the offset `end`. Reads
    /// the header of each of their batches.
    fn largest_before(&self, end: i64) -> Result<Option<FoundOffset>, ReadError> {
        let Self { log, segment, from } = *self;
        let end_position = segment.size_bytes();
        let map = log.retry(|| segment.map(end_position, log.config_ref().segment_bytes))?;
        let mut position = log.retry(|| segment.position_of(&map, from))?;

        let mut largest: Option<(Millis, u32, BatchHeader)> = None;
        while position < end_position {
            let header = log.retry(|| segment.header_at(&map, position, end_position))?;
            if header.base_offset >= end {
                break;
            }
            // The first batch may begin before `from`, and its `max_timestamp` may belong to a deleted
            // record.
            let timestamp = if header.base_offset < from {
                let left = self.find_in_batch(&map, position, &header, Millis::MAX)?;
                left.map_or(-1, |left| left.timestamp)
            } else {
                header.max_timestamp
            };
            if timestamp > largest.as_ref().map_or(-1, |(largest, ..)| *largest) {
                largest = Some((timestamp, position, header));
            }
            position = next_position(position, &header);
        }

        let Some((timestamp, position, header)) = largest else { return Ok(None) };
        self.find_in_batch(&map, position, &header, timestamp)
    }

    /// Loads the batch at `position`, and searches its records with the function [`find_in_batch`].
    fn find_in_batch(
        &self,
        map: &Map,
        position: u32,
        header: &BatchHeader,
        timestamp: Millis,
    ) -> Result<Option<FoundOffset>, ReadError> {
        let Self { log, segment, from } = *self;
        map.populate(position as usize..next_position(position, header) as usize)
            .map_err(|error| log.read_failed(segment, error))?;

        let damaged = |reason: String| ReadError::Damaged {
            segment: offset(segment.base_offset()),
            position,
            reason: reason.into(),
        };
        match segment.batch_at(map, position) {
            Some((header, bytes)) => {
                find_in_batch(&header, &bytes, timestamp, from, &log.config_ref()).map_err(damaged)
            }
            // A truncation has removed the batch since the caller read its header.
            None if next_position(position, header) > segment.size_bytes() => Ok(None),
            None => Err(damaged("the header of the batch has changed".to_owned())),
        }
    }
}

/// Finds the first record of a batch, at or after the offset `from`, whose timestamp is at least `timestamp`.
/// If all these records are older, the result is the record with the largest timestamp. `bytes` is the whole
/// batch, including its header.
///
/// If the records decompress to more bytes than the topic allows, the result is the first offset of the batch
/// that is not before `from`. A reader that starts there misses nothing.
pub fn find_in_batch(
    header: &BatchHeader,
    bytes: &[u8],
    timestamp: Millis,
    from: i64,
    config: &TopicConfig,
) -> Result<Option<FoundOffset>, String> {
    let found = |timestamp: Millis, at: i64| FoundOffset {
        timestamp,
        offset: offset(at),
        leader_epoch: (header.partition_leader_epoch >= 0)
            .then_some(LeaderEpoch(header.partition_leader_epoch)),
    };
    let first = || found(header.max_timestamp, header.base_offset.max(from));
    if header.has_log_append_time() {
        return Ok(Some(first()));
    }

    let codec = header.codec().ok_or("the codec is unknown")?;
    let body = bytes.get(BATCH_HEADER_BYTES..).ok_or("the batch is shorter than its header")?;
    let plain = match compression::decompress(codec, body, plain_bytes_max(config)) {
        Ok(plain) => plain,
        Err(CompressionError::TooLarge { .. }) => return Ok(Some(first())),
        Err(error) => return Err(error.to_string()),
    };

    let mut largest: Option<(Millis, i64)> = None;
    for record in records::walk(&plain, header.record_count) {
        let record = record.map_err(|error| error.to_string())?;
        let at = header.base_offset + i64::from(record.offset_delta);
        let time = header.base_timestamp.wrapping_add(record.timestamp_delta);
        if at >= from && largest.is_none_or(|(largest, _)| time > largest) {
            largest = Some((time, at));
            if time >= timestamp {
                break;
            }
        }
    }

    Ok(largest.map(|(time, at)| found(time, at)))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::format::empty::empty_batch;
    use crate::format::file_names::SegmentFile;
    use crate::testing::{Fixture, NOW, append_ok, batch, config};

    #[test]
    fn batch_that_is_damaged_during_a_search_is_an_error() {
        let fixture = Fixture::new();
        let log = fixture.log(config());
        append_ok(&log, batch(NOW, &[b"value"]));

        let segment = Arc::clone(&log.segments().unwrap()[0]);
        let size = segment.size_bytes();
        let map = log.retry(|| segment.map(size, size)).unwrap();
        let search = SegmentSearch { log: &log, segment: &segment, from: 0 };
        let header = search.checked_header(&map, 0, size).unwrap();
        let find = || search.find_in_batch(&map, 0, &header, NOW);
        assert!(find().unwrap().is_some());

        let file = File::options().write(true).open(fixture.file(&SegmentFile::Log.name(0))).unwrap();
        let magic_position = 16;
        file.write_all_at(&[9], magic_position).unwrap();
        assert!(matches!(find(), Err(ReadError::Damaged { position: 0, .. })));
    }

    #[test]
    fn batch_that_is_shorter_than_its_header_is_an_error() {
        let bytes = empty_batch(0, 1, 0);
        let header = BatchHeader::parse(&bytes).unwrap();

        assert_eq!(find_in_batch(&header, &bytes, NOW, 0, &config()), Ok(None));
        assert!(find_in_batch(&header, &bytes[..BATCH_HEADER_BYTES - 1], NOW, 0, &config()).is_err());
    }
}

//! Finds the batches of a damaged segment whose checksums are right.
//!
//! The value of a record may contain batches, which a search through a damaged batch would find. So the search skips as much of that batch
//! as its records or its length prove to be part of it.

use std::io;
use std::ops::Range;

use crate::log::partition_log::recovery::damage::{good_batch, has_checksum_of, header_at, next_good_batch};
use crate::log::segment::scan::read_ahead;
use crate::protocol::codec::varint;
use crate::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::protocol::records::compression::Codec;
use crate::protocol::records::walk;
use crate::sys::Map;

/// Batches with right checksums, and with neither bytes nor offsets between them.
#[derive(Debug)]
pub(super) struct Run {
    pub bytes: Range<usize>,
    pub offsets: Range<i64>,
    pub batches: u32,
}

/// The runs of a segment, in the order of the file. Their offsets may be wrong.
pub(super) fn find(map: &Map) -> io::Result<Vec<Run>> {
    let mut runs: Vec<Run> = Vec::new();
    let mut present = 0;
    let mut at = 0;
    while at < map.len() {
        let Some(header) = good_batch(map, &mut present, at, 0)? else {
            at = end_of_damage(map, at)?;
            continue;
        };

        let end = at + header.size_bytes();
        match runs.last_mut() {
            Some(run) if run.bytes.end == at && run.offsets.end == header.base_offset => {
                run.bytes.end = end;
                run.offsets.end = header.next_offset();
                run.batches += 1;
            }
            _ => runs.push(Run {
                bytes: at..end,
                offsets: header.base_offset..header.next_offset(),
                batches: 1,
            }),
        }
        at = end;
    }
    Ok(runs)
}

impl Run {
    /// Whether no bytes are between it and the `previous` run, or the beginning of the file.
    pub fn directly_follows(&self, previous: Option<&Self>) -> bool {
        self.bytes.start == previous.map_or(0, |previous| previous.bytes.end)
    }

    /// Calls `visit` with the position and the header of each batch. The bytes before `present` are in memory.
    pub fn for_each_batch(
        &self,
        map: &Map,
        present: &mut usize,
        mut visit: impl FnMut(usize, BatchHeader),
    ) -> io::Result<()> {
        let mut at = self.bytes.start;
        while at < self.bytes.end {
            *present = read_ahead(map, *present, at + BATCH_HEADER_BYTES)?;
            let header = header_at(map, at)
                .ok_or_else(|| io::Error::other("a segment has changed while it was read"))?;
            visit(at, header);
            at += header.size_bytes();
        }
        Ok(())
    }
}

/// The position of the first good batch after the damaged batches that begin at `at`, or the end of the file.
fn end_of_damage(map: &Map, mut at: usize) -> io::Result<usize> {
    let search = |from| io::Result::Ok(next_good_batch(map, from, 0)?.map_or(map.len(), |(found, _)| found));
    map.populate(at..map.len())?;

    let mut found = search(at + 1)?;
    while at + BATCH_HEADER_BYTES <= found
        && let Some(end) = end_of_damaged_batch(map, at, found)?
    {
        at = end;
        if found < end {
            found = search(end)?;
        }
    }
    Ok(found)
}

/// How far the damaged batch at `at` is known to reach. The next good batch is at `found`, inside of it or after it.
fn end_of_damaged_batch(map: &Map, at: usize, found: usize) -> io::Result<Option<usize>> {
    let is_boundary = |position| position == map.len() || header_at(map, position).is_some();

    let records = well_formed_records(map, at + BATCH_HEADER_BYTES);
    if is_boundary(records.end) {
        return Ok(Some(records.end));
    }

    // A wrong length would skip intact batches, so it counts only if something confirms it.
    if let Some(header) = header_at(map, at)
        && !has_checksum_of(map, at..found, &header)?
    {
        let end = at + header.size_bytes();
        if is_boundary(end) {
            return Ok(Some(end));
        }
        if header.codec() == Some(Codec::None) && is_record_cut(map, records.end, end) {
            return Ok(Some(map.len()));
        }
    }

    Ok((!records.is_empty()).then_some(records.end))
}

/// The bytes from `start` on that are uncompressed records. A batch begins with a zero, which no record does.
fn well_formed_records(map: &Map, start: usize) -> Range<usize> {
    let mut end = start;
    while let Some(Ok(record)) = walk(map.get(end..map.len()).unwrap_or_default(), 1).next() {
        end += record.raw.len();
    }
    start..end
}

/// Whether the record at `at` ends after the file, but within its batch, which ends at `batch_end`.
fn is_record_cut(map: &Map, at: usize, batch_end: usize) -> bool {
    let mut rest = map.get(at..map.len()).unwrap_or_default();
    let length = varint::take_i32(&mut rest).and_then(|length| usize::try_from(length).ok());
    let end = map.len() - rest.len() + length.unwrap_or(0);
    map.len() < end && end <= batch_end
}

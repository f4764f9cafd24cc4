//! Repairs a log with damaged batches in its middle, while no broker uses it. For the last copy of a partition (rule S9).
//!
//! Replaces damaged batches by one empty batch that covers their offsets, as compaction does (`DefaultRecordBatch`): every valid
//! record keeps its offset, and readers skip the empty batch.

use std::io;
use std::sync::Arc;

use super::damage::{good_batch, next_good_batch};
use crate::log::format::empty::empty_batch;
use crate::log::format::file_names::SegmentFile;
use crate::log::format::offset;
use crate::log::log_dir::gate;
use crate::log::segment::listing::Listing;
use crate::log::segment::scan::map_segment;
use crate::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::sys::{DataFile, Map, Volume};
use crate::types::Offset;

/// Suffix of the old file of a repaired segment. After another repair, a number follows.
const DAMAGED_SUFFIX: &str = ".damaged";
/// Suffix of a segment that is not complete yet.
const REPAIRED_SUFFIX: &str = ".repaired";
/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// A range of damaged bytes in the middle of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hole {
    /// Base offset of the segment.
    pub segment: Offset,
    /// The position in its file.
    pub position: u64,
    /// The length of the range.
    pub size_bytes: u64,
    /// The first lost offset.
    pub from: Offset,
    /// The offset after the last lost one.
    pub to: Offset,
    /// Leader epoch of the batch before the range.
    epoch: i32,
}

/// Finds damaged ranges that are followed by valid batches, in the log in the directory `partition` of a log directory. Reads the
/// whole log.
pub fn holes(volume: &Arc<Volume>, partition: &str) -> io::Result<Vec<Hole>> {
    let bases = Listing::read(volume, partition)?.unwrap_or_default().bases;
    let mut holes = Vec::new();
    let mut epoch = -1;
    for (at, base) in bases.iter().enumerate() {
        let map = map_segment(volume, partition, *base)?;
        epoch = holes_of(&map, *base, bases.get(at + 1).copied(), epoch, &mut holes)?;
    }
    Ok(holes)
}

/// Finds the holes of one segment; returns the epoch of its last valid batch.
fn holes_of(
    map: &Map,
    base: i64,
    next_base: Option<i64>,
    mut epoch: i32,
    holes: &mut Vec<Hole>,
) -> io::Result<i32> {
    let mut at = 0;
    let mut next = base;
    let mut present = 0;
    let hole = |at: usize, end: usize, from: i64, to: i64, epoch: i32| Hole {
        segment: offset(base),
        position: at as u64,
        size_bytes: (end - at) as u64,
        from: offset(from),
        to: offset(to),
        epoch,
    };
    while at + BATCH_HEADER_BYTES <= map.len() {
        if let Some(header) = good_batch(map, &mut present, at, next)?
            && !has_too_high_offset(map, &mut present, at, &header, next, next_base)?
        {
            at += header.size_bytes();
            next = header.next_offset();
            epoch = header.partition_leader_epoch;
            continue;
        }
        let Some((good, header)) = next_good_batch(map, at + 1, next)? else { break };
        holes.push(hole(at, good, next, header.base_offset, epoch));
        at = good;
        next = header.base_offset;
    }
    // At the end of the last segment, the broker truncates incomplete batches itself.
    if let Some(next_base) = next_base
        && next < next_base
        && at < map.len()
    {
        holes.push(hole(at, map.len(), next, next_base, epoch));
    }
    Ok(epoch)
}

/// No checksum covers a base offset. If the batch at `at` begins after `expected` and overlaps its successor, although it would fit between
/// the two, it is the damaged one.
fn has_too_high_offset(
    map: &Map,
    present: &mut usize,
    at: usize,
    header: &BatchHeader,
    expected: i64,
    next_base: Option<i64>,
) -> io::Result<bool> {
    let gap = header.base_offset - expected;
    if gap == 0 {
        return Ok(false);
    }

    let end = at + header.size_bytes();
    let successor = good_batch(map, present, end, header.next_offset() - gap)?;
    let limit = successor.map(|successor| successor.base_offset).or(next_base);
    Ok(limit.is_some_and(|limit| limit < header.next_offset()))
}

/// Rewrites the segments with `holes`, with empty batches in their place. The old files are kept with the suffix `.damaged`; the
/// broker rebuilds the indexes. After a crash each segment is old or new, and the call may be repeated.
pub fn repair_holes(volume: &Arc<Volume>, partition: &str, holes: &[Hole]) -> io::Result<()> {
    for of_segment in holes.chunk_by(|one, other| one.segment == other.segment) {
        let Some(first) = of_segment.first() else { continue };
        let base = first.segment.get();
        let path = SegmentFile::Log.path(partition, base);
        let repaired = format!("{path}{REPAIRED_SUFFIX}");
        gate::remove_other_file(volume, &repaired)?;
        let map = map_segment(volume, partition, base)?;
        // An empty file with the mode of the old one.
        volume.copy_start(&volume.root().join(&path), &repaired, 0)?;
        let output = volume.create_file(&repaired)?;
        let mut from = 0;
        let mut end = 0;
        for hole in of_segment {
            let position = usize::try_from(hole.position).unwrap_or(usize::MAX);
            copy(&map, from..position, &output, &mut end)?;
            if hole.from < hole.to {
                let empty = empty_batch(hole.from.get(), hole.to.get(), hole.epoch.max(0));
                output.write_at(&empty, end)?;
                end += empty.len() as u64;
            }
            from = position + usize::try_from(hole.size_bytes).unwrap_or(usize::MAX);
        }
        copy(&map, from..map.len(), &output, &mut end)?;
        output.sync()?;
        for kind in [SegmentFile::Index, SegmentFile::TimeIndex] {
            gate::remove_other_file(volume, &kind.path(partition, base))?;
        }
        let damaged = free_name(volume, format!("{path}{DAMAGED_SUFFIX}"))?;
        volume.link_or_copy(&volume.root().join(&path), &damaged)?;
        volume.open_file(&damaged)?.sync()?;
        // ORDER: both files are synced before the new one gets the segment's name. The name always has a file: without one, the next call
        // would not find the segment.
        volume.rename(&repaired, &path)?;
        volume.sync_directory(partition)?;
    }
    Ok(())
}

/// The path, with a number if there is such a file: that is the original of an earlier repair.
fn free_name(volume: &Volume, path: String) -> io::Result<String> {
    let mut free = path.clone();
    for number in 2.. {
        if volume.file_size(&free)?.is_none() {
            break;
        }
        free = format!("{path}.{number}");
    }
    Ok(free)
}

/// Appends a part of a segment to `output`, which ends at `end`.
pub(in crate::log) fn copy(
    map: &Map,
    range: std::ops::Range<usize>,
    output: &DataFile,
    end: &mut u64,
) -> io::Result<()> {
    for from in range.clone().step_by(COPY_BYTES) {
        let piece = from..(from + COPY_BYTES).min(range.end);
        map.populate(piece.clone())?;
        let bytes = map.get(piece).unwrap_or_default();
        output.write_at(bytes, *end)?;
        *end += bytes.len() as u64;
    }
    Ok(())
}

//! Repairs a log with damaged batches, while no broker uses it. For the last copy of a partition (rule S9).
//!
//! Replaces damaged batches by empty batches that cover their offsets, as compaction does (`DefaultRecordBatch`): every valid
//! record keeps its offset, and readers skip the empty batches. Abort markers are restored from the transaction index.

mod holes;
mod order;
mod runs;

use std::io;
use std::sync::Arc;

pub use self::holes::{Hole, holes};
use crate::log::format::file_names::SegmentFile;
use crate::log::log_dir::gate;
use crate::log::segment::scan::map_segment;
use crate::sys::{DataFile, Map, Volume};

/// Suffix of the old file of a repaired segment. After another repair, a number follows.
const DAMAGED_SUFFIX: &str = ".damaged";
/// Suffix of a segment that is not complete yet.
const REPAIRED_SUFFIX: &str = ".repaired";
/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// Rewrites the segments that have `holes`, and replaces each hole. The old files are kept with the suffix `.damaged`; the
/// broker rebuilds the indexes. After a crash each segment is old or new, and the call may be repeated.
pub fn repair_holes(volume: &Arc<Volume>, partition: &str, holes: &[Hole]) -> io::Result<()> {
    if !holes.is_empty() {
        gate::remove_segment_list(volume, partition)?;
    }

    for of_segment in holes.chunk_by(|one, other| one.segment == other.segment) {
        let Some(first) = of_segment.first() else { continue };
        let base = first.segment.get();
        let path = SegmentFile::Log.path(partition, base);
        if volume.file_size(&path)?.is_some() {
            rewrite_segment(volume, partition, base, of_segment)?;
        } else {
            remove_indexes(volume, partition, base)?;
            volume.write_atomically(&path, &first.replacement)?;
        }
    }
    Ok(())
}

fn rewrite_segment(volume: &Arc<Volume>, partition: &str, base: i64, holes: &[Hole]) -> io::Result<()> {
    let path = SegmentFile::Log.path(partition, base);
    let repaired = format!("{path}{REPAIRED_SUFFIX}");
    gate::remove_other_file(volume, &repaired)?;
    let map = map_segment(volume, partition, base)?;
    // An empty file with the mode of the old one.
    volume.copy_start(&volume.root().join(&path), &repaired, 0)?;
    let output = volume.create_file(&repaired)?;

    let mut from = 0;
    let mut end = 0;
    for hole in holes {
        let position = usize::try_from(hole.position).unwrap_or(usize::MAX);
        copy(&map, from..position, &output, &mut end)?;
        output.write_at(&hole.replacement, end)?;
        end += hole.replacement.len() as u64;
        from = position + usize::try_from(hole.size_bytes).unwrap_or(usize::MAX);
    }
    copy(&map, from..map.len(), &output, &mut end)?;
    output.sync()?;

    remove_indexes(volume, partition, base)?;
    let damaged = free_name(volume, format!("{path}{DAMAGED_SUFFIX}"))?;
    volume.link_or_copy(&volume.root().join(&path), &damaged)?;
    volume.open_file(&damaged)?.sync()?;

    // ORDER: both files are synced before the new one gets the segment's name. The name always has a file: without one, the next call
    // would not find the segment.
    volume.rename(&repaired, &path)?;
    volume.sync_directory(partition)
}

fn remove_indexes(volume: &Volume, partition: &str, base: i64) -> io::Result<()> {
    for kind in [SegmentFile::Index, SegmentFile::TimeIndex] {
        gate::remove_other_file(volume, &kind.path(partition, base))?;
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

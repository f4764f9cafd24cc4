//! Repairs a log with holes whose records no other replica has (rule S9).
//!
//! Replaces damaged batches by empty batches that cover their offsets, as compaction does (`DefaultRecordBatch`): every valid
//! record keeps its offset, and readers skip the empty batches. Abort markers are restored from the transaction index.

mod holes;
mod in_service;
mod patches;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::sys::{DataFile, Map, Volume};

pub use self::holes::holes;
pub use self::patches::{Patch, patches};
use crate::format::file_names::{SEGMENT_LIST, SegmentFile};
use crate::log_dir::gate;
use crate::log_dir::on_disk::read_list;
use crate::producers::transactions::encode_index;
use crate::segment::listing::Listing;
use crate::segment::scan::map_segment;

/// Suffix of the old file of a repaired segment. After another repair, a number follows.
const DAMAGED_SUFFIX: &str = ".damaged";
/// Suffix of a segment that is not complete yet.
const REPAIRED_SUFFIX: &str = ".repaired";
/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// Rewrites the segments that have `patches`. The old files are kept with the suffix `.damaged`; the broker rebuilds the indexes. After a
/// crash each segment is old or new, and the repair may be repeated.
pub fn apply(volume: &Arc<Volume>, partition: &str, patches: &[Patch]) -> io::Result<()> {
    for of_segment in patches.chunk_by(|one, other| one.hole.segment == other.hole.segment) {
        let last = of_segment.last().expect("a chunk is never empty");
        let base = last.hole.segment;
        let offsets = base..last.hole.offsets.end.max(base + 1);
        remove_rows(volume, partition, offsets.clone())?;
        join_txn_indexes(volume, partition, offsets)?;

        let path = SegmentFile::Log.path(partition, base);
        if volume.file_size(&path)?.is_some() {
            rewrite_segment(volume, partition, base, of_segment)?;
        } else {
            remove_indexes(volume, partition, base)?;
            volume.write_atomically(&path, &last.batches)?;
        }
    }
    Ok(())
}

/// Removes the rows of the segments that begin at these offsets, before their bytes change (rule S17).
fn remove_rows(volume: &Volume, partition: &str, bases: Range<i64>) -> io::Result<()> {
    let Some((header, mut rows)) = read_list(volume, partition)? else {
        return gate::remove_segment_list(volume, partition);
    };
    rows.retain(|row| !bases.contains(&row.end.base_offset));
    volume.write_atomically(&format!("{partition}/{SEGMENT_LIST}"), &rows.encode(header))
}

/// Gives the segment at the start of `offsets` the aborted transactions of the missing ones whose markers it gets.
fn join_txn_indexes(volume: &Volume, partition: &str, offsets: Range<i64>) -> io::Result<()> {
    let path = |base| SegmentFile::TxnIndex.path(partition, base);
    let (aborted, missing) = patches::read_aborted(volume, partition, offsets.clone())?;
    if !missing.is_empty() {
        volume.write_atomically(&path(offsets.start), &encode_index(&aborted))?;
    }
    missing.into_iter().try_for_each(|base| gate::remove_other_file(volume, &path(base)))
}

fn rewrite_segment(volume: &Arc<Volume>, partition: &str, base: i64, patches: &[Patch]) -> io::Result<()> {
    let path = SegmentFile::Log.path(partition, base);
    let repaired = format!("{path}{REPAIRED_SUFFIX}");
    gate::remove_other_file(volume, &repaired)?;
    let map = map_segment(volume, partition, base)?;
    // An empty file with the mode of the old one.
    volume.copy_start(&volume.root().join(&path), &repaired, 0)?;
    let output = volume.create_file(&repaired)?;

    let mut from = 0;
    let mut end = 0;
    for Patch { hole, batches, .. } in patches {
        copy(&map, from..hole.bytes.start as usize, &output, &mut end)?;
        output.write_at(batches, end)?;
        end += batches.len() as u64;
        from = hole.bytes.end as usize;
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
pub(crate) fn copy(map: &Map, range: Range<usize>, output: &DataFile, end: &mut u64) -> io::Result<()> {
    if range.start.max(range.end) > map.len() {
        return Err(outside_of_segment(map, &range));
    }

    for from in range.clone().step_by(COPY_BYTES) {
        let piece = from..(from + COPY_BYTES).min(range.end);
        map.populate(piece.clone())?;
        let bytes = map.get(piece).expect("the range lies within the map");
        output.write_at(bytes, *end)?;
        *end += bytes.len() as u64;
    }
    Ok(())
}

/// Returns the error for a segment file that is too short for `range`, for example because it was cut after its holes were found.
fn outside_of_segment(map: &Map, range: &Range<usize>) -> io::Error {
    let message = format!("the bytes {range:?} are outside of a segment file of {} bytes", map.len());
    io::Error::new(ErrorKind::UnexpectedEof, message)
}

/// Lists the files of a log. A missing directory is an error, so that it cannot pass for a log without holes.
fn list_files(volume: &Volume, partition: &str) -> io::Result<Listing> {
    let missing = || io::Error::new(ErrorKind::NotFound, format!("the directory {partition} is missing"));
    Listing::read(volume, partition)?.ok_or_else(missing)
}

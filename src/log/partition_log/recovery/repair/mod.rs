//! Repairs a log by giving up damaged records that no other replica has (rule S9).
//!
//! A damaged or missing range is a *hole*. The repair replaces it by empty batches that cover its offsets,
//! like the empty batches that Kafka's compaction leaves (`DefaultRecordBatch`). So every intact record keeps
//! its offset, and consumers skip the empty batches. Abort markers are restored from the `.txnindex`.
//!
//! `ketcd log repair` calls [`holes()`], [`patches()`] and [`apply`] in this order. A running broker takes
//! the same steps in [`Log::give_up`](crate::Log::give_up).
//!
//! # Example
//!
//! The segment with base offset 100 has three batches of 200 bytes, and the CRC of the second batch is wrong.
//!
//! | offsets | positions before the repair | positions after the repair |
//! |---|---|---|
//! | `100..110` | `0..200` | `0..200`, copied |
//! | `110..120` | `200..400`, damaged | `200..261`, an empty batch |
//! | `120..130` | `400..600` | `261..461`, copied |
//!
//! 1. [`holes()`] finds the hole with the bytes `200..400` and the offsets `110..120`.
//! 2. [`patches()`] builds a batch for these offsets that is only a header of 61 bytes. If the `.txnindex`
//!    listed an abort marker at offset 115, the patch would have three batches: an empty batch for
//!    `110..115`, the marker, and an empty batch for `116..120`.
//! 3. [`apply`] removes the segment's *rows*, its descriptions in `ketcd-segments`. It writes and syncs the
//!    new file as `100.log.repaired`, removes the offset and time indexes, and keeps the old file as
//!    `100.log.damaged`. Finally it renames the new file to `100.log`. (The real names have 20 digits.)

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
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::scan::map_segment;

/// The suffix under which the old file of a repaired segment is kept. Later repairs of the same segment add a
/// number, as in `.damaged.2`.
const DAMAGED_SUFFIX: &str = ".damaged";
/// The suffix of a segment's new file while a repair writes it.
const REPAIRED_SUFFIX: &str = ".repaired";
/// The number of bytes that are loaded and written in one step of a copy.
const COPY_BYTES: usize = 1 << 20;

/// Rewrites the segments that have `patches`, which must be in the order of their holes. The old files are
/// kept with the suffix `.damaged`, and the broker rebuilds the indexes. After a crash, each segment is
/// either old or new, and the repair can be repeated.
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

/// Removes the rows of the segments with base offsets in `bases` from `ketcd-segments`. Call it before the
/// bytes of these segments change (rule S17).
fn remove_rows(volume: &Volume, partition: &str, bases: Range<i64>) -> io::Result<()> {
    let Some((header, mut rows)) = read_list(volume, partition)? else {
        return gate::remove_segment_list(volume, partition);
    };
    rows.retain(|row| !bases.contains(&row.end.base_offset));
    volume.write_atomically(&format!("{partition}/{SEGMENT_LIST}"), &rows.encode(header))
}

/// Merges the `.txnindex` files of the missing segments within `offsets` into the index of the segment at
/// `offsets.start`. The repair restores their abort markers in that segment.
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
    // Copying no bytes creates an empty file with the permissions of the old file.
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

    // ORDER: both files are synced before the new file gets the segment's name. That name has a file at all
    // times, because otherwise a repair after a crash would not find the segment.
    volume.rename(&repaired, &path)?;
    volume.sync_directory(partition)
}

fn remove_indexes(volume: &Volume, partition: &str, base: i64) -> io::Result<()> {
    for kind in [SegmentFile::Index, SegmentFile::TimeIndex] {
        gate::remove_other_file(volume, &kind.path(partition, base))?;
    }
    Ok(())
}

/// Returns `path`, or `path` with a number if that file exists. An existing file is the original from an
/// earlier repair, and must be kept.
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

/// Writes the bytes `range` of a segment to `output` at the position `end`, and advances `end`.
///
/// Errors: [`ErrorKind::UnexpectedEof`] if the segment is too short for `range`, or the I/O error.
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

/// Returns the error for a segment file that is too short for `range`, for example because it was cut after
/// its holes were found.
fn outside_of_segment(map: &Map, range: &Range<usize>) -> io::Error {
    let message = format!("the bytes {range:?} are outside of a segment file of {} bytes", map.len());
    io::Error::new(ErrorKind::UnexpectedEof, message)
}

/// Lists the files of a log. A missing directory is an error, so that it cannot pass for a log without holes.
fn list_files(volume: &Volume, partition: &str) -> io::Result<DirectoryFiles> {
    let missing = || io::Error::new(ErrorKind::NotFound, format!("the directory {partition} is missing"));
    DirectoryFiles::read(volume, partition)?.ok_or_else(missing)
}

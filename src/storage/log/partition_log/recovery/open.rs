//! Opens a log's files: creates them, uses them unchanged after a clean shutdown, or recovers them (rules S7, S9, B3).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::{debug, info, warn};

use super::damage::{has_checksum_of, next_good_batch};
use super::replay::{load_producers, remove_snapshots};
use super::sealed::{remove_foreign_batches, sealed_before};
use super::swap;
use crate::log::error::{FileError, Unusable};
use crate::log::format::file_names::{PARTITION_METADATA, SegmentFile};
use crate::log::format::index::OffsetIndex;
use crate::log::format::leader_epochs::Epochs;
use crate::log::format::{checkpoint, offset};
use crate::log::log_dir::gate::{self, Permit};
use crate::log::log_dir::offset_checkpoints::Checkpoint;
use crate::log::log_dir::on_disk::{read_epochs, read_topic_id, write_epochs};
use crate::log::log_dir::strays::{NAME_IS_TAKEN, keep};
use crate::log::partition_log::Log;
use crate::log::partition_log::writer::{Writer, jitter_ms};
use crate::log::partition_log::writer_queue::Closed;
use crate::log::producers::Producers;
use crate::log::removal_reason::{RemovalReason, UNKNOWN_END};
use crate::log::segment::Segment;
use crate::log::segment::listing::Listing;
use crate::log::segment::scan::{Scan, ScanOptions, SegmentEnd, index_of, scan};
use crate::protocol::records::batch::BatchHeader;
use crate::sys::{DataFile, Map};
use crate::types::mutation::{Mutation, mutated};
use crate::types::{LeaderEpoch, Offset};

/// Opens the files of a closed log and publishes its segments. With `accepts_damage`, missing records are accepted and damaged ones are
/// dropped. Waits for the disk.
///
/// Errors: [`Unusable::Corrupt`] and [`Unusable::EndMissing`] if records are damaged or missing: the files stay as they are. Otherwise the
/// I/O error.
pub(in crate::log) fn open(
    log: &Arc<Log>,
    closed: &Closed,
    accepts_damage: bool,
) -> Result<Writer, Unusable> {
    let failed = |error| log.log_dir().classify("open of a log", error);
    let Opened { writer, mut segments } = open_files(log, closed, accepts_damage).map_err(failed)?;
    segments.push(Arc::clone(&writer.segment));
    let size = segments.iter().map(|segment| u64::from(segment.size_bytes())).sum();
    log.size_bytes.store(size, Ordering::Relaxed);
    log.mark_missing(&mut segments);
    log.set_segments(Some(segments));
    log.recovered.store(true, Ordering::Release);
    Ok(writer)
}

fn open_files(log: &Arc<Log>, closed: &Closed, accepts_damage: bool) -> Result<Opened, FileError> {
    if matches!(closed, Closed::New) {
        let listing = Listing::read(&log.log_dir().volume, &log.directory())?;
        if listing.is_some_and(|listing| !listing.bases.is_empty()) {
            // No known case leads here, but a new log must never write over another one.
            keep(&log.log_dir(), log.partition(), Offset::ZERO, NAME_IS_TAKEN)?;
        }
        // A crash may have left offsets of a deleted log with the same name.
        log.log_dir().forget([log.partition()].into_iter())?;
        return Ok(Opened { writer: create(log, 0)?, segments: Vec::new() });
    }
    swap::settle(log)?;
    if let Closed::Clean { active_base, active_position } = *closed {
        if let Some(opened) = open_clean(log, active_base, active_position)? {
            return Ok(opened);
        }
        warn!(partition = %log.partition(), "files changed since the log was closed; recovering");
    }
    recover(log, accepts_damage, matches!(closed, Closed::Unfinished))
}

struct Opened {
    writer: Writer,
    /// All segments but the active one.
    segments: Vec<Arc<Segment>>,
}

/// Creates an empty log that begins at `base_offset`, in a new directory, and returns its writer.
pub(in crate::log) fn create(log: &Log, base_offset: i64) -> Result<Writer, FileError> {
    log.log_dir().volume.create_directory(&log.directory())?;
    log.log_dir().root_dirty.store(true, Ordering::Release);
    log.note_names_changed();
    write_topic_id(log)?;
    let writer = create_segment(log, base_offset)?;
    log.set_offsets(base_offset, base_offset, base_offset);
    Ok(writer)
}

fn write_topic_id(log: &Log) -> std::io::Result<()> {
    let metadata = checkpoint::encode_partition_metadata(log.topic_id());
    let path = format!("{}/{PARTITION_METADATA}", log.directory());
    log.log_dir().volume.write_rebuildable(&path, metadata.as_bytes())
}

/// Creates a new, empty active segment and returns its writer.
pub(in crate::log) fn create_segment(log: &Log, base_offset: i64) -> std::io::Result<Writer> {
    let path = SegmentFile::Log.path(&log.directory(), base_offset);
    let file = log.log_dir().volume.create_file(&path)?;
    log.note_names_changed();
    Ok(writer_after(log, Arc::new(file), Scan::of_empty(base_offset), 0))
}

/// A writer that continues the active segment after the end that `found` contains, without producers.
pub(in crate::log) fn writer_after(log: &Log, file: Arc<DataFile>, found: Scan, file_bytes: u32) -> Writer {
    let end = found.end;
    let segment = Arc::new(Segment::active(Arc::clone(&file), &end, file_bytes.max(end.position)));
    segment.set_indexes(found.index, found.times);
    Writer {
        segment,
        file,
        end,
        producers: Producers::default(),
        created_ms: log.log_dir().clock.latest_ms(),
        jitter_ms: jitter_ms(&log.config()),
    }
}

/// Opens a log after a clean close. `None` if its files have changed since.
fn open_clean(log: &Arc<Log>, active_base: i64, position: u32) -> std::io::Result<Option<Opened>> {
    let directory = log.directory();
    let volume = &log.log_dir().volume;
    let Some(listing) = Listing::read(volume, &directory)? else { return Ok(None) };
    if listing.bases.last() != Some(&active_base) {
        return Ok(None);
    }
    let file = volume.open_to_change(&SegmentFile::Log.path(&directory, active_base))?;
    let size = file.size()?;
    let end_offset = log.log_end_offset().get();
    if size != u64::from(position) {
        return Ok(None);
    }
    let map = file.map(position as usize)?;
    let first = BatchHeader::parse(map.get(0..position.min(61) as usize).unwrap_or_default());
    if position > 0 && first.as_ref().map_or(true, |header| header.base_offset < active_base) {
        return Ok(None);
    }
    let offsets = log.stored_index(active_base, end_offset, position)?;
    let (offsets, times) = match (offsets, log.stored_times(active_base, end_offset, position)?) {
        (Some(offsets), Some(times)) => (offsets, times),
        _ => {
            let rebuilt = index_of(&map, active_base, position, log.config_ref().index_interval_bytes);
            // A few large batches need no index entries: then nothing was lost.
            if !rebuilt.0.is_empty() {
                info!(partition = %log.partition(), segment = active_base, "the index of a segment is rebuilt");
            }
            rebuilt
        }
    };
    let largest = times.last().map(|entry| (entry.timestamp, active_base + i64::from(entry.relative_offset)));
    let end = SegmentEnd {
        position,
        offset: end_offset,
        largest: largest.unwrap_or((-1, -1)),
        first_timestamp: first.ok().map(|header| header.max_timestamp),
        bytes_since_entry: position - offsets.last().map_or(0, |entry| entry.position),
        last_time_entry: largest.map_or(-1, |(timestamp, _)| timestamp),
        index_entries: u32::try_from(offsets.len()).unwrap_or(u32::MAX),
        time_entries: u32::try_from(times.len()).unwrap_or(u32::MAX),
        ..SegmentEnd::of_empty(active_base)
    };
    let found = Scan { end, index: offsets, times, ..Scan::of_empty(active_base) };
    let segments = sealed_before(log, &listing.bases, listing.bases.len() - 1)?;
    let mut writer = writer_after(log, Arc::new(file), found, length_of(size));
    writer.producers = load_producers(log, &listing, &segments, &writer)?;
    Ok(Some(Opened { writer, segments }))
}

/// Recovers a log after an unclean stop: keeps everything up to the first bad batch after the recovery point. `has_readers`: readers may
/// hold the bytes after the new end, so that the last file must not become shorter.
fn recover(log: &Arc<Log>, accepts_damage: bool, has_readers: bool) -> Result<Opened, FileError> {
    let accepts_damage = accepts_damage || mutated(Mutation::S9CutAndGoOn);
    let start = log.log_start_offset().get();
    let listing = Listing::read(&log.log_dir().volume, &log.directory())?;
    if !accepts_damage && listing.as_ref().is_none_or(|listing| listing.bases.is_empty()) {
        log.check_end(start)?;
    }
    let Some(mut listing) = listing else {
        // With the last epoch of a clean stop, the empty log would refuse the leader's older records.
        log.change_epochs(Epochs::clear);
        log.store_offset(Checkpoint::RecoveryPoint, offset(start))?;
        log.limit_checkpoints(start)?;
        return Ok(Opened { writer: create(log, start)?, segments: Vec::new() });
    };
    raise_start_past_deleted(log, &listing)?;
    let start = log.log_start_offset().get();
    for name in &listing.left_behind {
        gate::remove_other_file(&log.log_dir().volume, &format!("{}/{name}", log.directory()))?;
    }
    if listing.bases.is_empty() {
        forget_epochs(log)?;
        log.change_epochs(Epochs::clear);
        log.limit_checkpoints(start)?;
        return Ok(Opened { writer: create(log, start)?, segments: Vec::new() });
    }
    if read_topic_id(&log.log_dir().volume, &log.directory()).is_none() {
        // It is not synced when it is written.
        write_topic_id(log)?;
    }
    let recovered = recover_segments(log, &mut listing, accepts_damage, has_readers)?;
    let end = recovered.writer.end.offset;
    if start > end {
        // All remaining records were deleted before the stop: the log continues empty at its start offset.
        warn!(partition = %log.partition(), start, end, "the log ends before its start offset; it continues empty at that offset");
        let permit = log.permit_before_start(end)?;
        for base in &listing.bases {
            remove_segment(log, &permit, *base)?;
        }
        remove_snapshots(log)?;
        forget_epochs(log)?;
        log.change_epochs(Epochs::clear);
        return Ok(Opened { writer: create(log, start)?, segments: Vec::new() });
    }
    let first_base = recovered.segments.first().unwrap_or(&recovered.writer.segment).base_offset();
    // If the start offset is certain, segments missing after it were lost.
    let is_certain = log.log_dir().checkpoints.lock().log_starts_are_certain();
    let start = if is_certain { start } else { start.max(first_base) };
    log.change_epochs(|epochs| {
        let cut = epochs.truncate_from_end(end);
        epochs.truncate_from_start(start) || cut
    });
    let recovery_point = log.recovery_point().get().min(end);
    if log.recovery_point().get() > end {
        log.store_offset(Checkpoint::RecoveryPoint, offset(recovery_point))?;
    }
    if log.high_watermark().get() > end {
        // After another crash, new records at these offsets must not count as committed.
        log.limit_checkpoints(end)?;
    }
    log.set_offsets(start, end, recovery_point);
    log.note_names_changed();
    let Opened { mut writer, segments } = recovered;
    writer.producers = load_producers(log, &listing, &segments, &writer)?;
    debug!(partition = %log.partition(), start, end, recovery_point, "log recovered");
    Ok(Opened { writer, segments })
}

/// Raises a start offset that was not on the disk yet when the segments before it were removed. Their renamed files are still there.
fn raise_start_past_deleted(log: &Log, listing: &Listing) -> Result<(), FileError> {
    let recorded = log.log_start_offset().get();
    let start = listing.log_start(&log.log_dir().volume, &log.directory(), recorded, log.may_have_gaps())?;
    if recorded < start {
        log.store_offset(Checkpoint::LogStart, offset(start))?;
        log.set_log_start(&Permit::UNUSED, start);
    }
    Ok(())
}

fn recover_segments(
    log: &Arc<Log>,
    listing: &mut Listing,
    accepts_damage: bool,
    has_readers: bool,
) -> Result<Opened, FileError> {
    let directory = log.directory();
    let volume = &log.log_dir().volume;
    let recovery_point = log.recovery_point().get();
    let config = log.config();
    let epochs = read_epochs(volume, &directory)?;
    // Without the checkpoint, the epochs are restored from the batches of all segments.
    let first = match &epochs {
        Some(_) => listing.bases.partition_point(|base| *base < recovery_point).saturating_sub(1),
        None => 0,
    };
    let mut epochs = Epochs::new(epochs.unwrap_or_default());
    let mut segments = sealed_before(log, &listing.bases, first)?;
    let gaps = log.may_have_gaps();
    let mut epoch = LeaderEpoch(-1);
    let bases = listing.bases.clone();
    for (at, base) in bases.iter().copied().enumerate().skip(first) {
        let path = SegmentFile::Log.path(&directory, base);
        let next_base = bases.get(at + 1).copied();
        if let Some(next) = next_base {
            remove_foreign_batches(log, base, next)?;
        }
        let file = volume.open_file(&path)?;
        let size = file.size()?;
        let map = file.map(length_of(size) as usize)?;
        let options = ScanOptions {
            verify_from: recovery_point,
            epoch,
            gaps,
            interval_bytes: config.index_interval_bytes,
            ..ScanOptions::known(base)
        };
        let mut found = scan_to_recover(&map, options, &mut epochs)?;
        epoch = found.epoch;
        // A gap is where the cleaner removed records. If the segment ends in zeros, its last records were lost with the power.
        let is_whole = size == u64::from(found.end.position);
        let continues = next_base.is_some_and(|next| {
            found.stopped_by.is_none()
                && (found.end.offset == next || (gaps && is_whole && found.end.offset < next))
        });
        if !continues
            && let Some(next) = next_base
            && next <= log.log_start_offset().get()
        {
            *listing = remove_deleted_segments(log, &bases, next)?;
            return recover_segments(log, listing, accepts_damage, has_readers);
        }
        if !continues && !accepts_damage {
            let later = bases.get(at + 1..).unwrap_or_default();
            log.check_damage(&map, base, &found, later)??;
        }
        drop(map);
        let continued = if continues { next_base } else { None };
        let keeps_size = has_readers && continued.is_none();
        let file = match continued {
            Some(_) if is_whole => file,
            _ => volume.open_to_change(&path)?,
        };
        let has_rest = !continues && (found.stopped_by.is_some() || next_base.is_some());
        let permit =
            if has_rest { permit_for_rest(log, found.end.offset, accepts_damage)? } else { Permit::UNUSED };
        if !is_whole {
            if let Some(reason) = &found.stopped_by {
                warn!(partition = %log.partition(), segment = base, position = found.end.position, bytes = size - u64::from(found.end.position), reason, "incomplete batch at the end of the log is truncated");
            }
            let end = u64::from(found.end.position);
            if keeps_size {
                gate::overwrite(&permit, &file, end..size)?;
            } else {
                gate::cut_file(&permit, &file, end)?;
            }
        }
        if let Some(next) = continued {
            // The next sync covers only files that are open, and then counts everything as synced.
            if next > recovery_point {
                file.sync().map_err(|error| log.log_dir().fail("sync", &error))?;
            }
            found.finish_times();
            log.store_indexes(base, &OffsetIndex::Memory(found.index), &found.times)?;
            let segment = Segment::sealed(base, found.end.position, next);
            segment.set_largest_timestamp(found.end.largest.0);
            segments.push(Arc::new(segment));
            continue;
        }
        for later in bases.iter().skip(at + 1) {
            warn!(partition = %log.partition(), segment = later, "segment after the incomplete batch is removed");
            remove_segment(log, &permit, *later)?;
        }
        listing.bases.truncate(at + 1);
        log.change_epochs(|known| {
            *known = epochs;
            true
        });
        let file_bytes = if keeps_size { length_of(size) } else { found.end.position };
        let writer = writer_after(log, Arc::new(file), found, file_bytes);
        return Ok(Opened { writer, segments });
    }
    Err(Unusable::Closed.into())
}

/// Finds the end of the good batches, and adds their leader epochs to `epochs`.
///
/// The header of the next batch confirms the length and the offset of a batch. The last one has no such confirmation.
fn scan_to_recover(map: &Map, options: ScanOptions, epochs: &mut Epochs) -> std::io::Result<Scan> {
    let mut last: Option<BatchHeader> = None;
    let mut end_before_last = options.base_offset;
    let found = scan(map, options, |header, _| {
        epochs.assign(header.partition_leader_epoch, header.base_offset);
        if let Some(previous) = last.replace(*header) {
            end_before_last = previous.next_offset();
        }
    })?;

    let end = found.end.position as usize;
    let Some(last) = last else { return Ok(found) };
    if end == map.len() {
        return Ok(found);
    }

    // The scan does not verify synced batches, and a damaged length may lead into the zeros after the log, beyond intact batches.
    let is_synced = last.next_offset() <= options.verify_from;
    if is_synced && !has_checksum_of(map, end - last.size_bytes()..end, &last)? {
        return scan(map, ScanOptions { verify_from: last.base_offset, ..options }, |_, _| {});
    }

    // An offset that is too high looks like a gap of compaction, and the intact batches after it like an incomplete write.
    if end_before_last < last.base_offset
        && let Some((_, next)) = next_good_batch(map, end, end_before_last)?
        && next.base_offset < last.next_offset()
    {
        return scan(map, ScanOptions { end_offset: end_before_last, ..options }, |_, _| {});
    }
    Ok(found)
}

/// Permits the removal of all that follows the good batches, which end at `end`.
fn permit_for_rest(log: &Log, end: i64, accepts_damage: bool) -> Result<Permit, Unusable> {
    let recovery_point = log.recovery_point();
    let reason = if accepts_damage {
        RemovalReason::Damage
    } else {
        RemovalReason::IncompleteWrite { recovery_point }
    };
    log.permit(reason, end.max(log.log_start_offset().get())..UNKNOWN_END)
}

/// Removes segments before the start offset, and lists the others. Such files stay if their deletion fails, and a gap after them is not the
/// end of the log.
fn remove_deleted_segments(log: &Log, bases: &[i64], end: i64) -> Result<Listing, FileError> {
    let permit = log.permit_before_start(end)?;
    for base in bases.iter().take_while(|base| **base < end) {
        info!(partition = %log.partition(), segment = base, "a segment before the start offset is removed");
        remove_segment(log, &permit, *base)?;
    }
    Ok(Listing::read(&log.log_dir().volume, &log.directory())?.ok_or(Unusable::Closed)?)
}

/// The size of a segment's file, which has 32 bits.
fn length_of(size: u64) -> u32 {
    u32::try_from(size).unwrap_or(u32::MAX)
}

/// Renames the files of a segment and schedules their deletion. Skips missing files.
pub(in crate::log) fn remove_segment(log: &Log, permit: &Permit, base: i64) -> std::io::Result<()> {
    remove_files(log, permit, base, &SegmentFile::ALL)
}

/// As [`remove_segment`], for files of these kinds only.
pub(in crate::log) fn remove_files(
    log: &Log,
    permit: &Permit,
    base: i64,
    kinds: &[SegmentFile],
) -> std::io::Result<()> {
    let directory = log.directory();
    let paths = kinds.iter().map(|kind| kind.path(&directory, base));
    log.log_dir().delete_files(permit, paths, log.config_ref().file_delete_delay_ms)?;
    log.note_names_changed();
    Ok(())
}

/// Empties the epoch checkpoint on the disk: the segments are gone, or recovery reads the epochs from their batches.
pub(in crate::log) fn forget_epochs(log: &Log) -> std::io::Result<()> {
    log.epochs.is_dirty.store(true, Ordering::Release);
    write_epochs(&log.log_dir().volume, &log.directory(), &[])
}

/// The offset of a log's first segment.
pub(in crate::log) fn first_offset(segments: &[Arc<Segment>]) -> Offset {
    segments.first().map_or(Offset::ZERO, |segment| offset(segment.base_offset()))
}

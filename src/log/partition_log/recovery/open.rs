//! Opens a log's files: creates them, uses them unchanged after a clean shutdown, or recovers them (rules S7, S9, B3).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::DataFile;
use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::{debug, warn};

use super::clean::open_clean;
use super::gaps;
use super::replay::load_producers;
use super::sealed::missing_before;
use super::swap;
use super::unsynced::{RecoveryOptions, recover_segments};
use crate::background::io_threads::SingleJob;
use crate::error::{FileError, Unusable};
use crate::format::file_names::{PARTITION_METADATA, SegmentFile};
use crate::format::leader_epochs::Epochs;
use crate::format::{checkpoint, offset};
use crate::log_dir::gate::{self, Permit};
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::log_dir::on_disk::{read_topic_id, write_epochs};
use crate::log_dir::strays::{NAME_IS_TAKEN, keep};
use crate::partition_log::Log;
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer::{Writer, jitter_ms};
use crate::partition_log::writer_queue::Closed;
use crate::producers::Producers;
use crate::producers::transactions::OngoingTransactions;
use crate::segment::Segment;
use crate::segment::list::{Notes, Rows};
use crate::segment::listing::Listing;
use crate::segment::scan::Scan;

/// Opens the files of a closed log and publishes its segments. With `accepts_damage`, missing records are accepted and damaged ones are
/// dropped. Waits for the disk.
///
/// Errors: [`Unusable::Corrupt`] and [`Unusable::EndMissing`] if records are damaged or missing: the files stay as they are. Otherwise the
/// I/O error.
pub(crate) fn open(log: &Arc<Log>, closed: &Closed, accepts_damage: bool) -> Result<Writer, Unusable> {
    let failed = |error| log.log_dir().classify("open of a log", error);
    let opened = open_files(log, closed, accepts_damage).map_err(failed)?;
    let is_at_point = opened.is_at_point(log);
    let Opened { mut writer, mut segments, .. } = opened;

    segments.push(Arc::clone(&writer.segment));
    let size = segments.iter().map(|segment| u64::from(segment.size_bytes())).sum();
    log.size_bytes.store(size, Ordering::Relaxed);
    if let Some(missing) = missing_before(log, first_offset(&segments).get()) {
        segments.insert(0, missing);
    }
    log.set_segments(Some(segments));
    log.recovered.store(true, Ordering::Release);

    log.report_optional(gaps::restore_note(log));
    if !is_at_point {
        log.report_point(writer.write_point(log));
    }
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
        return Opened::empty(log, 0);
    }
    swap::settle(log)?;
    gaps::restore_checkpoint(log)?;
    if let Closed::Clean { active_base, active_position } = *closed {
        if let Some(opened) = open_clean(log, active_base, active_position)? {
            return Ok(opened);
        }
        warn!(partition = %log.partition(), "files changed since the log was closed; recovering");
    }
    recover(log, accepts_damage, matches!(closed, Closed::Unfinished))
}

pub(super) struct Opened {
    pub writer: Writer,
    /// All segments but the active one.
    pub segments: Vec<Arc<Segment>>,
    /// Whether the list describes all batches of the active segment.
    pub has_row: bool,
}

impl Opened {
    fn empty(log: &Log, base_offset: i64) -> Result<Self, FileError> {
        let writer = create(log, base_offset)?;
        // The log may still know a transaction that was open in files that it has lost since.
        log.set_undecided(OngoingTransactions::default());
        Ok(Self { writer, segments: Vec::new(), has_row: true })
    }

    /// Whether the next opening would read no batch.
    pub fn is_at_point(&self, log: &Log) -> bool {
        let is_empty = self.segments.is_empty() && self.writer.end.position == 0;
        is_empty || (self.has_row && log.list.has_point(self.writer.end.offset))
    }

    /// Whether a clean close would add nothing to the files. Only synced records prove that the name of the active segment is synced.
    fn is_as_closed(&self, log: &Log) -> bool {
        let mut end = self.writer.end;
        let is_synced = end.position > 0 && log.recovery_point().get() == end.offset;
        is_synced && end.next_time_entry().is_none() && self.is_at_point(log)
    }
}

/// Creates an empty log that begins at `base_offset`, in a new directory, and returns its writer.
pub(crate) fn create(log: &Log, base_offset: i64) -> Result<Writer, FileError> {
    log.log_dir().volume.create_directory(&log.directory())?;
    log.log_dir().root_dirty.store(true, Ordering::Release);
    log.note_names_changed();
    log.clear_list()?;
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
pub(crate) fn create_segment(log: &Log, base_offset: i64) -> std::io::Result<Writer> {
    let path = SegmentFile::Log.path(&log.directory(), base_offset);
    let file = log.log_dir().volume.create_file(&path)?;
    log.note_names_changed();
    Ok(writer_after(log, Arc::new(file), Scan::of_empty(base_offset), 0))
}

/// A writer that continues the active segment after the end that `found` contains, without producers.
pub(crate) fn writer_after(log: &Log, file: Arc<DataFile>, found: Scan, file_bytes: u32) -> Writer {
    let end = found.end;
    let segment = Arc::new(Segment::active(Arc::clone(&file), found, file_bytes.max(end.position)));
    Writer {
        segment,
        file,
        end,
        producers: Producers::default(),
        created_ms: log.log_dir().clock.latest_ms(),
        jitter_ms: jitter_ms(&log.config()),
        next_point: end.position.saturating_add(log.log_dir().options.point_interval_bytes),
        noted: Notes::default(),
        background_job: SingleJob::default(),
        when_closed: None,
    }
}

/// Recovers a log after an unclean stop: keeps everything up to the first bad batch after the recovery point.
fn recover(log: &Arc<Log>, accepts_damage: bool, has_readers: bool) -> Result<Opened, FileError> {
    let accepts_damage = accepts_damage || mutated(Mutation::S9CutAndGoOn);
    let start = log.log_start_offset().get();
    let listing = Listing::read(&log.log_dir().volume, &log.directory())?;
    if !accepts_damage && listing.as_ref().is_none_or(|listing| listing.bases.is_empty()) {
        log.check_end(start)?;
    }
    let Some(mut listing) = listing else { return begin_without_segments(log, start) };
    let mut rows = SegmentList::read(&log.location())?;
    raise_start_past_deleted(log, &listing, &rows)?;
    let start = log.log_start_offset().get();
    for name in &listing.left_behind {
        gate::remove_other_file(&log.log_dir().volume, &format!("{}/{name}", log.directory()))?;
    }
    if listing.bases.is_empty() {
        forget_epochs(log)?;
        return begin_without_segments(log, start);
    }
    if read_topic_id(&log.log_dir().volume, &log.directory()).is_none() {
        // It is not synced when it is written.
        write_topic_id(log)?;
    }
    if log.log_dir().lost.pages {
        rows.retain(|row| row.end.offset <= log.recovery_point().get());
    }
    let mut recovered =
        recover_segments(log, &mut listing, &rows, RecoveryOptions { accepts_damage, has_readers })?;
    let end = recovered.writer.end.offset;
    if start > end {
        // All remaining records were deleted before the stop: the log continues empty at its start offset.
        warn!(partition = %log.partition(), start, end, "the log ends before its start offset; it continues empty at that offset");
        let permit = log.permit_before_start(end)?;
        for base in &listing.bases {
            remove_segment(log, &permit, *base)?;
        }
        forget_epochs(log)?;
        return begin_without_segments(log, start);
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
    if log.high_watermark().get() > end || log.cleaned_offset() > Some(end) {
        // New records at these offsets must not count as cleaned, nor as committed after another crash.
        log.limit_checkpoints(end)?;
    }
    log.set_offsets(start, end, recovery_point);
    recovered.writer.producers =
        load_producers(log, &listing, &rows, &recovered.segments, &recovered.writer)?;

    if recovered.is_as_closed(log) {
        recovered.writer.note_unchanged();
    } else {
        log.note_names_changed();
    }
    debug!(partition = %log.partition(), start, end, recovery_point, "log recovered");
    Ok(recovered)
}

/// Begins an empty log at `start` in place of one that has no segment left. Forgets all that described the old records, because other records
/// may get their offsets.
fn begin_without_segments(log: &Log, start: i64) -> Result<Opened, FileError> {
    remove_derived_files(log)?;
    // With the last epoch of a clean stop, the empty log would refuse the leader's older records.
    log.change_epochs(Epochs::clear);
    if log.recovery_point().get() > start {
        log.store_offset(Checkpoint::RecoveryPoint, offset(start))?;
    }
    log.limit_checkpoints(start)?;

    Opened::empty(log, start)
}

/// Durably removes all indexes and producer snapshots. Recovery would trust an old snapshot as soon as the log reaches its offset again.
fn remove_derived_files(log: &Log) -> std::io::Result<()> {
    let volume = &log.log_dir().volume;
    let directory = log.directory();
    let kinds = [SegmentFile::Index, SegmentFile::TimeIndex, SegmentFile::TxnIndex, SegmentFile::Snapshot];

    let mut derived = volume.list(&directory)?.unwrap_or_default();
    derived.retain(|entry| kinds.iter().any(|kind| kind.base_offset(&entry.name).is_some()));
    if derived.is_empty() {
        return Ok(());
    }

    for entry in derived {
        gate::remove_other_file(volume, &format!("{directory}/{}", entry.name))?;
    }
    volume.sync_directory(&directory)
}

/// Raises a start offset whose checkpoint is outdated or damaged: the list has it, or renamed files show which segments were removed.
fn raise_start_past_deleted(log: &Log, listing: &Listing, rows: &Rows) -> Result<(), FileError> {
    let recorded = log.log_start_offset().get();
    let start =
        listing.log_start(&log.log_dir().volume, &log.directory(), rows, recorded, log.may_have_gaps())?;
    if recorded < start {
        log.store_offset(Checkpoint::LogStart, offset(start))?;
        log.set_log_start(&Permit::UNUSED, start);
    }
    Ok(())
}

/// Renames the files of a segment and schedules their deletion. Skips missing files.
pub(crate) fn remove_segment(log: &Log, permit: &Permit, base: i64) -> std::io::Result<()> {
    remove_files(log, permit, base, &SegmentFile::ALL)
}

/// As [`remove_segment`], for files of these kinds only.
pub(crate) fn remove_files(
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
pub(crate) fn forget_epochs(log: &Log) -> std::io::Result<()> {
    log.epochs.is_dirty.store(true, Ordering::Release);
    write_epochs(&log.log_dir().volume, &log.directory(), &[])
}

/// The offset of a log's first segment.
pub(crate) fn first_offset(segments: &[Arc<Segment>]) -> Offset {
    segments.first().map_or(Offset::ZERO, |segment| offset(segment.base_offset()))
}

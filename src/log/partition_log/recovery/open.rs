//! Opens a log's files (rules S7, S9, B3). A new log gets an empty segment. A log that was closed cleanly
//! continues where it ended ([`super::clean`]). Any other log is recovered: [`super::unsynced`] finds the end
//! of the log, and this file fits the log's offsets, checkpoints and leader epochs to that end.
//!
//! The *segment list* is the file `ketcd-segments`. A *row* of the list describes a segment up to a position,
//! and a *note* states a fact about the whole log. A *point* is a row with a producer snapshot at the same
//! offset. Recovery reads only the batches after the last point. The *recovery point* is something else: as
//! in Kafka, it is the offset up to which the log is synced. A *hole* is a range of offsets whose records are
//! missing or damaged.
//!
//! # Example
//!
//! The power fails while a log has the offsets 0 to 119. Its recovery point and its last point are at offset
//! 100, and the checkpoint of its high watermark says 120. The batch at offset 115 is only half on the disk.
//!
//! 1. Recovery reads the batches from offset 100 on, and ends the log at offset 115.
//! 2. It forgets the leader epochs that begin at 115 or later, and lowers the checkpoint to 115.
//! 3. It restores the state of the producers from the snapshot at offset 100 and the batches after it.
//! 4. It writes a point at offset 115.
//!
//! If the files had ended at offset 90, synced records would be missing, and the log would stay closed
//! ([`Unusable::EndMissing`]).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::sys::DataFile;
use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::{debug, warn};

use super::sealed::missing_before;
use super::unsynced::RecoveryOptions;
use crate::background::io_threads::SingleJob;
use crate::error::{FileError, Unusable};
use crate::format::file_names::{EMPTYING, PARTITION_METADATA, SegmentFile};
use crate::format::leader_epochs::Epochs;
use crate::format::{checkpoint, offset};
use crate::log_dir::gate::{self, Permit};
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::log_dir::on_disk::{read_topic_id, write_epochs};
use crate::log_dir::strays::{NAME_IS_TAKEN, keep};
use crate::partition_log::Log;
use crate::partition_log::first_offset;
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer::{Writer, jitter_ms};
use crate::partition_log::writer_queue::{Closed, WriterState, Writing};
use crate::producers::Producers;
use crate::producers::transactions::OngoingTransactions;
use crate::segment::Segment;
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::rows::{Notes, Rows};
use crate::segment::scan::Scan;

impl Writing<'_, WriterState> {
    /// Opens the files of a closed log, makes its segments visible to readers, and returns its writer. With
    /// `accepts_damage`, the log may end before records that it once had, and is truncated at its first
    /// damaged batch. Waits for the disk.
    ///
    /// Errors: [`Unusable::Corrupt`] or [`Unusable::EndMissing`] if records are damaged or missing, in which
    /// case the damaged files stay as they are. Any other failure is returned as an I/O error.
    pub(crate) fn open_closed(&self, closed: &Closed, accepts_damage: bool) -> Result<Writer, Unusable> {
        let log = self.log;
        let failed = |error| log.log_dir().classify("open of a log", error);
        let opened = self.open_files(closed, accepts_damage).map_err(failed)?;
        log.report_optional(note_if_young(log));
        let is_at_point = opened.is_at_point(log);
        let Opened { mut writer, mut segments, .. } = opened;

        segments.push(Arc::clone(&writer.segment));
        let size = segments.iter().map(|segment| u64::from(segment.size_bytes())).sum();
        log.size_bytes.store(size, Ordering::Relaxed);
        if let Some(missing) = missing_before(log, first_offset(&segments).get()) {
            segments.insert(0, missing);
        }
        self.set_segments(Some(segments));
        log.recovered.store(true, Ordering::Release);

        // If the log was compacted, make sure that the segment list says so. The log goes on if this write
        // fails.
        log.report_optional(self.restore_note_of_gaps());
        if !is_at_point {
            log.report_point(self.through(&mut writer).write_point());
        }
        Ok(writer)
    }

    /// Fails with [`Unusable::EndMissing`] if a log without segments is known to have had records, or may
    /// have had records that no checkpoint shows. `on_disk` has the files that are left.
    fn check_without_segments(
        &self,
        closed: &Closed,
        on_disk: Option<&DirectoryFiles>,
    ) -> Result<(), Unusable> {
        let log = self.log;
        let start = log.log_start_offset();
        self.check_end(start.get())?;

        let was_emptied = on_disk.is_some_and(|on_disk| on_disk.is_being_emptied);
        let is_young = log.log_dir().young_logs.lock().contains(log.partition(), log.topic_id());
        // A trim stores the log start offset at once, so it may have overtaken the other checkpoints.
        let was_trimmed = start.get() > 0;
        if matches!(closed, Closed::Unclean) && (is_young || was_trimmed) && !was_emptied {
            return Err(Unusable::EndMissing { end: start, known: start });
        }
        Ok(())
    }

    /// Creates, reopens or recovers the files of a log, depending on how the log was `closed`.
    fn open_files(&self, closed: &Closed, accepts_damage: bool) -> Result<Opened, FileError> {
        let log = self.log;
        if matches!(closed, Closed::New) {
            let on_disk = DirectoryFiles::read(&log.log_dir().volume, &log.directory())?;
            if on_disk.is_some_and(|on_disk| !on_disk.bases.is_empty()) {
                // No known case leads here, but a new log must never write over another log. Set the old
                // files aside as a stray: a log that stays on the disk, but is not served.
                keep(&log.log_dir(), log.partition(), Offset::ZERO, NAME_IS_TAKEN)?;
            }
            // After a crash, the checkpoint files may still have the offsets of a deleted log with the same
            // name.
            log.log_dir().forget([log.partition()].into_iter())?;
            return self.begin_empty(0);
        }
        // Complete or undo the replacements of segments that a crash has interrupted. Then restore the
        // cleaner's checkpoint, or the gaps that compaction has left would count as damage.
        self.settle_swaps()?;
        self.restore_checkpoint_of_gaps()?;
        if let Closed::Clean { active_base, active_position } = *closed {
            if let Some(opened) = self.open_clean(active_base, active_position)? {
                return Ok(opened);
            }
            warn!(partition = %log.partition(), "files changed since the log was closed; recovering");
        }
        self.recover(closed, accepts_damage)
    }

    /// Recovers a log after an unclean stop, after a failed change of its files, or if its files have changed
    /// since a clean close. Keeps everything up to the first bad batch after the recovery point.
    ///
    /// `accepts_damage` allows the log to lose records that it once had.
    fn recover(&self, closed: &Closed, accepts_damage: bool) -> Result<Opened, FileError> {
        let log = self.log;
        let accepts_damage = accepts_damage || mutated(Mutation::S9CutAndGoOn);
        // Readers may still have the last file mapped, so that the file must not shrink.
        let has_readers = matches!(closed, Closed::Unfinished);
        let start = log.log_start_offset().get();
        let on_disk = DirectoryFiles::read(&log.log_dir().volume, &log.directory())?;
        if !accepts_damage && on_disk.as_ref().is_none_or(|on_disk| on_disk.bases.is_empty()) {
            self.check_without_segments(closed, on_disk.as_ref())?;
        }
        let Some(mut on_disk) = on_disk else { return self.begin_without_segments(start) };
        let mut rows = SegmentList::read(&log.location())?;
        self.raise_start_past_deleted(&on_disk, &rows)?;
        let start = log.log_start_offset().get();
        for name in &on_disk.left_behind {
            gate::remove_other_file(&log.log_dir().volume, &format!("{}/{name}", log.directory()))?;
        }
        if on_disk.bases.is_empty() {
            self.forget_epochs()?;
            return self.begin_without_segments(start);
        }
        if on_disk.is_being_emptied {
            self.end_emptying()?;
        }
        if read_topic_id(&log.log_dir().volume, &log.directory())?.is_none() {
            // The file is damaged, or a release up to 0.7.0 has not synced it before a power failure.
            write_topic_id(log)?;
        }
        if log.log_dir().lost.pages {
            // The machine has restarted, so unsynced pages may be gone. Rows beyond the recovery point may
            // describe batches that never reached the disk.
            rows.retain(|row| row.end.offset <= log.recovery_point().get());
        }
        let mut recovered =
            self.recover_segments(&mut on_disk, &rows, RecoveryOptions { accepts_damage, has_readers })?;
        let end = recovered.writer.end.offset;
        if start > end {
            // All records in the files were deleted before the stop, so the log continues empty at its start
            // offset.
            warn!(
                partition = %log.partition(),
                start,
                end,
                "the log ends before its start offset; it continues empty at that offset"
            );
            let permit = self.permit_before_start(end)?;
            self.begin_emptying();
            for base in &on_disk.bases {
                self.remove_segment(&permit, *base)?;
            }
            self.forget_epochs()?;
            return self.begin_without_segments(start);
        }
        let first_base = recovered.segments.first().unwrap_or(&recovered.writer.segment).base_offset();
        // If the checkpoint of the log start offsets has a valid checksum, `start` is reliable. Any records
        // between `start` and the first segment were then lost, and must show as a hole. Otherwise, raise
        // `start` to the first segment.
        let is_certain = log.log_dir().checkpoints.lock().log_starts_are_certain();
        let start = if is_certain { start } else { start.max(first_base) };
        log.epochs.change(|epochs| {
            let cut = epochs.truncate_from_end(end);
            epochs.truncate_from_start(start) || cut
        });
        let recovery_point = log.recovery_point().get().min(end);
        if log.recovery_point().get() > end {
            log.store_offset(Checkpoint::RecoveryPoint, offset(recovery_point))?;
        }
        if log.high_watermark().get() > end || log.cleaned_offset() > Some(end) {
            // Lower the checkpoints of the high watermark and of the cleaner to `end`. Otherwise new records
            // at these offsets would count as compacted, or as committed after another crash.
            self.limit_checkpoints(end)?;
        }
        self.set_offsets(start, end, recovery_point);
        self.through(&mut recovered.writer).load_producers(&on_disk, &rows, &recovered.segments)?;

        if recovered.is_as_closed(log) {
            recovered.writer.note_unchanged();
        } else {
            log.syncs.note_names_changed();
        }
        debug!(partition = %log.partition(), start, end, recovery_point, "log recovered");
        Ok(recovered)
    }

    /// Begins an empty log at `start` in place of a log that has no segment left. Forgets everything that
    /// described the old records, because other records may get their offsets.
    fn begin_without_segments(&self, start: i64) -> Result<Opened, FileError> {
        let log = self.log;
        remove_derived_files(log)?;
        // If the empty log kept its last leader epoch from a clean stop, it would refuse the leader's records
        // of older epochs.
        log.epochs.change(Epochs::clear);
        if log.recovery_point().get() > start {
            log.store_offset(Checkpoint::RecoveryPoint, offset(start))?;
        }
        self.limit_checkpoints(start)?;

        let opened = self.begin_empty(start)?;
        self.end_emptying()?;
        Ok(opened)
    }

    /// Creates an empty log that begins at `base_offset`, and forgets its transactions.
    fn begin_empty(&self, base_offset: i64) -> Result<Opened, FileError> {
        let writer = self.create(base_offset)?;
        // The log may still remember an open transaction from files that are gone now.
        self.set_undecided(OngoingTransactions::default());
        Ok(Opened { writer, segments: Vec::new(), has_row: true })
    }

    /// Raises the log start offset if its checkpoint is stale or damaged. The true offset comes from a note
    /// in `ketcd-segments`, or from the segment files that were renamed for deletion.
    fn raise_start_past_deleted(&self, on_disk: &DirectoryFiles, rows: &Rows) -> Result<(), FileError> {
        let log = self.log;
        let recorded = log.log_start_offset().get();
        let start = on_disk.log_start(
            &log.log_dir().volume,
            &log.directory(),
            rows,
            recorded,
            log.may_have_gaps(),
        )?;
        if recorded < start {
            log.store_offset(Checkpoint::LogStart, offset(start))?;
            self.set_log_start(&Permit::UNUSED, start);
        }
        Ok(())
    }
}

impl<W> Writing<'_, W> {
    /// Creates an empty log that begins at `base_offset`, in a new directory, and returns its writer.
    pub(crate) fn create(&self, base_offset: i64) -> Result<Writer, FileError> {
        let log = self.log;
        log.log_dir().volume.create_directory(&log.directory())?;
        log.log_dir().root_dirty.store(true, Ordering::Release);
        log.syncs.note_names_changed();
        self.clear_list()?;
        write_topic_id(log)?;
        let writer = self.create_segment(base_offset)?;
        self.set_offsets(base_offset, base_offset, base_offset);
        Ok(writer)
    }

    /// Creates a new, empty active segment and returns its writer.
    pub(crate) fn create_segment(&self, base_offset: i64) -> std::io::Result<Writer> {
        let log = self.log;
        let path = SegmentFile::Log.path(&log.directory(), base_offset);
        let file = log.log_dir().volume.create_file(&path)?;
        log.syncs.note_names_changed();
        Ok(self.writer_after(Arc::new(file), Scan::of_empty(base_offset), 0))
    }

    /// Returns a writer that appends to the active segment `file` after the batches that `found` describes.
    /// `file_bytes` is the size of the file. The writer knows no producers yet.
    pub(crate) fn writer_after(&self, file: Arc<DataFile>, found: Scan, file_bytes: u32) -> Writer {
        let log = self.log;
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

    /// Creates the file [`EMPTYING`], before the log removes all its segments to begin again. The log goes on
    /// if that fails, because only the removal may free a full disk.
    pub(crate) fn begin_emptying(&self) {
        let log = self.log;
        let created = log.log_dir().volume.create_file(&format!("{}/{EMPTYING}", log.directory()));
        log.report_optional(created.map(drop));
    }

    /// Removes the file [`EMPTYING`], once the log has a segment again.
    pub(crate) fn end_emptying(&self) -> std::io::Result<()> {
        let log = self.log;
        gate::remove_other_file(&log.log_dir().volume, &format!("{}/{EMPTYING}", log.directory()))
    }

    /// Renames the files of a segment and schedules their deletion. Skips missing files.
    pub(crate) fn remove_segment(&self, permit: &Permit, base: i64) -> std::io::Result<()> {
        self.remove_files(permit, base, &SegmentFile::ALL)
    }

    /// Renames a segment's files of the given `kinds` and schedules their deletion. Skips missing files.
    pub(crate) fn remove_files(
        &self,
        permit: &Permit,
        base: i64,
        kinds: &[SegmentFile],
    ) -> std::io::Result<()> {
        let log = self.log;
        let directory = log.directory();
        let paths = kinds.iter().map(|kind| kind.path(&directory, base));
        log.log_dir().delete_files(permit, paths, log.config_ref().file_delete_delay_ms)?;
        log.syncs.note_names_changed();
        Ok(())
    }

    /// Empties `leader-epoch-checkpoint` on the disk. Call this if the segments are gone, or to make recovery
    /// read the leader epochs from the batches.
    pub(crate) fn forget_epochs(&self) -> std::io::Result<()> {
        let log = self.log;
        log.epochs.is_dirty.store(true, Ordering::Release);
        write_epochs(&log.log_dir().volume, &log.directory(), &[])
    }
}

/// Makes sure that the start after a kill knows of this log, even if its files are gone by then.
fn note_if_young(log: &Log) -> std::io::Result<()> {
    let log_dir = log.log_dir();
    if log_dir.checkpoints.lock().get(Checkpoint::HighWatermark, log.partition()) > 0 {
        return Ok(());
    }
    log_dir.young_logs.lock().add(&log_dir.volume, log.partition(), log.topic_id())
}

/// The writer and the segments of a log whose files were opened, before readers can see them.
pub(super) struct Opened {
    pub writer: Writer,
    /// All segments except the active segment, which is in `writer`.
    pub segments: Vec<Arc<Segment>>,
    /// Whether a row in `ketcd-segments` covers all batches of the active segment.
    pub has_row: bool,
}

impl Opened {
    /// Whether the log is empty or has a point at its end, so that opening it again would read no batch.
    pub fn is_at_point(&self, log: &Log) -> bool {
        let is_empty = self.segments.is_empty() && self.writer.end.position == 0;
        is_empty || (self.has_row && log.list.has_point(self.writer.end.offset))
    }

    /// Whether the files are already as a clean close would leave them: all records are synced, the time
    /// index lacks no entry, and the log ends at a point. An empty active segment never qualifies, because
    /// its directory entry may not be synced.
    fn is_as_closed(&self, log: &Log) -> bool {
        // This is a copy, so `next_time_entry` does not change the writer.
        let mut end = self.writer.end;
        let is_synced = end.position > 0 && log.recovery_point().get() == end.offset;
        is_synced && end.next_time_entry().is_none() && self.is_at_point(log)
    }
}

/// Writes the topic id and syncs it. If a power failure left records without their id, a later topic of the
/// same name would take them for its own.
fn write_topic_id(log: &Log) -> std::io::Result<()> {
    let metadata = checkpoint::encode_partition_metadata(log.topic_id());
    let path = format!("{}/{PARTITION_METADATA}", log.directory());
    let volume = &log.log_dir().volume;
    volume.write_rebuildable(&path, metadata.as_bytes())?;
    volume.open_file(&path)?.sync()
}

/// Durably removes all indexes and producer snapshots. Recovery would trust an old snapshot as soon as the
/// log reaches its offset again.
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

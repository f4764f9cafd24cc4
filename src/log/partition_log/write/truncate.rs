//! Truncates a log, or empties it and restarts it at another offset. A follower does this to remove the
//! records that diverge from its leader's log (rules F2 to F4).
//!
//! The broker may crash after any step, so the steps have a fixed order. For example, a log has segments at
//! offsets 0, 100 and 200, ends at 250, and is truncated to 150. One batch has the offsets 148 to 152.
//!
//! 1. A batch is never split, so the new end is 148. The segment at 100 will become the active segment.
//! 2. The recovery point and the other checkpoints are lowered to at most 148, on the disk. Otherwise a
//!    recovery would take the removed records for damage.
//! 3. The rows of the [segment list](crate::partition_log::segment_list) that describe records from 148 on
//!    are removed.
//! 4. The segment at 200 is removed, and the segment at 100 is zeroed from the batch at 148 on. If a reader
//!    may still hold those bytes, the file is replaced by a shorter copy instead (rule S3).
//! 5. The producer state is rebuilt from the last snapshot before the cut, and the file is synced.
//! 6. The leader epochs that begin at 148 or later are removed. They come last, because a follower that
//!    crashed earlier needs them to find the divergence again.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::info;
use ketcd_base::sys::DataFile;
use ketcd_base::types::{MaybeFuture, Offset};

use crate::background::io_threads::Work;
use crate::error::{FileError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::format::leader_epochs::Epochs;
use crate::format::offset;
use crate::log_dir::gate::{self, Permit};
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::partition_log::first_offset;
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer::Writer;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::producers::transactions::OngoingTransactions;
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;
use crate::segment::directory_files::DirectoryFiles;
use crate::segment::rows::Rows;
use crate::segment::scan::{Scan, ScanOptions, resume};

impl Log {
    /// Removes all records and restarts the log, empty, at the offset `at`.
    ///
    /// After a crash, the disk has the old log, a part of the old log, or the new log.
    pub fn restart_at(
        self: &Arc<Self>,
        at: Offset,
        reason: RemovalReason,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| writing.restart_now(at, reason))
    }
}

impl Writing<'_, WriterState> {
    /// Truncates the log so that it ends at `end`, even if compaction has left no record there.
    ///
    /// - If `end` is inside a batch, the log ends where that batch begins.
    /// - If `end` is at or after the log's end, only the epochs without records are removed, as in Kafka's
    ///   `UnifiedLog.truncateTo`.
    /// - If `end` is before the log's start, the log becomes empty and begins at `end`.
    ///
    /// Bytes that readers hold do not change. After a crash, the disk has the old log, the new log, or an
    /// intermediate state that recovery cuts to a batch boundary.
    pub(crate) fn truncate(&mut self, end: Offset, reason: RemovalReason) -> Result<(), Unusable> {
        self.rewrite("truncation", |open| {
            if end.get() < open.writer.end.offset {
                let permit = open
                    .log
                    .permit(reason, end.max(open.log.log_start_offset()).get()..open.writer.end.offset)?;
                return open.truncate_files(&permit, end);
            }
            // An epoch that began at the log's end and has no record is not in the leader's log either.
            let log_end = open.writer.end.offset;
            open.log.epochs.change(|epochs| epochs.truncate_from_end(log_end));
            Ok(())
        })
    }

    /// Removes all records and restarts the log at `at`, as [`Log::restart_at`] describes.
    pub(crate) fn restart_now(&mut self, at: Offset, reason: RemovalReason) -> Result<(), Unusable> {
        self.rewrite("truncation", |open| {
            let permit =
                open.log.permit(reason, open.log.log_start_offset().get()..open.writer.end.offset)?;
            let _no_sync = open.log.syncs.running.lock();
            open.restart(&permit, at)
        })
    }

    /// Restarts an empty log with a segment at `base`, where the batch that contains the log start offset
    /// begins. The leader has deleted records up to the middle of that batch. The log start offset does not
    /// change.
    pub(super) fn begin_within(&mut self, base: i64) -> Result<(), Unusable> {
        self.rewrite("truncation", |open| {
            let _no_sync = open.log.syncs.running.lock();
            // ORDER: the recovery point is lowered first, because the new segment ends before the old segment
            // did.
            open.log.store_offset(Checkpoint::RecoveryPoint, offset(base))?;
            open.log.recovery_point.fetch_min(base, Ordering::AcqRel);
            let permit = open.permit_before_start(open.writer.end.offset)?;
            open.replace_segments(&permit, base)
        })
    }

    /// Begins a new segment at `base`, and so skips offsets that the leader's log no longer has.
    pub(super) fn begin_after_gap(&mut self, base: i64) -> Result<(), Unusable> {
        self.rewrite("truncation", |open| {
            open.writer.end.offset = base;
            open.seal_gap(base)?;
            open.set_offsets(open.log.log_start_offset().get(), base, open.log.recovery_point().get());
            Ok(())
        })
    }
}

impl Writing<'_> {
    /// Removes the records from `end` on, in the steps that the head of this file describes.
    fn truncate_files(&mut self, permit: &Permit, end: Offset) -> Result<(), FileError> {
        let log = self.log;
        let _no_sync = log.syncs.running.lock();
        let start = log.log_start_offset();
        let cut = if end < start { None } else { self.find_cut(end.get())? };
        // No record remains if the cut is inside a batch whose first records DeleteRecords has deleted.
        let Some(cut) = cut.filter(|cut| cut.end_offset >= start.get()) else {
            return self.restart(permit, end.min(start));
        };
        let new_end = cut.end_offset;
        let is_committed = new_end < log.high_watermark().get();

        // ORDER: the stored recovery point moves below the cut, then the files are cut, and then the epochs.
        // If the cut may follow a gap in the offsets, the end of the last remaining batch is not known yet,
        // so the recovery point goes back to the base offset of the segment.
        let recovery_point = log.recovery_point().get().min(new_end);
        let may_follow_gap = log.may_have_gaps() || cut.position == cut.target.size_bytes();
        let certain =
            if may_follow_gap { recovery_point.min(cut.target.base_offset()) } else { recovery_point };
        // ORDER: the offsets in memory are lowered first, because housekeeping may write them to the
        // checkpoints at any time.
        self.lower_known_end(certain, new_end);
        self.limit_checkpoint(Checkpoint::RecoveryPoint, certain)?;
        // The records that will be appended after the cut are neither cleaned nor committed, so the
        // checkpoints must not cover their offsets after a crash.
        self.limit_checkpoints(new_end)?;

        let last = self.cut(permit, &cut, is_committed)?;
        let sync =
            |writer: &Writer| writer.file.sync().map_err(|error| log.log_dir().fail("truncation", &error));
        sync(self.writer)?;
        if last < new_end {
            // Compaction has left no record just before the cut. An empty segment at `new_end` preserves the
            // log's end.
            self.seal_gap(new_end)?;
            sync(self.writer)?;
        }

        log.epochs.change(|epochs| epochs.truncate_from_end(new_end));
        self.set_offsets(start.get(), new_end, recovery_point);
        self.recount();
        log.write_epochs()?;
        log.report_point(self.write_point());
        info!(partition = %log.partition(), end = new_end, "log truncated");
        Ok(())
    }

    /// Replaces all segments by an empty segment at `at`. The caller holds the lock `syncs.running`.
    fn restart(&mut self, permit: &Permit, at: Offset) -> Result<(), FileError> {
        let log = self.log;
        // ORDER: the recovery point is lowered first, so that segments which a crash leaves behind do not
        // count as damaged, and get their epochs back from their batches. The log start offset is stored
        // next. Recovery restarts the log at that offset if no remaining segment reaches it.
        let first = first_offset(&self.open_segments());
        let recovery_point = log.recovery_point().min(first).min(at);
        self.lower_known_end(recovery_point.get(), at.get());
        log.store_offset(Checkpoint::RecoveryPoint, recovery_point)?;
        self.limit_checkpoints(at.get())?;
        self.forget_epochs()?;
        log.store_offset(Checkpoint::LogStart, at)?;
        self.set_log_start(permit, at.get());
        self.replace_segments(permit, at.get())?;
        log.epochs.change(Epochs::clear);
        self.set_offsets(at.get(), at.get(), at.get());
        self.recount();
        info!(partition = %log.partition(), start = %at, "log cleared and restarted");
        Ok(())
    }

    /// Removes all segments and creates an empty segment at `at`.
    fn replace_segments(&mut self, permit: &Permit, at: i64) -> Result<(), FileError> {
        self.writer.cancel_points();
        self.clear_list()?;

        let old = self.open_segments();
        // ORDER: the segments leave the log before their files are removed, so that readers do not take a
        // missing file for damage.
        self.set_segments(Some(Vec::new()));
        self.begin_emptying();
        // ORDER: the last segment is removed first. If an error or a crash left only the later segments, the
        // log would look as if retention had shortened it.
        for segment in old.iter().rev() {
            self.remove_segment(permit, segment.base_offset())?;
        }
        self.remove_snapshots()?;
        *self.writer = self.create_segment(at)?;
        self.end_emptying()?;
        self.set_undecided(OngoingTransactions::default());
        self.set_segments(Some(vec![Arc::clone(&self.writer.segment)]));
        Ok(())
    }

    /// Makes an empty segment at `end` the active segment. `end` is the log's end, which a gap separates from
    /// the last batch.
    fn seal_gap(&mut self, end: i64) -> Result<(), FileError> {
        let base = self.writer.segment.base_offset();
        if self.writer.end.position > 0 {
            return Ok(self.roll(&self.log.config())?);
        }
        if base == end {
            return Ok(());
        }
        // The empty segment stays, because it may be the first segment, whose base offset says where the log
        // begins.
        self.finish_segment()?;
        let producers = std::mem::take(&mut self.writer.producers);
        *self.writer = self.create_segment(end)?;
        self.writer.producers = producers;
        self.push_segment(Arc::clone(&self.writer.segment));
        Ok(())
    }

    /// Truncates the segments at `cut`, replaces the writer, and returns the end offset of the last remaining
    /// batch. `is_committed` says that committed records are among the removed records.
    fn cut(&mut self, permit: &Permit, cut: &TruncationPoint, is_committed: bool) -> io::Result<i64> {
        let log = self.log;
        let segments = self.open_segments();
        let TruncationPoint { at, ref target, position, .. } = *cut;

        self.writer.cancel_points();
        let (rows, start) = self.cut_list(cut)?;
        // The directory is listed before the later segments are removed, because their snapshots show how far
        // the aborted transactions of the target segment may reach.
        let on_disk =
            DirectoryFiles::read(&log.log_dir().volume, &log.directory())?.ok_or(ErrorKind::NotFound)?;

        // ORDER: extensions end before the file is cut. An extension may still be queued for the old
        // `Segment`, and must not change the file once the new `Segment` has it.
        target.file.end_extensions();
        let old_end = target.size_bytes();
        // ORDER: readers learn the new end before the files change, so that they do not take missing files
        // and zeros for damage.
        target.publish(cut.end_offset, position);
        self.set_segments(Some(segments.iter().take(at + 1).cloned().collect()));
        for later in segments.iter().skip(at + 1).rev() {
            self.remove_segment(permit, later.base_offset())?;
        }

        // Readers of committed records are not counted, because only an unclean election or a restore removes
        // such records. So their removal always copies the file. If the copy fails, for example on a full
        // disk, the high watermark is already lowered, and the next attempt needs no space.
        let file = if position < old_end && (is_committed || self.has_uncommitted_reads()) {
            self.cut_copy(permit, target, position)?
        } else {
            self.cut_in_place(permit, target, position, old_end)?
        };

        let map = file.map(position as usize)?;
        let interval_bytes = log.config_ref().index_interval_bytes;
        let options = ScanOptions { interval_bytes, ..ScanOptions::known(target.base_offset()) };
        let mut found = resume(&map, start, options, |_, _| {})?;
        if found.end.position < position {
            // The error causes a recovery, which finds the damage. Appending at this position would overwrite
            // intact batches.
            return Err(io::Error::new(ErrorKind::InvalidData, "a batch before the truncation is damaged"));
        }
        let last = std::mem::replace(&mut found.end.offset, cut.end_offset);
        let file_bytes = u32::try_from(file.size()?).unwrap_or(u32::MAX);
        *self.writer = self.writer_after(file, found, file_bytes);
        self.writer
            .segment
            .set_holes(target.holes().into_iter().filter(|hole| hole.offsets.end < cut.end_offset).collect());

        let sealed: Vec<_> = segments.iter().take(at).cloned().collect();
        self.load_producers(&on_disk, &rows, &sealed)?;

        let mut all = sealed;
        all.push(Arc::clone(&self.writer.segment));
        self.set_segments(Some(all));
        Ok(last)
    }

    /// Finds the last usable row before `cut` in `ketcd-segments`, and durably removes all later rows
    /// (rule S17). Returns the remaining rows, and the state from which the segment is scanned up to the cut.
    fn cut_list(&self, cut: &TruncationPoint) -> io::Result<(Rows, Scan)> {
        let log = self.log;
        let base = cut.target.base_offset();
        let file = log.log_dir().volume.open_file(&SegmentFile::Log.path(&log.directory(), base))?;
        let location = log.location();
        let rows = SegmentList::read(&location)?;
        let before = rows.of_segment(base).filter(|row| row.end.position <= cut.position);
        let start =
            log.index_files().row_to_resume(&file, before)?.map_or_else(|| Scan::of_empty(base), Scan::at);

        let kept = log.list.retain(&location, base, |row| {
            (row.end.base_offset, row.end.position) <= (base, start.end.position)
        })?;
        self.load_notes(kept.notes);
        Ok((kept, start))
    }

    /// Replaces the file of a segment by a copy that ends at `position`. Readers keep the old file.
    fn cut_copy(&self, permit: &Permit, segment: &Segment, position: u32) -> io::Result<Arc<DataFile>> {
        let directory = self.log.directory();
        let volume = &self.log.log_dir().volume;
        let path = SegmentFile::Log.path(&directory, segment.base_offset());
        gate::cut_copy(permit, volume, &path, position)?;
        // ORDER: the rename is synced before the epochs are truncated, and before the copy gets records.
        volume.sync_directory(&directory)?;
        volume.open_to_change(&path).map(Arc::new)
    }

    /// Overwrites the bytes of a segment from `position` to `end` with zeros. Unlike a copy, this costs
    /// nothing for the records that remain.
    fn cut_in_place(
        &self,
        permit: &Permit,
        segment: &Segment,
        position: u32,
        end: u32,
    ) -> io::Result<Arc<DataFile>> {
        let (file, end) = match segment.file.handle() {
            Some(file) => (file, u64::from(end)),
            None => {
                let path = SegmentFile::Log.path(&self.log.directory(), segment.base_offset());
                let file = Arc::new(self.log.log_dir().volume.open_to_change(&path)?);
                // If the log was adopted from another broker, that broker may have appended to the file
                // since.
                let end = file.size()?.max(u64::from(end));
                (file, end)
            }
        };
        gate::overwrite(permit, &file, u64::from(position)..end)?;
        Ok(file)
    }

    /// Computes the size of the log again from its segments.
    fn recount(&self) {
        let size = self.open_segments().iter().map(|segment| u64::from(segment.size_bytes())).sum();
        self.log.size_bytes.store(size, Ordering::Relaxed);
    }
}

impl<W> Writing<'_, W> {
    /// Lowers the log's cleaner and high-watermark checkpoints to at most `end`, on the disk.
    pub(crate) fn limit_checkpoints(&self, end: i64) -> Result<(), Unusable> {
        self.limit_checkpoint(Checkpoint::Cleaner, end)?;
        self.limit_checkpoint(Checkpoint::HighWatermark, end)
    }

    /// Lowers the log's entry in the checkpoint of this `kind` to at most `end`, on the disk.
    fn limit_checkpoint(&self, kind: Checkpoint, end: i64) -> Result<(), Unusable> {
        let partition = self.log.partition().clone();
        self.log.log_dir().store(kind, move |offsets| {
            if offsets.get(&partition).is_some_and(|known| *known > end) {
                offsets.insert(partition.clone(), end);
            }
        })
    }

    /// Finds where a truncation to `end` cuts the log, which is the beginning of the batch that contains
    /// `end`. Returns `None` if the log has no segments.
    pub(super) fn find_cut(&self, end: i64) -> io::Result<Option<TruncationPoint>> {
        let log = self.log;
        let Some(segments) = log.segments() else { return Ok(None) };
        // The last segment that begins before `end` becomes the active segment. If no segment does, the first
        // segment is used.
        let at = segments.partition_point(|segment| segment.base_offset() < end).saturating_sub(1);
        let Some(target) = segments.get(at).cloned() else { return Ok(None) };
        let (own_end, end_position) = target.tail();
        let end_offset = segments.get(at + 1).map_or(own_end, |next| next.base_offset());
        // A damaged range that reaches the cut is removed too. At the end of the log, it would pass for a gap
        // that compaction has left.
        if let Some(hole) = target.hole_ahead_of(end - 1).filter(|hole| hole.offsets.start <= end) {
            return Ok(Some(TruncationPoint {
                at,
                target,
                position: hole.bytes.start,
                end_offset: hole.offsets.start,
            }));
        }

        let found = log.retry(|| {
            let map = target.map(end_position, log.config_ref().segment_bytes)?;
            let position = target.position_of(&map, end)?;
            if position == end_position {
                return Ok((position, end_offset.min(end)));
            }
            Ok((position, target.header_at(&map, position, end_position)?.base_offset.min(end)))
        });
        let (position, end_offset) = found.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(Some(TruncationPoint { at, target, position, end_offset }))
    }
}

/// The place at which a truncation cuts a log.
pub(super) struct TruncationPoint {
    /// The index of `target` among the log's segments. That segment becomes the last.
    pub at: usize,
    pub target: Arc<Segment>,
    /// The byte position at which `target` will end.
    pub position: u32,
    /// The log end offset after the truncation.
    pub end_offset: i64,
}

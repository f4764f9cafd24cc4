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
use crate::partition_log::recovery::open::{create_segment, forget_epochs, remove_segment, writer_after};
use crate::partition_log::recovery::replay::{load_producers, remove_snapshots};
use crate::partition_log::segment_list::SegmentList;
use crate::partition_log::writer::Writer;
use crate::partition_log::writer_queue::WriterState;
use crate::producers::transactions::OngoingTransactions;
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;
use crate::segment::list::Rows;
use crate::segment::listing::Listing;
use crate::segment::scan::{Scan, ScanOptions, resume};

impl Log {
    /// Truncates the log so that it ends at `end`, even if compaction has left no record there.
    ///
    /// - If `end` is inside a batch, the log ends where that batch begins.
    /// - If `end` is at or after the log's end, only the epochs without records are removed, as in Kafka's
    ///   `UnifiedLog.truncateTo`.
    /// - If `end` is before the log's start, the log becomes empty and begins at `end`.
    ///
    /// Bytes that readers hold do not change. After a crash, the disk has the old log, the new log, or an
    /// intermediate state that recovery cuts to a batch boundary.
    pub(crate) fn truncate(
        self: &Arc<Self>,
        state: &mut WriterState,
        end: Offset,
        reason: RemovalReason,
    ) -> Result<(), Unusable> {
        self.rewrite(state, "truncation", |writer| {
            if end.get() < writer.end.offset {
                let permit =
                    self.permit(reason, end.max(self.log_start_offset()).get()..writer.end.offset)?;
                return self.truncate_files(writer, &permit, end);
            }
            // An epoch that began at the log's end and has no record is not in the leader's log either.
            let log_end = writer.end.offset;
            self.change_epochs(|epochs| epochs.truncate_from_end(log_end));
            Ok(())
        })
    }

    fn truncate_files(
        self: &Arc<Self>,
        writer: &mut Writer,
        permit: &Permit,
        end: Offset,
    ) -> Result<(), FileError> {
        let _no_sync = self.syncs.running.lock();
        let start = self.log_start_offset();
        let cut = if end < start { None } else { self.find_cut(end.get())? };
        // No record remains if the cut is inside a batch whose first records DeleteRecords has deleted.
        let Some(cut) = cut.filter(|cut| cut.end_offset >= start.get()) else {
            return self.restart(writer, permit, end.min(start));
        };
        let new_end = cut.end_offset;
        let is_committed = new_end < self.high_watermark().get();

        // ORDER: the stored recovery point moves below the cut, then the files are cut, and then the epochs.
        // If the cut may follow a gap in the offsets, the end of the last remaining batch is not known yet,
        // so the recovery point goes back to the base offset of the segment.
        let recovery_point = self.recovery_point().get().min(new_end);
        let may_follow_gap = self.may_have_gaps() || cut.position == cut.target.size_bytes();
        let certain =
            if may_follow_gap { recovery_point.min(cut.target.base_offset()) } else { recovery_point };
        // ORDER: the offsets in memory are lowered first, because housekeeping may write them to the
        // checkpoints at any time.
        self.lower_known_end(certain, new_end);
        self.limit_checkpoint(Checkpoint::RecoveryPoint, certain)?;
        // The records that will be appended after the cut are neither cleaned nor committed, so the
        // checkpoints must not cover their offsets after a crash.
        self.limit_checkpoints(new_end)?;

        let last = self.cut(writer, permit, &cut, is_committed)?;
        let sync =
            |writer: &Writer| writer.file.sync().map_err(|error| self.log_dir().fail("truncation", &error));
        sync(writer)?;
        if last < new_end {
            // Compaction has left no record just before the cut. An empty segment at `new_end` preserves the
            // log's end.
            self.seal_gap(writer, new_end)?;
            sync(writer)?;
        }

        self.change_epochs(|epochs| epochs.truncate_from_end(new_end));
        self.set_offsets(start.get(), new_end, recovery_point);
        self.recount();
        self.write_epochs()?;
        self.report_point(writer.write_point(self));
        info!(partition = %self.partition(), end = new_end, "log truncated");
        Ok(())
    }

    /// Removes all records and restarts the log, empty, at the offset `at`.
    ///
    /// After a crash, the disk has the old log, a part of the old log, or the new log.
    pub fn restart_at(
        self: &Arc<Self>,
        at: Offset,
        reason: RemovalReason,
    ) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |log, state| log.restart_now(state, at, reason))
    }

    pub(crate) fn restart_now(
        self: &Arc<Self>,
        state: &mut WriterState,
        at: Offset,
        reason: RemovalReason,
    ) -> Result<(), Unusable> {
        self.rewrite(state, "truncation", |writer| {
            let permit = self.permit(reason, self.log_start_offset().get()..writer.end.offset)?;
            let _no_sync = self.syncs.running.lock();
            self.restart(writer, &permit, at)
        })
    }

    fn restart(self: &Arc<Self>, writer: &mut Writer, permit: &Permit, at: Offset) -> Result<(), FileError> {
        // ORDER: the recovery point is lowered first, so that segments which a crash leaves behind do not
        // count as damaged, and get their epochs back from their batches. The log start offset is stored
        // next. Recovery restarts the log at that offset if no remaining segment reaches it.
        let first = first_offset(&self.open_segments());
        let recovery_point = self.recovery_point().min(first).min(at);
        self.lower_known_end(recovery_point.get(), at.get());
        self.store_offset(Checkpoint::RecoveryPoint, recovery_point)?;
        self.limit_checkpoints(at.get())?;
        forget_epochs(self)?;
        self.store_offset(Checkpoint::LogStart, at)?;
        self.set_log_start(permit, at.get());
        self.replace_segments(writer, permit, at.get())?;
        self.change_epochs(Epochs::clear);
        self.set_offsets(at.get(), at.get(), at.get());
        self.recount();
        info!(partition = %self.partition(), start = %at, "log cleared and restarted");
        Ok(())
    }

    /// Lowers the log's cleaner and high-watermark checkpoints to at most `end`, on the disk.
    pub(crate) fn limit_checkpoints(&self, end: i64) -> Result<(), Unusable> {
        self.limit_checkpoint(Checkpoint::Cleaner, end)?;
        self.limit_checkpoint(Checkpoint::HighWatermark, end)
    }

    fn limit_checkpoint(&self, kind: Checkpoint, end: i64) -> Result<(), Unusable> {
        let partition = self.partition().clone();
        self.log_dir().store(kind, move |offsets| {
            if offsets.get(&partition).is_some_and(|known| *known > end) {
                offsets.insert(partition.clone(), end);
            }
        })
    }

    /// Restarts an empty log with a segment at `base`, where the batch that contains the log start offset
    /// begins. The leader has deleted records up to the middle of that batch. The log start offset does not
    /// change.
    pub(super) fn begin_within(self: &Arc<Self>, state: &mut WriterState, base: i64) -> Result<(), Unusable> {
        self.rewrite(state, "truncation", |writer| {
            let _no_sync = self.syncs.running.lock();
            // ORDER: the recovery point is lowered first, because the new segment ends before the old segment
            // did.
            self.store_offset(Checkpoint::RecoveryPoint, offset(base))?;
            self.recovery_point.fetch_min(base, Ordering::AcqRel);
            let permit = self.permit_before_start(writer.end.offset)?;
            self.replace_segments(writer, &permit, base)
        })
    }

    /// Begins a new segment at `base`, and so skips offsets that the leader's log no longer has.
    pub(super) fn begin_after_gap(
        self: &Arc<Self>,
        state: &mut WriterState,
        base: i64,
    ) -> Result<(), Unusable> {
        self.rewrite(state, "truncation", |writer| {
            writer.end.offset = base;
            self.seal_gap(writer, base)?;
            self.set_offsets(self.log_start_offset().get(), base, self.recovery_point().get());
            Ok(())
        })
    }

    /// Removes all segments and creates an empty segment at `at`.
    fn replace_segments(
        self: &Arc<Self>,
        writer: &mut Writer,
        permit: &Permit,
        at: i64,
    ) -> Result<(), FileError> {
        writer.cancel_points();
        self.clear_list()?;

        let old = self.open_segments();
        // ORDER: the segments leave the log before their files are removed, so that readers do not take a
        // missing file for damage.
        self.set_segments(Some(Vec::new()));
        // ORDER: the last segment is removed first. If an error or a crash left only the later segments, the
        // log would look as if retention had shortened it.
        for segment in old.iter().rev() {
            remove_segment(self, permit, segment.base_offset())?;
        }
        remove_snapshots(self)?;
        *writer = create_segment(self, at)?;
        self.set_undecided(OngoingTransactions::default());
        self.set_segments(Some(vec![Arc::clone(&writer.segment)]));
        Ok(())
    }

    /// Makes an empty segment at `end` the active segment. `end` is the log's end, which a gap separates from
    /// the last batch.
    fn seal_gap(self: &Arc<Self>, writer: &mut Writer, end: i64) -> Result<(), FileError> {
        let base = writer.segment.base_offset();
        if writer.end.position > 0 {
            return Ok(writer.roll(self, &self.config())?);
        }
        if base == end {
            return Ok(());
        }
        // The empty segment stays, because it may be the first segment, whose base offset says where the log
        // begins.
        writer.finish_segment(self)?;
        let producers = std::mem::take(&mut writer.producers);
        *writer = create_segment(self, end)?;
        writer.producers = producers;
        self.push_segment(Arc::clone(&writer.segment));
        Ok(())
    }

    /// Truncates the segments at `cut`, replaces the writer, and returns the end offset of the last remaining
    /// batch. `is_committed` says that committed records are among the removed records.
    fn cut(
        self: &Arc<Self>,
        writer: &mut Writer,
        permit: &Permit,
        cut: &TruncationPoint,
        is_committed: bool,
    ) -> io::Result<i64> {
        let segments = self.open_segments();
        let TruncationPoint { at, ref target, position, .. } = *cut;

        writer.cancel_points();
        let (rows, start) = self.cut_list(cut)?;
        // The directory is listed before the later segments are removed, because their snapshots show how far
        // the aborted transactions of the target segment may reach.
        let listing = Listing::read(&self.log_dir().volume, &self.directory())?.ok_or(ErrorKind::NotFound)?;

        // ORDER: extensions end before the file is cut. An extension may still be queued for the old
        // `Segment`, and must not change the file once the new `Segment` has it.
        target.end_extensions();
        let old_end = target.size_bytes();
        // ORDER: readers learn the new end before the files change, so that they do not take missing files
        // and zeros for damage.
        target.publish(cut.end_offset, position);
        self.set_segments(Some(segments.iter().take(at + 1).cloned().collect()));
        for later in segments.iter().skip(at + 1).rev() {
            remove_segment(self, permit, later.base_offset())?;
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
        let interval_bytes = self.config_ref().index_interval_bytes;
        let options = ScanOptions { interval_bytes, ..ScanOptions::known(target.base_offset()) };
        let mut found = resume(&map, start, options, |_, _| {})?;
        if found.end.position < position {
            // The error causes a recovery, which finds the damage. Appending at this position would overwrite
            // intact batches.
            return Err(io::Error::new(ErrorKind::InvalidData, "a batch before the truncation is damaged"));
        }
        let last = std::mem::replace(&mut found.end.offset, cut.end_offset);
        let file_bytes = u32::try_from(file.size()?).unwrap_or(u32::MAX);
        *writer = writer_after(self, file, found, file_bytes);
        writer
            .segment
            .set_holes(target.holes().into_iter().filter(|hole| hole.offsets.end < cut.end_offset).collect());

        let sealed: Vec<_> = segments.iter().take(at).cloned().collect();
        writer.producers = load_producers(self, &listing, &rows, &sealed, writer)?;

        let mut all = sealed;
        all.push(Arc::clone(&writer.segment));
        self.set_segments(Some(all));
        Ok(last)
    }

    /// Finds the last usable row before `cut` in `ketcd-segments`, and durably removes all later rows
    /// (rule S17). Returns the remaining rows, and the state from which the segment is scanned up to the cut.
    fn cut_list(&self, cut: &TruncationPoint) -> io::Result<(Rows, Scan)> {
        let base = cut.target.base_offset();
        let file = self.log_dir().volume.open_file(&SegmentFile::Log.path(&self.directory(), base))?;
        let location = self.location();
        let rows = SegmentList::read(&location)?;
        let before = rows.of_segment(base).filter(|row| row.end.position <= cut.position);
        let start =
            self.index_files().row_to_resume(&file, before)?.map_or_else(|| Scan::of_empty(base), Scan::at);

        let kept = self
            .list
            .retain(&location, |row| (row.end.base_offset, row.end.position) <= (base, start.end.position))?;
        self.load_notes(kept.notes);
        Ok((kept, start))
    }

    /// Replaces the file of a segment by a copy that ends at `position`. Readers keep the old file.
    fn cut_copy(&self, permit: &Permit, segment: &Segment, position: u32) -> io::Result<Arc<DataFile>> {
        let directory = self.directory();
        let volume = &self.log_dir().volume;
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
        let (file, end) = match segment.file() {
            Some(file) => (file, u64::from(end)),
            None => {
                let path = SegmentFile::Log.path(&self.directory(), segment.base_offset());
                let file = Arc::new(self.log_dir().volume.open_to_change(&path)?);
                // If the log was adopted from another broker, that broker may have appended to the file
                // since.
                let end = file.size()?.max(u64::from(end));
                (file, end)
            }
        };
        gate::overwrite(permit, &file, u64::from(position)..end)?;
        Ok(file)
    }

    /// Finds where a truncation to `end` cuts the log, which is the beginning of the batch that contains
    /// `end`. Returns `None` if the log has no segments.
    pub(super) fn find_cut(&self, end: i64) -> io::Result<Option<TruncationPoint>> {
        let Some(segments) = self.segments() else { return Ok(None) };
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

        let found = self.retry(|| {
            let map = target.map(end_position, self.config_ref().segment_bytes)?;
            let position = target.position_of(&map, end)?;
            if position == end_position {
                return Ok((position, end_offset.min(end)));
            }
            Ok((position, target.header_at(&map, position, end_position)?.base_offset.min(end)))
        });
        let (position, end_offset) = found.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(Some(TruncationPoint { at, target, position, end_offset }))
    }

    fn recount(&self) {
        let size = self.open_segments().iter().map(|segment| u64::from(segment.size_bytes())).sum();
        self.size_bytes.store(size, Ordering::Relaxed);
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

//! Deletes old records by age, by size and for DeleteRecords. It never deletes records above the high
//! watermark, and never changes bytes that a reader holds (rule S3).
//!
//! A tiered log deletes only the segments before its log start offset. Its leader applies the retention
//! settings to both tiers, and raises that offset (rule R2).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::types::{MaybeFuture, Millis, Offset};
use ketcd_base::warn;
use ketcd_config::TopicConfig;

use crate::background::io_threads::Work;
use crate::error::{ReadError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::partition_log::first_offset;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::removal_reason::RemovalReason;
use crate::segment::Segment;
use crate::segment::rows::Notes;
use crate::segment::scan::{ScanOptions, scan_from};

impl Log {
    /// Waits for a confirmation that this log has the settings that etcd has now, and returns whether it
    /// came.
    pub async fn has_current_settings(&self) -> bool {
        let confirmation = self.log_dir().confirm_settings();
        confirmation.await.is_ok()
    }

    /// Deletes the whole segments that the topic's retention no longer keeps at the wall-clock time `now`.
    /// Returns the number of deleted segments.
    pub fn apply_retention(self: &Arc<Self>, now: Millis) -> MaybeFuture<Result<usize, Unusable>> {
        self.submit_as(Work::Rewrite, move |writing| writing.retain(now))
    }

    /// Deletes the records before the offset `before`. The log start offset moves immediately, and
    /// housekeeping later deletes whole segments.
    ///
    /// Returns the new log start offset once it is on the disk. If the disk is full, the call succeeds and
    /// the offset is stored later, as in Kafka.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::OffsetOutOfRange`] if `before` is above the high watermark.
    pub fn delete_records_before(
        self: &Arc<Self>,
        before: Offset,
        who: &str,
    ) -> MaybeFuture<Result<Offset, ReadError>> {
        if let Err(hangs) = self.check_responsive() {
            return MaybeFuture::Ready(Err(hangs.into()));
        }

        let reason = RemovalReason::DeleteRecords { who: who.to_owned() };
        let raised = self.submit(move |writing| {
            let log = writing.log;
            writing.open()?;
            if before > log.high_watermark() {
                let start = log.log_start_offset();
                let end = log.high_watermark();
                return Err(ReadError::OffsetOutOfRange { offset: before.get(), start, end });
            }
            if before > log.log_start_offset() {
                writing.begin_later(before, reason)?;
            }
            // The offset is stored even if this request did not raise it, because an earlier request may have
            // raised it and may still be waiting for the disk.
            Ok((log.log_start_offset(), writing.store_log_start()))
        });

        MaybeFuture::Pending(Box::pin(async move {
            let (start, stored) = raised.await?;
            match stored.await {
                Ok(()) | Err(Unusable::DiskFull { .. }) => Ok(start),
                Err(error) => Err(error.into()),
            }
        }))
    }

    /// Whether the first segment has records before the log start offset.
    pub fn begins_inside_segment(&self) -> bool {
        self.segments().is_some_and(|all| first_offset(&all) < self.log_start_offset())
    }

    /// Whether the log start offset lies in the first segment, and that segment has more offsets before the
    /// start than the whole log has after it.
    pub fn is_mostly_deleted(&self) -> bool {
        let Some(segments) = self.segments() else { return false };
        let start = self.log_start_offset().get();
        let deleted = start - first_offset(&segments).get();
        let remaining = self.log_end_offset().get() - start;
        remaining < deleted && !self.has_deleted_segments()
    }

    /// Queues the deletion of the segments before the log start offset, without waiting for the next
    /// retention check. If only the active segment is left and all its records are deleted, it goes too. An
    /// active segment with more than `active_bytes_max` is sealed, so that it can be deleted or compacted.
    pub fn free_space(self: &Arc<Self>, active_bytes_max: u64) {
        let start = self.log_start_offset().get();
        let is_deleted = |segment: &Arc<Segment>| segment.size_bytes() > 0 && segment.end_offset() <= start;
        let has_one = self.segments().is_some_and(|all| all.first().is_some_and(is_deleted));
        let is_too_large = move |log: &Self| {
            let active = log.segments().and_then(|all| Some(all.last()?.size_bytes()));
            active.is_some_and(|bytes| u64::from(bytes) > active_bytes_max)
        };
        if has_one || self.has_deleted_segments() || is_too_large(self) {
            // After a failure, the next call tries again.
            drop(self.submit_as(Work::Rewrite, move |writing| {
                let log = writing.log;
                if is_too_large(log) {
                    writing.open()?.roll(&log.config())?;
                }
                writing.seal_deleted_segment()?;
                writing.delete_segments_before_start()
            }));
        }
    }

    /// Whether the log is open and still has a sealed segment that lies wholly before the log start offset.
    pub(crate) fn has_deleted_segments(&self) -> bool {
        let segments = self.segments_ref();
        let second = segments.as_ref().and_then(|all| all.get(1));
        second.is_some_and(|second| second.base_offset() <= self.log_start_offset().get())
    }

    /// Whether [`Log::apply_retention`] could find something to delete at `now`. Touches no file, even if the
    /// log is closed.
    pub(crate) fn is_retention_due(&self, now: Millis) -> bool {
        let config = self.config_ref();
        let segments = self.segments_ref();
        let first =
            segments.as_ref().and_then(|all| all.first()?.timestamps.largest()).filter(|first| *first >= 0);
        let first = first.unwrap_or_else(|| self.first_largest_timestamp.load(Ordering::Relaxed));
        let is_too_large = config.retention_bytes.is_some_and(|most| self.size_bytes() > most);
        let is_too_old = config.retention_ms.is_some_and(|most| now.saturating_sub(first) > most);
        // The size counts too, because the active segment may have only records before the log start offset,
        // for example if the leader has removed them first.
        let has_records = self.log_end_offset() > self.log_start_offset() || self.size_bytes() > 0;
        self.is_recovered()
            && (self.has_deleted_segments()
                || (applies_retention(&config) && has_records && (is_too_large || is_too_old)))
    }

    /// Returns the time from which a segment ages, after confirming it with the segment's last batches if
    /// only the time index gave it. That index may be cut short or zeroed (rule S6). Returns [`Millis::MAX`]
    /// if the batches cannot be read now.
    pub(crate) fn confirm_last_written(&self, segment: &Arc<Segment>) -> Millis {
        if segment.listed_end().is_none() && !segment.timestamps.is_confirmed.load(Ordering::Relaxed) {
            match self.largest_timestamp_after_index(segment) {
                Ok(found) => {
                    segment.timestamps.set_largest(found.max(self.largest_timestamp_of(segment)));
                    segment.timestamps.is_confirmed.store(true, Ordering::Relaxed);
                }
                // A damaged segment must not stop retention.
                Err(ReadError::Damaged { .. }) => {}
                Err(_) => return Millis::MAX,
            }
        }
        self.last_written_of(segment)
    }

    /// Returns the largest timestamp of the batches from the last entry of the time index on. If those
    /// batches end too early, the segment is checked, so that it knows its damaged ranges.
    fn largest_timestamp_after_index(&self, segment: &Arc<Segment>) -> Result<Millis, ReadError> {
        let base = segment.base_offset();
        let size = segment.size_bytes();
        let last = self.last_time_entry(segment, |_| true)?.map_or(0, |entry| entry.relative_offset);
        let map = self.retry(|| segment.map(size, size))?;
        let position = self.retry(|| segment.position_of(&map, base + i64::from(last)))?;

        let found = scan_from(&map.first(size as usize), position, ScanOptions::known(base), |_, _| {});
        let end = found.map_err(|error| self.read_failed(segment, error))?.end;
        if end.position < size || (end.offset < segment.end_offset() && !self.may_have_gaps()) {
            self.check(segment, 0..size)?;
        }
        Ok(end.largest.0)
    }

    /// Returns the time from which a segment ages, like Kafka's `LogSegment.largestTimestamp`. That is the
    /// segment's largest timestamp or, if its records have no timestamps, the modification time of its file.
    /// Waits for the disk.
    pub(crate) fn last_written_of(&self, segment: &Arc<Segment>) -> Millis {
        let largest = self.largest_timestamp_of(segment);
        if largest >= 0 {
            return largest;
        }
        let path = SegmentFile::Log.path(&self.directory(), segment.base_offset());
        // A segment whose modification time cannot be read does not age, because a disk error must not cause
        // a deletion.
        self.log_dir().volume.modified_ms(&path).ok().flatten().unwrap_or(Millis::MAX)
    }

    /// Returns the largest timestamp in a segment, or -1 if its records have no timestamps. If the segment
    /// has no row in `ketcd-segments`, this reads its time index and waits for the disk.
    ///
    /// Returns [`Millis::MAX`] if the timestamp cannot be read now, so that the segment does not look old.
    pub(crate) fn largest_timestamp_of(&self, segment: &Arc<Segment>) -> Millis {
        if let Some(timestamp) = segment.timestamps.largest() {
            return timestamp;
        }
        if segment.size_bytes() == 0 {
            return -1;
        }

        let no_swap = self.hold_file_names();
        let stored = self.index_files().read_last_timestamp(segment);
        drop(no_swap);

        let timestamp = stored.or_else(|| {
            // The end of the time index is missing or damaged, and this search rebuilds the index.
            let last = self.last_time_entry(segment, |_| true).ok()?;
            Some(last.map_or(-1, |entry| entry.timestamp))
        });
        timestamp.inspect(|timestamp| segment.timestamps.set_largest(*timestamp)).unwrap_or(Millis::MAX)
    }
}

impl Writing<'_, WriterState> {
    /// Raises the log start offset to `start` without waiting for a sync. Housekeeping later writes the start
    /// offsets of all logs in one checkpoint.
    pub(crate) fn begin_later(&mut self, start: Offset, reason: RemovalReason) -> Result<(), Unusable> {
        let log = self.log;
        self.open()?;
        let is_follower = matches!(reason, RemovalReason::LeaderStart { .. });
        let permit = log.permit(reason, log.log_start_offset().get()..start.get())?;
        self.set_log_start(&permit, start.get());
        self.append_notes(Notes { log_start: Some(log.log_start_offset().get()), ..Notes::default() });
        log.epochs.change(|epochs| epochs.truncate_from_start(start.get()));
        if log.config_ref().remote_storage_enable {
            // A tiered log may be on a small disk, so its segments are deleted at once. After a failure, the
            // next retention check tries again.
            let _ = self.retain(log.log_dir().clock.earliest_ms());

            // Only the leader rolls segments in order to upload them. Without this roll, a follower's active
            // segment would keep its evicted records until the segment is full.
            if is_follower && self.begins_in_active_segment() {
                self.open()?.roll(&log.config())?;
            }
        }
        Ok(())
    }

    /// Stores the log start offset in its checkpoint. Logs that ask at the same time share one write.
    fn store_log_start(&self) -> MaybeFuture<Result<(), Unusable>> {
        let log = Arc::clone(self.log);
        let directory_id = self.log.directory_id();
        self.log.log_dir().store_soon(Checkpoint::LogStart, move |offsets| {
            // A log that has moved has taken its offset to the new directory. The offset is read only now,
            // because the log may have restarted at another offset since the call.
            if log.directory_id() == directory_id && !log.is_removed() {
                offsets.insert(log.partition().clone(), log.log_start_offset().get());
            }
        })
    }

    /// Whether the active segment has offsets before the log start offset.
    fn begins_in_active_segment(&self) -> bool {
        let segments = self.log.segments_ref();
        let active = segments.as_ref().and_then(|all| all.last());
        active.is_some_and(|active| active.base_offset() < self.log.log_start_offset().get())
    }

    /// Rolls the log if its only segment has nothing but deleted records, so that this segment can go.
    fn seal_deleted_segment(&mut self) -> Result<(), Unusable> {
        let log = self.log;
        let is_all_deleted = log.log_start_offset() == log.log_end_offset();
        if is_all_deleted && self.begins_in_active_segment() && !log.has_deleted_segments() {
            self.open()?.roll(&log.config())?;
        }
        Ok(())
    }

    /// Remembers the first segment's largest timestamp, so that [`Log::is_retention_due`] need not read a
    /// file. Waits for the disk.
    pub(crate) fn note_first_timestamp(&self) {
        let log = self.log;
        let first = log.segments().and_then(|all| all.first().cloned());
        // An empty segment may get records later, and an unreadable segment may become readable. Both get
        // `Millis::MIN`, so that every retention check looks at them again.
        let first = first.filter(|first| first.size_bytes() > 0).map(|first| log.last_written_of(&first));
        let first = first.filter(|first| *first != Millis::MAX);
        log.first_largest_timestamp.store(first.unwrap_or(Millis::MIN), Ordering::Relaxed);
    }

    /// Applies the topic's retention at the time `now`, and returns the number of deleted segments.
    fn retain(&mut self, now: Millis) -> Result<usize, Unusable> {
        let config = self.log.config();
        let deleted = self.open().and_then(|mut open| open.delete_segments(&config, now));
        if let Err(error) = &deleted {
            warn!(partition = %self.log.partition(), %error, "old segments cannot be deleted");
        }
        self.note_first_timestamp();
        deleted
    }

    /// Deletes only the segments before the log start offset. Unlike retention, this needs no settings that
    /// etcd has confirmed (rule S16).
    pub(crate) fn delete_segments_before_start(&mut self) -> Result<usize, Unusable> {
        let unlimited = TopicConfig {
            retention_ms: None,
            retention_bytes: None,
            ..TopicConfig::clone(&self.log.config())
        };
        self.open()?.delete_segments(&unlimited, Millis::MIN)
    }
}

impl Writing<'_> {
    /// Deletes the segments that the retention of `config` no longer keeps, and returns their number.
    fn delete_segments(&mut self, config: &TopicConfig, now: Millis) -> Result<usize, Unusable> {
        let log = self.log;
        let segments = self.open_segments();
        let count = self.deletable(&segments, config, now);
        if count == 0 {
            return Ok(0);
        }
        // If the active segment is deleted too, the log first needs a new active segment, as in Kafka's
        // `UnifiedLog.deleteSegments`. If that roll fails, the other segments are still deleted, which may
        // free the space or the inode that the roll needs.
        let rolled = if count == segments.len() { self.roll(config) } else { Ok(()) };
        if rolled.is_err() && (count == 1 || log.log_dir().check().is_err()) {
            return rolled.map(|()| 0);
        }
        let segments = self.open_segments();
        let (deleted, kept) = segments.split_at(count.min(segments.len().saturating_sub(1)));
        let start = first_offset(kept).get();
        debug_assert!(start <= log.high_watermark().get(), "retention removes uncommitted records");
        let permit =
            log.permit(self.reason_to_delete(deleted, config, now), log.log_start_offset().get()..start)?;

        // ORDER: readers stop finding the segments before their files are removed.
        self.set_log_start(&permit, start);
        self.set_segments(Some(kept.to_vec()));
        log.epochs.change(|epochs| epochs.truncate_from_start(log.log_start_offset().get()));
        let [records, indexes @ ..] = SegmentFile::ALL;
        for (at, segment) in deleted.iter().enumerate() {
            if let Err(error) = self.remove_files(&permit, segment.base_offset(), &[records]) {
                // The segment returns to the log, so that the next check begins with it. If later segments
                // were removed instead, this file would lie before a gap, and would look like the end of the
                // log after a crash.
                self.set_segments(Some(segments.iter().skip(at).cloned().collect()));
                return Err(log.log_dir().write_error("deletion of a segment", error));
            }
            log.size_bytes.fetch_sub(u64::from(segment.size_bytes()), Ordering::Relaxed);
            if let Err(error) = self.remove_files(&permit, segment.base_offset(), &indexes) {
                warn!(
                    partition = %log.partition(),
                    %error,
                    "an index of a deleted segment cannot be removed"
                );
            }
        }
        log.report_optional(log.list.remove_old_points(&log.location(), kept, log.high_watermark().get()));
        rolled.map(|()| deleted.len())
    }

    /// Returns the evidence with which the gate is asked to let the `deleted` segments go.
    fn reason_to_delete(&self, deleted: &[Arc<Segment>], config: &TopicConfig, now: Millis) -> RemovalReason {
        let log = self.log;
        let start = log.log_start_offset().get();
        let with_records =
            deleted.iter().filter(|segment| segment.size_bytes() > 0 && segment.end_offset() > start);
        match with_records.map(|segment| log.last_written_of(segment)).max() {
            Some(newest) => RemovalReason::of_retention(config, now.saturating_sub(newest), log.size_bytes()),
            None => RemovalReason::Unused,
        }
    }

    /// Returns how many segments at the beginning of the log may be deleted, as in Kafka's
    /// `UnifiedLog.deleteOldSegments`.
    fn deletable(&self, segments: &[Arc<Segment>], config: &TopicConfig, now: Millis) -> usize {
        let log = self.log;
        let start = log.log_start_offset().get();
        let high_watermark = log.high_watermark().get();
        let excess = config.retention_bytes.map_or(0, |most| log.size_bytes().saturating_sub(most));
        let mut excess = if applies_retention(config) { excess } else { 0 };

        // Unless space is scarce, the active segment stays even if all its records are deleted, as in Kafka.
        let is_space_scarce = config.remote_storage_enable || log.log_dir().is_full();

        // Records that damage has destroyed have no age, and other replicas may still have them. So a segment
        // with holes is deleted only together with a later segment that has records.
        let lacks_records = |segment: &Segment| segment.has_holes() && segment.end_offset() > start;
        let mut count = 0;
        for (at, segment) in segments.iter().enumerate() {
            let size = u64::from(segment.size_bytes());
            let is_active = at + 1 == segments.len();
            if size == 0 && lacks_records(segment) {
                continue;
            }
            // A segment that compaction emptied has no records to keep.
            let is_hollow = size == 0 && !is_active && applies_retention(config);
            if (size == 0 && !is_hollow) || segment.end_offset() > high_watermark {
                break;
            }

            let before_start = (!is_active || is_space_scarce) && segment.end_offset() <= start;
            let too_large = excess > 0 && excess >= size;
            if !before_start && !too_large && !is_hollow && !self.is_too_old(segment, config, now) {
                break;
            }
            excess = excess.saturating_sub(size);
            if !lacks_records(segment) && (size > 0 || count == at) {
                count = at + 1;
            }
        }

        count
    }

    /// Whether `retention.ms` has passed at `now` since the segment was last written.
    fn is_too_old(&self, segment: &Arc<Segment>, config: &TopicConfig, now: Millis) -> bool {
        let Some(retention_ms) = config.retention_ms else { return false };
        let is_old = |written: Millis| now.saturating_sub(written) > retention_ms;
        applies_retention(config)
            && is_old(self.log.last_written_of(segment))
            && is_old(self.log.confirm_last_written(segment))
    }
}

/// Whether the log itself deletes segments by age and size. A tiered log does not, because its leader applies
/// the retention to both tiers.
const fn applies_retention(config: &TopicConfig) -> bool {
    config.has_retention() && !config.remote_storage_enable
}

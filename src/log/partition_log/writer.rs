//! The open end of a log: the active segment, its file, the producers. The log's writer queue gives it to one thread at a time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::sys::DataFile;
use ketcd_base::types::{LeaderEpoch, Millis, Offset, random};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::marker::EndMarker;
use smallvec::SmallVec;

use super::Log;
use super::failing::Attempt;
use super::write::validate::ValidatedBatch;
use super::writer_queue::Closed;
use crate::append_options::AppendOptions;
use crate::background::io_threads::SingleJob;
use crate::error::{AppendError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::format::{index, offset};
use crate::log_dir::SHORT_OF_SPACE_BYTES;
use crate::log_dir::gate::{self, Permit};
use crate::producers::{Batch, Producers};
use crate::segment::end::SegmentEnd;
use crate::segment::list::Notes;
use crate::segment::raw_batches::STORED_LAST;
use crate::segment::scan::Scan;
use crate::segment::{Segment, step};

/// Batches up to this size are copied next to their patched header and written in one piece: cheaper than a vectored write.
const COPY_BYTES_MAX: usize = 2048;
/// A write into the page cache that takes longer was delayed by Linux, because too many written pages wait for the disk.
pub(super) const QUICK_WRITE_MAX: Duration = Duration::from_millis(2);

/// The state that appends change. At most one thread uses it.
#[derive(Debug)]
pub(crate) struct Writer {
    pub segment: Arc<Segment>,
    pub file: Arc<DataFile>,
    pub end: SegmentEnd,
    pub producers: Producers,
    /// When the active segment was created or opened.
    pub created_ms: Millis,
    /// Subtracted from `segment.ms`, so that many partitions do not roll at the same time.
    pub jitter_ms: Millis,
    /// The position from which on a point is due.
    pub next_point: u32,
    /// The epoch and the segment with gaps that the list explains.
    pub noted: Notes,
    /// The job that writes index entries and points.
    pub background_job: SingleJob,
    /// The state that the files have had since the last clean close, if they need no other change.
    pub when_closed: Option<Contents>,
}

/// What shows whether a log has changed: appends and rolls move its end, and without those, producers can only expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contents {
    active_base: i64,
    position: u32,
    producers: usize,
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the batch's first record; with `duplicate`, where it was stored the first time.
    pub first_offset: Offset,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// The timestamp that the broker set, with `message.timestamp.type=LogAppendTime`.
    pub log_append_time_ms: Option<Millis>,
    /// The log's start offset at the time of the append.
    pub log_start_offset: Offset,
    /// Bytes that were written; 0 for a duplicate.
    pub size_bytes: usize,
    /// Whether the batch was in the log already and nothing was written.
    pub duplicate: bool,
}

/// The outcome of an append attempt that does not wait for a disk.
pub(crate) enum AppendAttempt {
    Done(Result<AppendInfo, AppendError>),
    /// The segment must be extended or rolled, or the epoch noted, first: [`Writer::make_room`].
    NoRoom,
}

impl Writer {
    /// Appends a checked batch if the active segment has space. Does not wait for a disk.
    pub fn append(
        &mut self,
        log: &Arc<Log>,
        batch: &mut ValidatedBatch,
        epoch: LeaderEpoch,
        options: AppendOptions,
        now: Millis,
        config: &TopicConfig,
    ) -> AppendAttempt {
        if let Some(latest) = log.latest_epoch().filter(|latest| epoch < *latest) {
            return AppendAttempt::Done(Err(AppendError::StaleLeaderEpoch { latest, got: epoch }));
        }
        match self.producers.admit(&batch.header, batch.body(), epoch, options) {
            Ok(None) => {}
            Ok(Some(stored)) => return AppendAttempt::Done(Ok(info_of_duplicate(log, stored, config))),
            Err(error) => return AppendAttempt::Done(Err(error)),
        }

        let size = batch.batch.len();
        batch.header.base_offset = self.end.offset;
        batch.header.partition_leader_epoch = epoch.get();
        if !self.has_room(&batch.header, size, now, config) {
            return AppendAttempt::NoRoom;
        }

        let head = batch.header.to_bytes();
        AppendAttempt::Done(self.write(log, &batch.header, &head, batch.body(), config).map(|()| {
            AppendInfo {
                first_offset: offset(batch.header.base_offset),
                last_offset: offset(batch.header.last_offset()),
                log_append_time_ms: batch.log_append_time,
                log_start_offset: log.log_start_offset(),
                size_bytes: size,
                duplicate: false,
            }
        }))
    }

    /// Whether the batch, with its final base offset, fits into the active segment and its file, and needs no note first.
    pub fn has_room(&self, header: &BatchHeader, size: usize, now: Millis, config: &TopicConfig) -> bool {
        let needed = self.end.position as usize + size;
        needed <= self.segment.file_bytes() as usize
            && self.is_epoch_noted(header)
            && !self.should_roll(header, size, now, config)
    }

    fn is_epoch_noted(&self, header: &BatchHeader) -> bool {
        self.noted.epoch == Some(header.partition_leader_epoch)
    }

    /// Notes a new epoch, or the first gap of a segment, before the batch. After a kill, nothing else confirms these for the last one (rule S8).
    fn explain(&mut self, log: &Log, header: &BatchHeader) {
        let mut notes = Notes { epoch: Some(header.partition_leader_epoch), ..self.noted };
        if header.base_offset > self.end.offset {
            notes.segment_with_gaps = Some(self.end.base_offset);
        }
        if std::mem::replace(&mut self.noted, notes) != notes {
            log.append_notes(Notes { clean_copy: log.clean_copy(), ..notes });
        }
    }

    /// Whether a write would probably wait for the disk: the file is being extended, which locks it, or Linux delays writes, or
    /// other calls have waited for some time.
    pub fn may_wait(&self, log: &Log) -> bool {
        self.segment.is_extending() || log.are_writes_delayed() || log.log_dir().responsiveness.is_slow()
    }

    /// Writes a batch whose header has its final offsets, and publishes it.
    pub fn write(
        &mut self,
        log: &Arc<Log>,
        header: &BatchHeader,
        head: &[u8],
        body: &[u8],
        config: &TopicConfig,
    ) -> Result<(), AppendError> {
        let position = u64::from(self.end.position);
        let size = head.len() + body.len();
        let written = if size <= COPY_BYTES_MAX {
            let mut whole = SmallVec::<[u8; COPY_BYTES_MAX]>::new();
            whole.extend_from_slice(head);
            whole.extend_from_slice(body);
            self.file.append_at(&whole, STORED_LAST.start, position)
        } else {
            self.write_large(log, head, body, position)
        };

        if let Err(error) = written {
            let error = log.log_dir().write_error("append", error);
            if !matches!(error, Unusable::Offline { .. }) {
                // Recovery must not find a part of the batch behind later ones. What was written has its space, so the zeros need none (rule S1).
                let _ = gate::overwrite(&Permit::UNUSED, &self.file, position..position + size as u64);
            }
            log.note_not_written(Attempt::Append(*header, size), &error);
            return Err(error.into());
        }

        let marker = if header.is_control() { EndMarker::read(header, body) } else { None };
        self.record(log, header, marker, config);
        Ok(())
    }

    fn write_large(&self, log: &Log, head: &[u8], body: &[u8], position: u64) -> std::io::Result<()> {
        let log_dir = log.log_dir();
        let start = log_dir.clock.elapsed();
        self.file.write_both_at(head, body, position)?;
        let end = log_dir.clock.elapsed();
        if end.saturating_sub(start) > QUICK_WRITE_MAX {
            log.note_delayed_writes();
        }
        Ok(())
    }

    /// Updates the log's state after a batch was written at the writer's position.
    fn record(
        &mut self,
        log: &Arc<Log>,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        config: &TopicConfig,
    ) {
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        if log.latest_epoch().is_none_or(|latest| epoch > latest) {
            log.assign_epoch(epoch, header.base_offset);
        }

        if header.has_producer_id()
            && let Some(change) = self.producers.record(header, marker, log.log_dir().clock.latest_ms())
            && let Some(aborted) = log.change_transactions(change)
        {
            self.segment.add_aborted(aborted);
        }

        let entries = self.end.add(header, config.index_interval_bytes);
        let has_block = entries.is_some_and(|(entry, time)| self.segment.indexes.add(entry, time));
        self.segment.set_largest_timestamp(self.end.largest.0);

        let size = header.size_bytes();
        log.size_bytes.fetch_add(size as u64, Ordering::Relaxed);
        self.segment.publish(self.end.offset, self.end.position);
        log.publish_end(self.end.offset, size, config);

        if has_block || self.is_point_due() {
            self.store_in_background(log);
        }
    }

    /// `LogSegment.shouldRoll`.
    fn should_roll(&self, header: &BatchHeader, size: usize, now: Millis, config: &TopicConfig) -> bool {
        if self.end.position == 0 {
            return false;
        }

        let is_full = self.end.position as usize + size > config.segment_bytes as usize;
        let is_old = self.is_old(header.max_timestamp, now, config);
        let index_bytes_max = config.segment_index_bytes as usize;
        let has_full_index = self.end.index_entries as usize >= index_bytes_max / index::OFFSET_ENTRY_BYTES
            || self.end.time_entries as usize >= index_bytes_max / index::TIME_ENTRY_BYTES;
        // An index stores offsets relative to the segment's base, in 32 bits.
        let is_beyond_index = header.last_offset() - self.segment.base_offset() > i64::from(i32::MAX);

        is_full || is_old || has_full_index || is_beyond_index
    }

    /// Whether the active segment is too old for a batch with this `timestamp`.
    fn is_old(&self, timestamp: Millis, now: Millis, config: &TopicConfig) -> bool {
        let age_ms = match self.end.first_timestamp {
            Some(first) if first >= 0 => timestamp.saturating_sub(first),
            _ => now.saturating_sub(self.created_ms),
        };
        age_ms > config.roll_ms().saturating_sub(self.jitter_ms)
    }

    /// Whether the next append may roll a segment with aborted transactions. A roll syncs only their index.
    pub fn may_roll_and_sync(&self, log: &Log) -> bool {
        if self.segment.with_aborted(<[_]>::is_empty) != Some(false) {
            return false;
        }

        let config = log.config_ref();
        let now = log.log_dir().clock.latest_ms();
        let is_nearly_full =
            self.end.position.saturating_add(config.max_message_bytes) > config.segment_bytes;
        is_nearly_full || self.is_old(now, now, &config)
    }

    /// Rolls or extends the active segment, if the batch does not fit, and notes what the batch needs. Waits for the disk then.
    pub fn make_room(
        &mut self,
        log: &Arc<Log>,
        header: &BatchHeader,
        size: usize,
        now: Millis,
        config: &TopicConfig,
    ) -> Result<(), Unusable> {
        self.roll_or_extend(log, header, size, now, config)
            .inspect_err(|error| log.note_not_written(Attempt::Append(*header, size), error))?;
        self.explain(log, header);
        Ok(())
    }

    fn roll_or_extend(
        &mut self,
        log: &Arc<Log>,
        header: &BatchHeader,
        size: usize,
        now: Millis,
        config: &TopicConfig,
    ) -> Result<(), Unusable> {
        if self.should_roll(header, size, now, config) {
            log.log_dir().check_space(0)?;
            self.roll(log, config)?;
        }

        let position = self.end.position;
        let need = u32::try_from(size).unwrap_or(u32::MAX);
        if position.saturating_add(need) > self.segment.file_bytes() {
            let free = log.log_dir().check_space(u64::from(need))?;
            // Extend the file by more than needed only if that leaves the disk's reserve free.
            let ahead = if config.preallocate { config.segment_bytes } else { step(position) };
            let least = position.saturating_add(need);
            let spacious = free >= u64::from(need) + u64::from(ahead);
            let capacity = if spacious { config.segment_bytes.max(least) } else { least };
            let need = if config.preallocate && spacious { capacity - position } else { need };

            let reserves = config.preallocate || free < SHORT_OF_SPACE_BYTES;
            self.segment
                .extend(position, need, capacity, reserves)
                .map_err(|error| log.log_dir().write_error("extension of a segment", error))?;
        }
        Ok(())
    }

    /// Seals the active segment and begins a new one at the log's end. An empty segment is not rolled. May use the reserve of a full
    /// disk: retention rolls segments to free space.
    pub fn roll(&mut self, log: &Arc<Log>, config: &TopicConfig) -> Result<(), Unusable> {
        if self.end.position == 0 {
            return Ok(());
        }

        let error = |error| log.log_dir().write_error("roll", error);
        let base = self.end.offset;
        let path = SegmentFile::Log.path(&log.directory(), base);
        let file = Arc::new(log.log_dir().volume.create_file(&path).map_err(error)?);
        let next = Arc::new(Segment::active(Arc::clone(&file), Scan::of_empty(base), 0));
        if let Err(full) = next.extend(0, 1, config.segment_bytes, config.preallocate) {
            // If this fails, recovery finds an empty segment, which does no harm.
            let _ = log.log_dir().delete_file_now(&Permit::UNUSED, &path);
            return Err(error(full));
        }

        // ORDER: the new file exists before the old one gets its final size, so that an unfinished roll is an empty last segment.
        if let Err(failed) = self.finish_segment(log) {
            self.segment.unseal();
            let _ = log.log_dir().delete_file_now(&Permit::UNUSED, &path);
            return Err(error(failed));
        }

        self.segment.indexes.finish();
        self.segment = next;
        self.file = file;
        self.end = SegmentEnd::of_empty(base);
        self.created_ms = log.log_dir().clock.latest_ms();
        self.jitter_ms = jitter_ms(config);
        self.next_point = log.log_dir().options.point_interval_bytes;
        log.note_names_changed();
        log.push_segment(Arc::clone(&self.segment));
        log.sync_soon();
        Ok(())
    }

    /// Gives the active segment's file its final size and writes a point at its end.
    pub fn finish_segment(&mut self, log: &Log) -> std::io::Result<()> {
        if let Some(entry) = self.end.next_time_entry() {
            self.segment.indexes.times.write().push(entry);
        }
        self.segment.seal(self.end.position)?;
        self.write_point(log)
    }

    /// Notes that the files are as a clean close would leave them.
    pub fn note_unchanged(&mut self) {
        self.when_closed = Some(self.contents());
    }

    /// Whether they still are.
    pub fn is_unchanged(&self) -> bool {
        self.when_closed == Some(self.contents()) && self.segment.file_bytes() == self.end.position
    }

    fn contents(&self) -> Contents {
        Contents {
            active_base: self.end.base_offset,
            position: self.end.position,
            producers: self.producers.len(),
        }
    }

    /// The state to keep if the log's files are closed now, after [`Log::finish_files`].
    pub fn closed(&self) -> Closed {
        Closed::Clean { active_base: self.segment.base_offset(), active_position: self.end.position }
    }
}

/// A random part of `segment.jitter.ms`, at most `segment.ms`.
pub(crate) fn jitter_ms(config: &TopicConfig) -> Millis {
    let most = config.segment_jitter_ms.min(config.roll_ms());
    match u64::try_from(most) {
        Ok(most @ 1..) => i64::try_from(random::below(most)).unwrap_or_default(),
        _ => 0,
    }
}

fn info_of_duplicate(log: &Log, stored: Batch, config: &TopicConfig) -> AppendInfo {
    AppendInfo {
        first_offset: offset(stored.first_offset()),
        last_offset: offset(stored.last_offset),
        log_append_time_ms: config.log_append_time.then_some(stored.timestamp),
        log_start_offset: log.log_start_offset(),
        size_bytes: 0,
        duplicate: true,
    }
}

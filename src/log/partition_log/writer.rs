//! Defines [`Writer`], the state that appends change: the active segment, its file and the producers. The
//! log's [writer queue](super::writer_queue) gives the writer to one thread at a time.
//!
//! The writer also adds to the log's [segment list](super::segment_list). A *note* in that list is a fact
//! about the whole log. A *point* is a position at which recovery can begin.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::sys::DataFile;
use ketcd_base::types::{LeaderEpoch, Millis, Moment, Offset, random};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::marker::EndMarker;
use smallvec::SmallVec;

use super::Log;
use super::failing::Attempt;
use super::write::validate::ValidatedBatch;
use super::writer_queue::{Closed, Writing};
use crate::append_options::AppendOptions;
use crate::background::io_threads::SingleJob;
use crate::error::{AppendError, Unusable};
use crate::format::file_names::SegmentFile;
use crate::format::{index, offset};
use crate::log_dir::SHORT_OF_SPACE_BYTES;
use crate::log_dir::gate::{self, Permit};
use crate::producers::{Batch, Producers};
use crate::segment::end::SegmentEnd;
use crate::segment::raw_batches::STORED_LAST;
use crate::segment::rows::Notes;
use crate::segment::scan::Scan;
use crate::segment::{Segment, step};

/// A batch up to this size is copied next to its patched header and written in one piece, which is cheaper
/// than a vectored write.
const COPY_BYTES_MAX: usize = 2048;
/// A write into the page cache that takes longer than this counts as delayed by Linux, which happens when too
/// many dirty pages wait for the disk.
pub(super) const QUICK_WRITE_MAX: Duration = Duration::from_millis(2);

/// The state of an open log that appends change. Only one thread uses it at a time.
#[derive(Debug)]
pub(crate) struct Writer {
    pub segment: Arc<Segment>,
    pub file: Arc<DataFile>,
    pub end: SegmentEnd,
    pub producers: Producers,
    /// The time at which the active segment was created or opened.
    pub created_ms: Millis,
    /// A random time that is subtracted from `segment.ms`, so that many partitions do not roll at once.
    pub jitter_ms: Millis,
    /// The position in the active segment at which the next point for recovery is due.
    pub next_point: u32,
    /// What was last noted in `ketcd-segments` for the active segment: see [`Writing::explain`].
    pub noted: Notes,
    /// Allows only one background job at a time to write index entries and points.
    pub background_job: SingleJob,
    /// What the log contained when its files were as a clean close leaves them. While the log still has these
    /// contents, closing it need not write them again. `None` if the files need that work anyway.
    pub when_closed: Option<Contents>,
}

/// The values that show whether a log has changed. Appends and rolls move the log's end. The only other
/// change is that producers expire, which lowers their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contents {
    active_base: i64,
    position: u32,
    producers: usize,
}

/// Says where an append has put its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendInfo {
    /// The offset of the batch's first record. For a duplicate, it is the offset at which the batch was
    /// stored the first time.
    pub first_offset: Offset,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The timestamp that the broker gave the records, if the topic has
    /// `message.timestamp.type=LogAppendTime`.
    pub log_append_time_ms: Option<Millis>,
    /// The log's start offset at the time of the append.
    pub log_start_offset: Offset,
    /// The number of bytes that were written, which is 0 for a duplicate.
    pub size_bytes: usize,
    /// Whether the batch was in the log already and nothing was written.
    pub duplicate: bool,
    /// The moment since which the batch has been in the log, if the caller has then waited for its copies.
    /// The log itself leaves this empty.
    pub waits_since: Option<Moment>,
}

/// The outcome of an append attempt that does not wait for a disk.
pub(crate) enum AppendAttempt {
    Done(Result<AppendInfo, AppendError>),
    /// Nothing was written, because the segment must first be extended or rolled, or the batch's leader epoch
    /// must be noted for it. [`Writing::make_room`] does that.
    NoRoom,
}

impl Writer {
    /// Whether a batch can be written without [`Writing::make_room`]: it fits into the active segment and its
    /// file, and its leader epoch is noted already. `header` must have the final base offset.
    pub fn has_room(&self, header: &BatchHeader, size: usize, now: Millis, config: &TopicConfig) -> bool {
        let needed = self.end.position as usize + size;
        needed <= self.segment.file.size_bytes() as usize
            && self.is_epoch_noted(header)
            && !self.should_roll(header, size, now, config)
    }

    fn is_epoch_noted(&self, header: &BatchHeader) -> bool {
        self.noted.epoch == Some(header.partition_leader_epoch)
    }

    /// Whether a write would probably wait for the disk. That is the case while an extension locks the file,
    /// while Linux delays writes, and while other calls to this disk have been waiting for some time.
    pub fn may_wait(&self, log: &Log) -> bool {
        self.segment.file.is_extending() || log.are_writes_delayed() || log.log_dir().responsiveness.is_slow()
    }

    /// Whether this batch must begin a new segment, by the rules of Kafka's `LogSegment.shouldRoll`.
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

    /// Whether the next append may roll a segment that has aborted transactions. Such a roll is slow, because
    /// it syncs the `.txnindex`, which is the only file that a roll syncs.
    pub fn may_roll_and_sync(&self, log: &Log) -> bool {
        if self.segment.aborts.with_loaded(<[_]>::is_empty) != Some(false) {
            return false;
        }

        let config = log.config_ref();
        let now = log.log_dir().clock.latest_ms();
        let is_nearly_full =
            self.end.position.saturating_add(config.max_message_bytes) > config.segment_bytes;
        is_nearly_full || self.is_old(now, now, &config)
    }

    /// Remembers that the log's files are now as a clean close would leave them.
    pub fn note_unchanged(&mut self) {
        self.when_closed = Some(self.contents());
    }

    /// Whether the log's files are still as a clean close would leave them, because nothing has changed since
    /// [`Writer::note_unchanged`].
    pub fn is_unchanged(&self) -> bool {
        self.when_closed == Some(self.contents()) && self.segment.file.size_bytes() == self.end.position
    }

    fn contents(&self) -> Contents {
        Contents {
            active_base: self.end.base_offset,
            position: self.end.position,
            producers: self.producers.len(),
        }
    }

    /// Returns the state that the log keeps if its files are closed now, after [`Writing::finish_files`].
    pub fn closed(&self) -> Closed {
        Closed::Clean { active_base: self.segment.base_offset(), active_position: self.end.position }
    }
}

impl Writing<'_> {
    /// Appends a validated batch if the active segment has room for it. Does not wait for a disk.
    pub fn append(
        &mut self,
        batch: &mut ValidatedBatch,
        epoch: LeaderEpoch,
        options: AppendOptions,
        now: Millis,
        config: &TopicConfig,
    ) -> AppendAttempt {
        let log = self.log;
        if let Some(latest) = log.latest_epoch().filter(|latest| epoch < *latest) {
            return AppendAttempt::Done(Err(AppendError::StaleLeaderEpoch { latest, got: epoch }));
        }
        match self.writer.producers.admit(&batch.header, batch.body(), epoch, options) {
            Ok(Some(stored)) => return AppendAttempt::Done(Ok(info_of_duplicate(log, stored, config))),
            // A batch after a refused one is out of order too, but the limit is what its producer must learn.
            Ok(None) | Err(AppendError::OutOfOrderSequence { .. }) if options.is_over_limit => {
                return AppendAttempt::Done(Err(AppendError::OverLimit));
            }
            Ok(None) => {}
            Err(error) => return AppendAttempt::Done(Err(error)),
        }

        let size = batch.batch.len();
        batch.header.base_offset = self.writer.end.offset;
        batch.header.partition_leader_epoch = epoch.get();
        if !self.writer.has_room(&batch.header, size, now, config) {
            return AppendAttempt::NoRoom;
        }

        let head = batch.header.to_bytes();
        AppendAttempt::Done(self.write(&batch.header, &head, batch.body(), config).map(|()| AppendInfo {
            first_offset: offset(batch.header.base_offset),
            last_offset: offset(batch.header.last_offset()),
            log_append_time_ms: batch.log_append_time,
            log_start_offset: log.log_start_offset(),
            size_bytes: size,
            duplicate: false,
            waits_since: None,
        }))
    }

    /// Notes a new segment, a new leader epoch, or the first gap in a segment's offsets, before the batch is
    /// written.
    ///
    /// No checksum covers a batch's epoch and offset. If the broker is killed, the last batch has no
    /// successor to confirm them, and no checkpoint may know its segment. So recovery relies on this note
    /// (rules S8, S9).
    fn explain(&mut self, header: &BatchHeader) {
        let segment = Some(self.writer.end.base_offset);
        let epoch = Some(header.partition_leader_epoch);
        let mut notes = Notes { epoch, newest_segment: segment, ..self.writer.noted };
        if header.base_offset > self.writer.end.offset {
            notes.segment_with_gaps = segment;
        }
        if std::mem::replace(&mut self.writer.noted, notes) != notes {
            self.append_notes(Notes { clean_copy: self.log.clean_copy(), ..notes });
        }
    }

    /// Writes a batch whose header has its final offsets, and makes it visible to readers.
    pub fn write(
        &mut self,
        header: &BatchHeader,
        head: &[u8],
        body: &[u8],
        config: &TopicConfig,
    ) -> Result<(), AppendError> {
        let position = u64::from(self.writer.end.position);
        let size = head.len() + body.len();
        let written = if size <= COPY_BYTES_MAX {
            let mut whole = SmallVec::<u8, COPY_BYTES_MAX>::new();
            whole.extend_from_slice_copy(head);
            whole.extend_from_slice_copy(body);
            self.writer.file.append_at(&whole, STORED_LAST.start, position)
        } else {
            self.write_large(head, body, position)
        };

        if let Err(error) = written {
            let error = self.log.log_dir().write_error("append", error);
            if !matches!(error, Unusable::Offline { .. }) {
                // The partly written batch is zeroed, so that recovery cannot find its remains behind later
                // batches. The written bytes already have their disk space, so the zeros need no more
                // (rule S1).
                let _ = gate::overwrite(&Permit::UNUSED, &self.writer.file, position..position + size as u64);
            }
            self.log.note_not_written(Attempt::Append(*header, size), &error);
            return Err(error.into());
        }

        let marker = if header.is_control() { EndMarker::read(header, body) } else { None };
        self.record(header, marker, config);
        Ok(())
    }

    /// Writes a batch without copying it, and notes if Linux has delayed that write.
    fn write_large(&self, head: &[u8], body: &[u8], position: u64) -> std::io::Result<()> {
        let log_dir = self.log.log_dir();
        let start = log_dir.clock.moment();
        self.writer.file.write_both_at(head, body, position)?;
        let end = log_dir.clock.moment();
        if end - start > QUICK_WRITE_MAX {
            self.log.note_delayed_writes();
        }
        Ok(())
    }

    /// Updates the log's state after a batch was written at the writer's position.
    fn record(&mut self, header: &BatchHeader, marker: Option<EndMarker>, config: &TopicConfig) {
        let log = self.log;
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        if log.latest_epoch().is_none_or(|latest| epoch > latest) {
            log.epochs.assign(epoch, header.base_offset);
        }

        if header.has_producer_id()
            && let Some(change) =
                self.writer.producers.record(header, marker, log.log_dir().clock.latest_ms())
            && let Some(aborted) = self.change_transactions(change)
        {
            self.writer.segment.aborts.add(aborted);
        }

        let entries = self.writer.end.add(header, config.index_interval_bytes);
        let has_block = entries.is_some_and(|(entry, time)| self.writer.segment.indexes.add(entry, time));
        self.writer.segment.timestamps.set_largest(self.writer.end.largest.0);

        let size = header.size_bytes();
        log.size_bytes.fetch_add(size as u64, Ordering::Relaxed);
        self.writer.segment.publish(self.writer.end.offset, self.writer.end.position);
        self.publish_end(self.writer.end.offset, size, config);

        if has_block || self.writer.is_point_due() {
            self.store_in_background();
        }
    }

    /// Prepares the log for a batch. Rolls or extends the active segment if the batch does not fit, and notes
    /// a new leader epoch or a gap in the offsets. Waits for the disk if any of that is needed.
    pub fn make_room(
        &mut self,
        header: &BatchHeader,
        size: usize,
        now: Millis,
        config: &TopicConfig,
    ) -> Result<(), Unusable> {
        self.roll_or_extend(header, size, now, config)
            .inspect_err(|error| self.log.note_not_written(Attempt::Append(*header, size), error))?;
        self.explain(header);
        Ok(())
    }

    /// Rolls the active segment if the batch must begin a new one, and extends the file if it is too short.
    fn roll_or_extend(
        &mut self,
        header: &BatchHeader,
        size: usize,
        now: Millis,
        config: &TopicConfig,
    ) -> Result<(), Unusable> {
        let log = self.log;
        if self.writer.should_roll(header, size, now, config) {
            log.log_dir().check_space(0)?;
            self.roll(config)?;
        }

        let position = self.writer.end.position;
        let need = u32::try_from(size).unwrap_or(u32::MAX);
        if position.saturating_add(need) > self.writer.segment.file.size_bytes() {
            let free = log.log_dir().check_space(u64::from(need))?;
            // Extend the file by more than needed only if that leaves the disk's reserve free.
            let ahead = if config.preallocate { config.segment_bytes } else { step(position) };
            let least = position.saturating_add(need);
            let spacious = free >= u64::from(need) + u64::from(ahead);
            let capacity = if spacious { config.segment_bytes.max(least) } else { least };
            let need = if config.preallocate && spacious { capacity - position } else { need };

            let reserves = config.preallocate || free < SHORT_OF_SPACE_BYTES;
            self.writer
                .segment
                .file
                .extend(position, need, capacity, reserves)
                .map_err(|error| log.log_dir().write_error("extension of a segment", error))?;
        }
        Ok(())
    }

    /// Seals the active segment and begins a new segment at the log's end. Does nothing if the active segment
    /// is empty. A roll may use the reserve of a full disk, because retention rolls segments to free space.
    pub fn roll(&mut self, config: &TopicConfig) -> Result<(), Unusable> {
        let log = self.log;
        if self.writer.end.position == 0 {
            return Ok(());
        }

        let error = |error| log.log_dir().write_error("roll", error);
        let base = self.writer.end.offset;
        let path = SegmentFile::Log.path(&log.directory(), base);
        let file = Arc::new(log.log_dir().volume.create_file(&path).map_err(error)?);
        let next = Arc::new(Segment::active(Arc::clone(&file), Scan::of_empty(base), 0));
        if let Err(full) = next.file.extend(0, 1, config.segment_bytes, config.preallocate) {
            // If the removal fails, recovery finds an empty segment, which does no harm.
            let _ = log.log_dir().delete_file_now(&Permit::UNUSED, &path);
            return Err(error(full));
        }

        // ORDER: the new file exists before the old file gets its final size, so that an interrupted roll
        // leaves an empty last segment.
        if let Err(failed) = self.finish_segment() {
            self.writer.segment.file.unseal();
            let _ = log.log_dir().delete_file_now(&Permit::UNUSED, &path);
            return Err(error(failed));
        }

        self.writer.segment.indexes.finish();
        self.writer.segment = next;
        self.writer.file = file;
        self.writer.end = SegmentEnd::of_empty(base);
        self.writer.noted = Notes::default();
        self.writer.created_ms = log.log_dir().clock.latest_ms();
        self.writer.jitter_ms = jitter_ms(config);
        self.writer.next_point = log.log_dir().options.point_interval_bytes;
        log.syncs.note_names_changed();
        self.push_segment(Arc::clone(&self.writer.segment));
        log.sync_soon();
        Ok(())
    }

    /// Gives the active segment's file its final size, and writes a point at its end, so that recovery need
    /// not read the segment.
    pub fn finish_segment(&mut self) -> std::io::Result<()> {
        if let Some(entry) = self.writer.end.next_time_entry() {
            self.writer.segment.indexes.times.write().push(entry);
        }
        self.writer.segment.file.seal(self.writer.end.position)?;
        self.write_point()
    }
}

/// Returns a random time that is shorter than `segment.jitter.ms` and `segment.ms`, or 0 without jitter.
pub(crate) fn jitter_ms(config: &TopicConfig) -> Millis {
    let most = config.segment_jitter_ms.min(config.roll_ms());
    match u64::try_from(most) {
        Ok(most @ 1..) => i64::try_from(random::below(most)).expect("the bound came from an i64"),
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
        waits_since: None,
    }
}

//! Appends the batches that a follower has fetched. The log stores them unchanged, with the leader's offsets
//! and epochs (rules F5 and F8, KIP-101).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Millis, Offset};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};

use crate::error::AppendError;
use crate::format::empty::empty_batch;
use crate::format::offset;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::partition_log::writer_queue::{WriterState, Writing};
use crate::removal_reason::RemovalReason;
use crate::segment::rows::Notes;

impl Log {
    /// Appends the leader's batches unchanged, with their offsets and epochs. If a batch is invalid, the
    /// batches before it are still appended. Offsets that compaction has removed at the leader are missing in
    /// this log too.
    ///
    /// An empty log also accepts a batch that begins before the log start offset and ends after it. That
    /// happens when the leader's records were deleted up to the middle of the batch. The log start offset
    /// does not change.
    ///
    /// The result is normally ready immediately, unless the file must first be opened, extended or rolled.
    /// With `ketcd.flush=ack`, or when `flush.messages` is reached, the result waits for the sync, because
    /// only then may the leader learn the new end.
    ///
    /// # Errors
    ///
    /// - [`AppendError::Corrupt`] if a batch is malformed or has a wrong CRC.
    /// - [`AppendError::NotContiguous`] if a batch begins before the log's end.
    /// - [`AppendError::StaleLeaderEpoch`] if a batch's epoch is below the log's latest epoch or above
    ///   `current_epoch`.
    /// - [`AppendError::Unusable`] if the log cannot be written.
    pub fn append_as_follower(
        self: &Arc<Self>,
        records: Bytes,
        current_epoch: LeaderEpoch,
    ) -> MaybeFuture<Result<(), AppendError>> {
        self.append_as_follower_and_unlock(records, current_epoch, ())
    }

    /// Appends the leader's batches as [`Log::append_as_follower`] describes, and drops the caller's `lock`
    /// as soon as they have their place in the order of appends. The lock is thus released before the write,
    /// which blocks if the disk hangs.
    pub fn append_as_follower_and_unlock(
        self: &Arc<Self>,
        records: Bytes,
        current_epoch: LeaderEpoch,
        lock: impl Sized,
    ) -> MaybeFuture<Result<(), AppendError>> {
        let now = match self.dir_for_append() {
            Ok(log_dir) => log_dir.clock.latest_ms(),
            Err(error) => return MaybeFuture::Ready(Err(error.into())),
        };

        let mut incoming = Incoming::of(&records, current_epoch);
        let config = self.config_ref();
        let Some(mut guard) = self.try_take_writer() else {
            return self
                .sync_if_required(self.submit(move |writing| incoming.write_all(writing, now)), &config);
        };
        drop(lock);

        let step = match guard.with(|writing| incoming.write_while_room(writing, &config, now)) {
            Some(Ok(true)) => {
                guard.release_and_extend(&config);
                MaybeFuture::Ready(Ok(()))
            }
            Some(Err(error)) => return MaybeFuture::Ready(Err(error)),
            Some(Ok(false)) | None => guard.continue_with(move |writing| incoming.write_all(writing, now)),
        };
        self.sync_if_required(step, &config)
    }

    /// Raises the log start offset to `to`, but not beyond the high watermark. A follower does this to follow
    /// its leader (rule F8), and a tiered log does it to evict records. The segments before the new start are
    /// deleted soon afterwards.
    ///
    /// The change is queued, and happens even if the caller drops the result. A failure is not reported,
    /// because the leader's next response causes another attempt.
    pub fn raise_log_start(self: &Arc<Self>, to: Offset, reason: RemovalReason) -> MaybeFuture<()> {
        let to = to.min(self.high_watermark());
        if to <= self.log_start_offset() {
            return MaybeFuture::Ready(());
        }
        // The offset is raised only in memory. Many logs may get here at once, and each write of the
        // checkpoint would take two syncs.
        self.submit(move |writing| writing.begin_later(to, reason)).map(drop)
    }

    /// Returns the end offset that counts for the high watermark. That is the log end offset, or with
    /// `ketcd.flush=ack` the end of the synced records.
    pub fn durable_end_offset(&self) -> Offset {
        let end = self.log_end_offset();
        if self.config_ref().flush_ack { end.min(self.recovery_point()) } else { end }
    }
}

impl Writing<'_, WriterState> {
    /// Appends batches unchanged, with their offsets and epochs on this thread. Waits for the disk.
    pub(crate) fn append_here(&mut self, records: Bytes, epoch: LeaderEpoch) -> Result<(), AppendError> {
        let now = self.log.log_dir().clock.latest_ms();
        Incoming::of(&records, epoch).write_all(self, now)
    }

    /// Prepares the log for a batch that does not begin at the log's end, or refuses the batch.
    fn admit_offset(&mut self, header: &BatchHeader) -> Result<(), AppendError> {
        let writer = self.open()?.writer;
        let end = writer.end.offset;
        let segment = writer.segment.base_offset();

        if header.base_offset > end {
            self.note_gap()?;
            // A segment stores offsets relative to its base offset, in 32 bits (Kafka's
            // `LogSegment.canConvertToRelativeOffset`).
            if header.last_offset() - segment > i64::from(i32::MAX) {
                self.begin_after_gap(header.base_offset)?;
            }
        } else if header.base_offset < end {
            let is_empty = self.log.log_start_offset().get() == end;
            if !is_empty || header.last_offset() < end {
                let expected = offset(end);
                let got = offset(header.base_offset);
                return Err(AppendError::NotContiguous { expected, got });
            }
            self.begin_within(header.base_offset)?;
        }
        Ok(())
    }

    /// Durably records that this log may have gaps in its offsets, by giving it an entry in the cleaner's
    /// checkpoint. Otherwise recovery would treat a gap as damage.
    fn note_gap(&self) -> Result<(), AppendError> {
        let log = self.log;
        if log.cleaned_offset().is_none() {
            let partition = log.partition().clone();
            let start = log.log_start_offset().get();
            self.append_notes(Notes { cleaned: Some(start), ..Notes::default() });
            log.log_dir().store(Checkpoint::Cleaner, move |offsets| {
                offsets.entry(partition.clone()).or_insert(start);
            })?;
        }
        Ok(())
    }
}

impl Writing<'_> {
    /// Writes one of the leader's batches, which must fit into the active segment.
    fn write_unchanged(
        &mut self,
        header: &BatchHeader,
        bytes: &Bytes,
        config: &TopicConfig,
    ) -> Result<(), AppendError> {
        debug_assert!(bytes.len() >= BATCH_HEADER_BYTES, "a parsed batch has a whole header");
        let (head, body) = bytes.split_at(BATCH_HEADER_BYTES.min(bytes.len()));
        self.write(header, head, body, config)
    }
}

/// Batches from the leader that are not appended yet.
struct Incoming {
    /// The remaining valid batches. The first invalid batch and all batches after it are left out.
    batches: VecDeque<(BatchHeader, Bytes)>,
    first_error: Option<AppendError>,
    current_epoch: LeaderEpoch,
}

impl Incoming {
    fn of(records: &Bytes, current_epoch: LeaderEpoch) -> Self {
        let mut incoming = Self { batches: VecDeque::new(), first_error: None, current_epoch };
        for item in batch::split(records) {
            match item.and_then(|(header, bytes)| header.verify_crc(&bytes).map(|()| (header, bytes))) {
                Ok(sound) => incoming.batches.push_back(sound),
                Err(error) => {
                    incoming.first_error = Some(AppendError::Corrupt(error));
                    break;
                }
            }
        }
        incoming
    }

    /// Appends batches for as long as that needs no wait for a disk. Returns `Ok(false)` if a storage thread
    /// must do the rest.
    fn write_while_room(
        &mut self,
        writing: &mut Writing<'_>,
        config: &TopicConfig,
        now: Millis,
    ) -> Result<bool, AppendError> {
        if writing.would_outdate_clean_copy(self.current_epoch) {
            return Ok(false);
        }

        while let Some((header, bytes)) = self.batches.front() {
            let continues = header.base_offset == writing.writer.end.offset;
            if !continues || !writing.writer.has_room(header, bytes.len(), now, config) {
                return Ok(false);
            }
            self.check_epoch(writing.log, header)?;
            writing.write_unchanged(header, bytes, config)?;
            self.batches.pop_front();
        }
        self.first_error.take().map_or(Ok(true), Err)
    }

    /// Appends the remaining batches. May wait for the disk.
    fn write_all(mut self, writing: &mut Writing<'_, WriterState>, now: Millis) -> Result<(), AppendError> {
        let log = writing.log;
        let config = log.config();
        let knew_end = log.is_recovered();
        let end = writing.open()?.writer.end.offset;
        if !knew_end
            && let Some((first, _)) = self.batches.front()
            && first.base_offset != end
        {
            // The follower has fetched from an estimated end, and recovery has found another end. The
            // difference must not be taken for a gap in the leader's log.
            let expected = offset(end);
            let got = offset(first.base_offset);
            return Err(AppendError::NotContiguous { expected, got });
        }

        if writing.would_outdate_clean_copy(self.current_epoch) {
            writing.forget_clean_copy()?;
        }

        while let Some((header, bytes)) = self.batches.pop_front() {
            self.check_epoch(log, &header)?;
            let (header, bytes) = from_log_end(header, bytes, log.log_end_offset().get());
            writing.admit_offset(&header)?;
            let mut open = writing.open()?;
            open.make_room(&header, bytes.len(), now, &config)?;
            open.write_unchanged(&header, &bytes, &config)?;
        }
        self.first_error.map_or(Ok(()), Err)
    }

    fn check_epoch(&self, log: &Log, header: &BatchHeader) -> Result<(), AppendError> {
        let got = LeaderEpoch(header.partition_leader_epoch);
        let latest = log.latest_epoch().unwrap_or(LeaderEpoch(-1));
        if (got < latest || got > self.current_epoch) && !mutated(Mutation::F5Blind) {
            return Err(AppendError::StaleLeaderEpoch { latest, got });
        }
        Ok(())
    }
}

/// Shortens an empty batch that begins before the log's `end` and reaches beyond it, so that it begins at
/// `end`. Returns any other batch unchanged.
///
/// A leader that has given up damaged records covers their offsets with one empty batch. This log may still
/// have the first of those records.
fn from_log_end(header: BatchHeader, bytes: Bytes, end: i64) -> (BatchHeader, Bytes) {
    if header.record_count > 0
        || header.has_producer_id()
        || !(header.base_offset + 1..header.next_offset()).contains(&end)
    {
        return (header, bytes);
    }
    let rest = empty_batch(end, header.next_offset(), header.partition_leader_epoch);
    let header = BatchHeader::parse(&rest).expect("the last offsets of a valid batch make a valid batch");
    (header, rest.into())
}

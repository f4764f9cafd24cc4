//! Appends the batches of a partition leader, in the order of the calls. An append runs on the calling thread
//! if it need not wait for the disk, and otherwise on a storage thread.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::sys::host::writes_wait_for_disk;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Millis, Moment, Producer};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::ProducedBatch;

use super::validate::{self, ValidatedBatch};
use crate::append_options::{AppendOptions, Origin, VerificationGuard};
use crate::background::io_threads::Work;
use crate::error::{AppendError, Unusable};
use crate::log_dir::SHORT_OF_SPACE_BYTES;
use crate::partition_log::Log;
use crate::partition_log::writer::{AppendAttempt, AppendInfo, Writer};
use crate::partition_log::writer_queue::{WriterGuard, WriterState, Writing};
use crate::segment::step;

/// After Linux has delayed a write, the log's writes run on a storage thread for this long.
const AFTER_DELAY: Duration = Duration::from_secs(1);
/// Only the extension of a segment beyond this size checks whether Linux delays writes. Smaller segments are
/// extended too often for that check.
const LARGE_BYTES: u32 = 16 << 20;

/// The offsets that an appended batch got, or the reason why the append failed.
pub type AppendResult = Result<AppendInfo, AppendError>;

impl Log {
    /// Appends one record batch as the leader of `leader_epoch`, and assigns its offsets.
    ///
    /// `batch` must be exactly one v2 batch as it was received: a header of 61 bytes and the records,
    /// compressed or not. The base offset and the leader epoch are rewritten, and the CRC covers neither.
    /// With `message.timestamp.type=LogAppendTime`, or if the header's largest timestamp is wrong, the
    /// timestamp, the attributes and the CRC are rewritten too. If `compression.type` differs from the
    /// batch's codec, the records are compressed again.
    ///
    /// A mirror takes only appends with [`Origin::Source`], which `mirror_append.rs` describes (rule M1).
    ///
    /// Appends take effect in the order of the calls, even if they complete in another order. The result is
    /// ready immediately, except in these cases:
    ///
    /// - The file must first be opened, extended or rolled, or a write would probably wait for the disk.
    /// - A storage thread is still working on the log.
    /// - The batch must be recompressed, or it is compressed and large.
    /// - The batch comes from a coordinator.
    /// - The topic requires a sync (`ketcd.flush=ack`, `flush.messages`).
    ///
    /// # Cost
    ///
    /// An append makes one pass for the CRC, one pass over the lengths of the records, and one write into the
    /// page cache. Compressed records are decompressed first, unless the topic has `log.validation=header`. A
    /// small batch needs no allocation.
    pub fn append(
        self: &Arc<Self>,
        batch: impl Into<ProducedBatch>,
        leader_epoch: LeaderEpoch,
        options: AppendOptions,
    ) -> MaybeFuture<AppendResult> {
        self.append_and_unlock(batch.into(), leader_epoch, options, ())
    }

    /// Appends one batch as [`Log::append`] describes, and drops the caller's `lock` as soon as the batch has
    /// its place in the order of appends. The lock is thus released before the write, which blocks if the
    /// disk hangs.
    pub fn append_and_unlock(
        self: &Arc<Self>,
        batch: ProducedBatch,
        leader_epoch: LeaderEpoch,
        options: AppendOptions,
        lock: impl Sized,
    ) -> MaybeFuture<AppendResult> {
        let log_dir = match self.dir_for_append() {
            Ok(log_dir) => log_dir,
            Err(error) => return MaybeFuture::Ready(Err(error.into())),
        };
        if matches!(options.origin, Origin::Source) {
            return self.append_from_source(batch.bytes, leader_epoch, options, lock);
        }
        let header = match validate::read_header(&batch) {
            Ok(header) => header,
            Err(error) => return MaybeFuture::Ready(Err(error)),
        };

        let records = batch.bytes;
        let config = self.config_ref();
        if config.is_mirror {
            return MaybeFuture::Ready(Err(self.read_only()));
        }

        let time = validate::BrokerTime::read(&log_dir.clock, &config);
        let now = time.agreed;
        let mut batch = match validate::check_if_cheap(&records, header, &config, options, time) {
            Some(Ok(batch)) => batch,
            Some(Err(error)) => return MaybeFuture::Ready(Err(error)),
            None => {
                let appended = self.submit_as(Work::Check, move |writing| {
                    let config = writing.log.config();
                    let plain_bytes_max = validate::plain_bytes_max(&config);
                    let mut batch =
                        validate::check(&records, header, &config, options.origin, time, plain_bytes_max)?;
                    writing.append_blocking(&mut batch, leader_epoch, options, now)
                });
                return self.sync_if_required(appended, &config);
            }
        };

        let blocking_append = move |mut batch: ValidatedBatch| {
            move |writing: &mut Writing<'_, WriterState>| {
                writing.append_blocking(&mut batch, leader_epoch, options, now)
            }
        };
        // Only a client's batch is written on this thread. Coordinators append under their own locks, which
        // must not be held while a disk hangs.
        let guard = if matches!(options.origin, Origin::Client) { self.try_take_writer() } else { None };
        let Some(mut guard) = guard else {
            return self.sync_if_required(self.submit(blocking_append(batch)), &config);
        };
        drop(lock);

        let outcome = guard.with(|writing| writing.append(&mut batch, leader_epoch, options, now, &config));
        let Some(AppendAttempt::Done(result)) = outcome else {
            return self.sync_if_required(guard.continue_with(blocking_append(batch)), &config);
        };
        guard.release_and_extend(&config);
        self.sync_if_required(MaybeFuture::Ready(result), &config)
    }

    /// Returns the guard that the next transactional batch of `producer` needs, once the transaction
    /// coordinator has confirmed the transaction. Returns `None` if the transaction is already open in this
    /// log. `epoch` is the leader epoch of the append.
    pub fn verification_guard(
        self: &Arc<Self>,
        producer: Producer,
        epoch: LeaderEpoch,
    ) -> MaybeFuture<Result<Option<VerificationGuard>, Unusable>> {
        if let Err(hangs) = self.check_responsive() {
            return MaybeFuture::Ready(Err(hangs));
        }
        let needed = move |writer: &mut Writer| writer.producers.verification_guard(producer, epoch);
        match self.with_open_writer(needed) {
            Some(guard) => MaybeFuture::Ready(Ok(guard)),
            None => self.submit(move |writing| writing.open().map(|open| needed(open.writer))),
        }
    }

    /// Delays the result of the append `step` until its batch is synced, if `ketcd.flush=ack` or
    /// `flush.messages` requires that.
    pub(super) fn sync_if_required<T: Send + 'static>(
        self: &Arc<Self>,
        step: MaybeFuture<Result<T, AppendError>>,
        config: &TopicConfig,
    ) -> MaybeFuture<Result<T, AppendError>> {
        if !config.flush_ack && config.flush_messages.is_none() {
            return step;
        }

        match step {
            MaybeFuture::Ready(Ok(info)) if self.is_flush_due() => {
                self.flush().map(move |synced| synced.map(|()| info).map_err(Into::into))
            }
            MaybeFuture::Ready(done) => MaybeFuture::Ready(done),
            MaybeFuture::Pending(appended) => {
                let log = Arc::clone(self);
                MaybeFuture::Pending(Box::pin(async move {
                    let info = appended.await?;
                    if log.is_flush_due() {
                        log.flush().await?;
                    }
                    Ok(info)
                }))
            }
        }
    }

    /// Sends the log's writes to storage threads for a while, because Linux delays them or soon will. A
    /// delayed write would stall a thread that serves connections.
    pub(crate) fn note_delayed_writes(&self) {
        self.writes.delayed_until.set(self.log_dir().clock.moment() + AFTER_DELAY);
    }

    /// Whether [`Log::note_delayed_writes`] was called within the last [`AFTER_DELAY`].
    pub(crate) fn are_writes_delayed(&self) -> bool {
        let until = self.writes.delayed_until.get();
        until > Moment::BOOT && self.log_dir().clock.moment() < until
    }

    /// Whether an append must now wait for a sync, as in Kafka's `UnifiedLog.append`. The answer stays true
    /// until the sync is done, so a producer's retry of the batch waits too.
    fn is_flush_due(&self) -> bool {
        let config = self.config_ref();
        let unsynced = self.log_end_offset().get().saturating_sub(self.recovery_point().get());
        let most = config.flush_messages.map_or(i64::MAX, |most| i64::try_from(most).unwrap_or(i64::MAX));
        config.flush_ack || unsynced >= most
    }
}

impl WriterGuard<'_> {
    /// Releases the writer after an append. If the active file is nearly full, a storage thread extends it
    /// now, so that no append has to wait for that.
    pub(super) fn release_and_extend(mut self, config: &TopicConfig) {
        let log = self.log;
        let job = self.with(|writing| {
            let writer = &writing.writer;
            let is_due = writer.segment.file.should_extend(writer.end.position, config.segment_bytes);
            is_due.then(|| writing.extension_job(config))
        });
        drop(self);

        if let Some(job) = job.flatten() {
            log.log_dir().storage.run(Work::Extend, job);
        }
    }
}

impl Writing<'_, WriterState> {
    /// Appends a validated batch, and makes room for it if needed. Only a thread that may wait for the disk
    /// calls this.
    fn append_blocking(
        &mut self,
        batch: &mut ValidatedBatch,
        epoch: LeaderEpoch,
        options: AppendOptions,
        now: Millis,
    ) -> AppendResult {
        let config = self.log.config();
        let mut open = self.open()?;
        let mut attempt = open.append(batch, epoch, options, now, &config);
        if matches!(attempt, AppendAttempt::NoRoom) {
            batch.header.base_offset = open.writer.end.offset;
            open.make_room(&batch.header, batch.batch.len(), now, &config)?;
            attempt = open.append(batch, epoch, options, now, &config);
        }
        let AppendAttempt::Done(result) = attempt else {
            // The batch does not fit into a new segment either.
            return Err(AppendError::LargerThanSegment {
                size_bytes: batch.batch.len(),
                max_bytes: config.segment_bytes,
            });
        };

        if config.flush_ack && result.is_ok() {
            // Consumers get the records only after a sync. It is started here, because the client may be
            // gone, and then nothing polls the result that would start it.
            drop(self.log.flush());
        }
        result
    }
}

impl Writing<'_> {
    /// Returns a job that extends the active file before an append needs the space.
    fn extension_job(&self, config: &TopicConfig) -> impl FnOnce() + Send + use<> {
        let segment = Arc::clone(&self.writer.segment);
        let position = self.writer.end.position;
        let capacity = config.segment_bytes;
        let log = Arc::clone(self.log);
        let preallocate = config.preallocate;

        move || {
            let log_dir = log.log_dir();
            if position > LARGE_BYTES && writes_wait_for_disk() {
                log.note_delayed_writes();
            }

            // A full disk is reported by the append that needs the space, not here.
            let free = log_dir.check_space(u64::from(step(position))).unwrap_or_default();
            let capacity = if free > 0 { capacity } else { position };
            let reserves = preallocate || free < SHORT_OF_SPACE_BYTES;
            if let Err(error) = segment.file.extend(position, 0, capacity, reserves) {
                debug!(%error, "a segment cannot be extended ahead of time");
            }
        }
    }
}

//! Appends the batches that the leader of a mirror gets from the mirror's source (rules M1 to M3).
//!
//! These batches already have their offsets, and only their leader epoch changes. For example, the log ends
//! at offset 10, and the source has compacted the offsets from 10 to 19 away. The request then has an empty
//! batch for these offsets, followed by the source's batch at offset 20. If the same request arrives again,
//! it does not begin at the log's end, and nothing is appended.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use ketcd_base::types::mirror::MIRRORED_PRODUCER_BIT;
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Millis};
use ketcd_config::TopicConfig;
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};

use super::append::AppendResult;
use super::validate::check_size;
use crate::append_options::{AppendOptions, Origin};
use crate::error::AppendError;
use crate::format::offset;
use crate::partition_log::Log;
use crate::partition_log::writer::AppendInfo;
use crate::partition_log::writer_queue::{WriterState, Writing};

/// A storage thread checks and writes more bytes than this, because they may be thousands of batches.
const QUICK_BYTES_MAX: usize = 256 << 10;

impl Log {
    /// Fails with [`AppendError::ReadOnlyMirror`] if this log takes only the batches of a mirror's source.
    pub fn check_writable(&self) -> Result<(), AppendError> {
        if self.config_ref().is_mirror { Err(self.read_only()) } else { Ok(()) }
    }

    #[cold]
    pub(super) fn read_only(&self) -> AppendError {
        AppendError::ReadOnlyMirror { topic: self.partition().topic.clone() }
    }

    /// Appends one or more batches of the source as the leader of `epoch`, and drops the caller's `lock` as
    /// soon as they have their place in the order of appends. If any batch is refused, none is appended. If
    /// the disk fails, the first batches may stay in the log.
    pub(super) fn append_from_source(
        self: &Arc<Self>,
        records: Bytes,
        epoch: LeaderEpoch,
        options: AppendOptions,
        lock: impl Sized,
    ) -> MaybeFuture<AppendResult> {
        let config = self.config_ref();
        let is_quick = records.len() <= QUICK_BYTES_MAX && !options.is_caller_busy;
        let mut copy = SourceBatches { rest: records, epoch, now: self.log_dir().clock.latest_ms() };

        let guard = if is_quick { self.try_take_writer() } else { None };
        let Some(mut guard) = guard else {
            return self.sync_if_required(self.submit(move |writing| copy.append(writing)), &config);
        };
        drop(lock);

        let begun = guard.with(|writing| {
            let info = copy.admit(writing)?;
            copy.write_while_room(writing, &config).map(|()| info)
        });
        let appended = match begun {
            Some(Ok(info)) if copy.rest.is_empty() => {
                guard.release_and_extend(&config);
                MaybeFuture::Ready(Ok(info))
            }
            Some(Ok(info)) => guard.continue_with(move |writing| copy.write_all(writing).map(|()| info)),
            Some(Err(error)) => return MaybeFuture::Ready(Err(error)),
            None => guard.continue_with(move |writing| copy.append(writing)),
        };
        self.sync_if_required(appended, &config)
    }
}

/// The batches of one request that are not written yet.
struct SourceBatches {
    rest: Bytes,
    epoch: LeaderEpoch,
    now: Millis,
}

impl SourceBatches {
    /// Checks and writes all batches. May wait for the disk.
    fn append(self, writing: &mut Writing<'_, WriterState>) -> AppendResult {
        let info = self.admit(&writing.open()?)?;
        self.write_all(writing).map(|()| info)
    }

    /// Checks all batches, and returns where they will be in the log.
    fn admit(&self, writing: &Writing<'_>) -> AppendResult {
        let log = writing.log;
        // The writer is held, so no batch of the source can follow the first append after the promotion.
        let config = log.config_ref();
        if !config.is_mirror {
            return Err(AppendError::NotMirror { topic: log.partition().topic.clone() });
        }
        if let Some(latest) = log.latest_epoch().filter(|latest| self.epoch < *latest) {
            return Err(AppendError::StaleLeaderEpoch { latest, got: self.epoch });
        }

        let log_end = offset(writing.writer.end.offset);
        let mut next = log_end;
        for item in batch::split(&self.rest) {
            let (header, bytes) = item.map_err(AppendError::Corrupt)?;
            if header.base_offset != next.get() {
                return Err(AppendError::NotAtMirrorEnd { log_end, expected: next, got: header.base_offset });
            }
            check_batch(&header, &bytes, &config)?;
            next = offset(header.next_offset());
        }
        if next == log_end {
            return Err(AppendError::InvalidRecord { reason: "there is no batch to append" });
        }

        Ok(AppendInfo {
            first_offset: log_end,
            last_offset: offset(next.get() - 1),
            log_append_time_ms: None,
            log_start_offset: log.log_start_offset(),
            size_bytes: self.rest.len(),
            duplicate: false,
            waits_since: None,
        })
    }

    /// Writes batches for as long as that needs no wait for the disk.
    fn write_while_room(
        &mut self,
        writing: &mut Writing<'_>,
        config: &TopicConfig,
    ) -> Result<(), AppendError> {
        while let Some(header) = self.next_header()
            && writing.writer.has_room(&header, header.size_bytes(), self.now, config)
        {
            self.write_next(writing, &header, config)?;
        }
        Ok(())
    }

    /// Writes the remaining batches. May wait for the disk.
    fn write_all(mut self, writing: &mut Writing<'_, WriterState>) -> Result<(), AppendError> {
        let config = writing.log.config();
        let mut open = writing.open()?;
        while let Some(header) = self.next_header() {
            open.make_room(&header, header.size_bytes(), self.now, &config)?;
            self.write_next(&mut open, &header, &config)?;
        }

        if config.flush_ack {
            // The client may be gone, and then nothing polls the result that would start the sync.
            drop(writing.log.flush());
        }
        Ok(())
    }

    /// Returns the header that the next batch gets in the log, or `None` after the last batch.
    fn next_header(&self) -> Option<BatchHeader> {
        let header = BatchHeader::parse(&self.rest).ok()?;
        Some(BatchHeader { partition_leader_epoch: self.epoch.get(), ..header })
    }

    fn write_next(
        &mut self,
        writing: &mut Writing<'_>,
        header: &BatchHeader,
        config: &TopicConfig,
    ) -> Result<(), AppendError> {
        let body = self.rest.get(BATCH_HEADER_BYTES..header.size_bytes()).unwrap_or_default();
        writing.write(header, &header.to_bytes(), body, config)?;
        self.rest.advance(header.size_bytes());
        Ok(())
    }
}

fn check_batch(header: &BatchHeader, bytes: &[u8], config: &TopicConfig) -> Result<(), AppendError> {
    header.verify_crc(bytes).map_err(AppendError::Corrupt)?;
    if header.producer_id != -1 && header.producer_id < MIRRORED_PRODUCER_BIT {
        return Err(AppendError::InvalidRecord {
            reason: "the producer id of a copied batch must have bit 62",
        });
    }
    check_size(bytes.len(), config, Origin::Source)
}

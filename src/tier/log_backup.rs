//! The backup of a small partition that is not tiered, such as one of `_schemas`.
//!
//! Format: see [`checksum`]. The contents are batches that cover all offsets from 0 on. They belong to no
//! producer and no transaction, because a restore brings back neither.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, Offset, checksum};
use ketcd_log::format::empty::empty_batches;
use ketcd_log::{AbortedTransaction, Log, ReadError, ReadOptions, records_from};
use ketcd_protocol::records::batch::{self, ATTRIBUTE_TRANSACTIONAL, BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::Mutex;

use super::backup;
use super::error::{TierError, TierResult};
use super::leader::TierFailure;
use super::storage::RemoteStorage;
use super::store::{Bucket as _, Store};

const TITLE: &str = "ketcd-log 1";
const READ_BYTES: usize = 1 << 20;
/// The pause after a failed download.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct LogBackup {
    batches: Bytes,
}

impl LogBackup {
    /// Reads the records before `end`, whose transactions must be decided.
    pub async fn of_log(log: &Arc<Log>, end: Offset) -> Result<Self, ReadError> {
        let mut from = log.log_start_offset();
        // ORDER: if a cleaning removes aborted transactions meanwhile, it has removed their records before.
        let aborted = log.aborted_transactions(from, end).await?;

        let mut batches = Vec::new();
        let mut covered = 0;
        while from < end {
            let options = ReadOptions { max_bytes: READ_BYTES, min_one_batch: true, end, cursor: None };
            let read = log.read(from, options).await?;
            if read.size_bytes == 0 {
                break;
            }

            for batch in read.chunks.iter().flat_map(batch::split) {
                let damaged =
                    |reason: String| ReadError::Damaged { segment: from, position: 0, reason: reason.into() };
                let (header, bytes) = batch.map_err(|error| damaged(error.to_string()))?;
                // The copy gets a new checksum, which would hide damage.
                header.verify_crc(&bytes).map_err(|error| damaged(error.to_string()))?;
                let (header, bytes) = records_from(header, bytes, from.get()).map_err(damaged)?;

                from = Offset::new(header.next_offset()).unwrap_or(end);
                if is_visible(&header, &aborted) {
                    batches.extend(empty_batches(covered..header.base_offset, 0).concat());
                    batches.extend(without_producer(header).write(&bytes.slice(BATCH_HEADER_BYTES..)));
                    covered = header.next_offset();
                }
            }
        }
        batches.extend(empty_batches(covered..end.get(), 0).concat());
        Ok(Self { batches: batches.into() })
    }

    pub fn encode(self) -> Vec<u8> {
        checksum::add(TITLE, self.batches.into())
    }

    /// The newest backup in `folder` that is intact. Adds the names of later ones to `damaged`.
    pub async fn newest(store: &Store, folder: &str, damaged: &mut Vec<String>) -> TierResult<Option<Self>> {
        for name in backup::list(store, folder).await? {
            let object = store.get(&name).await?;
            match checksum::strip(TITLE, &object) {
                Some(batches) => return Ok(Some(Self { batches: object.slice_ref(batches) })),
                None => damaged.push(name),
            }
        }
        Ok(None)
    }

    pub fn end(&self) -> Offset {
        let last = batch::split(&self.batches).map_while(Result::ok).last();
        last.and_then(|(header, _)| Offset::new(header.next_offset())).unwrap_or_default()
    }

    pub fn latest_epoch(&self) -> i32 {
        let epochs = batch::split(&self.batches)
            .map_while(Result::ok)
            .map(|(header, _)| header.partition_leader_epoch);
        epochs.max().unwrap_or_default()
    }

    /// What the leader of `epoch` appends to a log that ends at `log_end`. Followers accept no gap among
    /// uncommitted offsets.
    pub fn batches_from(&self, log_end: Offset, epoch: LeaderEpoch) -> Bytes {
        let mut missing = Vec::new();
        for (mut header, bytes) in batch::split(&self.batches).map_while(Result::ok) {
            if header.base_offset >= log_end.get() {
                header.partition_leader_epoch = epoch.get();
                missing.extend(header.write(&bytes.slice(BATCH_HEADER_BYTES..)));
            } else {
                missing.extend(empty_batches(log_end.get()..header.next_offset(), epoch.get()).concat());
            }
        }
        missing.into()
    }
}

/// Whether a consumer with `read_committed` gets records of this batch.
fn is_visible(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    header.record_count > 0
        && !header.is_control()
        && !aborted.iter().any(|transaction| transaction.has(header))
}

const fn without_producer(header: BatchHeader) -> BatchHeader {
    BatchHeader {
        attributes: header.attributes & !ATTRIBUTE_TRANSACTIONAL,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        ..header
    }
}

/// A backup that a leader appends to its log before it serves: after a restore, or after an election that may
/// have lost records.
pub struct LogRestore {
    storage: Arc<RemoteStorage>,
    folder: String,
    /// The end that a restore has promised. Without a restore it is 0, and there may be no backup.
    pub end: Offset,
    failure: Mutex<Option<TierFailure>>,
}

impl LogRestore {
    pub fn new(storage: Arc<RemoteStorage>, folder: String, end: Offset) -> Arc<Self> {
        Arc::new(Self { storage, folder, end, failure: Mutex::default() })
    }

    /// Whether another cluster goes on writing the backup.
    pub fn is_rehearsal(&self) -> bool {
        self.storage.store.is_read_only()
    }

    pub fn failure(&self) -> Option<TierFailure> {
        self.failure.lock().clone()
    }

    /// Makes one attempt. If that fails, it keeps the cause for health, and returns `None` after a pause.
    pub async fn download(self: &Arc<Self>) -> Option<LogBackup> {
        let this = Arc::clone(self);
        let attempt = async move {
            let began = this.storage.clock.moment();
            let downloaded = this.read().await;
            TierFailure::note(&mut this.failure.lock(), downloaded.as_ref().err().cloned(), began);
            if downloaded.is_err() {
                tokio::time::sleep(PAUSE).await;
            }
            downloaded.ok()
        };
        self.storage.run(attempt).await
    }

    /// During a rehearsal, the original cluster may have replaced the backup by a later one.
    async fn read(&self) -> TierResult<LogBackup> {
        self.storage.store.check().await?;
        let newest = LogBackup::newest(&self.storage.store, &self.folder, &mut Vec::new()).await?;
        Some(newest.unwrap_or_default())
            .filter(|backup| backup.end() >= self.end)
            .ok_or_else(|| TierError::Missing(self.folder.clone()))
    }
}

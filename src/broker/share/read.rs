//! Reads the log for a share partition, and acquires what it finds. The records are not copied.

use bytes::Bytes;
use ketcd_base::types::Offset;
use ketcd_coordinator::share::partition::{Acquisition, LogBatch, SharePartition, Step};
use ketcd_log::{AbortedTransaction, Read, ReadError, ReadOptions};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_response::Chunks;
use ketcd_protocol::records::batch::{self, BatchHeader};
use ketcd_replication::{Partition, PartitionError};

use super::loaded::{LeaderPartition, PendingWrites};
use crate::fetch::FetchError;
use crate::fetch::read::read_with_aborted;

/// How much is read at a time. Most fetches reach their limit of records long before their limit of bytes.
const READ_BYTES: usize = 128 << 10;

/// What one fetch takes from one partition.
pub(super) struct AcquireRequest {
    pub acquisition: Acquisition,
    /// The batches with acquired records.
    pub records: Chunks,
    pub size_bytes: usize,
    /// What is left of the response.
    bytes_max: usize,
    /// The response has no records yet: the first batch may exceed the limit.
    needs_one_batch: bool,
    /// The next batch does not fit.
    is_cut: bool,
}

impl AcquireRequest {
    /// For the first partition of a fetch.
    pub fn new(acquisition: Acquisition, bytes_max: usize) -> Self {
        Self {
            acquisition,
            records: Chunks::new(),
            size_bytes: 0,
            bytes_max,
            needs_one_batch: true,
            is_cut: false,
        }
    }

    /// What is left for the next partition.
    pub fn of_next_partition(&self) -> Self {
        let next =
            Self::new(self.acquisition.of_next_partition(), self.bytes_max.saturating_sub(self.size_bytes));
        Self { needs_one_batch: self.needs_one_batch && self.size_bytes == 0, ..next }
    }

    /// Whether the fetch has reached one of its limits.
    pub const fn is_complete(&self) -> bool {
        self.is_cut || self.acquisition.is_complete()
    }

    fn has_room_for(&self, batch: &BatchHeader) -> bool {
        let fits = self.size_bytes + batch.size_bytes() <= self.bytes_max;
        !self.acquisition.is_complete() && (fits || (self.needs_one_batch && self.size_bytes == 0))
    }

    /// Acquires from whole batches that were read at `from`. Returns the offset after them; `None` if there
    /// is no room for all.
    fn take_chunk(
        &mut self,
        core: &mut SharePartition,
        step: &Step,
        mut from: i64,
        chunk: &Bytes,
        aborted: &[AbortedTransaction],
    ) -> Result<Option<i64>, ErrorCode> {
        // Adjacent batches are sent as one slice.
        let mut position = 0;
        let mut slice = 0..0;
        for batch in batch::split(chunk) {
            let (header, _) = batch.map_err(|_| ErrorCode::CorruptMessage)?;
            if !self.has_room_for(&header) {
                self.is_cut = true;
                return Ok(None);
            }

            if core.acquire(step, &mut self.acquisition, from, &log_batch(&header, aborted)) {
                if slice.end == position && !slice.is_empty() {
                    self.records.pop();
                } else {
                    slice.start = position;
                }
                slice.end = position + header.size_bytes();
                self.records.push(chunk.slice(slice.clone()));
                self.size_bytes += header.size_bytes();
            }

            position += header.size_bytes();
            from = header.next_offset();
        }
        Ok(Some(from))
    }
}

impl LeaderPartition {
    /// Acquires records until `taking` has enough, or no more are available.
    pub async fn acquire(
        &self,
        steps: &mut PendingWrites<'_>,
        taking: &mut AcquireRequest,
    ) -> Result<(), FetchError> {
        let taken = self.read_and_take(steps, taking).await;
        if taking.size_bytes == 0 {
            steps.apply(self, |core, _| core.end_acquisition(&taking.acquisition));
        }
        taken
    }

    async fn read_and_take(
        &self,
        steps: &mut PendingWrites<'_>,
        taking: &mut AcquireRequest,
    ) -> Result<(), FetchError> {
        while let Some(mut from) = self.next_to_read(steps, &taking.acquisition) {
            let (read, aborted) = read(&self.partition, &steps.step, from, READ_BYTES).await?;
            if read.size_bytes == 0 {
                break;
            }

            for chunk in &read.chunks {
                match steps.apply(self, |core, step| taking.take_chunk(core, step, from, chunk, &aborted))? {
                    Some(next) => from = next,
                    None => return Ok(()),
                }
            }
            // There may be gigabytes of aborted records.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// The size of the log from the first available record on, or `enough` if it has more.
    pub async fn available_bytes(
        &self,
        steps: &mut PendingWrites<'_>,
        enough: usize,
    ) -> Result<usize, FetchError> {
        let Some(from) = self.next_to_read(steps, &Acquisition::ANY_RECORD) else { return Ok(0) };
        let end = readable_end(&self.partition, &steps.step);
        let (read, _) = read(&self.partition, &steps.step, from, enough).await?;
        let is_cut = read.size_bytes > 0 && read.cursor.is_none_or(|cursor| cursor.offset() < end);
        Ok(if is_cut { enough } else { read.size_bytes })
    }

    /// Whether the log has a record that another fetch could acquire. It does not read the log.
    pub fn has_available(&self, steps: &mut PendingWrites<'_>) -> bool {
        let end = readable_end(&self.partition, &steps.step);
        self.next_to_read(steps, &Acquisition::ANY_RECORD).is_some_and(|from| from < end.get())
    }

    fn next_to_read(&self, steps: &mut PendingWrites<'_>, acquisition: &Acquisition) -> Option<i64> {
        let log_start = self.partition.start_or_zero().get();
        steps.apply(self, |core, step| {
            core.skip_to(log_start);
            core.next_to_read(step, acquisition)
        })
    }
}

/// The end of the records that the group may read.
fn readable_end(partition: &Partition, step: &Step) -> Offset {
    let log = partition.log();
    if step.rules.read_committed { log.last_stable_offset() } else { log.high_watermark() }
}

async fn read(
    partition: &Partition,
    step: &Step,
    from: i64,
    max_bytes: usize,
) -> Result<(Read, Vec<AbortedTransaction>), PartitionError> {
    let end = readable_end(partition, step);
    let Some(from) = Offset::new(from).filter(|from| *from < end) else { return Ok(Default::default()) };

    let options = ReadOptions { max_bytes, min_one_batch: true, end, cursor: None };
    match read_with_aborted(partition, from, options, step.rules.read_committed).await {
        // The log start has just moved.
        Err(PartitionError::Read(ReadError::OffsetOutOfRange { .. })) => Ok(Default::default()),
        read => read,
    }
}

fn log_batch(header: &BatchHeader, aborted: &[AbortedTransaction]) -> LogBatch {
    let is_aborted = aborted.iter().any(|transaction| transaction.has(header));
    LogBatch {
        offsets: header.base_offset..header.next_offset(),
        is_deliverable: header.record_count > 0 && !header.is_control() && !is_aborted,
    }
}

//! Reads the log for a share partition, and acquires what it finds. The records are not copied.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::loaded::{Loaded, Unstored};
use crate::broker::fetch::{FetchError, read_with_aborted};
use crate::coordinator::share::partition::{Acquisition, LogBatch, Step};
use crate::log::{AbortedTransaction, Read, ReadError, ReadOptions};
use crate::protocol::batch::BatchHeader;
use crate::protocol::error::ErrorCode;
use crate::protocol::fetch_body::Chunks;
use crate::replication::{Partition, PartitionError};
use crate::types::Offset;

/// How much is read at a time. Most fetches have their number of records long before their number of bytes.
const READ_BYTES: usize = 128 << 10;

/// What one fetch takes from one partition.
pub(super) struct Taking {
    pub acquisition: Acquisition,
    /// The batches with acquired records.
    pub records: Chunks,
    pub size_bytes: usize,
    /// What is left of the response.
    bytes_max: usize,
    /// The response has no records yet: the first batch may exceed the limit.
    needs_one_batch: bool,
}

impl Taking {
    pub fn new(acquisition: Acquisition, bytes_max: usize, needs_one_batch: bool) -> Self {
        Self { acquisition, records: Chunks::new(), size_bytes: 0, bytes_max, needs_one_batch }
    }

    /// Acquires records until it has enough, or no more are available.
    pub async fn take(
        &mut self,
        partition: &Partition,
        loaded: &Arc<Loaded>,
        step: &Step,
        unstored: &mut Unstored,
    ) -> Result<(), FetchError> {
        while let Some(mut from) = self.next_to_read(partition, loaded, step, unstored) {
            let (read, aborted) = read(partition, step, from, READ_BYTES).await?;
            if read.size_bytes == 0 {
                break;
            }
            for chunk in &read.chunks {
                if !self.take_chunk(chunk, &aborted, &mut from, (loaded, step, unstored))? {
                    return Ok(());
                }
            }
            // There may be gigabytes of aborted records.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// The size of the log from the first available record on, if it is less than `enough`.
    pub async fn available_bytes(
        &self,
        partition: &Partition,
        loaded: &Arc<Loaded>,
        step: &Step,
        unstored: &mut Unstored,
        enough: usize,
    ) -> Result<usize, FetchError> {
        let Some(from) = self.next_to_read(partition, loaded, step, unstored) else { return Ok(0) };
        let (read, _) = read(partition, step, from, enough).await?;
        let is_cut =
            read.size_bytes > 0 && read.cursor.is_none_or(|cursor| cursor.offset() < end(partition, step));
        Ok(if is_cut { enough } else { read.size_bytes })
    }

    fn next_to_read(
        &self,
        partition: &Partition,
        loaded: &Arc<Loaded>,
        step: &Step,
        unstored: &mut Unstored,
    ) -> Option<i64> {
        let log_start = partition.log().log_start_offset().get();
        loaded.step(step, unstored, |core| {
            core.skip_to(log_start);
            core.next_to_read(step, &self.acquisition)
        })
    }

    /// Acquires from whole batches that were read at `from`, and moves that past them. Returns whether there is room for more.
    fn take_chunk(
        &mut self,
        chunk: &Bytes,
        aborted: &[AbortedTransaction],
        from: &mut i64,
        (loaded, step, unstored): (&Arc<Loaded>, &Step, &mut Unstored),
    ) -> Result<bool, ErrorCode> {
        // Neighbours are sent as one piece.
        let mut pieces: Vec<Range<usize>> = Vec::new();
        let has_room = loaded.step(step, unstored, |core| {
            let mut at = 0;
            while let Some(rest) = chunk.get(at..).filter(|rest| !rest.is_empty()) {
                let header = BatchHeader::parse(rest).ok().filter(|header| header.size_bytes() <= rest.len());
                let header = header.ok_or(ErrorCode::CorruptMessage)?;
                let size = header.size_bytes();
                let fits = self.size_bytes + size <= self.bytes_max
                    || (self.needs_one_batch && self.size_bytes == 0);
                if !fits || self.acquisition.is_complete() {
                    return Ok(false);
                }
                if core.acquire(step, &mut self.acquisition, *from, &log_batch(&header, aborted)) {
                    self.size_bytes += size;
                    match pieces.last_mut() {
                        Some(piece) if piece.end == at => piece.end += size,
                        _ => pieces.push(at..at + size),
                    }
                }
                (at, *from) = (at + size, header.next_offset());
            }
            Ok(true)
        });
        self.records.extend(pieces.into_iter().map(|piece| chunk.slice(piece)));
        has_room
    }
}

/// The end of the records that the group may read.
fn end(partition: &Partition, step: &Step) -> Offset {
    let log = partition.log();
    if step.rules.read_committed { log.last_stable_offset() } else { log.high_watermark() }
}

async fn read(
    partition: &Partition,
    step: &Step,
    from: i64,
    max_bytes: usize,
) -> Result<(Read, Vec<AbortedTransaction>), PartitionError> {
    let end = end(partition, step);
    let Some(from) = Offset::new(from).filter(|from| *from < end) else { return Ok(Default::default()) };
    let options = ReadOptions { max_bytes, min_one_batch: true, end, cursor: None };
    match read_with_aborted(partition, from, options, step.rules.read_committed).await {
        // The log start has just moved.
        Err(ReadError::OffsetOutOfRange { .. }) => Ok(Default::default()),
        read => Ok(read?),
    }
}

fn log_batch(header: &BatchHeader, aborted: &[AbortedTransaction]) -> LogBatch {
    let has_it = |transaction: &AbortedTransaction| {
        transaction.producer_id == header.producer_id
            && (transaction.first_offset..transaction.last_offset).contains(&header.base_offset)
    };
    let is_aborted = header.is_transactional() && aborted.iter().any(has_it);
    LogBatch {
        offsets: header.base_offset..header.next_offset(),
        is_deliverable: header.record_count > 0 && !header.is_control() && !is_aborted,
    }
}

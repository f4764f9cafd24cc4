//! Builds record batches, for the command line, the benchmark, transaction markers and tests.

use bytes::Bytes;

use super::batch::{BATCH_HEADER_BYTES, BatchHeader};
use super::compression::{self, Codec};
use crate::codec::varint;

/// Maximum size of a batch's records before compression, well below the limit of the `i32` length.
const RECORDS_BYTES_MAX: usize = 1 << 30;

/// The record does not fit into the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a record of {record_bytes} bytes does not fit into a batch of {batch_bytes} bytes")]
pub struct BatchFull {
    /// Uncompressed size of the records in the batch.
    pub batch_bytes: usize,
    /// Size of the record that does not fit.
    pub record_bytes: usize,
}

/// A record to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NewRecord<'a> {
    /// Milliseconds since the epoch; -1 for none.
    pub timestamp: i64,
    /// The key, if there is one.
    pub key: Option<&'a [u8]>,
    /// The value, if there is one.
    pub value: Option<&'a [u8]>,
    /// Names and values in order; names may be repeated.
    pub headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

/// Collects records and builds one batch from them.
#[derive(Debug, Clone)]
pub struct BatchBuilder {
    codec: Codec,
    level: Option<i32>,
    header: BatchHeader,
    records: Vec<u8>,
    scratch: Vec<u8>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// An empty batch: uncompressed, without producer id, offsets from 0, leader epoch -1, create time.
    pub const fn new() -> Self {
        Self {
            codec: Codec::None,
            level: None,
            header: BatchHeader::EMPTY,
            records: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// Compresses the records with `codec` at `level` (`None`: Kafka's default).
    pub const fn codec(mut self, codec: Codec, level: Option<i32>) -> Self {
        self.codec = codec;
        self.level = level;
        self
    }

    /// Sets the producer fields of an idempotent producer.
    pub const fn producer(mut self, producer_id: i64, producer_epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = producer_id;
        self.header.producer_epoch = producer_epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Sets the offset of the first record.
    pub const fn base_offset(mut self, base_offset: i64) -> Self {
        self.header.base_offset = base_offset;
        self
    }

    /// Sets the leader epoch.
    pub const fn leader_epoch(mut self, leader_epoch: i32) -> Self {
        self.header.partition_leader_epoch = leader_epoch;
        self
    }

    /// Sets attribute bits other than the codec's: 0x08 log append time, 0x10 transactional, 0x20 control.
    pub const fn attributes(mut self, bits: i16) -> Self {
        self.header.attributes = bits & !0x07;
        self
    }

    /// Adds a record with the next offset.
    ///
    /// Errors: [`BatchFull`] if the records would exceed 1 GiB; the batch is unchanged.
    pub fn push(&mut self, record: NewRecord<'_>) -> Result<(), BatchFull> {
        self.push_at(self.header.last_offset_delta + 1, record)
    }

    /// Adds a record at `offset_delta`, which may leave a gap in the offsets. The delta must be above the
    /// deltas of all earlier records.
    ///
    /// Errors: [`BatchFull`] if the records would exceed 1 GiB; the batch is unchanged.
    pub(super) fn push_at(&mut self, offset_delta: i32, record: NewRecord<'_>) -> Result<(), BatchFull> {
        let first = self.header.record_count == 0;
        let base_timestamp = if first { record.timestamp } else { self.header.base_timestamp };

        let body = &mut self.scratch;
        body.clear();
        body.push(0);
        varint::put_i64(body, record.timestamp.wrapping_sub(base_timestamp));
        varint::put_i32(body, offset_delta);
        put_bytes(body, record.key);
        put_bytes(body, record.value);
        varint::put_i32(body, i32::try_from(record.headers.len()).unwrap_or(i32::MAX));
        for (key, value) in record.headers {
            put_bytes(body, Some(key));
            put_bytes(body, *value);
        }

        let batch_bytes = self.records.len();
        let record_bytes = body.len();
        let full = BatchFull { batch_bytes, record_bytes };
        if batch_bytes + record_bytes + 5 > RECORDS_BYTES_MAX {
            return Err(full);
        }
        varint::put_i32(&mut self.records, i32::try_from(record_bytes).map_err(|_| full)?);
        self.records.extend_from_slice(body);
        let header = &mut self.header;
        header.base_timestamp = base_timestamp;
        header.max_timestamp =
            if first { record.timestamp } else { header.max_timestamp.max(record.timestamp) };
        header.record_count += 1;
        header.last_offset_delta = offset_delta;
        Ok(())
    }

    /// Number of records so far.
    pub const fn record_count(&self) -> i32 {
        self.header.record_count
    }

    /// Uncompressed size of the batch so far.
    pub fn size_bytes(&self) -> usize {
        BATCH_HEADER_BYTES + self.records.len()
    }

    /// Builds the batch. Without records it only occupies `base_offset`, like a batch emptied by compaction.
    pub fn build(self) -> Bytes {
        let records = match self.codec {
            Codec::None => self.records,
            codec => compression::compress(codec, self.level, &self.records),
        };
        let mut header = self.header;
        header.last_offset_delta = header.last_offset_delta.max(0);
        header.attributes |= i16::from(self.codec.id());
        header.write(&records).into()
    }
}

fn put_bytes(output: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            varint::put_i32(output, i32::try_from(bytes.len()).unwrap_or(i32::MAX));
            output.extend_from_slice(bytes);
        }
        None => varint::put_i32(output, -1),
    }
}

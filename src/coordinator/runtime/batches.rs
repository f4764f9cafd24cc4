//! Encodes the records of a step as batches, and replays batches.

use std::collections::VecDeque;

use bytes::Bytes;
use ketcd_base::types::Millis;
use ketcd_protocol::records::batch::{self, ATTRIBUTE_TRANSACTIONAL, BatchHeader};
use ketcd_protocol::records::compression::{self, Codec};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::records::{self, BatchBuilder, NewRecord};

use super::log::ShardLogError;
use super::shard::{CoordinatorResult, LogRecord, Shard, TransactionPart};

/// Maximum overhead of a record beside its key and value: lengths, deltas, attributes.
const RECORD_OVERHEAD_BYTES: usize = 40;
/// Upper estimate for the overhead of a batch.
const BATCH_OVERHEAD_BYTES: usize = 128;

/// The batches of one step: one, so that the step is atomic in the log; several only if one would not fit
/// into a segment.
///
/// Errors: [`ShardLogError::TooLarge`] if one record alone is larger than `max_bytes`.
pub(super) fn encode<S: Shard>(
    result: &CoordinatorResult<S>,
    wall_ms: Millis,
    codec: Codec,
    max_bytes: usize,
) -> Result<VecDeque<Bytes>, ShardLogError> {
    let mut batches = VecDeque::new();
    if let Some(TransactionPart::Marker(producer, marker)) = result.transaction {
        batches.push_back(marker.batch(producer, wall_ms));
    }
    if result.records.is_empty() {
        return Ok(batches);
    }
    let empty = || {
        let builder = BatchBuilder::new().codec(codec, None);
        match result.transaction {
            // The sequence is always 0, as it is in Kafka's `CoordinatorRuntime`.
            Some(TransactionPart::Records(producer)) => builder
                .producer(producer.id.get(), producer.epoch.get(), 0)
                .attributes(ATTRIBUTE_TRANSACTIONAL),
            _ => builder,
        }
    };
    let mut builder = empty();
    for record in &result.records {
        let (key, value) = record.encode();
        let size = RECORD_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
        let too_large = ShardLogError::TooLarge { size_bytes: size, max_bytes };
        if size + BATCH_OVERHEAD_BYTES > max_bytes {
            return Err(too_large);
        }
        if builder.record_count() > 0 && builder.size_bytes() + size + BATCH_OVERHEAD_BYTES > max_bytes {
            let full = std::mem::replace(&mut builder, empty());
            batches.push_back(full.build());
        }
        let record = NewRecord { timestamp: wall_ms, key: Some(&key), value: value.as_deref(), headers: &[] };
        builder.push(record).map_err(|_| too_large)?;
    }
    batches.push_back(builder.build());
    Ok(batches)
}

/// Counters of a replay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Replayed {
    /// Records that were applied.
    pub records: u64,
    /// Records of unknown kinds or versions.
    pub unknown: u64,
    /// Records and batches that could not be decoded.
    pub broken: u64,
}

/// Applies every record and marker of `chunk`, which contains whole batches, to `shard`. Returns the offset
/// after the last batch, `None` if there is none. Broken batches are counted.
pub(super) fn replay<S: Shard>(chunk: &Bytes, replayed: &mut Replayed, shard: &mut S) -> Option<i64> {
    let mut next = None;
    for item in batch::split(chunk) {
        let Ok((header, bytes)) = item else {
            replayed.broken += 1;
            break;
        };
        next = Some(header.next_offset());
        if header.verify_crc(&bytes).is_err() || !replay_batch(&header, &bytes, replayed, shard) {
            replayed.broken += 1;
        }
    }
    next
}

/// Returns whether the whole batch could be decoded.
fn replay_batch<S: Shard>(
    header: &BatchHeader,
    bytes: &Bytes,
    replayed: &mut Replayed,
    shard: &mut S,
) -> bool {
    let body = bytes.get(batch::BATCH_HEADER_BYTES..).unwrap_or_default();
    let plain = header
        .codec()
        .and_then(|codec| compression::decompress(codec, body, compression::DECOMPRESSED_BYTES_MAX).ok());
    let Some(plain) = plain else { return false };
    let producer = header.producer();
    if header.is_control() {
        if let Some(marker) = EndMarker::of_records(header, &plain) {
            shard.replay_marker(producer.id, marker);
        }
        return true;
    }
    let transaction = header.is_transactional().then_some(producer);
    for record in records::walk(&plain, header.record_count) {
        let Ok(record) = record else { return false };
        let Some(key) = record.key else {
            replayed.broken += 1;
            continue;
        };
        match S::Record::decode(key, record.value) {
            Ok(Some(record)) => {
                replayed.records += 1;
                shard.replay(record, transaction);
            }
            Ok(None) => replayed.unknown += 1,
            Err(_) => replayed.broken += 1,
        }
    }
    true
}

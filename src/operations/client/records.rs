//! The requests that write and read record batches, and the records in a batch.

use std::time::Duration;

use bytes::Bytes;
use ketcd_protocol::records::RecordView;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::compression::{Decompressed, decompress};

use crate::prelude::*;

/// The most bytes of a response to a fetch: the default of `fetch.max.bytes`.
pub const FETCH_BYTES_MAX: i32 = 50 << 20;
/// The largest batch after decompression, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// The number of acknowledgements (`acks`), with its value in requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i16)]
pub enum Acks {
    /// All in-sync replicas.
    All = -1,
    /// None: the broker sends no response.
    None = 0,
    /// Only the leader.
    Leader = 1,
}

/// The highest usable version of Produce and Fetch: from 13 on, they identify topics by id, which old
/// clusters do not have.
#[inline]
pub const fn version_max(topic: &MetadataResponseTopic) -> i16 {
    if topic.topic_id.is_nil() { 12 } else { i16::MAX }
}

/// Asks for a new producer id, or with `transactional_id` for the next epoch of that one.
pub fn producer_id_request(transactional_id: Option<&str>, timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
        .with_transaction_timeout_ms(timeout_ms)
}

/// Writes one batch to each partition.
pub fn produce_request(
    topic: &MetadataResponseTopic,
    acks: Acks,
    timeout_ms: i32,
    batches: impl IntoIterator<Item = (i32, Bytes)>,
) -> ProduceRequest {
    let data = batches.into_iter().map(|(partition, batch)| {
        produce_request::PartitionProduceData::default().with_index(partition).with_records(Some(batch))
    });
    let topic = produce_request::TopicProduceData::default()
        .with_name(topic.name.clone().unwrap_or_default())
        .with_topic_id(topic.topic_id)
        .with_partition_data(data.collect());
    ProduceRequest::default().with_acks(acks as i16).with_timeout_ms(timeout_ms).with_topic_data(vec![topic])
}

/// Reads each partition from an offset on, without a session (KIP-227). The broker may `wait` for a record.
/// `bytes_max` applies to each partition; a larger batch is returned anyway (KIP-74).
pub fn fetch_request(
    topic: &MetadataResponseTopic,
    from: impl IntoIterator<Item = (i32, i64)>,
    bytes_max: i32,
    wait: Duration,
) -> FetchRequest {
    let partitions = from.into_iter().map(|(partition, offset)| {
        fetch_request::FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(bytes_max)
    });
    let topic = fetch_request::FetchTopic::default()
        .with_topic(topic.name.clone().unwrap_or_default())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(1)
        .with_max_bytes(bytes_max.max(FETCH_BYTES_MAX))
        .with_topics(vec![topic])
}

/// The uncompressed records of a batch.
#[inline]
pub fn records<'a>(header: &BatchHeader, batch: &'a [u8]) -> Result<Decompressed<'a>, String> {
    let codec = header.codec().ok_or("unknown codec")?;
    let section = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    decompress(codec, section, BATCH_BYTES_MAX).map_err(|error| error.to_string())
}

/// The timestamp of a record, in milliseconds.
#[inline]
pub fn timestamp(header: &BatchHeader, record: &RecordView<'_>) -> i64 {
    if header.has_log_append_time() {
        header.max_timestamp
    } else {
        header.base_timestamp.saturating_add(record.timestamp_delta)
    }
}

/// What the timestamps of a batch mean, by Kafka's name.
#[inline]
pub const fn timestamp_type(header: &BatchHeader) -> &'static str {
    if header.has_log_append_time() { "LogAppendTime" } else { "CreateTime" }
}

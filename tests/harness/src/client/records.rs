//! Writes and reads the records of one partition.

use bytes::Bytes;
use ketcd::client::BrokerConn;
use ketcd::client::messages::fetch_request::{FetchPartition, FetchTopic};
use ketcd::client::messages::fetch_response::PartitionData;
use ketcd::client::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ketcd::client::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ketcd::client::messages::produce_response::PartitionProduceResponse;
use ketcd::client::messages::{FetchRequest, ListOffsetsRequest, ProduceRequest};
use ketcd::protocol::records::{self, BatchBuilder, NewRecord, batch, compression};

use super::{named, now_ms};
use crate::REQUEST_TIMEOUT;

/// An uncompressed batch of one record per value, with the current time.
pub fn batch(values: &[&str]) -> Bytes {
    let now = now_ms();
    batch_at(&values.iter().map(|value| (now, *value)).collect::<Vec<_>>())
}

/// A batch of records with the given timestamps.
pub fn batch_at(records: &[(i64, &str)]) -> Bytes {
    build(BatchBuilder::new(), records)
}

/// Builds a batch of keyed records with a builder that has codec and producer set.
pub fn build(mut builder: BatchBuilder, records: &[(i64, &str)]) -> Bytes {
    for (timestamp, value) in records {
        let record = NewRecord {
            timestamp: *timestamp,
            key: Some(b"key"),
            value: Some(value.as_bytes()),
            headers: &[(b"h", Some(b"1"))],
        };
        builder.push(record).unwrap();
    }
    builder.build()
}

/// A Produce request for one partition, with the topic's name.
pub fn produce_request(topic: &str, partition: i32, acks: i16, records: Option<Bytes>) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(records);
    let topic = TopicProduceData::default().with_name(named(topic)).with_partition_data(vec![data]);
    let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32;
    ProduceRequest::default().with_acks(acks).with_timeout_ms(timeout_ms).with_topic_data(vec![topic])
}

/// Produces to one partition with acks=all and returns its response.
pub async fn produce(
    peer: &mut BrokerConn,
    topic: &str,
    partition: i32,
    records: Bytes,
) -> PartitionProduceResponse {
    let request = produce_request(topic, partition, -1, Some(records));
    let mut response = peer.call_at(&request, 12).await.unwrap();
    response.responses.remove(0).partition_responses.remove(0)
}

/// Produces values, which must succeed; returns their base offset.
pub async fn produce_values(peer: &mut BrokerConn, topic: &str, partition: i32, values: &[&str]) -> i64 {
    let response = produce(peer, topic, partition, batch(values)).await;
    assert_eq!(response.error_code, 0, "{response:?}");
    response.base_offset
}

/// One partition of a Fetch request, starting at `offset`.
pub fn fetch_partition(partition: i32, offset: i64) -> FetchPartition {
    FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 20)
}

/// A Fetch request with topic name (v4-12) that does not wait.
pub fn fetch_request(topic: &str, partitions: Vec<FetchPartition>) -> FetchRequest {
    let topic = FetchTopic::default().with_topic(named(topic)).with_partitions(partitions);
    FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(0)
        .with_min_bytes(1)
        .with_max_bytes(50 << 20)
        .with_session_id(0)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Fetches one partition without waiting and without a session.
pub async fn fetch(peer: &mut BrokerConn, topic: &str, partition: i32, offset: i64) -> PartitionData {
    let request = fetch_request(topic, vec![fetch_partition(partition, offset)]);
    let mut response = peer.call_at(&request, 12).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.responses.remove(0).partitions.remove(0)
}

/// Sends ListOffsets v10 for one partition; returns error code, timestamp, offset and leader epoch.
pub async fn list_offset(
    peer: &mut BrokerConn,
    topic: &str,
    partition: i32,
    timestamp: i64,
) -> (i16, i64, i64, i32) {
    let asked = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(named(topic)).with_partitions(vec![asked]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let response = peer.call_at(&request, 10).await.unwrap();
    let found = &response.topics[0].partitions[0];
    (found.error_code, found.timestamp, found.offset, found.leader_epoch)
}

/// A record as a consumer sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumedRecord {
    pub offset: i64,
    pub timestamp: i64,
    pub value: String,
}

/// All records of fetched batches, whose checksums must be correct.
pub fn records_of(fetched: Option<&Bytes>) -> Vec<ConsumedRecord> {
    let mut seen = Vec::new();
    let Some(fetched) = fetched else { return seen };
    for one in batch::split(fetched) {
        let (header, bytes) = one.expect("whole batches");
        batch::verify_crc(&bytes).expect("the checksum of a fetched batch");
        let body = &bytes[batch::BATCH_HEADER_BYTES..];
        let plain = compression::decompress(header.codec().unwrap(), body, 100 << 20).unwrap();
        for record in records::walk(&plain, header.record_count) {
            let record = record.unwrap();
            seen.push(ConsumedRecord {
                offset: header.base_offset + i64::from(record.offset_delta),
                timestamp: if header.has_log_append_time() {
                    header.max_timestamp
                } else {
                    header.base_timestamp + record.timestamp_delta
                },
                value: String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned(),
            });
        }
    }
    seen
}

/// The values of all records in fetched batches.
pub fn values_of(fetched: Option<&Bytes>) -> Vec<String> {
    records_of(fetched).into_iter().map(|record| record.value).collect()
}

//! The logs of mirrors, with the raw requests that `ketcd mirror` sends.

mod copies;
mod log_start;
mod read_only;
mod recovery;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use harness::client::{
    build, code, fetch, fetch_partition, fetch_request, list_offset, produce_request, records_of,
};
use ketcd::client::BrokerConn;
use ketcd::client::messages::ProduceRequest;
use ketcd::client::messages::produce_response::PartitionProduceResponse;
use ketcd::client::requests::mirrors::{COPY_TAG, CopiedFrom, MARK_SETTING, MarkChanges, change_mark};
use ketcd::log::format::empty::empty_batches;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::{ATTRIBUTE_TRANSACTIONAL, BATCH_HEADER_BYTES, BatchHeader};
use ketcd::protocol::records::marker::EndMarker;
use ketcd::types::mirror::{MIRRORED_PRODUCER_BIT, MirrorChange, MirrorMark};
use ketcd::types::{Producer, ProducerEpoch, ProducerId, TopicId};
use uuid::Uuid;

use crate::broker::fixture::{Topic, topic_with};

const SOURCE_TOPIC: Uuid = Uuid::from_u128(0x50);
/// The leader epoch of the source's batches.
const SOURCE_EPOCH: i32 = 77;
/// The timestamp of the source's records. Any retention would delete them.
const LONG_AGO: i64 = 1_000;
/// The id that a mirror gives to the source's producer 0.
const COPIED_PRODUCER: i64 = MIRRORED_PRODUCER_BIT;

/// The value of [`MARK_SETTING`] for a mirror of [`SOURCE_TOPIC`].
fn mark() -> String {
    let mark = MirrorMark {
        source_cluster_id: "source".to_owned(),
        source_topic_id: TopicId::new(SOURCE_TOPIC),
        first_offsets: Vec::new(),
        synced_ms: 0,
        lost: BTreeMap::new(),
        stopped: BTreeMap::new(),
        ..MirrorMark::default()
    };
    serde_json::to_string(&mark).unwrap()
}

/// Creates a mirror with one partition.
async fn mirror(peer: &mut BrokerConn, configs: &[(&str, &str)]) -> Topic {
    topic_with(peer, "mirror", 1, &[configs, &[(MARK_SETTING, &mark())]].concat()).await
}

async fn promote(peer: &mut BrokerConn, topic: &Topic) {
    let topic_id = TopicId::new(topic.id).unwrap();
    let changes = MarkChanges::new(topic_id, vec![MirrorChange::Promoted]);
    change_mark(peer, &topic.name, &changes).await.unwrap();
}

/// A batch of the source with one record.
fn record(offset: i64, value: &str) -> Bytes {
    record_of(BatchBuilder::new(), offset, value)
}

fn record_of(builder: BatchBuilder, offset: i64, value: &str) -> Bytes {
    build(builder.base_offset(offset).leader_epoch(SOURCE_EPOCH), &[(LONG_AGO, value)])
}

fn in_transaction(offset: i64, producer: i64, value: &str) -> Bytes {
    record_of(BatchBuilder::new().producer(producer, 0, 0).attributes(ATTRIBUTE_TRANSACTIONAL), offset, value)
}

fn marker(offset: i64, producer: i64, commits: bool) -> Bytes {
    let producer = Producer { id: ProducerId(producer), epoch: ProducerEpoch(0) };
    let batch = EndMarker { commits, coordinator_epoch: 9 }.batch(producer, LONG_AGO);
    let mut header = BatchHeader { base_offset: offset, ..BatchHeader::parse(&batch).unwrap() };
    header.write(&batch[BATCH_HEADER_BYTES..]).into()
}

fn gap(offsets: Range<i64>) -> Bytes {
    empty_batches(offsets, SOURCE_EPOCH).concat().into()
}

fn source(log_start: i64) -> CopiedFrom {
    CopiedFrom { topic_id: TopicId::new(SOURCE_TOPIC), log_start }
}

fn copy_request(topic: &Topic, batches: &[Bytes], source: CopiedFrom) -> ProduceRequest {
    let mut request = produce_request(&topic.name, 0, -1, Some(batches.concat().into()));
    request.topic_data[0].topic_id = topic.id;
    request.topic_data[0].partition_data[0].unknown_tagged_fields.insert(COPY_TAG, source.encode());
    request
}

async fn send(peer: &mut BrokerConn, request: &ProduceRequest) -> PartitionProduceResponse {
    peer.call_at(request, 13).await.unwrap().responses.remove(0).partition_responses.remove(0)
}

async fn try_copy(peer: &mut BrokerConn, topic: &Topic, batches: &[Bytes]) -> PartitionProduceResponse {
    send(peer, &copy_request(topic, batches, source(0))).await
}

/// Copies batches of a source that begins at `log_start`, and returns the mirror's log start offset.
async fn copy(peer: &mut BrokerConn, topic: &Topic, batches: &[Bytes], log_start: i64) -> i64 {
    let response = send(peer, &copy_request(topic, batches, source(log_start))).await;
    assert_eq!(code(response.error_code), ErrorCode::None, "{response:?}");
    response.log_start_offset
}

async fn start_of(peer: &mut BrokerConn, topic: &Topic) -> i64 {
    list_offset(peer, &topic.name, 0, -2).await.2
}

async fn end_of(peer: &mut BrokerConn, topic: &Topic) -> i64 {
    list_offset(peer, &topic.name, 0, -1).await.2
}

/// Reads from the offset `from` to the high watermark, and returns each record as `OFFSET=VALUE`.
async fn read(peer: &mut BrokerConn, topic: &Topic, mut from: i64) -> Vec<String> {
    let mut records = Vec::new();
    loop {
        let fetched = fetch(peer, &topic.name, 0, from).await;
        assert_eq!(code(fetched.error_code), ErrorCode::None, "{fetched:?}");
        let batches = fetched.records.unwrap_or_default();
        records.extend(records_of(Some(&batches)).iter().map(|it| format!("{}={}", it.offset, it.value)));

        from = headers(&batches).last().map_or(from, BatchHeader::next_offset);
        if from >= fetched.high_watermark {
            return records;
        }
    }
}

fn headers(batches: &Bytes) -> Vec<BatchHeader> {
    ketcd::protocol::records::batch::split(batches).map(|batch| batch.unwrap().0).collect()
}

/// Returns the last stable offset, and the producer and the first offset of each aborted transaction.
async fn transactions(peer: &mut BrokerConn, topic: &Topic) -> (i64, Vec<(i64, i64)>) {
    let request = fetch_request(&topic.name, vec![fetch_partition(0, 0)]).with_isolation_level(1);
    let fetched = peer.call_at(&request, 12).await.unwrap().responses.remove(0).partitions.remove(0);
    let aborted = fetched.aborted_transactions.into_iter().flatten();
    (fetched.last_stable_offset, aborted.map(|it| (it.producer_id.0, it.first_offset)).collect())
}

fn folder(data: &Path, topic: &Topic) -> PathBuf {
    data.join(format!("{}-0", topic.name))
}

fn segments(data: &Path, topic: &Topic) -> Vec<PathBuf> {
    let files = std::fs::read_dir(folder(data, topic)).into_iter().flatten().map(|it| it.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
}

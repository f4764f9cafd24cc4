//! Pipelined requests take effect in order. Kafka guarantees this by starting each request after the response
//! to the previous one.

use bytes::Buf;
use harness::client::{
    batch, fetch_partition, fetch_request, named, produce_request, produce_values, text, values_of,
};
use ketcd::client::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ketcd::client::messages::create_topics_request::CreatableTopic;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::client::messages::describe_configs_request::DescribeConfigsResource;
use ketcd::client::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{
    AlterConfigsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, FetchRequest, ListOffsetsRequest, MetadataRequest, ProduceRequest,
    ResponseHeader,
};
use ketcd::client::{Decodable, HeaderVersion, Request, encode_frame};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::broker::fixture::{LONG_MS, fresh_name, peer, shared, topic};
use crate::broker::wire::{self};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// Sends both requests at once and returns both responses.
async fn both<A: Request, B: Request>(
    (first, first_version): (&A, i16),
    (second, second_version): (&B, i16),
) -> (A::Response, B::Response) {
    let mut socket = wire::open(shared()).await;
    let first = encode_frame(first, first_version, 1, "tests").unwrap();
    let second = encode_frame(second, second_version, 2, "tests").unwrap();
    socket.write_all(&[first, second].concat()).await.unwrap();
    (answer::<A>(&mut socket, first_version, 1).await, answer::<B>(&mut socket, second_version, 2).await)
}

async fn answer<R: Request>(socket: &mut TcpStream, version: i16, correlation_id: i32) -> R::Response {
    let mut frame = wire::receive(socket).await.answer();
    let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version)).unwrap();
    assert_eq!(header.correlation_id, correlation_id);
    let response = R::Response::decode(&mut frame, version).unwrap();
    assert!(!frame.has_remaining());
    response
}

fn delete_topic(name: &str) -> DeleteTopicsRequest {
    let topic = DeleteTopicState::default().with_name(Some(named(name)));
    DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS)
}

fn create_topic(name: &str) -> CreateTopicsRequest {
    let topic =
        CreatableTopic::default().with_name(named(name)).with_num_partitions(1).with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS)
}

#[tokio::test]
async fn topic_exists_after_pipelined_delete_and_create() {
    let topic = topic(&mut peer().await, "again").await;
    for _ in 0..5 {
        let (deleted, created) = both((&delete_topic(&topic.name), 6), (&create_topic(&topic.name), 7)).await;
        assert_eq!((deleted.responses[0].error_code, created.topics[0].error_code), (0, 0), "{created:?}");
        assert_ne!(created.topics[0].topic_id, topic.id);
    }
}

#[tokio::test]
async fn metadata_after_pipelined_delete_lacks_the_topic() {
    let topic = topic(&mut peer().await, "deleted").await;
    let asked = MetadataRequestTopic::default().with_name(Some(named(&topic.name)));
    let metadata =
        MetadataRequest::default().with_topics(Some(vec![asked])).with_allow_auto_topic_creation(false);
    let (deleted, described) = both((&delete_topic(&topic.name), 6), (&metadata, 12)).await;
    assert_eq!(deleted.responses[0].error_code, 0);
    assert_eq!(described.topics[0].error_code, UNKNOWN_TOPIC_OR_PARTITION);
}

#[tokio::test]
async fn produce_after_pipelined_topic_creation_succeeds() {
    let name = fresh_name("created");
    let produce = produce_request(&name, 0, -1, Some(batch(&["first"])));
    let (created, produced) = both((&create_topic(&name), 7), (&produce, 12)).await;
    assert_eq!(created.topics[0].error_code, 0);
    let response = &produced.responses[0].partition_responses[0];
    assert_eq!((response.error_code, response.base_offset), (0, 0));
}

#[tokio::test]
async fn list_offsets_after_pipelined_delete_records_returns_new_start() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "shortened").await;
    produce_values(&mut peer, &topic.name, 0, &["a", "b", "c"]).await;
    let partition = DeleteRecordsPartition::default().with_offset(2);
    let records =
        DeleteRecordsTopic::default().with_name(named(&topic.name)).with_partitions(vec![partition]);
    let delete = DeleteRecordsRequest::default().with_topics(vec![records]).with_timeout_ms(LONG_MS);
    let asked = ListOffsetsPartition::default().with_current_leader_epoch(-1).with_timestamp(-2);
    let offsets = ListOffsetsTopic::default().with_name(named(&topic.name)).with_partitions(vec![asked]);
    let list = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![offsets]);
    let (deleted, listed) = both((&delete, 2), (&list, 10)).await;
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 2);
    assert_eq!(listed.topics[0].partitions[0].offset, 2);
}

#[tokio::test]
async fn describe_configs_after_pipelined_change_returns_new_value() {
    let topic = topic(&mut peer().await, "configured").await;
    let value = AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("4711")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(&topic.name))
        .with_configs(vec![value]);
    let alter = AlterConfigsRequest::default().with_resources(vec![resource]);
    let asked = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(&topic.name))
        .with_configuration_keys(Some(vec![text("retention.ms")]));
    let describe = DescribeConfigsRequest::default().with_resources(vec![asked]);
    let (altered, described) = both((&alter, 2), (&describe, 4)).await;
    assert_eq!(altered.responses[0].error_code, 0);
    assert_eq!(described.results[0].configs[0].value, Some(text("4711")));
}

#[tokio::test]
async fn fetch_after_pipelined_produce_returns_its_records_with_and_without_acks() {
    let topic = topic(&mut peer().await, "appended").await;
    let mut socket = wire::open(shared()).await;
    for (offset, acks) in [(0, -1), (1, 0), (2, 1)] {
        let produce = produce_request(&topic.name, 0, acks, Some(batch(&["value"])));
        let produce = encode_frame(&produce, 12, 1, "tests").unwrap();
        let fetch = fetch_request(&topic.name, vec![fetch_partition(0, offset)]);
        let fetch = encode_frame(&fetch, 12, 2, "tests").unwrap();
        socket.write_all(&[produce, fetch].concat()).await.unwrap();
        if acks != 0 {
            answer::<ProduceRequest>(&mut socket, 12, 1).await;
        }
        let fetched = answer::<FetchRequest>(&mut socket, 12, 2).await.responses;
        assert_eq!(values_of(fetched[0].partitions[0].records.as_ref()), ["value"], "acks={acks}");
    }
}

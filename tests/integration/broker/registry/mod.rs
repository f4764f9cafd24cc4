//! The registry of APIs: every API answers a valid request at every version that it serves.

mod security;
mod share;
mod transactions;

use bytes::{Buf, Bytes};
use harness::client::{build, now_ms, produce, values_of};
use ketcd::client::messages::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeAclsRequest,
    DescribeClusterRequest, DescribeConfigsRequest, DescribeGroupsRequest, DescribeProducersRequest,
    DescribeTopicPartitionsRequest, ElectLeadersRequest, FetchRequest, FindCoordinatorRequest,
    HeartbeatRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest, JoinGroupRequest,
    LeaveGroupRequest, ListConfigResourcesRequest, ListGroupsRequest, ListPartitionReassignmentsRequest,
    MetadataRequest, OffsetDeleteRequest, OffsetForLeaderEpochRequest, ProduceRequest, ResponseHeader,
    SyncGroupRequest, UnregisterBrokerRequest, UpdateFeaturesRequest,
};
use ketcd::client::{BrokerConn, Decodable, HeaderVersion, Request};
use ketcd::handlers::REGISTRY;
use ketcd::protocol::apis;
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::messages::api_versions::ApiVersions;
use ketcd::protocol::messages::classic_group::DeleteGroups;
use ketcd::protocol::messages::list_offsets::ListOffsetsRequest;
use ketcd::protocol::messages::log_dirs::DescribeLogDirsRequest;
use ketcd::protocol::messages::offsets::{OffsetCommit, OffsetFetchRequest};
use ketcd::protocol::messages::streams_group::{StreamsGroupDescribe, StreamsGroupHeartbeat};
use ketcd::protocol::records::BatchBuilder;
use ketcd::types::TopicId;
use uuid::Uuid;

use crate::broker::fixture::{self, Topic, fresh_name, peer, topic};
use crate::broker::sample::{self, Subject};
use crate::broker::wire;

const UNKNOWN_MEMBER_ID: i16 = 25;
const GROUP_ID_NOT_FOUND: i16 = 69;
const LOG_DIR_NOT_FOUND: i16 = 57;
const ELECTION_NOT_NEEDED: i16 = 84;
const INVALID_UPDATE_VERSION: i16 = 95;
const BROKER_ID_NOT_REGISTERED: i16 = 102;
const MEMBER_ID_REQUIRED: i16 = 79;

#[test]
fn keys_are_unique_and_sorted_and_ranges_can_be_decoded() {
    assert!(REGISTRY.is_sorted_by(|a, b| a.key < b.key));
    for endpoint in REGISTRY {
        let decodable = apis::api(endpoint.key).expect("a known api");
        assert!(decodable.decodes(endpoint.min) && decodable.decodes(endpoint.max), "{}", endpoint.name);
        assert!(endpoint.advertised_min <= endpoint.min && endpoint.min <= endpoint.max, "{}", endpoint.name);
    }
    let lowered: Vec<_> =
        REGISTRY.iter().filter(|it| it.advertised_min != it.min).map(|it| it.name).collect();
    assert_eq!(lowered, ["Produce"], "only Produce advertises versions that it does not serve");
}

/// A topic with three records of an idempotent producer, for a request of the API `key`.
async fn subject(peer: &mut BrokerConn, key: i16) -> Subject {
    let topic = topic(peer, "registry").await;
    let now = now_ms();
    let batch = build(BatchBuilder::new().producer(4711, 3, 0), &[(now, "a"), (now, "b"), (now, "c")]);
    assert_eq!(produce(peer, &topic.name, 0, batch).await.error_code, 0);
    let new_name = fresh_name("registry-new");
    let old_name = fresh_name("registry-old");
    if key == DeleteTopicsRequest::KEY {
        assert_eq!(fixture::create_topic(peer, &old_name, 1, &[]).await.error_code, 0);
    }
    Subject { topic, new_name, old_name, changes: true }
}

/// Decodes a response and checks its header.
pub fn body<R: Request>(version: i16, correlation_id: i32, mut answer: Bytes) -> R::Response {
    let header = ResponseHeader::decode(&mut answer, R::Response::header_version(version)).unwrap();
    assert_eq!(header.correlation_id, correlation_id);
    let response = R::Response::decode(&mut answer, version).unwrap();
    assert!(!answer.has_remaining(), "bytes after the response");
    response
}

#[tokio::test]
async fn every_api_answers_valid_request_at_every_version() {
    fixture::groups_are_served(fixture::shared()).await;
    crate::broker::transactions::are_served(&mut peer().await).await;
    share::are_served(&mut peer().await).await;
    let mut peer = peer().await;
    let mut socket = wire::open(fixture::shared()).await;
    for endpoint in REGISTRY {
        for version in endpoint.min..=endpoint.max {
            let subject = subject(&mut peer, endpoint.key).await;
            let correlation_id = i32::from(endpoint.key) << 8 | i32::from(version);
            let frame = sample::frame(endpoint.key, version, correlation_id, &subject);
            let response = wire::exchange(&mut socket, &frame).await;
            let wire::Outcome::Answered(response) = response else {
                panic!("{} v{version}: the connection was closed", endpoint.name);
            };
            check(endpoint.key, version, correlation_id, response, &subject);
        }
    }
}

#[tokio::test]
async fn every_api_returns_its_error_code_for_missing_topic_at_every_version() {
    fixture::groups_are_served(fixture::shared()).await;
    crate::broker::transactions::are_served(&mut peer().await).await;
    share::are_served(&mut peer().await).await;
    let nothing = Topic { name: "nothing-there".to_owned(), id: Uuid::from_u128(77) };
    let mut socket = wire::open(fixture::shared()).await;
    for endpoint in REGISTRY {
        for version in endpoint.min..=endpoint.max {
            let subject = Subject {
                topic: nothing.clone(),
                new_name: "not valid/".to_owned(),
                old_name: "nothing-there".to_owned(),
                changes: true,
            };
            // Metadata creates a missing topic if its name is valid.
            let subject = if apis::name(endpoint.key) == "Metadata" {
                Subject { topic: Topic { name: "not valid/".to_owned(), id: Uuid::nil() }, ..subject }
            } else {
                subject
            };
            let frame = sample::frame(endpoint.key, version, 5, &subject);
            let wire::Outcome::Answered(response) = wire::exchange(&mut socket, &frame).await else {
                panic!("{} v{version}: the connection was closed", endpoint.name);
            };
            let code = error_code(endpoint.key, version, response);
            let expected: &[i16] = match apis::name(endpoint.key) {
                // These APIs report no error for a missing topic.
                "FindCoordinator"
                | "ListGroups"
                | "ApiVersions"
                | "InitProducerId"
                | "DescribeLogDirs"
                | "ListPartitionReassignments"
                | "DescribeCluster"
                | "ListConfigResources" => &[0],
                // OffsetFetch returns offset -1; heartbeats accept topics that do not exist yet.
                "OffsetCommit" | "OffsetFetch" if version >= 10 => &[100],
                "OffsetFetch" | "ConsumerGroupHeartbeat" | "StreamsGroupHeartbeat" => &[0],
                "JoinGroup" if version >= 4 => &[MEMBER_ID_REQUIRED],
                "JoinGroup" => &[0],
                "Heartbeat" | "LeaveGroup" | "SyncGroup" => &[UNKNOWN_MEMBER_ID],
                "DescribeGroups" if version < 6 => &[0],
                "DescribeGroups"
                | "DeleteGroups"
                | "OffsetDelete"
                | "ConsumerGroupDescribe"
                | "StreamsGroupDescribe" => &[GROUP_ID_NOT_FOUND],
                "Produce" | "Fetch" if version >= 13 => &[100],
                "Metadata" | "CreateTopics" => &[17],
                api if sample::security::APIS.contains(&api) => &[security::expected(endpoint.key)],
                "TxnOffsetCommit" if version >= 6 => &[100],
                api if sample::transactions::APIS.contains(&api) => {
                    &[transactions::expected(endpoint.key, false)]
                }
                api if sample::share::APIS.contains(&api) => &[share::expected(endpoint.key, false).code()],
                "DescribeAcls" => &[54],
                "AlterReplicaLogDirs" => &[LOG_DIR_NOT_FOUND],
                "UpdateFeatures" => &[INVALID_UPDATE_VERSION],
                "UnregisterBroker" => &[BROKER_ID_NOT_REGISTERED],
                _ => &[3],
            };
            assert!(expected.contains(&code), "{} v{version}: {code}", endpoint.name);
        }
    }
}

/// The first error code of the response to a request with one entry.
pub fn error_code(key: i16, version: i16, response: Bytes) -> i16 {
    let v = version;
    match apis::name(key) {
        "Produce" => body::<ProduceRequest>(v, 5, response).responses[0].partition_responses[0].error_code,
        "Fetch" => body::<FetchRequest>(v, 5, response).responses[0].partitions[0].error_code,
        "ListOffsets" => body::<ListOffsetsRequest>(v, 5, response).topics[0].partitions[0].error.code(),
        "Metadata" => body::<MetadataRequest>(v, 5, response).topics[0].error_code,
        "OffsetCommit" => body::<OffsetCommit>(v, 5, response).topics[0].partitions[0].error.code(),
        "OffsetFetch" if v < 8 => {
            body::<OffsetFetchRequest>(v, 5, response).topics[0].partitions[0].error.code()
        }
        "OffsetFetch" => {
            body::<OffsetFetchRequest>(v, 5, response).groups[0].topics[0].partitions[0].error.code()
        }
        "FindCoordinator" if v < 4 => body::<FindCoordinatorRequest>(v, 5, response).error_code,
        "FindCoordinator" => body::<FindCoordinatorRequest>(v, 5, response).coordinators[0].error_code,
        "JoinGroup" => body::<JoinGroupRequest>(v, 5, response).error_code,
        "Heartbeat" => body::<HeartbeatRequest>(v, 5, response).error_code,
        "LeaveGroup" if v < 3 => body::<LeaveGroupRequest>(v, 5, response).error_code,
        "LeaveGroup" => body::<LeaveGroupRequest>(v, 5, response).members[0].error_code,
        "SyncGroup" => body::<SyncGroupRequest>(v, 5, response).error_code,
        "DescribeGroups" => body::<DescribeGroupsRequest>(v, 5, response).groups[0].error_code,
        "ListGroups" => body::<ListGroupsRequest>(v, 5, response).error_code,
        "ApiVersions" => body::<ApiVersions>(v, 5, response).error.code(),
        "CreateTopics" => body::<CreateTopicsRequest>(v, 5, response).topics[0].error_code,
        "DeleteTopics" => body::<DeleteTopicsRequest>(v, 5, response).responses[0].error_code,
        "DeleteRecords" => body::<DeleteRecordsRequest>(v, 5, response).topics[0].partitions[0].error_code,
        "InitProducerId" => body::<InitProducerIdRequest>(v, 5, response).error_code,
        "OffsetForLeaderEpoch" => {
            body::<OffsetForLeaderEpochRequest>(v, 5, response).topics[0].partitions[0].error_code
        }
        api if sample::security::APIS.contains(&api) => security::error_code(key, v, 5, response),
        api if sample::transactions::APIS.contains(&api) => transactions::error_code(key, v, 5, response),
        "DescribeAcls" => body::<DescribeAclsRequest>(v, 5, response).error_code,
        "DescribeConfigs" => body::<DescribeConfigsRequest>(v, 5, response).results[0].error_code,
        "AlterConfigs" => body::<AlterConfigsRequest>(v, 5, response).responses[0].error_code,
        "AlterReplicaLogDirs" => {
            body::<AlterReplicaLogDirsRequest>(v, 5, response).results[0].partitions[0].error_code
        }
        "DescribeLogDirs" => body::<DescribeLogDirsRequest>(v, 5, response).results[0].error.code(),
        "CreatePartitions" => body::<CreatePartitionsRequest>(v, 5, response).results[0].error_code,
        "DeleteGroups" => body::<DeleteGroups>(v, 5, response).results[0].error.code(),
        "ElectLeaders" => {
            let response = body::<ElectLeadersRequest>(v, 5, response);
            response.replica_election_results[0].partition_result[0].error_code
        }
        "IncrementalAlterConfigs" => {
            body::<IncrementalAlterConfigsRequest>(v, 5, response).responses[0].error_code
        }
        "AlterPartitionReassignments" => {
            body::<AlterPartitionReassignmentsRequest>(v, 5, response).responses[0].partitions[0].error_code
        }
        "ListPartitionReassignments" => body::<ListPartitionReassignmentsRequest>(v, 5, response).error_code,
        "OffsetDelete" => body::<OffsetDeleteRequest>(v, 5, response).error_code,
        "UpdateFeatures" => body::<UpdateFeaturesRequest>(v, 5, response).error_code,
        "DescribeCluster" => body::<DescribeClusterRequest>(v, 5, response).error_code,
        "DescribeProducers" => {
            body::<DescribeProducersRequest>(v, 5, response).topics[0].partitions[0].error_code
        }
        "UnregisterBroker" => body::<UnregisterBrokerRequest>(v, 5, response).error_code,
        "ConsumerGroupHeartbeat" => body::<ConsumerGroupHeartbeatRequest>(v, 5, response).error_code,
        "ConsumerGroupDescribe" => body::<ConsumerGroupDescribeRequest>(v, 5, response).groups[0].error_code,
        "StreamsGroupHeartbeat" => body::<StreamsGroupHeartbeat>(v, 5, response).error.code(),
        "StreamsGroupDescribe" => body::<StreamsGroupDescribe>(v, 5, response).groups[0].error.code(),
        "ListConfigResources" => body::<ListConfigResourcesRequest>(v, 5, response).error_code,
        "DescribeTopicPartitions" => {
            body::<DescribeTopicPartitionsRequest>(v, 5, response).topics[0].error_code
        }
        api if sample::share::APIS.contains(&api) => share::error(key, v, 5, response).code(),
        other => panic!("no reader for api {other}"),
    }
}

fn check(key: i16, v: i16, id: i32, response: Bytes, subject: &Subject) {
    let name = subject.topic.name.as_str();
    match apis::name(key) {
        "OffsetCommit"
        | "OffsetFetch"
        | "FindCoordinator"
        | "JoinGroup"
        | "Heartbeat"
        | "LeaveGroup"
        | "SyncGroup"
        | "DescribeGroups"
        | "ListGroups"
        | "DeleteGroups"
        | "OffsetDelete"
        | "ConsumerGroupHeartbeat"
        | "ConsumerGroupDescribe"
        | "StreamsGroupHeartbeat"
        | "StreamsGroupDescribe" => check_groups(key, v, id, response, subject),
        api if sample::share::APIS.contains(&api) => {
            assert_eq!(share::error(key, v, id, response), share::expected(key, true), "api {key} v{v}")
        }
        api if sample::security::APIS.contains(&api) => {
            let code = security::error_code(key, v, id, response);
            assert_eq!(code, security::expected(key), "api {key} v{v}");
        }
        api if sample::transactions::APIS.contains(&api) => {
            let code = transactions::error_code(key, v, id, response);
            assert_eq!(code, transactions::expected(key, true), "api {key} v{v}");
        }
        "Produce" => {
            let response = body::<ProduceRequest>(v, id, response);
            let topic = &response.responses[0];
            if v >= 13 {
                assert_eq!(topic.topic_id, subject.topic.id);
            } else {
                assert_eq!(topic.name.as_str(), name);
            }
            let partition = &topic.partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (0, 3), "v{v}");
            assert_eq!(partition.log_start_offset, if v >= 5 { 0 } else { -1 });
        }
        "Fetch" => check_fetch(v, &body::<FetchRequest>(v, id, response), subject),
        "ListOffsets" => {
            let response = body::<ListOffsetsRequest>(v, id, response);
            assert_eq!(response.topics[0].name.as_str(), name);
            let found = &response.topics[0].partitions[0];
            assert_eq!((found.error, found.offset), (ErrorCode::None, 0));
            assert!(found.timestamp > 1_600_000_000_000);
            assert_eq!(found.leader_epoch, if v >= 4 { 0 } else { -1 });
        }
        "Metadata" => check_metadata(v, &body::<MetadataRequest>(v, id, response), subject),
        "ApiVersions" => {
            let response = body::<ApiVersions>(v, id, response);
            assert_eq!((response.error.code(), response.apis.len()), (0, REGISTRY.len()));
        }
        "CreateTopics" => {
            let response = body::<CreateTopicsRequest>(v, id, response);
            let made = &response.topics[0];
            assert_eq!((made.name.as_str(), made.error_code), (subject.new_name.as_str(), 0), "{made:?}");
            assert_eq!(made.topic_id.is_nil(), v < 7);
            if v >= 5 {
                assert_eq!((made.num_partitions, made.replication_factor), (2, 1));
                let configs = made.configs.as_ref().unwrap();
                let retention = configs.iter().find(|it| it.name.as_str() == "retention.ms").unwrap();
                assert_eq!((retention.value.as_deref(), retention.config_source), (Some("1000000"), 1));
            }
        }
        "DeleteTopics" => {
            let response = body::<DeleteTopicsRequest>(v, id, response);
            let deleted = &response.responses[0];
            assert_eq!(
                (deleted.name.as_ref().unwrap().as_str(), deleted.error_code),
                (subject.old_name.as_str(), 0)
            );
            assert_eq!(deleted.topic_id.is_nil(), v < 6);
        }
        "DeleteRecords" => {
            let response = body::<DeleteRecordsRequest>(v, id, response);
            let deleted = &response.topics[0].partitions[0];
            assert_eq!((deleted.error_code, deleted.low_watermark), (0, 0));
        }
        "InitProducerId" => {
            let response = body::<InitProducerIdRequest>(v, id, response);
            assert_eq!((response.error_code, response.producer_epoch), (0, 0));
            assert!(response.producer_id.0 >= 0);
        }
        "OffsetForLeaderEpoch" => {
            let response = body::<OffsetForLeaderEpochRequest>(v, id, response);
            let end = &response.topics[0].partitions[0];
            assert_eq!((end.error_code, end.leader_epoch, end.end_offset), (0, 0, 3));
        }
        "DescribeAcls" => {
            let response = body::<DescribeAclsRequest>(v, id, response);
            assert_eq!(response.error_code, 54);
            assert!(response.error_message.is_some() && response.resources.is_empty());
        }
        "DescribeConfigs" => check_configs(v, &body::<DescribeConfigsRequest>(v, id, response), subject),
        "AlterConfigs" => {
            let response = body::<AlterConfigsRequest>(v, id, response);
            let altered = &response.responses[0];
            assert_eq!((altered.error_code, altered.resource_type), (0, 2), "{altered:?}");
            assert_eq!(altered.resource_name.as_str(), name);
        }
        "AlterReplicaLogDirs" => {
            let response = body::<AlterReplicaLogDirsRequest>(v, id, response);
            let topic = &response.results[0];
            assert_eq!(topic.topic_name.as_str(), name);
            assert_eq!(topic.partitions[0].error_code, LOG_DIR_NOT_FOUND);
        }
        "DescribeLogDirs" => {
            let response = body::<DescribeLogDirsRequest>(v, id, response);
            let directory = &response.results[0];
            assert_eq!((response.error, directory.error), (ErrorCode::None, ErrorCode::None));
            assert!(directory.path.as_str().starts_with('/'));
            let (topic, logs) = &directory.topics[0];
            assert_eq!(topic.as_str(), name);
            assert!(logs[0].size_bytes > 61);
            assert_eq!(directory.total_bytes > 0, v >= 4);
        }
        "CreatePartitions" => {
            let response = body::<CreatePartitionsRequest>(v, id, response);
            assert_eq!((response.results[0].name.as_str(), response.results[0].error_code), (name, 0));
        }
        "ElectLeaders"
        | "AlterPartitionReassignments"
        | "ListPartitionReassignments"
        | "UnregisterBroker" => check_replicas(key, v, id, response, name),
        "IncrementalAlterConfigs" => {
            let response = body::<IncrementalAlterConfigsRequest>(v, id, response);
            assert_eq!(response.responses[0].error_code, 0, "{:?}", response.responses[0]);
        }
        "UpdateFeatures" => {
            let response = body::<UpdateFeaturesRequest>(v, id, response);
            assert_eq!(response.error_code, INVALID_UPDATE_VERSION);
            assert!(response.error_message.is_some_and(|text| text.contains(name)));
        }
        "DescribeCluster" => {
            let response = body::<DescribeClusterRequest>(v, id, response);
            assert_eq!((response.error_code, response.brokers.len()), (0, 1));
            assert_eq!((response.brokers[0].broker_id.0, response.controller_id.0), (0, 0));
            assert!(response.brokers[0].port > 0 && !response.cluster_id.is_empty());
            assert!(response.cluster_authorized_operations > 0);
        }
        "DescribeProducers" => {
            let response = body::<DescribeProducersRequest>(v, id, response);
            let producer = &response.topics[0].partitions[0].active_producers[0];
            let reported = (producer.producer_id.0, producer.producer_epoch, producer.last_sequence);
            assert_eq!(reported, (4711, 3, 2));
            assert_eq!((producer.coordinator_epoch, producer.current_txn_start_offset), (-1, -1));
        }
        "ListConfigResources" => {
            let response = body::<ListConfigResourcesRequest>(v, id, response);
            let has_topic = response.config_resources.iter().any(|it| it.resource_name.as_str() == name);
            assert_eq!((response.error_code, has_topic), (0, v >= 1));
        }
        "DescribeTopicPartitions" => {
            let response = body::<DescribeTopicPartitionsRequest>(v, id, response);
            let topic = &response.topics[0];
            assert_eq!((topic.error_code, topic.topic_id), (0, subject.topic.id));
            assert_eq!((topic.partitions[0].leader_id.0, topic.partitions[0].isr_nodes.len()), (0, 1));
            assert!(response.next_cursor.is_none());
        }
        other => panic!("no check for the response of api {other}: add one"),
    }
}

fn check_replicas(key: i16, v: i16, id: i32, response: Bytes, name: &str) {
    match apis::name(key) {
        "ElectLeaders" => {
            let response = body::<ElectLeadersRequest>(v, id, response);
            let topic = &response.replica_election_results[0];
            let partition = &topic.partition_result[0];
            assert_eq!((response.error_code, topic.topic.as_str()), (0, name));
            assert_eq!((partition.partition_id, partition.error_code), (0, ELECTION_NOT_NEEDED));
            assert!(partition.error_message.is_some());
        }
        "AlterPartitionReassignments" => {
            let response = body::<AlterPartitionReassignmentsRequest>(v, id, response);
            let topic = &response.responses[0];
            assert_eq!((response.error_code, topic.name.as_str()), (0, name));
            assert_eq!((topic.partitions[0].partition_index, topic.partitions[0].error_code), (0, 0));
            assert_eq!(response.allow_replication_factor_change, v < 1);
        }
        "ListPartitionReassignments" => {
            let response = body::<ListPartitionReassignmentsRequest>(v, id, response);
            assert_eq!((response.error_code, response.topics.len()), (0, 0));
        }
        "UnregisterBroker" => {
            let response = body::<UnregisterBrokerRequest>(v, id, response);
            assert_eq!(response.error_code, BROKER_ID_NOT_REGISTERED);
            assert!(response.error_message.is_some());
        }
        other => panic!("api {other} is not about replicas"),
    }
}

/// OffsetCommit and OffsetFetch have topic ids instead of names since v10.
fn check_topic(v: i16, name: &str, id: TopicId, subject: &Subject) {
    if v >= 10 {
        assert_eq!((name, id.uuid()), ("", subject.topic.id));
    } else {
        assert_eq!((name, id), (&*subject.topic.name, TopicId::ZERO));
    }
}

fn check_groups(key: i16, v: i16, id: i32, response: Bytes, subject: &Subject) {
    let name = subject.topic.name.as_str();
    match apis::name(key) {
        "OffsetCommit" => {
            let response = body::<OffsetCommit>(v, id, response);
            check_topic(v, &response.topics[0].name, response.topics[0].id, subject);
            assert_eq!(response.topics[0].partitions[0].error, ErrorCode::None);
        }
        "OffsetFetch" if v < 8 => {
            let response = body::<OffsetFetchRequest>(v, id, response);
            let partition = &response.topics[0].partitions[0];
            assert_eq!((response.error, &*response.topics[0].name), (ErrorCode::None, name));
            assert_eq!((partition.error, partition.offset), (ErrorCode::None, -1));
            assert_eq!(&*partition.metadata, "");
        }
        "OffsetFetch" => {
            let response = body::<OffsetFetchRequest>(v, id, response);
            let group = &response.groups[0];
            assert_eq!((group.error, &*group.group), (ErrorCode::None, name));
            check_topic(v, &group.topics[0].name, group.topics[0].id, subject);
            let partition = &group.topics[0].partitions[0];
            assert_eq!((partition.offset, partition.leader_epoch), (-1, -1));
        }
        "FindCoordinator" if v < 4 => {
            let response = body::<FindCoordinatorRequest>(v, id, response);
            assert_eq!((response.error_code, response.node_id.0), (0, 0));
            assert!(response.port > 0);
        }
        "FindCoordinator" => {
            let response = body::<FindCoordinatorRequest>(v, id, response);
            let found = &response.coordinators[0];
            assert_eq!((found.error_code, found.node_id.0, found.key.as_str()), (0, 0, name));
            assert!(found.port > 0);
        }
        "JoinGroup" if v < 4 => {
            let response = body::<JoinGroupRequest>(v, id, response);
            assert_eq!((response.error_code, response.generation_id), (0, 1));
            assert_eq!(response.protocol_name.as_deref(), Some("range"));
            assert!(response.member_id.starts_with("sample-"));
            assert_eq!((&response.leader, response.members.len()), (&response.member_id, 1));
            assert_eq!(response.members[0].metadata.as_ref(), b"m");
        }
        "JoinGroup" => {
            let response = body::<JoinGroupRequest>(v, id, response);
            assert_eq!((response.error_code, response.generation_id), (MEMBER_ID_REQUIRED, -1));
            assert!(response.member_id.starts_with("sample-"));
            assert_eq!(response.protocol_name.as_deref(), if v < 7 { Some("") } else { None });
        }
        "Heartbeat" => assert_eq!(body::<HeartbeatRequest>(v, id, response).error_code, UNKNOWN_MEMBER_ID),
        "LeaveGroup" => {
            let response = body::<LeaveGroupRequest>(v, id, response);
            let error = if v < 3 { response.error_code } else { response.members[0].error_code };
            assert_eq!((error, response.error_code == 0), (UNKNOWN_MEMBER_ID, v >= 3));
        }
        "SyncGroup" => assert_eq!(body::<SyncGroupRequest>(v, id, response).error_code, UNKNOWN_MEMBER_ID),
        "DescribeGroups" => {
            let response = body::<DescribeGroupsRequest>(v, id, response);
            let group = &response.groups[0];
            assert_eq!((group.group_id.as_str(), group.group_state.as_str()), (name, "Dead"));
            assert_eq!(group.error_code, if v < 6 { 0 } else { GROUP_ID_NOT_FOUND });
            assert_eq!(group.error_message.is_some(), v >= 6);
            assert_eq!(group.authorized_operations > 0, (3..6).contains(&v));
        }
        "ListGroups" => assert_eq!(body::<ListGroupsRequest>(v, id, response).error_code, 0),
        "DeleteGroups" => {
            let response = body::<DeleteGroups>(v, id, response);
            assert_eq!(response.results[0].message.is_some(), v >= 3);
            assert_eq!(
                (&*response.results[0].group, response.results[0].error.code()),
                (name, GROUP_ID_NOT_FOUND)
            );
        }
        "OffsetDelete" => {
            assert_eq!(body::<OffsetDeleteRequest>(v, id, response).error_code, GROUP_ID_NOT_FOUND)
        }
        "ConsumerGroupHeartbeat" => {
            let response = body::<ConsumerGroupHeartbeatRequest>(v, id, response);
            assert_eq!(response.error_code, 0, "{response:?}");
            assert!(response.member_epoch > 0 && response.heartbeat_interval_ms > 0);
            let member = response.member_id.unwrap();
            assert_eq!(member.as_str() == "named-by-itself", v >= 1);
            assert!(member.len() >= 15);
        }
        "ConsumerGroupDescribe" => {
            let response = body::<ConsumerGroupDescribeRequest>(v, id, response);
            let group = &response.groups[0];
            assert_eq!((group.group_id.as_str(), group.error_code), (name, GROUP_ID_NOT_FOUND));
            assert!(group.error_message.is_some());
        }
        "StreamsGroupHeartbeat" => {
            let response = body::<StreamsGroupHeartbeat>(v, id, response);
            assert!(
                response.error.is_none() && response.epoch > 0 && response.active.is_some(),
                "{response:?}"
            );
        }
        "StreamsGroupDescribe" => {
            let group = &body::<StreamsGroupDescribe>(v, id, response).groups[0];
            assert_eq!((&*group.group, group.error.code()), (name, GROUP_ID_NOT_FOUND));
        }
        other => panic!("api {other} is not about groups"),
    }
}

fn check_fetch(v: i16, response: &<FetchRequest as Request>::Response, subject: &Subject) {
    let topic = &response.responses[0];
    if v >= 13 {
        assert_eq!(topic.topic_id, subject.topic.id);
    } else {
        assert_eq!(topic.topic.as_str(), subject.topic.name);
    }
    let partition = &topic.partitions[0];
    assert_eq!((response.error_code, partition.error_code), (0, 0));
    assert_eq!((partition.high_watermark, partition.last_stable_offset), (3, 3));
    assert_eq!(partition.log_start_offset, if v >= 5 { 0 } else { -1 });
    assert_eq!(values_of(partition.records.as_ref()), ["a", "b", "c"]);
}

fn check_metadata(v: i16, response: &<MetadataRequest as Request>::Response, subject: &Subject) {
    assert_eq!((response.brokers.len(), response.brokers[0].node_id.0), (1, 0));
    assert!(response.brokers[0].port > 0);
    assert_eq!(response.cluster_id.is_some(), v >= 2);
    let topic = &response.topics[0];
    assert_eq!((topic.name.as_ref().unwrap().as_str(), topic.error_code), (subject.topic.name.as_str(), 0));
    assert_eq!(topic.topic_id == subject.topic.id, v >= 10);
    assert_eq!(topic.topic_authorized_operations > 0, v >= 8);
    assert_eq!(response.cluster_authorized_operations > 0, (8..=10).contains(&v));
    let partition = &topic.partitions[0];
    assert_eq!((partition.error_code, partition.leader_id.0), (0, 0));
    assert_eq!(partition.leader_epoch, if v >= 7 { 0 } else { -1 });
    assert_eq!((partition.replica_nodes.len(), partition.isr_nodes.len()), (1, 1));
}

fn check_configs(v: i16, response: &<DescribeConfigsRequest as Request>::Response, subject: &Subject) {
    let topic = &response.results[0];
    assert_eq!((topic.error_code, topic.resource_name.as_str()), (0, subject.topic.name.as_str()));
    let segment = topic.configs.iter().find(|it| it.name.as_str() == "segment.bytes").unwrap();
    assert_eq!(segment.value.as_deref(), Some("1073741824"));
    assert_eq!(segment.config_type, if v >= 3 { 3 } else { 0 });
    assert_eq!(segment.documentation.as_ref().is_some_and(|words| words.len() > 10), v >= 3);
    assert!(!segment.synonyms.is_empty());
    let broker = &response.results[1];
    assert_eq!((broker.error_code, broker.configs.len()), (0, 1));
    assert_eq!(broker.configs[0].name.as_str(), "num.partitions");
}

//! Metadata: topics by name and id, all or none, automatic creation.

use harness::client::{connect, named};
use ketcd::client::messages::MetadataRequest;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::metadata_response::MetadataResponseTopic;
use ketcd::client::{BrokerConn, encode_frame};
use uuid::Uuid;

use crate::broker::fixture::{OwnBroker, fresh_name, peer, shared, topic, topic_with};
use crate::broker::replicas::{ThreeBrokers, create, ids};
use crate::broker::wire;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const REPLICA_NOT_AVAILABLE: i16 = 9;
const INVALID_TOPIC_EXCEPTION: i16 = 17;
const INVALID_REQUEST: i16 = 42;
const UNKNOWN_TOPIC_ID: i16 = 100;
const OPERATIONS_OMITTED: i32 = i32::MIN;

fn by_name(names: &[&str]) -> MetadataRequest {
    let topics = names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(named(name))));
    MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false)
}

async fn ask(peer: &mut BrokerConn, request: &MetadataRequest, version: i16) -> Vec<MetadataResponseTopic> {
    peer.call_at(request, version).await.unwrap().topics
}

fn names(topics: &[MetadataResponseTopic]) -> Vec<&str> {
    topics.iter().map(|topic| topic.name.as_ref().unwrap().as_str()).collect()
}

#[tokio::test]
async fn null_returns_all_topics_and_empty_list_returns_none() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "all").await;
    for version in 1..=13 {
        let all = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(version >= 4);
        let all = if version < 4 { all.with_allow_auto_topic_creation(true) } else { all };
        assert!(names(&ask(&mut peer, &all, version).await).contains(&topic.name.as_str()), "v{version}");
        let none = all.with_topics(Some(vec![]));
        assert_eq!(ask(&mut peer, &none, version).await, [], "v{version}");
    }
    let old = MetadataRequest::default().with_topics(Some(vec![])).with_allow_auto_topic_creation(true);
    assert!(names(&ask(&mut peer, &old, 0).await).contains(&topic.name.as_str()), "v0 has no null");
}

#[tokio::test]
async fn topics_are_returned_by_name_with_partitions() {
    let mut peer = peer().await;
    let topic = topic_with(&mut peer, "named", 3, &[]).await;
    let response = peer.call_at(&by_name(&[&topic.name]), 12).await.unwrap();
    assert_eq!((response.brokers.len(), response.controller_id.0), (1, 0));
    assert_eq!(format!("{}:{}", response.brokers[0].host.as_str(), response.brokers[0].port), shared());
    let described = &response.topics[0];
    assert_eq!((described.error_code, described.topic_id, described.is_internal), (0, topic.id, false));
    let partitions: Vec<_> = described
        .partitions
        .iter()
        .map(|it| {
            (it.partition_index, it.error_code, it.leader_id.0, it.leader_epoch, it.offline_replicas.len())
        })
        .collect();
    assert_eq!(partitions, [(0, 0, 0, 0, 0), (1, 0, 0, 0, 0), (2, 0, 0, 0, 0)]);
}

#[tokio::test]
async fn topics_are_returned_by_id() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "by-id").await;
    let ids = [topic.id, Uuid::from_u128(5)];
    // The Java client sends an empty name, other clients send null.
    for (version, name) in [(12, None), (12, Some(named(""))), (13, None), (13, Some(named("")))] {
        let asked = ids.map(|id| MetadataRequestTopic::default().with_topic_id(id).with_name(name.clone()));
        let request = MetadataRequest::default().with_topics(Some(asked.to_vec()));
        let topics = ask(&mut peer, &request, version).await;
        assert_eq!((topics[0].error_code, topics[0].topic_id), (0, topic.id));
        assert_eq!(topics[0].name.as_ref().unwrap().as_str(), topic.name);
        assert_eq!((topics[1].error_code, topics[1].topic_id), (UNKNOWN_TOPIC_ID, ids[1]));
        assert!(topics[1].name.is_none());
    }
    // If a request has both, the id takes precedence, as in Kafka.
    let both = MetadataRequestTopic::default().with_topic_id(topic.id).with_name(Some(named("another")));
    let neither = MetadataRequestTopic::default().with_name(None);
    let request = MetadataRequest::default().with_topics(Some(vec![both, neither]));
    let topics = ask(&mut peer, &request, 13).await;
    assert_eq!((topics[0].error_code, topics[0].topic_id), (0, topic.id));
    assert_eq!(topics[0].name.as_ref().unwrap().as_str(), topic.name);
    assert_eq!(topics[1].error_code, INVALID_REQUEST);
}

#[tokio::test]
async fn topic_id_is_refused_in_versions_without_lookup_by_id() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "by-id").await;
    for (version, name) in [(10, Some(named(""))), (10, None), (11, Some(named(""))), (11, None)] {
        let asked = MetadataRequestTopic::default().with_topic_id(topic.id).with_name(name);
        let request = MetadataRequest::default().with_topics(Some(vec![asked]));
        let topics = ask(&mut peer, &request, version).await;
        assert_eq!(topics[0].error_code, INVALID_REQUEST, "v{version}");
    }
}

#[tokio::test]
async fn authorized_operations_are_returned_on_request() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "operations").await;
    for version in 8..=13 {
        let request = by_name(&[&topic.name]);
        let response = peer.call_at(&request, version).await.unwrap();
        assert_eq!(response.topics[0].topic_authorized_operations, OPERATIONS_OMITTED, "v{version}");
        let request = request.with_include_topic_authorized_operations(true);
        let request = request.with_include_cluster_authorized_operations(version <= 10);
        let response = peer.call_at(&request, version).await.unwrap();
        // READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS
        assert_eq!(response.topics[0].topic_authorized_operations, 0b1101_1111_1000, "v{version}");
        if version <= 10 {
            assert_eq!(response.cluster_authorized_operations, 0b1_1111_1010_0000);
        }
    }
}

#[tokio::test]
async fn missing_topic_is_created_if_client_and_broker_allow_it() {
    let mut peer = peer().await;
    let name = fresh_name("auto");
    assert_eq!(ask(&mut peer, &by_name(&[&name]), 9).await[0].error_code, UNKNOWN_TOPIC_OR_PARTITION);
    let creating = by_name(&[&name]).with_allow_auto_topic_creation(true);
    let mut created = None;
    for _ in 0..10 {
        let topic = ask(&mut peer, &creating, 12).await.remove(0);
        if topic.error_code == 0 {
            created = Some(topic);
            break;
        }
        assert_eq!(topic.error_code, 5, "LEADER_NOT_AVAILABLE until it exists");
    }
    let created = created.expect("it was created");
    assert_eq!((created.partitions.len(), created.topic_id.is_nil()), (1, false));
    let old = fresh_name("auto-old");
    let request = by_name(&[&old]).with_allow_auto_topic_creation(true);
    assert!([0, 5].contains(&ask(&mut peer, &request, 0).await[0].error_code), "before v4 all may create");
}

#[tokio::test]
async fn missing_topic_is_not_created_if_broker_forbids_it() {
    let data = harness::directory();
    let broker =
        OwnBroker::start(data.path(), &["dev.ephemeral=true", "auto.create.topics.enable=false"]).await;
    let mut peer = connect(&broker.address).await;
    for version in 0..=13 {
        let request = by_name(&["wanted"]).with_allow_auto_topic_creation(true);
        assert_eq!(ask(&mut peer, &request, version).await[0].error_code, UNKNOWN_TOPIC_OR_PARTITION);
    }
    let all = MetadataRequest::default().with_topics(None);
    assert_eq!(ask(&mut peer, &all, 12).await, []);
    broker.stop().await;
}

#[tokio::test]
async fn invalid_names_are_refused_and_not_created() {
    let mut peer = peer().await;
    let long = "x".repeat(250);
    for name in ["", ".", "..", "a/b", "../x", "a b", "a\0b", "ä", "a:b", &long] {
        for (version, create) in [(1, true), (9, true), (9, false), (13, true)] {
            let request = by_name(&[name]).with_allow_auto_topic_creation(create);
            let topic = ask(&mut peer, &request, version).await.remove(0);
            assert_eq!(topic.error_code, INVALID_TOPIC_EXCEPTION, "{name:?} v{version}");
            assert_eq!(topic.name.unwrap().as_str(), name);
        }
    }
}

#[tokio::test]
async fn name_of_kafkas_metadata_log_is_not_created() {
    let mut peer = peer().await;
    let request = by_name(&["__cluster_metadata"]).with_allow_auto_topic_creation(true);
    for _ in 0..2 {
        assert_eq!(ask(&mut peer, &request, 12).await[0].error_code, UNKNOWN_TOPIC_OR_PARTITION);
    }
}

#[tokio::test]
async fn duplicate_name_gets_a_response() {
    let mut peer = peer().await;
    let name = fresh_name("twice");
    let request = by_name(&[&name, &name]).with_allow_auto_topic_creation(true);
    for topic in ask(&mut peer, &request, 9).await {
        assert!([0, 5].contains(&topic.error_code), "{topic:?}");
    }
}

#[tokio::test]
async fn client_without_client_id_gets_a_response() {
    let frame = encode_frame(&by_name(&[]), 9, 3, "").unwrap();
    let mut socket = wire::open(shared()).await;
    assert_eq!(&wire::exchange(&mut socket, &frame).await.answer()[..4], [0, 0, 0, 3]);
    let null = wire::framed(&[0, 18, 0, 0, 0, 0, 0, 4, 0xff, 0xff]);
    assert_eq!(&wire::exchange(&mut socket, &null).await.answer()[..4], [0, 0, 0, 4]);
}

#[tokio::test]
async fn request_for_20_000_unknown_topics_creates_a_limited_number() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["auto.create.topics.enable=true"]).await;
    let mut peer = connect(&broker.address).await;
    let wanted: Vec<String> = (0..20_000).map(|number| format!("unknown-{number}")).collect();
    let wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
    let topics = ask(&mut peer, &by_name(&wanted).with_allow_auto_topic_creation(true), 12).await;
    let created = topics.iter().filter(|topic| topic.error_code == 0).count();
    assert_eq!((topics.len(), created), (20_000, 100));
    let others = topics.iter().filter(|topic| topic.error_code == UNKNOWN_TOPIC_OR_PARTITION).count();
    assert_eq!(others, 19_900);
    let all = ask(&mut peer, &MetadataRequest::default().with_topics(None), 12).await;
    assert_eq!(all.len(), 100);
    broker.stop().await;
}

#[tokio::test]
async fn only_version_0_leaves_out_an_offline_replica_and_reports_an_error() {
    let mut trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let (topic, _) = create(&mut peer, &[&[0, 1, 2]]).await;
    let request = by_name(&[&topic]).with_allow_auto_topic_creation(true);
    assert_eq!(ask(&mut peer, &request, 0).await[0].partitions[0].error_code, 0);

    trio.stop_one(2).await;
    for (version, code, replicas) in [(0, REPLICA_NOT_AVAILABLE, vec![0, 1]), (1, 0, vec![0, 1, 2])] {
        let partition = ask(&mut peer, &request, version).await.remove(0).partitions.remove(0);
        assert_eq!((partition.error_code, ids(&partition.replica_nodes)), (code, replicas), "v{version}");
    }
    trio.stop().await;
}

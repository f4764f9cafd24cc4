//! FindCoordinator, and the offsets topic that its first request creates.

use futures_util::future::join_all;
use harness::TIMEOUT;
use harness::client::{batch, connect, named, produce, produce_request, text};
use ketcd::client::BrokerConn;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{FindCoordinatorRequest, MetadataRequest};

use crate::broker::fixture::{OwnBroker, groups_are_served, groups_are_served_to, peer, topic};
use crate::broker::member::{commit, committed};

const INVALID_TOPIC_EXCEPTION: i16 = 17;
const INVALID_REQUEST: i16 = 42;
const TOPIC: &str = "__consumer_offsets";

fn batched(key_type: i8, keys: &[&str]) -> FindCoordinatorRequest {
    let keys = keys.iter().map(|key| text(key)).collect();
    FindCoordinatorRequest::default().with_key_type(key_type).with_coordinator_keys(keys)
}

#[tokio::test]
async fn concurrent_first_requests_create_the_topic_once() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["offsets.topic.num.partitions=5"]).await;
    let questions = (0..20).map(|client| {
        let address = broker.address.clone();
        async move {
            let mut peer = connect(&address).await;
            let group = format!("group-{client}");
            let response = peer.call_at(&batched(0, &[&group, "other"]), 4).await.unwrap();
            let named: Vec<_> = response.coordinators.iter().map(|one| one.key.as_str().to_owned()).collect();
            assert_eq!(named, [group.as_str(), "other"]);
            for one in &response.coordinators {
                assert_eq!((one.error_code, one.node_id.0), (0, 0), "{one:?}");
                assert_eq!(format!("{}:{}", one.host, one.port), address);
            }
            // The returned coordinator accepts requests at once.
            assert_eq!(committed(&mut peer, &group, "nothing", 0).await, -1);
        }
    });
    join_all(questions).await;
    let mut peer = connect(&broker.address).await;
    let asked = MetadataRequestTopic::default().with_name(Some(named(TOPIC)));
    let response =
        peer.call_at(&MetadataRequest::default().with_topics(Some(vec![asked])), 12).await.unwrap();
    let topic = &response.topics[0];
    assert_eq!((topic.error_code, topic.is_internal, topic.partitions.len()), (0, true, 5));
    broker.stop().await;
}

#[tokio::test]
async fn before_version_4_request_has_one_key() {
    let mut peer = peer().await;
    for version in 0..=3 {
        let request = FindCoordinatorRequest::default().with_key(text("group"));
        let response = peer.call_at(&request, version).await.unwrap();
        assert_eq!((response.error_code, response.node_id.0), (0, 0), "v{version}");
        assert!(response.port > 0);
    }
}

#[tokio::test]
async fn unsupported_coordinator_types_get_non_retriable_error_with_message() {
    let mut peer = peer().await;
    for (version, key_type, code) in [(5, 2, INVALID_REQUEST), (6, 9, INVALID_REQUEST)] {
        let response = peer.call_at(&batched(key_type, &["k"]), version).await.unwrap();
        assert_eq!(response.coordinators[0].error_code, code, "type {key_type} in v{version}");
    }
}

#[tokio::test]
async fn clients_cannot_produce_to_the_offsets_topic() {
    let mut clients = peer().await;
    groups_are_served_to(&mut clients).await;
    let refused = produce(&mut clients, TOPIC, 0, batch(&["x"])).await;
    assert_eq!(refused.error_code, INVALID_TOPIC_EXCEPTION);
    // Kafka accepts records from the client id `__admin_client`. They are not group records, and are skipped
    // when groups are loaded.
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["offsets.topic.num.partitions=1"]).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "kept").await.name;
    groups_are_served_to(&mut peer).await;
    assert_eq!(commit(&mut peer, "group", &topic, 0, 41).await, 0);
    let mut admin = BrokerConn::connect(&broker.address, "__admin_client", TIMEOUT).await.unwrap();
    let request = produce_request(TOPIC, 0, -1, Some(batch(&["x"])));
    let response = admin.call_at(&request, 9).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    drop((peer, admin));
    broker.stop().await;
    let broker = OwnBroker::start(data.path(), &[]).await;
    groups_are_served(&broker.address).await;
    let mut peer = connect(&broker.address).await;
    assert_eq!(committed(&mut peer, "group", &topic, 0).await, 41);
    broker.stop().await;
}

//! The responses to a client that has only some of the permissions that a request needs.

use harness::client::{
    batch, connect, fetch_partition, fetch_request, named, produce_request, produce_values, values_of,
};
use ketcd::broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd::client::BrokerConn;
use ketcd::client::messages::delete_topics_request::DeleteTopicState;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{DeleteTopicsRequest, DescribeClusterRequest, FetchRequest, MetadataRequest};
use ketcd::types::ids::encode_uuid;
use uuid::Uuid;

use crate::broker::fixture::{LONG_MS, OwnBroker, create_topic, topic};
use crate::broker::security::SecureBroker;
use crate::broker::waiting_fetch::WaitingFetch;

/// The user of the listener PLAINTEXT.
const USER: &str = "ANONYMOUS";
const OPEN_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found=true";

const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;

const READ: i8 = 3;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const DESCRIBE: i8 = 8;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const UNKNOWN_TOPIC_ID: i16 = 100;
const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Returns the error code and the topic's name in the response.
async fn delete(peer: &mut BrokerConn, topic: DeleteTopicState) -> (i16, Option<String>) {
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(LONG_MS);
    let result = peer.call(&request).await.unwrap().responses.remove(0);
    (result.error_code, result.name.map(|name| name.to_string()))
}

async fn delete_by_name(peer: &mut BrokerConn, name: &str) -> i16 {
    delete(peer, DeleteTopicState::default().with_name(Some(named(name)))).await.0
}

async fn delete_by_id(peer: &mut BrokerConn, id: Uuid) -> (i16, Option<String>) {
    delete(peer, DeleteTopicState::default().with_name(None).with_topic_id(id)).await
}

/// A fetch of partition 0 of each topic. The version of the request decides between names and ids.
fn fetch_of(topics: [(&str, Uuid); 2]) -> FetchRequest {
    let topics = topics.map(|(name, id)| {
        fetch_request(name, vec![fetch_partition(0, 0)]).topics.remove(0).with_topic_id(id)
    });
    fetch_request("", vec![]).with_topics(topics.into())
}

#[tokio::test]
async fn acl_that_denies_describe_protects_a_topic_from_every_deletion() {
    let secured = SecureBroker::start(&[]).await;
    let hidden = topic(&mut secured.admin().await, "hidden").await;
    secured.allow(USER, DELETE, TOPIC, &hidden.name).await;
    secured.deny(USER, DESCRIBE, TOPIC, &hidden.name).await;
    let mut peer = connect(&secured.address("PLAINTEXT")).await;
    assert_eq!(delete_by_name(&mut peer, &hidden.name).await, TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(delete_by_id(&mut peer, hidden.id).await, (TOPIC_AUTHORIZATION_FAILED, None));

    secured.allow(USER, DELETE, CLUSTER, "kafka-cluster").await;
    assert_eq!(delete_by_name(&mut peer, &hidden.name).await, TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(delete_by_id(&mut peer, hidden.id).await, (TOPIC_AUTHORIZATION_FAILED, None));
    secured.broker.stop().await;
}

#[tokio::test]
async fn client_that_may_delete_on_the_cluster_needs_no_acl_on_the_topic() {
    let secured = SecureBroker::start(&[]).await;
    let topic = topic(&mut secured.admin().await, "any").await;
    secured.allow(USER, DELETE, CLUSTER, "kafka-cluster").await;

    let mut peer = connect(&secured.address("PLAINTEXT")).await;
    assert_eq!(delete_by_name(&mut peer, &topic.name).await, 0);
    secured.broker.stop().await;
}

#[tokio::test]
async fn deletion_tells_only_a_client_that_may_describe_a_topic_that_it_is_missing() {
    let secured = SecureBroker::start(&[]).await;
    let mut peer = connect(&secured.address("PLAINTEXT")).await;
    assert_eq!(delete_by_name(&mut peer, "missing").await, TOPIC_AUTHORIZATION_FAILED);

    secured.allow(USER, DESCRIBE, TOPIC, "missing").await;
    assert_eq!(delete_by_name(&mut peer, "missing").await, UNKNOWN_TOPIC_OR_PARTITION);
    secured.broker.stop().await;
}

#[tokio::test]
async fn deletion_by_id_needs_delete_and_its_refusal_names_only_a_topic_that_the_client_may_describe() {
    let secured = SecureBroker::start(&[]).await;
    let topic = topic(&mut secured.admin().await, "by-id").await;
    let mut peer = connect(&secured.address("PLAINTEXT")).await;
    assert_eq!(delete_by_id(&mut peer, topic.id).await, (TOPIC_AUTHORIZATION_FAILED, None));

    secured.allow(USER, DESCRIBE, TOPIC, &topic.name).await;
    let name = Some(topic.name.clone());
    assert_eq!(delete_by_id(&mut peer, topic.id).await, (TOPIC_AUTHORIZATION_FAILED, name.clone()));
    assert_eq!(delete_by_name(&mut peer, &topic.name).await, TOPIC_AUTHORIZATION_FAILED);

    secured.allow(USER, DELETE, TOPIC, &topic.name).await;
    assert_eq!(delete_by_id(&mut peer, topic.id).await, (0, name));
    secured.broker.stop().await;
}

#[tokio::test]
async fn authorized_operations_are_told_only_to_a_client_that_may_describe_the_resource() {
    let secured = SecureBroker::start(&[]).await;
    secured.allow(USER, CREATE, CLUSTER, "kafka-cluster").await;
    secured.allow(USER, CREATE, TOPIC, "hidden").await;
    let mut peer = connect(&secured.address("PLAINTEXT")).await;
    let cluster = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let metadata = MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(named("hidden")))]))
        .with_include_topic_authorized_operations(true)
        .with_include_cluster_authorized_operations(true);

    let response = peer.call_at(&metadata, 10).await.unwrap();
    assert_eq!(response.topics[0].topic_authorized_operations, OPERATIONS_OMITTED);
    assert_eq!(response.cluster_authorized_operations, 0);
    assert_eq!(peer.call(&cluster).await.unwrap().cluster_authorized_operations, 0);

    secured.allow(USER, DESCRIBE, CLUSTER, "kafka-cluster").await;
    let allowed = (1 << CREATE) | (1 << DESCRIBE);
    assert_eq!(peer.call_at(&metadata, 10).await.unwrap().cluster_authorized_operations, allowed);
    assert_eq!(peer.call(&cluster).await.unwrap().cluster_authorized_operations, allowed);
    secured.broker.stop().await;
}

#[tokio::test]
async fn produce_to_the_topic_id_zero_is_unknown_also_to_a_client_without_permissions() {
    let secured = SecureBroker::start(&[]).await;
    let mut peer = connect(&secured.address("PLAINTEXT")).await;

    let response = peer.call_at(&produce_request("", 0, -1, Some(batch(&["a"]))), 13).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, UNKNOWN_TOPIC_ID);
    secured.broker.stop().await;
}

#[tokio::test]
async fn fetch_with_a_denied_topic_waits_for_the_records_of_the_other() {
    let secured = SecureBroker::start(&[OPEN_WITHOUT_ACLS]).await;
    let mut admin = secured.admin().await;
    let denied = topic(&mut admin, "denied").await;
    secured.deny(USER, READ, TOPIC, &denied.name).await;

    for version in [12, 13] {
        let open = topic(&mut admin, "open").await;
        let request = fetch_of([(&denied.name, denied.id), (&open.name, open.id)]);
        let waiting = WaitingFetch::start_at(&secured.address("PLAINTEXT"), request, version).await;
        produce_values(&mut admin, &open.name, 0, &["late"]).await;

        let topics = waiting.response().await.responses;
        assert_eq!(topics[0].partitions[0].error_code, TOPIC_AUTHORIZATION_FAILED, "v{version}");
        assert_eq!(values_of(topics[1].partitions[0].records.as_ref()), ["late"], "v{version}");
    }
    secured.broker.stop().await;
}

/// The fetch has the permissions of the time at which it began, which know no topic with that id.
#[tokio::test]
async fn waiting_fetch_does_not_read_a_topic_that_appears_under_its_unknown_id() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let lost = topic(&mut peer, "lost").await;
    produce_values(&mut peer, &lost.name, 0, &["secret"]).await;
    broker.stop().await;
    std::fs::remove_file(data.path().join("metadata.redb")).unwrap();

    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let keys = ["etcd.accept.rollback=true", authorizer, OPEN_WITHOUT_ACLS];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let mut peer = connect(&broker.address).await;
    let open = topic(&mut peer, "open").await;
    let waiting = WaitingFetch::start_at(&broker.address, fetch_of([("", lost.id), ("", open.id)]), 13).await;

    let adopted = create_topic(&mut peer, &lost.name, -1, &[(TOPIC_ID_CONFIG, &encode_uuid(lost.id))]).await;
    assert_eq!(adopted.error_code, 0, "{adopted:?}");
    produce_values(&mut peer, &open.name, 0, &["late"]).await;

    assert_eq!(waiting.response().await.responses[0].partitions[0].error_code, UNKNOWN_TOPIC_ID);
    broker.stop().await;
}

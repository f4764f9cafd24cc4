//! `max.broker.partitions`, when many topics or partitions are created at once.

use std::time::Duration;

use futures_util::future::join_all;
use harness::client::{assigned_topic, code, connect, named, new_topic};
use harness::eventually;
use ketcd::broker::admin::topics::TopicSpec;
use ketcd::client::messages::create_partitions_request::CreatePartitionsTopic;
use ketcd::client::messages::create_topics_request::CreatableTopic;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{CreatePartitionsRequest, CreateTopicsRequest, MetadataRequest};
use ketcd::protocol::error::ErrorCode;
use tempfile::TempDir;

use crate::broker::fixture::{LONG_MS, OwnBroker, groups_are_served};
use crate::metadata_broker::proxy::{Fault, Proxy};

const LIMIT: &str = "max.broker.partitions=20";

async fn start() -> (TempDir, OwnBroker) {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[LIMIT]).await;
    (data, broker)
}

fn topics(count: usize, partitions: i32) -> CreateTopicsRequest {
    request((0..count).map(|number| new_topic(&format!("topic-{number}"), partitions, 1, &[])))
}

fn request(topics: impl IntoIterator<Item = CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest::default().with_topics(topics.into_iter().collect()).with_timeout_ms(LONG_MS)
}

async fn create(broker: &OwnBroker, request: CreateTopicsRequest) -> Vec<ErrorCode> {
    let response = connect(&broker.address).await.call(&request).await.unwrap();
    response.topics.iter().map(|topic| code(topic.error_code)).collect()
}

/// Raises the first `topics` topics to `count` partitions each.
async fn extend(broker: &OwnBroker, topics: usize, count: i32, validate_only: bool) -> Vec<ErrorCode> {
    let topic = CreatePartitionsTopic::default().with_count(count).with_assignments(None);
    let topics = (0..topics).map(|number| topic.clone().with_name(named(&format!("topic-{number}"))));
    let request = CreatePartitionsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(LONG_MS)
        .with_validate_only(validate_only);

    let response = connect(&broker.address).await.call(&request).await.unwrap();
    response.results.iter().map(|topic| code(topic.error_code)).collect()
}

fn partitions(broker: &OwnBroker) -> usize {
    broker.node().broker().image().partitions().count()
}

fn has_topic(broker: &OwnBroker, name: &str) -> bool {
    broker.node().broker().image().topic(name).is_some()
}

#[track_caller]
fn assert_accepted(codes: &[ErrorCode], accepted: usize, refusal: ErrorCode) {
    let count = |wanted| codes.iter().filter(|code| **code == wanted).count();
    assert_eq!((count(ErrorCode::None), count(refusal)), (accepted, codes.len() - accepted), "{codes:?}");
}

#[tokio::test]
async fn topics_of_one_request_fill_the_limit_exactly() {
    let (_data, broker) = start().await;

    assert_accepted(&create(&broker, topics(2_000, 2)).await, 10, ErrorCode::PolicyViolation);
    assert_eq!(partitions(&broker), 20);
    broker.stop().await;
}

#[tokio::test]
async fn manual_assignments_of_many_connections_share_the_limit() {
    let (_data, broker) = start().await;
    let assigned = |number| request([assigned_topic(&format!("topic-{number}"), &[&[0], &[0]])]);

    let codes = join_all((0..50).map(|number| create(&broker, assigned(number)))).await;
    assert_accepted(&codes.concat(), 10, ErrorCode::PolicyViolation);
    broker.stop().await;
}

#[tokio::test]
async fn clients_that_create_or_extend_the_same_topic_are_not_refused_for_the_limit() {
    let (_data, broker) = start().await;

    let codes = join_all((0..30).map(|_| create(&broker, topics(1, 11)))).await;
    assert_accepted(&codes.concat(), 1, ErrorCode::TopicAlreadyExists);

    let codes = join_all((0..30).map(|_| extend(&broker, 1, 20, false))).await;
    assert_accepted(&codes.concat(), 1, ErrorCode::InvalidPartitions);
    broker.stop().await;
}

#[tokio::test]
async fn extensions_of_one_request_share_the_limit() {
    let (_data, broker) = start().await;
    create(&broker, topics(10, 1)).await;

    assert_accepted(&extend(&broker, 10, 3, true).await, 5, ErrorCode::PolicyViolation);
    assert_accepted(&extend(&broker, 10, 3, false).await, 5, ErrorCode::PolicyViolation);
    assert_eq!(partitions(&broker), 20);
    broker.stop().await;
}

#[tokio::test]
async fn validation_counts_the_topics_of_its_request_and_takes_no_room() {
    let (_data, broker) = start().await;

    let codes = create(&broker, topics(10, 6).with_validate_only(true)).await;
    assert_accepted(&codes, 3, ErrorCode::PolicyViolation);
    assert_eq!(create(&broker, topics(1, 20)).await, [ErrorCode::None]);
    broker.stop().await;
}

#[tokio::test]
async fn topics_that_a_metadata_request_creates_share_the_limit() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[LIMIT, "auto.create.topics.enable=true"]).await;
    let asked = |number| MetadataRequestTopic::default().with_name(Some(named(&format!("topic-{number}"))));
    let request = MetadataRequest::default().with_topics(Some((0..50).map(asked).collect()));

    connect(&broker.address).await.call(&request.with_allow_auto_topic_creation(true)).await.unwrap();
    assert_eq!(partitions(&broker), 20);
    broker.stop().await;
}

#[tokio::test]
async fn groups_start_on_a_broker_that_has_reached_the_limit() {
    let (_data, broker) = start().await;
    assert_eq!(create(&broker, topics(1, 20)).await, [ErrorCode::None]);

    groups_are_served(&broker.address).await;
    broker.stop().await;
}

/// Broker 1 reaches the embedded etcd of broker 0 through a proxy.
struct BehindProxy {
    _data: [TempDir; 2],
    direct: OwnBroker,
    proxied: OwnBroker,
    proxy: Proxy,
}

impl BehindProxy {
    async fn start() -> Self {
        let (first_data, direct) = start().await;
        let proxy = Proxy::to(direct.etcd().rsplit(':').next().unwrap().parse().unwrap()).await;
        let data = harness::directory();
        let endpoints = format!("etcd.endpoints={}", proxy.endpoint());
        let keys = [LIMIT, "node.id=1", "etcd.request.timeout=10s", &endpoints];
        let proxied = OwnBroker::start(data.path(), &keys).await;
        Self { _data: [first_data, data], direct, proxied, proxy }
    }

    /// Creates a topic on broker 1, which waits no longer than it must.
    async fn create(&self, name: &str, partitions: usize) -> Result<(), ErrorCode> {
        let assignment = vec![vec![self.proxied.node().broker().cx.id()]; partitions];
        let spec = TopicSpec { name: name.to_owned(), assignment: Some(assignment), ..TopicSpec::default() };
        let created = self.proxied.node().broker().admin.create_topic(spec, false, Duration::ZERO).await;
        created.map(drop).map_err(|error| error.code)
    }

    /// Waits until the last five partitions fit, which shows that no room has leaked, and stops the brokers.
    async fn fill_and_stop(self) {
        eventually("the remaining room is usable", async || {
            let _ = self.create("last", 5).await;
            has_topic(&self.proxied, "last")
        })
        .await;
        assert_eq!(partitions(&self.proxied), 20);

        self.proxied.stop().await;
        self.direct.stop().await;
    }
}

#[tokio::test]
async fn creation_whose_caller_has_gone_counts_until_it_is_in_the_image() {
    let pair = BehindProxy::start().await;
    pair.proxy.set_responses(Fault::StreamStopsAt("abandoned"));
    let is_written = eventually("etcd has the topic", async || has_topic(&pair.direct, "abandoned"));
    tokio::select! {
        _ = pair.create("abandoned", 15) => panic!("the broker cannot have seen the topic"),
        () = is_written => {}
    }

    assert_eq!(pair.create("too-many", 6).await, Err(ErrorCode::PolicyViolation));
    pair.proxy.heal();
    pair.fill_and_stop().await;
}

#[tokio::test]
async fn creation_that_has_timed_out_counts_until_it_is_in_the_image() {
    let pair = BehindProxy::start().await;
    pair.proxy.set_responses(Fault::StreamStopsAt("unseen"));
    assert_eq!(pair.create("unseen", 15).await, Err(ErrorCode::RequestTimedOut));

    assert_eq!(pair.create("too-many", 6).await, Err(ErrorCode::PolicyViolation));
    pair.proxy.heal();
    pair.fill_and_stop().await;
}

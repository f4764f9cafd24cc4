//! Client quotas on a broker whose clients may use the bytes, time and connections of one second at once.

use std::time::{Duration, Instant};

use harness::client::{batch, fetch_partition, fetch_request, named, produce_request, text};
use harness::{TIMEOUT, eventually};
use ketcd::client::BrokerConn;
use ketcd::client::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ketcd::client::messages::create_topics_request::CreatableTopic;
use ketcd::client::messages::describe_client_quotas_request::ComponentData;
use ketcd::client::messages::{
    AlterClientQuotasRequest, CreateTopicsRequest, DescribeClientQuotasRequest, MetadataRequest,
};

use crate::broker::fixture::{LONG_MS, OwnBroker, peer, topic};
use crate::broker::{share, wire};

const WINDOWS: [&str; 4] = [
    "quota.window.num=1",
    "quota.window.size.seconds=1",
    "controller.quota.window.num=1",
    // What a client has used is forgotten after this time.
    "controller.quota.window.size.seconds=600",
];
const THROTTLING_QUOTA_EXCEEDED: i16 = 89;
const UNSUPPORTED_VERSION: i16 = 35;
const INVALID_REQUEST: i16 = 42;

async fn connect(broker: &OwnBroker, client_id: &str) -> BrokerConn {
    BrokerConn::connect(&broker.address, client_id, TIMEOUT).await.unwrap()
}

/// Sets a quota, and returns the error code. Without a name, it is the default of the entity type.
async fn set(peer: &mut BrokerConn, entity: (&str, Option<&str>), key: &str, value: f64) -> i16 {
    let part = EntityData::default().with_entity_type(text(entity.0)).with_entity_name(entity.1.map(text));
    let change = OpData::default().with_key(text(key)).with_value(value);
    let entry = EntryData::default().with_entity(vec![part]).with_ops(vec![change]);
    let response = peer.call(&AlterClientQuotasRequest::default().with_entries(vec![entry])).await.unwrap();
    response.entries[0].error_code
}

#[tokio::test]
async fn client_above_its_quota_of_bytes_is_told_and_waits() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let mut admin = connect(&broker, "admin").await;
    let topic = topic(&mut admin, "quotas").await.name;
    let value = "x".repeat(3_000);
    for (client_id, entity) in [("greedy", Some("greedy")), ("other", None)] {
        for key in ["producer_byte_rate", "consumer_byte_rate"] {
            assert_eq!(set(&mut admin, ("client-id", entity), key, 2_000.0).await, 0);
        }
        let mut peer = connect(&broker, client_id).await;
        let request = produce_request(&topic, 0, -1, Some(batch(&[&value])));
        let begun = Instant::now();
        let throttled = peer.call_at(&request, 12).await.unwrap().throttle_time_ms;
        assert!((400..=1_000).contains(&throttled), "{throttled}");
        peer.call(&MetadataRequest::default()).await.unwrap();
        let pause = Duration::from_millis(u64::try_from(throttled).unwrap());
        assert!(begun.elapsed() > pause * 9 / 10, "{:?} of {pause:?}", begun.elapsed());

        let fetch = fetch_request(&topic, vec![fetch_partition(0, 0)]);
        let fetched = peer.call_at(&fetch, 12).await.unwrap();
        assert!(fetched.throttle_time_ms >= 400, "{}", fetched.throttle_time_ms);
    }
    broker.stop().await;
}

#[tokio::test]
async fn records_of_a_share_group_count_against_the_quota_of_consumers() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let (mut admin, name) = share::queue(&broker.address, &[&"x".repeat(3_000)]).await;
    assert_eq!(set(&mut admin, ("client-id", None), "consumer_byte_rate", 2_000.0).await, 0);
    let fetched = share::member(&broker.address, &name, "m").await.fetch_loaded(|_| ()).await;
    assert!(fetched.throttle_time_ms >= 400, "{fetched:?}");
    broker.stop().await;
}

#[tokio::test]
async fn fetches_count_against_the_quota_of_thread_time() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let mut admin = connect(&broker, "admin").await;
    let topic = topic(&mut admin, "quotas").await.name;
    // A microsecond per second.
    assert_eq!(set(&mut admin, ("client-id", Some("reader")), "request_percentage", 0.0001).await, 0);
    let mut peer = connect(&broker, "reader").await;
    let fetch = fetch_request(&topic, vec![fetch_partition(0, 0)]);
    let fetched = peer.call_at(&fetch, 12).await.unwrap();
    assert!(fetched.throttle_time_ms > 0, "{}", fetched.throttle_time_ms);
    broker.stop().await;
}

#[tokio::test]
async fn topics_above_the_quota_for_changes_are_refused() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let mut peer = connect(&broker, "admin").await;
    assert_eq!(set(&mut peer, ("user", Some("ANONYMOUS")), "controller_mutation_rate", 0.001).await, 0);
    let create = async |peer: &mut BrokerConn, name: &str, version| {
        let topic = CreatableTopic::default().with_name(named(name)).with_num_partitions(3);
        let request = CreateTopicsRequest::default().with_timeout_ms(LONG_MS);
        let request = request.with_topics(vec![topic.with_replication_factor(1)]);
        let response = peer.call_at(&request, version).await.unwrap();
        (response.topics[0].error_code, response.throttle_time_ms > 0)
    };
    assert_eq!(create(&mut peer, "first", 7).await, (0, false));
    assert_eq!(create(&mut peer, "second", 7).await, (THROTTLING_QUOTA_EXCEEDED, true));
    // The first connection pauses now.
    let mut peer = connect(&broker, "admin").await;
    assert_eq!(create(&mut peer, "second", 5).await, (0, true), "an old client only waits");
    broker.stop().await;
}

#[tokio::test]
async fn new_connections_above_the_quota_of_their_address_are_closed() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let mut peer = connect(&broker, "admin").await;
    assert_eq!(set(&mut peer, ("ip", None), "connection_creation_rate", 1.0).await, 0);
    eventually("a new connection is closed", async || {
        let mut socket = wire::open(&broker.address).await;
        wire::exchange(&mut socket, &wire::request(18, 0, 1, &[])).await == wire::Outcome::Closed
    })
    .await;
    assert!(peer.call(&MetadataRequest::default()).await.is_ok(), "open connections stay");
    broker.stop().await;
}

#[tokio::test]
async fn client_id_is_before_the_user_of_an_entity() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let mut peer = connect(&broker, "admin").await;
    let part =
        |kind: &str| EntityData::default().with_entity_type(text(kind)).with_entity_name(Some(text("a")));
    let change = OpData::default().with_key(text("producer_byte_rate")).with_value(5.0);
    let entry =
        EntryData::default().with_entity(vec![part("user"), part("client-id")]).with_ops(vec![change]);
    let altered = peer.call(&AlterClientQuotasRequest::default().with_entries(vec![entry])).await.unwrap();
    let altered = altered.entries[0].entity.iter().map(|part| part.entity_type.to_string());
    assert_eq!(altered.collect::<Vec<_>>(), ["client-id", "user"]);
    let described = peer.call(&DescribeClientQuotasRequest::default()).await.unwrap().entries.unwrap();
    let described = described[0].entity.iter().map(|part| part.entity_type.to_string());
    assert_eq!(described.collect::<Vec<_>>(), ["client-id", "user"]);
    broker.stop().await;
}

#[tokio::test]
async fn invalid_quotas_are_refused() {
    let folder = harness::directory();
    let broker = OwnBroker::start(folder.path(), &WINDOWS).await;
    let mut peer = connect(&broker, "admin").await;
    for (entity, key, value) in [
        (("user", Some("a")), "connection_creation_rate", 1.0),
        (("ip", Some("10.0.0.1")), "producer_byte_rate", 1.0),
        (("ip", Some("not an address")), "connection_creation_rate", 1.0),
        (("group", Some("a")), "producer_byte_rate", 1.0),
        (("user", Some("")), "producer_byte_rate", 1.0),
        (("user", Some("a")), "retention.ms", 1.0),
        (("user", Some("a")), "producer_byte_rate", 0.0),
        (("user", Some("a")), "producer_byte_rate", 1.5),
        (("user", Some("a")), "producer_byte_rate", f64::NAN),
    ] {
        assert_eq!(set(&mut peer, entity, key, value).await, INVALID_REQUEST, "{entity:?} {key}={value}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn filters_that_no_entity_can_match_are_refused() {
    const ANY_NAME: i8 = 2;
    let mut peer = peer().await;

    for (kinds, code) in [
        (["user", "client-id"], 0),
        (["user", "group"], UNSUPPORTED_VERSION),
        (["user", ""], INVALID_REQUEST),
        (["user", "user"], INVALID_REQUEST),
        (["ip", "user"], INVALID_REQUEST),
        (["client-id", "ip"], INVALID_REQUEST),
    ] {
        let any = ComponentData::default().with_match_type(ANY_NAME).with_match(None);
        let components = kinds.map(|kind| any.clone().with_entity_type(text(kind)));
        let request = DescribeClientQuotasRequest::default().with_components(components.into());
        assert_eq!(peer.call(&request).await.unwrap().error_code, code, "{kinds:?}");
    }
}

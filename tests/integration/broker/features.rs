//! Finalized feature levels: upgrades, downgrades, and brokers that do not support a level.

use etcd_client::Client;
use harness::client::{connect, fetch, produce_values, text, values_of};
use harness::eventually;
use ketcd::broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd::client::BrokerConn;
use ketcd::client::messages::update_features_request::FeatureUpdateKey;
use ketcd::client::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use ketcd::metadata::features::{KETCD_VERSION, Levels};
use ketcd::protocol::error::ErrorCode;
use ketcd::types::TopicId;
use serde_json::{Value, json};

use crate::broker::fixture::{OwnBroker, config, create_topic, groups_are_served, topic};
use crate::broker::member::committed;

/// Upgrade types on the wire.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// The finalized level.
async fn level(peer: &mut BrokerConn) -> i16 {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("tests"))
        .with_client_software_version(text("1"));
    let response = peer.call_at(&request, 4).await.unwrap();
    let mut finalized = response.finalized_features.iter();
    finalized.find(|feature| feature.name.as_str() == KETCD_VERSION).unwrap().max_version_level
}

/// Requests a level. Returns the error code and message.
async fn set(
    peer: &mut BrokerConn,
    level: i16,
    upgrade_type: i8,
    validate_only: bool,
) -> (ErrorCode, String) {
    let update = FeatureUpdateKey::default()
        .with_feature(text(KETCD_VERSION))
        .with_max_version_level(level)
        .with_upgrade_type(upgrade_type);
    let request =
        UpdateFeaturesRequest::default().with_feature_updates(vec![update]).with_validate_only(validate_only);
    let response = peer.call_at(&request, 2).await.unwrap();
    (
        ErrorCode::from_code(response.error_code).unwrap(),
        response.error_message.unwrap_or_default().to_string(),
    )
}

/// The key whose name contains `part`, and its value.
async fn stored(etcd: &mut Client, part: &str) -> (String, Value) {
    let all = etcd.get("/ketcd/", Some(etcd_client::GetOptions::new().with_prefix())).await.unwrap();
    let found = all.kvs().iter().find(|pair| pair.key_str().unwrap().contains(part)).unwrap();
    (found.key_str().unwrap().to_owned(), serde_json::from_slice(found.value()).unwrap())
}

/// Registers a broker 77 that supports only level 1. Returns its key.
async fn register_broker_of_level_1(etcd: &mut Client) -> String {
    let (key, mut value) = stored(etcd, "/brokers/live/").await;
    let levels = Levels { min: 1, max: 1 };
    value["features"][KETCD_VERSION] = json!(levels);
    let other = format!("{}/77", key.rsplit_once('/').unwrap().0);
    etcd.put(other.as_str(), value.to_string(), None).await.unwrap();
    other
}

#[tokio::test]
async fn level_survives_restart_and_upgrade_needs_support_of_all_brokers() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    assert_eq!(level(&mut peer).await, 2, "a new cluster begins with the newest level");
    assert_eq!(set(&mut peer, 1, UPGRADE, false).await.0, ErrorCode::InvalidUpdateVersion);
    assert_eq!(set(&mut peer, 1, SAFE_DOWNGRADE, true).await.0, ErrorCode::None);
    assert_eq!(level(&mut peer).await, 2, "validate_only changes nothing");
    assert_eq!(set(&mut peer, 1, SAFE_DOWNGRADE, false).await.0, ErrorCode::None);
    assert_eq!(level(&mut peer).await, 1);
    broker.stop().await;

    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    assert_eq!(level(&mut peer).await, 1, "a restart does not raise the level");
    let mut etcd = Client::connect([broker.etcd()], None).await.unwrap();
    let earlier = register_broker_of_level_1(&mut etcd).await;
    let (code, why) = set(&mut peer, 2, UPGRADE, false).await;
    assert_eq!(code, ErrorCode::InvalidUpdateVersion);
    assert!(why.contains("Broker 77 supports 1."), "{why}");
    etcd.delete(earlier.as_str(), None).await.unwrap();
    eventually("the update without broker 77", async || {
        set(&mut peer, 2, UPGRADE, false).await.0 == ErrorCode::None
    })
    .await;
    assert_eq!(level(&mut peer).await, 2);
    broker.stop().await;
}

/// Uses a data directory of an earlier version (`tests/fixtures/golden/ketcd-e5fee00/README.md`).
#[tokio::test]
async fn data_directory_of_earlier_version_is_readable_and_feature_level_stays() {
    let data = harness::directory();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/golden/ketcd-e5fee00/data.tar.gz");
    let unpacked =
        harness::process::command("tar").args(["-xzf", archive, "-C"]).arg(data.path()).status().unwrap();
    assert!(unpacked.success());
    // The group has had no members since the directory was written: do not expire its offsets.
    let broker = OwnBroker::start(data.path(), &["offsets.retention.minutes=2147483647"]).await;
    let mut peer = connect(&broker.address).await;
    assert_eq!(level(&mut peer).await, 1);
    let fetched = fetch(&mut peer, "golden", 0, 1).await;
    assert_eq!(values_of(fetched.records.as_ref()), ["a", "b", "c"], "one batch");
    assert_eq!(fetched.log_start_offset, 1);
    groups_are_served(&broker.address).await;
    assert_eq!(committed(&mut peer, "readers", "golden", 0).await, 3);
    assert_eq!(produce_values(&mut peer, "golden", 0, &["d"]).await, 3);
    broker.stop().await;
}

#[tokio::test]
async fn broker_without_support_for_finalized_level_does_not_start() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut etcd = Client::connect([broker.etcd()], None).await.unwrap();
    let (key, mut value) = stored(&mut etcd, "/cluster").await;
    value["features"] = json!({"of.later.versions": 3});
    etcd.put(key, value.to_string(), None).await.unwrap();
    broker.stop().await;
    let error = ketcd::node::Node::start(config(data.path(), &[]), axum::Router::new())
        .await
        .err()
        .expect("the start fails");
    let error = error.to_string();
    assert!(error.contains("level 3 of of.later.versions"), "{error}");
}

#[tokio::test]
async fn logs_are_adopted_at_level_1() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &[]).await;
    let mut peer = connect(&broker.address).await;
    let old = topic(&mut peer, "adopted").await;
    produce_values(&mut peer, &old.name, 0, &["old"]).await;
    broker.stop().await;
    std::fs::remove_file(data.path().join("metadata.redb")).unwrap();

    let broker = OwnBroker::start(data.path(), &["etcd.accept.rollback=true"]).await;
    let mut peer = connect(&broker.address).await;
    assert_eq!(set(&mut peer, 1, SAFE_DOWNGRADE, false).await.0, ErrorCode::None);
    let id = TopicId::new(old.id).unwrap().to_string();
    let adopted = create_topic(&mut peer, &old.name, -1, &[(TOPIC_ID_CONFIG, &id)]).await;
    assert_eq!(adopted.error_code, 0, "{adopted:?}");
    assert_eq!(values_of(fetch(&mut peer, &old.name, 0, 0).await.records.as_ref()), ["old"]);
    broker.stop().await;
}

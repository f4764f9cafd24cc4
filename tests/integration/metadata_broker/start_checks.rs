//! Starts that must be refused: another cluster, an etcd restored from a backup, a Kubernetes control plane,
//! an unsupported feature level, a broker of an old release.

use std::time::Duration;

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use harness::store::Server;
use harness::{directory, eventually};
use ketcd::metadata::features::{Direction, KETCD_VERSION, Update};
use ketcd::metadata::keys::{BrokerImage, Record};
use ketcd::metadata::{Metadata, MetadataError, MetadataOptions};
use tempfile::TempDir;

use crate::metadata_broker::server::{Broker, default_limits, new_topic, options};

crate::on_every_server!(
    another_cluster_is_refused,
    wiped_etcd_is_refused_until_accepted,
    disks_that_missed_a_registration_are_noticed_although_rollbacks_are_accepted,
    etcd_with_older_revision_is_refused_until_accepted,
    etcd_with_older_leader_epoch_is_refused_at_any_revision,
    start_that_waits_for_an_operator_adds_only_its_lease_to_the_raft_log,
    producer_ids_that_another_broker_assigned_are_skipped,
    a_kubernetes_control_plane_is_refused_unless_forced,
    no_broker_joins_below_a_level_that_is_finalized_meanwhile,
    start_waits_while_a_broker_of_an_old_release_is_registered,
    own_registration_of_an_old_release_does_not_hold_up_the_start,
);

mod real {
    use super::{
        connects_to_server_with_authentication, running_broker_accepts_an_empty_etcd_and_no_other_cluster,
    };
    crate::on_real_servers!(
        connects_to_server_with_authentication,
        running_broker_accepts_an_empty_etcd_and_no_other_cluster
    );
}

async fn refusal(options: MetadataOptions) -> MetadataError {
    Metadata::connect(options).await.err().expect("must be refused")
}

async fn another_cluster_is_refused(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let found = broker.metadata.image().cluster_id.to_string();
    let state = directory();
    let mut other = options(&server.endpoint(), Some(2), state.path());
    other.known_cluster_id = Some("another".into());
    let mismatch = MetadataError::ClusterIdMismatch { expected: "another".to_owned(), found: found.clone() };
    for accept_rollback in [false, true] {
        assert_eq!(refusal(MetadataOptions { accept_rollback, ..other.clone() }).await, mismatch);
    }
    other.known_cluster_id = Some(found);
    Metadata::connect(other).await.unwrap();
}

async fn wiped_etcd_is_refused_until_accepted(server: &mut Server) {
    let state = directory();
    let mut known = options(&server.endpoint(), Some(1), state.path());
    known.known_cluster_id = Some("AAAAAAAAAAAAAAAAAAAAAQ".into());
    let found = "none".to_owned();
    let expected = "AAAAAAAAAAAAAAAAAAAAAQ".to_owned();
    assert_eq!(refusal(known.clone()).await, MetadataError::ClusterIdMismatch { expected, found });
    known.accept_rollback = true;
    let metadata = Metadata::connect(known).await.unwrap();
    assert_eq!(&*metadata.image().cluster_id, "AAAAAAAAAAAAAAAAAAAAAQ");
}

async fn running_broker_accepts_an_empty_etcd_and_no_other_cluster(server: &mut Server) {
    let Server::Real(etcd) = server else { unreachable!() };
    let volumes = directory();
    let [foreign, own] = ["foreign", "own"].map(|name| volumes.path().join(name));
    let other = Broker::start(&etcd.endpoint(), 2).await;
    other.metadata.close().await;
    etcd.save_volume(&foreign);
    etcd.restart_empty().await;

    let broker = Broker::start_with(&etcd.endpoint(), 1, |options| {
        default_limits(options);
        options.accept_rollback = true;
    })
    .await;
    broker.create_topic("t").await;
    let cluster_id = broker.metadata.image().cluster_id.clone();
    etcd.save_volume(&own);

    let refuses = async || {
        broker.until("the refusal", |metadata| metadata.session().is_refused).await;
        let image = broker.metadata.image();
        assert!(image.cluster_id == cluster_id && image.topic("t").is_some(), "{image:?}");
    };
    etcd.restore_volume(&foreign).await;
    refuses().await;
    etcd.restore_volume(&own).await;
    broker.until("a session in its own etcd", |metadata| !metadata.is_fenced()).await;

    etcd.restore_volume(&foreign).await;
    refuses().await;
    etcd.restart_empty().await;
    broker.sees("the empty etcd", |image| image.topic("t").is_none()).await;
    assert_eq!(broker.metadata.image().cluster_id, cluster_id);
    broker.create_topic("u").await;
}

async fn disks_that_missed_a_registration_are_noticed_although_rollbacks_are_accepted(server: &mut Server) {
    let original = Broker::start(&server.endpoint(), 1).await;
    original.metadata.close().await;
    Broker::start(&server.endpoint(), 1).await.metadata.close().await;

    let again = options(&server.endpoint(), Some(1), original.state.path());
    let again = MetadataOptions { data_may_be_lost: false, accept_rollback: true, ..again };
    let metadata = Metadata::connect(again).await.unwrap();
    assert_eq!(metadata.image().intact.values().next(), Some(&metadata.broker_epoch()));
}

/// Changes the state file as if the broker had seen this revision. Returns what the file had.
fn has_seen(state: &TempDir, revision: i64) -> serde_json::Value {
    let path = state.path().join("etcd-session.json");
    let kept: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let mut changed = kept.clone();
    changed["highest_revision"] = revision.into();
    std::fs::write(&path, changed.to_string()).unwrap();
    kept
}

/// Its lead shows that etcd was restored, and each entry that changes no key hides that a little more.
async fn start_that_waits_for_an_operator_adds_only_its_lease_to_the_raft_log(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    // A start makes these two writes in the background, and etcd could apply them after the stop.
    broker.sees("its candidacy", |image| image.controller.is_some()).await;
    broker.metadata.next_producer_id().await.unwrap();
    let Broker { metadata, state } = broker;
    metadata.close().await;
    has_seen(&state, 1_000_000);
    let mut waiting = options(&server.endpoint(), Some(1), state.path());
    waiting.waits_for_operator = true;
    waiting.start_timeout = Duration::from_secs(1);
    let mut client = server.client().await;
    let before = client.status().await.unwrap().raft_applied_index();
    refusal(waiting).await;
    assert!(client.status().await.unwrap().raft_applied_index() <= before + 1);
}

async fn etcd_with_older_revision_is_refused_until_accepted(server: &mut Server) {
    let Broker { metadata, state } = Broker::start(&server.endpoint(), 1).await;
    metadata.create_topic(new_topic("t", 1)).await.unwrap();
    let last = metadata.next_producer_id().await.unwrap();
    let image = metadata.image();
    metadata.close().await;
    let kept = has_seen(&state, 1_000_000);
    assert!(kept["highest_revision"].as_i64().unwrap() >= image.revision, "{kept}");
    assert_eq!(kept["cluster_id"], *image.cluster_id);
    server.client().await.delete("/ketcd/test/producer-ids", None).await.unwrap();

    let mut again = options(&server.endpoint(), Some(1), state.path());
    let refused = refusal(again.clone()).await;
    assert!(matches!(refused, MetadataError::RolledBack { seen: 1_000_000, .. }), "{refused}");
    again.accept_rollback = true;
    let metadata = Metadata::connect(again.clone()).await.unwrap();
    assert!(
        metadata.next_producer_id().await.unwrap() > last,
        "producer IDs stay unique after a restore (rule T11)"
    );
    metadata.close().await;
    again.accept_rollback = false;
    Metadata::connect(again).await.unwrap();
}

async fn etcd_with_older_leader_epoch_is_refused_at_any_revision(server: &mut Server) {
    let broker = Broker::start_with(&server.endpoint(), 1, |options| {
        options.resync_interval = Duration::from_millis(50);
    })
    .await;
    let topic = new_topic("t", 1);
    broker.metadata.create_topic(topic.clone()).await.unwrap();
    let key = format!("/ketcd/test/partitions/{}/0000000000", topic.id);
    let value =
        |epoch: i32| format!(r#"{{"v":1,"leader":null,"leader_epoch":{epoch},"isr":[],"replicas":[1]}}"#);
    let mut client = server.client().await;
    client.put(key.clone(), value(7), None).await.unwrap();
    broker.sees("epoch 7", |image| image.topic("t").unwrap().partitions[0].leader_epoch.get() == 7).await;
    assert!(!broker.metadata.is_fenced());
    // As after a restore: an older value, but at a higher revision.
    client.put(key, value(6), None).await.unwrap();
    broker.until("its refusal", Metadata::is_fenced).await;
    let why = broker.metadata.session().why.unwrap();
    assert!(
        why.contains("leader epoch 6 and partition epoch") && why.contains("etcd.accept.rollback"),
        "{why}"
    );
    assert_eq!(broker.metadata.image().topic("t").unwrap().partitions[0].leader_epoch.get(), 7);
    let refused = broker.metadata.create_topic(new_topic("u", 1)).await.unwrap_err();
    assert!(matches!(refused, MetadataError::ChangeRolledBack { .. }), "{refused}");
}

async fn producer_ids_that_another_broker_assigned_are_skipped(server: &mut Server) {
    let first = Broker::start(&server.endpoint(), 1).await;
    let second = Broker::start(&server.endpoint(), 2).await;
    let mut last = first.metadata.next_producer_id().await.unwrap();
    for _ in 0..2_500 {
        last = last.max(first.metadata.next_producer_id().await.unwrap());
    }
    let Broker { metadata, state } = second;
    metadata.close().await;
    // A restored backup lacks the producer IDs, and the second broker starts first.
    server.client().await.delete("/ketcd/test/producer-ids", None).await.unwrap();
    let mut again = options(&server.endpoint(), Some(2), state.path());
    again.accept_rollback = true;
    let metadata = Metadata::connect(again).await.unwrap();
    assert!(metadata.next_producer_id().await.unwrap() > last, "rule T11");
}

async fn a_kubernetes_control_plane_is_refused_unless_forced(server: &mut Server) {
    server.client().await.put("/registry/pods/default/a", "x", None).await.unwrap();
    let state = directory();
    let mut options = options(&server.endpoint(), Some(1), state.path());
    assert_eq!(refusal(options.clone()).await, MetadataError::SharedWithKubernetes);
    options.allow_kubernetes = true;
    Metadata::connect(options).await.unwrap();
}

async fn connects_to_server_with_authentication(server: &mut Server) {
    let mut client = server.client().await;
    client.user_add("root", "secret", None).await.unwrap();
    client.role_add("root").await.ok();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    let broker = Broker::start_with(&server.endpoint(), 1, |options| {
        options.connection.user = Some("root".into());
        options.connection.password = Some("secret".into());
    })
    .await;
    broker.metadata.create_topic(new_topic("t", 1)).await.unwrap();
    broker.until("the controller's role", |metadata| metadata.session().is_controller()).await;
    let state = directory();
    let mut wrong = options(&server.endpoint(), Some(2), state.path());
    wrong.connection.user = Some("root".into());
    wrong.connection.password = Some("wrong".into());
    let refused = refusal(wrong).await;
    assert!(matches!(refused, MetadataError::Refused { .. }), "{refused}");
}

/// An operator raises a level while a broker registers that does not support it: one of the two is refused.
async fn no_broker_joins_below_a_level_that_is_finalized_meanwhile(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let mut client = server.client().await;
    let cluster = "/ketcd/test/cluster";
    let live = "/ketcd/test/brokers/live/";
    let update = async |level, direction| {
        let update = Update { feature: KETCD_VERSION.to_owned(), level, direction };
        broker.metadata.update_features(vec![update]).await
    };
    let registration = client.get(format!("{live}1"), None).await.unwrap();
    let mut registration: serde_json::Value = serde_json::from_slice(registration.kvs()[0].value()).unwrap();
    registration.as_object_mut().unwrap().remove("features").expect("this version names its features");
    for round in 0..20 {
        update(1, Direction::Downgrade).await.unwrap();
        let seen = client.get(cluster, None).await.unwrap().kvs()[0].value().to_vec();
        let register = async {
            // At another moment of the update each time.
            for _ in 0..round % 5 {
                client.get(cluster, None).await.unwrap();
            }
            let put = TxnOp::put(format!("{live}2"), registration.to_string(), None);
            let txn = Txn::new().when([Compare::value(cluster, CompareOp::Equal, seen)]).and_then([put]);
            client.txn(txn).await.unwrap().succeeded()
        };
        let (raised, registered) = tokio::join!(update(2, Direction::Upgrade), register);
        assert_eq!(raised.is_ok(), !registered, "{raised:?}");
        client.delete(format!("{live}2"), None).await.unwrap();
        broker.sees("one broker", |image| image.brokers.len() == 1).await;
    }
}

/// The options of a broker that registers as `version`.
fn options_of_release(server: &Server, id: i32, state: &TempDir, version: &str) -> MetadataOptions {
    let mut options = options(&server.endpoint(), Some(id), state.path());
    version.clone_into(&mut options.registration.version);
    options
}

async fn start_waits_while_a_broker_of_an_old_release_is_registered(server: &mut Server) {
    let states = [directory(), directory(), directory()];
    let previous = Metadata::connect(options_of_release(server, 1, &states[0], "0.7.0")).await.unwrap();
    let old = Metadata::connect(options_of_release(server, 2, &states[1], "0.6.0")).await.unwrap();

    let options = options_of_release(server, 3, &states[2], "0.8.0");
    let waits_for = options.start_waits_for.clone();
    let stop_old_broker = async {
        let advice = "broker 2 runs ketcd 0.6.0";
        eventually("the start waits", async || waits_for.get().is_some_and(|why| why.contains(advice))).await;
        assert!(previous.image().brokers.keys().all(|id| id.get() != 3));
        old.close().await;
    };
    let (started, ()) = tokio::join!(Metadata::connect(options), stop_old_broker);
    assert_eq!(started.unwrap().image().brokers.keys().map(|id| id.get()).collect::<Vec<_>>(), [1, 3]);
}

async fn own_registration_of_an_old_release_does_not_hold_up_the_start(server: &mut Server) {
    let state = directory();
    let options = options_of_release(server, 1, &state, "0.8.0");
    // The same incarnation shows that the registration is this broker's own, so the broker ends it.
    let old = BrokerImage { version: "0.6.0".to_owned(), ..options.registration.clone() };
    let mut client = server.client().await;
    let lease = PutOptions::new().with_lease(client.lease_grant(600, None).await.unwrap().id());
    client.put("/ketcd/test/brokers/live/1", Record::new(old).encode(), Some(lease)).await.unwrap();

    let started = Metadata::connect(options).await.unwrap();
    assert!(started.image().brokers.values().all(|broker| broker.version == "0.8.0"));
}

//! Broker identity: automatic node ids, and directories that belong to another broker (rules B4 and B7).

use std::path::Path;

use harness::client::Producer;
use harness::etcd::Release;
use harness::{Broker, Etcd, client, directory, eventually};

use crate::process::or_skip;
use crate::process::outage_start::AWAITED_LEASE;

fn node_id(node: &Broker) -> serde_json::Value {
    let (_, text) = node.admin("/version");
    serde_json::from_str::<serde_json::Value>(&text).unwrap()["node_id"].clone()
}

/// Copies the directory of a running broker. It may rename a temporary file at any moment, so those are left
/// out.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if target.extension().is_some_and(|extension| extension == "tmp") {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else if let Err(error) = std::fs::copy(entry.path(), target) {
            // The broker runs, and may have removed the file.
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn automatic_node_id_is_kept_and_refused_to_a_copy_of_the_disk() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let at = |name: &str| place.path().join(name);
    let settings = [AWAITED_LEASE];
    let mut first = Broker::on_etcd(&at("a"), &etcd.endpoint(), &settings).started();
    let second = Broker::on_etcd(&at("b"), &etcd.endpoint(), &settings).started();
    assert_eq!((node_id(&first), node_id(&second)), (1001.into(), 1002.into()));
    first.stop();
    first.start();
    assert_eq!(node_id(&first), 1001, "meta.properties contains it");

    // The copy has the lease, the boot id and the host of the running broker.
    copy(&at("a"), &at("copy"));
    let mut copied = Broker::on_etcd(&at("copy"), &etcd.endpoint(), &settings);
    copied.fails_to_start(78);
    assert!(copied.output().contains("node.id 1001 is in use by"), "{}", copied.output());
    assert_eq!(first.admin("/readyz").0, 200);
    assert_eq!(first.lines_with(0, "registration is gone"), 0, "its session was not ended");

    drop(second);
    let mut other = Broker::on_etcd(&at("b"), &etcd.endpoint(), &["node.id=7"]);
    other.fails_to_start(78);
    assert!(other.output().contains("belongs to node.id 1002, not 7"), "{}", other.output());
    etcd.revoke_lease_of("/ketcd/ketcd/brokers/live/1002").await;
    let bootstrap = [first.bootstrap()];
    client::until(&bootstrap, "none", "one broker is left", |view| view.brokers.len() == 1).await;
    first.run(&["cluster"]).ok();
}

async fn until_health(broker: &Broker, code: i32, text: &str) {
    eventually(&format!("health exits with {code} and says {text:?}"), async || {
        let health = broker.run(&["cluster", "health"]);
        (health.code == code && health.stdout.contains(text)).then_some(()).ok_or(health.stdout)
    })
    .await;
}

/// The original broker is stopped meanwhile, or it is frozen and registers again by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_a_second_broker_with_the_same_id_has_accepted_are_reported_until_they_are_given_up() {
    for is_frozen in [false, true] {
        let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
        let place = directory();
        let on = |name| Broker::on_etcd(&place.path().join(name), &etcd.endpoint(), &["node.id=1"]);
        let mut original = on("original").started();
        client::create_topic(&original.bootstrap(), "t", 1, &[]).await;
        Producer::new(&original.bootstrap(), "t", 0, 100).await.send(3).await;
        if is_frozen {
            original.freeze();
            etcd.revoke_lease_of("/ketcd/ketcd/brokers/live/1").await;
        } else {
            assert!(original.stop().success());
        }

        let mut second = on("second").started();
        client::create_topic(&second.bootstrap(), "u", 1, &[]).await;
        for topic in ["t", "u"] {
            Producer::new(&second.bootstrap(), topic, 0, 100).await.send(2).await;
        }
        assert!(second.stop().success());

        let report = "as the only in-sync replica of 2 partitions";
        if is_frozen {
            original.thaw();
            until_health(&original, 1, report).await;
            assert!(original.stop().success());
        }
        original.start();
        assert_eq!(client::read_all(&original.bootstrap(), "t", 0, 0).await.len(), 3);
        original.stop();
        original.start();
        until_health(&original, 1, report).await;

        original.run(&["cluster", "accept-loss", "--yes"]).ok();
        original.stop();
        original.start();
        until_health(&original, 0, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_second_broker_are_reported_only_if_no_other_replica_was_in_sync() {
    for was_alone in [false, true] {
        let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
        let place = directory();
        let on = |name, id| Broker::on_etcd(&place.path().join(name), &etcd.endpoint(), &[id]).started();
        let mut original = on("original", "node.id=1");
        let mut other = on("other", "node.id=2");
        let topic = client::new_topic("t", 1, 2, &[("min.insync.replicas", "1")]);
        client::create_on(&[other.bootstrap(), original.bootstrap()], topic).await;
        assert!(original.stop().success());

        let mut second = on("second", "node.id=1");
        client::until_in_sync(&[second.bootstrap(), other.bootstrap()], "t").await;
        if was_alone {
            assert!(other.stop().success());
        }
        let leader = client::elected(&[second.bootstrap()], "t", 0).await;
        Producer::new(&leader, "t", 0, 100).await.send(2).await;
        assert!(second.stop().success());

        original.start();
        if was_alone {
            other.start();
            until_health(&original, 1, "as the only in-sync replica of 1 partition (t-0)").await;
        } else {
            until_health(&original, 0, "").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_dies_just_after_its_registration_is_not_taken_for_a_second_broker() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let place = directory();
    let mut broker = Broker::on_etcd(place.path(), &etcd.endpoint(), &["node.id=1"]).started();
    client::create_topic(&broker.bootstrap(), "t", 1, &[]).await;
    Producer::new(&broker.bootstrap(), "t", 0, 100).await.send(3).await;
    assert!(broker.stop().success());
    let damage = place.path().join("ketcd-damage");
    let before_registration = std::fs::read(&damage).unwrap();

    // The power fails before the broker has stored its new epoch.
    broker.start();
    broker.kill();
    etcd.revoke_lease_of("/ketcd/ketcd/brokers/live/1").await;
    std::fs::write(&damage, before_registration).unwrap();
    std::fs::remove_file(place.path().join("ketcd-run")).unwrap();

    broker.start();
    assert_eq!(client::read_all(&broker.bootstrap(), "t", 0, 0).await.len(), 3);
    until_health(&broker, 0, "").await;
}

//! Broker identity: automatic node ids, and directories that belong to another broker (rules B4 and B7).

use std::path::Path;

use harness::etcd::Release;
use harness::{Broker, Etcd, client, directory};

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

//! A start without etcd, and two brokers with the same node id.

use harness::etcd::Release;
use harness::{Broker, Etcd, Ports, directory};

use crate::process::or_skip;

/// A second broker with the same id waits as long as the lease of the first has left, and the first must
/// renew it meanwhile.
pub const AWAITED_LEASE: &str = "etcd.session.ttl=15s";

#[test]
fn start_without_etcd_exits_with_69_and_prints_help() {
    let data = directory();
    let closed = Ports::reserve();
    let settings = ["node.id=1", "initial.broker.registration.timeout.ms=5000"];
    let mut node = Broker::on_etcd(data.path(), &format!("http://{}", closed.address()), &settings);
    node.fails_to_start(69);
    for expected in ["etcd is unreachable", "etcd.endpoints"] {
        assert!(node.output().contains(expected), "{expected} is missing:\n{}", node.output());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_waits_for_etcd_that_starts_later() {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    etcd.kill();
    let data = directory();
    let mut node = Broker::on_etcd(data.path(), &etcd.endpoint(), &["node.id=1"]);
    node.spawn();
    node.wait_for_line(0, "etcd is unreachable: the start waits for it");
    etcd.restart().await;
    node.wait_until_it_serves(0);
    assert_eq!(node.admin("/readyz").0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_of_duplicate_node_id_names_host_of_first_broker() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let settings = ["node.id=7", AWAITED_LEASE];
    let data = [directory(), directory()];
    let first = Broker::on_etcd(data[0].path(), &etcd.endpoint(), &settings).started();
    let mut second = Broker::on_etcd(data[1].path(), &etcd.endpoint(), &settings);
    second.fails_to_start(78);
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    assert!(second.output().contains("node.id 7 is in use by"), "{}", second.output());
    assert!(second.output().contains(host.trim()), "{}", second.output());
    assert_eq!(first.admin("/readyz").0, 200);
    assert_eq!(first.lines_with(0, "registration is gone"), 0, "the first broker's session was not ended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_without_etcd_is_clean_and_limited_in_time() {
    let Some(mut etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let settings = ["node.id=1"];
    for frozen in [false, true] {
        let mut node = Broker::on_etcd(data.path(), &etcd.endpoint(), &settings).started();
        if frozen {
            etcd.freeze();
        } else {
            etcd.kill();
        }
        let status = node.stop();
        assert_eq!(status.code(), Some(0), "{}", node.output());
        assert!(data.path().join(".kafka_cleanshutdown").exists());
        if frozen {
            etcd.thaw();
        } else {
            etcd.restart().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_with_data_of_another_cluster_fails() {
    let Some(own) = or_skip(Etcd::start(Release::Current).await) else { return };
    let other = Etcd::start(Release::Current).await.unwrap();
    let data = directory();
    let others = directory();
    let mut node = Broker::on_etcd(data.path(), &own.endpoint(), &["node.id=1"]).started();
    assert!(node.stop().success());
    // First an empty etcd, then one with another cluster.
    for others in [None, Some(others.path())] {
        if let Some(others) = others {
            assert!(Broker::on_etcd(others, &other.endpoint(), &["node.id=2"]).started().stop().success());
        }
        let mut lost = Broker::on_etcd(data.path(), &other.endpoint(), &["node.id=1"]);
        lost.fails_to_start(78);
        assert!(lost.output().contains("this broker belongs to cluster"), "{}", lost.output());
        assert!(lost.output().contains("etcd.endpoints"), "a cure: {}", lost.output());
    }
    node.start();
    assert_eq!(node.admin("/readyz").0, 200);
}

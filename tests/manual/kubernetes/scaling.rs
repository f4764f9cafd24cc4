//! `kubectl scale`, up and down.

use std::time::Instant;

use harness::client;
use harness::load::{Load, TOPIC, Target as _, Workload};

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{LIMIT, kubectl, print_time};

const NAMESPACE: &str = "scaling";

/// Scales to this many brokers, and waits until exactly these are registered and the new ones lead
/// partitions.
async fn scale(cluster: &mut Cluster, load: &Load, brokers: i32) {
    let begun = Instant::now();
    let before = std::mem::replace(&mut cluster.brokers, brokers);
    let replicas = format!("--replicas={brokers}");
    tokio::task::spawn_blocking(move || {
        kubectl(NAMESPACE, &["scale", "statefulset/ketcd", &replicas]);
    })
    .await
    .unwrap();
    let what = format!("from {before} to {brokers} brokers, and the new ones lead partitions");
    client::until(&cluster.bootstraps(), TOPIC, &what, |view| {
        let leads = |id| view.partitions.values().any(|known| known.leader == id);
        view.brokers.len() == brokers as usize && (before..brokers).all(leads)
    })
    .await;
    load.progress(&load.window(&what)).await;
    print_time(&what, begun);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn growing_and_shrinking_a_cluster_loses_no_record() {
    let mut cluster = Cluster::apply("dev", NAMESPACE, 1);
    let work = Workload {
        replicas: 1,
        configs: vec![("segment.bytes", "1048576"), ("retention.ms", "-1"), ("min.insync.replicas", "1")],
        ..Workload::at_full_pace()
    };
    let load = Load::start(&cluster, work).await;
    let begun = Instant::now();
    tokio::task::spawn_blocking(|| {
        kubectl(NAMESPACE, &["apply", "-k", "tests/manual/kubernetes/one"]);
        kubectl(NAMESPACE, &["rollout", "status", "statefulset/ketcd", LIMIT]);
    })
    .await
    .unwrap();
    load.progress(&load.window("the first of a cluster")).await;
    print_time("the broker of the overlay dev is the first of a cluster with an etcd", begun);
    scale(&mut cluster, &load, 3).await;
    scale(&mut cluster, &load, 5).await;
    let begun = Instant::now();
    for id in ["4", "3"] {
        let drain = ["exec", "ketcd-0", "--", "ketcd", "cluster", "drain", id, "--replicas", "--wait"];
        tokio::task::spawn_blocking(move || kubectl(NAMESPACE, &drain)).await.unwrap();
    }
    print_time("brokers 4 and 3 are drained", begun);
    scale(&mut cluster, &load, 3).await;
    cluster.until_rolled_out();
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

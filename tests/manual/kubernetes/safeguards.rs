//! What an operator does without reading, under load. The tests block in their own thread, and the clients
//! run on the workers.

use std::time::Instant;

use harness::client;
use harness::load::history::now_ms;
use harness::load::{Load, TOPIC, Target as _, Workload};

use crate::kubernetes::cluster::{Cluster, create_login};
use crate::kubernetes::commands::{print_time, script, until_says};
use crate::kubernetes::faults::longest_pause;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_update_waits_while_a_node_is_dead() {
    let mut cluster = Cluster::apply("cluster", "update", 3);
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let node = cluster.node_of("ketcd-0");
    script("node.sh", &["kill", &node]);
    load.progress(&load.window("two of three nodes")).await;
    let others = &cluster.bootstraps()[1..];
    let is_out = |view: &client::View| view.partitions.values().all(|known| !known.isr.contains(&0));
    client::until(others, TOPIC, "broker 0 is in no ISR", is_out).await;

    let begun = Instant::now();
    let begun_ms = now_ms();
    let errors = load.history.errors();
    cluster.kubectl("set image statefulset/ketcd ketcd=ketcd:next");
    cluster.until_health("ketcd-1", "That partition waits for broker 0");
    load.progress(&load.window("broker 2 waits")).await;
    script("node.sh", &["start", &node]);
    cluster.until_rolled_out();
    print_time(
        &format!(
            "an update begins beside a dead node; {} ms without an acknowledgement",
            longest_pause(&load, begun_ms)
        ),
        begun,
    );
    assert_eq!(load.history.errors(), errors, "no record fails");
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_replaced_after_a_scale_down_without_a_drain() {
    let mut cluster = Cluster::apply("cluster", "shrink", 3);
    cluster.kubectl("scale statefulset/ketcd --replicas=5");
    cluster.brokers = 5;
    cluster.until_health("ketcd-0", "healthy  5 brokers");
    let load = Load::start(&cluster, Workload { partitions: 10, ..Workload::at_full_pace() }).await;

    // An old manifest. The second broker that it removes waits in vain.
    cluster.kubectl("apply -k deploy/kubernetes/overlays/cluster");
    cluster.brokers = 3;
    for part in [
        "ketcd cluster drain 3 --replicas --wait",
        "ketcd cluster drain 4 --replicas --wait",
        "under min.insync.replicas",
    ] {
        cluster.until_health("ketcd-0", part);
    }
    let begun = Instant::now();
    cluster.kubectl(
        "exec ketcd-0 -- ketcd config set replica.replacement.delay.ms=1s \
         replica.replacement.disk.percent=100",
    );
    cluster.until_health("ketcd-0", "  healthy  3 brokers");
    print_time("the replicas of two brokers are replaced", begun);
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

/// The steps of docs/kubernetes.md. The node comes back without its pods, for the other tests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_of_a_node_that_is_gone_begin_empty_elsewhere() {
    let mut cluster = Cluster::apply("cluster", "gone", 3);
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let node = cluster.node_of("ketcd-1");
    let pods = cluster.kubectl(&format!(
        "get pods --field-selector=spec.nodeName=node-{node} -o jsonpath={{.items[*].metadata.name}}"
    ));
    script("node.sh", &["kill", &node]);
    let begun = Instant::now();
    cluster.kubectl(&format!("delete node node-{node}"));
    cluster.kubectl(&format!("delete pvc data-{} --wait=false", pods.replace(' ', " data-")));
    cluster.kubectl(&format!("delete pod {pods} --force --ignore-not-found"));
    cluster.until_rolled_out();
    cluster.until_health("ketcd-0", "  healthy  3 brokers");
    print_time(&format!("{pods} run on other nodes, with new volumes"), begun);
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    script("node.sh", &["start", &node]);
    until_says(" Ready", || cluster.attempt(&format!("get node node-{node}")));
    cluster.delete();
}

/// The steps of docs/etcd.md and docs/kubernetes.md.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_cluster_gets_a_login_and_a_larger_claim_template() {
    let mut cluster = Cluster::empty("open", 3);
    cluster.apply_overlay("cluster");
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    create_login("open");
    cluster.kubectl("rollout restart statefulset/ketcd");
    cluster.until_rolled_out();
    for command in ["user add root --new-user-password=secret", "auth enable"] {
        cluster.kubectl(&format!("exec ketcd-etcd-0 -- etcdctl {command}"));
    }
    until_says("user name is empty", || {
        cluster.attempt("exec ketcd-etcd-0 -- etcdctl get /ketcd/ketcd/cluster")
    });
    cluster.restart_etcd();
    cluster.kubectl("exec ketcd-1 -- ketcd topic create after");

    cluster.kubectl("delete statefulset ketcd --cascade=orphan");
    cluster.kubectl("apply -k tests/manual/kubernetes/larger");
    cluster.until_rolled_out();
    assert_eq!(
        cluster.kubectl("get statefulset ketcd -o jsonpath={..volumeClaimTemplates..storage}"),
        "20Gi"
    );
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

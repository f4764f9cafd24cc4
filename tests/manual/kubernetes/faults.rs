//! Faults of pods and nodes, one after the other, while two client libraries produce and consume; one checker
//! checks all of it.

use std::collections::BTreeMap;
use std::time::Instant;

use harness::eventually_blocking;
use harness::load::history::{Op, State, now_ms};
use harness::load::{Load, TOPIC, Workload};

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{LIMIT, attempt, kubectl, print_time, run, script};

const NAMESPACE: &str = "faults";
const BROKERS: [&str; 2] = ["-l", "app.kubernetes.io/name=ketcd"];

/// Runs `work`, then waits until every replica is in sync again and records are acknowledged. Prints the
/// total time, and the longest time without an acknowledgement in any partition.
async fn after(what: &str, cluster: &Cluster, load: &Load, work: impl FnOnce() + Send + 'static) {
    let begun = Instant::now();
    let begun_ms = now_ms();
    // The clients keep running.
    tokio::task::spawn_blocking(work).await.unwrap();
    cluster.until_in_sync(TOPIC).await;
    load.progress(&load.window(what)).await;
    print_time(&format!("{what}; {} ms without an acknowledgement", longest_pause(load, begun_ms)), begun);
}

/// Waits until a pod's broker has exited because of its configuration.
fn until_refused(pod: &str) {
    let code = "jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}";
    // The pod does not exist for a moment.
    eventually_blocking(&format!("{pod} exits with 78"), || {
        attempt("kubectl", &["--namespace", NAMESPACE, "get", "pod", pod, "-o", code]).as_deref() == Ok("78")
    });
}

pub fn longest_pause(load: &Load, since_ms: u64) -> u64 {
    let mut last = BTreeMap::new();
    let mut longest = 0;
    for entry in load.history.entries() {
        if let Op::Send { state: State::Ok, partition, .. } = entry.op
            && let Some(before) = last.insert(partition, entry.at)
            && entry.at > since_ms
        {
            longest = longest.max(entry.at.saturating_sub(before.max(since_ms)));
        }
    }
    longest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_of_pods_and_nodes_lose_no_acknowledged_record() {
    let mut cluster = Cluster::apply("cluster", NAMESPACE, 3);
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let at = |arguments: &[&str]| {
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        move || drop(kubectl(NAMESPACE, &arguments.iter().map(String::as_str).collect::<Vec<_>>()))
    };
    let rolled = || drop(kubectl(NAMESPACE, &["rollout", "status", "statefulset/ketcd", LIMIT]));

    let restart = at(&["rollout", "restart", "statefulset/ketcd"]);
    after("rolling restart", &cluster, &load, move || {
        restart();
        rolled();
    })
    .await;

    after("two mistakes in the configuration, and back", &cluster, &load, || {
        kubectl(NAMESPACE, &["apply", "-k", "tests/manual/kubernetes/mistake"]);
        until_refused("ketcd-2");
        let ready = "jsonpath={.status.readyReplicas}";
        assert_eq!(
            kubectl(NAMESPACE, &["get", "statefulset", "ketcd", "-o", ready]),
            "2",
            "the other brokers keep running"
        );
        let described = kubectl(NAMESPACE, &["describe", "pod", "ketcd-2"]);
        assert!(described.contains("log.retention.hours"), "the reason is shown: {described}");
        // After a second mistake, `rollout undo` alone would return to the first.
        kubectl(NAMESPACE, &["set", "env", "statefulset/ketcd", "KETCD_NUM_PARTITIONS=few"]);
        kubectl(NAMESPACE, &["rollout", "undo", "statefulset/ketcd", "--to-revision=2"]);
        kubectl(NAMESPACE, &["rollout", "status", "statefulset/ketcd", LIMIT]);
    })
    .await;

    let image = at(&["set", "image", "statefulset/ketcd", "ketcd=ketcd:next"]);
    after("rolling update to another image", &cluster, &load, move || {
        image();
        rolled();
    })
    .await;

    let node = format!("node-{}", cluster.node_of("ketcd-1"));
    after("kubectl drain, and uncordon", &cluster, &load, move || {
        run("kubectl", &["drain", &node, "--ignore-daemonsets", "--timeout=120s"]);
        run("kubectl", &["uncordon", &node]);
    })
    .await;

    for (what, begin, end) in [("power", "kill", "start"), ("network", "cut", "join")] {
        let node = cluster.node_of("ketcd-2");
        let away = node.clone();
        let back = node;
        let begun = Instant::now();
        tokio::task::spawn_blocking(move || script("node.sh", &[begin, &away])).await.unwrap();
        load.progress(&load.window("two of three nodes")).await;
        print_time(&format!("a node loses its {what}: every partition is written again"), begun);
        after(&format!("its {what} is back"), &cluster, &load, move || {
            drop(script("node.sh", &[end, &back]))
        })
        .await;
    }

    after("a member of etcd is lost", &cluster, &load, at(&["delete", "pod", "ketcd-etcd-0", "--now"])).await;

    // They stop one after the other, each when the others can go on.
    let all = [&["delete", "pods"], &BROKERS[..]].concat();
    after("all brokers are deleted at once", &cluster, &load, at(&all)).await;

    cluster.until_rolled_out();
    let report = load.finish(&mut cluster).await;
    assert_eq!(report.lost(), 0);
    // The probes restart no broker: only the node that lost power did.
    let restarts = "jsonpath={.items[*].status.containerStatuses[*].restartCount}";
    let restarts = kubectl(NAMESPACE, &[&["get", "pods", "-o", restarts], &BROKERS[..]].concat());
    let restarts: u32 = restarts.split_whitespace().map(|count| count.parse::<u32>().unwrap()).sum();
    assert!(restarts <= 1, "{restarts} containers were started again");
    cluster.delete();
}

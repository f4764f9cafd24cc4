//! Mistakes with an overlay, and the ways back, under load.

use std::time::Instant;

use harness::load::history::now_ms;
use harness::load::{Load, Workload};

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{print_time, script, until_says};
use crate::kubernetes::faults::longest_pause;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistyped_image_beside_a_dead_node_leaves_etcd_alone() {
    let mut cluster = Cluster::apply("cluster", "typo", 3);
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let members = cluster.etcd_pods();
    // The update would begin with the last member, and so take the majority.
    let spared = [cluster.node_of("ketcd-etcd-2"), cluster.node_of("ketcd-2")];
    let node = ["1", "2", "3"].into_iter().find(|node| spared.iter().all(|one| one != node)).unwrap();
    script("node.sh", &["kill", node]);
    cluster.kubectl("apply -k tests/manual/kubernetes/typo");
    cluster.kubectl("delete pod ketcd-2 --now --ignore-not-found");
    cluster.until_image_is_missing("ketcd-2");
    let begun = Instant::now();
    cluster.kubectl("rollout undo statefulset/ketcd");
    load.progress(&load.window("after the undo")).await;
    print_time("a mistyped image is undone beside a dead node", begun);
    assert_eq!(cluster.etcd_pods(), members);
    script("node.sh", &["start", node]);
    cluster.until_health("ketcd-2", "  healthy  3 brokers");

    // The template of etcd still has the mistake.
    cluster.kubectl("delete pod ketcd-etcd-2");
    cluster.until_rolled_out();
    cluster.kubectl("apply -k tests/manual/kubernetes/join-image");
    cluster.until_rolled_out();
    let images = "get pods -l app.kubernetes.io/name=ketcd-etcd -o jsonpath={..initContainers..image}";
    assert_eq!(cluster.kubectl(images), "ketcd:next ketcd:next ketcd:next");
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_overlay_undoes_a_pruned_mistake_and_a_deleted_set_comes_back() {
    let mut cluster = Cluster::apply("cluster", "pruned", 3);
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let prune = "--prune -l app.kubernetes.io/instance=ketcd --prune-allowlist=core/v1/ConfigMap";
    let applied = cluster.kubectl(&format!("apply -k tests/manual/kubernetes/mistake {prune}"));
    assert!(applied.contains(" pruned"), "{applied}");
    until_says("78", || cluster.attempt("get pod ketcd-2 -o jsonpath={..lastState.terminated.exitCode}"));
    cluster.kubectl(&format!("apply -k deploy/kubernetes/overlays/cluster {prune}"));
    cluster.until_rolled_out();
    cluster.until_health("ketcd-0", "  healthy  3 brokers");

    let begun = Instant::now();
    let begun_ms = now_ms();
    cluster.kubectl("delete statefulset ketcd");
    cluster.apply_overlay("cluster");
    load.progress(&load.window("a new set")).await;
    let pause = longest_pause(&load, begun_ms);
    let took = print_time(
        &format!("the set is deleted and applied again; {pause} ms without an acknowledgement"),
        begun,
    );
    assert!(took.as_secs() < 90, "no broker waits for all of controlled.shutdown.wait.ms");
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

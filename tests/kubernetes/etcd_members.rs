//! The bundled etcd loses the volume of one member, and then all.

use std::time::Instant;

use harness::load::{Load, Workload};

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{LIMIT, print_time, until_says};

fn run_job(cluster: &Cluster, name: &str) {
    cluster.kubectl(&format!("create job {name} --from=cronjob/ketcd-{name}"));
    cluster.kubectl(&format!("wait --for=condition=Complete job/{name} {LIMIT}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_joins_again_and_a_backup_replaces_a_lost_etcd() {
    let mut cluster = Cluster::apply("backup", "members", 3);
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let status = cluster.attempt("exec ketcd-etcd-0 -- etcdctl auth status").unwrap();
    assert!(status.contains("Authentication Status: true"), "{status}");

    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=2");
    cluster.kubectl("delete pvc data-ketcd-etcd-2");
    cluster.until_health("ketcd-0", "http://ketcd-etcd-2.ketcd-etcd:2379 does not answer");
    let begun = Instant::now();
    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=3");
    cluster.until_rolled_out();
    until_says("joins the running cluster", || cluster.attempt("logs ketcd-etcd-2 -c join"));
    cluster.until_health("ketcd-0", "  healthy");
    print_time("a member of etcd with a new volume is back", begun);
    load.progress(&load.window("three members")).await;

    // The steps of docs/kubernetes.md.
    run_job(&cluster, "backup");
    let begun = Instant::now();
    cluster.kubectl("exec ketcd-0 -- ketcd meta restore /data/log");
    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=0");
    cluster.kubectl("delete pvc data-ketcd-etcd-0 data-ketcd-etcd-1 data-ketcd-etcd-2");
    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=3");
    cluster.kubectl(&format!("rollout status statefulset/ketcd-etcd {LIMIT}"));
    run_job(&cluster, "restore");
    cluster.until_health("ketcd-0", "  healthy");
    print_time("etcd is lost, and its backup is restored", begun);
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    cluster.delete();
}

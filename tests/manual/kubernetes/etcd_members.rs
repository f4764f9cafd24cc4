//! The bundled etcd loses the volume of one member, gets another password, and then loses all volumes.

use std::time::Instant;

use harness::load::{Load, Workload};

use crate::kubernetes::cluster::{Cluster, create_login};
use crate::kubernetes::commands::{LIMIT, print_time, run, until_says};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_joins_again_and_a_backup_replaces_a_lost_etcd() {
    let mut cluster = Cluster::empty("members", 3);
    create_login("members");
    cluster.kubectl("create -f deploy/kubernetes/once/backup-claim.yaml");
    cluster.apply_overlay("backup-keep-data");
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let status = cluster.attempt("exec ketcd-etcd-0 -- etcdctl auth status").unwrap();
    assert!(status.contains("Authentication Status: true"), "{status}");

    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=2");
    cluster.kubectl("delete pvc data-ketcd-etcd-2");
    cluster.until_health("ketcd-0", "http://ketcd-etcd-2.ketcd-etcd:2379 does not respond");
    let begun = Instant::now();
    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=3");
    cluster.until_rolled_out();
    until_says("joins the running cluster", || cluster.attempt("logs ketcd-etcd-2 -c join"));
    cluster.until_health("ketcd-0", "  healthy");
    print_time("a member of etcd with a new volume is back", begun);
    load.progress(&load.window("three members")).await;

    change_password(&cluster);
    load.progress(&load.window("another password")).await;

    // The steps of docs/disaster-recovery.md.
    cluster.run_job("backup");
    let begun = Instant::now();
    cluster.kubectl("exec ketcd-0 -- ketcd meta restore /data/log");
    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=0");
    cluster.kubectl("delete pvc data-ketcd-etcd-0 data-ketcd-etcd-1 data-ketcd-etcd-2");
    cluster.kubectl("scale statefulset/ketcd-etcd --replicas=3");
    cluster.kubectl(&format!("rollout status statefulset/ketcd-etcd {LIMIT}"));
    cluster.run_job("restore");
    cluster.until_health("ketcd-0", "  healthy");
    print_time("etcd is lost, and its backup is restored", begun);
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);

    let claims = || cluster.kubectl("get pvc -o jsonpath={.items[*].metadata.uid}{..deletionTimestamp}");
    let before = claims();
    cluster.kubectl("delete -k deploy/kubernetes/overlays/backup-keep-data");
    assert_eq!(claims(), before, "the backups and all data stay");
    cluster.delete();
}

/// The steps of docs/etcd.md.
fn change_password(cluster: &Cluster) {
    let begun = Instant::now();
    for command in ["user add ketcd-2 --new-user-password=other", "user grant-role ketcd-2 root"] {
        cluster.kubectl(&format!("exec ketcd-etcd-0 -- etcdctl {command}"));
    }
    cluster
        .kubectl(r#"patch secret ketcd-etcd-login -p {"stringData":{"user":"ketcd-2","password":"other"}}"#);
    cluster.kubectl("rollout restart statefulset/ketcd");
    cluster.until_rolled_out();
    cluster.restart_etcd();
    let last = "echo other | kubectl -n members exec -i ketcd-etcd-0 -- etcdctl user passwd root \
         --interactive=false";
    run("sh", &["-c", last]);
    cluster.kubectl("exec ketcd-0 -- ketcd topic create after");
    print_time("etcd has another password", begun);
}

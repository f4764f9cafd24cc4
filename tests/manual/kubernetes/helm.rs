//! The chart with Helm itself: installation, upgrades from the released charts, mistakes and the ways back.

use std::collections::BTreeSet;
use std::time::Instant;

use harness::load::{Load, TOPIC, Target as _, Workload};
use harness::{client, directory};

use crate::kubernetes::cluster::{Cluster, create_login};
use crate::kubernetes::commands::{LIMIT, print_time, run};

pub const UPGRADE: &str = "upgrade ketcd deploy/helm/ketcd --reuse-values";

pub fn helm(cluster: &Cluster, command: &str) {
    let begun = Instant::now();
    run("helm", &command.split(' ').chain(["--namespace", &cluster.namespace, LIMIT]).collect::<Vec<_>>());
    print_time(&format!("helm {command}"), begun);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_leave_etcd_alone_and_have_a_way_back() {
    let mut cluster = Cluster::empty("helm", 3);
    create_login("helm");
    helm(&cluster, "install ketcd deploy/helm/ketcd --wait --set backup.enabled=true");
    let load = Load::start(&cluster, Workload::at_full_pace()).await;
    let members = cluster.etcd_pods();

    helm(&cluster, &format!("{UPGRADE} --set image.repository=typo"));
    cluster.until_image_is_missing("ketcd-2");
    helm(&cluster, "rollback ketcd --wait");
    cluster.until_rolled_out();

    helm(&cluster, &format!("{UPGRADE} --set image.tag=typo"));
    cluster.until_image_is_missing("ketcd-2");
    cluster.kubectl("rollout undo statefulset/ketcd");
    cluster.until_rolled_out();
    helm(&cluster, &format!("{UPGRADE} --set image.tag=next --force-conflicts --wait"));
    assert_eq!(cluster.etcd_pods(), members);
    cluster.run_job("backup");

    helm(&cluster, &format!("{UPGRADE} --set etcd.resources.limits.memory=2Gi --wait"));
    cluster.until_rolled_out();
    assert_eq!(cluster.kubectl("get pod ketcd-etcd-0 -o jsonpath={.spec.containers..limits.memory}"), "2Gi");
    assert_eq!(load.finish(&mut cluster).await.lost(), 0);
    helm(&cluster, "uninstall ketcd");
    assert_eq!(
        cluster.kubectl("get pvc ketcd-backups -o jsonpath={.status.phase}{..deletionTimestamp}"),
        "Bound"
    );
    cluster.delete();
}

/// The image with the tag of these charts has the present program: `make upgrades` has the earlier ones.
#[test]
fn released_charts_are_upgraded_with_their_values() {
    for release in harness::RELEASED_CHARTS {
        let commit =
            std::fs::read_to_string(format!("tests/integration/released/versions/{release}/commit")).unwrap();
        let commit = commit.trim();
        let cluster = Cluster::empty(&format!("from-{commit}"), 3);
        let folder = directory();
        let folder = folder.path().display();
        run("sh", &["-c", &format!("git archive {commit} deploy/helm | tar -x -C {folder}")]);
        helm(&cluster, &format!("install ketcd {folder}/deploy/helm/ketcd --wait"));
        cluster.kubectl("exec ketcd-0 -- ketcd topic create before");
        let members = cluster.etcd_pods();
        helm(&cluster, &format!("{UPGRADE} --wait"));
        assert_eq!(
            cluster.kubectl("get pod ketcd-0 -o jsonpath={.spec..image}"),
            concat!("ketcd:", env!("CARGO_PKG_VERSION"))
        );
        assert_eq!(cluster.etcd_pods(), members);
        cluster.kubectl("exec ketcd-0 -- ketcd topic describe before");
        cluster.delete();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_brokers_without_zones_place_no_two_replicas_on_one_node() {
    let cluster = Cluster::empty("nodes", 5);
    let without_zones = r#"--set-json extraEnv=[{"name":"ZONE","value":""}]"#;
    helm(&cluster, &format!("install ketcd deploy/helm/ketcd --wait --set replicas=5 {without_zones}"));
    cluster.kubectl(&format!("exec ketcd-0 -- ketcd topic create {TOPIC} -p 20"));
    let nodes: Vec<String> = (0..5).map(|id| cluster.node_of(&format!("ketcd-{id}"))).collect();
    let view =
        client::until(&cluster.bootstraps(), TOPIC, "it is known", |view| view.partitions.len() == 20).await;
    for known in view.partitions.values() {
        let used: BTreeSet<_> = known.replicas.iter().map(|id| &nodes[*id as usize]).collect();
        assert_eq!(used.len(), 3, "{:?} on {nodes:?}", known.replicas);
    }
    cluster.delete();
}

#[test]
fn installation_gives_etcd_a_login_and_has_room_for_a_release_with_another_name() {
    let cluster = Cluster::empty("login", 3);
    create_login("login");
    let notes = run("helm", &["install", "ketcd", "deploy/helm/ketcd", "--namespace", "login"]);
    assert!(!notes.contains("WARNING"), "{notes}");
    cluster.until_rolled_out();
    let status = cluster.kubectl("exec ketcd-etcd-0 -- etcdctl auth status");
    assert!(status.contains("Authentication Status: true"), "{status}");

    helm(&cluster, "install shop deploy/helm/ketcd --wait --set-string nameOverride=queue,replicas=1");
    cluster.until_health("shop-queue-0", "  healthy  1 broker");
    cluster.until_health("ketcd-0", "  healthy  3 brokers");
    cluster.delete();
}

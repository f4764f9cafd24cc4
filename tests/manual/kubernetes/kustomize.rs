//! Mistakes with an overlay and the ways back, under load; and the upgrade of an overlay with `--prune`.

use std::time::Instant;

use harness::load::history::now_ms;
use harness::load::{Load, Workload};
use tempfile::TempDir;

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{attempt, documented, print_time, run, script, until_says};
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

/// The ways in which `kubectl apply` finds the objects that have left an overlay.
const PRUNING: [&str; 4] = [
    "-l app.kubernetes.io/instance=ketcd",
    "--all --prune-allowlist=core/v1/PersistentVolumeClaim",
    "--applyset=configmap/applied",
    "--applyset=configmap/applied --server-side",
];

/// A user's overlay for production with backups, beside a copy of the folder `deploy`. Its pods need not run.
struct OwnOverlay {
    cluster: Cluster,
    folder: TempDir,
    pruning: &'static str,
}

impl OwnOverlay {
    /// Installs the overlays of 0.7.0, which list the namespace and the claim of the backups.
    fn install(namespace: &str, pruning: &'static str) -> Self {
        // The namespace gets its label for pod security from the overlay.
        run("kubectl", &["create", "namespace", namespace]);
        let cluster = Cluster { namespace: namespace.to_owned(), brokers: 3 };
        let overlay = Self { cluster, folder: harness::directory(), pruning };
        let commit = "$(cat tests/integration/released/versions/0.7.0/commit)";
        overlay.shell(&format!("git archive {commit} deploy | tar -xC $0")).unwrap();
        overlay.name("production", "backup");
        overlay.apply().unwrap();
        until_says("data-ketcd-2", || overlay.cluster.attempt("get pvc"));
        overlay
    }

    /// Runs a script, in which `$0` is the folder of the overlay.
    fn shell(&self, script: &str) -> Result<String, String> {
        attempt("sh", &["-ec", script, self.folder.path().to_str().unwrap()])
    }

    fn name(&self, overlay: &str, component: &str) {
        let text = format!(
            "{{namespace: {}, resources: [deploy/kubernetes/overlays/{overlay}], components: \
             [deploy/kubernetes/components/{component}]}}",
            self.cluster.namespace
        );
        std::fs::write(self.folder.path().join("kustomization.yaml"), text).unwrap();
    }

    fn fetch_this_version(&self) {
        self.shell("rm -r $0/deploy; cp -r deploy $0").unwrap();
    }

    fn apply(&self) -> Result<String, String> {
        let Self { cluster: Cluster { namespace, .. }, pruning, .. } = self;
        self.shell(&format!("KUBECTL_APPLYSET=true kubectl -n {namespace} apply -k $0 --prune {pruning}"))
    }

    /// A text that changes when the namespace or a claim is replaced, or is about to be deleted.
    fn data(&self) -> String {
        self.cluster.kubectl(&format!(
            "get namespace/{} pvc/ketcd-backups pvc/data-ketcd-0 pvc/data-ketcd-1 pvc/data-ketcd-2 -o \
             jsonpath={{.items[*].metadata.uid}}{{..deletionTimestamp}}",
            self.cluster.namespace
        ))
    }
}

#[test]
fn upgrade_with_pruning_fails_unchanged_and_keeps_all_data_after_the_step_of_the_changelog() {
    for (number, pruning) in PRUNING.into_iter().enumerate() {
        let namespace = format!("upgraded-{number}");
        let overlay = OwnOverlay::install(&namespace, pruning);
        let data = overlay.data();

        overlay.fetch_this_version();
        for (resource, component) in [("production", "backup-jobs"), ("production-brokers", "backup")] {
            overlay.name(resource, component);
            overlay.apply().expect_err("an old name is refused");
        }
        assert_eq!(overlay.data(), data, "{pruning}");

        let step = documented("docs/changelog.md", "last-applied-configuration-");
        overlay.shell(&step.replace("namespace=ketcd", &format!("namespace={namespace}"))).unwrap();
        overlay.name("production-brokers", "backup-jobs");
        overlay.apply().unwrap();
        assert_eq!(overlay.data(), data, "{pruning}");

        overlay.shell("kubectl delete -k $0").unwrap();
        assert_eq!(overlay.data(), data, "{pruning}");
        let shown = overlay.cluster.kubectl(&format!("get namespace {namespace} --show-labels"));
        assert!(shown.contains("pod-security.kubernetes.io/enforce=restricted"), "{shown}");
        overlay.cluster.delete();
    }
}

/// This shows that the step of the changelog is needed, and that the test above would notice its failure.
#[test]
fn upgrade_with_pruning_and_the_new_names_alone_would_delete_data() {
    for (number, pruning) in PRUNING.into_iter().enumerate() {
        let overlay = OwnOverlay::install(&format!("unprepared-{number}"), pruning);
        overlay.fetch_this_version();
        overlay.name("production-brokers", "backup-jobs");

        let applied = overlay.apply().unwrap();
        assert!(applied.contains("persistentvolumeclaim/ketcd-backups pruned"), "{pruning}: {applied}");
        overlay.cluster.delete();
    }
}

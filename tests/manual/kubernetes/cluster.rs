//! Brokers in pods, with the interface that the load of `tests/system/cluster` needs.

use std::path::PathBuf;

use harness::client;
use harness::load::Target;

use crate::kubernetes::commands::{LIMIT, attempt, kubectl, until_says};

/// The secret with which the bundled etcd asks for a login.
pub fn create_login(namespace: &str) {
    kubectl(
        namespace,
        &[
            "create",
            "secret",
            "generic",
            "ketcd-etcd-login",
            "--from-literal=user=root",
            "--from-literal=password=secret",
        ],
    );
}

/// The brokers of one namespace.
pub struct Cluster {
    pub namespace: String,
    pub brokers: i32,
}

impl Cluster {
    /// Creates a namespace that allows only restricted pods, for brokers that are still to be installed.
    pub fn empty(namespace: &str, brokers: i32) -> Self {
        // A script may have created it for its secrets.
        let _ = attempt("kubectl", &["create", "namespace", namespace]);
        let cluster = Self { namespace: namespace.to_owned(), brokers };
        cluster.kubectl(&format!(
            "label --overwrite namespace {namespace} pod-security.kubernetes.io/enforce=restricted"
        ));
        cluster
    }

    /// Applies an overlay to a new namespace, and waits until its pods are ready.
    pub fn apply(overlay: &str, namespace: &str, brokers: i32) -> Self {
        let cluster = Self::empty(namespace, brokers);
        create_login(namespace);
        cluster.apply_overlay(overlay);
        cluster
    }

    pub fn apply_overlay(&self, overlay: &str) {
        self.kubectl(&format!("apply -k deploy/kubernetes/overlays/{overlay}"));
        self.until_rolled_out();
    }

    /// Runs kubectl with the words of `command`.
    pub fn kubectl(&self, command: &str) -> String {
        self.attempt(command).unwrap_or_else(|error| panic!("kubectl {command}: {error}"))
    }

    pub fn attempt(&self, command: &str) -> Result<String, String> {
        attempt(
            "kubectl",
            &["--namespace", &self.namespace].into_iter().chain(command.split(' ')).collect::<Vec<_>>(),
        )
    }

    /// Waits until a pod's container cannot get its image.
    pub fn until_image_is_missing(&self, pod: &str) {
        until_says("Image", || self.attempt(&format!("get pod {pod} -o jsonpath={{..waiting.reason}}")));
    }

    /// Something that changes when a pod of etcd is replaced, or is about to be.
    pub fn etcd_pods(&self) -> String {
        self.kubectl(
            "get pods -l app.kubernetes.io/name=ketcd-etcd -o \
             jsonpath={.items[*].metadata.uid}{..deletionTimestamp}",
        )
    }

    /// The steps of docs/etcd.md.
    pub fn restart_etcd(&self) {
        for member in 0..3 {
            self.kubectl(&format!("delete pod ketcd-etcd-{member}"));
            self.kubectl(&format!("rollout status statefulset/ketcd-etcd {LIMIT}"));
        }
    }

    /// Runs a job of the CronJob `ketcd-NAME`, and returns its output.
    pub fn run_job(&self, name: &str) -> String {
        self.kubectl(&format!("create job {name} --from=cronjob/ketcd-{name}"));
        self.kubectl(&format!("wait --for=condition=Complete job/{name} {LIMIT}"));
        self.kubectl(&format!("logs job/{name}"))
    }

    /// Waits until `ketcd cluster health` in a pod says this.
    pub fn until_health(&self, pod: &str, part: &str) -> String {
        until_says(part, || self.attempt(&format!("exec {pod} -- ketcd cluster health")))
    }

    /// Waits until all pods of every StatefulSet are ready and have the newest template.
    pub fn until_rolled_out(&self) {
        for set in kubectl(&self.namespace, &["get", "statefulsets", "-o", "name"]).lines() {
            kubectl(&self.namespace, &["rollout", "status", set, LIMIT]);
        }
    }

    /// Deletes the namespace with everything in it. Its pods are killed: without their etcd, brokers would
    /// wait 90 s.
    pub fn delete(self) {
        self.kubectl("delete statefulsets --all --cascade=orphan");
        self.kubectl("delete pods --all --now --wait=false");
        self.kubectl(&format!("delete namespace {} --wait=false", self.namespace));
    }

    /// The number of the node on which a pod runs.
    pub fn node_of(&self, pod: &str) -> String {
        let node = kubectl(&self.namespace, &["get", "pod", pod, "-o", "jsonpath={.spec.nodeName}"]);
        node.strip_prefix("node-").expect("a pod on a node").to_owned()
    }

    pub fn running(&self) -> Vec<i32> {
        (0..self.brokers).collect()
    }

    fn bootstrap(&self, id: i32) -> String {
        format!("ketcd-{id}.ketcd.{}:9092", self.namespace)
    }

    pub async fn until_in_sync(&self, topic: &str) {
        client::until_in_sync(&self.bootstraps(), topic).await;
    }
}

/// The Kubernetes is gone by the time somebody reads why a test has failed.
impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for command in ["get pods,pvc,endpointslices -o wide", "events --types=Warning"] {
                eprintln!("{}", self.attempt(command).unwrap_or_else(|error| error));
            }
        }
    }
}

impl Target for Cluster {
    fn bootstraps(&self) -> Vec<String> {
        self.running().into_iter().map(|id| self.bootstrap(id)).collect()
    }

    fn answering(&self) -> Vec<String> {
        self.bootstraps()
    }

    /// The path of a broker's logs on this machine: the volume of its claim.
    fn data_of(&self, id: i32) -> PathBuf {
        let claim = format!("data-ketcd-{id}");
        let volume = kubectl(&self.namespace, &["get", "pvc", &claim, "-o", "jsonpath={.spec.volumeName}"]);
        let path = kubectl(&self.namespace, &["get", "pv", &volume, "-o", "jsonpath={.spec.local.path}"]);
        PathBuf::from(path).join("log")
    }

    /// Nothing to do: each fault heals itself.
    fn heal(&mut self) {}

    /// Asserts that no broker panicked, in its current container or the previous one.
    fn assert_all_well(&mut self) {
        for id in self.running() {
            let pod = format!("ketcd-{id}");
            let previous = ["--namespace", &self.namespace, "logs", "--previous", &pod];
            let logs = kubectl(&self.namespace, &["logs", &pod])
                + &attempt("kubectl", &previous).unwrap_or_default();
            assert!(!logs.contains("panicked at"), "{pod}:\n{logs}");
        }
    }

    /// Asserts that the number of registered brokers is the number of pods.
    async fn assert_etcd_is_tidy(&self) {
        let get = [
            "exec",
            "ketcd-etcd-0",
            "--",
            "etcdctl",
            "get",
            "--keys-only",
            "--prefix",
            "/ketcd/ketcd/brokers/live/",
        ];
        let live = kubectl(&self.namespace, &get);
        assert_eq!(live.split_whitespace().count(), self.brokers as usize, "{live}");
    }
}

//! "On Kubernetes" of docs/migration.md. The pods of Kafka only have its volumes and files: the real brokers
//! run beside the nodes, on those volumes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use harness::disk::{checksums, files_below};
use harness::zookeeper::{KafkaBroker, ZooKeeper};
use harness::{directory, eventually_blocking, program};
use tempfile::TempDir;

use crate::kubernetes::cluster::{Cluster, create_login};
use crate::kubernetes::commands::{LIMIT, attempt, documented, run, until_says};
use crate::kubernetes::helm::{UPGRADE, helm};

/// The address of the tests in the network of the nodes.
const HOST: &str = "10.100.0.1";

struct Layout {
    namespace: &'static str,
    version: &'static str,
    label: &'static str,
    group: u32,
    ids: [i32; 3],
    volume: &'static str,
    log_dir: fn(i32) -> String,
    properties: &'static str,
    retention_hours: &'static str,
}

const STRIMZI: Layout = Layout {
    namespace: "strimzi",
    version: "3.9",
    label: "strimzi.io/cluster",
    group: 0,
    ids: [0, 1, 5],
    volume: "/var/lib/kafka/data-0",
    log_dir: |id| format!("kafka-log{id}"),
    properties: "/tmp/strimzi.properties",
    retention_hours: "${strimzienv:HOURS}",
};

const BITNAMI: Layout = Layout {
    namespace: "bitnami",
    version: "2.8",
    label: "app.kubernetes.io/instance",
    group: 1001,
    ids: [100, 101, 102],
    volume: "/bitnami/kafka",
    log_dir: |_| "data".to_owned(),
    properties: "/opt/bitnami/kafka/config/server.properties",
    retention_hours: "2160",
};

struct Move {
    cluster: Cluster,
    layout: Layout,
    kafka: Vec<KafkaBroker>,
    zookeeper: ZooKeeper,
    home: TempDir,
}

impl Move {
    /// Starts Kafka, with the records `a` and `b` in the topic `t`.
    fn start(layout: Layout) -> Self {
        run("kubectl", &["create", "namespace", layout.namespace]);
        create_login(layout.namespace);
        let cluster = Cluster { namespace: layout.namespace.to_owned(), brokers: 3 };
        let zookeeper = ZooKeeper::start(layout.version, HOST);
        let mut this = Self { cluster, layout, kafka: Vec::new(), zookeeper, home: directory() };
        this.create_pods();
        this.kafka = (0..3).map(|pod| this.start_broker(pod)).collect();

        let address = &this.kafka[0].address;
        eventually_blocking("it is created", || {
            program::run(&["topic", "create", "t", "-r", "3", "-b", address]).code == 0
        });
        program::run_with(&["topic", "produce", "t", "-b", address], "a\nb\n").ok();
        this
    }

    fn create_pods(&self) {
        let Layout { label, group, volume, properties, .. } = self.layout;
        let files = self.zookeeper.file("");
        run("chmod", &["-R", "a+rX", files.to_str().unwrap()]);
        let manifest = include_str!("kafka-pods.yaml")
            .replace("@LABEL@", label)
            .replace("\"@GROUP@\"", &group.to_string())
            .replace("@VOLUME@", volume)
            .replace("@CONFIG@", properties.rsplit_once('/').unwrap().0)
            .replace("@FILES@", files.to_str().unwrap());
        let path = self.home.path().join("pods.yaml");
        fs::write(&path, manifest).unwrap();
        self.cluster.kubectl(&format!("apply -f {}", path.display()));
        self.cluster.until_rolled_out();
    }

    fn start_broker(&self, pod: usize) -> KafkaBroker {
        let Layout { ids, log_dir, properties, retention_hours, .. } = self.layout;
        let volume =
            self.cluster.kubectl(&format!("get pvc data-shop-kafka-{pod} -o jsonpath={{.spec.volumeName}}"));
        self.cluster.kubectl(&format!(
            r#"patch pv {volume} -p {{"spec":{{"persistentVolumeReclaimPolicy":"Delete"}}}}"#
        ));
        let path = self.cluster.kubectl(&format!("get pv {volume} -o jsonpath={{.spec.local.path}}"));
        let mut broker =
            self.zookeeper.broker(ids[pod], "PLAINTEXT", &Path::new(&path).join(log_dir(ids[pod])), "");
        broker.start();

        let text = fs::read_to_string(&broker.properties).unwrap();
        let text = text
            .replace(&path, self.layout.volume)
            .replace(self.zookeeper.file("").to_str().unwrap(), "/secrets/");
        let name = format!("shop-kafka-{pod}/{}", properties.rsplit_once('/').unwrap().1);
        fs::write(self.zookeeper.file(&name), format!("{text}log.retention.hours={retention_hours}\n"))
            .unwrap();
        broker
    }

    /// Runs the block of the document that contains `part`, with `more` words at its end.
    fn step(&self, part: &str, more: &str) -> Result<String, String> {
        let commands = documented("docs/migration.md", part)
            .replace(" kafka ", &format!(" {} ", self.layout.namespace))
            .replace("values.yaml", self.home.path().join("values.yaml").to_str().unwrap());
        attempt("sh", &["-ec", &format!("{} {more}", commands.trim_end())])
    }

    /// The first two steps.
    fn prepare_and_stop(&mut self) {
        self.step("adopt.sh prepare", "").unwrap();
        assert!(self.step("adopt.sh rebind", "").unwrap_err().contains("still uses"));
        for broker in self.kafka.iter_mut().rev() {
            broker.process.stop();
            run("chown", &["-R", &format!("1001:{}", self.layout.group), broker.log_dir.to_str().unwrap()]);
        }
        self.cluster.kubectl("scale statefulset shop-kafka --replicas 0");
        self.cluster.kubectl(&format!("wait --for=delete pods -l app=kafka {LIMIT}"));
    }

    fn confirm(&self) {
        let plan = until_says("To be imported", || {
            self.cluster.attempt("exec ketcd-0 -c adopt -- ketcd adopt --join")
        });
        assert!(plan.contains(" 0 B to copy"), "{plan}");
        assert!(!self.new_directory().exists());
        self.step("--join", "").unwrap();
        self.cluster.until_rolled_out();
        self.cluster.until_health("ketcd-0", "  healthy  3 brokers");
    }

    fn new_directory(&self) -> PathBuf {
        self.kafka[0].log_dir.with_file_name("log")
    }

    fn bootstrap(&self) -> String {
        format!("shop-kafka-bootstrap.{}:9092", self.layout.namespace)
    }
}

fn records(bootstrap: &str) -> String {
    eventually_blocking("the topic is served", || {
        let read =
            program::run(&["topic", "consume", "t", "--from", "start", "--exit-at-end", "-b", bootstrap]);
        if read.code == 0 { Ok(read.stdout) } else { Err(read.stderr) }
    })
}

#[test]
fn volumes_of_strimzi_are_adopted_and_freed() {
    let mut shop = Move::start(STRIMZI);
    shop.prepare_and_stop();
    let cluster = &shop.cluster;
    cluster.kubectl("get networkpolicy ketcd-adopt");

    // The shell empties the file of a step that is repeated too late.
    assert!(shop.step("adopt.sh prepare", "").unwrap_err().contains("adopt.sh values"));
    assert!(shop.step("adopt.sh rebind", "").unwrap_err().contains("would begin an empty cluster"));
    let values = run("deploy/adopt.sh", &["values", STRIMZI.namespace, "ketcd"]);
    fs::write(shop.home.path().join("values.yaml"), values).unwrap();

    shop.step("adopt.sh rebind", r"--set 'config.log\.retention\.hours=1'").unwrap();
    until_says("set log.retention.ms=7776000000", || cluster.attempt("logs ketcd-0 -c adopt"));
    helm(cluster, &format!(r"{UPGRADE} --set-string config.log\.retention\.ms=7776000000"));
    // These pods are replaced at once, and kubectl could wait for the end of their successors.
    cluster.kubectl("delete pods -l app.kubernetes.io/name=ketcd --wait=false");
    run("deploy/adopt.sh", &["rebind", STRIMZI.namespace, "ketcd"]);
    shop.confirm();
    assert_eq!(records(&shop.bootstrap()), "a\nb\n");
    assert_eq!(files_below(&shop.new_directory().join("t-0"), ".log")[0].metadata().unwrap().uid(), 1001);

    shop.step("--remove-old", "").unwrap();
    assert!(!shop.kafka[0].log_dir.join("t-0").exists());
    cluster.kubectl("delete secret ketcd-adopt");
    cluster.kubectl("delete pod ketcd-0");
    cluster.until_rolled_out();
    helm(cluster, &format!("{UPGRADE} --set adopt.enabled=false --wait"));
    assert_eq!(records(&shop.bootstrap()), "a\nb\n");

    shop.kafka[0].process.spawn();
    assert!(!shop.kafka[0].process.wait().success(), "Kafka would serve empty partitions");
    shop.cluster.delete();
}

#[test]
fn volumes_of_bitnami_are_adopted_and_given_back() {
    let mut shop = Move::start(BITNAMI);
    shop.prepare_and_stop();
    let before = checksums(&shop.kafka[0].log_dir);
    let logins = shop.home.path().join("logins.yaml");
    fs::write(&logins, documented("docs/migration.md", "extraVolumeMounts")).unwrap();
    shop.step("generic ketcd-logins", "").unwrap();
    shop.step("adopt.sh rebind", &format!("-f {}", logins.display())).unwrap();
    shop.confirm();

    let user = shop.home.path().join("user1.properties");
    fs::write(
        &user,
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=user1\nsasl.password=PASSWORD",
    )
    .unwrap();
    program::run_with(
        &["topic", "produce", "t", "-b", &shop.bootstrap(), "--command-config", user.to_str().unwrap()],
        "c\n",
    )
    .ok();
    let read =
        shop.cluster.kubectl("exec ketcd-0 -c ketcd -- ketcd topic consume t --from start --exit-at-end");
    assert_eq!(read.trim(), "a\nb\nc");

    shop.step("adopt.sh undo", "").unwrap();
    assert_eq!(checksums(&shop.kafka[0].log_dir), before);
    assert_eq!(
        shop.cluster.kubectl("get service shop-kafka-bootstrap -o jsonpath={.spec.selector.app}"),
        "kafka"
    );
    shop.cluster.kubectl("scale statefulset shop-kafka --replicas 3");
    shop.cluster.until_rolled_out();
    shop.kafka.iter_mut().for_each(KafkaBroker::start);
    assert_eq!(records(&shop.kafka[0].address), "a\nb\n");
    program::run_with(&["topic", "produce", "t", "-b", &shop.kafka[0].address], "d\n").ok();

    // The directories of the first attempt lack that record.
    shop.prepare_and_stop();
    shop.step("adopt.sh rebind", "").unwrap();
    until_says("since it was adopted", || shop.cluster.attempt("logs ketcd-0 -c adopt"));
    shop.cluster.delete();
}

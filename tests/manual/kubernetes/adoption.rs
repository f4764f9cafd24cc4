//! "On Kubernetes" of docs/migration.md. The pods of Kafka only have its volumes and files: the real brokers
//! run beside the nodes, on those volumes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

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
    /// More lines for the pods' files, which the real brokers do not read.
    settings: &'static str,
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
    settings: "log.retention.hours=${strimzienv:HOURS}
broker.rack=${strimzidir:/secrets:rack.id}
num.partitions=${strimzifile:/secrets/more.properties:partitions}
listener.name.plaintext.ssl.keystore.key=${strimzisecrets:strimzi/shop-kafka-0:shop-kafka-0.key}
config.providers=strimzienv,strimzidir,strimzifile,strimzisecrets
config.providers.strimzienv.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.strimzienv.param.allowlist.pattern=.*
config.providers.strimzidir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.strimzidir.param.allowed.paths=/opt/kafka
config.providers.strimzifile.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.strimzisecrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider",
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
    settings: "log.retention.hours=2160",
};

struct Move {
    cluster: Cluster,
    layout: Layout,
    kafka: Vec<KafkaBroker>,
    zookeeper: ZooKeeper,
    home: TempDir,
}

impl Move {
    /// Starts only ZooKeeper and the pods.
    fn without_kafka(layout: Layout) -> Self {
        run("kubectl", &["create", "namespace", layout.namespace]);
        create_login(layout.namespace);
        let cluster = Cluster { namespace: layout.namespace.to_owned(), brokers: 3 };
        let zookeeper = ZooKeeper::start(layout.version, HOST);
        let this = Self { cluster, layout, kafka: Vec::new(), zookeeper, home: directory() };
        this.create_pods();
        this
    }

    /// Starts Kafka, with the records `a` and `b` in the topic `t`.
    fn start(layout: Layout) -> Self {
        let mut this = Self::without_kafka(layout);
        this.kafka = (0..3).map(|pod| this.start_broker(pod)).collect();

        let address = &this.kafka[0].address;
        eventually_blocking("it is created", || {
            program::run(&["topic", "create", "t", "-r", "3", "-b", address]).code == 0
        });
        program::run_with(&["topic", "produce", "t", "-b", address], "a\nb\n").ok();
        this.give_files_to_user_of_pods();
        this
    }

    /// The real brokers run as root.
    fn give_files_to_user_of_pods(&self) {
        let owner = format!("1001:{}", self.layout.group);
        for broker in self.kafka.iter().filter(|broker| broker.log_dir.exists()) {
            // A running broker may rename a file meanwhile.
            eventually_blocking("the files have their owner", || {
                attempt("chown", &["-R", &owner, broker.log_dir.to_str().unwrap()])
            });
        }
    }

    fn create_pods(&self) {
        let Layout { label, group, volume, properties, .. } = self.layout;
        let files = self.zookeeper.file("");
        fs::write(files.join("rack.id"), "rack-a").unwrap();
        fs::write(files.join("more.properties"), "partitions=1").unwrap();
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

    fn volume_name(&self, pod: usize) -> String {
        self.cluster.kubectl(&format!("get pvc data-shop-kafka-{pod} -o jsonpath={{.spec.volumeName}}"))
    }

    /// The path of a pod's volume on this machine.
    fn volume_of(&self, pod: usize) -> PathBuf {
        self.cluster
            .kubectl(&format!("get pv {} -o jsonpath={{.spec.local.path}}", self.volume_name(pod)))
            .into()
    }

    /// Writes the `server.properties` that a pod has.
    fn write_properties(&self, pod: usize, text: &str) {
        let name = format!("shop-kafka-{pod}/{}", self.layout.properties.rsplit_once('/').unwrap().1);
        fs::write(self.zookeeper.file(&name), text).unwrap();
    }

    fn start_broker(&self, pod: usize) -> KafkaBroker {
        let Layout { ids, log_dir, settings, .. } = self.layout;
        self.cluster.kubectl(&format!(
            r#"patch pv {} -p {{"spec":{{"persistentVolumeReclaimPolicy":"Delete"}}}}"#,
            self.volume_name(pod)
        ));
        let path = self.volume_of(pod);
        let mut broker = self.zookeeper.broker(ids[pod], "PLAINTEXT", &path.join(log_dir(ids[pod])), "");
        broker.start();

        let text = fs::read_to_string(&broker.properties).unwrap();
        let text = text
            .replace(path.to_str().unwrap(), self.layout.volume)
            .replace(self.zookeeper.file("").to_str().unwrap(), "/secrets/");
        self.write_properties(pod, &format!("{text}{settings}\n"));
        broker
    }

    /// Runs the block of the document that contains `part`, with `more` words at its end.
    fn step(&self, part: &str, more: &str) -> Result<String, String> {
        let commands = documented("docs/migration.md", part)
            .replace(" kafka ", &format!(" {} ", self.layout.namespace))
            .replace("values.yaml", self.home.path().join("values.yaml").to_str().unwrap());
        attempt("sh", &["-ec", &format!("{} {more}", commands.trim_end())])
    }

    /// Runs the step `check` with `more` options, and asserts that it leaves nothing behind.
    fn check(&self, more: &str) -> Result<String, String> {
        let result = self.step("adopt.sh check", more);
        assert!(!self.cluster.kubectl("get pods,configmaps -o name").contains("ketcd"), "{result:?}");
        result
    }

    fn stop(&mut self) {
        assert!(self.step("adopt.sh rebind", "").unwrap_err().contains("still uses"));
        for broker in self.kafka.iter_mut().rev().filter(|broker| broker.log_dir.exists()) {
            broker.process.stop();
        }
        self.give_files_to_user_of_pods();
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

#[track_caller]
fn assert_says(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is missing in:\n{output}");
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
    shop.step("adopt.sh prepare", "").unwrap();

    let refusal = shop.check(r"--set 'config.log\.retention\.hours=1'").unwrap_err();
    assert_says(&refusal, &["set log.retention.ms=7776000000", "refused for these brokers: 0 1 5"]);
    let refusal = shop.check("--set image.tag=typo,image.pullPolicy=Never").unwrap_err();
    assert_says(&refusal, &["cannot start with these values", "typo"]);

    // Kubernetes must not give Kafka's files to this group.
    let report = shop.check("--set podSecurityContext.fsGroup=7").unwrap();
    assert_eq!(report.matches("the ends of the logs").count(), 3, "each volume is read: {report}");
    assert!(!report.contains("broker.rack"), "the zones are the racks: {report}");
    assert_eq!(shop.kafka[0].log_dir.metadata().unwrap().gid(), STRIMZI.group);
    assert!(!shop.new_directory().exists());

    // The scheduler keeps a pod with this selector away from the volumes on the other nodes.
    let without_zones = r"--set 'nodeSelector.kubernetes\.io/hostname=node-1' --set config.'broker\.rack'=";
    let report = shop.check(without_zones).unwrap();
    assert_says(&report, &["Not checked: the logs on the volume", "broker.rack"]);

    shop.stop();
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
    shop.step("adopt.sh prepare", "").unwrap();
    let logins = shop.home.path().join("logins.yaml");
    fs::write(&logins, documented("docs/migration.md", "extraVolumeMounts")).unwrap();
    let options = format!("-f {}", logins.display());
    assert_says(&shop.check(&options).unwrap_err(), &[r#"secret "ketcd-logins" not found"#]);
    shop.step("generic ketcd-logins", "").unwrap();
    let refusal = shop.check(&format!(r"{options} --set 'config.etcd\.insecure=false'")).unwrap_err();
    assert_says(&refusal, &["etcd.insecure", "do not stop Kafka"]);
    shop.check(&options).unwrap();

    shop.stop();
    let before = checksums(&shop.kafka[0].log_dir);
    shop.step("adopt.sh rebind", &options).unwrap();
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
    shop.step("adopt.sh prepare", "").unwrap();
    assert_says(&shop.check("").unwrap_err(), &["since it was adopted", "delete the claims of etcd"]);
    shop.stop();
    shop.step("adopt.sh rebind", "").unwrap();
    until_says("since it was adopted", || shop.cluster.attempt("logs ketcd-0 -c adopt"));
    shop.cluster.delete();
}

#[test]
fn empty_pod_takes_the_place_of_a_broker_that_is_dead_for_good() {
    let mut shop = Move::start(Layout { namespace: "dead", ids: [0, 1, 2], ..BITNAMI });
    shop.kafka[1].process.stop();
    fs::remove_dir_all(&shop.kafka[1].log_dir).unwrap();

    let report = shop.step("--without-broker 1 >", "").unwrap();
    assert_says(&report, &["ketcd-2, for Kafka's broker 2", "The check has passed"]);
    assert_says(&shop.check("").unwrap_err(), &["--without-broker"]);

    shop.stop();
    shop.step("adopt.sh rebind", "").unwrap();
    until_says("Done", || shop.step("--join --without-broker", "2>&1"));
    shop.cluster.until_rolled_out();
    assert_eq!(records(&shop.bootstrap()), "a\nb\n");

    shop.cluster.kubectl("exec ketcd-0 -c ketcd -- ketcd topic reassign t -r 3 --wait");
    shop.cluster.until_health("ketcd-1", "  healthy  3 brokers");
    shop.cluster.kubectl("get pvc data-shop-kafka-1");
    shop.cluster.delete();
}

#[test]
fn prepare_reads_kraft_brokers_and_refuses_pods_that_can_never_be_adopted() {
    const BROKER: &str = "process.roles=broker\nzookeeper.ssl.keystore.location=/gone";

    let shop = Move::without_kafka(Layout { namespace: "kraft", ..STRIMZI });
    let write = |pod: usize, settings: &str, identity: &str| {
        let log_dir = shop.volume_of(pod).join("log-dir");
        fs::create_dir_all(&log_dir).unwrap();
        fs::write(log_dir.join("meta.properties"), identity).unwrap();
        shop.write_properties(pod, &format!("log.dirs={}/log-dir\n{settings}\n", STRIMZI.volume));
    };
    write(0, BROKER, "version=0\nbroker.id=3\ncluster.id=one");
    write(1, BROKER, "version=1\nnode.id=4\ncluster.id=one");

    for (settings, identity, reason) in [
        ("process.roles=controller", "node.id=5\ncluster.id=one", "only a controller"),
        ("metadata.log.dir=/other/log", "node.id=5\ncluster.id=one", "has its metadata log in /other/log"),
        ("log.dirs=/volume/log", "node.id=5\ncluster.id=one", "needs the name log"),
        (BROKER, "node.id=5\ncluster.id=other", "different clusters"),
        (BROKER, "node.id=4\ncluster.id=one", "broker 4 is named twice"),
    ] {
        write(2, settings, identity);
        assert_says(&shop.step("adopt.sh prepare", "").unwrap_err(), &[reason]);
    }

    let two = ["prepare", "kraft", "ketcd", "-", "shop-kafka-0", "shop-kafka-1"];
    write(2, BROKER, "node.id=5\ncluster.id=one");
    assert_says(&attempt("deploy/adopt.sh", &two).unwrap_err(), &["shop-kafka-2 is a running broker"]);

    write(2, "process.roles=controller", "node.id=5\ncluster.id=one");
    let values = run("deploy/adopt.sh", &two);
    assert_says(&values, &["replicas: 2", "{3+ordinal}", r#"etcd: {storageClassName: ""}"#]);
    assert!(shop.cluster.attempt("get networkpolicy ketcd-adopt").is_err());
    shop.cluster.delete();
}

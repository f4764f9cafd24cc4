//! Three brokers with ZooKeeper move to ketcd as three parts, while their clients keep running.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use harness::disk::files_below;
use harness::etcd::Release;
use harness::zookeeper::{KafkaBroker, ZooKeeper};
use harness::{
    Broker, Etcd, Java, Process, Weight, block_on, directory, eventually_blocking, page_cache, program, skip,
};
use rustix::process::Signal;
use tempfile::TempDir;

use super::ends_with;
use crate::clients::family::{missing_kafka_or_python, python};
use crate::clients::kafka_tools::{Tools, assert_contains};

const SETTINGS: &str = concat!(
    r"
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=",
    r#"org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="admin" password="secret" user_admin="secret";
listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config="#,
    r"org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
super.users=User:admin
log.retention.hours=2160
min.insync.replicas=2
default.replication.factor=3
num.partitions=3
auto.create.topics.enable=false
log.cleaner.backoff.ms=200
password.encoder.secret=secret
",
);

const CONFIGS: &str = "kafka.admin.ConfigCommand";

/// What Kafka's tools create.
const FILL: [(&str, &str); 13] = [
    ("TopicCommand", "--create --topic orders"),
    ("TopicCommand", "--create --topic payments"),
    (
        "TopicCommand",
        "--create --topic state --config cleanup.policy=compact --config segment.ms=1 --config \
         min.cleanable.dirty.ratio=0.01",
    ),
    ("TopicCommand", "--create --topic bulk --partitions 1 --config segment.bytes=33554432"),
    (CONFIGS, "--alter --user alice --add-config SCRAM-SHA-512=[password=secret]"),
    (CONFIGS, "--alter --user alice --add-config producer_byte_rate=50000000"),
    (CONFIGS, "--alter --user CN=b/c --client app --add-config consumer_byte_rate=1000"),
    (CONFIGS, "--alter --client-defaults --add-config request_percentage=900"),
    (CONFIGS, "--alter --broker-defaults --add-config message.max.bytes=2000000"),
    (CONFIGS, "--alter --broker 1 --add-config listener.name.other.ssl.key.password=hidden"),
    (
        "AclCommand",
        "--add --allow-principal User:alice --operation All --topic * --group * --transactional-id payer",
    ),
    ("AclCommand", "--add --allow-principal User:alice --operation IdempotentWrite --cluster"),
    (
        "AclCommand",
        "--add --deny-principal User:alice --operation All --topic bul --resource-pattern-type prefixed",
    ),
];

struct Move {
    kafka: Vec<KafkaBroker>,
    zookeeper: ZooKeeper,
    home: TempDir,
}

impl Move {
    fn start(version: &'static str) -> Self {
        let home = directory();
        let zookeeper = ZooKeeper::start(version, "127.0.0.1");
        let broker =
            |id| zookeeper.broker(id, "SASL_PLAINTEXT", &home.path().join(format!("old/{id}")), SETTINGS);
        let mut kafka: Vec<KafkaBroker> = (1..=3).map(broker).collect();
        kafka.iter_mut().for_each(KafkaBroker::start);

        let this = Self { kafka, zookeeper, home };
        for (user, mechanism, module) in
            [("admin", "PLAIN", "plain.Plain"), ("alice", "SCRAM-SHA-512", "scram.Scram")]
        {
            let settings = format!(
                "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
                 sasl.jaas.config=org.apache.kafka.common.security.{module}LoginModule required \
                 username=\"{user}\" password=\"secret\";",
                this.bootstrap()
            );
            std::fs::write(this.path(user), settings).unwrap();
        }
        this
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    fn bootstrap(&self) -> String {
        self.kafka.iter().map(|broker| broker.address.as_str()).collect::<Vec<_>>().join(",")
    }

    fn tool(&self, tool: &str, words: &str) -> String {
        let words = format!("--bootstrap-server @ --command-config {} {words}", self.path("admin"));
        Tools::on(self.bootstrap()).unwrap().run(tool, &words.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command of ketcd as the administrator.
    fn ketcd(&self, words: &str, input: &str) -> String {
        let words = format!("{words} --command-config {}", self.path("admin"));
        program::run_with(&words.split(' ').collect::<Vec<_>>(), input).ok()
    }

    fn read(&self, topic: &str) -> Vec<String> {
        let done = python("staying.py").args([&self.bootstrap(), "read", topic]).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap().lines().map(str::to_owned).collect()
    }

    fn fill(&self, mebibytes: usize) {
        eventually_blocking("all brokers are known", || {
            self.tool("BrokerApiVersionsCommand", "").matches("(id: ").count() == 3
        });
        for (tool, words) in FILL {
            self.tool(tool, words);
        }
        let bulk =
            format!("--topic bulk --num-records {} --record-size 65536 --throughput -1", mebibytes * 16);
        self.tool("ProducerPerformance", &bulk);

        for value in ["old", "new"] {
            self.ketcd("topic produce state --key k", value);
        }
        self.ketcd("topic produce state --key k", "newest");
        eventually_blocking("the topic is compacted", || self.read("state").len() == 2);
        self.ketcd("config set --topic state min.compaction.lag.ms=86400000", "");
        self.tool(
            "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
            "--reset-offsets --group idle --topic bulk --to-offset 17 --execute",
        );
    }

    /// The lines that the same questions must get from both systems.
    fn state(&self) -> BTreeSet<String> {
        let commands =
            ["acl list", "quota list", "user list", "config describe", "config describe --topic state"];
        let mut text = commands.map(|command| self.ketcd(&format!("{command} -o plain"), "")).concat();
        // The last column is an age.
        text += self.ketcd("group lag idle -o plain", "").rsplit_once('\t').unwrap().0;
        text += self.ketcd("topic describe bulk", "").split(" partition").next().unwrap();
        text.lines().map(str::to_owned).collect()
    }

    fn start_clients(&self) -> [Process; 2] {
        let python = python("staying.py");
        let mut arguments: Vec<String> = python.get_args().map(|it| it.to_string_lossy().into()).collect();
        arguments.extend([self.bootstrap(), "run".to_owned()]);
        let mut librdkafka = Process::new("librdkafka", python.get_program(), &arguments);
        librdkafka.spawn();
        librdkafka.wait_for_line(0, "transaction is open");

        let clients = [librdkafka, Java::Kafka.spawn("Java", &["Staying", &self.path("alice")])];
        for client in &clients {
            client.wait_for_line(0, " java-100");
            client.wait_for_line(0, " librdkafka-100");
        }
        clients
    }

    /// Takes over one broker, with Kafka's file as ketcd's settings or with none. Returns whether it
    /// succeeded, and the output.
    fn adopt(&self, id: usize, has_settings: bool) -> (bool, String) {
        let KafkaBroker { log_dir, properties, .. } = &self.kafka[id - 1];
        let mut command = program::command();
        command.env(
            "KAFKA_OPTS",
            format!("-Djava.security.auth.login.config={}", self.zookeeper.file("jaas.conf").display()),
        );
        command.arg("adopt").arg(log_dir).args([
            "--part",
            "--yes",
            "--data",
            &self.path(&format!("new/{id}")),
        ]);
        command.arg("--kafka-config").arg(properties);
        if has_settings {
            command.arg("--config").arg(properties);
        }
        let done = command.output().unwrap();
        (done.status.success(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
    }

    fn join(&self, parts: usize, more: &str) -> String {
        let files: Vec<String> = (1..=parts).map(|id| self.path(&format!("new/{id}/ketcd-part"))).collect();
        ends_with(0, &format!("adopt {} --data {}", files.join(" "), self.path(more)))
    }

    fn start_ketcd(&self, id: usize, etcd: &Etcd) -> Broker {
        let properties = self.kafka[id - 1].properties.to_str().unwrap();
        let mut broker = Broker::with_arguments(&["broker", "--config", properties]).with_long_limits();
        broker.add_settings(&["cluster.name=shop", "etcd.insecure=true", "admin.listen=127.0.0.1:0"]);
        broker.add_settings(&[
            format!("etcd.endpoints={}", etcd.endpoint()),
            format!("log.dirs={}/{id}", self.path("new")),
        ]);
        broker.spawn();
        broker
    }

    fn check_refusals(&self) {
        let (is_done, text) = self.adopt(1, false);
        assert!(!is_done);
        assert_contains(&text, &["set log.retention.ms=7776000000", "ACLs would not", "logins would not"]);

        let adopt = format!(
            "adopt {} --data {} --zookeeper {}",
            self.path("old/1"),
            self.path("none"),
            self.zookeeper.address()
        );
        assert_contains(&ends_with(1, &adopt), &["no cluster of Kafka", "CHROOT"]);
        assert_contains(&ends_with(1, &format!("{adopt}/kafka")), &["/kafka/config/", "KAFKA_OPTS"]);
        assert_contains(&self.join(2, "none"), &["broker 3: not taken over", "orders-0,orders-1,orders-2"]);
    }
}

/// The fields of a client's lines that begin with `kind`.
fn reported(client: &Process, kind: &str) -> Vec<Vec<String>> {
    let fields = |line: &str| Some(line.strip_prefix(kind)?.split_whitespace().map(str::to_owned).collect());
    client.output().lines().filter_map(fields).collect()
}

/// Partition, offset and value of each of those lines.
fn records(client: &Process, kind: &str) -> BTreeSet<String> {
    reported(client, kind).iter().map(|fields| fields[..3].join(" ")).collect()
}

fn check_records(cluster: &Move, clients: &[Process; 2]) {
    let acknowledged: BTreeSet<String> =
        clients.iter().flat_map(|client| records(client, "acknowledged")).collect();
    let stored = cluster.read("orders");
    let values: BTreeSet<_> = stored.iter().map(|record| record.rsplit(' ').next()).collect();
    assert_eq!(values.len(), stored.len(), "a record was written twice");
    assert_eq!(acknowledged.difference(&stored.into_iter().collect()).next(), None);

    for client in clients {
        eventually_blocking("the group has skipped no record", || {
            records(client, "consumed").is_superset(&acknowledged)
        });
        assert_eq!(reported(client, "failed").first(), None);
    }

    clients[0].signal(Signal::USR1);
    clients[0].wait_for_line(0, "transaction is committed");
    eventually_blocking("the transaction is visible", || {
        cluster.read("payments") == ["0 2 before", "0 3 after"]
    });
}

fn moves_under_running_clients(version: &'static str) {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let Ok(etcd) = block_on(Etcd::start(Release::Current)).inspect_err(|why| skip(why)) else { return };
    let mebibytes = std::env::var("KETCD_MOVE_MIB").map_or(100, |size| size.parse().unwrap());
    let mut cluster = Move::start(version);
    cluster.fill(mebibytes);
    let clients = cluster.start_clients();
    let before = (cluster.state(), cluster.read("state"));
    assert_contains(&cluster.adopt(1, true).1, &["still registered in ZooKeeper: 1,2,3"]);
    let old = PathBuf::from(cluster.path("old"));
    page_cache::evict(&old);

    let begun = Instant::now();
    for broker in cluster.kafka.iter_mut().rev() {
        broker.process.stop();
    }
    let stopped = begun.elapsed();
    let unchanged = (versions_of_files(&old), cluster.zookeeper.state());

    for id in 1..=3 {
        let (is_done, text) = cluster.adopt(id, true);
        assert!(is_done, "{text}");
    }
    assert_contains(
        &cluster.join(3, "metadata --yes"),
        &["0 B to copy", "ssl.key.password", "it is encrypted"],
    );
    ends_with(
        0,
        &format!("meta copy --data {} --etcd {} --cluster shop", cluster.path("metadata"), etcd.endpoint()),
    );
    let adopted = begun.elapsed() - stopped;
    let read = page_cache::cached_bytes(&files_below(&old.join("1/bulk-0"), ".log")[0]);
    assert!(read < 1 << 20 || !page_cache::can_evict(), "{read} bytes of a sealed segment were read");

    let seen = clients.each_ref().map(Process::line_count);
    let _brokers = [1, 2, 3].map(|id| cluster.start_ketcd(id, &etcd));
    for (client, from) in clients.iter().zip(seen) {
        for partition in 0..3 {
            client.wait_for_line(from, &format!("acknowledged {partition}"));
        }
    }
    let longest_wait =
        |client| reported(client, "acknowledged").iter().map(|it| it[3].parse::<u64>().unwrap()).max();
    let [librdkafka, java] = clients.each_ref().map(longest_wait).map(Option::unwrap);
    println!(
        "Kafka {version}, {mebibytes} MiB a broker: its stop took {stopped:.1?}, the adoption {adopted:.1?}; \
         librdkafka waited {librdkafka} ms, Java {java} ms"
    );

    check_records(&cluster, &clients);
    assert_eq!(cluster.ketcd("topic strays -o plain", ""), "");
    assert_eq!((cluster.state(), cluster.read("state")), before);
    let denied = ends_with(1, &format!("topic describe bulk --command-config {}", cluster.path("alice")));
    assert_contains(&denied, &["ACL"]);
    cluster.check_refusals();
    assert_eq!((versions_of_files(&old), cluster.zookeeper.state()), unchanged);
}

/// Sizes and modification times. Checksums would add to the wait of the clients.
fn versions_of_files(directory: &Path) -> Vec<(u64, SystemTime, PathBuf)> {
    let version = |path: PathBuf| {
        let metadata = path.metadata().unwrap();
        (metadata.len(), metadata.modified().unwrap(), path)
    };
    files_below(directory, "").into_iter().map(version).collect()
}

#[test]
fn kafka_2_8_moves_under_running_clients() {
    moves_under_running_clients("2.8");
}

#[test]
fn kafka_3_9_with_tls_to_zookeeper_moves_under_running_clients() {
    moves_under_running_clients("3.9");
}

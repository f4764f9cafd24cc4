//! Clients outside reach all brokers at the one address of a real gateway.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use harness::{Java, directory, eventually_blocking, pause_blocking, peers};
use parking_lot::Mutex;

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::commands::{attempt, kubectl, print_time, run, until_says};

const BOOTSTRAP: &str = "bootstrap.kafka.example.com:443";
const OUTSIDE: &str = "tests/manual/kubernetes/cluster/outside.sh";

/// A program that is killed at the end of the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn outside(program: &Command) -> Command {
    let mut command = Command::new(OUTSIDE);
    command.arg(program.get_program()).args(program.get_args());
    command
}

/// The commands of the two client libraries.
struct Clients<'a> {
    folder: &'a Path,
}

impl Clients<'_> {
    fn librdkafka_settings(&self) -> Vec<String> {
        let settings = "security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-512 sasl.username=admin \
            sasl.password=a ssl.endpoint.identification.algorithm=https log_level=2";
        let trust = format!("ssl.ca.location={}/ca.crt", self.folder.display());
        settings.split(' ').map(str::to_owned).chain([trust]).collect()
    }

    fn kcat(&self, words: &str) -> Command {
        let mut kcat = Command::new("kcat");
        kcat.args(["-b", BOOTSTRAP, "-E"]).args(words.split(' '));
        for setting in self.librdkafka_settings() {
            kcat.args(["-X", &setting]);
        }
        outside(&kcat)
    }

    fn python_consumer(&self) -> Command {
        let mut python = Command::new(peers().join("python/bin/python"));
        python
            .args(["tests/manual/kubernetes/consumer.py", BOOTSTRAP, "orders"])
            .args(self.librdkafka_settings());
        outside(&python)
    }

    fn java(&self, words: &str) -> Command {
        let folder = self.folder.display();
        let file = self.folder.join("client.properties");
        let settings = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={folder}/ca.crt\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=admin password=a;\nretries=1000000\n"
        );
        if !file.exists() {
            std::fs::write(&file, settings).unwrap();
        }
        let common = ["--bootstrap-server", BOOTSTRAP, "--command-config", file.to_str().unwrap()];
        outside(&Java::Kafka.command(&words.split(' ').chain(common).collect::<Vec<_>>()))
    }
}

/// Gives a producer the lines `NAME-0:...`, `NAME-1:...` until `stop`.
fn produce(
    mut command: Command,
    name: &'static str,
    sent: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
) -> Running {
    let mut producer = Running(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap());
    let mut input = producer.0.stdin.take().unwrap();
    std::thread::spawn(move || {
        for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            writeln!(input, "{name}-{number}:{name}-{number}").unwrap();
            sent.fetch_add(1, Ordering::Relaxed);
            pause_blocking(Duration::from_millis(10));
        }
    });
    producer
}

/// Collects the distinct values that a consumer prints.
fn consume(mut command: Command) -> (Running, Arc<Mutex<BTreeSet<String>>>) {
    let mut consumer = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(consumer.0.stdout.take().unwrap()).lines();
    let read = Arc::<Mutex<BTreeSet<_>>>::default();
    let same = Arc::clone(&read);
    let values =
        lines.map_while(Result::ok).filter(|line| line.starts_with("java-") || line.starts_with("kcat-"));
    std::thread::spawn(move || values.for_each(|value| same.lock().extend([value])));
    (consumer, read)
}

#[test]
fn java_and_librdkafka_work_through_a_rolling_restart_and_a_scale_up() {
    let _gateway =
        Running(Command::new("tests/manual/kubernetes/gateway.sh").stdout(Stdio::null()).spawn().unwrap());
    until_says("traefik.io", || attempt("kubectl", &["get", "gatewayclass"]));
    let cluster = Cluster::empty("gateway", 3);
    let folder = directory();
    for script in ["tests/manual/kubernetes/tls-secret.sh", "tests/manual/kubernetes/users-secret.sh"] {
        run(script, &["gateway"]);
    }
    cluster.apply_overlay("external-gateway");
    cluster.kubectl("exec ketcd-0 -- ketcd topic create orders -p 8");
    let template = r#"go-template={{index .data "ca.crt" | base64decode}}"#;
    let authority = kubectl("gateway", &["get", "secret", "ketcd-tls", "-o", template]);
    std::fs::write(folder.path().join("ca.crt"), authority).unwrap();
    let clients = Clients { folder: folder.path() };
    let metadata = || Ok(String::from_utf8(clients.kcat("-L -t orders").output().unwrap().stdout).unwrap());
    until_says("broker 2 at broker-2.kafka.example.com:443", metadata);

    let sent = Arc::<AtomicUsize>::default();
    let stop = Arc::<AtomicBool>::default();
    let java = "org.apache.kafka.tools.ConsoleProducer --topic orders --reader-property parse.key=true \
         --reader-property key.separator=:";
    let producers = [
        (clients.java(java), "java"),
        (clients.kcat("-P -t orders -K : -X enable.idempotence=true"), "kcat"),
    ]
    .map(|(command, name)| produce(command, name, Arc::clone(&sent), Arc::clone(&stop)));
    let java = "org.apache.kafka.tools.consumer.ConsoleConsumer --topic orders --group java --from-beginning";
    let consumers = [clients.java(java), clients.python_consumer()].map(consume);
    let until_read = |what: &str, begun: Instant| {
        let sent = sent.load(Ordering::Relaxed);
        eventually_blocking(what, || consumers.iter().all(|(_, read)| read.lock().len() >= sent));
        print_time(&format!("{what}: both consumers have read {sent} records"), begun);
    };
    until_read("three brokers", Instant::now());

    let begun = Instant::now();
    cluster.kubectl("rollout restart statefulset/ketcd");
    cluster.until_rolled_out();
    until_read("a rolling restart", begun);

    let begun = Instant::now();
    cluster.kubectl("scale statefulset/ketcd --replicas=4");
    cluster.until_health("ketcd-0", "healthy  4 brokers");
    cluster.kubectl("exec ketcd-0 -- ketcd cluster rebalance --wait");
    until_says("leader 3", metadata);
    until_read("a fourth broker leads", begun);

    stop.store(true, Ordering::Relaxed);
    for mut producer in producers {
        assert!(producer.0.wait().unwrap().success());
    }
    until_read("the end", Instant::now());
    drop(consumers);
    cluster.delete();
}

//! A cluster of Apache Kafka moves to ketcd (`ketcd adopt`) and back (`ketcd export-kraft`). Kafka's tools
//! and `python/moving.py` fill it. Its answers to both are compared with those of ketcd.

use std::path::{Path, PathBuf};
use std::process::Output;

use harness::disk::files_below;
use harness::{Broker, Ports, Weight, directory, program, skip};
use serde_json::Value;
use tempfile::TempDir;

use crate::clients::family::Family::Java;
use crate::clients::family::{missing_kafka_or_python, python};
use crate::clients::kafka_tools::Tools;
use crate::clients::share::{SHARE_GROUPS, has_row};
use crate::clients::transactions::streams::{Instance, Numbers};
use crate::clients::transactions::streams_group::until_settled;

const DEFAULT_RETENTION: &str = "--kafka-default-retention";

/// Both systems keep access rules, and clients do not log in.
const SETTINGS: [&str; 22] = [
    "--set",
    "group.initial.rebalance.delay.ms=0",
    "--set",
    "group.consumer.min.heartbeat.interval.ms=500",
    "--set",
    "group.consumer.heartbeat.interval.ms=500",
    "--set",
    "share.coordinator.state.topic.num.partitions=3",
    "--set",
    "group.share.min.heartbeat.interval.ms=500",
    "--set",
    "group.share.heartbeat.interval.ms=500",
    "--set",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set",
    "allow.everyone.if.no.acl.found=true",
    "--set",
    "super.users=User:ANONYMOUS",
    "--set",
    "offsets.topic.num.partitions=5",
    "--set",
    "transaction.state.log.num.partitions=3",
];

/// What Kafka's tools configure while the brokers run: the options that name an entity, and its setting.
const DYNAMIC: [(&[&str], &str); 4] = [
    (&["--entity-type", "groups", "--entity-name", "workers"], "share.auto.offset.reset=earliest"),
    (&["--entity-type", "brokers", "--entity-default"], "message.max.bytes=2000000"),
    (&["--entity-type", "users", "--entity-name", "bob"], "producer_byte_rate=1000000"),
    (&["--entity-type", "groups", "--entity-name", "new-group"], "consumer.session.timeout.ms=50000"),
];

/// Runs a task of `moving.py` on a broker, and returns what it prints.
fn moving(task: &str, broker: &Broker, more: &[&str]) -> Value {
    try_moving(task, broker, more).unwrap_or_else(|errors| panic!("{task}: {errors}\n{}", broker.output()))
}

fn try_moving(task: &str, broker: &Broker, more: &[&str]) -> Result<Value, String> {
    let done = python("moving.py").args([task, &broker.bootstrap()]).args(more).output().unwrap();
    if !done.status.success() {
        return Err(String::from_utf8_lossy(&done.stderr).into_owned());
    }
    Ok(serde_json::from_slice(&done.stdout).unwrap_or_default())
}

fn ketcd(arguments: &[&str], paths: &[&Path]) -> Output {
    program::command().args(arguments).args(paths).output().unwrap()
}

/// Runs a command that must succeed.
fn ketcd_does(arguments: &[&str], paths: &[&Path]) {
    let done = ketcd(arguments, paths);
    assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
}

/// Runs an adoption that must be refused with `why`. Nothing may be written.
fn is_refused(directories: &[&Path], new: &Path, why: &str) {
    let done = ketcd(&["adopt", "--yes", DEFAULT_RETENTION, "--data"], &[&[new], directories].concat());
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.code() == Some(1) && errors.contains(why), "{why:?} is not in: {errors}");
    assert!(!new.exists() || std::fs::read_dir(new).unwrap().next().is_none(), "{why}: files were written");
}

/// Compares two states field by field, so that a failure shows the difference only.
fn assert_same(before: &Value, after: &Value, place: &str) {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => {
            assert!(before.keys().eq(after.keys()), "{place}: {:?} and {:?}", before.keys(), after.keys());
            before.iter().for_each(|(key, value)| assert_same(value, &after[key], &format!("{place}/{key}")));
        }
        _ => assert_eq!(before, after, "{place}"),
    }
}

/// A cluster of Apache Kafka. Its first broker is also the controller.
struct Kafka {
    brokers: Vec<Broker>,
    log_dirs: Vec<PathBuf>,
    _controller: Ports,
}

impl Kafka {
    /// Starts a broker in each of `homes`, with the log directories `log_dirs` in it.
    fn start(homes: Vec<TempDir>, log_dirs: &[&str]) -> Self {
        let ports = Ports::reserve();
        let controller = ports.first().to_string();
        let replicas = homes.len();
        let mut kafka = Self { brokers: Vec::new(), log_dirs: Vec::new(), _controller: ports };
        for (home, node) in homes.into_iter().zip(1u8..) {
            let here: Vec<PathBuf> = log_dirs.iter().map(|name| home.path().join(name)).collect();
            let names: Vec<String> = here.iter().map(|path| path.display().to_string()).collect();
            let own = [
                format!("log.dirs={}", names.join(",")),
                "initial.broker.registration.timeout.ms=600000".to_owned(),
                format!("offsets.topic.replication.factor={replicas}"),
                format!("transaction.state.log.replication.factor={replicas}"),
                format!("share.coordinator.state.topic.replication.factor={replicas}"),
            ];
            let node = node.to_string();
            let mut arguments = vec!["--quick-start", "--node", &node, "--controller", &controller];
            own.iter().for_each(|setting| arguments.extend(["--set", setting]));
            kafka
                .brokers
                .push(Broker::kafka(home.path(), &[&arguments, &SETTINGS[..]].concat()).owning(home));
            kafka.log_dirs.extend(here);
        }
        kafka.start_brokers();
        kafka
    }

    fn first(&self) -> &Broker {
        &self.brokers[0]
    }

    fn log_dirs(&self) -> Vec<&Path> {
        self.log_dirs.iter().map(PathBuf::as_path).collect()
    }

    fn kill(&mut self) {
        self.brokers.iter_mut().for_each(|broker| broker.kill());
    }

    /// Stops the controller last: the others need it to stop cleanly.
    fn stop(&mut self) {
        for broker in self.brokers.iter_mut().rev() {
            assert!(broker.stop().code().is_some());
        }
    }

    /// Starts all brokers at once, because each waits for the controller.
    fn start_brokers(&mut self) {
        std::thread::scope(|scope| {
            for broker in &mut self.brokers {
                scope.spawn(|| broker.start());
            }
        });
    }
}

/// Writes records and settings with Kafka's tools.
fn fill_with_tools(bootstrap: String) {
    let tools = Tools::on(bootstrap).expect("installed");
    let server = ["--bootstrap-server", "@"];
    let topic = ["--topic", "console"];
    tools.run("TopicCommand", &[&server[..], &topic, &["--create", "--partitions", "2"]].concat());
    let lines: String = (0..1_000).map(|line| format!("{}:line {line}\n", line % 10)).collect();
    let keys = ["--reader-property", "parse.key=true", "--reader-property", "key.separator=:"];
    let (status, printed) = tools.try_run("ConsoleProducer", &[&server[..], &topic, &keys].concat(), &lines);
    assert_eq!(status, 0, "{printed}");
    for (entity, setting) in DYNAMIC {
        let change = ["--alter", "--add-config", setting];
        tools.run("kafka.admin.ConfigCommand", &[&server[..], entity, &change].concat());
    }
}

/// What Kafka's tools print about the end of each partition and the dynamic settings.
fn state_by_tools(bootstrap: String) -> Vec<String> {
    let tools = Tools::on(bootstrap).expect("installed");
    let server = ["--bootstrap-server", "@"];
    let ends = tools.run("GetOffsetShell", &server);
    // There, ketcd appends a snapshot for Kafka's updates.
    let mut printed: Vec<String> =
        ends.lines().filter(|line| !line.starts_with("__share_group_state")).map(str::to_owned).collect();
    for (entity, _) in DYNAMIC {
        printed
            .push(tools.run("kafka.admin.ConfigCommand", &[&server[..], entity, &["--describe"]].concat()));
    }
    printed
}

/// Moves a cluster of `brokers` brokers, each with the log directories `log_dirs`: after kill -9, after a
/// clean stop, and back.
fn moves_to_ketcd_and_back(brokers: usize, log_dirs: &[&str]) {
    let _permit = Weight::Heavy.take();
    let homes = |_| directory();
    let mut kafka = Kafka::start((0..brokers).map(homes).collect(), log_dirs);
    let nodes = brokers.to_string();
    let start_ketcd = |data: TempDir| {
        Broker::dev(data.path(), &[&["--nodes", &nodes], &SETTINGS[..]].concat()).owning(data).started()
    };
    fill_with_tools(kafka.first().bootstrap());
    moving("fill", kafka.first(), &[&nodes]);
    let before = moving("state", kafka.first(), &[]);
    let printed = state_by_tools(kafka.first().bootstrap());
    let new = directory();
    is_refused(&kafka.log_dirs(), new.path(), "a broker uses this directory");
    kafka.kill();
    let killed = directory();
    ketcd_does(
        &["adopt", "--yes", DEFAULT_RETENTION, "--verify", "--data"],
        &[&[killed.path()], &kafka.log_dirs()[..]].concat(),
    );
    let adopted = start_ketcd(killed);
    assert_same(&before, &moving("state", &adopted, &[]), "after kill -9");
    assert_eq!(printed, state_by_tools(adopted.bootstrap()), "after kill -9");
    drop(adopted);

    // The old directories are unchanged: Kafka goes on with them.
    kafka.start_brokers();
    assert_same(&before, &moving("state", kafka.first(), &[]), "the original");
    kafka.stop();
    if brokers == 1 {
        damaged_copies_are_refused(&kafka.log_dirs[0]);
    }
    ketcd_does(
        &["adopt", "--yes", DEFAULT_RETENTION, "--data"],
        &[&[new.path()], &kafka.log_dirs()[..]].concat(),
    );
    let mut adopted = start_ketcd(new);
    assert_same(&before, &moving("state", &adopted, &[]), "after a clean stop");
    let read = moving("continue", &adopted, &[]);
    for (group, records) in [("classic-group", 20_000), ("new-group", 20_000), ("kafka-python-group", 2_000)]
    {
        let offsets = read[group].as_array().unwrap();
        assert!(offsets.windows(2).all(|pair| pair[0] != pair[1]), "{group} read a record twice");
        assert_eq!(offsets.len(), records, "{group}");
    }
    assert_eq!(read["workers"], serde_json::json!([30, 31, 32, 33, 34]));
    assert!(adopted.stop().success());

    let mut back = Kafka::start(moved_back(adopted.data(), brokers), &["log"]);
    let mut expected = before;
    let after = try_moving("state", back.first(), &[]).unwrap_or_else(|errors| {
        // Kafka 4.3.1 sometimes elects no leaders at its first start with a snapshot.
        eprintln!("Kafka is started again: {errors}");
        back.stop();
        back.start_brokers();
        moving("state", back.first(), &[])
    });
    // `continue` has changed these.
    for changed in ["committed offsets", "all records", "committed records"] {
        expected[changed] = after[changed].clone();
    }
    assert_same(&expected, &after, "in Kafka again");
    assert_eq!(after["committed offsets"]["new-group"], serde_json::json!([10_000, 10_000, 10_000]));
    let tools = Tools::on(back.first().bootstrap()).expect("installed");
    tools.run("FeatureCommand", &["--bootstrap-server", "@", "upgrade", "--release-version", "4.2"]);
    // The upgrade returns before Kafka's brokers have applied it.
    harness::eventually_blocking("Kafka shows the share group's offset", || {
        let described =
            tools.run(SHARE_GROUPS, &["--bootstrap-server", "@", "--describe", "--group", "workers"]);
        has_row(&described, &["workers", "jobs", "0", "35", "0"]).then_some(()).ok_or(described)
    });
}

/// Prepares the data of a stopped ketcd for Kafka: a directory for each broker, with its logs in `log`.
fn moved_back(adopted: &Path, brokers: usize) -> Vec<TempDir> {
    let homes: Vec<TempDir> = (0..brokers).map(|_| directory()).collect();
    let logs: Vec<PathBuf> = homes.iter().map(|home| home.path().join("log")).collect();
    for (log, node) in logs.iter().zip(1u8..) {
        let data = if brokers == 1 { adopted.to_owned() } else { adopted.join(format!("node-{node}")) };
        harness::copy_directory(&data, log);
    }
    if brokers == 1 {
        // Until Kafka has started, it can be repeated, also for another version.
        ketcd_does(&["export-kraft", "--kafka=3.7"], &[&logs[0]]);
        ketcd_does(&["export-kraft"], &[&logs[0]]);
        return homes;
    }
    // As on several machines.
    let one = ketcd(&["export-kraft"], &[&logs[0]]);
    assert!(String::from_utf8_lossy(&one.stderr).contains("its directories are not named"), "{one:?}");
    let metadata: Vec<String> =
        logs.iter().map(|log| format!("--metadata={}", log.join("ketcd-metadata").display())).collect();
    for log in &logs {
        let arguments = ["export-kraft"].into_iter().chain(metadata.iter().map(String::as_str));
        ketcd_does(&arguments.collect::<Vec<_>>(), &[log]);
    }
    homes
}

#[test]
fn kafka_cluster_moves_to_ketcd_and_back() {
    match missing_kafka_or_python() {
        Some(why) => skip(&why),
        None => moves_to_ketcd_and_back(1, &["log"]),
    }
}

#[test]
fn kafka_cluster_of_three_brokers_moves_to_ketcd_and_back() {
    match missing_kafka_or_python() {
        Some(why) => skip(&why),
        None => moves_to_ketcd_and_back(3, &["log", "log-2"]),
    }
}

#[test]
fn application_with_a_streams_group_goes_on_in_ketcd_and_in_kafka_again() {
    if let Some(why) = missing_kafka_or_python().or_else(|| Java.missing()) {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let mut kafka = Kafka::start(vec![directory()], &["log"]);
    let mut numbers = Numbers::create(kafka.first().bootstrap());
    let instance = Instance::start(kafka.first().bootstrap(), "streams");
    let mut in_kafka = Value::Null;
    numbers.count(200, || in_kafka = until_settled(kafka.first(), "streams", 2));
    assert!(
        kafka.first().run(&["group", "lag"]).ok().contains("digits"),
        "the commands know Kafka's streams groups"
    );
    // The members are still in the group when it is adopted.
    drop(instance);
    kafka.stop();

    let data = directory();
    ketcd_does(&["adopt", "--yes", DEFAULT_RETENTION, "--data"], &[data.path(), kafka.log_dirs()[0]]);
    let mut adopted = Broker::dev(data.path(), &SETTINGS).started();
    assert_eq!(until_settled(&adopted, "streams", 2)["members"], in_kafka["members"]);
    numbers.move_to(adopted.bootstrap());
    let instance = Instance::start(adopted.bootstrap(), "streams");
    numbers.count(200, || ());
    instance.stop();
    assert!(adopted.stop().success());

    let back = Kafka::start(moved_back(data.path(), 1), &["log"]);
    let tools = Tools::on(back.first().bootstrap()).expect("installed");
    tools.run("FeatureCommand", &["--bootstrap-server", "@", "upgrade", "--release-version", "4.2"]);
    until_settled(back.first(), "streams", 0);
    numbers.move_to(back.first().bootstrap());
    let instance = Instance::start(back.first().bootstrap(), "streams");
    numbers.count(200, || ());
    instance.stop();
}

#[test]
fn kafka_3_3_without_directory_ids_is_adopted() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let mut kafka = Broker::start_kafka(&["--kafka", "3.3"]);
    kafka.run(&["topic", "create", "t"]).ok();
    kafka.run_with(&["topic", "produce", "t"], "a\nb\n").ok();
    kafka.stop();

    let new = directory();
    ketcd_does(&["adopt", "--yes", DEFAULT_RETENTION, "--data"], &[new.path(), &kafka.data().join("log")]);
    let adopted = Broker::dev(new.path(), &[]).started();
    assert_eq!(adopted.run(&["topic", "consume", "t", "--from", "start", "--exit-at-end"]).ok(), "a\nb\n");
}

fn damaged_copies_are_refused(original: &Path) {
    let copy = |damage: &dyn Fn(&Path), why: &str| {
        let here = directory();
        let copy = here.path().join("copy");
        harness::copy_directory(original, &copy);
        damage(&copy);
        is_refused(&[&copy], &here.path().join("new"), why);
    };
    let change = |path: &Path, change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = std::fs::read(path).unwrap();
        change(&mut bytes);
        std::fs::write(path, bytes).unwrap();
    };
    copy(&|at| std::fs::remove_dir_all(at.join("orders-1")).unwrap(), "orders-1");
    copy(
        &|at| std::fs::remove_dir_all(at.join("__cluster_metadata-0")).unwrap(),
        "has the cluster's metadata",
    );
    copy(
        &|at| {
            let last = files_below(&at.join("orders-0"), ".log").pop().unwrap();
            change(&last, &|bytes| bytes.truncate(bytes.len() / 2));
        },
        "orders-0",
    );
    copy(
        &|at| {
            let log = files_below(&at.join("__cluster_metadata-0"), ".log").remove(0);
            change(&log, &|bytes| bytes[200] ^= 1);
        },
        "metadata cannot be read",
    );
    copy(
        &|at| {
            std::fs::write(at.join("meta.properties"), "version=0\nbroker.id=1\n").unwrap();
            std::fs::remove_dir_all(at.join("__cluster_metadata-0")).unwrap();
        },
        "--zookeeper HOSTS",
    );

    let here = directory();
    let other = here.path().join("other");
    std::fs::create_dir(&other).unwrap();
    let meta = std::fs::read_to_string(original.join("meta.properties")).unwrap();
    std::fs::write(other.join("meta.properties"), meta.replace("cluster.id=", "cluster.id=another-"))
        .unwrap();
    is_refused(&[original, &other], &here.path().join("new"), "different clusters");
}

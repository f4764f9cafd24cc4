//! Apache Kafka's command line tools, on a ketcd broker and its files. A JVM runs many of them, one after
//! another.

use std::collections::BTreeSet;
use std::path::Path;

use harness::disk::files_below;
use harness::{Broker, Java, skip};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::clients::agent::Agent;
use crate::clients::fixture::shared;

const TOOLS: &str = "org.apache.kafka.tools.";

/// The JVMs that run no tool at the moment.
static IDLE: Mutex<Vec<Agent>> = Mutex::new(Vec::new());

/// Sends `command` to an idle JVM, or to a new one.
fn ask(command: &Value) -> Value {
    let idle = IDLE.lock().pop();
    let mut jvm = idle.unwrap_or_else(|| {
        Agent::start("Kafka's tools", &mut Java::Kafka.command(&["-Dlog4j2.level=ERROR", "Tools"]))
    });
    let response = jvm.ask(command).unwrap_or_else(|| panic!("no answer to {command}\n{}", jvm.errors()));
    IDLE.lock().push(jvm);
    response
}

/// Kafka's tools and the broker that they use.
pub struct Tools {
    bootstrap: String,
}

impl Tools {
    /// The tools and the shared broker; `None` after a skip.
    pub fn here() -> Option<Self> {
        Self::on(shared().bootstrap().to_owned())
    }

    /// The tools, on the broker at `bootstrap`; `None` after a skip.
    pub fn on(bootstrap: String) -> Option<Self> {
        Java::Kafka.missing().inspect(|why| skip(why)).is_none().then_some(Self { bootstrap })
    }

    /// Runs `tool` and returns its output. `@` in `arguments` is replaced by the bootstrap address. Panics if
    /// the tool fails.
    pub fn run(&self, tool: &str, arguments: &[&str]) -> String {
        let (status, printed) = self.try_run(tool, arguments, "");
        assert_eq!(status, 0, "{tool} {arguments:?} printed:\n{printed}");
        printed
    }

    /// Same as [`Tools::run`], with `input` on stdin. Returns the exit status too.
    pub fn try_run(&self, tool: &str, arguments: &[&str], input: &str) -> (i64, String) {
        self.capture(tool, arguments, input, false)
    }

    /// Same as [`Tools::try_run`], without standard error.
    pub fn stdout_of(&self, tool: &str, arguments: &[&str], input: &str) -> (i64, String) {
        self.capture(tool, arguments, input, true)
    }

    fn capture(&self, tool: &str, arguments: &[&str], input: &str, only_stdout: bool) -> (i64, String) {
        let name = if tool.contains('.') { tool.to_owned() } else { format!("{TOOLS}{tool}") };
        let bootstrap = self.bootstrap.as_str();
        let arguments: Vec<&str> = arguments.iter().map(|a| if *a == "@" { bootstrap } else { a }).collect();
        let command = json!({
            "do": "run", "tool": name, "arguments": arguments, "input": input, "only_stdout": only_stdout,
        });
        let response = ask(&command);
        (
            response["status"].as_i64().expect("a status"),
            response["printed"].as_str().expect("text").to_owned(),
        )
    }

    /// The classes of all tools that Kafka has.
    pub fn all() -> BTreeSet<String> {
        let classes = ask(&json!({"do": "list"}));
        serde_json::from_value(classes).expect("names")
    }
}

/// Panics with the whole output unless it contains each of `parts`.
pub fn assert_contains(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "{part:?} is not in:\n{printed}");
    }
}

#[test]
fn topic_command_creates_describes_alters_and_deletes() {
    let Some(tools) = Tools::here() else { return };
    let topic = ["--bootstrap-server", "@", "--topic", "tool-topic"];
    let command = |more: &[&str]| tools.run("TopicCommand", &[&topic, more].concat());
    let created = command(&["--create", "--partitions", "2", "--config", "segment.bytes=1048576"]);
    assert_contains(&created, &["Created topic tool-topic."]);
    assert_contains(&command(&["--list"]), &["tool-topic"]);
    let described = command(&["--describe"]);
    assert_contains(
        &described,
        &["PartitionCount: 2", "ReplicationFactor: 1", "segment.bytes=1048576", "Partition: 1"],
    );
    command(&["--alter", "--partitions", "3"]);
    assert_contains(&command(&["--describe"]), &["PartitionCount: 3"]);
    command(&["--delete"]);
}

#[test]
fn feature_command_describes_upgrades_and_downgrades() {
    // Other tests write transactions to the shared broker, so it refuses the downgrade.
    let broker = Broker::start_dev(&[]);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let command = |more: &[&str]| tools.run("FeatureCommand", &[&["--bootstrap-server", "@"], more].concat());
    let at = |printed: &str, level: &str| {
        let line =
            printed.lines().find(|line| line.contains("ketcd.version")).expect("the feature").to_owned();
        let supported = line.contains("SupportedMinVersion: 1") && line.contains("SupportedMaxVersion: 2");
        assert!(supported && line.contains(&format!("FinalizedVersionLevel: {level}")), "{line}");
    };
    at(&command(&["describe"]), "2");
    assert_contains(&command(&["downgrade", "--feature", "ketcd.version=1"]), &["was downgraded to 1"]);
    at(&command(&["describe"]), "1");
    assert_contains(
        &command(&["upgrade", "--dry-run", "--feature", "ketcd.version=2"]),
        &["can be upgraded to 2"],
    );
    assert_contains(&command(&["upgrade", "--feature", "ketcd.version=2"]), &["was upgraded to 2"]);
    at(&command(&["describe"]), "2");
}

#[test]
fn config_command_describes_and_alters_topics_and_brokers() {
    let Some(tools) = Tools::here() else { return };
    tools.run("TopicCommand", &["--bootstrap-server", "@", "--create", "--topic", "tool-config"]);
    let topic = ["--bootstrap-server", "@", "--entity-type", "topics", "--entity-name", "tool-config"];
    let command = |more: &[&str]| tools.run("kafka.admin.ConfigCommand", &[&topic, more].concat());
    assert_contains(
        &command(&["--alter", "--add-config", "retention.ms=7200000"]),
        &["Completed updating config"],
    );
    assert_contains(&command(&["--describe"]), &["retention.ms=7200000", "DYNAMIC_TOPIC_CONFIG"]);
    assert_contains(&command(&["--describe", "--all"]), &["max.message.bytes=1048588", "DEFAULT_CONFIG"]);
    assert_contains(
        &command(&["--alter", "--delete-config", "retention.ms"]),
        &["Completed updating config"],
    );
    let described = command(&["--describe"]);
    assert!(!described.contains("retention.ms=7200000"), "{described}");
    let nodes = tools.run("BrokerApiVersionsCommand", &["--bootstrap-server", "@"]);
    let id =
        nodes.split("(id: ").nth(1).and_then(|rest| rest.split(' ').next()).expect("a broker id").to_owned();
    let broker =
        ["--bootstrap-server", "@", "--entity-type", "brokers", "--entity-name", &id, "--describe", "--all"];
    assert_contains(
        &tools.run("kafka.admin.ConfigCommand", &broker),
        &["log.dirs", "auto.create.topics.enable"],
    );
}

#[test]
fn tools_read_produced_records_from_broker_and_from_its_files() {
    let Some(tools) = Tools::here() else { return };
    let topic = "tool-perf";
    let create = ["--bootstrap-server", "@", "--create", "--topic", topic, "--partitions", "1"];
    tools.run("TopicCommand", &[&create[..], &["--config", "segment.bytes=1048576"]].concat());
    let producer =
        ["--bootstrap-server", "@", "--topic", topic, "--command-property", "compression.type=lz4"];
    let load = ["--num-records", "40000", "--record-size", "100", "--throughput", "-1"];
    let printed = tools.run("ProducerPerformance", &[&producer[..], &load].concat());
    assert_contains(&printed, &["40000 records sent"]);
    let ends = tools.run("GetOffsetShell", &["--bootstrap-server", "@", "--topic", topic]);
    assert_contains(&ends, &["tool-perf:0:40000"]);
    let begins =
        tools.run("GetOffsetShell", &["--bootstrap-server", "@", "--topic", topic, "--time", "earliest"]);
    assert_contains(&begins, &["tool-perf:0:0"]);
    let directories =
        tools.run("LogDirsCommand", &["--bootstrap-server", "@", "--describe", "--topic-list", topic]);
    assert_contains(&directories, &["\"partition\":\"tool-perf-0\"", "\"error\":null"]);
    assert!(!directories.contains("\"size\":0,"), "{directories}");

    let clients = shared();
    let Some(data) = clients.data() else { return };
    let of_topic = |suffix: &str| {
        let mut files = files_below(data, suffix);
        files
            .retain(|path| path.parent().and_then(Path::file_name).is_some_and(|name| name == "tool-perf-0"));
        assert!(!files.is_empty(), "no {suffix} file of {topic}");
        files.iter().map(|path| path.to_string_lossy().into_owned()).collect::<Vec<_>>()
    };
    // The active segment and its time index end in zeros, which the tool reads as records.
    let mut logs = of_topic(".log");
    logs.pop();
    let dump = tools.run("DumpLogSegments", &["--deep-iteration", "--files", &logs.join(",")]);
    assert_contains(&dump, &["baseOffset: 0 ", "compresscodec: lz4", "| offset: 20000 "]);
    assert!(!dump.contains("isvalid: false"), "{dump}");
    let mut indexes = of_topic(".timeindex");
    indexes.pop();
    assert!(!indexes.is_empty(), "more than one segment");
    indexes.extend(of_topic(".index"));
    let sane = tools.run("DumpLogSegments", &["--index-sanity-check", "--files", &indexes.join(",")]);
    assert!(!sane.contains("Found"), "{sane}");
}

#[test]
fn client_compatibility_test_passes() {
    let Some(tools) = Tools::here() else { return };
    tools.run("TopicCommand", &["--bootstrap-server", "@", "--create", "--topic", "tool-compatibility"]);
    let mut arguments =
        vec!["--bootstrap-server", "@", "--topic", "tool-compatibility", "--num-cluster-nodes", "1"];
    for feature in [
        "--offsets-for-times-supported",
        "--cluster-id-supported",
        "--create-topics-supported",
        "--describe-acls-supported",
        "--describe-configs-supported",
        "--idempotent-producer-supported",
    ] {
        arguments.extend([feature, "true"]);
    }
    arguments.extend(["--expect-record-too-large-exception", "false"]);
    tools.run("ClientCompatibilityTest", &arguments);
}

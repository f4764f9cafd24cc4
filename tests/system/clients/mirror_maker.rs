//! MirrorMaker 2 copies a topic and the offsets of its groups from Apache Kafka to ketcd, and back, while
//! `python/mirroring.py` moves the clients. It runs with the properties file of docs/migration.md.

use std::collections::BTreeSet;
use std::path::Path;

use harness::connect::Worker;
use harness::{Broker, Weight, directory, eventually_blocking, program, skip};
use ketcd::config::registry::TOPIC_KEYS;

use crate::clients::family::{missing_kafka_or_python, python};

const DOCUMENT: &str = include_str!("../../../docs/migration.md");

/// Settings of a topic that Kafka refuses, in the order of their names.
const REFUSED_BY_KAFKA: [&str; 3] =
    ["errors.deadletterqueue.group.enable=true", "ketcd.flush=ack", "log.validation=header"];

/// Both systems keep access rules, and new members of a group do not wait for others.
const SETTINGS: [&str; 8] = [
    "--set",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set",
    "super.users=User:ANONYMOUS",
    "--set",
    "offsets.topic.num.partitions=5",
    "--set",
    "group.initial.rebalance.delay.ms=0",
];

/// What the test adds: each cluster has one broker, and changes are copied sooner.
const EXTRA_SETTINGS: &str = "
heartbeats.topic.replication.factor = 1
checkpoints.topic.replication.factor = 1
offset-syncs.topic.replication.factor = 1
config.storage.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
offset.storage.partitions = 1
status.storage.partitions = 1
emit.checkpoints.interval.seconds = 1
sync.group.offsets.interval.seconds = 1
to.offset.flush.interval.ms = 1000
plugin.discovery = service_load
to.plugin.discovery = service_load
";

/// The properties file of the document, for two other clusters.
fn properties(from: &Broker, to: &Broker) -> String {
    let block =
        DOCUMENT.split("```properties mm2.properties\n").nth(1).and_then(|rest| rest.split("```").next());
    let mut text = block.expect("the document has it").to_owned();
    for (documented, here) in [
        ("ketcd-1:9092,ketcd-2:9092,ketcd-3:9092", from.bootstrap()),
        ("kafka-1:9092,kafka-2:9092,kafka-3:9092", to.bootstrap()),
        ("\nreplication.factor = 3\n", "\nreplication.factor = 1\n".to_owned()),
    ] {
        assert!(text.contains(documented), "the document has {documented:?}");
        text = text.replace(documented, &here);
    }
    text + EXTRA_SETTINGS
}

/// Runs a task of `mirroring.py`. `protocol` is the group protocol of its second group.
fn mirroring(protocol: &str, task: &str, clusters: &[&Broker], worker: Option<&Worker>) {
    let addresses = clusters.iter().map(|it| it.bootstrap());
    let done = python("mirroring.py").args([protocol, task]).args(addresses).output().unwrap();
    println!("{task}: {}", String::from_utf8_lossy(&done.stdout));
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(
        done.status.success(),
        "{task}: {errors}\n{}",
        worker.map(Worker::complaints).unwrap_or_default()
    );
}

/// Moves the clients of a topic while MirrorMaker runs.
fn move_clients(protocol: &str, from: &Broker, to: &Broker) {
    let directory = directory();
    let file = directory.path().join("mm2.properties");
    std::fs::write(&file, properties(from, to)).unwrap();
    compare_and_repair(&file);
    let class = "org.apache.kafka.connect.mirror.MirrorMaker";
    let worker = Worker::start(class, directory.path(), &[file]);
    mirroring(protocol, "move", &[from, to], Some(&worker));
    worker.stop();
    mirroring(protocol, "finish", &[to], None);
}

/// Runs the comparison of the document, and then the commands that it names. Returns its first output.
fn compare_and_repair(file: &Path) -> String {
    let compare = || program::ketcd(&["config", "compare", file.to_str().unwrap()]);
    let (code, text) = compare();
    let repairs: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(" ketcd ")?.1)).collect();
    assert_eq!(code, i32::from(!repairs.is_empty()), "{text}");

    for repair in repairs {
        program::run(&repair.split(' ').collect::<Vec<_>>()).ok();
    }
    eventually_blocking("the comparison passes", || compare().0 == 0);
    text
}

/// The topic's own settings that the other cluster lacks. MirrorMaker makes them also of what is set there
/// for all brokers.
fn different_settings(kafka: &Broker, ketcd: &Broker) -> Vec<String> {
    let [one, other] = [kafka, ketcd]
        .map(|broker| broker.run(&["config", "describe", "--topic", "orders", "-o", "plain"]).ok());
    let setting = |row: &str| row.split_whitespace().take(2).collect::<Vec<_>>().join("=");

    let mut different = BTreeSet::new();
    for (here, there) in [(&one, &other), (&other, &one)] {
        let own = here.lines().filter(|row| !row.contains("all brokers")).map(setting);
        different.extend(own.filter(|own| !there.lines().any(|row| setting(row) == *own)));
    }
    different.into_iter().collect()
}

/// Moves the clients from Apache Kafka to ketcd and back. `version` selects the broker of Kafka.
fn move_both_ways(version: &[&str], protocol: &str) {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let kafka = Broker::start_kafka(&[version, &SETTINGS].concat());
    let ketcd = Broker::start_dev(&SETTINGS);
    mirroring(protocol, "fill", &[&kafka], None);
    move_clients(protocol, &kafka, &ketcd);
    assert_eq!(different_settings(&kafka, &ketcd), Vec::<String>::new());

    ketcd.run(&[&["config", "set", "--topic", "orders"], &REFUSED_BY_KAFKA[..]].concat()).ok();
    // On the way back the topic is copied from its first record, so the old one must go.
    mirroring(protocol, "forget", &[&kafka], None);
    move_clients(protocol, &ketcd, &kafka);
    assert_eq!(different_settings(&kafka, &ketcd), REFUSED_BY_KAFKA);
}

#[test]
fn comparison_names_what_to_set_before_anything_is_copied() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let kafka = Broker::start_kafka(&["--kafka", "3.9", "--set", "log.retention.hours=2160"]);
    let ketcd = Broker::start_dev(&[]);
    let directory = directory();
    let file = directory.path().join("mm2.properties");
    std::fs::write(&file, properties(&kafka, &ketcd)).unwrap();
    kafka.run(&["topic", "create", "history"]).ok();
    kafka.run(&["topic", "create", "own", "-c", "retention.ms=-1"]).ok();

    let text = compare_and_repair(&file);
    assert!(text.contains("retention.ms is 604800000 instead of 7776000000: history\n"), "{text}");
    assert_eq!(ketcd.run(&["topic", "list", "-o", "plain"]).ok(), "");

    kafka.run(&["topic", "create", "small", "-c", "segment.bytes=1000"]).ok();
    ketcd.run(&["topic", "create", "own"]).ok();
    let (code, text) = program::ketcd(&["config", "compare", file.to_str().unwrap()]);
    assert!(
        code == 1 && text.contains("segment.bytes") && text.contains("--topic own retention.ms=-1"),
        "{text}"
    );

    std::fs::write(&file, properties(&kafka, &ketcd) + "\nreplication.factor = 2\ntopics = (?!x).*\n")
        .unwrap();
    let (_, text) = program::ketcd(&["config", "compare", file.to_str().unwrap()]);
    for part in ["the target has 1 broker", "topics is not understood", "--topic own"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn documented_file_excludes_every_key_that_only_ketcd_has() {
    let document = DOCUMENT.replace("\\\n", "");
    let list = document.lines().find_map(|line| line.strip_prefix("config.properties.exclude =")).unwrap();
    for key in TOPIC_KEYS.iter().filter(|key| key.ketcd) {
        assert!(
            list.split(',').any(|entry| entry.trim() == key.name),
            "docs/migration.md must exclude {}",
            key.name
        );
    }
}

#[test]
fn groups_and_producers_move_between_kafka_and_ketcd_with_mirror_maker() {
    move_both_ways(&[], "consumer");
}

/// Kafka 3.9 has only the classic group protocol, except as a preview.
#[test]
fn groups_and_producers_move_between_kafka_3_9_and_ketcd_with_mirror_maker() {
    move_both_ways(&["--kafka", "3.9"], "classic");
}

//! Commands of `ketcd` on a running broker.

use std::io::{BufRead as _, BufReader};

use harness::program::{self, command, run};
use harness::{Broker, Process, eventually_blocking};
use serde_json::{Value, json};

fn lines(out: &str) -> Vec<Value> {
    out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn topic_commands_create_list_describe_and_delete_topic() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "life";
    let created =
        broker.run(&["topic", "create", topic, "-p", "2", "-c", "retention.ms=1000", "-o", "json"]).json();
    assert_eq!(created[0]["name"], topic);
    assert_eq!(created[0]["partitions"], 2);
    assert_eq!(created[0]["created"], true);
    let again = broker.run(&["topic", "create", topic]);
    assert_eq!(again.code, 1, "{again:?}");
    assert!(again.stderr.contains("TOPIC_ALREADY_EXISTS") && again.stderr.contains("help: "), "{again:?}");
    let allowed = broker.run(&["topic", "create", topic, "--if-not-exists", "-o", "json"]).json();
    assert_eq!(allowed[0]["created"], false);
    let listed = broker.run(&["topic", "list", "-o", "json"]).json();
    assert!(listed.as_array().unwrap().iter().any(|row| row["name"] == topic), "{listed}");
    broker
        .run(&[
            "topic",
            "alter",
            topic,
            "-p",
            "3",
            "-c",
            "segment.bytes=1048576",
            "--delete-config",
            "retention.ms",
        ])
        .ok();
    let described = broker.run(&["topic", "describe", topic, "-o", "json"]).json();
    assert_eq!(described[0]["partitions"].as_array().unwrap().len(), 3);
    assert_eq!(described[0]["configs"], json!({"segment.bytes": "1048576"}));
    let partition = &described[0]["partitions"][0];
    assert_eq!((&partition["start_offset"], &partition["end_offset"]), (&json!(0), &json!(0)));
    broker.run(&["topic", "delete", topic, "--yes"]).ok();
    let gone = broker.run(&["topic", "describe", topic]);
    assert_eq!(gone.code, 1, "{gone:?}");
    assert_eq!(
        gone.stderr,
        format!(
            "error: topic {topic:?} does not exist\n  --> {}\n\
             help: create it: ketcd topic create {topic}\n      list the topics: ketcd topic list\n",
            broker.bootstrap()
        )
    );
    broker.run(&["topic", "delete", topic, "--yes", "--if-exists"]).ok();
}

#[test]
fn consumed_records_equal_produced_records_with_every_codec() {
    let broker = Broker::start_ephemeral(&[]);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = codec;
        broker.run(&["topic", "create", topic, "-p", "1"]).ok();
        let sent =
            ["topic", "produce", topic, "-k", ":", "-Z", "-z", codec, "-H", "a=1", "-H", "a=2", "-o", "json"];
        let produced = broker.run_with(&sent, "k:v\n:only value\nonly key:\n").json();
        assert_eq!(
            produced,
            json!({
                "topic": topic, "records": 3,
                "partitions": [{"partition": 0, "records": 3, "first_offset": 0, "last_offset": 2}],
            })
        );
        let read = broker.run(&["topic", "consume", topic, "--from", "start", "-e", "-o", "json"]).ok();
        let read = lines(&read);
        let pairs: Vec<_> =
            read.iter().map(|record| (record["key"].clone(), record["value"].clone())).collect();
        assert_eq!(
            pairs,
            [(json!("k"), json!("v")), (Value::Null, json!("only value")), (json!("only key"), Value::Null)]
        );
        assert_eq!(read[0]["headers"], json!([{"key": "a", "value": "1"}, {"key": "a", "value": "2"}]));
        assert_eq!(read[2]["offset"], 2);
    }
}

#[test]
fn consume_starts_and_ends_at_requested_positions() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "where";
    broker.run(&["topic", "create", topic, "-p", "1"]).ok();
    let numbers: String = (0..5000).map(|n| format!("{n}\n")).collect();
    broker.run_with(&["topic", "produce", topic, "--idempotent", "--batch-bytes", "2000"], &numbers).ok();
    let consume = |args: &[&str]| {
        let all: Vec<&str> = ["topic", "consume", topic].into_iter().chain(args.iter().copied()).collect();
        broker.run(&all).ok()
    };
    assert_eq!(consume(&["--from", "start", "-e"]), numbers);
    assert_eq!(consume(&["--from", "4998", "-e"]), "4998\n4999\n");
    assert_eq!(consume(&["--from", "-1", "-e", "-f", "%o=%s;"]), "4999=4999;");
    assert_eq!(consume(&["--from", "start", "-n", "2"]), "0\n1\n");
    assert_eq!(consume(&["--from", "end", "-e"]), "");
    assert_eq!(consume(&["--from", "1h", "-e"]), numbers);
    let beyond = broker.run(&["topic", "consume", topic, "--from", "99999", "--partition", "0"]);
    assert_eq!(beyond.code, 1, "{beyond:?}");
    let partition = broker.run(&["topic", "consume", topic, "--partition", "7"]);
    assert!(partition.code == 1 && partition.stderr.contains("its partitions are 0 to 0"), "{partition:?}");
    let trimmed = broker.run(&["topic", "trim", topic, "--before", "4000", "--yes", "-o", "json"]).json();
    assert_eq!(trimmed, json!([{"partition": 0, "start_offset": 4000}]));
    assert_eq!(consume(&["--from", "start", "-n", "1"]), "4000\n");
}

#[test]
fn consume_succeeds_if_output_pipe_is_closed() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "pipe";
    broker.run(&["topic", "create", topic, "-p", "1"]).ok();
    let numbers: String = (0..200_000).map(|n| format!("{n}\n")).collect();
    broker.run_with(&["topic", "produce", topic], &numbers).ok();
    let mut child = command()
        .args(["topic", "consume", topic, "--from", "start", "-e", "-b", &broker.bootstrap()])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8(output.stderr).unwrap(), "");
}

#[test]
fn cluster_command_shows_healthy_cluster() {
    let broker = Broker::start_ephemeral(&[]);
    let screen = broker.run(&["cluster"]).ok();
    assert!(screen.starts_with("cluster ") && screen.contains("  healthy  1 broker  "), "{screen}");
    assert!(screen.contains("ID  ADDRESS"), "{screen}");
    let report = broker.run(&["cluster", "-o", "json"]).json();
    assert_eq!(report["healthy"], true);
    assert_eq!(report["brokers"][0]["reachable"], true);
    assert!(report["brokers"][0]["size_bytes"].is_u64(), "{report}");
    assert!(report["cluster_id"].is_string(), "{report}");
    broker.run(&["cluster", "health"]).ok();
}

#[test]
fn running_broker_can_be_drained_and_undrained_but_not_unregistered() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "drain";
    broker.run(&["topic", "create", topic, "-p", "2"]).ok();
    let drained = broker.run(&["cluster", "drain", "0", "-o", "json"]).json();
    assert_eq!((&drained["draining"], &drained["waiting"]), (&json!(true), &json!(0)), "{drained}");
    assert!(drained["leaders"].as_u64() >= Some(2), "no other broker has a replica: {drained}");
    let undone = broker.run(&["cluster", "drain", "0", "--undo"]).ok();
    assert!(undone.starts_with("broker 0 takes leaderships again"), "{undone}");
    let absent = broker.run(&["cluster", "drain", "7"]);
    assert!(absent.code == 1 && absent.stderr.contains("broker 7 is not in the cluster"), "{absent:?}");
    let alive = broker.run(&["cluster", "unregister", "0"]);
    assert!(alive.code == 1 && alive.stderr.contains("ketcd cluster drain 0 --replicas"), "{alive:?}");
    let unknown = broker.run(&["cluster", "unregister", "7"]);
    assert!(unknown.code == 1 && unknown.stderr.contains("BROKER_ID_NOT_REGISTERED"), "{unknown:?}");
}

#[test]
fn cluster_features_lists_and_sets_feature_levels() {
    let broker = Broker::start_ephemeral(&[]);
    let level = |features: &Value| {
        let all = features.as_array().unwrap();
        all.iter().find(|feature| feature["name"] == "ketcd.version").unwrap()["level"].clone()
    };
    let listed = broker.run(&["cluster", "features", "-o", "json"]).json();
    assert_eq!(level(&listed), 2, "{listed}");
    for (setting, dry_run, after) in [("=1", true, 2), ("=1", false, 1), ("=2", false, 2)] {
        let setting = format!("ketcd.version{setting}");
        let mut command = vec!["cluster", "features", &setting, "-o", "json"];
        command.extend(dry_run.then_some("--dry-run"));
        let done = broker.run(&command);
        let says = if dry_run { "ketcd.version can go to level" } else { "ketcd.version is at level" };
        assert!(done.stderr.contains(says), "{done:?}");
        assert_eq!(level(&done.json()), after, "{command:?}");
    }
    let refused = broker.run(&["cluster", "features", "ketcd.version=99"]);
    assert!(refused.code == 1 && refused.stderr.contains("supports 1 to 2"), "{refused:?}");
    assert_eq!(broker.run(&["cluster", "features", "ketcd.version"]).code, 2);
}

#[test]
fn why_command_shows_leader_and_replicas_of_partition() {
    let broker = Broker::start_ephemeral(&[]);
    let etcd = &broker.embedded_etcd();
    let topic = "why";
    broker.run(&["topic", "create", topic, "-p", "1"]).ok();
    let why = |partition: &str| {
        run(&["why", &format!("{topic}-{partition}"), "--etcd", etcd, "--timeout", "1m", "-o", "json"])
    };
    let report = why("0").json();
    assert_eq!((&report["leader"], &report["led"]), (&json!(0), &json!(true)), "{report}");
    assert_eq!(report["why"], "as the topic was created");
    let replica = &report["replicas"][0];
    assert_eq!((&replica["member"], &replica["standing"]), (&json!("isr"), &json!("counts")), "{report}");
    let missing = why("1");
    assert!(missing.code == 1 && missing.stderr.contains("has 1 partition"), "{missing:?}");
    let unnamed = run(&["why", topic, "--etcd", etcd, "--timeout", "1m"]);
    assert!(unnamed.code == 2 && unnamed.stderr.contains("TOPIC-NUMBER"), "{unnamed:?}");
}

#[test]
fn perf_commands_report_throughput_and_latency() {
    let broker = Broker::start_ephemeral(&[]);
    let perf_on = |topic: &str, args: &[&str]| {
        broker.run(&[&["perf"], args, &["--topic", topic, "--warmup", "100ms", "-o", "json"]].concat()).json()
    };
    let perf = |args: &[&str]| perf_on("perf", args);
    let produced = perf(&["produce", "--batch-bytes", "16384", "--records", "2000", "--connections", "2"]);
    assert!(produced["records"].as_u64().unwrap() >= 2000, "{produced}");
    assert_eq!(produced["settings"]["acks"], 1);
    assert!(produced["latency_us"]["p50"].as_f64().unwrap() > 0.0, "{produced}");
    let consumed = perf(&["consume", "--check-crc", "--records", "2000"]);
    assert!(consumed["bytes"].as_u64().unwrap() > 0, "{consumed}");
    // This command ends only by time, in which a busy machine may pass few records.
    eventually_blocking("a run measures more than 50 records", || {
        let measured = perf_on("e2e", &["e2e", "--rate", "200", "--duration", "1s", "--delete"]);
        if measured["end_to_end_us"]["count"].as_u64() > Some(50) { Ok(()) } else { Err(measured) }
    });
}

#[test]
fn meta_commands_show_keys_changes_and_audit_entries() {
    let broker = Broker::start_ephemeral(&[]);
    let etcd = &broker.embedded_etcd();
    let before = run(&["meta", "get", "--etcd", etcd, "--timeout", "1m", "-o", "json"]).json();
    let revision =
        before.as_array().unwrap().iter().map(|entry| entry["mod_revision"].as_i64().unwrap()).max();
    let from = revision.unwrap().to_string();
    let arguments = ["meta", "watch", "--etcd", etcd, "--timeout", "1m", "--from", &from, "-o", "json"];
    let mut watch = Process::new("the watch", program::path(), &arguments);
    watch.spawn();
    let topic = "watched";
    broker.run(&["topic", "create", topic]).ok();
    let shown = run(&["meta", "get", topic, "--etcd", etcd, "--timeout", "1m"]).ok();
    assert!(shown.starts_with("KEY") && shown.contains(&format!("topics/name/{topic}")), "{shown}");
    let change: Value = serde_json::from_str(&watch.wait_for_line(0, topic)).unwrap();
    assert!(change["mod_revision"].as_i64() > revision, "{change}");
    let audited = format!("created topic {topic} with 1 partition");
    let entry: Value = serde_json::from_str(&watch.wait_for_line(0, &audited)).unwrap();
    assert!(entry["key"].as_str().unwrap().contains("/audit/"), "{entry}");
    assert!(entry.to_string().contains("ketcd-cli@127.0.0.1"), "{entry}");
}

#[test]
fn log_verify_accepts_files_of_running_broker() {
    let broker = Broker::start_ephemeral(&[]);
    let data = broker.data();
    let topic = "files";
    broker
        .run(&[
            "topic",
            "create",
            topic,
            "-p",
            "1",
            "-c",
            "segment.bytes=1048576",
            "-c",
            "index.interval.bytes=4096",
        ])
        .ok();
    let values: String = (0..30_000).map(|n| format!("{n:0100}\n")).collect();
    broker.run_with(&["topic", "produce", topic, "--batch-bytes", "16384", "--idempotent"], &values).ok();
    let verdicts = run(&["log", "verify", data.to_str().unwrap(), "--records", "-o", "json"]).json();
    let ours: Vec<&Value> = verdicts
        .as_array()
        .unwrap()
        .iter()
        .filter(|v| v["file"].as_str().unwrap().starts_with(topic))
        .collect();
    assert!(ours.len() >= 3, "{verdicts}");
    assert_eq!(ours.iter().map(|v| v["records"].as_u64().unwrap()).sum::<u64>(), 30_000);
    assert!(ours[0]["index_entries"].as_u64().unwrap() > 10, "{verdicts}");
    assert!(ours[0]["time_index_entries"].as_u64().unwrap() > 0, "{verdicts}");
}

#[test]
fn consumer_continues_after_broker_is_killed_and_restarted() {
    let mut broker = Broker::start_dev(&[]);
    let topic = "restart";
    broker.run(&["topic", "create", topic, "-p", "1"]).ok();
    broker.run_with(&["topic", "produce", topic], "1\n2\n").ok();
    let mut consumer = command()
        .args(["topic", "consume", topic, "--from", "start", "-n", "4"])
        .args(["-b", &broker.bootstrap()])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!((lines.next(), lines.next()), (Some("1".to_owned()), Some("2".to_owned())));
    broker.kill();
    broker.start();
    broker.run_with(&["topic", "produce", topic], "3\n4\n").ok();
    assert_eq!(lines.collect::<Vec<_>>(), ["3", "4"]);
    assert_eq!(consumer.wait().unwrap().code(), Some(0));
}

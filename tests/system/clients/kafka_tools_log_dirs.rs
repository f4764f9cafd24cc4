//! Apache Kafka's tool for reassignments that name log directories, on two brokers with two log directories
//! each.

use std::path::Path;

use harness::Broker;

use crate::clients::kafka_tools::{Tools, assert_contains};
use crate::clients::kafka_tools_replicas::{REASSIGN, until};

/// Whether `directory` contains the partition's files.
fn has(root: &Path, directory: &str) -> bool {
    root.join(directory).join("tool-disks-0").is_dir()
}

#[test]
fn reassign_partitions_moves_replicas_between_log_directories() {
    if std::env::var_os("KETCD_TEST_BROKER").is_some() {
        // This test starts its own brokers, so it cannot test another program.
        return;
    }
    let data = harness::directory();
    let root = data.path().canonicalize().unwrap();
    let pair = |id: i32| ["x", "y"].map(|name| root.join(format!("{id}{name}")).display().to_string());
    let first = Broker::dev(pair(0).join(",").as_ref(), &[]).started();
    let etcd = first.embedded_etcd();
    let _second =
        Broker::on_etcd(pair(1).join(",").as_ref(), &etcd, &["node.id=1", "cluster.name=dev"]).started();
    let Some(tools) = Tools::on(first.bootstrap()) else { return };
    let bootstrap = ["--bootstrap-server", "@"];
    let topic = [&bootstrap[..], &["--topic", "tool-disks"]].concat();
    tools.run("TopicCommand", &[&topic[..], &["--create", "--replica-assignment", "0"]].concat());
    let load = ["--num-records", "2000", "--record-size", "1000", "--throughput", "-1"];
    tools.run("ProducerPerformance", &[&topic[..], &load].concat());
    let (from, to) = if has(&root, "0x") { ("0x", "0y") } else { ("0y", "0x") };

    let file = root.join("moves.json");
    let file_name = file.to_str().unwrap().to_owned();
    let plan = |replicas: &str, directories: &[&str]| {
        let directories: Vec<_> =
            directories.iter().map(|name| root.join(name).display().to_string()).collect();
        let partition = serde_json::json!({
            "topic": "tool-disks",
            "partition": 0,
            "replicas": replicas.split(',').map(|id| id.parse::<i32>().unwrap()).collect::<Vec<_>>(),
            "log_dirs": directories,
        });
        std::fs::write(&file, serde_json::json!({"version": 1, "partitions": [partition]}).to_string())
            .unwrap();
    };
    let reassign = |more: &[&str]| {
        let file = ["--reassignment-json-file", file_name.as_str()];
        tools.run(REASSIGN, &[&bootstrap[..], &file, more].concat())
    };
    // The replica stays on its broker.
    plan("0", &[to]);
    let begun = reassign(&["--execute", "--replica-alter-log-dirs-throttle", "100000000"]);
    assert_contains(&begun, &["Successfully started moving log directory"]);
    until(&["Reassignment of replica tool-disks-0-0 completed successfully."], || reassign(&["--verify"]));
    assert!(has(&root, to) && !has(&root, from));

    // The replica moves to a log directory of another broker, which has no replica yet.
    for (replica, directory) in [("1", "1y"), ("0", "0x"), ("1", "1x")] {
        plan(replica, &[directory]);
        reassign(&["--execute"]);
        let done = format!("Reassignment of replica tool-disks-0-{replica} completed successfully.");
        until(&["Reassignment of partition tool-disks-0 is completed.", &done], || reassign(&["--verify"]));
        assert!(has(&root, directory), "{directory}");
    }
}

//! Configuration at run time, quotas, completions and manual pages.

use harness::Broker;
use harness::program::run;
use serde_json::json;

#[test]
fn topic_is_created_with_values_in_units() {
    let broker = Broker::start_ephemeral(&[]);
    broker.run(&["topic", "create", "t", "-c", "retention.ms=1d"]).ok();
    let rows = broker.run(&["config", "describe", "--topic", "t", "-o", "json"]).json();
    let retention = rows.as_array().unwrap().iter().find(|row| row["key"] == "retention.ms").unwrap();
    assert_eq!(retention["value"], "86400000");
}

#[test]
fn config_commands_change_brokers_and_topics_at_run_time() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "cli-config";
    broker.run(&["topic", "create", topic]).ok();
    let value = |scope: &[&str], key: &str| {
        let rows = broker.run(&[&["config", "describe", "-o", "json"], scope].concat()).json();
        let row = rows.as_array().unwrap().iter().find(|row| row["key"] == key).cloned();
        row.map(|row| (row["value"].clone(), row["source"].clone()))
    };
    let set = broker.run(&["config", "set", "log.retention.ms=3d"]).ok();
    assert_eq!(set, "all brokers: set log.retention.ms\n");
    let three_days = json!("259200000");
    assert_eq!(value(&[], "log.retention.ms"), Some((three_days.clone(), json!("all-brokers"))));
    let of_topic = ["--topic", topic, "--all"];
    assert_eq!(value(&of_topic, "retention.ms"), Some((three_days, json!("all-brokers"))));
    broker.run(&["config", "set", "--topic", topic, "retention.ms=1h"]).ok();
    assert_eq!(value(&["--topic", topic], "retention.ms"), Some((json!("3600000"), json!("topic"))));
    broker.run(&["config", "set", "--broker", "0", "log.cleaner.threads=2"]).ok();
    assert_eq!(value(&["--broker", "0"], "log.cleaner.threads").unwrap().0, json!("2"));
    assert_eq!(value(&[], "log.cleaner.threads"), None);
    broker.run(&["config", "unset", "log.retention.ms"]).ok();
    assert_eq!(value(&[], "log.retention.ms"), None);
    let fixed = broker.run(&["config", "set", "num.partitions=3"]);
    assert!(fixed.code == 1 && fixed.stderr.contains("cannot be changed at run time"), "{fixed:?}");
    let misspelt = broker.run(&["config", "set", "--topic", topic, "retention.mss=3"]);
    assert!(misspelt.stderr.contains("did you mean retention.ms?"), "{misspelt:?}");
    let absent = broker.run(&["config", "describe", "--topic", "cli-absent"]);
    assert!(absent.code != 0 && absent.stderr.contains("UNKNOWN_TOPIC_OR_PARTITION"), "{absent:?}");
}

#[test]
fn quota_commands_set_list_and_unset_quotas() {
    let broker = Broker::start_ephemeral(&[]);
    let user = "cli";
    let of_user = ["--user", user];
    let quota =
        |command: &str, more: &[&str]| broker.run(&[&["quota", command], &of_user[..], more].concat());
    quota("set", &["producer_byte_rate=10MiB", "request_percentage=50"]).ok();
    quota("set", &["--client-id", "*", "consumer_byte_rate=1000"]).ok();
    let listed = quota("list", &["-o", "json"]).json();
    let quotas = json!({"producer_byte_rate": 10_485_760.0, "request_percentage": 50.0});
    assert_eq!(listed, json!([{"user": user, "client_id": null, "ip": null, "quotas": quotas}]));
    let of_client = quota("list", &["--client-id", "*"]).ok();
    assert!(of_client.contains("consumer_byte_rate  1000 B/s"), "{of_client}");
    quota("unset", &["request_percentage"]).ok();
    let left = quota("list", &["-o", "plain"]).ok();
    assert_eq!(left, format!("{user}\t-\t-\tproducer_byte_rate\t10485760\n"));
    quota("unset", &[]).ok();
    quota("unset", &["--client-id", "*"]).ok();
    assert_eq!(quota("list", &["-o", "json"]).json(), json!([]));
    assert_eq!(quota("unset", &[]).code, 1);
    let unknown = quota("set", &["speed=1"]);
    assert!(unknown.code == 1 && unknown.stderr.contains("speed"), "{unknown:?}");
    assert_eq!(run(&["quota", "set", "producer_byte_rate=1"]).code, 2, "a quota belongs to someone");
}

#[test]
fn completions_and_manual_pages_name_all_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&["completions", shell]).ok();
        assert!(script.contains("reassign") && script.contains("replication-factor"), "{shell}");
    }
    let page = run(&["man"]).ok();
    assert!(page.starts_with(".") && page.contains("ketcd\\-topic(1)"), "{page}");
    let page = run(&["man", "topic", "create"]).ok();
    assert!(page.contains("ketcd topic create") && page.contains("Examples"), "{page}");
    assert_eq!(run(&["man", "nothing"]).code, 2);
    let directory = harness::directory();
    run(&["man", "--directory", directory.path().to_str().unwrap()]).ok();
    assert!(directory.path().join("ketcd-topic-create.1").is_file());
}

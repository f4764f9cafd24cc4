//! kcat (Debian's, with librdkafka 2.0): a common tool with old protocol versions.

use serde_json::{Value, json};

use crate::clients::family::Family::Kcat;
use crate::clients::fixture::with;
use crate::clients::scenarios;

#[test]
fn lists_brokers_and_topics() {
    let Some(clients) = &with(Kcat) else { return };
    clients.create_topic(Kcat, "kcat-listed", 3, &json!({}));
    let listed = clients.ask(Kcat, &json!({"do": "list_topics"}));
    assert_eq!(listed["brokers"][0]["name"], clients.bootstrap());
    assert!(listed["topics"].as_array().expect("topics").contains(&json!("kcat-listed")), "{listed}");
    let described = clients.ask(Kcat, &json!({"do": "describe_topic", "topic": "kcat-listed"}));
    assert_eq!(described["partitions"], 3);
    let leaders = described["leaders"].as_array().expect("leaders");
    assert!(leaders.iter().all(|leader| leader.as_i64().is_some_and(|id| id >= 0)), "{described}");
}

#[test]
fn produce_creates_missing_topic() {
    let Some(clients) = &with(Kcat) else { return };
    let topic = "kcat-auto-created";
    clients.ask(Kcat, &json!({"do": "produce_numbers", "topic": topic, "partitions": 1, "count": 3}));
    let read =
        clients.ask(Kcat, &json!({"do": "consume", "topic": topic, "partition": 0, "from": 0, "count": 3}));
    let offsets: Vec<&Value> =
        read["records"].as_array().expect("records").iter().map(|r| &r["offset"]).collect();
    assert_eq!(offsets, [0, 1, 2]);
}

#[test]
fn writes_and_reads_with_default_settings() {
    scenarios::writes_and_reads_with_default_settings(Kcat);
}

#[test]
fn writes_and_reads_with_idempotence() {
    scenarios::writes_and_reads_with_idempotence(Kcat);
}

#[test]
fn writes_all_codecs_with_all_acks() {
    scenarios::writes_all_codecs_with_all_acks(Kcat);
}

#[test]
fn reads_records_of_all_clients() {
    scenarios::reads_records_of_all_clients(Kcat);
}

#[test]
fn log_append_time_replaces_client_timestamps() {
    scenarios::log_append_time_replaces_client_timestamps(Kcat);
}

#[test]
fn finds_offsets_by_time() {
    scenarios::finds_offsets_by_time(Kcat);
}

#[test]
fn keeps_order_of_thousands_of_records_in_three_partitions() {
    scenarios::keeps_order_of_thousands_of_records_in_three_partitions(Kcat);
}

/// The oldest client in the matrix also joins groups: each run continues where the previous one committed.
#[test]
fn resumes_from_committed_offset_of_its_group() {
    let Some(clients) = &with(Kcat) else { return };
    let topic = "kcat-group";
    clients.create_topic(Kcat, topic, 1, &json!({}));
    clients.ask(Kcat, &json!({"do": "produce_numbers", "topic": topic, "partitions": 1, "count": 30}));
    for run in 0..3 {
        let consume = json!({"do": "consume_in_group", "topic": topic, "group": topic, "count": 10});
        let expected: Vec<u64> = (run * 10..run * 10 + 10).collect();
        assert_eq!(clients.ask(Kcat, &consume)["offsets"], json!(expected));
    }
}

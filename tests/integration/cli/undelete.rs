//! Deleted topics that come back.

use harness::{Broker, eventually_blocking};
use serde_json::json;

fn ok(broker: &Broker, words: &str) -> String {
    broker.run(&words.split(' ').collect::<Vec<_>>()).ok()
}

/// A deleted topic `orders`: partition 0 has the records b, c and d from offset 1 on, partition 1 never had
/// any. Two groups have read b.
fn with_deleted_topic() -> Broker {
    let broker = Broker::start_dev(&[]);
    ok(&broker, "config set delete.undo.ms=1h");
    ok(&broker, "topic create orders -p 2 -c retention.ms=123456789");
    broker.run_with(&["topic", "produce", "orders", "--partition", "0"], "a\nb\nc\nd\n").ok();
    ok(&broker, "topic trim orders --partition 0 --before 1 --yes");
    for group in ["calm", "busy"] {
        assert_eq!(ok(&broker, &format!("topic consume orders --group {group} --from start -n 1")), "b\n");
    }
    ok(&broker, "topic delete orders --yes");
    broker
}

fn kept_logs(broker: &Broker) -> usize {
    let entries = std::fs::read_dir(broker.data()).unwrap();
    entries
        .filter(|entry| entry.as_ref().unwrap().file_name().to_str().unwrap().starts_with("orders-"))
        .count()
}

#[test]
fn topic_comes_back_with_records_configuration_and_offsets_after_a_crash() {
    let mut broker = with_deleted_topic();
    broker.kill();
    broker.start();
    assert_eq!(broker.run(&["topic", "list", "-o", "json"]).json(), json!([]));
    assert_eq!(broker.run(&["topic", "strays", "-o", "json"]).json(), json!([]));
    assert!(!ok(&broker, "group lag").contains("orders"));
    ok(&broker, "cluster health");
    let deleted = broker.run(&["topic", "list", "--deleted", "-o", "json"]).json();
    assert_eq!((&deleted[0]["name"], &deleted[0]["partitions"]), (&json!("orders"), &json!(2)));

    ok(&broker, "topic undelete orders");
    let topic = &broker.run(&["topic", "describe", "orders", "-o", "json"]).json()[0];
    assert_eq!((&topic["id"], &topic["configs"]), (&deleted[0]["id"], &json!({"retention.ms": "123456789"})));
    broker.run_with(&["topic", "produce", "orders", "--partition", "0"], "e\n").ok();
    assert_eq!(ok(&broker, "topic consume orders --from start -e"), "b\nc\nd\ne\n");
    assert_eq!(ok(&broker, "topic consume orders --group calm -e"), "c\nd\ne\n");
    assert_eq!(broker.run(&["topic", "undelete", "orders"]).code, 1);

    ok(&broker, "topic delete orders --yes");
    ok(&broker, "topic undelete orders");
    assert_eq!(ok(&broker, "topic consume orders --group busy -e"), "c\nd\ne\n");
}

#[test]
fn topic_of_doctor_is_not_kept() {
    let broker = Broker::start_dev(&[]);
    ok(&broker, "config set delete.undo.ms=1h");
    ok(&broker, "doctor");
    assert_eq!(broker.run(&["topic", "list", "--deleted", "-o", "json"]).json(), json!([]));
}

#[test]
fn topic_comes_back_beside_a_newer_one_with_the_offsets_of_groups_that_did_not_read_that() {
    let mut broker = with_deleted_topic();
    broker.run_with(&["topic", "produce", "orders"], "new\n").ok();
    assert_eq!(ok(&broker, "topic consume orders --group busy --from start -e"), "new\n");
    let taken = broker.run(&["topic", "undelete", "orders"]);
    assert!(taken.code == 1 && taken.stderr.contains("--as orders-before"), "{taken:?}");
    ok(&broker, "topic undelete orders --as before");
    eventually_blocking("the offset has the new name", || ok(&broker, "group lag calm").contains("before"));
    broker.kill();
    broker.start();
    assert_eq!(ok(&broker, "topic consume before --group calm -e"), "c\nd\n");
    assert_eq!(ok(&broker, "topic consume before --group busy --from start -e"), "b\nc\nd\n");
    assert_eq!(ok(&broker, "topic consume orders --group calm --from start -e"), "new\n");
}

#[test]
fn deletion_with_now_leaves_nothing_of_that_name() {
    let broker = with_deleted_topic();
    for exists in [false, true] {
        if exists {
            broker.run_with(&["topic", "produce", "orders"], "new\n").ok();
        }
        ok(&broker, "topic delete orders --now --yes");
        assert_eq!(broker.run(&["topic", "list", "--deleted", "-o", "json"]).json(), json!([]));
        eventually_blocking("the logs are gone", || kept_logs(&broker) == 0);
    }
}

#[test]
fn logs_are_deleted_when_the_time_is_over() {
    let broker = Broker::start_ephemeral(&["--set", "delete.undo.ms=1"]);
    broker.run_with(&["topic", "produce", "orders"], "a\n").ok();
    ok(&broker, "topic delete orders --yes");
    eventually_blocking("the logs are gone", || kept_logs(&broker) == 0);
    assert_eq!(broker.run(&["topic", "undelete", "orders"]).code, 1);
}

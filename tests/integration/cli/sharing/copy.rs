//! `ketcd topic copy`, `topic consume --until`, and records that a topic's retention would delete at once.

use harness::client::begin_transaction;
use harness::{Broker, block_on, eventually_blocking};
use serde_json::{Value, json};

use super::{Secured, assert_refused, json, run};
use crate::broker::fixture::LONG_MS;

/// Writes these records, and keeps their partitions.
fn produce(broker: &Broker, topic: &str, records: &[Value]) {
    let lines: String = records.iter().map(|record| format!("{record}\n")).collect();
    broker.run_with(&["topic", "produce", topic, "-i", "json", "--keep-partitions"], &lines).ok();
}

/// A broker whose topic `a` has six records in two partitions, with the timestamps 1000 to 6000.
fn with_source() -> Broker {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create a -p 2 -c retention.ms=-1").ok();
    let record = |n: i64| {
        let value = if n == 3 { Value::Null } else { json!(format!("v{n}")) };
        let headers = json!([{"key": "h", "value": n.to_string()}]);
        json!({"partition": n % 2, "timestamp": n * 1000, "key": "k", "value": value, "headers": headers})
    };
    produce(&broker, "a", &(1..=6).map(record).collect::<Vec<_>>());
    broker
}

/// Returns one line for each record of a topic, without its offset.
fn contents(broker: &Broker, topic: &str, options: &[&str]) -> Vec<String> {
    let read =
        broker.run(&[&["topic", "consume", topic, "-f", "%T %p %k %S %s %h\\n"], options].concat()).ok();
    let mut lines: Vec<_> = read.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

const ALL: [&str; 2] = ["--until", "end"];

#[test]
fn range_is_copied_to_another_cluster_with_its_partitions_keys_headers_and_timestamps() {
    let (source, target) = (with_source(), Broker::start_ephemeral(&[]));
    run(&target, "topic create b -p 2 -c retention.ms=-1").ok();
    let copied =
        json(&source, &format!("topic copy a b --from @2000 --until @6000 --to {}", target.bootstrap()));
    assert_eq!((&copied["records"], &copied["keeps_partitions"]), (&json!(4), &json!(true)));

    let range = contents(&source, "a", &["--from", "@2000", "--until", "@6000"]);
    assert_eq!(range, contents(&source, "a", &ALL)[1..5]);
    assert_eq!(contents(&target, "b", &ALL), range);
}

#[test]
fn range_of_times_has_the_records_whose_timestamps_are_out_of_order() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create a b -p 1 -c retention.ms=-1").ok();
    let record = |ms: i64| json!({"partition": 0, "timestamp": ms, "value": ms.to_string()});
    produce(&broker, "a", &[1, 3, 9, 2, 4, 8].map(record));
    let read = |words: &str| run(&broker, &format!("topic consume {words}")).ok().replace('\n', " ");

    run(&broker, "topic copy a b --from @3 --until @5").ok();
    assert_eq!(read("b --until end"), "3 4 ");
    assert_eq!(read("a --from @3 --until @5"), "3 4 ");
    assert_eq!(read("a --from @3 --until @5 --in-order"), "3 ");
    assert_refused(&run(&broker, "topic copy a b --from @5 --until @3"), &["--until is before --from"]);

    // A group skips nothing: its next run goes on at the first record that was too new.
    assert_eq!([read("a --group g --until @5"), read("a --group g --until @10")], ["1 3 ", "9 2 4 8 "]);
}

#[test]
fn old_record_is_refused_for_a_user_who_may_only_write() {
    let secured = Secured::start(&[]);
    secured.as_admin("topic create logs").ok();
    secured.as_admin("acl add --user shop --topic logs --operation write").ok();
    let login = secured.login("SCRAM-SHA-512", "shop", "secret");
    let old =
        secured.run_with(&login, "topic produce logs -i json", "{\"timestamp\": 1000, \"value\": \"v\"}\n");
    assert_refused(&old, &["retention", "--new-timestamps"]);
}

#[test]
fn target_with_other_partitions_gets_the_records_by_their_keys() {
    let broker = with_source();
    run(&broker, "topic create b -p 5 -c retention.ms=-1").ok();
    let copied = json(&broker, "topic copy a b --until 2");
    assert_eq!((&copied["records"], copied["partitions"].as_array().unwrap().len()), (&json!(4), 1));
}

#[test]
fn target_must_exist_and_differ_from_the_source() {
    let broker = with_source();
    assert_refused(&run(&broker, "topic copy a a"), &["into itself", "--to"]);
    assert_refused(&run(&broker, "topic copy a b"), &["\"b\" does not exist"]);
}

#[test]
fn group_never_gets_an_offset_outside_of_the_log() {
    let broker = with_source();
    run(&broker, "topic create b -p 2 -c retention.ms=-1").ok();
    let copied = |options| json(&broker, &format!("topic copy a b {options}"))["records"].clone();
    assert_eq!(copied("--group ahead --from 100"), 0);
    produce(&broker, "a", &[json!({"partition": 0, "value": "later"})]);
    assert_eq!(copied("--group ahead"), 1);

    copied("--group overtaken --until 1");
    run(&broker, "topic trim a --before 2 --yes").ok();
    assert_refused(&run(&broker, "topic copy a b --group overtaken"), &["no offset 1", "group seek"]);
    assert_refused(&run(&broker, "topic copy a b --group new --from 0"), &["no offset 0", "--from start"]);
    assert_eq!(copied("--group new --from start"), 3);
}

#[test]
fn open_transaction_is_named_and_does_not_move_the_beginning_of_a_group() {
    let broker = Broker::start_ephemeral(&["--topic", "a:1", "--topic", "b:1"]);
    block_on(async { begin_transaction(&mut broker.peer().await, "a", "open", LONG_MS).await });
    broker.run_with(&["topic", "produce", "a"], "before\nfrom\n").ok();
    let held_back = run(&broker, "topic copy a b --group g --from 2");
    assert!(held_back.code == 0 && held_back.stderr.contains("open transaction"), "{held_back:?}");

    run(&broker, "txn abort open --yes").ok();
    eventually_blocking("the marker counts", || json(&broker, "topic copy a b --group g")["records"] != 0);
    assert_eq!(run(&broker, "topic consume b --until end").ok(), "from\n");
}

#[test]
fn consumer_does_not_commit_an_offset_beyond_the_end() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    broker.run_with(&["topic", "produce", "t"], "a\n").ok();
    assert_eq!(run(&broker, "topic consume t --group g --from 2 --until end").ok(), "");
    broker.run_with(&["topic", "produce", "t"], "b\nc\n").ok();
    assert_eq!(run(&broker, "topic consume t --group g --from 1 --until end").ok(), "b\nc\n");
}

#[test]
fn records_that_retention_would_delete_at_once_are_refused_unless_they_get_new_timestamps() {
    let broker = with_source();
    run(&broker, "topic create b -p 2").ok();
    let old = "{\"timestamp\": 1000, \"value\": \"v\"}\n";
    assert_refused(&run(&broker, "topic copy a b"), &["retention", "--new-timestamps", "written: 0 records"]);
    assert_refused(
        &broker.run_with(&["topic", "produce", "b", "-i", "json"], old),
        &["retention", "--new-timestamps"],
    );

    run(&broker, "topic copy a b --new-timestamps").ok();
    broker.run_with(&["topic", "produce", "b", "-i", "json", "--new-timestamps"], old).ok();
    assert_eq!(contents(&broker, "b", &["--from", "1h", "-e"]).len(), 7);
}

#[test]
fn group_has_only_what_the_target_has_acknowledged_so_a_repetition_completes_the_copy() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create a -p 1 -c retention.ms=-1").ok();
    run(&broker, "topic create b -p 1 -c max.message.bytes=1000").ok();
    let large = "x".repeat(2_000);
    let records = [json!({"value": "new"}), json!({"value": "old", "timestamp": 5}), json!({"value": large})];
    produce(
        &broker,
        "a",
        &records.map(|mut it| {
            it["partition"] = json!(0);
            it
        }),
    );
    let committed = || json(&broker, "group lag g").to_string();

    assert_refused(&run(&broker, "topic copy a b --group g"), &["a-0 at offset 1", "written: 1 record"]);
    assert!(committed().contains("\"committed\":1"), "{}", committed());
    run(&broker, "topic copy a b --group g --until 2 --new-timestamps").ok();
    assert_refused(&run(&broker, "topic copy a b --group g"), &["MESSAGE_TOO_LARGE"]);
    assert!(committed().contains("\"committed\":2"), "{}", committed());

    run(&broker, "topic alter b -c max.message.bytes=10000").ok();
    run(&broker, "topic copy a b --group g").ok();
    assert_eq!(run(&broker, "topic consume b --until end").ok(), format!("new\nold\n{large}\n"));
}

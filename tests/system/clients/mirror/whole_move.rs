//! Three brokers of Apache Kafka are mirrored to three brokers of ketcd, while the command and a broker of
//! each cluster are killed. Then the topics are promoted, and the clients move.

use std::collections::BTreeSet;

use harness::client::{self, View};
use harness::cluster::Options;
use harness::{Cluster, block_on, directory, eventually_blocking, skip};
use ketcd::protocol::error::ErrorCode;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::command::Mirror;
use super::load::{self, CODECS, Load};
use super::new_producers::{self, TWINS, kill_leader};
use super::reading::{assert_same_records, batches, records, table};
use crate::clients::adopt::fixture::{Kafka, Mode};
use crate::clients::family::Family::{ConfluentKafka, Java};
use crate::clients::fixture::Clients;
use crate::clients::groups::member::{Member, Partition};
use crate::clients::groups::variant::{Variant, long};
use crate::clients::kafka_tools::assert_contains;
use crate::clients::records::RecordSet;
use crate::clients::transactions::Isolation;
use crate::clients::transactions::streams::{assert_counted, stop_stream};

/// The sessions are short, so that the source fails over soon after a kill.
const SOURCE_SETTINGS: &str = "
default.replication.factor=3
offsets.topic.replication.factor=3
min.insync.replicas=2
log.cleaner.backoff.ms=200
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
broker.session.timeout.ms=9000
zookeeper.session.timeout.ms=9000
transaction.state.log.num.partitions=1
";

/// The broker of each cluster that is killed. In the source, it is the transaction coordinator and not the
/// controller.
const VICTIM: i32 = 3;

/// The input, the output and the internal topics of the Streams application.
const OF_STREAMS: [&str; 4] = ["numbers", "counts", REPARTITION, "digits-counts-changelog"];
const REPARTITION: &str = "digits-counts-repartition";
/// The topic that the consumer groups read.
const EVENTS: &str = "events";
/// A topic that is created while the command runs, and that is never promoted.
const ARCHIVE: &str = "archive";

/// The members of the groups that move.
const CONSUMERS: [Variant; 2] = [
    Variant { family: Java, modern: false, strategy: None },
    Variant { family: ConfluentKafka, modern: false, strategy: None },
];

/// How many numbers each partition of the application's input has when it stops at the source.
const COUNTED_AT_SOURCE: u64 = 30;

#[test]
fn kafka_with_kraft_moves_to_ketcd_although_processes_are_killed() {
    moves_to_ketcd(Mode::KRaft);
}

#[test]
fn kafka_with_zookeeper_moves_to_ketcd_although_processes_are_killed() {
    moves_to_ketcd(Mode::ZooKeeper);
}

/// The application deletes the records of its repartition topic while the command is paused, and often has an
/// open transaction there. With `KETCD_TEST_LONG`, the pause lasts for four such deletions, which take two
/// minutes.
#[test]
fn streams_application_runs_through_a_pause_of_the_copy_and_the_kills_of_brokers() {
    if let Some(why) = Java.missing() {
        return skip(&why);
    }
    let Some(mut kafka) = start_source(Mode::KRaft) else { return };
    let mut ketcd = block_on(Cluster::start(Options::default())).expect("the source has found an etcd");
    let old = Clients::at(addresses(&kafka).join(","), Vec::new());
    let new = Clients::at(ketcd.bootstraps().join(","), Vec::new());

    step("the application runs at the source");
    start_numbers(&old);
    old.ask(Java, &json!({"do": "stream_limit", "limit": 1_000_000}));
    let state = start_streams(&old);
    let mirror = Mirror::start(old.bootstrap(), new.bootstrap());
    let repartition = || {
        let status = mirror.run("status -o json", &[REPARTITION]);
        serde_json::from_str::<Value>(&status.stdout).unwrap_or_default()[0]["partitions"][0].clone()
    };
    eventually_blocking("the copy has begun", || repartition()["mirror_end"].as_i64() > Some(0));

    step("the command is paused");
    mirror.process.freeze();
    let mut lost_end = 0;
    for _ in 0..long(1).min(4) {
        lost_end = eventually_blocking("the source has deleted more records that were not copied", || {
            repartition()["lost"].as_array()?.last()?["end"].as_i64().filter(|end| *end > lost_end)
        });
    }
    mirror.process.thaw();

    step("a broker of each cluster is killed");
    let victim = &mut kafka.brokers[VICTIM as usize - 1];
    victim.process.kill();
    block_on(kill_leader(&mut ketcd, "counts", VICTIM));
    eventually_blocking("the copy has passed the gap", || {
        repartition()["mirror_end"].as_i64() > Some(lost_end)
    });

    step("the application moves");
    let mut ends = stop_stream(&old, Java);
    stop_streams(&old, &ends, state);
    old.until(Java, &json!({"do": "describe_group", "group": "digits"}), |group| group["members"] == 0);
    mirror.promote(&OF_STREAMS).ok();
    assert_eq!(mirror.process.lines_with(0, "is no longer copied:"), 0, "{}", mirror.process.output());

    start_numbers(&new);
    new.until(Java, &json!({"do": "stream_status"}), |status| status["acknowledged"][2] != 0);
    ends.extend(stop_stream(&new, Java));
    run_streams(&new, &ends);
}

fn moves_to_ketcd(mode: Mode) {
    if let Some(why) = Java.missing() {
        return skip(&why);
    }
    let Some(mut kafka) = start_source(mode) else { return };
    let mut ketcd = block_on(Cluster::start(Options::default())).expect("the source has found an etcd");
    let old_brokers = addresses(&kafka);
    let old = Clients::at(old_brokers.join(","), Vec::new());
    let new = Clients::at(ketcd.bootstraps().join(","), Vec::new());

    step("clients use the source");
    let mut load = Load::start(&old, &old_brokers);
    load.round(|| ());
    let twin_ids = block_on(new_producers::write_originals(&old_brokers));
    count_first_numbers(&old);
    let mut members = start_events(&old);

    step("the copy begins");
    let mut mirror = Mirror::start(&victim_first(&old_brokers), &victim_first(&ketcd.bootstraps()));
    load.round(|| mirror.until_in_sync(&load::TOPICS));
    step("the command is killed");
    kill_command(&mut mirror, &mut load);
    step("a broker of the source is killed");
    kill_source_broker(&mut kafka, &mirror, &mut load);
    step("a broker of ketcd is killed");
    kill_target_broker(&mut ketcd, &mirror, &mut load);

    step("the producers stop, and both sides are compared");
    let numbers = stop_stream(&old, Java);
    let events = stop_stream(&old, ConfluentKafka);
    let moving = [&load::TOPICS[..], &OF_STREAMS, &[EVENTS, TWINS]].concat();
    mirror.until_in_sync(&moving);
    assert_same_contents(&old, &new);
    assert_each_codec_is_kept(&ketcd);
    load.assert_payments(&new);

    step("the consumers stop, and the topics are promoted");
    assert_members_prevent_promotion(&mirror);
    leave_unread_events(&old, &mut members, &events);
    // A Streams application does not leave its group when it is closed, so its session has to expire.
    old.until(Java, &json!({"do": "describe_group", "group": "digits"}), |group| group["members"] == 0);
    mirror.promote(&moving).ok();

    step("the clients move");
    new_producers::assert_first_transaction_commits(&old_brokers, &ketcd.bootstraps(), &new);
    assert_groups_continue(&new, &members);
    assert_streams_continues(&new, numbers);

    step("the command goes on with a new topic");
    assert_new_topic_is_a_read_only_mirror(&old, &new, &mirror);
    mirror.stop();

    step("new producers have the ids of old ones");
    block_on(new_producers::assert_twins_are_stored(&mut ketcd, twin_ids));
    ketcd.assert_all_well();
}

/// The output of a failed test shows how far the move has come.
fn step(name: &str) {
    println!("step: {name}");
}

fn start_source(mode: Mode) -> Option<Kafka> {
    let mut kafka = Kafka::without_brokers(mode)?;
    for id in 1..=3 {
        kafka.add_broker(&[kafka.path(&format!("old-{id}"))], SOURCE_SETTINGS);
    }

    let brokers = addresses(&kafka);
    block_on(client::create_on(&brokers, client::assigned_topic("__transaction_state", &[&[VICTIM, 2, 1]])));
    for (topic, partitions) in [("numbers", 3), ("counts", 10), (EVENTS, 3)] {
        block_on(client::create_on(&brokers, client::new_topic(topic, partitions, 3, &[])));
    }
    Some(kafka)
}

fn addresses(kafka: &Kafka) -> Vec<String> {
    kafka.brokers.iter().map(|broker| broker.address.clone()).collect()
}

/// Lists the brokers so that the command's first connection goes to the [`VICTIM`].
fn victim_first(brokers: &[String]) -> String {
    let mut brokers = brokers.to_vec();
    brokers.swap(0, VICTIM as usize - 1);
    brokers.join(",")
}

/// Runs the Streams application with an empty state directory, until it has counted the numbers below each of
/// `ends`.
fn run_streams(clients: &Clients, ends: &[u64]) {
    stop_streams(clients, ends, start_streams(clients));
}

/// Returns the application's state directory.
fn start_streams(clients: &Clients) -> TempDir {
    let state = directory();
    let start = json!({
        "do": "digits_start", "id": "digits", "topic": "numbers", "to": "counts", "directory": state.path(),
    });
    clients.ask(Java, &start);
    state
}

/// Stops the application once it has counted the numbers below each of `ends`, and removes its state.
fn stop_streams(clients: &Clients, ends: &[u64], _state: TempDir) {
    assert_counted(clients, ends);
    assert_eq!(clients.ask(Java, &json!({"do": "digits_stop"})), json!({"closed": true, "failed": []}));
}

fn start_numbers(clients: &Clients) {
    let start = json!({
        "do": "stream_start", "topic": "numbers", "partitions": 3, "pause_ms": 100,
        "limit": COUNTED_AT_SOURCE,
    });
    clients.ask(Java, &start);
}

/// The application counts the first numbers and stops. Its input goes on, so it has both a state and a
/// backlog when it moves.
fn count_first_numbers(old: &Clients) {
    start_numbers(old);
    run_streams(old, &[COUNTED_AT_SOURCE; 3]);
    old.ask(Java, &json!({"do": "stream_limit", "limit": 1000}));
}

/// Starts a producer that writes through all kills, and the groups that read its records.
fn start_events(old: &Clients) -> [Member<'_>; 2] {
    old.ask(ConfluentKafka, &json!({"do": "stream_start", "topic": EVENTS, "partitions": 3, "pause_ms": 50}));
    CONSUMERS.map(|variant| join(old, variant))
}

/// The member commits automatically, so the offsets of Java's member have the source's leader epochs.
fn join(clients: &Clients, variant: Variant) -> Member<'_> {
    let settings = json!({
        "do": "join", "group": variant.name(), "topics": [EVENTS], "protocol": "classic",
        "reset": "earliest", "commit": "auto",
    });
    Member::join(clients, variant, &settings)
}

/// The source compacts records before the restarted command can copy them.
fn kill_command(mirror: &mut Mirror, load: &mut Load) {
    load.round(|| mirror.process.kill());
    mirror.process.spawn();
    mirror.until_in_sync(&load::TOPICS);
}

fn kill_source_broker(kafka: &mut Kafka, mirror: &Mirror, load: &mut Load) {
    let controller = [kafka.address().to_owned()];
    let victim = &mut kafka.brokers[VICTIM as usize - 1];
    load.round(|| {
        victim.process.kill();
        let is_gone = |view: &View| !view.brokers.contains_key(&VICTIM);
        block_on(client::until(&controller, EVENTS, "the source has noticed the kill", is_gone));
    });

    mirror.until_in_sync(&load::TOPICS);
    victim.start();
}

fn kill_target_broker(ketcd: &mut Cluster, mirror: &Mirror, load: &mut Load) {
    load.round(|| block_on(kill_leader(ketcd, "payments", VICTIM)));
    mirror.until_in_sync(&load::TOPICS);
    block_on(ketcd.restart(VICTIM));
}

fn assert_same_contents(old: &Clients, new: &Clients) {
    for topic in ["codecs", "stamped", "payments", EVENTS, "numbers", "counts"] {
        assert_same_records(old, new, topic);
    }
    for topic in ["table", "digits-counts-changelog"] {
        let original = table(old, topic);
        assert!(!original.is_empty());
        assert_eq!(table(new, topic), original, "{topic}");
    }
}

fn assert_each_codec_is_kept(ketcd: &Cluster) {
    let copied = batches(&ketcd.bootstraps(), "codecs");
    let codecs: BTreeSet<_> = copied.iter().map(|(header, _)| header.codec().unwrap() as u8).collect();
    assert_eq!(codecs.len(), CODECS.len(), "{codecs:?}");
}

fn assert_members_prevent_promotion(mirror: &Mirror) {
    let refused = mirror.promote(&[EVENTS]);
    assert_ne!(refused.code, 0, "{refused:?}");
    assert_contains(&refused.stderr, &["member"]);
}

/// The members read the `written` events of each partition, and leave. Then the source gets more events.
fn leave_unread_events(old: &Clients, members: &mut [Member], written: &[u64]) {
    let total = written.iter().sum::<u64>() as usize;
    for member in members {
        member.until("all events are read", |member, _| BTreeSet::from_iter(&member.records).len() == total);
        member.leave();
    }
    write_events(old);
}

fn write_events(clients: &Clients) {
    clients.ask(Java, &json!({"do": "produce_numbers", "topic": EVENTS, "partitions": 3, "count": 30}));
}

/// Each group reads exactly those events from ketcd that its member has not read from the source.
fn assert_groups_continue(new: &Clients, old_members: &[Member]) {
    write_events(new);
    let mut all: BTreeSet<(Partition, u64)> = BTreeSet::new();
    for (partition, records) in (0..).zip(records(new, EVENTS, Isolation::Committed)) {
        let offsets = records.iter().map(|record| record["offset"].as_u64().unwrap());
        all.extend(offsets.map(|offset| ((EVENTS.to_owned(), partition), offset)));
    }

    for old_member in old_members {
        let read_before = BTreeSet::from_iter(old_member.records.clone());
        let unread: Vec<_> = all.difference(&read_before).cloned().collect();
        assert_eq!(unread.len(), 60, "each cluster has got 30 events since");

        let mut member = join(new, old_member.variant);
        member.until("the other events are read", |member, _| member.records.len() >= unread.len());
        member.leave();
        member.records.sort();
        assert_eq!(member.records, unread, "{}", member.variant.name());
    }
}

/// The application restores its state from ketcd, and counts its backlog and new numbers. `ends` says how
/// many numbers the source has in each partition.
fn assert_streams_continues(new: &Clients, mut ends: Vec<u64>) {
    assert!(ends.iter().all(|end| *end > COUNTED_AT_SOURCE), "{ends:?}");
    start_numbers(new);
    new.until(Java, &json!({"do": "stream_status"}), |status| status["acknowledged"][2] != 0);
    ends.extend(stop_stream(new, Java));
    run_streams(new, &ends);
}

/// A client that retried the error would report its own timeout instead.
fn assert_new_topic_is_a_read_only_mirror(old: &Clients, new: &Clients, mirror: &Mirror) {
    let produce = json!({"do": "produce", "topic": ARCHIVE, "partition": 0, "file": RecordSet::small().file});
    old.create_topic(Java, ARCHIVE, 1, &json!({}));
    old.ask(Java, &produce);
    mirror.until_in_sync(&[ARCHIVE]);

    let of_java = new.try_ask(Java, &produce);
    assert_eq!(of_java["code"], ErrorCode::PolicyViolation.code(), "{of_java}");
    assert_contains(&of_java["error"].to_string(), &["mirror", "promote"]);
    assert_eq!(new.refused(ConfluentKafka, &produce), i64::from(ErrorCode::PolicyViolation.code()));
    assert_same_records(old, new, ARCHIVE);
}

//! What `ketcd mirror run` copies and follows.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use harness::{Broker, eventually_blocking};
use serde_json::json;

use super::{Pair, assert_fails, open_transaction, records, run, start_copy, wait_for_state, write};

fn setting(broker: &Broker, key: &str) -> String {
    let described = run(broker, "config describe --topic orders --all -o plain").ok();
    let row = described.lines().find(|line| line.starts_with(&format!("{key}\t")));
    row.and_then(|row| row.split('\t').nth(1)).unwrap_or_default().to_owned()
}

#[test]
fn mirror_has_the_offsets_of_a_source_that_begins_later_and_follows_its_log_start() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a b c");
    write(&pair.source, "orders", "d");
    run(&pair.source, "topic trim orders --partition 0 --before 2 --yes").ok();

    let copy = pair.start_copy(&[]);
    assert_eq!(pair.wait_for_same_records(""), "2=c 3=d");
    write(&pair.source, "orders", "e");
    assert_eq!(pair.wait_for_same_records(""), "2=c 3=d 4=e");
    run(&pair.source, "topic trim orders --partition 0 --before 4 --yes").ok();
    assert_eq!(pair.wait_for_same_records(""), "4=e");

    let expected = json!([{
        "partition": 0, "state": "in-sync", "mirror_end": 5, "source_end": 5, "lag": 0,
        "lost": [], "problem": null
    }]);
    assert_eq!(pair.wait_for_state("in-sync")["partitions"], expected);
    assert_eq!(copy.lines_with(0, "warning"), 0, "{}", copy.output());
}

#[test]
fn new_topics_partitions_and_settings_are_followed_and_other_topics_are_left_alone() {
    let pair = Pair::with_source(Broker::start_ephemeral(&["--set", "log.retention.hours=2160"]));
    for topic in ["orders.tmp", "payments", "orders.own"] {
        run(&pair.source, &format!("topic create {topic}")).ok();
    }
    write(&pair.source, "orders.own", "theirs");
    write(&pair.target, "orders.own", "ours");

    let copy = pair.start_copy(&["--topics", "orders.*", "--exclude-topics", r".*\.tmp"]);
    pair.wait_for_state("in-sync");
    assert_eq!(setting(&pair.target, "retention.ms"), setting(&pair.source, "retention.ms"));

    run(&pair.source, "topic create orders.eu -p 2").ok();
    run(&pair.source, "topic alter orders -p 3 -c max.message.bytes=4321").ok();
    copy.wait_for_line(0, "orders: the mirror now has 3 partitions");
    wait_for_state(&pair.source, &pair.target, "orders.eu", "in-sync");
    eventually_blocking("the setting is copied", || {
        setting(&pair.target, "max.message.bytes").starts_with("4")
    });

    let status = pair.mirror("status -o plain");
    for warning in ["orders.own is not copied", "no mirror for 2 topics (the first is orders.tmp)"] {
        assert!(status.stderr.contains(warning), "{status:?}");
    }
    let names: Vec<_> = status.stdout.lines().filter_map(|line| line.split('\t').next()).collect();
    assert_eq!(names, ["orders", "orders.eu"]);
    assert_eq!(copy.lines_with(0, "warning: orders.own is not copied"), 1);
    assert_eq!(records(&pair.target, "orders.own", ""), "0=ours");
}

#[test]
fn own_settings_of_a_new_mirror_do_not_follow_the_source() {
    let pair = Pair::start();
    let copy = pair.start_copy(&["-c", "segment.ms=1h"]);
    pair.wait_for_state("in-sync");
    drop(copy);

    run(&pair.source, "topic alter orders -c segment.ms=2h -c retention.ms=-1").ok();
    pair.mirror("promote orders --quiet-for 0s").ok();
    assert_eq!(["segment.ms", "retention.ms"].map(|key| setting(&pair.target, key)), ["3600000", "-1"]);
}

#[test]
fn open_and_aborted_transactions_look_the_same_on_both_sides() {
    let pair = Pair::start();
    let _copy = pair.start_copy(&[]);
    write(&pair.source, "orders", "a");
    open_transaction(&pair.source, "aborted");
    write(&pair.source, "orders", "b");
    assert_eq!(pair.wait_for_same_records(""), "0=a 1=aborted 2=b");
    assert_eq!(pair.wait_for_same_records("--read-committed"), "0=a");

    run(&pair.source, "txn abort aborted --yes").ok();
    assert_eq!(pair.wait_for_same_records("--read-committed"), "0=a 2=b");
}

#[test]
fn two_commands_at_once_copy_each_record_once() {
    let pair = Pair::start();
    let _copies = [pair.start_copy(&[]), pair.start_copy(&[])];
    for _ in 0..20 {
        write(&pair.source, "orders", "a b");
    }
    assert_eq!(pair.wait_for_same_records("").split(' ').count(), 40);
}

#[test]
fn promoted_topic_with_producers_of_both_clusters_can_be_mirrored_again() {
    let pair = Pair::start();
    open_transaction(&pair.source, "first");
    run(&pair.source, "txn abort first --yes").ok();
    write(&pair.source, "orders", "a");
    pair.copy_once();
    pair.mirror("promote orders --quiet-for 0s").ok();
    open_transaction(&pair.target, "second");
    run(&pair.target, "txn abort second --yes").ok();
    write(&pair.target, "orders", "b");

    let back = Pair { source: pair.target, target: Broker::start_ephemeral(&[]) };
    back.copy_once();
    assert_eq!(back.wait_for_same_records(""), "0=first 2=a 3=second 5=b");
    assert_eq!(back.wait_for_same_records("--read-committed"), "2=a 5=b");

    // The comparison of the last batches also holds for ids that had the bit already.
    write(&back.source, "orders", "c");
    back.copy_once();
}

#[test]
fn progress_is_printed_and_served_as_metrics_and_a_signal_ends_the_command() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a b c");
    let mut copy = pair.start_copy(&["--metrics", "127.0.0.1:0"]);
    let line = copy.wait_for_line(0, "metrics at http://");
    let address = line.trim_start_matches("metrics at http://").trim_end_matches("/metrics");
    copy.wait_for_line(0, "1 mirror, 1 partition: lag 0; copied 3 records");

    let mut socket = TcpStream::connect(address).unwrap();
    socket.write_all(b"GET /metrics HTTP/1.1\r\nHost: mirror\r\nConnection: close\r\n\r\n").unwrap();
    let mut metrics = String::new();
    socket.read_to_string(&mut metrics).unwrap();
    for sample in [
        "ketcd_mirror_lag_records{topic=\"orders\"} 0",
        "ketcd_mirror_copied_records_total{topic=\"orders\"} 3",
        "ketcd_mirror_problems 0",
    ] {
        assert!(metrics.contains(sample), "{sample} in {metrics}");
    }
    assert!(copy.stop().success());
}

#[test]
fn command_refuses_to_start_with_a_wrong_source_or_target() {
    let pair = Pair::start();
    assert_fails(run(&pair.target, "mirror run"), "the source is not named");
    assert_fails(pair.mirror("run --topics *"), "is not a regular expression");
    assert_fails(
        run(&pair.source, &format!("mirror run --from {}", pair.source.bootstrap())),
        "the same cluster",
    );

    run(&pair.target, "cluster features mirror.version=0").ok();
    assert_fails(pair.mirror("run"), "ketcd cluster features mirror.version=1");
}

#[test]
fn mirror_of_another_source_is_not_touched() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    pair.copy_once();

    let other = Broker::start_ephemeral(&[]);
    write(&other, "orders", "x y");
    start_copy(&other, &pair.target, &[]).wait_for_line(0, "orders: the mirror is a copy of cluster");
    let promoted = run(&pair.target, &format!("mirror promote orders --from {}", other.bootstrap()));
    assert_fails(promoted, "--from must name the source of the mirror");
    assert_eq!(records(&pair.target, "orders", ""), "0=a");
}

#[test]
fn export_without_topics_moves_quotas_and_leaves_the_names_free_for_mirrors() {
    let pair = Pair::start();
    run(&pair.source, "quota set --client-id batch producer_byte_rate=1000").ok();
    run(&pair.source, "config set min.insync.replicas=1").ok();
    let exported = run(&pair.source, "export --no-topics").ok();
    assert!(!exported.contains("min.insync.replicas"), "{exported}");
    pair.target.run_with(&["apply", "-f", "-"], &exported).ok();

    assert!(run(&pair.target, "quota list").ok().contains("batch"));
    pair.copy_once();
}

#[test]
fn mirrors_of_two_sources_share_a_target_without_warnings() {
    let pair = Pair::start();
    pair.copy_once();

    let other = Broker::start_ephemeral(&[]);
    write(&other, "payments", "a");
    let copy = start_copy(&other, &pair.target, &[]);
    copy.wait_for_line(0, "copied 1 record");
    assert_eq!(copy.lines_with(0, "warning"), 0, "{}", copy.output());
}

#[test]
fn trimming_a_mirror_is_refused_for_the_right_reason_and_added_partitions_are_named() {
    let pair = Pair::start();
    pair.copy_once();
    assert_fails(run(&pair.target, "topic trim orders --before end --yes"), "is a read-only mirror");

    run(&pair.target, "topic alter orders -p 3").ok();
    assert!(pair.mirror("status").stderr.contains("the mirror has 3 partitions and the source has 1"));
}

#[test]
fn mirror_waits_while_its_prefix_is_over_its_limit_of_bytes() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    let copy = pair.start_copy(&[]);
    assert_eq!(pair.wait_for_same_records(""), "0=a");

    run(&pair.target, "limit set ord bytes=1").ok();
    pair.target.wait_for_line(0, "a prefix is over its limit");
    write(&pair.source, "orders", "b");
    copy.wait_for_line(0, "their limit is 1 B");

    run(&pair.target, "limit unset ord").ok();
    assert_eq!(pair.wait_for_same_records(""), "0=a 1=b");
}

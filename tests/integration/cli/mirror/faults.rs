//! A source that loses or changes records, and outages. The mirror keeps its records, and the commands say
//! what has happened.

use harness::client::named;
use harness::process::copy_directory;
use harness::{Broker, block_on, directory, eventually_blocking};
use ketcd::client::messages::fetch_request::{FetchPartition, FetchTopic};
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{FetchRequest, MetadataRequest};
use ketcd::protocol::records::batch::split;
use serde_json::json;

use super::{Pair, assert_fails, open_transaction, records, run, start_copy, write};

const EAGER_CLEANER: [&str; 2] = ["--set", "log.cleaner.backoff.ms=50"];

/// Stops `broker`, and returns a function that puts its data back as it is now.
fn snapshot(broker: &mut Broker) -> impl Fn(&mut Broker) + use<> {
    let kept = directory();
    broker.stop();
    copy_directory(broker.data(), &kept.path().join("data"));
    broker.start();

    move |broker| {
        broker.stop();
        std::fs::remove_dir_all(broker.data()).unwrap();
        copy_directory(&kept.path().join("data"), broker.data());
        broker.start();
    }
}

#[test]
fn truncated_source_stops_the_partition_also_after_it_has_grown_again() {
    let mut pair = Pair::with_source(Broker::start_dev(&[]));
    write(&pair.source, "orders", "a");
    let restore = snapshot(&mut pair.source);
    write(&pair.source, "orders", "b c");
    let copy = pair.start_copy(&[]);
    pair.wait_for_state("in-sync");

    restore(&mut pair.source);
    copy.wait_for_line(
        0,
        "orders-0 is no longer copied: the source was truncated: it has lost the offsets 1 to 2",
    );
    copy.wait_for_line(0, "ketcd topic delete orders");
    drop(copy);

    // The source no longer has an offset at which the difference would show.
    write(&pair.source, "orders", "x y z w");
    run(&pair.source, "topic trim orders --partition 0 --before 4 --yes").ok();
    pair.start_copy(&[]).wait_for_line(0, "the source was truncated");
    assert_eq!(records(&pair.target, "orders", ""), "0=a 1=b 2=c");
    assert_fails(pair.mirror("promote orders"), "the source was truncated");
    assert!(run(&pair.target, "cluster health").stdout.contains("the source was truncated"));

    let _copy = pair.start_copy(&[]);
    run(&pair.target, "topic delete orders --yes").ok();
    assert_eq!(pair.wait_for_same_records(""), "4=w");
}

#[test]
fn source_that_was_truncated_and_written_again_while_no_copy_ran_is_noticed() {
    let mut pair = Pair::with_source(Broker::start_dev(&[]));
    write(&pair.source, "orders", "a");
    let restore = snapshot(&mut pair.source);
    write(&pair.source, "orders", "b");
    pair.copy_once();

    restore(&mut pair.source);
    write(&pair.source, "orders", "x");
    write(&pair.source, "orders", "y");
    let reason = "it has other records than the mirror at the offsets 1 to 1";
    let status = pair.wait_for_state("stopped");
    assert!(status["partitions"][0]["problem"].as_str().unwrap().contains(reason), "{status}");
    pair.start_copy(&[]).wait_for_line(0, reason);
    assert_eq!(records(&pair.target, "orders", ""), "0=a 1=b");
}

#[test]
fn mirror_keeps_its_records_when_the_source_deletes_the_topic_and_creates_it_again() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    let copy = pair.start_copy(&[]);
    pair.wait_for_state("in-sync");

    run(&pair.source, "topic delete orders --yes").ok();
    copy.wait_for_line(0, "orders: the source has deleted the topic");
    pair.wait_for_state("source-deleted");
    assert_fails(pair.mirror("promote orders"), "promote orders --force");

    run(&pair.source, "topic create orders -p 2").ok();
    write(&pair.source, "orders", "x y");
    copy.wait_for_line(0, "orders-0 is no longer copied: the source's topic was deleted and created again");
    assert_eq!(pair.wait_for_state("stopped")["partitions"].as_array().unwrap().len(), 1);
    assert_eq!(records(&pair.target, "orders", ""), "0=a");
}

#[test]
fn records_that_expired_before_the_copy_are_named_by_all_three_commands() {
    let pair = Pair::start();
    pair.copy_once();
    write(&pair.source, "orders", "a b c");
    write(&pair.source, "orders", "d");
    run(&pair.source, "topic trim orders --partition 0 --before 3 --yes").ok();

    let loss = "orders-0 lacks the offsets 0 to 2: the source deleted them before they were copied";
    assert!(pair.mirror("status").stderr.contains(loss));
    let copy = pair.start_copy(&[]);
    copy.wait_for_line(0, loss);
    assert_eq!(pair.wait_for_same_records(""), "3=d");
    assert_eq!(pair.wait_for_state("in-sync")["partitions"][0]["lost"], json!([{"start": 0, "end": 3}]));

    let promoted = pair.mirror("promote orders --quiet-for 0s");
    assert!(promoted.code == 0 && promoted.stderr.contains(loss), "{promoted:?}");
}

#[test]
fn deletion_during_open_transactions_lets_the_copy_go_on() {
    // The gap has the first marker, and then also the second one.
    for start in [3, 4] {
        let mut pair = Pair { target: Broker::start_dev(&[]), ..Pair::start() };
        open_transaction(&pair.source, "first");
        open_transaction(&pair.source, "second");
        pair.copy_once();
        for (id, end) in [("first", 3), ("second", 4)] {
            run(&pair.source, &format!("txn abort {id} --yes")).ok();
            eventually_blocking("the marker is written", || {
                pair.status()["partitions"][0]["source_end"] == end
            });
        }
        write(&pair.source, "orders", "a");
        run(&pair.source, &format!("topic trim orders --partition 0 --before {start} --yes")).ok();

        pair.copy_once();
        assert_eq!(pair.wait_for_same_records("--read-committed"), "4=a");
        pair.target.kill();
        pair.target.start();
        assert_eq!(pair.wait_for_same_records("--read-committed"), "4=a");
    }
}

#[test]
fn acknowledged_loss_is_no_longer_reported() {
    let pair = Pair::start();
    pair.copy_once();
    write(&pair.source, "orders", "a");
    run(&pair.source, "topic trim orders --before end --yes").ok();
    pair.copy_once();
    assert!(pair.mirror("status").stderr.contains("ketcd mirror acknowledge orders"));

    let acknowledged = run(&pair.target, "mirror acknowledge orders").ok();
    assert_eq!(acknowledged, "orders-0: acknowledged the loss of the offsets 0 to 0\n");
    assert_eq!(pair.mirror("status").stderr, "");
}

/// Lets the source compact `orders` soon after each write, and keep tombstones for this time.
fn compact_eagerly(source: &Broker, tombstones_ms: i64) {
    let eager = "-c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0";
    run(source, &format!("topic alter orders {eager} -c delete.retention.ms={tombstones_ms}")).ok();
}

/// Writes records with the key `again` until compaction has removed the record `OFFSET=VALUE`.
fn overwrite_until_gone(source: &Broker, record: &str) {
    eventually_blocking("the source is compacted", || {
        write(source, "orders", "again:z");
        !records(source, "orders", "").split(' ').any(|kept| kept == record)
    });
}

#[test]
fn mirror_that_was_behind_for_longer_than_tombstones_are_kept_stops_at_a_gap() {
    let pair = Pair::with_source(Broker::start_ephemeral(&EAGER_CLEANER));
    compact_eagerly(&pair.source, 1);
    write(&pair.source, "orders", "kept:a");
    pair.copy_once();

    overwrite_until_gone(&pair.source, "1=z");
    pair.start_copy(&[]).wait_for_line(0, "may have missed tombstones or markers from offset 1 on");
    assert_eq!(records(&pair.target, "orders", ""), "0=a");
}

#[test]
fn raising_the_retention_of_tombstones_after_a_pause_does_not_hide_a_missed_one() {
    let pair = Pair::with_source(Broker::start_ephemeral(&EAGER_CLEANER));
    compact_eagerly(&pair.source, 1);
    write(&pair.source, "orders", "kept:a");
    pair.copy_once();

    overwrite_until_gone(&pair.source, "1=z");
    run(&pair.source, "topic alter orders -c delete.retention.ms=1d").ok();
    pair.start_copy(&[]).wait_for_line(0, "may have missed tombstones or markers from offset 1 on");
    assert_eq!(pair.mirror("status").code, 1);
}

/// Returns the number of records in each batch that one fetch of a single byte, or of all, returns.
fn batches_at(broker: &Broker, offset: i64, max_bytes: i32) -> Vec<i32> {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(max_bytes);
    let topic = FetchTopic::default().with_topic(named("orders")).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_topics(vec![topic]);
    let mut response = block_on(async { broker.peer().await.call_at(&request, 12).await.unwrap() });
    let records = response.responses[0].partitions[0].records.take().unwrap_or_default();
    split(&records).map(|batch| batch.unwrap().0.record_count).collect()
}

#[test]
fn consumers_get_no_empty_batch_for_a_gap_also_after_the_promotion_and_an_undelete() {
    let source = Broker::start_ephemeral(&EAGER_CLEANER);
    let pair =
        Pair { target: Broker::start_dev(&["--set", "delete.undo.ms=1h"]), ..Pair::with_source(source) };
    compact_eagerly(&pair.source, 86_400_000);
    let produce = |line| pair.source.run_with(&["topic", "produce", "orders", "-k", ":"], line);
    produce("kept:a").ok();
    eventually_blocking("the source is compacted", || {
        produce("again:z").ok();
        !records(&pair.source, "orders", "").contains(" 1=z")
    });
    run(&pair.source, "topic alter orders -c cleanup.policy=delete").ok();
    pair.copy_once();

    let assert_no_gaps = || {
        assert!(batches_at(&pair.target, 0, i32::MAX).iter().all(|records| *records == 1));
        assert_eq!(batches_at(&pair.target, 1, 1), [1]);
    };
    assert_no_gaps();
    pair.mirror("promote orders --quiet-for 0s").ok();
    assert_no_gaps();
    run(&pair.target, "topic delete orders --yes").ok();
    run(&pair.target, "topic undelete orders").ok();
    eventually_blocking("the topic is back", || !batches_at(&pair.target, 0, 1).is_empty());
    assert_no_gaps();
}

#[test]
fn command_waits_for_a_cluster_that_is_down_at_its_start() {
    let mut pair = Pair::with_source(Broker::start_dev(&[]));
    pair.source.stop();
    let copy = pair.start_copy(&[]);
    copy.wait_for_line(0, "waiting for a cluster: the source:");
    pair.source.start();
    pair.wait_for_state("in-sync");
}

#[test]
fn mirror_is_not_copied_back_to_its_source() {
    let pair = Pair::start();
    pair.copy_once();
    run(&pair.source, "topic delete orders --yes").ok();

    start_copy(&pair.target, &pair.source, &[]).wait_for_line(0, "is a mirror of the target");
    assert!(!run(&pair.source, "topic list -o plain").ok().contains("orders"));
}

#[test]
fn compaction_of_the_last_copied_batch_is_harmless_but_does_not_hide_a_truncation() {
    let mut pair = Pair::with_source(Broker::start_dev(&EAGER_CLEANER));
    compact_eagerly(&pair.source, 86_400_000);
    write(&pair.source, "orders", "first:a");
    let restore = snapshot(&mut pair.source);
    write(&pair.source, "orders", "second:old");
    write(&pair.source, "orders", "again:z");
    pair.copy_once();

    overwrite_until_gone(&pair.source, "2=z");
    assert_eq!(pair.mirror("status -o json").json()[0]["state"], "behind");

    restore(&mut pair.source);
    write(&pair.source, "orders", "second:new");
    overwrite_until_gone(&pair.source, "2=z");
    pair.start_copy(&[]).wait_for_line(0, "other records than the mirror at the offsets 1 to 2");
}

#[test]
fn client_cannot_take_the_name_of_a_deleted_mirror_by_asking_for_it() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    pair.copy_once();
    run(&pair.target, "topic delete orders --yes").ok();

    let asked = ["orders", "other"].map(|name| MetadataRequestTopic::default().with_name(Some(named(name))));
    let request =
        MetadataRequest::default().with_topics(Some(asked.into())).with_allow_auto_topic_creation(true);
    block_on(async { pair.target.peer().await.call(&request).await.unwrap() });
    let topics = run(&pair.target, "topic list -o plain").ok();
    assert!(topics.contains("other") && !topics.contains("orders"), "{topics}");

    pair.copy_once();
    assert_eq!(records(&pair.target, "orders", ""), "0=a");
}

#[test]
fn copy_outlasts_outages_and_repeats_what_the_only_replica_of_the_mirror_has_lost() {
    let mut pair = Pair { target: Broker::start_dev(&[]), ..Pair::with_source(Broker::start_dev(&[])) };
    write(&pair.source, "orders", "a");
    let copy = pair.start_copy(&[]);
    pair.wait_for_state("in-sync");
    let restore = snapshot(&mut pair.target);

    pair.source.stop();
    copy.wait_for_line(0, "the topics cannot be read now: the source:");
    assert_fails(pair.mirror("status"), "the source:");
    pair.source.start();
    write(&pair.source, "orders", "b c");
    assert_eq!(pair.wait_for_same_records(""), "0=a 1=b 2=c");

    restore(&mut pair.target);
    assert_eq!(pair.wait_for_same_records(""), "0=a 1=b 2=c");
}

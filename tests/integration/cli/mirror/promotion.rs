//! `ketcd mirror promote`, planned and forced.

use std::sync::atomic::{AtomicBool, Ordering};

use harness::process::Process;
use harness::{Broker, eventually_blocking, program};

use super::{Pair, assert_fails, committed, create_group, open_transaction, records, run, seek, write};

/// Starts a consumer of `orders` in the group `billing`, and waits until it has read `value`.
fn start_member(broker: &Broker, value: &str) -> Process {
    let consume =
        ["topic", "consume", "orders", "--group", "billing", "--from", "start", "-b", &broker.bootstrap()];
    let mut member = Process::new("consumer", program::path(), &consume);
    member.spawn();
    member.wait_for_line(0, value);
    member
}

fn is_mirror(pair: &Pair) -> bool {
    run(&pair.target, "mirror status orders").code == 0
}

#[test]
fn promotion_copies_groups_and_settings_a_last_time_and_can_be_repeated() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a b c");
    pair.copy_once();
    create_group(&pair.source, "billing");
    seek(&pair.source, "billing", 2);
    run(&pair.source, "topic alter orders -c retention.ms=-1").ok();
    assert_fails(pair.target.run_with(&["topic", "produce", "orders"], "early"), "mirror");

    let promoted = pair.mirror("promote orders --quiet-for 0s").ok();
    assert!(promoted.contains("group billing: copied its offsets\norders: promoted"), "{promoted}");
    write(&pair.target, "orders", "d");
    assert_eq!(records(&pair.target, "orders", ""), "0=a 1=b 2=c 3=d");
    assert_eq!(committed(&pair.target, "billing"), Some(2));
    assert!(run(&pair.target, "topic describe orders").ok().contains("retention.ms"));

    assert!(pair.mirror("promote orders").ok().contains("orders: already promoted"));
    assert_fails(pair.mirror("promote missing"), "does not exist");
}

#[test]
fn running_command_drops_a_promoted_topic_and_goes_on_with_the_others() {
    let pair = Pair::start();
    write(&pair.source, "payments", "a");
    let copy = pair.start_copy(&[]);
    super::wait_for_state(&pair.source, &pair.target, "payments", "in-sync");
    pair.mirror("promote payments --quiet-for 0s").ok();

    write(&pair.source, "payments", "late");
    copy.wait_for_line(0, "payments: no longer copied, because it was promoted");
    write(&pair.source, "orders", "b");
    assert_eq!(pair.wait_for_same_records(""), "0=b");
    assert_eq!(records(&pair.target, "payments", ""), "0=a");

    let late = "the source has records that were not copied: payments-0 from offset 1 on";
    copy.wait_for_line(0, late);
    assert!(pair.mirror("status").stderr.contains(late));
    assert_fails(pair.mirror("status payments"), late);
}

#[test]
fn patterns_choose_the_mirrors_and_a_dry_run_changes_nothing() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    write(&pair.source, "payments", "a");
    create_group(&pair.source, "billing");
    let copy = pair.start_copy(&["--exclude-groups", ".*"]);
    pair.wait_for_state("in-sync");
    super::wait_for_state(&pair.source, &pair.target, "payments", "in-sync");
    drop(copy);

    let tried = pair.mirror("promote --all --dry-run --quiet-for 0s").ok();
    assert!(tried.ends_with("orders: would be promoted\npayments: would be promoted\n"), "{tried}");
    assert!(run(&pair.target, "mirror promote --all --force --dry-run").ok().contains("orders: would be"));
    assert!(is_mirror(&pair) && committed(&pair.target, "billing").is_none());

    assert_fails(pair.mirror("promote --topics none"), "no mirror matches");
    pair.mirror("promote --topics pay.* --quiet-for 0s").ok();
    assert!(is_mirror(&pair));
    let rest = run(&pair.target, "mirror promote --all --force --yes").ok();
    assert!(rest.ends_with("payments: already promoted\norders: promoted; it is writable\n"), "{rest}");
}

#[test]
fn promotion_is_refused_while_the_source_moves_or_has_an_open_transaction() {
    let pair = Pair::start();
    let _copy = pair.start_copy(&[]);
    pair.wait_for_state("in-sync");

    let is_refused = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            while !is_refused.load(Ordering::Relaxed) {
                write(&pair.source, "orders", "a");
            }
        });
        let promoted = pair.mirror("promote orders");
        is_refused.store(true, Ordering::Relaxed);
        assert_fails(promoted, "the end of orders-0 still moves");
    });

    open_transaction(&pair.source, "open");
    assert_fails(pair.mirror("promote orders"), "orders-0 has an open transaction");
    assert!(is_mirror(&pair));
}

#[test]
fn promotion_is_refused_while_a_group_has_members_or_own_offsets_in_the_target() {
    let pair = Pair::start();
    write(&pair.source, "orders", "first second");
    pair.copy_once();

    let mut member = start_member(&pair.source, "second");
    assert_fails(pair.mirror("promote orders"), "group \"billing\" still has members");
    member.stop();
    seek(&pair.source, "billing", 1);

    let mut member = start_member(&pair.target, "second");
    assert_fails(pair.mirror("promote orders"), "group \"billing\" has members in the target");
    member.stop();
    assert_fails(pair.mirror("promote orders"), "it has offset 2 of orders-0 there, and 1 at the source");
    assert!(is_mirror(&pair));

    run(&pair.target, "group delete billing --topic orders --yes").ok();
    pair.mirror("promote orders --quiet-for 0s").ok();
    assert_eq!(committed(&pair.target, "billing"), Some(1));
}

#[test]
fn promotion_waits_for_a_mirror_that_is_behind_and_gives_up_if_nothing_copies() {
    let pair = Pair::start();
    pair.copy_once();
    write(&pair.source, "orders", "a b");
    assert_fails(
        pair.mirror("promote orders"),
        "orders lacks 2 offsets of the source, and does not catch up",
    );

    let promote =
        ["mirror", "promote", "orders", "--from", &pair.source.bootstrap(), "-b", &pair.target.bootstrap()];
    let mut promotion = Process::new("promote", program::path(), &promote);
    promotion.spawn();
    promotion.wait_for_line(0, "waiting for the mirrors to catch up: lag 2");
    let _copy = pair.start_copy(&[]);
    assert!(promotion.wait().success(), "{}", promotion.output());
    assert_eq!(records(&pair.target, "orders", ""), "0=a 1=b");
}

#[test]
fn transaction_that_a_forced_promotion_aborts_counts_as_not_copied() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    open_transaction(&pair.source, "open");
    pair.copy_once();
    run(&pair.target, "mirror promote orders --force --yes").ok();

    let status = pair.mirror("status");
    assert!(status.stderr.contains("orders-0 from offset 1 on"), "{}", status.stderr);
}

#[test]
fn topic_that_the_source_creates_again_after_a_promotion_is_reported() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    pair.copy_once();
    run(&pair.target, "mirror promote orders --force --yes").ok();
    run(&pair.source, "topic delete orders --yes").ok();
    run(&pair.source, "topic create orders").ok();

    let status = pair.mirror("status");
    assert!(status.stderr.contains("new topic of this name is not copied"), "{}", status.stderr);
}

#[test]
fn forced_promotion_needs_no_source_aborts_its_transactions_and_says_what_may_be_missing() {
    let mut pair = Pair::start();
    open_transaction(&pair.source, "open");
    write(&pair.source, "orders", "a");
    pair.copy_once();
    pair.source.kill();
    assert_fails(pair.mirror("promote orders"), "--force");
    assert_fails(run(&pair.target, "mirror promote orders --force"), "--yes");

    let promoted = run(&pair.target, "mirror promote orders --force --yes").ok();
    for line in [
        "orders-0 may lack records from offset 0 on",
        "exactly-once is not kept",
        "orders-0: aborted the open transaction from offset 0 on",
    ] {
        assert!(promoted.contains(line), "{promoted}");
    }
    write(&pair.target, "orders", "b");
    eventually_blocking("the marker counts", || {
        records(&pair.target, "orders", "--read-committed") == "1=a 3=b"
    });

    // A repetition must not abort the transactions of the target's own producers.
    open_transaction(&pair.target, "own");
    assert!(!run(&pair.target, "mirror promote orders --force --yes").ok().contains("aborted"));
}

#[test]
fn topic_that_never_was_a_mirror_prevents_the_promotion_of_all() {
    let pair = Pair::start();
    write(&pair.source, "payments", "a");
    run(&pair.target, "topic create payments").ok();
    pair.copy_once();

    for force in ["", "--force --yes"] {
        assert_fails(pair.mirror(&format!("promote orders payments {force}")), "never was a mirror");
    }
    assert!(is_mirror(&pair));
}

#[test]
fn promotion_warns_of_groups_that_stay_at_the_source_or_were_deleted_there() {
    let pair = Pair::start();
    write(&pair.source, "orders", "first second");
    create_group(&pair.source, "reset");
    let _member = start_member(&pair.source, "second");
    let _copy = pair.start_copy(&[]);
    eventually_blocking("the group is copied", || committed(&pair.target, "reset").is_some());
    run(&pair.source, "group delete reset --yes").ok();

    let promoted = pair.mirror("promote orders --quiet-for 0s --exclude-groups billing");
    for warning in ["\"billing\" still reads the source", "\"reset\" has offsets for orders in the target"] {
        assert!(promoted.code == 0 && promoted.stderr.contains(warning), "{promoted:?}");
    }
}

#[test]
fn consumers_can_move_before_the_producers() {
    let pair = Pair::start();
    write(&pair.source, "orders", "first second");
    create_group(&pair.source, "billing");
    let _copy = pair.start_copy(&[]);
    eventually_blocking("the group is copied", || committed(&pair.target, "billing") == Some(1));

    let member = start_member(&pair.target, "second");
    write(&pair.source, "orders", "third");
    pair.mirror("promote orders --quiet-for 0s --exclude-groups billing").ok();
    write(&pair.target, "orders", "fourth");
    member.wait_for_line(0, "fourth");
    assert_eq!(["first", "second", "third"].map(|value| member.lines_with(0, value)), [0, 1, 1]);
}

#[test]
fn restore_pauses_all_mirrors_so_that_a_promoted_topic_keeps_its_records() {
    let pair = Pair { target: Broker::start_dev(&[]), ..Pair::start() };
    write(&pair.source, "orders", "old");
    write(&pair.source, "payments", "a");
    let copy = pair.start_copy(&[]);
    pair.wait_for_state("in-sync");
    super::wait_for_state(&pair.source, &pair.target, "payments", "in-sync");
    let folder = harness::directory();
    let backup = folder.path().join("backup").display().to_string();
    let etcd = pair.target.embedded_etcd();
    let meta = |words: &[&str]| program::run(&[&["meta"], words, &["--etcd", &etcd]].concat()).ok();
    meta(&["backup", &backup]);
    pair.mirror("promote orders --quiet-for 0s").ok();
    write(&pair.target, "orders", "new");
    write(&pair.source, "orders", "forgotten");

    meta(&["restore", &backup, "--replace", "--yes"]);
    run(&pair.source, "topic trim orders --before end --yes").ok();
    write(&pair.source, "payments", "b");
    copy.wait_for_line(0, "orders is paused");
    assert_fails(pair.mirror("status"), "ketcd mirror resume payments");
    assert!(run(&pair.target, "cluster health").stdout.contains("the copy has paused in 2 mirrors"));

    eventually_blocking("the logs have leaders", || pair.mirror("resume payments").code == 0);
    eventually_blocking("orders is compared", || {
        pair.mirror("resume --all").stderr.contains("orders stays paused")
    });
    eventually_blocking("payments goes on", || records(&pair.target, "payments", "") == "0=a 1=b");
    eventually_blocking("the promotion", || {
        run(&pair.target, "mirror promote orders --force --yes").code == 0
    });
    assert_eq!(records(&pair.target, "orders", ""), "0=old 1=new");
    assert!(run(&pair.target, "history").ok().contains("replaced the metadata by a backup"));

    // The topic ends with a record of its own, so its end says nothing about what was copied.
    write(&pair.source, "orders", "late");
    let status = pair.mirror("status");
    assert!(status.stderr.contains("orders-0, whose copied end is unknown"), "{}", status.stderr);
}

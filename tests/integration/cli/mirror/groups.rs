//! The offsets and the settings of groups, while `ketcd mirror run` follows them and at a promotion.

use harness::groups::streams;
use harness::{Broker, block_on, eventually_blocking};
use ketcd::operations::group::share;

use super::{Pair, assert_fails, committed, connect, create_group, run, seek, write};

#[test]
fn copied_offsets_follow_the_source_in_both_directions_and_own_offsets_stay() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a b c d");
    for group in ["billing", "moved", "test"] {
        create_group(&pair.source, group);
        seek(&pair.source, group, 3);
    }
    let copied = |group| committed(&pair.target, group);

    let _copy = pair.start_copy(&["--exclude-groups", "test"]);
    eventually_blocking("the groups are copied", || ["billing", "moved"].map(copied) == [Some(3); 2]);
    seek(&pair.target, "moved", 0);
    seek(&pair.source, "moved", 4);
    // A round that has copied the second change has begun after the first one.
    for offset in [1, 2] {
        seek(&pair.source, "billing", offset);
        eventually_blocking("billing follows", || copied("billing") == Some(offset));
    }
    assert_eq!(["moved", "test"].map(copied), [Some(0), None]);

    assert_eq!(pair.status()["groups_with_own_offsets"], serde_json::json!(["moved"]));
    assert_fails(pair.mirror("promote orders --quiet-for 0s"), "it has offset 0 of orders-0 there, and 4 at");
    assert!(!run(&pair.target, "history --group billing").ok().contains("reset"));
}

#[test]
fn origin_of_an_offset_outlasts_a_restart_of_the_target() {
    let mut pair = Pair { target: Broker::start_dev(&[]), ..Pair::start() };
    write(&pair.source, "orders", "a b");
    create_group(&pair.source, "billing");
    let _copy = pair.start_copy(&[]);
    eventually_blocking("billing is copied", || committed(&pair.target, "billing") == Some(1));

    pair.target.stop();
    seek(&pair.source, "billing", 0);
    pair.target.start();
    eventually_blocking("billing is set back", || committed(&pair.target, "billing") == Some(0));
}

#[test]
fn settings_of_a_group_are_copied() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    create_group(&pair.source, "billing");
    run(&pair.source, "config set --group billing consumer.session.timeout.ms=50000").ok();
    pair.copy_once();

    pair.mirror("promote orders --quiet-for 0s").ok();
    assert!(run(&pair.target, "config describe --group billing -o plain").ok().contains("50000"));
}

#[test]
fn streams_group_moves_with_its_offsets_and_settings_once_its_members_have_left() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a b");
    create_group(&pair.source, "app");
    run(&pair.source, "config set --group app streams.num.standby.replicas=1").ok();
    let mut member = block_on(streams::join(&pair.source, "app", "orders"));
    pair.copy_once();
    assert_fails(pair.mirror("promote orders"), "group \"app\" still has members");

    member.next.epoch = -1;
    block_on(async { member.beat(&mut pair.source.peer().await).await });
    run(&pair.target, "cluster features streams.version=0").ok();
    assert_fails(pair.mirror("promote orders --quiet-for 0s"), "ketcd cluster features streams.version=1");
    run(&pair.target, "cluster features streams.version=1").ok();
    pair.mirror("promote orders --quiet-for 0s").ok();
    block_on(streams::join(&pair.target, "app", "orders"));
    assert_eq!(committed(&pair.target, "app"), Some(1));
    let settings = run(&pair.target, "config describe --group app -o plain").ok().to_owned();
    assert!(settings.contains("streams.num.standby.replicas\t1"), "{settings}");
}

#[test]
fn settings_of_a_share_group_without_start_offsets_follow_the_source() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a");
    let without_offsets = [("orders".to_owned(), [(0, -1)].into())].into();
    block_on(async {
        share::alter(&mut connect(&pair.source).await, "workers", &without_offsets).await.unwrap()
    });
    let is_set = || run(&pair.target, "config describe --group workers -o plain").ok().contains("earliest");
    let set = || run(&pair.source, "config set --group workers share.auto.offset.reset=earliest").ok();

    set();
    let copy = pair.start_copy(&[]);
    eventually_blocking("the setting is copied", is_set);
    run(&pair.source, "config unset --group workers share.auto.offset.reset").ok();
    eventually_blocking("the setting is removed", || !is_set());
    drop(copy);

    set();
    pair.mirror("promote orders --quiet-for 0s").ok();
    assert!(is_set());
}

#[test]
fn start_offset_of_a_share_group_follows_the_source_and_moves_with_a_promotion() {
    let pair = Pair::start();
    write(&pair.source, "orders", "a b c");
    let start_at = |offset| {
        let offsets = [("orders".to_owned(), [(0, offset)].into())].into();
        block_on(async {
            share::alter(&mut connect(&pair.source).await, "workers", &offsets).await.unwrap()
        });
    };
    let copied = || {
        let read =
            block_on(async { share::start_offsets(&mut connect(&pair.target).await, "workers").await });
        read.ok()?.offsets.remove("orders")?.remove(&0)
    };
    start_at(2);
    let copy = pair.start_copy(&[]);
    eventually_blocking("the group is copied", || copied() == Some(2));
    drop(copy);

    start_at(1);
    assert!(pair.mirror("promote orders --quiet-for 0s").ok().contains("group workers: copied"));
    assert_eq!(copied(), Some(1));
}

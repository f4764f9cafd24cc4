//! Tests how followers join and leave the ISR, and what the leader then writes to etcd.

use super::{NOW, elr_of, fetch, isr_of, two_of_three};
use crate::leader::*;
use crate::testing::{LAG_MAX, World, at, guarded, id, ids};

/// Covers scenario N8 of the simulation.
#[test]
fn follower_joins_isr_only_after_fetch_in_this_epoch() {
    guarded(&[Mutation::L5NotThisEpoch], || {
        let (world, mut leader) = two_of_three();
        assert_eq!(world.wants(&leader, NOW), None);
        fetch(&world, &mut leader, 3, 10, NOW);
        assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1, 2, 3]);
    });
}

#[test]
fn follower_joins_isr_only_at_or_above_high_watermark() {
    guarded(&[Mutation::L5BelowHighWatermark], || {
        let world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
        let mut leader = world.leader(1, 1, 10, 5);
        leader.appended(at(20));
        fetch(&world, &mut leader, 2, 20, NOW);
        assert_eq!(leader.advance(NOW), at(20));
        fetch(&world, &mut leader, 3, 19, NOW);
        assert!(!leader.may_grow(id(3)));
        assert_eq!(world.wants(&leader, NOW), None);
        fetch(&world, &mut leader, 3, 20, NOW);
        assert!(leader.may_grow(id(3)));
        assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1, 2, 3]);
    });
}

/// Covers scenario N7 of the simulation.
#[test]
fn follower_joins_isr_only_at_or_above_epoch_start() {
    guarded(&[Mutation::L5BelowEpochStart], || {
        let world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
        let mut leader = world.leader(1, 1, 10, 5);
        fetch(&world, &mut leader, 3, 9, NOW);
        assert_eq!(world.wants(&leader, NOW), None, "the leader's high watermark may be stale");
        fetch(&world, &mut leader, 3, 10, NOW);
        assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1, 2, 3]);
    });
}

/// Covers scenario N9 of the simulation.
#[test]
fn addition_to_isr_compares_registration_of_follower() {
    guarded(&[Mutation::E4NoEpoch], || {
        for stopping in [false, true] {
            let (mut world, mut leader) = two_of_three();
            fetch(&world, &mut leader, 3, 10, NOW);
            let change = world.wants(&leader, NOW).unwrap();
            assert!(world.takes(&change));
            if stopping {
                world.flags(3, false, true);
            } else {
                world.restarts(3, false);
            }
            assert!(!world.takes(&change));
        }
    });
}

/// Covers scenario N10 of the simulation.
#[test]
fn stopping_broker_leaves_isr_and_cannot_join_again() {
    guarded(&[Mutation::U5TakenBack], || {
        let (mut world, mut leader) = two_of_three();
        fetch(&world, &mut leader, 3, 10, NOW);
        world.flags(3, false, true);
        world.show(&mut leader, 1, NOW);
        assert_eq!(world.wants(&leader, NOW), None);
    });
    let (mut world, mut leader) = two_of_three();
    world.flags(2, false, true);
    world.show(&mut leader, 1, NOW);
    assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1]);
    let (mut world, mut leader) = two_of_three();
    world.flags(2, true, false);
    world.show(&mut leader, 1, NOW);
    assert_eq!(world.wants(&leader, NOW), None, "draining is not stopping");
}

#[test]
fn lagging_follower_leaves_isr_after_lag_time_and_not_before() {
    let (world, mut leader) = two_of_three();
    leader.appended(at(20));
    fetch(&world, &mut leader, 2, 11, Moment::from_secs(20));
    assert_eq!(world.wants(&leader, Moment::from_secs(31)), None, "it had all records at second 1");
    let change = world.wants(&leader, Moment::from_secs(32)).unwrap();
    assert_eq!((isr_of(&change), elr_of(&change)), (vec![1], vec![]));
    // At second 33, the follower has all records that the leader had at second 20.
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(33));
    leader.appended(at(30));
    assert_eq!(world.wants(&leader, Moment::from_secs(63)), None);
    assert!(world.wants(&leader, Moment::from_secs(64)).is_some());
}

#[test]
fn follower_does_not_lag_if_nothing_is_produced() {
    let (world, leader) = two_of_three();
    assert_eq!(world.wants(&leader, Moment::from_secs(500)), None);
}

#[test]
fn former_member_must_fetch_again_before_it_joins_isr() {
    guarded(&[Mutation::L5NotThisEpoch], || {
        let (mut world, mut leader) = two_of_three();
        leader.appended(at(20));
        world.changes(&mut leader, 1, Moment::from_secs(32));
        assert_eq!((ids(&world.state().isr), world.wants(&leader, Moment::from_secs(32))), (vec![1], None));
        fetch(&world, &mut leader, 2, 20, Moment::from_secs(33));
        assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(33)).unwrap()), [1, 2]);
    });
}

#[test]
fn member_that_never_fetches_leaves_isr_one_lag_time_after_epoch_start() {
    let world = World::new(&[1, 2]);
    let leader = world.leader(1, 1, 10, 5);
    assert_eq!(world.wants(&leader, Moment::from_secs(30)), None);
    assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(31)).unwrap()), [1]);
}

#[test]
fn new_member_far_behind_leader_has_full_lag_time() {
    let world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
    let mut world = world;
    let mut leader = world.leader(1, 1, 10, 10);
    leader.appended(at(90));
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(40));
    leader.advance(Moment::from_secs(40));
    fetch(&world, &mut leader, 2, 90, Moment::from_secs(50));
    fetch(&world, &mut leader, 3, 20, Moment::from_secs(50));
    assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(50)).unwrap()), [1, 2, 3]);
    world.changes(&mut leader, 1, Moment::from_secs(50));
    assert_eq!(world.wants(&leader, Moment::from_secs(80)), None);
    assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(81)).unwrap()), [1, 2]);
}

#[test]
fn leader_does_not_remove_itself_from_isr() {
    guarded(&[Mutation::L6RemovesItself], || {
        let mut world = World::new(&[1, 2]);
        world.flags(1, true, true);
        let leader = world.leader(1, 1, 10, 5);
        assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(99)).unwrap()), [1]);
    });
}

#[test]
fn isr_change_compares_leader_registration_and_every_kept_entry() {
    guarded(&[Mutation::E10NoIntact], || {
        let mut world = World::with(&[1, 2, 3], |_| {});
        let mut leader = world.leader(1, 3, 10, 5);
        fetch(&world, &mut leader, 2, 10, Moment::from_secs(40));
        let change = world.wants(&leader, Moment::from_secs(40)).unwrap();
        assert_eq!((isr_of(&change), elr_of(&change)), (vec![1, 2], vec![3]));
        assert!(world.takes(&change));
        assert!(world.takes_after(&change, |world| world.restarts(2, true)), "harmless");
        assert!(
            !world.takes_after(&change, |world| world.restarts(1, true)),
            "the leader has registered again"
        );
        assert!(
            !world.takes_after(&change, |world| world.restarts(2, false)),
            "a member of the ISR may have lost data"
        );
        assert!(
            !world.takes_after(&change, |world| world.restarts(3, false)),
            "a member of the ELR may have lost data"
        );
        assert!(!world.takes_after(&change, |world| world.write(|_| {})), "the record has changed");
        world.write(|_| {});
    });
}

#[test]
fn isr_grows_only_after_recovery_is_recorded() {
    guarded(&[Mutation::L13ExpandBeforeRecovered], || {
        let mut world = World::with(&[1, 2], |state| {
            state.isr.truncate(1);
            state.recovering = true;
        });
        let mut leader = world.leader(1, 1, 10, 5);
        fetch(&world, &mut leader, 2, 10, NOW);
        let change = world.wants(&leader, NOW).unwrap();
        assert_eq!((isr_of(&change), change.value.value.recovering), (vec![1], false));
        world.changes(&mut leader, 1, NOW);
        assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1, 2]);
    });
}

#[test]
fn leader_is_at_rest_while_its_isr_has_all_records() {
    let world = World::new(&[1, 2, 3]);
    let mut leader = world.leader(1, 1, 10, 10);
    fetch(&world, &mut leader, 2, 10, NOW);
    assert!(!leader.is_idle(), "broker 3 has not fetched");
    fetch(&world, &mut leader, 3, 10, NOW);
    assert!(leader.is_idle());
    leader.appended(at(11));
    assert!(!leader.is_idle());
}

// Checks rule L6.
#[test]
fn followers_have_time_to_fetch_first_append_after_a_rest() {
    let world = World::new(&[1, 2, 3]);
    let mut leader = world.leader(1, 1, 10, 10);
    fetch(&world, &mut leader, 2, 10, NOW);
    fetch(&world, &mut leader, 3, 10, NOW);
    let appended_at = Moment::from_secs(1_000);
    leader.end_idle(appended_at);
    leader.appended(at(11));
    assert_eq!(world.wants(&leader, appended_at + LAG_MAX / 4), None);
    fetch(&world, &mut leader, 2, 11, appended_at + LAG_MAX / 4);
    assert_eq!(isr_of(&world.wants(&leader, appended_at + LAG_MAX / 2).unwrap()), [1, 2]);
}

#[test]
fn deletion_of_records_waits_only_for_followers_that_could_be_elected() {
    let (_, mut leader) = two_of_three();
    assert_eq!(leader.low_watermark(at(7), false), at(0), "broker 2 is in the ISR");
    leader.begins_at(id(2), at(7));
    assert_eq!(leader.low_watermark(at(7), false), at(7));
    assert_eq!(leader.low_watermark(at(7), true), at(0), "broker 3 could win an unclean election");

    let world = World::with(&[1, 2, 3], |state| {
        state.elr = vec![state.isr[1]];
        state.isr.truncate(1);
    });
    let mut leader = world.leader(1, 2, 10, 10);
    assert_eq!(leader.low_watermark(at(7), false), at(0), "broker 2 is in the ELR");
    leader.begins_at(id(2), at(7));
    assert_eq!(leader.low_watermark(at(7), false), at(7));
}

#[test]
fn follower_joins_isr_only_without_the_records_that_a_client_has_deleted() {
    let (world, mut leader) = two_of_three();
    leader.deleted(at(7));
    fetch(&world, &mut leader, 3, 10, NOW);
    assert_eq!(world.wants(&leader, NOW), None);

    leader.begins_at(id(3), at(7));
    assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1, 2, 3]);
}

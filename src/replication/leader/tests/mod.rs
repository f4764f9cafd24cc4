//! Tests a leader's high watermark, the positions of its followers, and the changes that it proposes.

mod isr;

use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::txn::partitions::PartitionChange;

use super::*;
use crate::testing::{World, at, entry, guarded, id, ids, rules, topic, unknown};

pub(super) const NOW: Moment = Moment::from_secs(1);

/// Lets the follower `raw` fetch from `log_end` with its current broker epoch.
pub(super) fn fetch(world: &World, leader: &mut Leader, raw: i32, log_end: i64, now: Moment) {
    assert_eq!(leader.fetched(world.me(raw), at(log_end), now), Ok(true));
}

pub(super) fn isr_of(change: &PartitionChange) -> Vec<i32> {
    ids(&change.value.value.isr)
}

pub(super) fn elr_of(change: &PartitionChange) -> Vec<i32> {
    ids(&change.value.value.elr)
}

/// Returns a partition that broker 1 leads. Broker 2 is in the ISR and has fetched up to offset 10. Broker 3
/// is outside the ISR.
pub(super) fn two_of_three() -> (World, Leader) {
    let world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
    let mut leader = world.leader(1, 1, 10, 5);
    fetch(&world, &mut leader, 2, 10, NOW);
    assert_eq!(leader.advance(NOW), at(10));
    (world, leader)
}

#[test]
fn new_leader_ignores_followers_that_have_not_fetched_in_its_epoch() {
    guarded(&[Mutation::L1NoReset, Mutation::L3LocalIsr], || {
        let world = World::new(&[1, 2, 3]);
        let mut leader = world.leader(1, 2, 10, 5);
        assert_eq!(leader.advance(NOW), at(5));
        fetch(&world, &mut leader, 2, 10, NOW);
        assert_eq!(leader.advance(NOW), at(5), "the position of the third one is unknown");
        fetch(&world, &mut leader, 3, 7, NOW);
        assert_eq!(leader.advance(NOW), at(7));
    });
}

#[test]
fn high_watermark_never_goes_back_within_an_epoch() {
    let (world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 2, 4, NOW);
    assert_eq!(leader.advance(NOW), at(10));
    leader.appended(at(12));
    assert_eq!(leader.advance(NOW), at(10));
}

#[test]
fn new_leader_limits_high_watermark_to_its_log_end() {
    assert_eq!(World::new(&[1, 2]).leader(1, 2, 10, 15).high_watermark(), at(10));
}

#[test]
fn high_watermark_stays_while_isr_is_below_min_isr() {
    guarded(&[Mutation::L3NoMinIsr], || {
        let world = World::with(&[1, 2, 3], |state| state.isr.truncate(1));
        let mut leader = world.leader(1, 2, 10, 5);
        assert_eq!(leader.advance(NOW), at(5));
        world.show(&mut leader, 1, NOW);
        assert_eq!(leader.advance(NOW), at(10));
    });
}

#[test]
fn min_isr_is_limited_to_number_of_replicas() {
    let world = World::new(&[1, 2]);
    let mut leader = world.leader(1, 3, 10, 5);
    assert_eq!(leader.min_isr(), 2);
    fetch(&world, &mut leader, 2, 9, NOW);
    assert_eq!(leader.advance(NOW), at(9));
}

/// Covers scenario N43 of the simulation.
#[test]
fn member_that_may_have_lost_data_blocks_high_watermark_and_does_not_count_for_min_isr() {
    guarded(&[Mutation::U2RefutedCounts], || {
        let mut world = World::new(&[1, 2]);
        let mut leader = world.leader(1, 2, 10, 5);
        fetch(&world, &mut leader, 2, 8, NOW);
        assert_eq!(leader.advance(NOW), at(8));
        world.restarts(2, false);
        world.show(&mut leader, 2, NOW);
        fetch(&world, &mut leader, 2, 10, NOW);
        assert_eq!((leader.isr_size(), leader.has_min_isr(), leader.advance(NOW)), (1, false, at(8)));
        // The member joins again with its new broker epoch.
        assert_eq!(
            world.changes(&mut leader, 2, NOW),
            PartitionOutcome::Written(PartitionEpoch(world.revision))
        );
        assert_eq!(world.state().isr, [world.me(1), world.me(2)]);
        assert_eq!((leader.has_min_isr(), leader.advance(NOW)), (true, at(10)));
    });
    let mut world = World::new(&[1, 2, 3]);
    let mut leader = world.leader(1, 2, 10, 5);
    fetch(&world, &mut leader, 2, 10, NOW);
    fetch(&world, &mut leader, 3, 10, NOW);
    world.restarts(3, false);
    world.show(&mut leader, 2, NOW);
    assert_eq!(
        (leader.isr_size(), leader.advance(NOW)),
        (2, at(5)),
        "the ISR is large enough, but one position is unknown"
    );
}

#[test]
fn unregistered_member_counts_for_min_isr_and_blocks_high_watermark() {
    let mut world = World::new(&[1, 2]);
    let mut leader = world.leader(1, 2, 10, 5);
    fetch(&world, &mut leader, 2, 10, NOW);
    world.leaves(2);
    world.show(&mut leader, 2, NOW);
    assert_eq!((leader.isr_size(), leader.advance(NOW)), (2, at(5)));
}

#[test]
fn only_replica_counts_for_min_isr_even_after_data_loss() {
    let mut world = World::new(&[1]);
    world.restarts(1, false);
    let mut leader = world.leader(1, 1, 10, 5);
    assert_eq!((leader.has_min_isr(), leader.advance(NOW)), (true, at(10)));
    assert_eq!(world.wants(&leader, NOW), None);
}

#[test]
fn leader_forgets_position_of_follower_that_registers_again() {
    guarded(&[Mutation::E3Aba], || {
        let (mut world, mut leader) = two_of_three();
        leader.appended(at(12));
        fetch(&world, &mut leader, 2, 12, NOW);
        world.restarts(2, true);
        world.show(&mut leader, 1, NOW);
        assert_eq!(leader.advance(NOW), at(10));
        fetch(&world, &mut leader, 2, 11, NOW);
        assert_eq!(leader.advance(NOW), at(11));
    });
}

/// Covers scenario N6 of the simulation.
#[test]
fn fetch_with_another_broker_epoch_does_not_count() {
    guarded(&[Mutation::L3NoReplicaEpoch], || {
        let world = World::new(&[1, 2]);
        let mut leader = world.leader(1, 2, 10, 5);
        let old = entry(2, world.me(2).epoch.get() - 1);
        assert_eq!(leader.fetched(old, at(10), NOW), Err(FollowerFetchError::StaleBrokerEpoch));
        let new = entry(2, 99);
        assert_eq!(leader.fetched(new, at(10), NOW), Ok(false));
        assert_eq!(leader.advance(NOW), at(5));
    });
    let mut world = World::new(&[1, 2]);
    let mut leader = world.leader(1, 2, 10, 5);
    let gone = world.me(2);
    world.leaves(2);
    world.show(&mut leader, 2, NOW);
    assert_eq!(leader.fetched(gone, at(10), NOW), Ok(false), "no longer registered");
}

#[test]
fn fetch_of_broker_without_replica_is_rejected() {
    let mut world = World::new(&[1, 2]);
    let other = world.register(7, true);
    let mut leader = world.leader(1, 2, 10, 5);
    assert_eq!(leader.fetched(other, at(10), NOW), Err(FollowerFetchError::NotAReplica));
    assert_eq!(
        leader.fetched(world.me(1), at(10), NOW),
        Err(FollowerFetchError::NotAReplica),
        "nor is the leader"
    );
    // A reassignment removes broker 2. By rule E1 that would begin a new epoch, but this test checks only the
    // followers.
    world.write(|state| state.replicas = vec![id(1), id(7)]);
    world.show(&mut leader, 2, NOW);
    assert_eq!(leader.fetched(world.me(2), at(10), NOW), Err(FollowerFetchError::NotAReplica));
    assert_eq!(leader.fetched(other, at(10), NOW), Ok(true));
    let change = world.wants(&leader, NOW).unwrap();
    assert_eq!((isr_of(&change), elr_of(&change)), (vec![1, 7], vec![]));
}

/// Covers scenario N14 of the simulation.
#[test]
fn member_counts_until_its_removal_is_committed() {
    guarded(&[Mutation::L4ShrinkEarly], || {
        let (mut world, mut leader) = two_of_three();
        leader.appended(at(12));
        world.leaves(2);
        world.show(&mut leader, 1, NOW);
        let change = world.wants(&leader, NOW).unwrap();
        assert_eq!(isr_of(&change), [1]);
        leader.sent(&change);
        assert_eq!(leader.advance(NOW), at(10));
        leader.outcome(change.read, &PartitionOutcome::Rejected);
        assert_eq!(leader.advance(NOW), at(10), "back to the committed ISR");
        world.changes(&mut leader, 1, NOW);
        assert_eq!(leader.advance(NOW), at(12));
    });
}

#[test]
fn removal_takes_effect_when_image_shows_it() {
    let (mut world, mut leader) = two_of_three();
    leader.appended(at(12));
    world.leaves(2);
    world.show(&mut leader, 1, NOW);
    let change = world.wants(&leader, NOW).unwrap();
    leader.sent(&change);
    leader.outcome(change.read, &world.submit(&change));
    assert_eq!(leader.advance(NOW), at(10));
    world.show(&mut leader, 1, NOW);
    assert_eq!((leader.advance(NOW), leader.is_alone()), (at(12), true));
}

#[test]
fn proposed_member_counts_at_once() {
    let (world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 3, 10, NOW);
    let change = world.wants(&leader, NOW).unwrap();
    assert_eq!(isr_of(&change), [1, 2, 3]);
    leader.sent(&change);
    leader.appended(at(20));
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(100));
    assert_eq!(
        leader.advance(Moment::from_secs(100)),
        at(10),
        "a pending addition holds the high watermark back without a time limit"
    );
    leader.outcome(change.read, &PartitionOutcome::Rejected);
    assert_eq!(leader.advance(Moment::from_secs(100)), at(20));
}

#[test]
fn leader_proposes_one_change_at_a_time() {
    let (mut world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 3, 10, NOW);
    assert!(leader.may_grow(id(3)));
    let change = world.wants(&leader, NOW).unwrap();
    leader.sent(&change);
    assert_eq!((world.wants(&leader, NOW), leader.may_grow(id(3))), (None, false));
    world.leaves(2);
    world.show(&mut leader, 1, NOW);
    assert_eq!(world.wants(&leader, NOW), None);
    leader.outcome(change.read, &PartitionOutcome::Rejected);
    assert_eq!(isr_of(&world.wants(&leader, NOW).unwrap()), [1, 3]);
}

/// Covers scenario N15 of the simulation.
#[test]
fn late_outcome_is_not_applied_to_next_change() {
    let (mut world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 3, 10, NOW);
    let add = world.wants(&leader, NOW).unwrap();
    leader.sent(&add);
    // The controller changes the record first, and its image arrives before the outcome of the change.
    world.write(|state| state.why = "controller".to_owned());
    world.show(&mut leader, 1, NOW);
    assert_eq!(world.wants(&leader, NOW), None, "an outcome is outstanding");
    leader.outcome(add.read, &world.submit(&add));
    let again = world.wants(&leader, NOW).unwrap();
    leader.sent(&again);
    leader.appended(at(20));
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(100));
    assert_eq!(leader.advance(Moment::from_secs(100)), at(10), "the addition counts");
}

#[test]
fn outcome_from_before_an_interruption_is_not_applied_to_next_change() {
    let (mut world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 3, 10, NOW);
    let first = world.wants(&leader, NOW).unwrap();
    leader.sent(&first);
    // The disk is full for a moment, and then the broker leads again in the same epoch. Another change was
    // written in the meantime.
    let unsettled = leader.unsettled().unwrap();
    let mut leader = world.leader(1, 1, 10, 10);
    leader.resume(unsettled);
    world.write(|state| state.why = "settled".to_owned());
    world.show(&mut leader, 1, NOW);
    for follower in [2, 3] {
        fetch(&world, &mut leader, follower, 10, NOW);
    }
    let next = world.wants(&leader, NOW).unwrap();
    leader.sent(&next);
    leader.outcome(first.read, &PartitionOutcome::Rejected);
    leader.appended(at(20));
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(100));
    assert_eq!(leader.advance(Moment::from_secs(100)), at(10), "the addition counts");
}

// Covers scenario N16 of the simulation (KAFKA-15021).
#[test]
fn caught_up_follower_that_may_join_holds_high_watermark_back_until_lag_time() {
    let (world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 3, 10, NOW);
    leader.appended(at(20));
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(2));
    assert_eq!(leader.advance(Moment::from_secs(2)), at(10));
    assert_eq!(leader.advance(Moment::from_secs(31)), at(10));
    assert_eq!(leader.advance(Moment::from_secs(32)), at(20), "it does not keep up");
}

#[test]
fn follower_that_keeps_up_can_join_although_high_watermark_moves() {
    let world = World::with(&[1, 2], |state| state.isr.truncate(1));
    let mut leader = world.leader(1, 1, 10, 10);
    fetch(&world, &mut leader, 2, 0, Moment::from_secs(1));
    leader.appended(at(20));
    assert_eq!(leader.advance(Moment::from_secs(1)), at(20), "it never had everything");
    fetch(&world, &mut leader, 2, 10, Moment::from_secs(2));
    leader.appended(at(30));
    assert_eq!(
        leader.advance(Moment::from_secs(2)),
        at(20),
        "it has all records of second 1, when the log ended at 10"
    );
    fetch(&world, &mut leader, 2, 20, Moment::from_secs(3));
    leader.appended(at(40));
    assert_eq!(leader.advance(Moment::from_secs(3)), at(20));
    assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(3)).unwrap()), [1, 2]);
}

#[test]
fn follower_that_may_not_join_does_not_hold_high_watermark_back() {
    guarded(&[Mutation::L3IneligibleHolds], || {
        let (mut world, mut leader) = two_of_three();
        fetch(&world, &mut leader, 3, 10, NOW);
        world.flags(3, false, true);
        world.show(&mut leader, 1, NOW);
        leader.appended(at(20));
        fetch(&world, &mut leader, 2, 20, NOW);
        assert_eq!(leader.advance(NOW), at(20));
    });
    for intact in [true, false] {
        let (mut world, mut leader) = two_of_three();
        fetch(&world, &mut leader, 3, 10, NOW);
        world.restarts(3, intact);
        world.show(&mut leader, 1, NOW);
        fetch(&world, &mut leader, 3, 2, NOW);
        leader.appended(at(20));
        fetch(&world, &mut leader, 2, 20, NOW);
        assert_eq!(leader.advance(NOW), at(20), "since its restart it has never caught up");
    }
}

#[test]
fn acks_all_needs_min_isr() {
    guarded(&[Mutation::L7NoMinIsr], || {
        let world = World::with(&[1, 2, 3], |state| state.isr.truncate(1));
        assert!(!world.leader(1, 2, 10, 5).has_min_isr());
        assert!(world.leader(1, 1, 10, 5).has_min_isr());
    });
}

/// Covers scenario N41 of the simulation.
#[test]
fn unknown_outcome_is_not_treated_as_rejection() {
    guarded(&[Mutation::E9UnknownIsRejected], || {
        let mut world = World::with(&[1, 2], |state| state.isr.truncate(1));
        let mut leader = world.leader(1, 1, 10, 10);
        fetch(&world, &mut leader, 2, 10, NOW);
        let add = world.wants(&leader, NOW).unwrap();
        leader.sent(&add);
        leader.outcome(add.read, &unknown());
        // An unchanged partition record does not prove that the change has failed.
        world.show(&mut leader, 1, Moment::from_secs(50));
        leader.appended(at(20));
        assert_eq!(
            leader.advance(Moment::from_secs(50)),
            at(10),
            "the follower may join the ISR at any moment"
        );
        // etcd commits the delayed write.
        assert_ne!(world.submit(&add), PartitionOutcome::Rejected);
        assert_eq!(leader.advance(Moment::from_secs(50)), at(10));
        world.show(&mut leader, 1, Moment::from_secs(50));
        fetch(&world, &mut leader, 2, 20, Moment::from_secs(50));
        assert_eq!(leader.advance(Moment::from_secs(50)), at(20));
    });
}

#[test]
fn leader_settles_unknown_outcome_by_rewriting_record() {
    let mut world = World::with(&[1, 2, 3], |state| state.isr.truncate(1));
    let mut leader = world.leader(1, 1, 10, 10);
    fetch(&world, &mut leader, 2, 10, NOW);
    let add = world.wants(&leader, NOW).unwrap();
    leader.sent(&add);
    leader.outcome(add.read, &unknown());
    fetch(&world, &mut leader, 3, 10, NOW);
    let end = world.wants(&leader, NOW).unwrap();
    assert_eq!((isr_of(&end), end.read), (vec![1], add.read), "nothing else is proposed");
    leader.sent(&end);
    assert_eq!(world.wants(&leader, NOW), None);
    // If the rewrite is rejected or its outcome is unknown, the first outcome stays unknown, and the added
    // follower still counts.
    for outcome in [PartitionOutcome::Rejected, unknown()] {
        leader.outcome(end.read, &outcome);
        leader.appended(at(20));
        assert_eq!(leader.advance(Moment::from_secs(50)), at(10));
        assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(50)).unwrap()), [1]);
        leader.sent(&end);
    }
    let outcome = world.submit(&end);
    assert!(matches!(outcome, PartitionOutcome::Written(_)));
    assert_eq!(world.submit(&add), PartitionOutcome::Rejected, "it can no longer be committed");
    leader.outcome(end.read, &outcome);
    world.show(&mut leader, 1, Moment::from_secs(50));
    assert_eq!(leader.advance(Moment::from_secs(50)), at(20));
}

#[test]
fn unknown_outcome_without_a_record_is_settled_although_topic_changed() {
    let mut world = World::new(&[1, 2]);
    let mut leader = world.leader(1, 1, 10, 5);
    let shrink = world.wants(&leader, Moment::from_secs(31)).unwrap();
    assert_eq!(shrink.read.get(), 0);
    leader.sent(&shrink);
    leader.outcome(shrink.read, &unknown());
    // Partitions were added in the meantime, so the topic's value in etcd has changed. This partition still
    // has no partition record of its own.
    world.revision += 1;
    let revision = world.revision;
    Arc::make_mut(world.image.topics.get_mut(&topic()).unwrap()).mod_revision = revision;
    assert!(!world.takes(&shrink));
    world.show(&mut leader, 1, Moment::from_secs(31));
    assert!(matches!(world.changes(&mut leader, 1, Moment::from_secs(31)), PartitionOutcome::Written(_)));
    assert_eq!(isr_of(&world.wants(&leader, Moment::from_secs(31)).unwrap()), [1]);
}

#[test]
fn unknown_outcome_is_settled_although_a_member_lost_data_meanwhile() {
    let mut world = World::new(&[1, 2, 3]);
    let mut leader = world.leader(1, 1, 10, 5);
    fetch(&world, &mut leader, 2, 10, Moment::from_secs(20));
    let shrink = world.wants(&leader, Moment::from_secs(31)).unwrap();
    leader.sent(&shrink);
    leader.outcome(shrink.read, &unknown());
    world.restarts(2, false);
    world.show(&mut leader, 1, Moment::from_secs(31));
    assert!(matches!(world.changes(&mut leader, 1, Moment::from_secs(31)), PartitionOutcome::Written(_)));
}

#[test]
fn member_that_leaves_small_isr_stays_in_elr_until_isr_is_large_enough() {
    guarded(&[Mutation::U2NoElr, Mutation::U2NoClear], || {
        let mut world = World::new(&[1, 2, 3]);
        let mut leader = world.leader(1, 2, 10, 5);
        fetch(&world, &mut leader, 2, 10, Moment::from_secs(20));
        world.changes(&mut leader, 2, Moment::from_secs(31));
        assert_eq!((ids(&world.state().isr), ids(&world.state().elr)), (vec![1, 2], vec![]));
        leader.appended(at(20));
        world.changes(&mut leader, 2, Moment::from_secs(51));
        assert_eq!((ids(&world.state().isr), ids(&world.state().elr)), (vec![1], vec![2]));
        fetch(&world, &mut leader, 3, 10, Moment::from_secs(52));
        world.changes(&mut leader, 2, Moment::from_secs(52));
        assert_eq!((ids(&world.state().isr), ids(&world.state().elr)), (vec![1, 3], vec![]));
    });
}

#[test]
fn lowered_min_isr_commits_nothing_before_elr_is_cleared() {
    guarded(&[Mutation::U2NoClear], || {
        let mut world = World::with(&[1, 2], |state| {
            state.elr = state.isr.split_off(1);
        });
        let mut leader = world.leader(1, 2, 10, 5);
        world.show(&mut leader, 1, NOW);
        assert_eq!(leader.advance(NOW), at(5), "2 may still be elected");
        let change = world.wants(&leader, NOW).unwrap();
        assert_eq!((isr_of(&change), elr_of(&change)), (vec![1], vec![]));
        leader.sent(&change);
        assert_eq!(leader.advance(NOW), at(5));
        leader.outcome(change.read, &world.submit(&change));
        world.show(&mut leader, 1, NOW);
        assert_eq!(leader.advance(NOW), at(10));
    });
}

#[test]
fn raised_min_isr_stops_commits_until_isr_is_large_enough() {
    let (world, mut leader) = two_of_three();
    world.show(&mut leader, 3, NOW);
    leader.appended(at(20));
    fetch(&world, &mut leader, 2, 20, NOW);
    assert_eq!((leader.advance(NOW), leader.has_min_isr()), (at(10), false));
    assert_eq!(world.wants(&leader, NOW), None);
}

/// Covers scenario N46 of the simulation.
#[test]
fn leader_whose_registration_ended_cannot_change_record() {
    for again in [false, true] {
        let (mut world, mut leader) = two_of_three();
        fetch(&world, &mut leader, 3, 10, NOW);
        let change = world.wants(&leader, NOW).unwrap();
        world.leaves(1);
        if again {
            world.register(1, true);
        }
        world.show(&mut leader, 1, NOW);
        assert_eq!(world.wants(&leader, NOW), None);
        assert!(!world.takes(&change));
    }
}

#[test]
fn leader_proposes_only_changes_of_the_observed_record() {
    let (mut world, mut leader) = two_of_three();
    fetch(&world, &mut leader, 3, 10, NOW);
    world.write(|_| {});
    assert_eq!(world.wants(&leader, NOW), None, "not observed yet");
    let old = world.clone();
    world.write(|state| state.leader_epoch = LeaderEpoch(9));
    world.show(&mut leader, 1, NOW);
    assert_eq!((leader.epoch.get(), world.wants(&leader, NOW)), (0, None), "another epoch");
    let newer = leader.committed.partition_epoch;
    old.show(&mut leader, 1, NOW);
    assert!(leader.committed.partition_epoch > newer, "a newer state of this epoch is taken");
    let newest = leader.committed.partition_epoch;
    let oldest = World::with(&[1, 2, 3], |_| {});
    leader.observe(oldest.state(), &old.image, rules(1), NOW);
    assert_eq!(leader.committed.partition_epoch, newest, "an older one is not");
}

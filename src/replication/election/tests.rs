//! Tests ballots and transfers of the leadership.

use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::PartitionImage;

use super::*;
use crate::testing::{World, entry, guarded, id, ids, topic};

/// Returns the broker ids in the ISR and in the ELR that a ballot would write.
fn members_of(ballot: &Ballot) -> (Vec<i32>, Vec<i32>) {
    let value = &ballot.change.value.value;
    (ids(&value.isr), ids(&value.elr))
}

/// Returns a partition with the replicas 1, 2 and 3, in which the session of the leader, broker 1, has ended.
fn without_leader(edit: impl FnOnce(&mut PartitionImage)) -> World {
    let mut world = World::with(&[1, 2, 3], edit);
    world.leaves(1);
    world
}

#[test]
fn no_broker_sends_a_ballot_while_leader_is_registered() {
    let world = World::new(&[1, 2, 3]);
    assert!((1..=3).all(|broker| world.ballot(broker, 1).is_none()));
}

/// Covers scenario N46 of the simulation.
#[test]
fn leader_that_registers_again_needs_a_ballot() {
    let mut world = World::new(&[1, 2]);
    let me = world.restarts(1, true);
    assert!(is_leaderless(&world.image, world.state()));
    let ballot = world.ballot(1, 1).unwrap();
    assert_eq!((ballot.reason, ballot.rank), (ElectionReason::InSync, 0));
    assert!(matches!(world.submit(&ballot.change), PartitionOutcome::Written(_)));
    assert_eq!((world.state().leader, world.state().leader_epoch.get()), (Some(me), 1));
    // The leader's old entry stays in the ISR, because it has lost no data.
    assert_eq!(ids(&world.state().isr), [1, 2]);
}

#[test]
fn single_replica_leads_without_ballot_after_every_restart() {
    for intact in [true, false] {
        let mut world = World::new(&[1]);
        world.restarts(1, intact);
        assert_eq!(world.ballot(1, 1), None);
        // With a second replica another broker could lead.
        world.write(|state| state.replicas.push(id(2)));
        let reason = if intact { ElectionReason::InSync } else { ElectionReason::LastKnownLeader };
        assert_eq!(world.ballot(1, 1).unwrap().reason, reason);
    }
}

#[test]
fn first_valid_ballot_wins_and_later_ones_are_rejected() {
    let mut world = without_leader(|_| {});
    let second = world.ballot(2, 1).unwrap();
    let third = world.ballot(3, 1).unwrap();
    assert_eq!((second.rank, third.rank), (0, 1), "assignment order decides who tries first");
    assert_eq!((second.reason, members_of(&second)), (ElectionReason::InSync, (vec![2, 3], vec![])));
    assert!(matches!(world.submit(&third.change), PartitionOutcome::Written(_)));
    assert_eq!(world.submit(&second.change), PartitionOutcome::Rejected);
    assert_eq!((world.state().leader, world.state().leader_epoch.get()), (Some(world.me(3)), 1));
}

#[test]
fn ballot_is_rejected_if_leader_is_still_registered() {
    let mut world = World::with(&[1, 2, 3], |_| {});
    let mut stale = world.clone();
    stale.image.brokers.remove(&id(1));
    let ballot = stale.ballot(2, 1).unwrap();
    assert!(!world.takes(&ballot.change));
    world.leaves(1);
    assert!(world.takes(&ballot.change));
}

#[test]
fn ballot_is_rejected_if_candidate_registered_again() {
    let mut world = without_leader(|_| {});
    let ballot = world.ballot(2, 1).unwrap();
    world.restarts(2, true);
    assert!(!world.takes(&ballot.change));
}

/// Covers scenario N44 of the simulation.
#[test]
fn ballot_from_stale_image_is_rejected_if_a_kept_member_lost_data() {
    guarded(&[Mutation::E10NoIntact], || {
        let mut world = without_leader(|_| {});
        let small = world.ballot(2, 1).unwrap();
        let large = world.ballot(2, 3).unwrap();
        assert_eq!(members_of(&large), (vec![2, 3], vec![1]));
        let mut other = world.clone();
        other.restarts(3, false);
        assert!(!other.takes(&small.change));
        world.register(1, false);
        assert!(world.takes(&small.change));
        assert!(!world.takes(&large.change), "a member of the ELR may have lost data");
    });
}

#[test]
fn broker_sends_no_ballot_before_image_shows_its_registration() {
    guarded(&[Mutation::B3TooEarly], || {
        let world = without_leader(|_| {});
        assert_eq!(world.ballot_of(entry(2, 99), 1, false), None);
        assert_eq!(world.ballot_of(entry(9, 99), 1, true), None, "an unknown broker has no ballot either");
    });
}

#[test]
fn broker_without_replica_sends_no_ballot() {
    let mut world = without_leader(|_| {});
    world.write(|state| state.replicas = vec![id(1), id(2)]);
    assert_eq!(world.ballot(3, 1), None);
    assert_eq!(members_of(&world.ballot(2, 1).unwrap()), (vec![2], vec![]));
}

#[test]
fn deleted_topic_elects_no_leader() {
    let mut world = without_leader(|_| {});
    let topic = *world.image.topics.keys().next().unwrap();
    std::sync::Arc::make_mut(world.image.topics.get_mut(&topic).unwrap()).deleting = true;
    assert_eq!(world.ballot(2, 1), None);
}

#[test]
fn unreadable_record_elects_no_leader() {
    let world = without_leader(|state| {
        state.leader = None;
        state.isr.clear();
    });
    assert_eq!(world.ballot_of(world.me(2), 1, true), None);
}

/// Covers scenario N12 of the simulation.
#[test]
fn elr_member_is_elected_if_no_isr_member_can_lead() {
    guarded(&[Mutation::U1LastKnownFirst], || {
        // Brokers 1 and 2 are in the ISR, and broker 3 is in the ELR.
        let mut world = World::with(&[1, 2, 3], |state| state.elr = state.isr.split_off(2));
        world.restarts(1, false);
        world.restarts(2, false);
        assert_eq!(world.ballot(1, 3), None, "the last known leader may have lost data, 3 has all records");
        assert_eq!(world.ballot(2, 3), None);
        let ballot = world.ballot(3, 3).unwrap();
        assert_eq!((ballot.reason, ballot.rank), (ElectionReason::Eligible, 0));
        assert_eq!(members_of(&ballot), (vec![3], vec![]));
        assert!(matches!(world.submit(&ballot.change), PartitionOutcome::Written(_)));
        assert!(!world.state().recovering);
    });
}

#[test]
fn elr_members_rank_after_isr_members() {
    let mut world = World::with(&[4, 1, 2, 3], |state| {
        state.elr = vec![state.isr[3], state.isr[2]];
        state.isr.truncate(2);
    });
    world.leaves(4);
    let rank = |broker| world.ballot(broker, 3).map(|ballot| (ballot.reason, ballot.rank));
    assert_eq!(rank(1), Some((ElectionReason::InSync, 0)));
    assert_eq!(rank(2), Some((ElectionReason::Eligible, 1)));
    assert_eq!(rank(3), Some((ElectionReason::Eligible, 2)));
    assert_eq!(members_of(&world.ballot(2, 3).unwrap()), (vec![1, 2], vec![4, 3]));
}

#[test]
fn unregistered_member_moves_to_elr_if_isr_is_too_small_without_it() {
    guarded(&[Mutation::U2NoElr], || {
        let world = without_leader(|state| state.isr.truncate(2));
        assert_eq!(members_of(&world.ballot(2, 1).unwrap()), (vec![2], vec![]));
        assert_eq!(members_of(&world.ballot(2, 2).unwrap()), (vec![2], vec![1]));
    });
}

/// Covers scenario N42 of the simulation.
#[test]
fn isr_member_that_may_return_intact_blocks_last_known_leader() {
    guarded(&[Mutation::U1UnknownIgnored], || {
        let mut world = World::new(&[1, 2]);
        world.leaves(2);
        world.restarts(1, false);
        assert_eq!(world.ballot(1, 2), None);
        let back = world.register(2, true);
        assert_eq!(world.ballot(1, 2), None);
        let ballot = world.ballot_of(back, 2, false).unwrap();
        assert_eq!((ballot.reason, members_of(&ballot)), (ElectionReason::InSync, (vec![2], vec![])));
    });
}

#[test]
fn elr_member_that_may_return_intact_blocks_last_known_leader() {
    guarded(&[Mutation::U1UnknownIgnored], || {
        let mut world = World::with(&[1, 2], |state| state.elr = state.isr.split_off(1));
        world.leaves(2);
        world.restarts(1, false);
        assert_eq!(world.ballot(1, 2), None);
    });
}

/// Covers scenario N11 of the simulation.
#[test]
fn last_known_leader_is_elected_if_all_members_may_have_lost_data() {
    let mut world = World::new(&[1, 2, 3]);
    for broker in 1..=3 {
        world.restarts(broker, false);
    }
    assert_eq!((world.ballot(2, 2), world.ballot(3, 2)), (None, None));
    let ballot = world.ballot(1, 2).unwrap();
    assert_eq!((ballot.reason, members_of(&ballot)), (ElectionReason::LastKnownLeader, (vec![1], vec![])));
    // The transaction must confirm that every member may have lost data.
    let mut other = world.clone();
    other.image.intact.remove(&id(2));
    assert!(!other.takes(&ballot.change));
    assert!(matches!(world.submit(&ballot.change), PartitionOutcome::Written(_)));
    assert_eq!((world.state().recovering, world.state().isr.as_slice()), (true, &[world.me(1)][..]));
}

#[test]
fn election_after_a_power_failure_waits_five_minutes_for_offline_and_stopping_replicas() {
    let mut world = World::with(&[1, 2, 3, 4], |state| state.isr.truncate(1));
    world.leaves(2);
    world.flags(3, false, true);
    world.restarts(1, false);

    let ballot = world.ballot(1, 1).unwrap();
    assert_eq!(ballot.awaited_brokers(&world.image, Duration::from_secs(299)), [id(2), id(3)]);
    assert_eq!(ballot.awaited_brokers(&world.image, Duration::from_secs(300)), []);
}

#[test]
fn unclean_election_waits_for_no_offline_replica() {
    let mut world = World::with(&[1, 2, 3], |state| {
        state.leader = None;
        state.isr.clear();
        state.last_known_leader = Some(id(1));
    });
    world.leaves(3);

    for broker in [1, 2] {
        let ballot = world.ballot_of(world.me(broker), 1, true).unwrap();
        assert_eq!(ballot.awaited_brokers(&world.image, Duration::ZERO), []);
    }
}

/// A restored etcd has no key that shows when a broker lost data, but the entries of the partition record
/// still show the loss.
#[test]
fn last_known_leader_is_elected_although_a_restored_etcd_knows_no_loss_of_the_others() {
    let mut world = World::new(&[1, 2]);
    world.write(|state| state.isr[1].epoch = ketcd_base::types::BrokerEpoch(0));
    world.image.intact.remove(&id(2));
    world.leaves(1);
    world.register(1, false);
    let ballot = world.ballot(1, 1).unwrap();
    assert_eq!(ballot.reason, ElectionReason::LastKnownLeader);
    assert!(world.takes(&ballot.change));
}

#[test]
fn recorded_last_known_leader_is_elected_if_partition_has_no_leader() {
    let mut world = World::with(&[1, 2], |state| {
        state.leader = None;
        state.last_known_leader = Some(id(2));
    });
    world.restarts(1, false);
    world.restarts(2, false);
    assert_eq!(world.ballot(1, 1), None);
    let ballot = world.ballot(2, 1).unwrap();
    assert_eq!(ballot.reason, ElectionReason::LastKnownLeader);
    assert_eq!(ballot.change.value.value.last_known_leader, None);
}

#[test]
fn clean_election_keeps_recovering_flag() {
    let mut world = World::with(&[1, 2], |state| {
        state.isr.truncate(1);
        state.recovering = true;
    });
    world.restarts(1, true);
    let ballot = world.ballot(1, 1).unwrap();
    assert_eq!((ballot.reason, ballot.change.value.value.recovering), (ElectionReason::InSync, true));
}

#[test]
fn unclean_election_needs_permission_and_no_better_candidate() {
    let mut world = World::with(&[1, 2, 3], |state| state.isr.truncate(1));
    world.leaves(1);
    assert_eq!(world.ballot(2, 1), None);
    let ballot = world.ballot_of(world.me(3), 1, true).unwrap();
    assert_eq!((ballot.reason, ballot.rank), (ElectionReason::Unclean, 1));
    assert_eq!((members_of(&ballot), ballot.change.value.value.recovering), ((vec![3], vec![]), true));
    // Broker 1 registers again with all its data. So there is no unclean election, even if it drains or
    // stops.
    world.register(1, true);
    for (draining, stopping) in [(false, false), (true, false), (false, true)] {
        world.flags(1, draining, stopping);
        assert_eq!(world.ballot_of(world.me(3), 1, true), None);
    }
}

#[test]
fn stopping_broker_sends_no_ballot() {
    let mut world = without_leader(|_| {});
    world.flags(2, false, true);
    assert_eq!(world.ballot(2, 1), None);
    assert_eq!(world.ballot(3, 1).unwrap().rank, 0, "the next candidate does not wait for it");
}

#[test]
fn draining_broker_sends_ballot_only_if_no_other_member_can_lead() {
    let mut world = without_leader(|_| {});
    world.flags(2, true, false);
    assert_eq!(world.ballot(2, 1), None);
    assert_eq!(world.ballot(3, 1).unwrap().rank, 0, "the next candidate does not wait for it");
    world.leaves(3);
    assert_eq!(world.ballot(2, 1).unwrap().reason, ElectionReason::InSync);
}

#[test]
fn successor_is_first_in_sync_replica_in_assignment_order() {
    let mut world = World::with(&[1, 2, 3], |_| {});
    assert_eq!(successor(&world.image, world.state(), id(1)), Some(id(2)));
    world.flags(2, true, false);
    assert_eq!(successor(&world.image, world.state(), id(1)), Some(id(3)));
    world.leaves(3);
    assert_eq!(successor(&world.image, world.state(), id(1)), None);
}

#[test]
fn damaged_leader_hands_over_to_a_draining_broker_but_not_to_a_stopping_one() {
    let mut world = World::with(&[1, 2], |_| {});
    let new_leader = |world: &World| {
        let sender = Precondition::BrokerEpochCurrent(world.me(1));
        let transfer = LeaderTransfer { to: id(2), sender, leaving: None, min_insync_replicas: 2, why: "" };
        hand_over_to_draining(world.image.at(crate::testing::topic(), 0), transfer)?.value.value.leader
    };
    world.flags(2, true, false);
    assert_eq!(new_leader(&world), Some(world.me(2)));
    world.flags(2, true, true);
    assert_eq!(new_leader(&world), None);
}

/// Covers scenario N10 of the simulation.
#[test]
fn stopping_leader_hands_over_and_leaves_isr() {
    let mut world = World::with(&[1, 2, 3], |_| {});
    world.flags(1, false, true);
    let change = world.hand_over(2, Some(1), 2).unwrap();
    assert_eq!((ids(&change.value.value.isr), ids(&change.value.value.elr)), (vec![2, 3], vec![]));
    let small = world.hand_over(2, Some(1), 3).unwrap();
    assert_eq!((ids(&small.value.value.isr), ids(&small.value.value.elr)), (vec![2, 3], vec![1]));
    assert!(matches!(world.submit(&change), PartitionOutcome::Written(_)));
    assert_eq!((world.state().leader, world.state().leader_epoch.get()), (Some(world.me(2)), 1));
}

#[test]
fn only_isr_member_can_take_over_leadership() {
    guarded(&[Mutation::U4OutsideIsr], || {
        let world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
        assert_eq!(world.hand_over(3, None, 1), None);
        let mut world = World::with(&[1, 2, 3], |_| {});
        world.restarts(3, false);
        assert_eq!(world.hand_over(3, None, 1), None, "it may have lost data");
        assert!(world.hand_over(2, None, 1).is_some());
        assert_eq!(world.hand_over(1, None, 1), None, "it leads already");
    });
}

#[test]
fn hand_over_compares_sender_new_leader_and_kept_members() {
    guarded(&[Mutation::E10NoIntact], || {
        let world = World::with(&[1, 2, 3], |_| {});
        let change = world.hand_over(2, None, 1).unwrap();
        assert!(world.takes(&change));
        assert!(
            !world.takes_after(&change, |world| world.restarts(1, true)),
            "the leader has registered again"
        );
        assert!(
            !world.takes_after(&change, |world| world.restarts(2, true)),
            "the new leader has registered again"
        );
        assert!(!world.takes_after(&change, |world| world.flags(2, true, false)), "the new leader drains");
        assert!(world.takes_after(&change, |world| world.restarts(3, true)), "harmless");
        assert!(
            !world.takes_after(&change, |world| world.restarts(3, false)),
            "a kept member may have lost data"
        );
        assert!(!world.takes_after(&change, |world| world.write(|_| {})), "the record has changed");
    });
}

#[test]
fn hand_over_removes_members_that_lost_data_and_keeps_unregistered_ones() {
    let mut world = World::with(&[1, 2, 3, 4], |_| {});
    world.restarts(3, false);
    world.leaves(4);
    let change = world.hand_over(2, None, 1).unwrap();
    assert_eq!(ids(&change.value.value.isr), [1, 2, 4]);
}

/// Covers scenario N13 of the simulation.
#[test]
fn changed_broker_epoch_ends_leadership_without_a_visible_deletion() {
    let mut world = World::with(&[1, 2], |_| {});
    // The image shows no deletion, only a registration with another epoch.
    world.register(1, false);
    assert!(is_leaderless(&world.image, world.state()));
    assert_eq!(world.ballot(1, 1), None);
    assert_eq!(members_of(&world.ballot(2, 1).unwrap()), (vec![2], vec![]));
}

/// Covers scenario N24 of the simulation.
#[test]
fn all_members_stay_candidates_after_every_broker_restarted() {
    let mut world = World::with(&[1, 2, 3], |state| state.elr = state.isr.split_off(2));
    for broker in 1..=3 {
        world.leaves(broker);
    }
    for broker in [3, 2, 1] {
        world.register(broker, true);
    }
    assert_eq!(world.ballot(1, 3).unwrap().rank, 0);
    assert_eq!(world.ballot(2, 3).unwrap().rank, 1);
    let ballot = world.ballot(3, 3).unwrap();
    assert_eq!((ballot.reason, members_of(&ballot)), (ElectionReason::Eligible, (vec![1, 2, 3], vec![])));
}

/// The only replica restarted without its last records while a second replica was added.
#[test]
fn last_known_leader_tries_before_other_candidates_of_an_unclean_election() {
    let mut world = World::new(&[1, 2, 3]);
    world.write(|state| {
        state.isr.truncate(1);
        state.replicas.rotate_left(1);
    });
    let first = world.restarts(1, false);
    let rank = |me| world.ballot_of(me, 1, true).map(|ballot| (ballot.reason, ballot.rank));
    assert_eq!(rank(first), Some((ElectionReason::LastKnownLeader, 0)));
    assert_eq!(rank(world.me(2)), Some((ElectionReason::Unclean, 1)));
    assert_eq!(rank(world.me(3)), Some((ElectionReason::Unclean, 2)));
}

#[test]
fn broker_that_recovers_logs_is_the_last_successor() {
    let mut world = World::new(&[1, 2, 3]);
    world.recovers(2);
    assert_eq!(successor(&world.image, world.state(), id(1)), Some(id(3)));

    world.leaves(3);
    assert_eq!(successor(&world.image, world.state(), id(1)), Some(id(2)));
}

#[test]
fn only_a_leader_that_stops_hands_over_to_a_broker_that_recovers_logs() {
    let mut world = World::new(&[1, 2]);
    world.recovers(2);

    let hands_over = |leaving| {
        let sender = Precondition::BrokerEpochCurrent(world.me(1));
        let transfer = LeaderTransfer { to: id(2), sender, leaving, min_insync_replicas: 1, why: "test" };
        hand_over(world.image.at(topic(), 0), transfer).is_some()
    };
    assert!(!hands_over(None));
    assert!(hands_over(Some(id(1))));
}

#[test]
fn leader_that_stops_leaves_the_isr_unless_only_its_successor_could_then_be_elected() {
    let members_after = |replicas, min_insync_replicas| {
        let change = World::new(replicas).hand_over(2, Some(1), min_insync_replicas).unwrap();
        (ids(&change.value.value.isr), ids(&change.value.value.elr))
    };
    assert_eq!(members_after(&[1, 2, 3], 1), (vec![2, 3], vec![]));
    assert_eq!(members_after(&[1, 2], 2), (vec![2], vec![1]));
    assert_eq!(members_after(&[1, 2], 1), (vec![1, 2], vec![]));
}

#[test]
fn election_without_a_leader_does_not_wait_for_the_end_of_a_recovery() {
    let mut world = without_leader(|_| ());
    world.recovers(2);
    world.flags(3, true, false);

    assert!(world.ballot(2, 1).is_some(), "this log may be recovered already");
    assert!(world.ballot(3, 1).is_some(), "otherwise only the draining broker can lead");
}

#[test]
fn broker_that_waits_to_stop_does_not_count_on_one_that_recovers_logs() {
    let mut world = World::new(&[1, 2, 3]);
    world.recovers(2);

    let is_needed = |broker| members::needs(&world.image, world.state(), id(broker), 2);
    assert_eq!([1, 2, 3].map(is_needed), [true, false, true]);
}

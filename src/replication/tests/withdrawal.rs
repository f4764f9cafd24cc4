use std::sync::Arc;

use super::super::election::Grounds;
use super::super::world::{World, guarded, id, ids, topic};
use super::*;
use crate::metadata::PartitionOutcome;

fn decide_of(world: &World, raw: i32, reason: Withdrawal, min_isr: usize) -> Decision {
    decide(world.image.at(topic(), 0), world.me(raw), reason, LeaderEpoch(0), clean(min_isr))
}

const fn clean(min_insync_replicas: usize) -> ElectionRules {
    ElectionRules { min_insync_replicas, unclean: false }
}

/// Broker `raw` withdraws its replica, and etcd commits the change.
fn withdraws(world: &mut World, raw: i32, reason: Withdrawal, min_isr: usize) {
    let Decision::Write(change) = decide_of(world, raw, reason, min_isr) else { panic!("nothing to write") };
    assert!(matches!(world.submit(&change), PartitionOutcome::Written(_)));
}

#[test]
fn damaged_leader_is_replaced_by_in_sync_replica_in_one_change() {
    let mut world = World::new(&[1, 2, 3]);
    withdraws(&mut world, 1, Withdrawal::Damaged, 2);
    let state = world.state();
    assert_eq!((state.leader, state.leader_epoch.get()), (Some(world.me(2)), 1));
    assert_eq!((ids(&state.isr), ids(&state.elr)), (vec![2, 3], vec![]));
    assert_eq!(decide_of(&world, 1, Withdrawal::Damaged, 2), Decision::Reached(Stage::Replaceable));
}

#[test]
fn partition_waits_for_in_sync_replicas_if_none_can_take_over() {
    let mut world = World::new(&[1, 2, 3]);
    world.leaves(2);
    world.leaves(3);
    world.restarts(1, true);
    withdraws(&mut world, 1, Withdrawal::Damaged, 2);
    assert_eq!((world.state().leader, ids(&world.state().isr)), (None, vec![2, 3]));
    assert_eq!(decide_of(&world, 1, Withdrawal::Damaged, 2), Decision::Reached(Stage::Pending));
    assert_eq!(world.ballot(1, 2), None, "the damaged replica sends no ballot");
    world.register(2, true);
    assert_eq!(world.ballot(2, 2).unwrap().grounds, Grounds::InSync);
}

#[test]
fn last_known_leader_may_lead_again_if_all_others_lost_data() {
    let mut world = World::new(&[1, 2]);
    world.leaves(2);
    withdraws(&mut world, 1, Withdrawal::Damaged, 1);
    world.register(2, false);
    assert_eq!(decide_of(&world, 1, Withdrawal::Damaged, 1), Decision::Reached(Stage::LastCopy));
    assert_eq!(world.ballot(1, 1).unwrap().grounds, Grounds::LastKnownLeader);
    assert_eq!(world.ballot(2, 1), None);
}

/// The power failed everywhere, and the disk of the last leader was replaced.
#[test]
fn last_known_leader_without_its_log_makes_place_for_another_member() {
    let mut world = World::new(&[1, 2, 3]);
    for broker in [1, 2, 3] {
        world.leaves(broker);
        world.register(broker, false);
    }
    assert_eq!(decide_of(&world, 1, Withdrawal::Damaged, 1), Decision::Reached(Stage::LastCopy));
    assert_eq!(
        decide_of(&world, 2, Withdrawal::Gone, 1),
        Decision::Reached(Stage::Pending),
        "1 may have records"
    );
    withdraws(&mut world, 1, Withdrawal::Gone, 1);
    assert_eq!(world.ballot(1, 1), None);
    assert_eq!(world.ballot(3, 1), None);
    // If its log is gone too, no other replica has more records.
    assert_eq!(decide_of(&world, 2, Withdrawal::Gone, 1), Decision::Reached(Stage::LastCopy));
    let ballot = world.ballot(2, 1).unwrap();
    assert_eq!(ballot.grounds, Grounds::LastKnownLeader);
    assert!(matches!(world.submit(&ballot.change), PartitionOutcome::Written(_)));
    assert_eq!(decide_of(&world, 1, Withdrawal::Gone, 1), Decision::Reached(Stage::Replaceable));
}

#[test]
fn damaged_replica_does_not_wait_for_absent_ones_if_unclean_elections_are_allowed() {
    let mut world = World::new(&[1, 2]);
    world.leaves(2);
    let decide = |world: &World, unclean| {
        let rules = ElectionRules { min_insync_replicas: 1, unclean };
        decide(world.image.at(topic(), 0), world.me(1), Withdrawal::Damaged, LeaderEpoch(0), rules)
    };
    assert_eq!(decide(&world, true), Decision::Reached(Stage::LastCopy));
    assert!(matches!(decide(&world, false), Decision::Write(_)));
}

#[test]
fn damaged_follower_leaves_isr_and_leader_continues_in_new_epoch() {
    let mut world = World::new(&[1, 2, 3]);
    withdraws(&mut world, 3, Withdrawal::Damaged, 3);
    let state = world.state();
    assert_eq!((state.leader, state.leader_epoch.get()), (Some(world.me(1)), 1));
    assert_eq!((ids(&state.isr), ids(&state.elr)), (vec![1, 2], vec![]), "damaged records are not eligible");
}

/// The leader may be about to add it to the ISR: its earlier fetches count in that epoch.
#[test]
fn damaged_replica_outside_of_isr_needs_new_epoch() {
    guarded(&[Bug::S9SameEpoch], || {
        let mut world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
        let without_role = LeaderEpoch(-1);
        let decision =
            decide(world.image.at(topic(), 0), world.me(3), Withdrawal::Damaged, without_role, clean(1));
        assert_eq!(decision, Decision::Reached(Stage::Replaceable), "it has had no role since its start");
        withdraws(&mut world, 3, Withdrawal::Damaged, 1);
        let state = world.state();
        assert_eq!((state.leader, state.leader_epoch.get()), (Some(world.me(1)), 1));
        assert_eq!(decide_of(&world, 3, Withdrawal::Damaged, 1), Decision::Reached(Stage::Replaceable));
    });
}

#[test]
fn offline_replica_stays_in_elr_while_isr_is_too_small() {
    let mut world = World::new(&[1, 2]);
    withdraws(&mut world, 2, Withdrawal::Offline, 2);
    assert_eq!((ids(&world.state().isr), ids(&world.state().elr)), (vec![1], vec![2]));
    assert_eq!(decide_of(&world, 2, Withdrawal::Offline, 2), Decision::Reached(Stage::Replaceable));
}

#[test]
fn replica_whose_log_may_open_soon_does_not_make_place_for_absent_ones() {
    let mut world = World::new(&[1, 2]);
    world.leaves(2);
    world.restarts(1, true);
    assert_eq!(decide_of(&world, 1, Withdrawal::NotOpened, 1), Decision::Reached(Stage::LastCopy));
    assert!(matches!(decide_of(&world, 1, Withdrawal::Offline, 1), Decision::Write(_)));
    world.register(2, true);
    assert!(matches!(decide_of(&world, 1, Withdrawal::NotOpened, 1), Decision::Write(_)));
}

#[test]
fn last_copy_stays_in_record() {
    guarded(&[Bug::S9LastCopyLeaves], || {
        let sole = World::new(&[1]);
        let alone = World::with(&[1, 2], |state| state.isr.truncate(1));
        let mut others_lost = World::new(&[1, 2]);
        others_lost.restarts(2, false);
        for world in [sole, alone, others_lost] {
            for reason in [Withdrawal::Damaged, Withdrawal::Offline] {
                assert_eq!(decide_of(&world, 1, reason, 1), Decision::Reached(Stage::LastCopy));
            }
        }
    });
}

#[test]
fn elr_member_takes_over_if_damaged_leader_was_only_isr_member() {
    let mut world = World::with(&[1, 2], |state| state.elr = state.isr.split_off(1));
    withdraws(&mut world, 1, Withdrawal::Damaged, 2);
    assert_eq!((world.state().leader, ids(&world.state().elr)), (None, vec![2]));
    assert_eq!(world.ballot(2, 2).unwrap().grounds, Grounds::Eligible);
}

#[test]
fn withdrawal_is_rejected_if_a_remaining_replica_lost_data() {
    let world = World::new(&[1, 2]);
    let Decision::Write(change) = decide_of(&world, 1, Withdrawal::Damaged, 1) else { panic!() };
    assert!(!world.takes_after(&change, |world| world.restarts(2, false)));
    assert!(!world.takes_after(&change, |world| world.restarts(1, true)), "the broker has registered again");
}

/// Registers whether the only log directory of a broker takes records.
fn set_disk(world: &mut World, raw: i32, works: bool) {
    let (broker, directory) = (Arc::make_mut(&mut world.image.brokers[&id(raw)]), uuid::Uuid::from_u128(1));
    broker.directories = vec![directory];
    broker.offline_directories = if works { Vec::new() } else { vec![directory] };
}

fn may_withdraw(world: &World, raw: i32, reason: Withdrawal) -> bool {
    is_served_by_another(&world.image, world.state(), id(raw), reason)
}

#[test]
fn nothing_moves_while_all_disks_hang() {
    let mut world = World::new(&[1, 2, 3]);
    (1..=3).for_each(|raw| set_disk(&mut world, raw, false));
    assert!((1..=3).all(|raw| !may_withdraw(&world, raw, Withdrawal::Hangs)));
    set_disk(&mut world, 3, true);
    assert!(may_withdraw(&world, 1, Withdrawal::Hangs));
}

#[test]
fn last_in_sync_replica_whose_disk_hangs_hands_over_to_an_eligible_one_whose_disk_works() {
    let mut world = World::new(&[1, 2]);
    withdraws(&mut world, 2, Withdrawal::Hangs, 2);
    (1..=2).for_each(|raw| set_disk(&mut world, raw, false));
    assert!(!may_withdraw(&world, 1, Withdrawal::Hangs));
    set_disk(&mut world, 2, true);
    assert!(!may_withdraw(&world, 1, Withdrawal::NotWritten), "its follower can fetch and join the ISR");
    assert!(may_withdraw(&world, 1, Withdrawal::Hangs));
    withdraws(&mut world, 1, Withdrawal::Hangs, 2);
    assert_eq!(world.ballot(2, 2).unwrap().grounds, Grounds::Eligible);
}

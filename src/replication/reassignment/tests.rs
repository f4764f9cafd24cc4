//! Tests how reassignments begin, complete and are cancelled, and the other changes of this module.

use std::sync::Arc;

use ketcd_base::types::mutation::{Mutation, guarded, set_mutation};
use ketcd_base::types::{BrokerEpoch, ControllerEpoch, LeaderEpoch, PartitionEpoch, TopicId, TopicName};
use ketcd_client::reports::ReplicaHoles;
use ketcd_metadata::image::{BrokerImage, ClusterImage, TopicImage};
use proptest::prelude::*;
use uuid::Uuid;

use super::*;

const CONTROLS: Precondition = Precondition::ControllerCurrent { lease: 7, epoch: ControllerEpoch(9) };

fn topic_id() -> TopicId {
    TopicId::new(Uuid::from_u128(5)).unwrap()
}

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// Returns the entry of a broker, whose broker epoch is `100 + id`.
fn entry(id: i32) -> ReplicaEntry {
    ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(100 + i64::from(id)) }
}

fn entries(ids: &[i32]) -> Vec<ReplicaEntry> {
    ids.iter().copied().map(entry).collect()
}

/// Returns a partition that the first member of its ISR leads in epoch 4.
fn partition(replicas: &[i32], isr: &[i32]) -> PartitionImage {
    PartitionImage {
        replicas: ids(replicas),
        leader: isr.first().map(|id| entry(*id)),
        leader_epoch: LeaderEpoch(4),
        isr: entries(isr),
        partition_epoch: PartitionEpoch(200),
        ..PartitionImage::assigned(Vec::new())
    }
}

/// Returns a cluster that has the partition `state`, and in which the brokers in `alive` are registered.
fn image(state: PartitionImage, alive: &[i32]) -> ClusterImage {
    let mut image = ClusterImage { revision: 300, ..ClusterImage::default() };
    for id in alive {
        let broker = BrokerImage::of(BrokerId(*id), entry(*id).epoch);
        image.brokers.insert(BrokerId(*id), Arc::new(broker));
    }
    let name = TopicName::new("t").unwrap();
    image.topic_names.insert(name.clone(), topic_id());
    let topic = TopicImage {
        id: topic_id(),
        name,
        mod_revision: 150,
        deleting: false,
        partitions: vec![Arc::new(state)],
    };
    image.topics.insert(topic_id(), Arc::new(topic));
    image
}

fn lose_data(image: &mut ClusterImage, id: i32) {
    image.intact.insert(BrokerId(id), BrokerEpoch(250));
}

/// Returns the image after `change` was written.
fn written(image: &ClusterImage, change: &PartitionChange) -> ClusterImage {
    let partition_epoch = PartitionEpoch(change.read.get() + 1);
    let state = PartitionImage { partition_epoch, ..change.value.value.clone() };
    let mut image = image.clone();
    let topic = image.topics.get_mut(&topic_id()).unwrap();
    Arc::make_mut(topic).partitions[0] = Arc::new(state);
    image
}

/// Returns the image after the leader has added `id` to the ISR.
fn joined(image: &ClusterImage, id: i32) -> ClusterImage {
    let mut image = image.clone();
    let topic = image.topics.get_mut(&topic_id()).unwrap();
    let mut state = PartitionImage::clone(&topic.partitions[0]);
    state.isr.push(entry(id));
    Arc::make_mut(topic).partitions[0] = Arc::new(state);
    image
}

fn state(image: &ClusterImage) -> &PartitionImage {
    &image.topics[&topic_id()].partitions[0]
}

fn begun(image: &ClusterImage, target: &[i32], min: usize) -> ClusterImage {
    written(image, &begin(image.at(topic_id(), 0), &ids(target), min).unwrap().unwrap())
}

#[test]
fn reassignment_adds_replicas_waits_for_isr_then_removes_old_ones() {
    let start = image(partition(&[1, 2, 3], &[1, 2, 3]), &[1, 2, 3, 4, 5]);
    let grown = begun(&start, &[4, 5, 3], 2);
    let moving = state(&grown);
    assert_eq!(moving.replicas, ids(&[4, 5, 3, 1, 2]));
    assert_eq!((&moving.adding, &moving.removing), (&ids(&[4, 5]), &ids(&[1, 2])));
    assert_eq!(moving.isr, entries(&[1, 2, 3]), "rule U4: the ISR does not grow");
    assert_eq!(
        (moving.leader, moving.leader_epoch),
        (Some(entry(1)), LeaderEpoch(4)),
        "rule E1: no replica was removed"
    );
    assert!(in_progress(moving));

    let wait = complete(grown.at(topic_id(), 0), 2, CONTROLS).unwrap_err();
    assert_eq!(wait, ReassignmentError::CatchingUp { missing: vec![4, 5] });
    let wait = complete(joined(&grown, 4).at(topic_id(), 0), 2, CONTROLS).unwrap_err();
    assert_eq!(wait, ReassignmentError::CatchingUp { missing: vec![5] });

    let caught_up = joined(&joined(&grown, 4), 5);
    let change = complete(caught_up.at(topic_id(), 0), 2, CONTROLS).unwrap().unwrap();
    assert_eq!(change.preconditions.first(), Some(&CONTROLS), "rule E2");
    let leader = Precondition::RegistrationUnchanged { broker: BrokerId(4), mod_revision: 104 };
    assert!(change.preconditions.contains(&leader), "the new leader must not stop meanwhile");
    for id in [3, 4, 5] {
        assert!(change.preconditions.contains(&Precondition::DataIntact(entry(id))), "N44: {id}");
    }
    let done = written(&caught_up, &change);
    let done = state(&done);
    assert_eq!(done.replicas, ids(&[4, 5, 3]));
    assert_eq!(done.isr, entries(&[3, 4, 5]));
    assert!(!in_progress(done));
    assert_eq!((done.leader, done.leader_epoch), (Some(entry(4)), LeaderEpoch(5)), "rule E1");
}

/// Returns a check in which all replicas have responded without finding damage.
fn passed_check(image: &ClusterImage) -> LogCheck {
    let mut check = LogCheck::new(state(image));
    while let Some(question) = check.questions().pop() {
        check.note(&question, ReplicaHoles { with_files: 0..9, holes: Vec::new(), is_checked: true });
    }
    check
}

#[test]
fn fewer_copies_wait_for_a_check_of_a_remaining_log() {
    guarded(&[Mutation::U4KeepsUnchecked], || {
        let start = image(partition(&[1, 2, 3], &[1, 2, 3]), &[1, 2, 3]);
        let waiting = begun(&start, &[2, 1], 1);
        let at = waiting.at(topic_id(), 0);
        assert_eq!(complete(at, 1, CONTROLS), Err(ReassignmentError::NotChecked));
        assert_eq!(LogCheck::new(state(&waiting)).complete(at, 1, CONTROLS), None);

        let check = passed_check(&waiting);
        assert_eq!(check.complete(at, 1, CONTROLS).unwrap().value.value.replicas, ids(&[2, 1]));
        let redirected = begun(&waiting, &[3], 1);
        assert_eq!(check.complete(redirected.at(topic_id(), 0), 1, CONTROLS), None, "3 has checked nothing");
    });
}

#[test]
fn fewer_copies_wait_until_all_remaining_replicas_are_in_sync() {
    guarded(&[Mutation::U4KeepsOutOfSync], || {
        // The leader may not have removed the dead broker 3 from the ISR yet.
        for isr in [&[1, 2][..], &[1, 2, 3]] {
            let waiting = begun(&image(partition(&[1, 2, 3], isr), &[1, 2]), &[1, 3], 1);
            let at = waiting.at(topic_id(), 0);
            assert_eq!(complete(at, 1, CONTROLS), Err(ReassignmentError::CatchingUp { missing: vec![3] }));
            assert_eq!(passed_check(&waiting).complete(at, 1, CONTROLS), None);
        }
    });
}

#[test]
fn waiting_reassignment_does_not_remove_a_good_copy_while_its_broker_restarts() {
    let mut waiting = partition(&[1, 3, 2], &[1]);
    waiting.removing = ids(&[2]);
    let outcome = complete(image(waiting, &[1]).at(topic_id(), 0), 1, CONTROLS);
    assert_eq!(outcome, Err(ReassignmentError::CatchingUp { missing: vec![3] }));
}

#[test]
fn move_that_keeps_the_number_of_copies_does_not_wait_for_a_dead_replica() {
    let start = image(partition(&[1, 2, 3], &[1, 2]), &[1, 2, 4]);
    let caught_up = joined(&begun(&start, &[1, 4, 3], 1), 4);
    let change = complete(caught_up.at(topic_id(), 0), 1, CONTROLS).unwrap().unwrap();
    assert_eq!(change.value.value.replicas, ids(&[1, 4, 3]));
}

#[test]
fn preferred_replica_is_damaged_only_by_holes_that_the_leader_lacks() {
    let is_damaged = |preferred: &[(i64, i64)], leader: &[(i64, i64)]| {
        let ranges = |holes: &[(i64, i64)]| holes.iter().map(|(start, end)| *start..*end).collect();
        let holes = [(BrokerId(2), ranges(preferred)), (BrokerId(1), ranges(leader))].into();
        is_preferred_damaged(&partition(&[2, 1], &[1, 2]), &holes)
    };
    assert!(is_damaged(&[(5, 6)], &[]) && is_damaged(&[(5, 5)], &[]) && is_damaged(&[(5, 9)], &[(5, 6)]));
    assert!(!is_damaged(&[], &[(5, 6)]) && !is_damaged(&[(5, 6)], &[(5, 6)]));
}

#[test]
fn reassignment_that_adds_and_removes_no_in_sync_copy_completes_at_once() {
    let start = image(partition(&[1, 2, 3], &[1, 2]), &[1, 2]);
    let fewer = begun(&start, &[2, 1], 2);
    assert_eq!((&state(&fewer).replicas, &state(&fewer).isr), (&ids(&[2, 1]), &entries(&[1, 2])));
    assert_eq!((state(&fewer).leader, state(&fewer).leader_epoch), (Some(entry(1)), LeaderEpoch(5)));
    let reordered = begun(&start, &[3, 2, 1], 2);
    assert_eq!(
        (&state(&reordered).replicas, state(&reordered).leader_epoch),
        (&ids(&[3, 2, 1]), LeaderEpoch(4))
    );
    assert!(!in_progress(state(&reordered)));
    assert_eq!(begin(start.at(topic_id(), 0), &ids(&[1, 2, 3]), 2), Ok(None));
}

#[test]
fn cancelled_reassignment_restores_old_replicas() {
    let start = image(partition(&[1, 2, 3], &[1, 2, 3]), &[1, 2, 3, 4]);
    let grown = begun(&start, &[4, 1, 2], 2);
    let back = written(&grown, &cancel(grown.at(topic_id(), 0), 2).unwrap().unwrap());
    let back = state(&back);
    assert_eq!((&back.replicas, &back.isr), (&ids(&[1, 2, 3]), &entries(&[1, 2, 3])));
    assert!(!in_progress(back));
    assert_eq!((back.leader, back.leader_epoch), (Some(entry(1)), LeaderEpoch(5)), "rule E1: 4 was removed");
    assert_eq!(cancel(start.at(topic_id(), 0), 2), Err(ReassignmentError::NotInProgress));
}

fn cancelled(image: &ClusterImage, min: usize) -> ClusterImage {
    written(image, &cancel(image.at(topic_id(), 0), min).unwrap().unwrap())
}

/// Returns a move from broker 1 to the brokers 2 and 3, in which only broker 2 has caught up.
fn half_moved() -> ClusterImage {
    joined(&begun(&image(partition(&[1], &[1]), &[1, 2, 3, 4]), &[2, 3], 1), 2)
}

#[test]
fn added_copy_is_removed_only_after_a_check_of_a_remaining_log() {
    let moving = half_moved();
    for (waiting, target) in [
        (cancelled(&moving, 1), 1),
        (begun(&moving, &[1], 1), 1),
        (joined(&begun(&moving, &[3], 1), 3), 3),
        (joined(&begun(&cancelled(&moving, 1), &[4], 1), 4), 4),
    ] {
        let at = waiting.at(topic_id(), 0);
        assert!(state(&waiting).isr.contains(&entry(2)));
        assert_eq!(complete(at, 1, CONTROLS), Err(ReassignmentError::NotChecked));

        let done = passed_check(&waiting).complete(at, 1, CONTROLS).unwrap().value.value;
        assert!(done.replicas == ids(&[target]) && !in_progress(&done), "{done:?}");
    }
}

#[test]
fn repeated_cancellation_neither_keeps_nor_drops_the_added_copy() {
    let waiting = cancelled(&half_moved(), 1);
    assert_eq!(state(&waiting).replicas, ids(&[1, 2]));
    assert_eq!(cancel(waiting.at(topic_id(), 0), 1), Ok(None));

    let restarting = image(PartitionImage { isr: entries(&[1]), ..state(&waiting).clone() }, &[1]);
    let at = restarting.at(topic_id(), 0);
    assert_eq!(cancel(at, 1), Ok(None));
    assert_eq!(complete(at, 1, CONTROLS), Err(ReassignmentError::NotChecked));
    assert!(passed_check(&restarting).complete(at, 1, CONTROLS).is_some());
}

#[test]
fn single_remaining_replica_is_checked_while_the_other_copy_is_offline() {
    let moving = image(PartitionImage { isr: entries(&[1]), ..state(&half_moved()).clone() }, &[1, 3]);
    let pair = image(partition(&[1, 2], &[1]), &[1]);
    for waiting in [cancelled(&moving, 1), begun(&moving, &[1], 1), begun(&pair, &[1], 1)] {
        let at = waiting.at(topic_id(), 0);
        assert_eq!(state(&waiting).replicas, ids(&[1, 2]));
        assert_eq!(complete(at, 1, CONTROLS), Err(ReassignmentError::NotChecked));
        assert!(passed_check(&waiting).complete(at, 1, CONTROLS).is_some());
    }
}

#[test]
fn withdrawn_replica_can_become_the_target_again() {
    let done = begun(&cancelled(&half_moved(), 1), &[1, 2], 1);
    assert!(state(&done).replicas == ids(&[1, 2]) && !in_progress(state(&done)));
}

#[test]
fn replica_is_removed_only_if_enough_in_sync_replicas_remain() {
    // Brokers 2 and 3 are not registered. Broker 4 was added and is in the ISR. Without broker 4, the records
    // would have only one copy, but min.insync.replicas is 2.
    let mut moving = partition(&[4, 1, 2, 3], &[1, 4]);
    moving.adding = ids(&[4]);
    let start = image(moving.clone(), &[1, 4]);
    let refused = ReassignmentError::TooFewInSync { stay: 1, required: 2 };
    assert_eq!(cancel(start.at(topic_id(), 0), 2), Err(refused.clone()));
    assert_eq!(state(&begun(&start, &[1, 2, 3], 2)).isr, entries(&[1, 4]));
    assert!(cancel(start.at(topic_id(), 0), 1).is_ok());
    // A completion that would leave too few in-sync replicas is refused too.
    let mut moving = partition(&[4, 2, 1], &[1, 4]);
    moving.adding = ids(&[4]);
    moving.removing = ids(&[1]);
    let start = image(moving, &[1, 3, 4]);
    assert_eq!(complete(start.at(topic_id(), 0), 2, CONTROLS), Err(refused));
}

/// If broker 2 returns without its records, only broker 1 can be elected (rule U1).
#[test]
fn last_known_leader_is_not_removed_while_partition_has_no_leader() {
    let mut moving = partition(&[3, 2, 1], &[2, 3]);
    moving.adding = ids(&[3]);
    moving.removing = ids(&[1]);
    moving.leader = None;
    moving.last_known_leader = Some(BrokerId(1));
    let start = image(moving.clone(), &[1, 3]);
    assert_eq!(complete(start.at(topic_id(), 0), 1, CONTROLS), Err(ReassignmentError::NoLeader));
    moving.leader = Some(entry(2));
    let start = image(moving, &[1, 2, 3]);
    assert!(complete(start.at(topic_id(), 0), 1, CONTROLS).is_ok());
}

#[test]
fn cancel_that_removes_no_copy_needs_no_in_sync_replicas() {
    let mut moving = partition(&[4, 1, 2], &[1]);
    moving.adding = ids(&[4]);
    moving.elr = entries(&[2]);
    let start = image(moving, &[1]);
    let back = written(&start, &cancel(start.at(topic_id(), 0), 2).unwrap().unwrap());
    assert_eq!((&state(&back).isr, &state(&back).elr), (&entries(&[1]), &entries(&[2])), "rule U2");
}

#[test]
fn redirected_reassignment_removes_incomplete_replicas_outside_of_new_target() {
    let start = image(partition(&[1, 2], &[1, 2]), &[1, 2, 3, 4, 5]);
    let second = begun(&begun(&start, &[3, 4], 1), &[4, 5], 1);
    let moving = state(&second);
    assert_eq!(moving.replicas, ids(&[4, 5, 1, 2]));
    assert_eq!((&moving.adding, &moving.removing), (&ids(&[4, 5]), &ids(&[1, 2])));
    assert_eq!((&moving.isr, moving.leader_epoch), (&entries(&[1, 2]), LeaderEpoch(5)), "3 left: rule E1");
    assert_eq!(
        state(&cancelled(&second, 1)).replicas,
        ids(&[1, 2]),
        "also a redirected move can be cancelled"
    );
}

#[test]
fn reassignment_waits_for_a_replica_that_can_lead() {
    let mut moving = partition(&[2, 3, 1], &[1, 2, 3]);
    moving.adding = ids(&[2, 3]);
    moving.removing = ids(&[1]);
    let mut start = image(moving, &[1, 2, 3]);
    for id in [2, 3] {
        Arc::make_mut(start.brokers.get_mut(&BrokerId(id)).unwrap()).draining = true;
    }
    assert_eq!(complete(start.at(topic_id(), 0), 2, CONTROLS), Err(ReassignmentError::NoLeader));
}

#[test]
fn member_that_may_have_lost_data_is_not_in_sync() {
    let mut moving = partition(&[3, 1, 2], &[1, 2, 3]);
    moving.adding = ids(&[3]);
    moving.removing = ids(&[2]);
    let mut start = image(moving, &[1, 2, 3]);
    lose_data(&mut start, 3);
    assert_eq!(
        complete(start.at(topic_id(), 0), 1, CONTROLS),
        Err(ReassignmentError::CatchingUp { missing: vec![3] })
    );
}

#[test]
fn tidy_elr_removes_members_that_lost_data_and_clears_elr_if_isr_is_large_enough() {
    let mut few = partition(&[1, 2, 3], &[1]);
    few.elr = entries(&[2, 3]);
    let mut start = image(few, &[1, 2, 3]);
    assert_eq!(tidy_elr(start.at(topic_id(), 0), 2, CONTROLS), None);
    let lowered = tidy_elr(start.at(topic_id(), 0), 1, CONTROLS).unwrap();
    assert!(lowered.value.value.elr.is_empty(), "rule U2: min.insync.replicas was lowered");
    assert_eq!(lowered.preconditions, [CONTROLS, Precondition::DataIntact(entry(1))]);
    lose_data(&mut start, 3);
    let without = tidy_elr(start.at(topic_id(), 0), 2, CONTROLS).unwrap();
    assert_eq!(without.value.value.elr, entries(&[2]));
    assert_eq!(without.preconditions, [CONTROLS, Precondition::DataMaybeLost(entry(3))]);
    assert_eq!(without.value.value.leader_epoch, LeaderEpoch(4));
}

/// If the restarted replica lost the leadership, an election would follow. The new, empty replica could win
/// it if unclean elections are allowed.
#[test]
fn single_replica_that_has_restarted_leads_while_replicas_are_added() {
    let mut start = image(partition(&[1], &[1]), &[1, 2]);
    let now = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(250) };
    Arc::make_mut(start.brokers.get_mut(&now.id).unwrap()).epoch = now.epoch;
    let moving = begun(&start, &[2], 1);
    assert_eq!((state(&moving).leader, &state(&moving).isr), (Some(now), &vec![now]));
    assert_eq!(state(&moving).leader_epoch, LeaderEpoch(5));
    assert!(!election::is_leaderless(&moving, state(&moving)));
    assert_eq!(begin(start.at(topic_id(), 0), &ids(&[1]), 1), Ok(None));
}

/// Broker 2 has all records, and broker 1 may have lost some.
#[test]
fn repeated_reassignment_does_not_make_a_restarted_broker_the_leader() {
    let mut growing = partition(&[1, 2], &[1, 2]);
    growing.adding = ids(&[2]);
    let mut start = image(growing, &[1]);
    Arc::make_mut(start.brokers.get_mut(&BrokerId(1)).unwrap()).epoch = BrokerEpoch(250);
    lose_data(&mut start, 1);
    assert_eq!(begin(start.at(topic_id(), 0), &ids(&[1, 2]), 1), Ok(None));
}

#[test]
fn preferred_replica_takes_over_if_it_is_in_sync() {
    let start = image(partition(&[2, 1, 3], &[1, 2, 3]), &[1, 2, 3]);
    let change = prefer(start.at(topic_id(), 0), 1, CONTROLS).unwrap();
    assert_eq!(change.value.value.leader, Some(entry(2)));
    assert_eq!(change.value.value.leader_epoch, LeaderEpoch(5));
    assert!(change.preconditions.contains(&CONTROLS));
    let behind = image(partition(&[2, 1, 3], &[1, 3]), &[1, 2, 3]);
    assert_eq!(prefer(behind.at(topic_id(), 0), 1, CONTROLS), None, "rule U4");
    let preferred_leads = image(partition(&[1, 2], &[1, 2]), &[1, 2]);
    assert_eq!(prefer(preferred_leads.at(topic_id(), 0), 1, CONTROLS), None);
}

#[test]
fn controller_does_not_prove_its_candidacy_without_the_guard() {
    let start = image(partition(&[2, 1], &[1, 2]), &[1, 2]);
    set_mutation(Some(Mutation::E2NoFence));
    let change = prefer(start.at(topic_id(), 0), 1, CONTROLS).unwrap();
    set_mutation(None);
    assert!(!change.preconditions.contains(&CONTROLS));
}

fn some_ids(least: usize) -> impl Strategy<Value = Vec<i32>> {
    proptest::sample::subsequence(vec![1, 2, 3, 4, 5, 6], least..=4).prop_shuffle()
}

#[derive(Debug, Clone)]
struct World {
    replicas: Vec<i32>,
    isr: usize,
    elr: usize,
    alive: Vec<i32>,
    lost_data: Vec<i32>,
    first: Vec<i32>,
    second: Vec<i32>,
    min: usize,
}

prop_compose! {
    fn world()(
        replicas in some_ids(1), isr in 1_usize..4, elr in 0_usize..3, alive in some_ids(2),
        lost_data in some_ids(0),
        first in some_ids(1), second in some_ids(1), min in 1_usize..4,
    ) -> World {
        World { replicas, isr, elr, alive, lost_data, first, second, min }
    }
}

/// Checks what holds for every change of a reassignment (rules E1, E2, U2, U3, U4).
fn check(before: &ClusterImage, change: &PartitionChange, min: usize) {
    let old = state(before);
    let new = &change.value.value;
    let has = |entries: &[ReplicaEntry], id: BrokerId| entries.iter().any(|entry| entry.id == id);
    assert!(!new.replicas.is_empty());
    assert!(new.isr.iter().all(|entry| old.isr.contains(entry)), "U4: the ISR does not grow");
    assert!(new.elr.iter().all(|entry| old.elr.contains(entry) || old.isr.contains(entry)));
    for entry in new.isr.iter().chain(&new.elr) {
        assert!(new.replicas.contains(&entry.id), "only replicas have copies that count");
    }
    assert!(new.elr.iter().all(|entry| !has(&new.isr, entry.id)), "U2: ISR and ELR do not overlap");
    let left = old.replicas.iter().any(|id| !new.replicas.contains(id));
    let leader_changed = new.leader != old.leader;
    assert_eq!(new.leader_epoch.get() - old.leader_epoch.get(), i32::from(left || leader_changed), "E1");
    if leader_changed && let Some(leader) = new.leader {
        assert!(
            has(&new.isr, leader.id) && before.is_registered(leader),
            "U4: led by an in-sync replica that lives"
        );
    }
    assert!(new.leader.is_none_or(|leader| new.replicas.contains(&leader.id)));
    let copy_left = old.isr.iter().chain(&old.elr).any(|entry| !new.replicas.contains(&entry.id));
    if copy_left {
        // Only replicas that existed before count: a replica that is added now has no acknowledged records
        // yet.
        let stayed = new.replicas.iter().filter(|id| old.replicas.contains(id)).count();
        assert!(new.isr.len() >= members::effective_min_isr(min, stayed), "U4: enough stay");
    }
    assert!(new.adding.iter().chain(&new.removing).all(|id| new.replicas.contains(id)));
    assert_eq!(change.read, old.partition_epoch, "E1: the record that was read is compared");
}

proptest! {
    #![proptest_config(support::property(256))]

    #[test]
    fn random_reassignments_keep_the_rules(world in world()) {
        let isr = &world.replicas[..world.isr.min(world.replicas.len())];
        let elr = world.replicas.iter().copied().skip(isr.len()).take(world.elr).collect::<Vec<_>>();
        let mut start = partition(&world.replicas, isr);
        if isr.len() < world.min {
            start.elr = entries(&elr);
        }
        let mut now = image(start, &world.alive);
        for id in &world.lost_data {
            lose_data(&mut now, *id);
        }
        for target in [&world.first, &world.second] {
            if let Ok(Some(change)) = begin(now.at(topic_id(), 0), &ids(target), world.min) {
                check(&now, &change, world.min);
                now = written(&now, &change);
                prop_assert!(!in_progress(state(&now)) || state(&now).replicas.starts_with(&ids(target)));
            }
            if let Some(id) = state(&now).adding.first().map(|id| id.get()) {
                now = joined(&now, id);
            }
        }
        for step in [
            complete(now.at(topic_id(), 0), world.min, CONTROLS),
            cancel(now.at(topic_id(), 0), world.min),
            Ok(tidy_elr(now.at(topic_id(), 0), world.min, CONTROLS)),
        ] {
            if let Ok(Some(change)) = step {
                check(&now, &change, world.min);
            }
        }
    }
}

#[test]
fn reassignment_gives_no_leadership_to_a_broker_that_recovers_logs() {
    let mut moving = partition(&[2, 3, 1], &[1, 2, 3]);
    moving.adding = ids(&[3]);
    moving.removing = ids(&[1]);
    let mut start = image(moving, &[1, 2, 3]);

    Arc::make_mut(start.brokers.get_mut(&BrokerId(2)).unwrap()).recovers_logs = true;
    let change = complete(start.at(topic_id(), 0), 2, CONTROLS).unwrap().unwrap();
    assert_eq!(change.value.value.leader, Some(entry(3)));

    Arc::make_mut(start.brokers.get_mut(&BrokerId(3)).unwrap()).recovers_logs = true;
    assert_eq!(complete(start.at(topic_id(), 0), 2, CONTROLS), Err(ReassignmentError::NoLeader));
}

//! Removes a damaged or offline replica from the *partition record*, which is the partition's state in etcd
//! (rules S9, B5). This module computes the change, and does no I/O.
//!
//! The broker that has the replica writes the change itself. The replica leaves the ISR, and also the ELR
//! unless its records may be intact. If it was the leader, another in-sync replica takes over. If no replica
//! can take over, the partition has no leader until the next election (rule U1).

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch};
use ketcd_log::MissingPart;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::election::last_copy;
use super::election::{self, ElectionRules};
use super::members;

/// Why a broker takes its replica of a partition offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OfflineReason {
    /// Records below the high watermark are missing or damaged. The replica must be repaired before it may
    /// join the ISR again.
    Damaged,
    /// The log ends before records that it had.
    Shortened,
    /// The follower may have missed a tombstone or a transaction marker that compaction has removed, so it
    /// must copy the log again (rule F9).
    MissedRemovals,
    /// The whole log is gone: its disk was replaced, or its directory was removed.
    Gone,
    /// The log cannot be read now, but its records may be intact after a restart. So the replica may stay in
    /// the ELR (rule U2).
    Offline,
    /// The log cannot be opened now, but may open soon, for example when the process has fewer open files.
    /// The replica may stay in the ELR.
    NotOpened,
    /// The log can be read, but writes to it fail. The replica may stay in the ELR.
    NotWritten,
    /// The disk does not respond, but may respond again at any time. The replica may stay in the ELR.
    Hangs,
}

impl OfflineReason {
    /// Returns the reason for a log that was found damaged when it was opened.
    pub const fn of_damage(missing: Option<MissingPart>) -> Self {
        match missing {
            None => Self::Damaged,
            Some(MissingPart::End) => Self::Shortened,
            Some(MissingPart::WholeLog) => Self::Gone,
        }
    }

    pub const fn reason(self) -> &'static str {
        match self {
            Self::Damaged => "committed records are missing or damaged there",
            Self::Shortened => "the end of its log is missing",
            Self::MissedRemovals => {
                "it may have missed tombstones or transaction markers, and copies the log again"
            }
            Self::Gone => "its log is gone",
            Self::Offline => "its log directory is offline",
            Self::NotOpened => "its log cannot be opened",
            Self::NotWritten => "its log cannot be written",
            Self::Hangs => "its disk does not answer",
        }
    }

    /// Returns whether the replica's records may be intact, so that it can come back without a repair.
    pub const fn is_temporary(self) -> bool {
        !matches!(self, Self::Damaged | Self::MissedRemovals | Self::Shortened | Self::Gone)
    }
}

/// How far the removal of an offline replica from the partition record has come, according to the newest
/// applied image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The partition record still relies on the replica, or no other replica leads yet. The replica's files
    /// must not be changed.
    Pending,
    /// Another replica leads and has the committed records. The offline replica may be repaired, and then
    /// join again.
    Replaceable,
    /// No other replica is known to have the committed records. The partition record still allows the offline
    /// replica to be elected.
    LastCopy,
}

/// The next step in taking a replica offline.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Write this change, which removes the replica from the partition record.
    Write(Box<PartitionChange>),
    /// There is nothing to write, and the removal has reached this stage.
    Reached(Stage),
}

/// Returns whether another replica leads or could lead immediately. If so, the replica of `me` may go offline
/// for `reason` even though it can still be read.
pub fn is_served_by_another(
    image: &ClusterImage,
    state: &PartitionImage,
    me: BrokerId,
    reason: OfflineReason,
) -> bool {
    let hangs = reason == OfflineReason::Hangs;
    let broker = |id| if id == me { None } else { image.brokers.get(&id) };
    // If all disks hang at the same time, the ISR stays complete, so that any replica whose disk responds
    // again can lead.
    let other_leads = election::leader_now(image, state)
        .and_then(broker)
        .is_some_and(|leader| !hangs || leader.takes_records());
    // A member of the ELR counts only if this disk hangs. In the other cases it can rejoin the ISR by
    // fetching from this replica, which a hanging disk may not allow.
    let is_eligible = |entry: &ReplicaEntry| {
        image.replica_data(*entry) == ReplicaData::Intact
            && broker(entry.id).is_some_and(|live| live.accepts_leadership())
    };
    other_leads
        || election::successor(image, state, me).is_some()
        || (hangs && state.elr.iter().any(is_eligible))
}

/// Decides the next step in removing the replica of `me` from the partition record for `reason`.
///
/// `last_role` is the newest leader epoch in which the replica led or followed. If the log is damaged, the
/// partition record must get a newer leader epoch than that. The log will be truncated, but the leader of
/// `last_role` may still count the old position, for example from a delayed fetch, and add the replica to the
/// ISR.
pub fn decide(
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    reason: OfflineReason,
    last_role: LeaderEpoch,
    rules: ElectionRules,
) -> Decision {
    let image = at.image;
    if mutated(Mutation::B5Stays) {
        return Decision::Reached(Stage::Pending);
    }
    let Some((_, state)) = at.found() else { return Decision::Reached(Stage::Pending) };

    let is_other = |entry: &&ReplicaEntry| {
        entry.id != me.id
            && state.replicas.contains(&entry.id)
            && image.replica_data(**entry) != ReplicaData::MaybeLost
    };
    // If unclean elections are allowed, the partition does not wait for offline brokers. A replica whose log
    // may open soon does not give way to offline brokers either, because they may never come back.
    let waits = !rules.unclean && reason != OfflineReason::NotOpened;
    let is_waited_for = |entry: &&ReplicaEntry| waits || image.replica_data(**entry) == ReplicaData::Intact;
    let is_last = !state.isr.iter().chain(&state.elr).filter(is_other).any(|entry| is_waited_for(&entry));
    if is_last && !mutated(Mutation::S9LastCopyLeaves) {
        return match reason {
            OfflineReason::Gone if state.replicas.len() > 1 => without_log(at, state, me, last_role, rules),
            OfflineReason::Shortened => {
                write_or_stay(last_copy::withdraw(at, me, MissingPart::End, last_role))
            }
            // The adoption has chosen this log by its end, without knowing of the damage.
            OfflineReason::Damaged if state.is_newly_adopted() => {
                write_or_stay(pass_election_on(at, state, me, reason))
            }
            _ => Decision::Reached(Stage::LastCopy),
        };
    }
    let needs_new_epoch = !reason.is_temporary()
        && state.leader.is_some()
        && state.leader_epoch <= last_role
        && !mutated(Mutation::S9SameEpoch);
    if state.leader != Some(me) && !needs_new_epoch && !is_counted(image, state, me, reason) {
        let leader = election::leader_now(image, state);
        let replaceable = leader.is_some_and(|leader| leader != me.id);
        return Decision::Reached(if replaceable { Stage::Replaceable } else { Stage::Pending });
    }
    let was_leader = state.leader.is_some_and(|leader| leader.id == me.id);
    let isr: Vec<ReplicaEntry> = state.isr.iter().filter(is_other).copied().collect();
    let min_isr = members::min_isr_of(rules.min_insync_replicas, state);
    let mut elr = members::next_elr(image, state, &isr, min_isr);
    elr.retain(|entry| entry.id != me.id || reason.is_temporary());
    let successor = if was_leader { election::successor(image, state, me.id) } else { None };
    let (successor, unchanged) =
        successor.and_then(|id| image.brokers.get(&id)).map(|live| members::registered(live)).unzip();
    let mut preconditions = vec![Precondition::BrokerEpochCurrent(me)];
    preconditions.extend(unchanged);
    preconditions.extend(members::intact(isr.iter().chain(&elr)));
    let change = at.change(preconditions, |value| {
        if was_leader || needs_new_epoch {
            value.leader_epoch = state.leader_epoch.next();
        }
        if was_leader {
            value.leader = successor;
            // The next election needs the last known leader if all other replicas have lost data too
            // (rule U1).
            value.last_known_leader = value.leader.is_none().then_some(me.id);
        }
        value.isr = isr;
        value.elr = elr;
        value.why = format!("broker {} withdraws its replica: {}", me.id, reason.reason());
    });
    change.map_or(Decision::Reached(Stage::Pending), |change| Decision::Write(Box::new(change)))
}

/// Decides the next step for a replica whose log is gone while all other members may have lost data too, for
/// example because the power failed everywhere.
///
/// By rule U1, the last known leader would run the election. If that is this broker, it passes the role to
/// another member. If there is no such member, this broker compares the logs itself.
fn without_log(
    at: PartitionRef<'_>,
    state: &PartitionImage,
    me: ReplicaEntry,
    last_role: LeaderEpoch,
    rules: ElectionRules,
) -> Decision {
    let change = pass_election_on(at, state, me, OfflineReason::Gone);
    match change.or_else(|| last_copy::withdraw(at, me, MissingPart::WholeLog, last_role)) {
        Some(change) => Decision::Write(Box::new(change)),
        None if rules.unclean || is_last_known_leader(state, me) => Decision::Reached(Stage::LastCopy),
        None => Decision::Reached(Stage::Pending),
    }
}

/// Returns the change with which `me` makes another member the last known leader. That member then runs the
/// election that compares the logs. Returns `None` unless `me` has that role, and another member can take it.
fn pass_election_on(
    at: PartitionRef<'_>,
    state: &PartitionImage,
    me: ReplicaEntry,
    reason: OfflineReason,
) -> Option<PartitionChange> {
    if !is_last_known_leader(state, me) {
        return None;
    }

    let members = || state.isr.iter().chain(&state.elr);
    // There are no other members if another broker has already passed on the role of last known leader, so
    // the role never returns to that broker.
    let mut others = members().map(|entry| entry.id).filter(|id| *id != me.id && state.replicas.contains(id));
    let next = others.find(|id| election::accepts_leadership(at.image, *id))?;

    let preconditions = [Precondition::BrokerEpochCurrent(me)].into_iter();
    at.change(preconditions.chain(members::lost(at.image, members())).collect(), |value| {
        value.leader = None;
        value.leader_epoch = state.leader_epoch.next();
        value.isr = Vec::new();
        value.elr = Vec::new();
        value.last_known_leader = Some(next);
        value.why = format!("broker {} withdraws its replica: {}", me.id, reason.reason());
    })
}

fn is_last_known_leader(state: &PartitionImage, me: ReplicaEntry) -> bool {
    state.leader.map(|leader| leader.id).or(state.last_known_leader) == Some(me.id)
}

/// Returns the decision to write `change`. Without a change, the replica stays the last copy.
fn write_or_stay(change: Option<PartitionChange>) -> Decision {
    change.map_or(Decision::Reached(Stage::LastCopy), |change| Decision::Write(Box::new(change)))
}

/// Returns whether the partition record still relies on the replica of `me`: the replica is in the ISR, or it
/// is in the ELR although its records are damaged. An entry that may have lost data does not count.
fn is_counted(image: &ClusterImage, state: &PartitionImage, me: ReplicaEntry, reason: OfflineReason) -> bool {
    let eligible = if reason.is_temporary() { &[] } else { &state.elr[..] };
    state
        .isr
        .iter()
        .chain(eligible)
        .any(|entry| entry.id == me.id && image.replica_data(*entry) != ReplicaData::MaybeLost)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_metadata::PartitionOutcome;

    use super::super::election::ElectionReason;
    use super::*;
    use crate::testing::{World, guarded, id, ids, topic};

    fn decide_of(world: &World, raw: i32, reason: OfflineReason, min_isr: usize) -> Decision {
        decide(world.image.at(topic(), 0), world.me(raw), reason, LeaderEpoch(0), clean(min_isr))
    }

    const fn clean(min_insync_replicas: usize) -> ElectionRules {
        ElectionRules { min_insync_replicas, unclean: false }
    }

    /// Broker `raw` withdraws its replica, and etcd commits the change.
    fn withdraws(world: &mut World, raw: i32, reason: OfflineReason, min_isr: usize) {
        let Decision::Write(change) = decide_of(world, raw, reason, min_isr) else {
            panic!("nothing to write")
        };
        assert!(matches!(world.submit(&change), PartitionOutcome::Written(_)));
    }

    #[test]
    fn damaged_leader_is_replaced_by_in_sync_replica_in_one_change() {
        let mut world = World::new(&[1, 2, 3]);
        withdraws(&mut world, 1, OfflineReason::Damaged, 2);
        let state = world.state();
        assert_eq!((state.leader, state.leader_epoch.get()), (Some(world.me(2)), 1));
        assert_eq!((ids(&state.isr), ids(&state.elr)), (vec![2, 3], vec![]));
        assert_eq!(decide_of(&world, 1, OfflineReason::Damaged, 2), Decision::Reached(Stage::Replaceable));
    }

    #[test]
    fn partition_waits_for_in_sync_replicas_if_none_can_take_over() {
        let mut world = World::new(&[1, 2, 3]);
        world.leaves(2);
        world.leaves(3);
        world.restarts(1, true);
        withdraws(&mut world, 1, OfflineReason::Damaged, 2);
        assert_eq!((world.state().leader, ids(&world.state().isr)), (None, vec![2, 3]));
        assert_eq!(decide_of(&world, 1, OfflineReason::Damaged, 2), Decision::Reached(Stage::Pending));
        assert_eq!(world.ballot(1, 2), None, "the damaged replica sends no ballot");
        world.register(2, true);
        assert_eq!(world.ballot(2, 2).unwrap().reason, ElectionReason::InSync);
    }

    #[test]
    fn last_known_leader_may_lead_again_if_all_others_lost_data() {
        let mut world = World::new(&[1, 2]);
        world.leaves(2);
        withdraws(&mut world, 1, OfflineReason::Damaged, 1);
        world.register(2, false);
        assert_eq!(decide_of(&world, 1, OfflineReason::Damaged, 1), Decision::Reached(Stage::LastCopy));
        assert_eq!(world.ballot(1, 1).unwrap().reason, ElectionReason::LastKnownLeader);
        assert_eq!(world.ballot(2, 1), None);
    }

    #[test]
    fn damaged_first_leader_of_adopted_logs_lets_another_replica_compare_the_logs() {
        let mut world = World::new(&[1, 2, 3]);
        world.adopts_logs();
        withdraws(&mut world, 1, OfflineReason::Damaged, 2);
        assert_eq!(world.ballot(1, 2), None);
        assert_eq!(world.ballot(2, 2).unwrap().reason, ElectionReason::LastKnownLeader);
    }

    /// The power failed everywhere, and the disk of the last leader was replaced.
    #[test]
    fn last_known_leader_without_its_log_makes_place_for_another_member() {
        let mut world = World::new(&[1, 2, 3]);
        for broker in [1, 2, 3] {
            world.leaves(broker);
            world.register(broker, false);
        }
        assert_eq!(decide_of(&world, 1, OfflineReason::Damaged, 1), Decision::Reached(Stage::LastCopy));
        assert_eq!(
            decide_of(&world, 2, OfflineReason::Gone, 1),
            Decision::Reached(Stage::Pending),
            "1 may have records"
        );
        withdraws(&mut world, 1, OfflineReason::Gone, 1);
        assert_eq!(world.ballot(1, 1), None);
        assert_eq!(world.ballot(3, 1), None);
        // If the log of broker 2 is gone too, no other replica has more records.
        assert_eq!(decide_of(&world, 2, OfflineReason::Gone, 1), Decision::Reached(Stage::LastCopy));
        let ballot = world.ballot(2, 1).unwrap();
        assert_eq!(ballot.reason, ElectionReason::LastKnownLeader);
        assert!(matches!(world.submit(&ballot.change), PartitionOutcome::Written(_)));
        assert_eq!(decide_of(&world, 1, OfflineReason::Gone, 1), Decision::Reached(Stage::Replaceable));
    }

    #[test]
    fn only_isr_member_empties_the_isr_before_it_goes_on_without_its_files() {
        for (is_intact, reason) in
            [(false, OfflineReason::Gone), (true, OfflineReason::Gone), (true, OfflineReason::Shortened)]
        {
            let mut world = World::with(&[1, 2, 3], |state| state.isr.truncate(1));
            world.restarts(1, is_intact);

            withdraws(&mut world, 1, reason, 1);
            assert_eq!(decide_of(&world, 1, reason, 1), Decision::Reached(Stage::LastCopy));
            assert_eq!(world.ballot(1, 1).unwrap().offline_wait, None);
        }
    }

    #[test]
    fn damaged_replica_does_not_wait_for_absent_ones_if_unclean_elections_are_allowed() {
        let mut world = World::new(&[1, 2]);
        world.leaves(2);
        let decide = |world: &World, unclean| {
            let rules = ElectionRules { min_insync_replicas: 1, unclean };
            decide(world.image.at(topic(), 0), world.me(1), OfflineReason::Damaged, LeaderEpoch(0), rules)
        };
        assert_eq!(decide(&world, true), Decision::Reached(Stage::LastCopy));
        assert!(matches!(decide(&world, false), Decision::Write(_)));
    }

    #[test]
    fn damaged_follower_leaves_isr_and_leader_continues_in_new_epoch() {
        let mut world = World::new(&[1, 2, 3]);
        withdraws(&mut world, 3, OfflineReason::Damaged, 3);
        let state = world.state();
        assert_eq!((state.leader, state.leader_epoch.get()), (Some(world.me(1)), 1));
        assert_eq!(
            (ids(&state.isr), ids(&state.elr)),
            (vec![1, 2], vec![]),
            "damaged records are not eligible"
        );
    }

    /// The leader may be about to add the damaged replica to the ISR, because the replica's earlier fetches
    /// still count in the old epoch.
    #[test]
    fn damaged_replica_outside_of_isr_needs_new_epoch() {
        guarded(&[Mutation::S9SameEpoch], || {
            let mut world = World::with(&[1, 2, 3], |state| state.isr.truncate(2));
            let without_role = LeaderEpoch(-1);
            let decision = decide(
                world.image.at(topic(), 0),
                world.me(3),
                OfflineReason::Damaged,
                without_role,
                clean(1),
            );
            assert_eq!(decision, Decision::Reached(Stage::Replaceable), "it has had no role since its start");
            withdraws(&mut world, 3, OfflineReason::Damaged, 1);
            let state = world.state();
            assert_eq!((state.leader, state.leader_epoch.get()), (Some(world.me(1)), 1));
            assert_eq!(
                decide_of(&world, 3, OfflineReason::Damaged, 1),
                Decision::Reached(Stage::Replaceable)
            );
        });
    }

    #[test]
    fn offline_replica_stays_in_elr_while_isr_is_too_small() {
        let mut world = World::new(&[1, 2]);
        withdraws(&mut world, 2, OfflineReason::Offline, 2);
        assert_eq!((ids(&world.state().isr), ids(&world.state().elr)), (vec![1], vec![2]));
        assert_eq!(decide_of(&world, 2, OfflineReason::Offline, 2), Decision::Reached(Stage::Replaceable));
    }

    #[test]
    fn replica_whose_log_may_open_soon_does_not_make_place_for_absent_ones() {
        let mut world = World::new(&[1, 2]);
        world.leaves(2);
        world.restarts(1, true);
        assert_eq!(decide_of(&world, 1, OfflineReason::NotOpened, 1), Decision::Reached(Stage::LastCopy));
        assert!(matches!(decide_of(&world, 1, OfflineReason::Offline, 1), Decision::Write(_)));
        world.register(2, true);
        assert!(matches!(decide_of(&world, 1, OfflineReason::NotOpened, 1), Decision::Write(_)));
    }

    #[test]
    fn last_copy_stays_in_record() {
        guarded(&[Mutation::S9LastCopyLeaves], || {
            let sole = World::new(&[1]);
            let alone = World::with(&[1, 2], |state| state.isr.truncate(1));
            let mut others_lost = World::new(&[1, 2]);
            others_lost.restarts(2, false);
            for world in [sole, alone, others_lost] {
                for reason in [OfflineReason::Damaged, OfflineReason::Offline] {
                    assert_eq!(decide_of(&world, 1, reason, 1), Decision::Reached(Stage::LastCopy));
                }
            }
        });
    }

    #[test]
    fn elr_member_takes_over_if_damaged_leader_was_only_isr_member() {
        let mut world = World::with(&[1, 2], |state| state.elr = state.isr.split_off(1));
        withdraws(&mut world, 1, OfflineReason::Damaged, 2);
        assert_eq!((world.state().leader, ids(&world.state().elr)), (None, vec![2]));
        assert_eq!(world.ballot(2, 2).unwrap().reason, ElectionReason::Eligible);
    }

    #[test]
    fn withdrawal_is_rejected_if_a_remaining_replica_lost_data() {
        let world = World::new(&[1, 2]);
        let Decision::Write(change) = decide_of(&world, 1, OfflineReason::Damaged, 1) else { panic!() };
        assert!(!world.takes_after(&change, |world| world.restarts(2, false)));
        assert!(
            !world.takes_after(&change, |world| world.restarts(1, true)),
            "the broker has registered again"
        );
    }

    /// Sets in a broker's registration whether its only log directory accepts records.
    fn set_disk(world: &mut World, raw: i32, works: bool) {
        let broker = Arc::make_mut(&mut world.image.brokers[&id(raw)]);
        let directory = uuid::Uuid::from_u128(1);
        broker.directories = vec![directory];
        broker.offline_directories = if works { Vec::new() } else { vec![directory] };
    }

    fn may_withdraw(world: &World, raw: i32, reason: OfflineReason) -> bool {
        is_served_by_another(&world.image, world.state(), id(raw), reason)
    }

    #[test]
    fn nothing_moves_while_all_disks_hang() {
        let mut world = World::new(&[1, 2, 3]);
        (1..=3).for_each(|raw| set_disk(&mut world, raw, false));
        assert!((1..=3).all(|raw| !may_withdraw(&world, raw, OfflineReason::Hangs)));
        set_disk(&mut world, 3, true);
        assert!(may_withdraw(&world, 1, OfflineReason::Hangs));
    }

    #[test]
    fn last_in_sync_replica_whose_disk_hangs_hands_over_to_an_eligible_one_whose_disk_works() {
        let mut world = World::new(&[1, 2]);
        withdraws(&mut world, 2, OfflineReason::Hangs, 2);
        (1..=2).for_each(|raw| set_disk(&mut world, raw, false));
        assert!(!may_withdraw(&world, 1, OfflineReason::Hangs));
        set_disk(&mut world, 2, true);
        assert!(
            !may_withdraw(&world, 1, OfflineReason::NotWritten),
            "its follower can fetch and join the ISR"
        );
        assert!(may_withdraw(&world, 1, OfflineReason::Hangs));
        withdraws(&mut world, 1, OfflineReason::Hangs, 2);
        assert_eq!(world.ballot(2, 2).unwrap().reason, ElectionReason::Eligible);
    }
}

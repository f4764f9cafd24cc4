//! Elects leaders after etcd was restored from a backup (rules E13, E17). This module does no I/O.
//!
//! A restored *partition record*, the partition's state in etcd, may lack leader epochs, changes of the ISR
//! and reassignments. So it does not show which brokers have all acknowledged records, and the logs decide
//! instead. The most complete log is the log with the newest leader epoch, and among those the longest. It
//! has every record that any other replica has committed.
//!
//! Each record that was acknowledged with `acks=all` was stored on `min.insync.replicas` brokers, so an
//! election can do without the logs of `min.insync.replicas - 1` brokers. For example, with three replicas
//! and `min.insync.replicas=2`, the election need not wait for broker 3 if that broker is offline. If the log
//! of broker 1 ends at offset 90 in epoch 5, and the log of broker 2 ends at offset 40 in epoch 6, broker 2
//! wins.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_log::Extent;
use ketcd_metadata::backup::EPOCHS_SKIPPED;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::election::ElectionRules;
use super::members;

/// What a broker reports about its log of a partition, for an election that compares logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparedLog {
    /// The newest leader epoch and the end offset of the log, or of the intact records in it.
    pub extent: Extent,
    /// The log start offset, or 0 if it is unknown. Of two logs with the same extent, the one that starts
    /// later leads, because the other has missed a deletion of records.
    pub start: Offset,
    /// Whether the log is online, so that the broker could lead with it.
    pub may_lead: bool,
}

impl ComparedLog {
    /// The report of a broker that has no log of the partition, or a log that was never used.
    pub const NONE: Self = Self {
        extent: Extent { leader_epoch: LeaderEpoch(-1), end: Offset::ZERO },
        start: Offset::ZERO,
        may_lead: true,
    };

    /// The report of a broker whose log is gone or cannot be read.
    pub const OFFLINE: Self = Self { may_lead: false, ..Self::NONE };

    pub fn exists(self) -> bool {
        self.extent != Self::NONE.extent
    }
}

/// The reports about one partition, keyed by the broker that has responded.
pub type ComparedLogs = BTreeMap<BrokerId, ComparedLog>;

/// Returns the known brokers that have not responded. The partition may have been assigned to any of them
/// after the backup.
pub fn missing_responses(image: &ClusterImage, logs: &ComparedLogs) -> BTreeSet<BrokerId> {
    let known = image.broker_meta.keys().chain(image.brokers.keys());
    known.filter(|id| !logs.contains_key(*id)).copied().collect()
}

/// Returns whether an election can go ahead without the responses that are missing from `logs`.
fn are_enough(
    image: &ClusterImage,
    state: &PartitionImage,
    min_insync_replicas: usize,
    logs: &ComparedLogs,
) -> bool {
    let mut doubtful = missing_responses(image, logs);
    doubtful.extend(state.replicas.iter().filter(|id| !logs.contains_key(*id)));
    if doubtful.is_empty() {
        return true;
    }
    // A running broker will respond, and may know that `min.insync.replicas` was lowered after the backup.
    if doubtful.iter().any(|id| image.brokers.contains_key(id)) {
        return false;
    }
    let has_lost_data =
        |id: &&BrokerId| image.intact.get(*id).is_some_and(|since| since.get() > image.restored_revision);
    doubtful.extend(logs.keys().filter(has_lost_data));
    doubtful.extend(state.replicas.iter().filter(|id| logs.get(*id).is_some_and(|log| !log.exists())));
    doubtful.len() < members::min_isr_of(min_insync_replicas, state)
}

/// Elects the broker with the most complete log, for a partition that waits for such an election
/// ([`members::waits_for_logs`]). Any broker can send the change.
///
/// The winner is alone in the ISR, and the other replicas must catch up with it before they join. Returns
/// `None` while too many responses are missing from `logs`. An unclean election does not wait for them, and
/// chooses among the logs that it has.
pub fn elect(at: PartitionRef<'_>, rules: ElectionRules, logs: &ComparedLogs) -> Option<PartitionChange> {
    let image = at.image;
    let (topic, state) = at.found()?;
    if !members::waits_for_logs(image, topic, state)
        || !(rules.unclean || are_enough(image, state, rules.min_insync_replicas, logs))
    {
        return None;
    }

    let is_compared = |id: &BrokerId, log: &ComparedLog| {
        (state.replicas.contains(id) || (log.exists() && !mutated(Mutation::E17OnlyAssigned)))
            && (log.may_lead || !log.exists() || !rules.unclean)
    };
    let logs: ComparedLogs =
        logs.iter().filter(|(id, log)| is_compared(id, log)).map(|(id, log)| (*id, *log)).collect();

    let best = logs.values().map(|log| log.extent).max()?;
    let equals =
        state.replicas.iter().chain(logs.keys()).filter_map(|id| image.brokers.get(id).zip(logs.get(id)));
    let complete = equals.filter(|(live, log)| log.extent == best && !live.stopping);
    // An offline log is the last choice. If it wins, it is treated like any last copy that is damaged or
    // gone.
    let (live, _) =
        complete.min_by_key(|(live, log)| (!log.may_lead, Reverse(log.start), !live.accepts_leadership()))?;
    let leader = ReplicaEntry { id: live.id, epoch: live.epoch };

    at.change_restored(vec![Precondition::BrokerEpochCurrent(leader)], |value| {
        let replicas = replicas_by_logs(state, &logs, leader.id);
        if replicas != state.replicas {
            value.replicas = replicas;
            value.adding = Vec::new();
            value.removing = Vec::new();
            value.displaced = None;
        }
        value.leader = Some(leader);
        value.leader_epoch = unused(state.leader_epoch, best.leader_epoch);
        value.unclean_epoch = Some(value.leader_epoch);
        value.isr = vec![leader];
        value.elr = Vec::new();
        value.last_known_leader = None;
        // The bucket may have more records than any log (rule R6).
        value.recovering |= image.is_tiered(topic);
        value.why = format!("broker {} elected: etcd was restored, its log is the most complete", leader.id);
    })
}

/// Returns the replicas of a partition that may have been reassigned since the backup.
///
/// A broker outside the restored assignment takes the place of a replica whose log is less complete than its
/// own, so that no record is copied and no log is left over. A replica that has not responded keeps its
/// place, unless the new leader needs that place.
fn replicas_by_logs(state: &PartitionImage, logs: &ComparedLogs, leader: BrokerId) -> Vec<BrokerId> {
    let mut outside: Vec<_> = logs.iter().filter(|(id, _)| !state.replicas.contains(id)).collect();
    outside.sort_by_key(|(id, log)| (**id != leader, Reverse(log.extent)));
    let mut replicas = state.replicas.clone();
    for (id, log) in outside {
        let places = replicas.iter_mut().filter(|replica| **replica != leader);
        let extent = |replica: &BrokerId| logs.get(replica).map(|log| log.extent);
        let least = places.min_by_key(|replica| (extent(replica).is_none(), extent(replica)));
        if let Some(place) =
            least.filter(|place| *id == leader || extent(place).is_some_and(|there| there < log.extent))
        {
            *place = *id;
        }
    }
    replicas
}

/// Partitions that were added after the backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddedPartitions {
    /// The replicas of each added partition, beginning with the broker that has the most complete log.
    pub assignment: Vec<Vec<BrokerId>>,
    pub leader_epoch: LeaderEpoch,
}

/// Returns the partitions that were added to `topic` after the backup, up to the last partition that has
/// records. `logs` has the reports about each partition index after the topic's restored partitions.
///
/// Returns `None` if there are no such partitions, or while a restored partition of the topic still waits for
/// its election. It also returns `None` until all known brokers have responded, because no partition record
/// tells how many replicas the added partitions had.
pub fn added(image: &ClusterImage, topic: &TopicImage, logs: &[ComparedLogs]) -> Option<AddedPartitions> {
    let has_records = |logs: &ComparedLogs| logs.values().any(|log| log.extent.end > Offset::ZERO);
    let logs = logs.get(..=logs.iter().rposition(has_records)?)?;
    // A change of the topic would make its restored partition records look as if they were written after the
    // restore.
    let waits = topic.partitions.iter().any(|state| image.is_from_backup(topic, state));
    if waits || logs.iter().any(|logs| !missing_responses(image, logs).is_empty()) {
        return None;
    }
    let first = topic.partitions.first()?;
    let factor = first.replicas.len().saturating_sub(first.adding.len()).max(1);
    let place = |logs: &ComparedLogs| {
        let mut brokers: Vec<BrokerId> = logs.keys().copied().collect();
        brokers.sort_by_key(|id| (Reverse(logs.get(id).map(|log| log.extent)), !first.replicas.contains(id)));
        brokers.truncate(factor.max(logs.values().filter(|log| log.exists()).count()));
        brokers
    };
    let newest = logs.iter().flat_map(BTreeMap::values).map(|log| log.extent.leader_epoch).max()?;
    Some(AddedPartitions {
        assignment: logs.iter().map(place).collect(),
        leader_epoch: unused(LeaderEpoch(0), newest),
    })
}

/// Returns a leader epoch that was never used. It skips many epochs, because the backup lacks an unknown
/// number of them, and the logs may lack the latest ones too.
fn unused(restored: LeaderEpoch, in_logs: LeaderEpoch) -> LeaderEpoch {
    if mutated(Mutation::E13NotRaised) {
        return restored.next();
    }
    LeaderEpoch(restored.max(in_logs).get().saturating_add(EPOCHS_SKIPPED))
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerEpoch;
    use ketcd_metadata::PartitionOutcome;

    use super::super::election::{self, LeaderTransfer};
    use super::*;
    use crate::testing::{World, at, guarded, id, ids, topic};

    const fn rules(min_insync_replicas: usize, unclean: bool) -> ElectionRules {
        ElectionRules { min_insync_replicas, unclean }
    }

    fn logs(ends: &[(i32, i32, i64)]) -> ComparedLogs {
        let log = |epoch, end| {
            let extent = Extent { leader_epoch: LeaderEpoch(epoch), end: at(end) };
            ComparedLog { extent, ..ComparedLog::NONE }
        };
        ends.iter().map(|(broker, epoch, end)| (id(*broker), log(*epoch, *end))).collect()
    }

    fn restore(world: &mut World) {
        world.image.restored_revision = world.revision;
        world.image.forget_restored_leaders();
    }

    /// Returns a restored cluster in which the replicas 1, 2 and 3 were all in sync in the backup. Their
    /// sessions have ended since, and they have registered again.
    fn after_restore() -> World {
        let mut world = World::with(&[1, 2, 3], |state| state.leader_epoch = LeaderEpoch(4));
        restore(&mut world);
        for broker in 1..=3 {
            world.restarts(broker, true);
        }
        world
    }

    #[test]
    fn reassignment_is_refused_until_the_election() {
        let world = after_restore();
        let begun = crate::reassignment::begin(world.image.at(topic(), 0), &[id(1), id(2)], 1);
        assert_eq!(begun, Err(crate::reassignment::ReassignmentError::Restored));
    }

    fn elected(world: &World, rules: ElectionRules, ends: &[(i32, i32, i64)]) -> Option<PartitionChange> {
        elect(world.image.at(topic(), 0), rules, &logs(ends))
    }

    #[test]
    fn replica_that_has_missed_a_trim_does_not_win_against_an_equally_long_log() {
        let world = after_restore();
        let mut logs = logs(&[(1, 5, 90), (2, 5, 90), (3, 5, 89)]);
        for trimmed in [2, 3] {
            logs.get_mut(&id(trimmed)).unwrap().start = at(80);
        }
        let change = elect(world.image.at(topic(), 0), rules(1, false), &logs).unwrap();
        assert_eq!(change.value.value.leader, Some(world.me(2)));
    }

    #[test]
    fn replica_with_newest_epoch_and_then_longest_log_leads_and_is_alone_in_sync() {
        let mut world = after_restore();
        let change = elected(&world, rules(1, false), &[(1, 5, 90), (2, 6, 40), (3, 6, 41)]).unwrap();
        assert!(matches!(world.submit(&change), PartitionOutcome::Written(_)));
        let state = world.state();
        assert_eq!((state.leader, ids(&state.isr)), (Some(world.me(3)), vec![3]));
        assert!(state.leader_epoch.get() >= 6 + EPOCHS_SKIPPED, "epoch 7 may have been used: {state:?}");
        assert_eq!(
            elected(&world, rules(1, false), &[(1, 5, 90), (2, 6, 40), (3, 6, 41)]),
            None,
            "it has a leader"
        );
    }

    #[test]
    fn election_waits_for_logs_that_may_have_acknowledged_records_alone() {
        let mut world = after_restore();
        let has_leader =
            |world: &World, rules, ends: &[(i32, i32, i64)]| elected(world, rules, ends).is_some();
        assert!(!has_leader(&world, rules(2, false), &[(1, 4, 9), (2, 4, 9)]), "3 runs, so it will answer");
        world.leaves(3);
        assert!(!has_leader(&world, rules(1, false), &[(1, 4, 9), (2, 4, 9)]));
        assert!(has_leader(&world, rules(2, false), &[(1, 4, 9), (2, 4, 9)]));
        assert!(!has_leader(&world, rules(2, false), &[(1, 4, 9)]));
        assert!(has_leader(&world, rules(1, true), &[(1, 4, 9)]), "an unclean election takes what there is");
        assert!(!has_leader(&world, rules(1, true), &[]));

        world.restarts(1, false);
        assert!(!has_leader(&world, rules(2, false), &[(1, -1, 0), (2, 4, 9)]), "broker 1 has lost data");
        assert!(
            has_leader(&world, rules(2, false), &[(1, -1, 0), (2, 4, 9), (3, 4, 9)]),
            "there is no other log"
        );
    }

    #[test]
    fn in_sync_replicas_of_a_backup_elect_no_leader() {
        guarded(&[Mutation::E13OldIsr], || {
            let world = after_restore();
            assert_eq!(election::ballot(world.image.at(topic(), 0), world.me(1), rules(1, true)), None);
            let sender = Precondition::BrokerEpochCurrent(world.me(1));
            let hand_over =
                LeaderTransfer { to: id(2), sender, leaving: None, min_insync_replicas: 1, why: "" };
            assert_eq!(election::hand_over(world.image.at(topic(), 0), hand_over), None);
        });
    }

    #[test]
    fn leader_of_the_backup_does_not_lead_on_although_it_is_registered() {
        guarded(&[Mutation::E13NotRaised], || {
            for replicas in [&[1][..], &[1, 2]] {
                let mut world = World::new(replicas);
                restore(&mut world);
                assert_eq!(election::leader_now(&world.image, world.state()), None);
                let responses: Vec<_> = world.image.brokers.keys().map(|id| (id.get(), 7, 9)).collect();
                let change = elected(&world, rules(1, false), &responses).unwrap();
                assert!(change.value.value.leader_epoch.get() > 7 + 1);
            }
        });
    }

    #[test]
    fn brokers_with_logs_take_the_places_of_replicas_without() {
        guarded(&[Mutation::E17OnlyAssigned], || {
            let mut world = after_restore();
            for broker in [4, 5] {
                world.image.put_broker(ReplicaEntry { id: id(broker), epoch: BrokerEpoch(1) });
            }
            let outcome = |ends: &[(i32, i32, i64)]| {
                let value = elected(&world, rules(2, false), ends)?.value.value;
                Some((value.leader?.id.get(), value.replicas.iter().map(|id| id.get()).collect::<Vec<_>>()))
            };
            let moved = [(1, 5, 9), (2, -1, 0), (3, -1, 0), (4, 5, 9), (5, 5, 9)];
            assert_eq!(outcome(&moved), Some((1, vec![1, 4, 5])));
            assert_eq!(outcome(&moved[1..]), None, "missing and outside logs are not enough");
            assert_eq!(
                outcome(&[(1, 4, 9), (2, 4, 9), (3, 4, 8), (4, 6, 20), (5, -1, 0)]),
                Some((4, vec![1, 2, 4]))
            );
            assert_eq!(
                outcome(&[(1, 4, 9), (2, 4, 9), (3, 4, 9), (4, 3, 2), (5, -1, 0)]),
                Some((1, vec![1, 2, 3]))
            );
            assert_eq!(
                outcome(&[(1, 4, 9), (2, 4, 9), (3, 4, 9)]),
                None,
                "4 and 5 may have got the partition since"
            );
        });
    }

    #[test]
    fn added_partitions_come_back_up_to_the_last_one_with_records() {
        let world = World::new(&[1, 2]);
        let topic = &world.image.topics[&topic()];
        let responses = |ends: &[(i32, i32, i64)]| {
            let mut all: ComparedLogs =
                world.image.brokers.keys().map(|id| (*id, ComparedLog::NONE)).collect();
            all.extend(logs(ends));
            all
        };
        let empty = responses(&[]);
        let written = responses(&[(1, 2, 5), (2, 3, 4)]);
        let found = added(&world.image, topic, &[empty.clone(), written, empty.clone()]).unwrap();
        assert_eq!(found.assignment, [[id(1), id(2)], [id(2), id(1)]]);
        assert!(found.leader_epoch.get() > 3 + 1);
        assert_eq!(added(&world.image, topic, &[empty]), None);
        assert_eq!(added(&world.image, topic, &[logs(&[(1, 2, 5)])]), None, "2 has not answered");
    }

    #[test]
    fn log_that_is_out_of_service_is_elected_only_if_it_is_the_most_complete_alone() {
        let world = after_restore();
        let elected = |ends: &[(i32, i32, i64)]| {
            let mut logs = logs(ends);
            logs.get_mut(&id(1)).unwrap().may_lead = false;
            let change = elect(world.image.at(topic(), 0), rules(1, false), &logs)?;
            change.value.value.leader.map(|leader| leader.id)
        };
        assert_eq!(elected(&[(1, 4, 9), (2, 4, 9), (3, 4, 8)]), Some(id(2)));
        assert_eq!(
            elected(&[(1, 4, 9), (2, 4, 8), (3, 4, 8)]),
            Some(id(1)),
            "it may have an acknowledged record alone"
        );
    }
}

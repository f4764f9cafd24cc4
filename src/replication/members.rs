//! Answers questions about the members of a partition's ISR and ELR, and computes the ELR and the conditions
//! for a change of them (rules U2, L3). This module does no I/O.
//!
//! The ELR is the set of eligible leader replicas (KIP-966). Both sets are stored in the *partition record*,
//! which is the partition's state in etcd. Each *entry* in them is a broker id with a broker epoch, and
//! [`ReplicaData`] says whether that broker may have lost data since that epoch.

use std::collections::BTreeSet;

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_metadata::image::{
    BrokerImage, ClusterImage, PartitionImage, ReplicaData, ReplicaEntry, TopicImage,
};
use ketcd_metadata::txn::partitions::Precondition;

/// Returns whether the partition has no leader in `image`: either the partition record names no leader, or
/// the leader's registration has ended. A broker that is the only replica leads with any registration.
pub fn is_leaderless(image: &ClusterImage, state: &PartitionImage) -> bool {
    match state.leader {
        None => true,
        Some(leader) if state.replicas.as_slice() == [leader.id] => false,
        Some(leader) if mutated(Mutation::E3LeadsOn) => !image.brokers.contains_key(&leader.id),
        Some(leader) => !image.is_registered(leader),
    }
}

/// Returns whether the partition has no leader, and its partition record comes from a backup of etcd. The
/// logs of the replicas then decide who leads ([`super::restored`]), and nothing else may change the record.
///
/// Until that election, the replicas follow no leader, because their logs must not grow after they were
/// compared.
pub fn waits_for_logs(image: &ClusterImage, topic: &TopicImage, state: &PartitionImage) -> bool {
    image.is_from_backup(topic, state) && is_leaderless(image, state) && !mutated(Mutation::E13OldIsr)
}

/// Returns the `configured` `min.insync.replicas`, limited to the number of replicas and at least 1
/// (`Partition.effectiveMinIsr` in Kafka).
pub fn effective_min_isr(configured: usize, replicas: usize) -> usize {
    configured.min(replicas).max(1)
}

/// Returns the `configured` `min.insync.replicas`, limited to the number of the partition's replicas.
///
/// Replicas that a reassignment is adding do not count. Otherwise a partition that gets its second replica
/// would refuse writes until that replica has copied all records.
pub fn min_isr_of(configured: usize, state: &PartitionImage) -> usize {
    effective_min_isr(configured, state.replicas.len().saturating_sub(state.adding.len()))
}

/// Returns the size of the ISR as rules L3, L7 and U2 use it. Entries that may have lost data do not count,
/// but entries of offline brokers do.
pub fn isr_size(image: &ClusterImage, isr: &[ReplicaEntry]) -> usize {
    if mutated(Mutation::U2RefutedCounts) {
        return isr.len();
    }
    isr.iter().filter(|entry| image.replica_data(**entry) != ReplicaData::MaybeLost).count()
}

/// Returns the members of the ISR that are reported as in sync.
///
/// Until the leader changes it, the partition record also lists followers that may lack committed records,
/// because they have a new disk or because their topic was adopted or undeleted. These followers are left
/// out.
pub fn in_sync(image: &ClusterImage, state: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    let has_records = |entry: &&ReplicaEntry| {
        state.leader.is_some_and(|leader| leader.id == entry.id)
            || image.replica_data(**entry) != ReplicaData::MaybeLost
    };
    state.isr.iter().filter(has_records).map(|entry| entry.id)
}

/// Returns the members of the ISR that are registered, have lost no data, and are not shutting down.
pub fn staying(image: &ClusterImage, state: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    let intact = state.isr.iter().filter(|entry| image.replica_data(**entry) == ReplicaData::Intact);
    intact.map(|entry| entry.id).filter(|id| image.brokers.get(id).is_some_and(|live| !live.stopping))
}

/// Returns the members of the ISR that are [`staying`], and whose brokers have finished recovering their
/// logs.
pub fn serving(image: &ClusterImage, state: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    staying(image, state).filter(|id| !image.recovers_logs(*id))
}

/// Returns whether the partition has enough replicas to accept writes with `acks=all` while one of them is
/// away.
pub fn has_replicas_to_spare(state: &PartitionImage, min_insync_replicas: usize) -> bool {
    state.replicas.len() > min_isr_of(min_insync_replicas, state)
}

/// Returns whether the partition has enough in-sync replicas only with `broker`, although another replica
/// could take its place (rule U6).
pub fn needs(
    image: &ClusterImage,
    state: &PartitionImage,
    broker: BrokerId,
    min_insync_replicas: usize,
) -> bool {
    has_replicas_to_spare(state, min_insync_replicas)
        && is_needed_for_writes(image, state, broker, min_insync_replicas)
}

/// Returns whether the partition accepts writes with `acks=all` now, and would refuse them without the
/// replica on `broker`.
pub fn is_needed_for_writes(
    image: &ClusterImage,
    state: &PartitionImage,
    broker: BrokerId,
    min_insync_replicas: usize,
) -> bool {
    let min_isr = min_isr_of(min_insync_replicas, state);
    staying(image, state).any(|id| id == broker)
        && staying(image, state).count() >= min_isr
        && serving(image, state).filter(|id| *id != broker).count() < min_isr
}

/// Returns the ELR that goes with the new ISR `isr` (rule U2).
///
/// The ELR is empty if `isr` has at least `min_isr` members. Otherwise it consists of the ISR and the ELR of
/// `before`, without the members of `isr`, the entries that may have lost data, and the brokers that are not
/// replicas. Apart from the leader's entry, `isr` must have no entry that may have lost data.
pub fn next_elr(
    image: &ClusterImage,
    before: &PartitionImage,
    isr: &[ReplicaEntry],
    min_isr: usize,
) -> Vec<ReplicaEntry> {
    if isr.len() >= min_isr && !mutated(Mutation::U2NoClear) {
        return Vec::new();
    }
    let in_isr: BTreeSet<BrokerId> = isr.iter().map(|entry| entry.id).collect();
    let left = if mutated(Mutation::U2NoElr) { &[] } else { &before.isr[..] };
    let mut elr: Vec<ReplicaEntry> = Vec::new();
    for entry in left.iter().chain(&before.elr) {
        let known = elr.iter().any(|other| other.id == entry.id);
        let replica = before.replicas.contains(&entry.id);
        if replica
            && !known
            && !in_isr.contains(&entry.id)
            && image.replica_data(*entry) != ReplicaData::MaybeLost
        {
            elr.push(*entry);
        }
    }
    elr
}

/// Returns the conditions under which a change may keep these entries in the ISR or the ELR: etcd must
/// confirm that none of them may have lost data in the meantime.
pub fn intact<'e>(entries: impl IntoIterator<Item = &'e ReplicaEntry>) -> impl Iterator<Item = Precondition> {
    let entries = if mutated(Mutation::E10NoIntact) { None } else { Some(entries) };
    entries.into_iter().flatten().map(|entry| Precondition::DataIntact(*entry))
}

/// Returns conditions by which etcd confirms that entries may have lost data, so that a change need not wait
/// for their brokers. Entries that have lost no data according to `image` get no condition.
///
/// An entry without a broker epoch gets no condition either. It always counts as having lost data, even if
/// etcd was restored and no longer shows the loss.
pub fn lost<'e>(
    image: &ClusterImage,
    entries: impl IntoIterator<Item = &'e ReplicaEntry>,
) -> impl Iterator<Item = Precondition> {
    let lost = entries.into_iter().filter(|entry| image.replica_data(**entry) == ReplicaData::MaybeLost);
    lost.filter(|entry| entry.epoch.get() > 0).map(|entry| Precondition::DataMaybeLost(*entry))
}

/// Returns the entry for a broker that becomes the leader, and the condition that its registration has not
/// changed.
pub const fn registered(live: &BrokerImage) -> (ReplicaEntry, Precondition) {
    let unchanged = Precondition::RegistrationUnchanged { broker: live.id, mod_revision: live.mod_revision };
    (ReplicaEntry { id: live.id, epoch: live.epoch }, unchanged)
}

/// Returns the condition which proves that the sender may write a change. For a controller, it proves that
/// the sender is still the controller (rule E2). The result is `None` only under a test's mutation.
pub fn sender(sender: Precondition) -> Option<Precondition> {
    let unfenced = matches!(sender, Precondition::ControllerCurrent { .. }) && mutated(Mutation::E2NoFence);
    (!unfenced).then_some(sender)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, entry, guarded, id, ids, topic};

    #[test]
    fn effective_min_isr_is_between_one_and_number_of_replicas() {
        let effective = |asked| effective_min_isr(asked, 3);
        assert_eq!((effective(0), effective(1), effective(2), effective(3), effective(4)), (1, 1, 2, 3, 3));
        assert_eq!(effective_min_isr(2, 0), 1);
    }

    #[test]
    fn isr_size_excludes_members_that_may_have_lost_data() {
        guarded(&[Mutation::U2RefutedCounts], || {
            let mut world = World::new(&[1, 2, 3, 4]);
            world.leaves(2);
            world.restarts(3, false);
            world.restarts(4, true);
            assert_eq!(isr_size(&world.image, &world.state().isr), 3);
        });
        let world = World::new(&[1]);
        assert_eq!(
            isr_size(&world.image, &[entry(1, 0)]),
            0,
            "the broker was not registered at the assignment"
        );
    }

    #[test]
    fn member_that_leaves_small_isr_joins_existing_elr() {
        guarded(&[Mutation::U2NoElr], || {
            let mut world = World::with(&[1, 2, 3, 4, 5], |state| {
                state.elr = state.isr.split_off(3);
            });
            world.restarts(5, false);
            let before = world.state();
            assert_eq!(
                ids(&next_elr(&world.image, before, &before.isr[..1], 2)),
                [2, 3, 4],
                "5 may have lost data"
            );
            assert_eq!(next_elr(&world.image, before, &before.isr[..2], 2), []);
            let with_four = [before.isr[0], before.elr[0]];
            assert_eq!(ids(&next_elr(&world.image, before, &with_four, 3)), [2, 3], "4 is in sync again");
        });
    }

    #[test]
    fn elr_is_empty_if_isr_is_large_enough() {
        guarded(&[Mutation::U2NoClear], || {
            let world = World::with(&[1, 2, 3], |state| state.elr = state.isr.split_off(2));
            assert_eq!(next_elr(&world.image, world.state(), &world.state().isr, 2), []);
        });
    }

    #[test]
    fn broker_without_replica_is_not_in_elr() {
        let mut world = World::with(&[1, 2], |_| {});
        world.write(|state| state.replicas.truncate(1));
        assert_eq!(next_elr(&world.image, world.state(), &[], 1), [world.me(1)]);
    }

    #[test]
    fn change_keeps_unknown_fields_of_later_versions() {
        let mut world = World::with(&[1, 2], |_| {});
        let unknown = serde_json::Map::from_iter([("later".to_owned(), 7.into())]);
        world.image.partition_extras.insert((topic(), 0), std::sync::Arc::new(unknown.clone()));
        let change = world.image.at(topic(), 0).change(vec![], |value| value.why = "x".to_owned()).unwrap();
        assert_eq!((change.value.unknown, change.value.value.why.as_str()), (unknown, "x"));
        assert_eq!(change.read, world.state().partition_epoch);
        assert_eq!(world.image.at(topic(), 1).change(vec![], |_| {}), None, "no such partition");
    }

    #[test]
    fn replicas_that_are_being_added_do_not_raise_min_isr() {
        let mut state =
            PartitionImage { replicas: vec![id(1), id(2), id(3)], ..PartitionImage::assigned(Vec::new()) };
        assert_eq!(min_isr_of(2, &state), 2);
        state.adding = vec![id(2), id(3)];
        assert_eq!(min_isr_of(2, &state), 1);
    }
}

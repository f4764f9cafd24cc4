//! Lets the last eligible replica of a partition give up its place in the ISR when it has lost records
//! (rule U1). This module does no I/O.
//!
//! For example, `min.insync.replicas` is 1, and brokers 3, 2 and 1 are stopped in turn. The ISR is then `[1]`
//! and the ELR is empty, although all three brokers have every record. If broker 1 starts without the
//! partition's directory, it would be elected with an empty log.
//!
//! So broker 1 first changes the partition record, which is the partition's state in etcd. The new record has
//! no leader, no ISR and no ELR, and names broker 1 as the last known leader. Only then does broker 1 open
//! what is left of its log. The election that follows compares the logs of all replicas, and waits for the
//! replicas that are offline, even if broker 1 restarts in the meantime.

use ketcd_base::types::LeaderEpoch;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_log::MissingPart;
use ketcd_metadata::image::{ReplicaData, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use crate::members;

/// Returns the change that `me`, the last eligible replica, must write before it continues without the
/// `missing` records. `last_role` is the newest leader epoch in which it led or followed.
///
/// Returns `None` if no change is needed, for example because the partition record already makes the next
/// election compare the logs.
pub fn withdraw(
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    missing: MissingPart,
    last_role: LeaderEpoch,
) -> Option<PartitionChange> {
    let image = at.image;
    let (_, state) = at.found()?;

    // An operator, or the election after a restore of etcd, has chosen this replica while it was offline.
    let has_won_without_log = state.leader == Some(me)
        && state.unclean_epoch == Some(state.leader_epoch)
        && last_role < state.leader_epoch;
    let other_leads = super::leader_now(image, state).is_some_and(|leader| leader != me.id);
    if state.replicas.len() < 2
        || has_won_without_log
        || other_leads
        || mutated(Mutation::U1LostLogStaysInSync)
    {
        return None;
    }

    let entries = || state.isr.iter().chain(&state.elr);
    let counts = |entry: &ReplicaEntry| image.replica_data(*entry) != ReplicaData::MaybeLost;
    let is_eligible = entries().any(|entry| entry.id == me.id && counts(entry));
    let is_last_known = state.leader.map(|leader| leader.id).or(state.last_known_leader) == Some(me.id);
    // If entries that may have lost data stayed, the partition record would look as it does after a power
    // failure, and the election would wait only a limited time for offline replicas.
    let hides_lost_log = missing == MissingPart::WholeLog && is_last_known && !entries().all(counts);
    if !is_eligible && !hides_lost_log {
        return None;
    }

    // An entry can stay only if the topic allows unclean elections and the entry's broker is offline.
    let stays = |entry: &ReplicaEntry| entry.id != me.id && counts(entry);
    let mut preconditions = vec![Precondition::BrokerEpochCurrent(me)];
    preconditions.extend(members::lost(image, entries()));
    preconditions.extend(members::intact(entries().filter(|entry| stays(entry))));

    at.change(preconditions, |value| {
        value.leader = None;
        value.leader_epoch = state.leader_epoch.next();
        value.isr.retain(stays);
        value.elr.retain(stays);
        value.last_known_leader = Some(me.id);
        value.why =
            format!("broker {} withdraws its replica: it has lost records, so the logs decide", me.id);
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ketcd_metadata::PartitionOutcome;

    use super::*;
    use crate::election::ElectionReason;
    use crate::testing::{World, guarded, id, topic};

    /// Returns a cluster whose brokers were stopped in turn, and in which broker 1 has started again.
    /// `is_intact` is what the new registration of broker 1 says about its data.
    fn stopped_in_turn(is_intact: bool) -> World {
        let mut world = World::with(&[1, 2, 3], |state| state.isr.truncate(1));
        world.leaves(3);
        world.leaves(2);
        world.restarts(1, is_intact);
        world
    }

    fn withdrawal(world: &World, missing: MissingPart) -> Option<PartitionChange> {
        withdraw(world.image.at(topic(), 0), world.me(1), missing, LeaderEpoch(-1))
    }

    #[test]
    fn election_waits_without_limit_after_the_last_copy_has_lost_its_files() {
        guarded(&[Mutation::U1LostLogStaysInSync, Mutation::U1OfflineNotAwaited], || {
            let losses =
                [(true, MissingPart::End), (true, MissingPart::WholeLog), (false, MissingPart::WholeLog)];
            for (is_intact, missing) in losses {
                let mut world = stopped_in_turn(is_intact);
                let change = withdrawal(&world, missing).unwrap();
                assert!(matches!(world.submit(&change), PartitionOutcome::Written(_)));
                assert_eq!(withdrawal(&world, missing), None, "it withdraws only once");

                world.restarts(1, true);
                let ballot = world.ballot(1, 1).unwrap();
                let year = Duration::from_secs(365 * 24 * 3_600);
                assert_eq!(ballot.reason, ElectionReason::LastKnownLeader);
                assert_eq!(ballot.awaited_brokers(&world.image, year), [id(2), id(3)]);
            }
        });
    }

    #[test]
    fn election_after_a_lost_log_waits_for_a_running_broker_whose_only_disk_has_failed() {
        let mut world = stopped_in_turn(true);
        world.submit(&withdrawal(&world, MissingPart::WholeLog).unwrap());
        world.restarts(2, true);
        world.restarts(3, true);

        let failed = Arc::make_mut(&mut world.image.brokers[&id(2)]);
        failed.directories = vec![uuid::Uuid::from_u128(7)];
        failed.offline_directories.clone_from(&failed.directories);

        assert_eq!(world.ballot(1, 1).unwrap().awaited_brokers(&world.image, Duration::ZERO), [id(2)]);
    }

    #[test]
    fn end_that_is_missing_after_a_power_failure_changes_no_record() {
        assert_eq!(withdrawal(&stopped_in_turn(false), MissingPart::End), None);
    }

    #[test]
    fn only_replica_does_not_withdraw() {
        assert_eq!(withdrawal(&World::new(&[1]), MissingPart::WholeLog), None);
    }

    #[test]
    fn winner_of_an_unclean_election_withdraws_only_for_a_loss_that_it_finds_as_the_leader() {
        let mut world = stopped_in_turn(false);
        let ballot = world.ballot_of(world.me(1), 1, true).unwrap();
        world.submit(&ballot.change);
        assert_eq!(withdrawal(&world, MissingPart::WholeLog), None);

        let led_in = world.state().leader_epoch;
        assert!(withdraw(world.image.at(topic(), 0), world.me(1), MissingPart::End, led_in).is_some());
    }
}

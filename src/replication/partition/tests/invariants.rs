//! Each test breaks one invariant of a partition, and expects the check of debug builds to find it.

use ketcd_base::types::LeaderEpoch;

use super::Replica;
use crate::OfflineReason;
use crate::partition::{ActiveRole, Role};

#[test]
#[should_panic(expected = "the leader's state belongs to another leader epoch")]
fn next_image_finds_a_leader_with_the_state_of_another_epoch() {
    let leader = Replica::leading(&[1, 2]);
    if let ActiveRole::Leader(state) = &mut *leader.partition.active.lock() {
        state.epoch = LeaderEpoch(7);
    }

    leader.apply();
}

#[test]
#[should_panic(expected = "disagree on whether the replica leads")]
fn next_image_finds_a_leader_that_acts_as_a_follower() {
    let leader = Replica::leading(&[1, 2]);
    *leader.partition.active.lock() = ActiveRole::Follower { leader_start: None };

    leader.apply();
}

#[test]
#[should_panic(expected = "an offline replica leads or follows")]
fn check_finds_an_offline_replica_that_leads() {
    let replica = Replica::leading(&[1, 2]);
    drop(replica.partition.take_offline(OfflineReason::Offline));
    let mut assigned = replica.partition.assigned.write();
    assigned.role = Role::Leader { epoch: assigned.role.epoch() };

    replica.partition.debug_assert_invariants(&assigned);
}

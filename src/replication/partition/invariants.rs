//! Checks, in debug builds, that the role in [`Assigned`] and the state in [`ActiveRole`] agree.
//!
//! The invariants are stated at the fields of [`Partition`] and [`Assigned`]. This file checks only what the
//! locks of the partition protect. It does not compare the leader's offsets with the offsets of the log,
//! because a storage thread can change those at any time without these locks.

use super::{ActiveRole, Assigned, Partition, Role, Start};

impl Partition {
    /// Panics in a debug build if the role is in an impossible state. The caller passes its guard of
    /// [`Partition::assigned`], and must not hold the lock of [`Partition::active`].
    #[track_caller]
    pub(super) fn debug_assert_invariants(&self, assigned: &Assigned) {
        debug_assert_eq!(
            broken_invariant(assigned, &self.active.lock()),
            None,
            "partition {} with the role {:?}",
            self.name,
            assigned.role
        );
    }
}

/// Describes the first invariant that does not hold, or returns `None` if all of them hold.
fn broken_invariant(assigned: &Assigned, active: &ActiveRole) -> Option<&'static str> {
    let has_no_leader = matches!(assigned.role, Role::NotLeader { leader: None, .. });
    if assigned.offline_state.is_some() && !has_no_leader {
        return Some("an offline replica leads or follows");
    }

    let is_leader = matches!(assigned.role, Role::Leader { .. });
    let acts_as_leader =
        !matches!(active, ActiveRole::Follower { .. } | ActiveRole::Starting(Start { leads: None, .. }));
    if is_leader != acts_as_leader {
        return Some("the assigned role and the active role disagree on whether the replica leads");
    }

    let epoch = assigned.role.epoch();
    match active {
        ActiveRole::Leader(leader) if leader.epoch != epoch => {
            Some("the leader's state belongs to another leader epoch")
        }
        ActiveRole::Starting(Start { leads: Some(applied), .. }) if applied.state.leader_epoch != epoch => {
            Some("the starting leadership belongs to another leader epoch")
        }
        ActiveRole::Starting(Start { leads: None, waits_for, restores, .. })
            if waits_for.is_some() || restores.is_some() =>
        {
            Some("a replica that will not lead waits for the bucket")
        }
        _ => None,
    }
}

//! Moves one member towards its target assignment (Kafka's `CurrentAssignmentBuilder`).
//!
//! A partition goes to its new owner only when no member has it as assigned or pending revocation (rule G3).
//! So a member first revokes the partitions that the target takes from it, at its old epoch. It advances to
//! the target's epoch after it has confirmed the revocation.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;

use super::member::{Current, Owned};
use crate::group::command::Partitions;
use crate::group::epochs::MemberState;

/// The input of a reconciliation step.
pub(super) struct Reconciliation<'a, F> {
    pub(super) target_epoch: i32,
    /// The member's part of the target.
    pub(super) target: &'a Partitions,
    /// The existing topics that the member subscribes to.
    pub(super) subscribed: &'a BTreeSet<TopicId>,
    /// Whether the member has just changed its subscription.
    pub(super) subscription_changed: bool,
    /// The partitions that the member reports as owned; `None` if it sent none.
    pub(super) owned: Option<&'a Partitions>,
    /// Whether another member owns a partition.
    pub(super) taken: F,
}

impl<F: Fn(TopicId, i32) -> bool> Reconciliation<'_, F> {
    /// The member's assignment after this heartbeat. Equal to `current` if nothing changes.
    ///
    /// # Cost
    /// O(partitions of the member and of its target).
    pub(super) fn step(&self, current: &Current) -> Current {
        match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => self.follow_subscription(current),
            MemberState::Unrevoked if self.still_owns(&current.pending) => self.follow_subscription(current),
            MemberState::Stable | MemberState::Unrevoked | MemberState::Unreleased => {
                self.next(current, current.epoch)
            }
            // The caller has checked that such a member owns nothing.
            MemberState::Unknown => self.next(current, self.target_epoch),
        }
    }

    /// Whether the member may still own some of `revoked`. True if it did not report its partitions.
    fn still_owns(&self, revoked: &Owned) -> bool {
        let Some(owned) = self.owned else { return true };
        owned.iter().any(|(topic, partitions)| {
            revoked
                .get(topic)
                .is_some_and(|revoked| partitions.iter().any(|partition| revoked.contains_key(partition)))
        })
    }

    /// Revokes partitions of topics that are no longer subscribed, without waiting for a new target.
    fn follow_subscription(&self, current: &Current) -> Current {
        if !self.subscription_changed || current.assigned.keys().all(|topic| self.subscribed.contains(topic))
        {
            return current.clone();
        }
        let (assigned, dropped): (Owned, Owned) =
            current.assigned.clone().into_iter().partition(|(topic, _)| self.subscribed.contains(topic));
        let mut pending = current.pending.clone();
        for (topic, partitions) in dropped {
            pending.entry(topic).or_default().extend(partitions);
        }
        if self.still_owns(&pending) {
            current.next(current.epoch, MemberState::Unrevoked, assigned, pending)
        } else {
            current.next(current.epoch, current.state, assigned, current.pending.clone())
        }
    }

    /// The next step from the present assignment to the target. The member stays at `epoch` while it must
    /// revoke partitions.
    fn next(&self, current: &Current, epoch: i32) -> Current {
        let nothing = (BTreeSet::new(), BTreeMap::new());
        let mut kept = Owned::new();
        let mut revoked = Owned::new();
        let mut gained = Owned::new();
        let mut waits = false;
        let topics: BTreeSet<TopicId> = self.target.keys().chain(current.assigned.keys()).copied().collect();
        for topic in topics {
            let target = if self.subscribed.contains(&topic) { self.target.get(&topic) } else { None };
            let target = target.unwrap_or(&nothing.0);
            let assigned = current.assigned.get(&topic).unwrap_or(&nothing.1);
            for (partition, epoch) in assigned {
                let to = if target.contains(partition) { &mut kept } else { &mut revoked };
                to.entry(topic).or_default().insert(*partition, *epoch);
            }
            for partition in target.iter().filter(|partition| !assigned.contains_key(partition)) {
                if (self.taken)(topic, *partition) {
                    waits = true;
                } else {
                    gained.entry(topic).or_default().insert(*partition, self.target_epoch);
                }
            }
        }
        if !revoked.is_empty() && self.still_owns(&revoked) {
            return current.next(epoch, MemberState::Unrevoked, kept, revoked);
        }
        for (topic, partitions) in gained {
            kept.entry(topic).or_default().extend(partitions);
        }
        let state = if waits { MemberState::Unreleased } else { MemberState::Stable };
        current.next(self.target_epoch, state, kept, Owned::new())
    }
}

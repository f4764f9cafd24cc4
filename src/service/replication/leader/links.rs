//! What a leader does when links to its followers break: it removes them early (rule L14), or hands over (rule L15).

use std::sync::Arc;
use std::time::Duration;

use super::{Follower, Leader};
use crate::metadata::image::{ClusterImage, ReplicaEntry};
use crate::replication::election;
use crate::replication::links::{Link, LinkState, LinkTable};
use crate::types::mutation::{Mutation, mutated};
use crate::types::{BrokerId, LeaderEpoch};

/// A leader's decision to hand over because it reaches too few replicas.
#[derive(Debug, Clone, Copy)]
pub struct HandOver {
    pub(super) to: BrokerId,
    epoch: LeaderEpoch,
    decided_at: Duration,
}

impl Leader {
    /// Applies the newest state of the links, before [`Leader::propose`]. `earlier` is the last [`Leader::hand_over`] of this replica.
    pub fn observe_links(
        &mut self,
        links: &Arc<LinkTable>,
        earlier: Option<HandOver>,
        image: &ClusterImage,
        now: Duration,
    ) {
        self.links = Some(Arc::clone(links));

        let is_awaited = |follower: &Follower| follower.in_isr && follower.log_end.is_none();
        self.cut_off_predecessor =
            self.cut_off_predecessor.filter(|id| self.follower(*id).is_some_and(is_awaited));

        // A hand-over that was sent may still take effect.
        if self.hand_over.is_some() && self.pending.is_some() {
            return;
        }
        let successor = if self.should_hand_over(earlier) { self.next_in_turn(image) } else { None };
        self.hand_over = successor.map(|to| HandOver { to, epoch: self.epoch, decided_at: now });
    }

    pub const fn hand_over(&self) -> Option<HandOver> {
        self.hand_over
    }

    /// Whether records that only this leader has would be lost, because it hands over to a replica that cannot fetch them.
    pub fn refuses_unreplicated_writes(&self) -> bool {
        self.hand_over.is_some() && !mutated(Mutation::L15TakesRecords)
    }

    /// Whether the last leader can be removed from the ISR as soon as enough followers have fetched.
    pub const fn waits_to_remove_predecessor(&self) -> bool {
        self.cut_off_predecessor.is_some() && self.links.is_some()
    }

    fn link(&self, follower: &Follower) -> Option<&Link> {
        self.links.as_ref()?.get(&follower.id)
    }

    fn link_state(&self, follower: &Follower) -> LinkState {
        self.link(follower).map_or(LinkState::Up, Link::state)
    }

    fn should_hand_over(&self, earlier: Option<HandOver>) -> bool {
        let others = || self.followers.iter().filter(|follower| follower.may_join);
        let broken =
            || others().filter_map(|other| self.link(other)).filter(|link| link.state() == LinkState::Broken);
        let reachable = 1 + others().count() - broken().count();
        if reachable >= self.min_isr() || others().count() < self.min_isr() {
            return false;
        }

        // All links may be broken. The leadership then goes round once, and stays here until a link has been up again.
        let is_repeated = earlier.is_some_and(|earlier| {
            earlier.epoch != self.epoch && broken().all(|link| link.up_until() <= earlier.decided_at)
        });
        !is_repeated || mutated(Mutation::L15Repeats)
    }

    /// The next replica after this one that can lead. With the first of the assignment, two brokers would only hand over to each other.
    fn next_in_turn(&self, image: &ClusterImage) -> Option<BrokerId> {
        let replicas = &self.committed.replicas;
        let place = replicas.iter().position(|id| *id == self.me.id)?;
        let mut others = replicas.iter().copied().cycle().skip(place + 1).take(replicas.len() - 1);
        others.find(|id| election::may_take_over(image, &self.committed, *id))
    }

    /// The smallest ISR that an early removal may leave. A leader that remains alone may be the one that is cut off.
    fn smallest_early_isr(&self) -> usize {
        if mutated(Mutation::L14BelowTwo) { self.min_isr() } else { self.min_isr().max(2) }
    }

    /// Whether `member` leaves `isr` before it has lagged for `replica.lag.time.max.ms`.
    pub(super) fn leaves_early(&self, member: BrokerId, isr: &[ReplicaEntry]) -> bool {
        let Some(follower) = self.follower(member) else { return false };
        // An idle partition costs no change in etcd.
        if follower.log_end >= Some(self.log_end) {
            return false;
        }

        let others =
            isr.iter().filter(|entry| entry.id != member).filter_map(|entry| self.follower(entry.id));
        let responding = if self.waits_to_remove_predecessor() && self.cut_off_predecessor == Some(member) {
            // That broker has found the link broken. Finding it again would stop the writes for twice the time.
            others
                .filter(|other| other.log_end.is_some() && self.link_state(other) != LinkState::Broken)
                .count()
        } else if let Some(broken_at) = self.link(follower).and_then(Link::broken_at) {
            let links = others.filter_map(|other| self.link(other));
            links
                .filter(|link| link.has_responded_since(broken_at) || mutated(Mutation::L14NotResponded))
                .count()
        } else {
            return false;
        };
        1 + responding >= self.smallest_early_isr()
    }

    /// Whether a follower stays outside of the ISR until its link is up. Each further failure of a member would stop the writes again.
    pub(super) fn waits_for_link(&self, follower: &Follower) -> bool {
        if self.link_state(follower) == LinkState::Up || mutated(Mutation::L14NoPause) {
            return false;
        }
        let is_usable =
            |other: &&Follower| other.in_isr && other.may_join && self.link_state(other) != LinkState::Broken;
        1 + self.followers.iter().filter(is_usable).count() >= self.smallest_early_isr()
    }
}

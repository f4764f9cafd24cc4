//! What a leader does when links to its followers break: it removes them early (rule L14), or hands over (rule L15).
//!
//! A leader with one follower cannot tell which of the two is cut off, so it stays. If all links between brokers are broken, each leadership goes
//! round, and again after a pause that doubles. If some replicas reach etcd, but fewer than `min.insync.replicas`, those take over, and writes
//! with `acks=all` wait for the others.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch};
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};

use super::{Follower, Leader};
use crate::election;
use crate::links::{Link, LinkState, LinkTable};

/// A leader's decision to hand over because it reaches too few replicas.
#[derive(Debug, Clone, Copy)]
pub struct HandOver {
    pub(super) to: BrokerId,
    epoch: LeaderEpoch,
    decided_at: Duration,
}

/// What a replica knows from all its leader epochs.
#[derive(Debug, Clone, Copy, Default)]
pub struct LeaderHistory {
    pub last_hand_over: Option<HandOver>,
    /// Producers with acks=0 or 1 write to it. They would lose all that it has taken since it was cut off.
    pub has_unreplicated_writes: bool,
}

impl Leader {
    /// Applies the newest state of the links, before [`Leader::propose`].
    pub fn observe_links(
        &mut self,
        links: &Arc<LinkTable>,
        history: LeaderHistory,
        image: &ClusterImage,
        now: Duration,
    ) {
        self.links = Some(Arc::clone(links));
        self.has_unreplicated_writes = history.has_unreplicated_writes;

        let is_awaited = |follower: &Follower| follower.in_isr && follower.log_end.is_none();
        self.cut_off_predecessor =
            self.cut_off_predecessor.filter(|id| self.follower(*id).is_some_and(is_awaited));

        // A hand-over that was sent may still take effect.
        if self.hand_over.is_some() && self.pending.is_some() {
            return;
        }
        let successor = if self.is_cut_off() && !self.has_tried_hand_over(history, now) {
            self.successor(image, history, now)
        } else {
            None
        };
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

    /// The broken links to followers that are registered and do not stop.
    fn broken_links(&self) -> impl Iterator<Item = &Link> {
        let others = self.followers.iter().filter(|follower| follower.may_join);
        others.filter_map(|other| self.link(other)).filter(|link| link.state() == LinkState::Broken)
    }

    /// Whether this leader reaches too few replicas for acks=all, although the others would be enough without it.
    pub fn is_cut_off(&self) -> bool {
        let others =
            self.followers.iter().filter(|other| other.may_join && !self.is_catching_up(other)).count();
        let reachable = 1 + others - self.broken_links().count();
        reachable < self.min_isr() && others >= self.min_isr()
    }

    /// Whether a follower is reachable but still copies the log, as in a reassignment. It cannot acknowledge a write for any leader yet.
    fn is_catching_up(&self, follower: &Follower) -> bool {
        let is_behind = follower.log_end.is_some_and(|end| end < self.high_watermark);
        !follower.in_isr && is_behind && self.link_state(follower) != LinkState::Broken
    }

    /// Whether the leadership has gone round and come back, because all links are broken. Only another attempt can show that the others
    /// reach each other again, so there is one after a pause, unless it would lose records.
    fn has_tried_hand_over(&self, history: LeaderHistory, now: Duration) -> bool {
        let Some(last) = history.last_hand_over else { return false };
        if last.epoch == self.epoch || !self.began_with_hand_over || mutated(Mutation::L15Repeats) {
            return false;
        }

        self.broken_links().all(|link| {
            let is_same_failure = link.up_until() <= last.decided_at;
            is_same_failure
                && (history.has_unreplicated_writes || now < link.next_attempt_after(last.decided_at))
        })
    }

    /// The next replica after this one that can lead. With the first of the assignment, two brokers would only hand over to each other.
    /// With writes that were not replicated, it is the one that has most of them.
    fn successor(&self, image: &ClusterImage, history: LeaderHistory, now: Duration) -> Option<BrokerId> {
        let replicas = &self.committed.replicas;
        let place = replicas.iter().position(|id| *id == self.me.id)?;
        let mut others = replicas.iter().copied().cycle().skip(place + 1).take(replicas.len() - 1);

        let in_sync = others.clone().filter(|id| election::may_take_over(image, &self.committed, *id));
        if history.has_unreplicated_writes {
            let candidates =
                in_sync.filter(|id| !self.lacks_backlog(*id, now) || mutated(Mutation::L15LosesBacklog));
            return candidates
                .min_by_key(|id| Reverse(self.follower(*id).and_then(|follower| follower.log_end)));
        }

        let is_eligible =
            |id: &BrokerId| self.eligible.contains(id) && election::accepts_leadership(image, *id);
        in_sync.min_by_key(|id| image.recovers_logs(*id)).or_else(|| others.find(is_eligible))
    }

    /// Whether a member of the ISR lacks more than what this leader took while it was finding the link broken.
    fn lacks_backlog(&self, id: BrokerId, now: Duration) -> bool {
        let Some(follower) = self.follower(id) else { return true };
        let is_late =
            |link: &Link| link.is_long_broken(now) && self.waits_for(link.reaction_time(), now).contains(&id);
        // Since an earlier decision for this follower, no such records were taken.
        let is_chosen = self.hand_over.is_some_and(|hand_over| hand_over.to == id);
        let is_behind = follower.was_far_behind || follower.log_end < follower.joined_at;
        is_behind || (!is_chosen && self.link(follower).is_some_and(is_late))
    }

    /// Whether a follower that has returned still fetches what was written with acks=0 or 1 in the meantime.
    pub(super) fn fetches_backlog(&self, follower: &Follower) -> bool {
        let is_behind = follower.log_end.is_some_and(|end| end < follower.backlog.end);
        self.has_unreplicated_writes && is_behind && !mutated(Mutation::L15LosesBacklog)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, at, id, secs};

    /// The leader has taken 100 records with acks=1. Its links break when brokers 2 and 3 have fetched up to `positions` after `seconds`.
    fn successor_after(seconds: u64, positions: [i64; 2]) -> Option<BrokerId> {
        let world = World::new(&[1, 2, 3]);
        let now = secs(seconds);
        let mut leader = world.leader(1, 2, 100, 0);
        for (follower, position) in [2, 3].into_iter().zip(positions) {
            leader.fetched(world.me(follower), at(position), now).unwrap();
        }
        successor_when_cut_off(&world, &mut leader, now)
    }

    /// The links to brokers 2 and 3 break, and the leader has taken writes with acks=1.
    fn successor_when_cut_off(world: &World, leader: &mut Leader, now: Duration) -> Option<BrokerId> {
        let mut links = LinkTable::new();
        for follower in [2, 3] {
            links.entry(id(follower)).or_insert_with(|| Link::new(secs(1))).failed(now);
        }

        let history = LeaderHistory { has_unreplicated_writes: true, ..LeaderHistory::default() };
        leader.observe_links(&Arc::new(links), history, &world.image, now);
        leader.hand_over().map(|hand_over| hand_over.to)
    }

    #[test]
    fn successor_is_the_follower_with_the_most_records() {
        assert_eq!(successor_after(1, [50, 90]), Some(id(3)));
        assert_eq!(successor_after(1, [90, 90]), Some(id(2)));
    }

    #[test]
    fn follower_with_a_backlog_joins_when_it_no_longer_gets_closer() {
        let world = World::with(&[1, 2], |state| state.isr.truncate(1));
        let mut leader = world.leader(1, 2, 10, 10);
        let history = LeaderHistory { has_unreplicated_writes: true, ..LeaderHistory::default() };
        leader.observe_links(&Arc::default(), history, &world.image, secs(0));
        leader.appended(at(100));

        leader.fetched(world.me(2), at(10), secs(1)).unwrap();
        assert!(!leader.may_grow(id(2)));

        leader.appended(at(150));
        leader.fetched(world.me(2), at(100), secs(2)).unwrap();
        assert!(!leader.may_grow(id(2)));

        leader.appended(at(200));
        leader.fetched(world.me(2), at(150), secs(3)).unwrap();
        assert!(leader.may_grow(id(2)));
    }

    #[test]
    fn follower_that_repeats_a_fetch_for_a_long_lease_is_a_successor() {
        let world = World::new(&[1, 2, 3]);
        let mut leader = world.leader(1, 2, 10, 10);
        leader.fetched(world.me(2), at(10), secs(0)).unwrap();
        leader.appended(at(100));
        leader.fetched(world.me(2), at(10), secs(15)).unwrap();

        assert_eq!(successor_when_cut_off(&world, &mut leader, secs(15)), Some(id(2)));
    }

    #[test]
    fn leader_hands_over_if_it_reaches_only_a_replica_that_still_copies_the_log() {
        let world = World::with(&[1, 2, 3, 4], |state| state.isr.truncate(3));
        let mut leader = world.leader(1, 2, 100, 100);
        leader.fetched(world.me(4), at(10), secs(0)).unwrap();
        assert_eq!(successor_when_cut_off(&world, &mut leader, secs(1)), Some(id(2)));

        leader.fetched(world.me(4), at(100), secs(1)).unwrap();
        assert_eq!(successor_when_cut_off(&world, &mut leader, secs(1)), None);
    }

    #[test]
    fn follower_that_has_been_behind_for_long_is_no_successor() {
        assert_eq!(successor_after(17, [50, 90]), None);
        assert_eq!(successor_after(17, [50, 100]), Some(id(3)));
    }
}

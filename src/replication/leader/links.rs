//! Decides what a leader does when the network links to its followers break. It either removes those
//! followers from the ISR early (rule L14), or hands the leadership over (rule L15). [`crate::links`] decides
//! when a link counts as broken.
//!
//! Three cases have no good outcome:
//!
//! - A leader with only one follower cannot tell which of the two brokers is cut off, so it keeps the
//!   leadership.
//! - If all links between the brokers are broken, the leadership passes from replica to replica until it
//!   comes back. It goes round again after a pause that doubles each time.
//! - If some replicas reach etcd, but fewer than `min.insync.replicas`, those replicas take over, and writes
//!   with `acks=all` wait for the others.

use std::cmp::Reverse;
use std::sync::Arc;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch, Moment};
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};

use super::{Follower, Leader};
use crate::election;
use crate::links::{Link, LinkState, LinkTable};

/// A leader's decision to hand over because it reaches too few replicas.
#[derive(Debug, Clone, Copy)]
pub struct HandOver {
    pub(super) to: BrokerId,
    epoch: LeaderEpoch,
    decided_at: Moment,
}

/// What a replica remembers from all the epochs in which it has led.
#[derive(Debug, Clone, Copy, Default)]
pub struct LeaderHistory {
    /// The replica's last decision to hand over because it reached too few replicas.
    pub last_hand_over: Option<HandOver>,
    /// Whether the replica has accepted writes with `acks=0` or `acks=1`. A hand-over would lose all such
    /// records that it has accepted since it was cut off.
    pub has_unreplicated_writes: bool,
}

impl Leader {
    /// Applies the newest state of the links, and decides whether to hand over. Call this before
    /// [`Leader::propose`].
    pub fn observe_links(
        &mut self,
        links: &Arc<LinkTable>,
        history: LeaderHistory,
        image: &ClusterImage,
        now: Moment,
    ) {
        self.links = Some(Arc::clone(links));
        self.has_unreplicated_writes = history.has_unreplicated_writes;

        let is_awaited = |follower: &Follower| follower.in_isr && follower.log_end.is_none();
        self.cut_off_predecessor =
            self.cut_off_predecessor.filter(|id| self.follower(*id).is_some_and(is_awaited));

        // A hand-over that was sent may still take effect, so the decision must not change.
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

    /// Returns whether writes with `acks=0` or `acks=1` must be refused. The leader is handing over to a
    /// replica that cannot fetch from it, so their records would be lost.
    pub fn refuses_unreplicated_writes(&self) -> bool {
        self.hand_over.is_some() && !mutated(Mutation::L15TakesRecords)
    }

    /// Returns whether the previous leader, which handed over because it was cut off, can be removed from the
    /// ISR as soon as enough followers have fetched.
    pub const fn waits_to_remove_predecessor(&self) -> bool {
        self.cut_off_predecessor.is_some() && self.links.is_some()
    }

    fn link(&self, follower: &Follower) -> Option<&Link> {
        self.links.as_ref()?.get(&follower.id)
    }

    fn link_state(&self, follower: &Follower) -> LinkState {
        self.link(follower).map_or(LinkState::Up, Link::state)
    }

    /// Returns the broken links to followers that are registered and not shutting down.
    fn broken_links(&self) -> impl Iterator<Item = &Link> {
        let others = self.followers.iter().filter(|follower| follower.may_join);
        others.filter_map(|other| self.link(other)).filter(|link| link.state() == LinkState::Broken)
    }

    /// Returns whether this leader reaches too few replicas for `acks=all`, although the other replicas would
    /// be enough without it.
    ///
    /// With `min.insync.replicas=1`, a leader could go on alone. But its records would have no second copy,
    /// and it may reach no transaction coordinator. So it does that only if a hand-over could lose records.
    pub fn is_cut_off(&self) -> bool {
        let others =
            self.followers.iter().filter(|other| other.may_join && !self.is_catching_up(other)).count();
        let reachable = 1 + others - self.broken_links().count();
        let may_lose_records =
            self.has_unreplicated_writes && !self.followers.iter().any(|other| self.still_fetches(other));
        let needed = if may_lose_records { self.min_isr() } else { self.min_isr().max(2) };
        reachable < needed && others >= needed
    }

    /// Returns whether a member of the ISR has fetched since its link broke. That happens if only the
    /// connections that this broker opens fail.
    fn still_fetches(&self, follower: &Follower) -> bool {
        let times = follower.last_fetch.zip(self.link(follower).and_then(Link::broken_at));
        follower.in_isr && times.is_some_and(|((fetched_at, _), broken_at)| fetched_at > broken_at)
    }

    /// Returns whether a follower is reachable but is still copying the log, for example in a reassignment.
    /// Such a follower cannot acknowledge a write for any leader yet.
    fn is_catching_up(&self, follower: &Follower) -> bool {
        let is_behind = follower.log_end.is_some_and(|end| end < self.high_watermark);
        !follower.in_isr && is_behind && self.link_state(follower) != LinkState::Broken
    }

    /// Returns whether this leader should not hand over again for now, because it already did so during the
    /// same failure and the leadership has come back. That happens when all links are broken.
    ///
    /// Only another hand-over can show whether the other brokers reach each other again. So the leader tries
    /// again after a pause, unless that would lose records written with `acks=0` or `acks=1`.
    fn has_tried_hand_over(&self, history: LeaderHistory, now: Moment) -> bool {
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

    /// Chooses the replica to which this leader hands over when it is cut off.
    ///
    /// The successor is the next replica after this one in the assignment that can lead. If each leader chose
    /// the first replica instead, two brokers would only hand over to each other. If the leader has accepted
    /// writes with `acks=0` or `acks=1`, the successor is the member of the ISR that has the most records,
    /// and it must not lack a backlog.
    fn successor(&self, image: &ClusterImage, history: LeaderHistory, now: Moment) -> Option<BrokerId> {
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

    /// Returns whether the member `id` of the ISR lacks more records than those that this leader accepted
    /// while it was detecting the broken link. A hand-over to that member would lose them.
    fn lacks_backlog(&self, id: BrokerId, now: Moment) -> bool {
        let Some(follower) = self.follower(id) else { return true };
        let is_late =
            |link: &Link| link.is_long_broken(now) && self.waits_for(link.reaction_time(), now).contains(&id);
        // If this follower was already chosen, the leader has refused `acks=0` and `acks=1` since then, so
        // the time that has passed does not matter.
        let is_chosen = self.hand_over.is_some_and(|hand_over| hand_over.to == id);
        let is_behind = follower.was_far_behind || follower.log_end < follower.joined_at;
        is_behind || (!is_chosen && self.link(follower).is_some_and(is_late))
    }

    /// Returns whether a returning follower is still fetching the records that were written with `acks=0` or
    /// `acks=1` while it was away.
    pub(super) fn fetches_backlog(&self, follower: &Follower) -> bool {
        let is_behind = follower.log_end.is_some_and(|end| end < follower.backlog.end);
        self.has_unreplicated_writes && is_behind && !mutated(Mutation::L15LosesBacklog)
    }

    /// Returns the smallest ISR that an early removal may leave. It has at least two members, because a
    /// leader that would remain alone may itself be the broker that is cut off.
    fn smallest_early_isr(&self) -> usize {
        if mutated(Mutation::L14BelowTwo) { self.min_isr() } else { self.min_isr().max(2) }
    }

    /// Returns whether `member` is removed from `isr` because of a broken link, before it has lagged for
    /// `replica.lag.time.max.ms`.
    pub(super) fn leaves_early(&self, member: BrokerId, isr: &[ReplicaEntry]) -> bool {
        let Some(follower) = self.follower(member) else { return false };
        // A follower that has all records stays, so that idle partitions cause no writes to etcd.
        if follower.log_end >= Some(self.log_end) {
            return false;
        }

        let others =
            isr.iter().filter(|entry| entry.id != member).filter_map(|entry| self.follower(entry.id));
        let responding = if self.waits_to_remove_predecessor() && self.cut_off_predecessor == Some(member) {
            // The previous leader has already found the link broken. Detecting that again here would block
            // the writes for twice as long.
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

    /// Returns whether a follower must stay outside the ISR until its link is up, because the ISR is large
    /// enough without it. If it joined, each further failure of the link would block the writes again.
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

    /// Returns the successor of a leader that has accepted 100 records with `acks=1`. Its links break after
    /// `seconds`, when brokers 2 and 3 have fetched up to `positions`.
    fn successor_after(seconds: u64, positions: [i64; 2]) -> Option<BrokerId> {
        let world = World::new(&[1, 2, 3]);
        let now = Moment::from_secs(seconds);
        let mut leader = world.leader(1, 2, 100, 0);
        for (follower, position) in [2, 3].into_iter().zip(positions) {
            leader.fetched(world.me(follower), at(position), now).unwrap();
        }
        successor_when_cut_off(&world, &mut leader, now)
    }

    /// Breaks the links to brokers 2 and 3 of a leader that has accepted writes with `acks=1`, and returns
    /// the successor that it chooses.
    fn successor_when_cut_off(world: &World, leader: &mut Leader, now: Moment) -> Option<BrokerId> {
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
        leader.observe_links(&Arc::default(), history, &world.image, Moment::from_secs(0));
        leader.appended(at(100));

        leader.fetched(world.me(2), at(10), Moment::from_secs(1)).unwrap();
        assert!(!leader.may_grow(id(2)));

        leader.appended(at(150));
        leader.fetched(world.me(2), at(100), Moment::from_secs(2)).unwrap();
        assert!(!leader.may_grow(id(2)));

        leader.appended(at(200));
        leader.fetched(world.me(2), at(150), Moment::from_secs(3)).unwrap();
        assert!(leader.may_grow(id(2)));
    }

    #[test]
    fn follower_that_repeats_a_fetch_for_a_long_lease_is_a_successor() {
        let world = World::new(&[1, 2, 3]);
        let mut leader = world.leader(1, 2, 10, 10);
        leader.fetched(world.me(2), at(10), Moment::from_secs(0)).unwrap();
        leader.appended(at(100));
        leader.fetched(world.me(2), at(10), Moment::from_secs(15)).unwrap();

        assert_eq!(successor_when_cut_off(&world, &mut leader, Moment::from_secs(15)), Some(id(2)));
    }

    #[test]
    fn leader_hands_over_if_it_reaches_only_a_replica_that_still_copies_the_log() {
        let world = World::with(&[1, 2, 3, 4], |state| state.isr.truncate(3));
        let mut leader = world.leader(1, 2, 100, 100);
        leader.fetched(world.me(4), at(10), Moment::from_secs(0)).unwrap();
        assert_eq!(successor_when_cut_off(&world, &mut leader, Moment::from_secs(1)), Some(id(2)));

        leader.fetched(world.me(4), at(100), Moment::from_secs(1)).unwrap();
        assert_eq!(successor_when_cut_off(&world, &mut leader, Moment::from_secs(1)), None);
    }

    #[test]
    fn leader_that_could_go_on_alone_hands_over_to_a_follower_that_still_fetches() {
        let world = World::new(&[1, 2, 3]);
        let mut broken = Link::new(secs(3));
        broken.failed(Moment::from_secs(1));
        let links = Arc::new([(id(2), broken.clone()), (id(3), broken)].into());
        let history = LeaderHistory { has_unreplicated_writes: true, ..LeaderHistory::default() };
        let mut leader = world.leader(1, 1, 10, 10);

        let mut successor_after_fetch = |seconds| {
            let now = Moment::from_secs(seconds);
            leader.fetched(world.me(3), at(10), now).unwrap();
            leader.observe_links(&links, history, &world.image, now);
            leader.hand_over().map(|hand_over| hand_over.to)
        };
        assert_eq!([0, 2].map(&mut successor_after_fetch), [None, Some(id(3))]);
    }

    #[test]
    fn follower_that_has_been_behind_for_long_is_no_successor() {
        assert_eq!(successor_after(17, [50, 90]), None);
        assert_eq!(successor_after(17, [50, 100]), Some(id(3)));
    }
}

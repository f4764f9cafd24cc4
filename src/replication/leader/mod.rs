//! Tracks the followers of a partition that this broker leads, and decides how the high watermark and the ISR
//! change (rules L1 to L7). This module does no I/O.
//!
//! There is one [`Leader`] for each led partition and leader epoch. The caller reports appends, fetches, new
//! metadata images and the outcomes of its writes to etcd, and reads back the high watermark and the next
//! change of the ISR. It must report only fetches that carry this leader epoch and whose log does not diverge
//! from the leader's log (rules L3, L10). All times are readings of the caller's clock
//! ([`Clock::moment`](ketcd_base::types::Clock::moment)).
//!
//! Unlike in Kafka, the leader itself writes changes of the ISR to the *partition record*, which is the
//! partition's state in etcd. The *partition epoch* is the etcd revision of that record. The *maximal ISR*
//! consists of the members in the record and the followers that a pending change adds (rule L4).
//!
//! # Example
//!
//! Broker 1 leads, the ISR is `[1, 2, 3]`, and `min.insync.replicas` is 2. The leader's log ends at offset
//! 100, and the high watermark is 90.
//!
//! 1. Broker 2 fetches from offset 100, and broker 3 from offset 95 ([`Leader::fetched`]).
//!    [`Leader::advance`] moves the high watermark to 95.
//! 2. Broker 3 stops fetching. After `replica.lag.time.max.ms`, [`Leader::propose`] returns a change to the
//!    ISR `[1, 2]`. The caller marks the change as sent ([`Leader::sent`]) and writes it to etcd.
//! 3. The high watermark stays at 95, because etcd may reject the change, and broker 3 could then still be
//!    elected.
//! 4. An image shows the new ISR ([`Leader::observe`]). The next call of `advance` moves the high watermark
//!    to 100.

mod backlog;
mod isr;
mod links;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, Moment, Offset, PartitionEpoch};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};

use self::backlog::Backlog;
pub use self::links::{HandOver, LeaderHistory};
use super::links::LinkTable;
use super::members;
use super::replica_selector::ReplicaView;

/// The settings that a leader applies to its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// The configured `min.insync.replicas`, before it is limited to the number of replicas.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`: how long a member of the ISR may lag before it is removed.
    pub lag_max: Duration,
    /// Whether consumers may read from followers (`replica.selector.class`). If they may, a new high
    /// watermark wakes the waiting fetches of the followers.
    pub followers_serve: bool,
}

/// Why a follower's fetch is refused (rule L9).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FollowerFetchError {
    /// The sender is not a replica of the partition.
    #[error("the sender is not a replica of the partition")]
    NotAReplica,
    /// The sender has an older broker epoch than the broker's registration.
    #[error("the sender's broker epoch is older than its registration")]
    StaleBrokerEpoch,
}

/// The state of one partition's leader in one leader epoch.
#[derive(Debug, Clone)]
pub struct Leader {
    /// This broker's id, and the broker epoch of the registration with which it leads.
    pub me: ReplicaEntry,
    /// The leader epoch. It never changes: a new epoch gets a new `Leader`.
    pub epoch: LeaderEpoch,
    pub rules: Rules,
    /// The leader's log end offset when it took its role in this epoch. Until the high watermark reaches this
    /// offset, the previous leader may have reported a higher one (rule C2).
    ///
    /// Invariant: `epoch_start <= log_end`.
    pub epoch_start: Offset,
    /// The leader's log end offset. It never decreases.
    log_end: Offset,
    /// The offset below which all records are committed.
    ///
    /// Invariant: `high_watermark <= log_end`, and the high watermark never decreases (rule L3). It may be
    /// below `epoch_start`, because a new leader begins with the value that it knew as a follower.
    high_watermark: Offset,
    /// The offset before which DeleteRecords has deleted the records in this epoch. It never decreases. A
    /// follower that still has such records may not join the ISR, because the request has not waited for that
    /// follower.
    deleted_before: Offset,
    /// An earlier log end offset that is not committed yet, and the time at which [`Leader::advance`] first
    /// saw it. It shows how long writes have been waiting for the followers.
    ///
    /// Invariant: `high_watermark < offset <= log_end`.
    uncommitted: Option<(Offset, Moment)>,
    /// The newest partition record that this leader has seen in an image. All decisions are based on it.
    ///
    /// Invariant: its leader epoch equals `epoch`, and its partition epoch never decreases (rule E14).
    pub committed: Arc<PartitionImage>,
    /// The value of [`Leader::isr_size`], computed again for each image.
    ///
    /// Invariant: `isr_size <= committed.isr.len()`.
    isr_size: usize,
    /// The brokers in `committed.elr`, except those that may have lost data. It is computed again for each
    /// image.
    eligible: Vec<BrokerId>,
    /// The change of the ISR that was sent to etcd, until it has failed or an image shows a newer partition
    /// record. There is at most one such change (rule L4).
    ///
    /// Invariant: `committed.partition_epoch <= pending.read`.
    pending: Option<Pending>,
    /// The partition epoch that the last sent change compares, until the outcome of that change arrives. This
    /// field can outlive `pending`: an image may show a change before its outcome arrives, and the late
    /// outcome must not be mistaken for the outcome of the next change.
    ///
    /// Invariant: nothing is proposed while this is set. If `pending` is set too, this equals `pending.read`.
    in_flight: Option<PartitionEpoch>,
    /// The state of each follower. A map would need ten times the memory for two entries.
    ///
    /// Invariant: there is exactly one entry for each broker in `committed.replicas` except the leader, and
    /// the entries are sorted by id.
    followers: Vec<Follower>,
    /// The state of the links to the other brokers. It is `None` until [`Leader::observe_links`] is called,
    /// which never happens if the early reactions to broken links are turned off.
    links: Option<Arc<LinkTable>>,
    /// The decision to hand the leadership over because too few followers are reachable (rule L15).
    ///
    /// Invariant: once set, the decision is neither changed nor dropped while `pending` is set, because a
    /// hand-over that was sent may still take effect.
    hand_over: Option<HandOver>,
    /// Whether this replica has accepted writes with `acks=0` or `acks=1`. It is a copy of
    /// [`LeaderHistory::has_unreplicated_writes`].
    has_unreplicated_writes: bool,
    /// Whether this epoch began because the previous leader reached too few replicas and handed over.
    began_with_hand_over: bool,
    /// The previous leader, if it handed over because it reached too few replicas. It is forgotten when that
    /// broker has fetched or has left the ISR.
    ///
    /// Invariant: this is set only if `began_with_hand_over` is true.
    cut_off_predecessor: Option<BrokerId>,
}

/// A change of the ISR that was sent to etcd, and that no image has shown yet (rule L4).
#[derive(Debug, Clone)]
struct Pending {
    /// The partition epoch that the transaction compares. The change can succeed only while the partition
    /// record has this epoch.
    read: PartitionEpoch,
    /// The ISR that the change writes.
    isr: Vec<ReplicaEntry>,
    /// Whether the outcome of the transaction was lost. etcd may still commit it, so no other change of the
    /// ISR is proposed until the partition record has changed (rule E9).
    outcome_unknown: bool,
}

/// A change of the ISR that was still pending when the leader's role was interrupted. etcd may still commit
/// it.
#[derive(Debug, Clone)]
pub struct UnsettledChange {
    epoch: LeaderEpoch,
    pending: Pending,
}

/// What the leader knows about one follower.
#[derive(Debug, Clone, Default)]
struct Follower {
    id: BrokerId,
    /// The follower's broker epoch in the newest image, or `None` while its broker is not registered.
    registered: Option<BrokerEpoch>,
    /// The `mod_revision` of the follower's registration in etcd, or 0 while its broker is not registered. A
    /// change that adds the follower to the ISR compares this revision (rule E4).
    registration: i64,
    /// Whether the follower's broker is registered and not shutting down, which it must be to join the ISR.
    ///
    /// Invariant: this is true only if `registered` is set.
    may_join: bool,
    /// The follower's log end offset at its last fetch, or `None` while that is unknown (rule L1).
    ///
    /// Invariant: the offset comes from a fetch in this leader epoch with the broker epoch in `registered`
    /// (rule L3). It is forgotten when `registered` changes, and when the follower leaves the ISR.
    log_end: Option<Offset>,
    /// The follower's log start offset at its last fetch.
    log_start: Offset,
    /// The last time at which the follower had all records of the leader. A member of the ISR also counts as
    /// caught up at the start of the epoch, and at the time when it joined. `None` means that the follower
    /// has not caught up since this epoch began, since it left the ISR, or since it registered again.
    caught_up_at: Option<Moment>,
    /// The time of the follower's last fetch, and the leader's log end offset at that time.
    ///
    /// Invariant: this is set exactly if `log_end` is set.
    last_fetch: Option<(Moment, Offset)>,
    /// Whether the follower had not caught up for a third of `replica.lag.time.max.ms` when it last received
    /// records. Later fetches from the same position do not change this, because they show a bad link and not
    /// a slow follower.
    was_far_behind: bool,
    /// The records that the follower must fetch before it joins the ISR, if the leader accepts writes with
    /// `acks=0` or `acks=1` (rule L5).
    backlog: Backlog,
    /// Whether the follower is in the ISR of [`Leader::committed`]. A pending change does not affect this.
    in_isr: bool,
    /// The leader's log end offset at the time when the follower joined the ISR in this epoch. A follower
    /// joins when it reaches the high watermark, which may be far below this offset.
    joined_at: Option<Offset>,
}

impl Follower {
    fn is_caught_up(&self, now: Moment, lag_max: Duration) -> bool {
        self.caught_up_at.is_some_and(|at| now - at <= lag_max)
    }
}

impl Leader {
    /// Begins a leader epoch (rule L1). No follower's position is known yet, and the high watermark starts at
    /// the value that this replica already had.
    pub fn new(
        me: ReplicaEntry,
        committed: &Arc<PartitionImage>,
        image: &ClusterImage,
        rules: Rules,
        log_end: Offset,
        high_watermark: Offset,
        now: Moment,
    ) -> Self {
        let mut leader = Self {
            me,
            epoch: committed.leader_epoch,
            rules,
            epoch_start: log_end,
            log_end,
            high_watermark: high_watermark.min(log_end),
            deleted_before: Offset::ZERO,
            uncommitted: None,
            committed: Arc::clone(committed),
            isr_size: 0,
            eligible: Vec::new(),
            pending: None,
            in_flight: None,
            followers: Vec::with_capacity(committed.replicas.len()),
            links: None,
            hand_over: None,
            has_unreplicated_writes: false,
            began_with_hand_over: committed.cut_off_predecessor().is_some(),
            cut_off_predecessor: committed.cut_off_predecessor(),
        };

        leader.update_followers(image, now);
        if mutated(Mutation::L1NoReset) {
            leader.followers.iter_mut().for_each(|follower| follower.log_end = Some(log_end));
        }
        leader
    }

    /// Returns the change of the ISR that may still take effect, if there is one. The caller keeps it when
    /// the role ends, and passes it to [`Leader::resume`] in case the broker leads again in the same epoch.
    pub fn unsettled(&self) -> Option<UnsettledChange> {
        let pending = self.pending.clone()?;
        Some(UnsettledChange { epoch: self.epoch, pending: Pending { outcome_unknown: true, ..pending } })
    }

    /// Makes `unsettled` pending again after the leader's role was interrupted (rules L4, E9). Does nothing
    /// if the change belongs to another leader epoch, or if the partition record has changed since it was
    /// sent.
    pub fn resume(&mut self, unsettled: UnsettledChange) {
        let UnsettledChange { epoch, pending } = unsettled;
        if epoch == self.epoch && self.committed.partition_epoch <= pending.read {
            self.pending = Some(pending);
        }
    }

    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns whether the ISR is large enough for writes with `acks=all` (rule L7).
    pub fn has_min_isr(&self) -> bool {
        self.isr_size >= self.min_isr() || mutated(Mutation::L7NoMinIsr)
    }

    /// Returns `min.insync.replicas`, limited to the number of replicas. Replicas that a reassignment is
    /// adding do not count.
    pub fn min_isr(&self) -> usize {
        members::min_isr_of(self.rules.min_insync_replicas, &self.committed)
    }

    /// Returns the size of the committed ISR, without the members that may have lost data. The leader's own
    /// entry always counts, because its log is authoritative even if it leads only as the last known leader
    /// or as the only replica (rule U1).
    pub const fn isr_size(&self) -> usize {
        self.isr_size
    }

    /// Returns whether this broker is the only member of the maximal ISR although the partition has other
    /// replicas.
    pub fn is_alone(&self) -> bool {
        self.committed.replicas.len() > 1 && self.in_sync_followers().next().is_none()
    }

    /// Returns the followers in the maximal ISR: the committed members, and those that a pending change adds.
    pub fn in_sync_followers(&self) -> impl Iterator<Item = BrokerId> {
        self.maximal_isr().filter(|id| *id != self.me.id)
    }

    /// Applies a newer metadata image: the partition record `state`, the registrations of the brokers, and
    /// which brokers may have lost data. An older partition record than the one already applied is ignored
    /// (rule E14).
    ///
    /// Returns whether a registered follower has to fetch again before its position counts.
    pub fn observe(
        &mut self,
        state: &Arc<PartitionImage>,
        image: &ClusterImage,
        rules: Rules,
        now: Moment,
    ) -> bool {
        self.rules = rules;
        if state.leader_epoch == self.epoch && state.partition_epoch >= self.committed.partition_epoch {
            self.committed = Arc::clone(state);
            // The partition record has changed, so a change that compares the old partition epoch can no
            // longer succeed.
            if self.pending.as_ref().is_some_and(|pending| state.partition_epoch > pending.read) {
                self.pending = None;
            }
        }
        self.update_followers(image, now)
    }

    /// Brings `followers`, `isr_size` and `eligible` up to date with the committed partition record and
    /// `image`. Returns whether a registered follower has to fetch again before its position counts.
    fn update_followers(&mut self, image: &ClusterImage, now: Moment) -> bool {
        let mut awaits_fetch = false;
        let isr = &self.committed.isr;
        let others: Vec<ReplicaEntry> = isr.iter().filter(|entry| entry.id != self.me.id).copied().collect();
        self.isr_size = members::isr_size(image, &others) + (isr.len() - others.len());
        let eligible =
            self.committed.elr.iter().filter(|entry| image.replica_data(**entry) != ReplicaData::MaybeLost);
        self.eligible = eligible.map(|entry| entry.id).collect();

        let replicas = &self.committed.replicas;
        self.followers.retain(|follower| replicas.contains(&follower.id));
        for id in replicas.iter().filter(|id| **id != self.me.id) {
            let place = self.followers.partition_point(|follower| follower.id < *id);
            if self.followers.get(place).is_none_or(|follower| follower.id != *id) {
                self.followers.insert(place, Follower { id: *id, ..Follower::default() });
            }
            let Some(follower) = self.followers.get_mut(place) else { continue };

            let in_isr = others.iter().any(|entry| entry.id == *id);
            if in_isr && !follower.in_isr {
                // A new member has `replica.lag.time.max.ms` from now on to catch up (rule L6).
                follower.caught_up_at = Some(now);
                follower.joined_at = follower.log_end.and(Some(self.log_end));
            } else if follower.in_isr && !in_isr {
                // A former member must fetch again before it can rejoin (rule L5). Otherwise a follower that
                // hangs would leave and join the ISR repeatedly.
                follower.log_end = None;
                follower.last_fetch = None;
                follower.caught_up_at = None;
                awaits_fetch |= image.brokers.contains_key(id);
            }
            follower.in_isr = in_isr;

            let live = image.brokers.get(id);
            let registered = live.map(|live| live.epoch);
            if follower.registered != registered {
                // The registration has ended or was replaced, so the position that the broker reported with
                // the old broker epoch no longer counts (rule L3).
                if !mutated(Mutation::E3Aba) {
                    follower.log_end = None;
                    follower.last_fetch = None;
                    if !in_isr {
                        follower.caught_up_at = None;
                    }
                }
                follower.registered = registered;
                awaits_fetch |= live.is_some();
            }

            follower.registration = live.map_or(0, |live| live.mod_revision);
            follower.may_join = live.is_some_and(|live| !live.stopping || mutated(Mutation::U5TakenBack));
        }

        awaits_fetch
    }

    /// Notes that the leader's log now ends at `log_end`.
    pub fn appended(&mut self, log_end: Offset) {
        self.log_end = self.log_end.max(log_end);
    }

    /// Notes that the follower `from` fetches from `log_end` in this leader epoch, which proves that it has
    /// all records below that offset (rule L3).
    ///
    /// Returns `Ok(false)` and does not count the fetch if the image does not show the follower's broker
    /// epoch yet.
    pub fn fetched(
        &mut self,
        from: ReplicaEntry,
        log_end: Offset,
        now: Moment,
    ) -> Result<bool, FollowerFetchError> {
        let leader_end = self.log_end;
        // The fetch of a follower that has all records waits for up to half of this time, so such a follower
        // never looks far behind.
        let far_behind = self.rules.lag_max / 3;
        let follower = self.follower_mut(from.id).ok_or(FollowerFetchError::NotAReplica)?;
        if !mutated(Mutation::L3NoReplicaEpoch) {
            match follower.registered {
                Some(registered) if from.epoch < registered => {
                    return Err(FollowerFetchError::StaleBrokerEpoch);
                }
                Some(registered) if from.epoch == registered => {}
                _ => return Ok(false),
            }
        }
        if log_end >= leader_end {
            follower.caught_up_at = follower.caught_up_at.max(Some(now));
        } else if let Some((at, leader_end_then)) = follower.last_fetch
            && log_end >= leader_end_then
        {
            follower.caught_up_at = follower.caught_up_at.max(Some(at));
        }

        if follower.log_end < Some(log_end) || log_end >= leader_end {
            follower.was_far_behind = !follower.is_caught_up(now, far_behind);
        }
        follower.backlog = match follower.last_fetch {
            Some(_) => follower.backlog.after_fetch(log_end, leader_end),
            None => Backlog::between(log_end, leader_end),
        };
        follower.last_fetch = Some((now, leader_end));
        follower.log_end = Some(log_end);
        Ok(true)
    }

    fn follower(&self, id: BrokerId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    fn follower_mut(&mut self, id: BrokerId) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.id == id)
    }

    /// Returns whether the follower `id` is in the committed ISR.
    pub fn has_in_isr(&self, id: BrokerId) -> bool {
        self.follower(id).is_some_and(|follower| follower.in_isr)
    }

    /// Returns whether a clean election could choose this replica, because it is in the maximal ISR or in the
    /// ELR. Such a replica must keep all committed offsets.
    pub fn is_electable(&self, id: BrokerId) -> bool {
        self.eligible.contains(&id) || self.maximal_isr().any(|member| member == id)
    }

    /// Stores the log start offset of a follower that has just fetched. Returns whether the offset has
    /// changed.
    pub fn begins_at(&mut self, id: BrokerId, log_start: Offset) -> bool {
        let follower = self.follower_mut(id);
        follower.is_some_and(|follower| std::mem::replace(&mut follower.log_start, log_start) != log_start)
    }

    /// Notes that a client has deleted the records before `before`.
    pub fn deleted(&mut self, before: Offset) {
        self.deleted_before = self.deleted_before.max(before);
    }

    /// Returns the other members of the ISR and the ELR that may still have records before `offset`.
    pub fn electable_before(&self, offset: Offset) -> Vec<ReplicaEntry> {
        let members = self.committed.isr.iter().chain(&self.committed.elr).copied();
        let begins_later = |id| self.follower(id).is_some_and(|follower| follower.log_start >= offset);
        members.filter(|entry| entry.id != self.me.id && !begins_later(entry.id)).collect()
    }

    /// Returns the lowest log start offset of the registered replicas that could be elected. These are the
    /// members of the maximal ISR and of the ELR, or all replicas if the topic allows `unclean` elections.
    /// `own` is the leader's log start offset.
    pub fn low_watermark(&self, own: Offset, unclean: bool) -> Offset {
        let could_lead = |id: BrokerId| unclean || self.is_electable(id);
        let awaited =
            self.followers.iter().filter(|follower| follower.registered.is_some() && could_lead(follower.id));
        awaited.map(|follower| follower.log_start).fold(own, Offset::min)
    }

    /// Returns the followers from which a consumer could read at `offset`: they are in the ISR, are not
    /// shutting down, and have `offset` within their logs. Kafka selects them in
    /// `ReplicaManager.findPreferredReadReplica`.
    pub fn holders_of(&self, offset: Offset) -> impl Iterator<Item = ReplicaView> {
        let followers = self.followers.iter().filter(|follower| follower.in_isr && follower.may_join);
        followers.filter_map(move |follower| {
            let log_end = follower.log_end.filter(|end| follower.log_start <= offset && offset <= *end)?;
            Some(ReplicaView { id: follower.id, log_end, caught_up_at: follower.caught_up_at })
        })
    }

    /// Returns the maximal ISR (rule L4): the committed members, and the followers that a pending change
    /// adds. A member whose removal is pending still belongs to it. A broker may be returned twice.
    fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        let proposed = self.pending.iter().flat_map(|pending| &pending.isr);
        let early = mutated(Mutation::L4ShrinkEarly) && self.pending.is_some();
        let committed = self.committed.isr.iter().filter(move |_| !early);
        committed.chain(proposed).map(|entry| entry.id)
    }

    /// Advances the high watermark to the offset that the whole maximal ISR has reached (rule L3), and
    /// returns it. The high watermark never decreases within an epoch.
    pub fn advance(&mut self, now: Moment) -> Offset {
        self.high_watermark = self.next_high_watermark(now);
        if self.uncommitted.is_none_or(|(end, _)| end <= self.high_watermark) {
            self.uncommitted = (self.high_watermark < self.log_end).then_some((self.log_end, now));
        }
        self.high_watermark
    }

    /// Returns the members of the ISR that lack records which were appended at least `time` ago. Writes with
    /// `acks=all` are waiting for these followers.
    pub fn waits_for(&self, time: Duration, now: Moment) -> Vec<BrokerId> {
        let old = self.uncommitted.filter(|(_, since)| now - *since >= time);
        let lacks = |follower: &&Follower| {
            follower.in_isr && old.is_some_and(|(end, _)| follower.log_end < Some(end))
        };
        self.followers.iter().filter(lacks).map(|follower| follower.id).collect()
    }

    fn next_high_watermark(&self, now: Moment) -> Offset {
        if !mutated(Mutation::L3NoMinIsr)
            && (self.isr_size < self.min_isr() || self.has_eligible_outside_isr())
        {
            return self.high_watermark;
        }

        let mut lowest = self.log_end;
        for id in self.maximal_isr().filter(|id| *id != self.me.id) {
            let known = self.follower(id).and_then(|follower| follower.log_end);
            match known {
                Some(log_end) => lowest = lowest.min(log_end),
                None if mutated(Mutation::L3LocalIsr) => {}
                None => return self.high_watermark,
            }
        }

        // A follower that is about to join the ISR also holds the high watermark back. Otherwise it might
        // never reach the high watermark (KAFKA-15021, and `shouldWaitForReplicaToJoinIsr` in Kafka).
        for follower in self.followers.iter().filter(|follower| !follower.in_isr) {
            if let Some(log_end) = follower.log_end
                && (follower.may_join || mutated(Mutation::L3IneligibleHolds))
                && follower.is_caught_up(now, self.rules.lag_max)
                && !self.waits_for_link(follower)
            {
                lowest = lowest.min(log_end);
            }
        }

        self.high_watermark.max(lowest)
    }

    /// Returns whether the ELR has a replica that is outside the maximal ISR. Such a replica may be elected,
    /// so records that it lacks must not be committed (rule U3).
    ///
    /// This matters when `min.insync.replicas` is lowered so far that the ISR is large enough. The high
    /// watermark then waits until [`Leader::propose`] has cleared the ELR (rule U2).
    fn has_eligible_outside_isr(&self) -> bool {
        let outside = |id: &BrokerId| self.maximal_isr().all(|member| member != *id);
        !mutated(Mutation::U2NoClear) && self.eligible.iter().any(outside)
    }
}

/// The simulation reads this state to check the rules.
#[cfg(any(test, feature = "testing"))]
impl Leader {
    /// Returns the maximal ISR, with which the simulation checks rule U3.
    pub fn maximal(&self) -> std::collections::BTreeSet<BrokerId> {
        self.maximal_isr().collect()
    }

    /// Returns the log end offset of a follower as far as the leader knows it. The simulation checks rule L3
    /// with it.
    pub fn position_of(&self, id: BrokerId) -> Option<Offset> {
        self.follower(id)?.log_end
    }
}

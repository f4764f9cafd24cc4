//! The leader of a partition: high watermark and changes of the ISR (rules L1 to L7). Pure.
//!
//! The caller passes appends, fetches, images and the outcomes of changes, and reads the high watermark and the next change of the
//! ISR. It passes only fetches of this leader epoch whose log does not diverge (rules L3, L10). Times are readings of the caller's
//! clock ([`Clock::elapsed`](ketcd_base::types::Clock::elapsed)). There is one value per led partition and leader epoch.

mod backlog;
mod isr;
mod links;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};

use self::backlog::Backlog;
pub use self::links::{HandOver, LeaderHistory};
use super::links::LinkTable;
use super::replica_selector::ReplicaView;
use super::{election, members};

/// The configuration of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// `min.insync.replicas` as configured.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    /// Consumers may read from followers (`replica.selector.class`): a new high watermark wakes the followers' fetches.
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

/// The leader of one partition in one leader epoch.
#[derive(Debug, Clone)]
pub struct Leader {
    /// This broker, with the broker epoch that leads.
    pub me: ReplicaEntry,
    pub epoch: LeaderEpoch,
    pub rules: Rules,
    /// The start offset of this epoch (rule C2).
    pub epoch_start: Offset,
    log_end: Offset,
    high_watermark: Offset,
    /// DeleteRecords has deleted the records before this offset in this epoch. A follower that still has them may not join the ISR, because
    /// the request has not waited for it.
    deleted_before: Offset,
    /// An offset above the high watermark, and since when the log has reached it.
    uncommitted: Option<(Offset, Duration)>,
    /// The newest observed state of the record, on which decisions are based.
    pub committed: Arc<PartitionImage>,
    /// See [`Leader::isr_size`].
    isr_size: usize,
    /// Brokers in the ELR that have not lost data.
    eligible: Vec<BrokerId>,
    pending: Option<Pending>,
    /// The partition epoch that the last change compares, until its outcome arrives. Outlives `pending`: an image may show the change
    /// before its outcome arrives, and that outcome must not be taken for the outcome of the next change.
    in_flight: Option<PartitionEpoch>,
    /// All replicas except the leader, by id. A map would need ten times the memory for two entries.
    followers: Vec<Follower>,
    /// `None` while the early reactions to broken links are off.
    links: Option<Arc<LinkTable>>,
    hand_over: Option<HandOver>,
    /// See [`LeaderHistory::has_unreplicated_writes`].
    has_unreplicated_writes: bool,
    /// The last leader handed over because of broken links.
    began_with_hand_over: bool,
    /// That leader, until it fetches or has left the ISR.
    cut_off_predecessor: Option<BrokerId>,
}

/// A change of the ISR that is not complete (rule L4): one at a time.
#[derive(Debug, Clone)]
struct Pending {
    /// The partition epoch that its transaction compares.
    read: PartitionEpoch,
    isr: Vec<ReplicaEntry>,
    /// The outcome is unknown: nothing else is proposed until the record has changed (rule E9).
    outcome_unknown: bool,
}

/// A change of the ISR whose leadership ended before its outcome was known.
#[derive(Debug, Clone)]
pub struct UnsettledChange {
    epoch: LeaderEpoch,
    pending: Pending,
}

#[derive(Debug, Clone, Default)]
struct Follower {
    id: BrokerId,
    /// Its broker epoch in the newest image; `None` while it is not registered.
    registered: Option<BrokerEpoch>,
    /// `mod_revision` of that registration.
    registration: i64,
    /// It is registered and not shutting down: it may join the ISR.
    may_join: bool,
    /// Its log end at its last fetch in this leader epoch and with this broker epoch; `None`: unknown (rule L1).
    log_end: Option<Offset>,
    /// Its log start at its last fetch.
    log_start: Offset,
    /// The last time when it had all records of the leader. For a member of the ISR this begins with the start of the epoch or the
    /// time when it joined; `None`: never in this leader epoch and broker epoch.
    caught_up_at: Option<Duration>,
    /// The time of its last fetch, and the leader's log end at that time.
    last_fetch: Option<(Duration, Offset)>,
    /// It was far behind when it last received records. Later fetches from the same position show the link, not the follower.
    was_far_behind: bool,
    backlog: Backlog,
    /// It is in the committed ISR.
    in_isr: bool,
    /// The leader's log end when it joined the ISR in this epoch. It joins at the high watermark, which may be far below.
    joined_at: Option<Offset>,
}

impl Follower {
    fn is_caught_up(&self, now: Duration, lag_max: Duration) -> bool {
        self.caught_up_at.is_some_and(|at| now.saturating_sub(at) <= lag_max)
    }
}

impl Leader {
    /// Begins an epoch (rule L1): no follower's position is known, and the high watermark is this replica's own.
    pub fn new(
        me: ReplicaEntry,
        committed: &Arc<PartitionImage>,
        image: &ClusterImage,
        rules: Rules,
        log_end: Offset,
        high_watermark: Offset,
        now: Duration,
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
            began_with_hand_over: election::cut_off_predecessor(committed).is_some(),
            cut_off_predecessor: election::cut_off_predecessor(committed),
        };

        leader.update_followers(image, now);
        if mutated(Mutation::L1NoReset) {
            leader.followers.iter_mut().for_each(|follower| follower.log_end = Some(log_end));
        }
        leader
    }

    /// A change of the ISR that may still take effect. It outlives this value if the broker leads again in the same epoch.
    pub fn unsettled(&self) -> Option<UnsettledChange> {
        let pending = self.pending.clone()?;
        Some(UnsettledChange { epoch: self.epoch, pending: Pending { outcome_unknown: true, ..pending } })
    }

    /// Continues an epoch that was interrupted while `unsettled` was on its way (rules L4, E9).
    pub fn resume(&mut self, unsettled: UnsettledChange) {
        let UnsettledChange { epoch, pending } = unsettled;
        if epoch == self.epoch && self.committed.partition_epoch <= pending.read {
            self.pending = Some(pending);
        }
    }

    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Whether the ISR is large enough for acks=all (rule L7).
    pub fn has_min_isr(&self) -> bool {
        self.isr_size >= self.min_isr() || mutated(Mutation::L7NoMinIsr)
    }

    /// `min.insync.replicas`, limited to the number of replicas that are not being added.
    pub fn min_isr(&self) -> usize {
        members::min_isr_of(self.rules.min_insync_replicas, &self.committed)
    }

    /// The number of entries in the committed ISR that have not lost data. The leader's own entry always counts: its log is the
    /// authoritative one, also if it is the last known leader or the only replica (rule U1).
    pub const fn isr_size(&self) -> usize {
        self.isr_size
    }

    /// Whether this broker is the only member of the ISR although there are other replicas.
    pub fn is_alone(&self) -> bool {
        self.committed.replicas.len() > 1 && self.in_sync_followers().next().is_none()
    }

    /// The other members of the maximal ISR.
    pub fn in_sync_followers(&self) -> impl Iterator<Item = BrokerId> {
        self.maximal_isr().filter(|id| *id != self.me.id)
    }

    /// Applies a newer image: the record, the registrations, and which brokers may have lost data. Older states of the record are
    /// ignored (rule E14). Returns whether a live follower has to fetch again before its position counts.
    pub fn observe(
        &mut self,
        state: &Arc<PartitionImage>,
        image: &ClusterImage,
        rules: Rules,
        now: Duration,
    ) -> bool {
        self.rules = rules;
        if state.leader_epoch == self.epoch && state.partition_epoch >= self.committed.partition_epoch {
            self.committed = Arc::clone(state);
            // The record has changed, so a change that compares the old partition epoch can no longer succeed.
            if self.pending.as_ref().is_some_and(|pending| state.partition_epoch > pending.read) {
                self.pending = None;
            }
        }
        self.update_followers(image, now)
    }

    /// As [`Leader::observe`], for the followers alone.
    fn update_followers(&mut self, image: &ClusterImage, now: Duration) -> bool {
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
                // A former member must fetch again before it can join (rule L5): else a follower that hangs would leave and join
                // repeatedly.
                follower.log_end = None;
                follower.last_fetch = None;
                follower.caught_up_at = None;
                awaits_fetch |= image.brokers.contains_key(id);
            }
            follower.in_isr = in_isr;

            let live = image.brokers.get(id);
            let registered = live.map(|live| live.epoch);
            if follower.registered != registered {
                // The broker has registered again: the position of the old registration is not valid any more (rule L3).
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

    /// The leader's log now ends at `log_end`.
    pub fn appended(&mut self, log_end: Offset) {
        self.log_end = self.log_end.max(log_end);
    }

    /// A follower fetches from `log_end` in this leader epoch, so it has all records below it (rule L3). `Ok(false)`: the fetch is
    /// not counted, because the image does not show that broker epoch yet.
    pub fn fetched(
        &mut self,
        from: ReplicaEntry,
        log_end: Offset,
        now: Duration,
    ) -> Result<bool, FollowerFetchError> {
        let leader_end = self.log_end;
        // The fetch of a follower that has all records waits for up to half of this time.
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

    /// Whether a follower is in the committed ISR.
    pub fn has_in_isr(&self, id: BrokerId) -> bool {
        self.follower(id).is_some_and(|follower| follower.in_isr)
    }

    /// Stores the log start of a follower that has just fetched. Returns whether it has changed.
    pub fn begins_at(&mut self, id: BrokerId, log_start: Offset) -> bool {
        let follower = self.follower_mut(id);
        follower.is_some_and(|follower| std::mem::replace(&mut follower.log_start, log_start) != log_start)
    }

    /// Notes that a client has deleted the records before `before`.
    pub fn deleted(&mut self, before: Offset) {
        self.deleted_before = self.deleted_before.max(before);
    }

    /// The lowest log start of the registered replicas that could be elected. These are the members of the maximal ISR and of the ELR, or
    /// all replicas if the topic allows `unclean` elections. `own` is the leader's log start.
    pub fn low_watermark(&self, own: Offset, unclean: bool) -> Offset {
        let could_lead = |id: BrokerId| {
            unclean || self.eligible.contains(&id) || self.maximal_isr().any(|member| member == id)
        };
        let awaited =
            self.followers.iter().filter(|follower| follower.registered.is_some() && could_lead(follower.id));
        awaited.map(|follower| follower.log_start).fold(own, Offset::min)
    }

    /// The followers in the ISR that have the records from `offset` on and are not shutting down
    /// (`ReplicaManager.findPreferredReadReplica`).
    pub fn holders_of(&self, offset: Offset) -> impl Iterator<Item = ReplicaView> {
        let followers = self.followers.iter().filter(|follower| follower.in_isr && follower.may_join);
        followers.filter_map(move |follower| {
            let log_end = follower.log_end.filter(|end| follower.log_start <= offset && offset <= *end)?;
            Some(ReplicaView { id: follower.id, log_end, caught_up_at: follower.caught_up_at })
        })
    }

    /// The maximal ISR (rule L4): the committed members and those that a pending change adds. A member whose removal is pending
    /// belongs to it.
    fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        let proposed = self.pending.iter().flat_map(|pending| &pending.isr);
        let early = mutated(Mutation::L4ShrinkEarly) && self.pending.is_some();
        let committed = self.committed.isr.iter().filter(move |_| !early);
        committed.chain(proposed).map(|entry| entry.id)
    }

    /// Advances the high watermark to what the maximal ISR has replicated (rule L3), and returns it. It never goes back within an epoch.
    pub fn advance(&mut self, now: Duration) -> Offset {
        self.high_watermark = self.next_high_watermark(now);
        if self.uncommitted.is_none_or(|(end, _)| end <= self.high_watermark) {
            self.uncommitted = (self.high_watermark < self.log_end).then_some((self.log_end, now));
        }
        self.high_watermark
    }

    /// The members of the ISR that lack records which were appended at least `time` ago. Writes with acks=all wait for them.
    pub fn waits_for(&self, time: Duration, now: Duration) -> Vec<BrokerId> {
        let old = self.uncommitted.filter(|(_, since)| now.saturating_sub(*since) >= time);
        let lacks = |follower: &&Follower| {
            follower.in_isr && old.is_some_and(|(end, _)| follower.log_end < Some(end))
        };
        self.followers.iter().filter(lacks).map(|follower| follower.id).collect()
    }

    fn next_high_watermark(&self, now: Duration) -> Offset {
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

        // A follower that is about to join holds the high watermark back too, else it might never reach it (KAFKA-15021;
        // `shouldWaitForReplicaToJoinIsr`).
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

    /// Whether a replica outside of the maximal ISR is in the ELR. It may be elected, so records that it lacks must not be committed
    /// (rule U3). This happens when `min.insync.replicas` is lowered and the ISR becomes large enough; [`Leader::propose`] clears the
    /// ELR first (rule U2).
    fn has_eligible_outside_isr(&self) -> bool {
        let outside = |id: &BrokerId| self.maximal_isr().all(|member| member != *id);
        !mutated(Mutation::U2NoClear) && self.eligible.iter().any(outside)
    }
}

/// What the simulation reads to check the rules.
#[cfg(any(test, feature = "testing"))]
impl Leader {
    /// The maximal ISR, which rule U3 is about.
    pub fn maximal(&self) -> std::collections::BTreeSet<BrokerId> {
        self.maximal_isr().collect()
    }

    /// The log end offset of a follower as far as the leader knows it, which rule L3 is about.
    pub fn position_of(&self, id: BrokerId) -> Option<Offset> {
        self.follower(id)?.log_end
    }
}

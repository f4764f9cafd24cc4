//! Computes leader elections and transfers of the leadership (rules E1, E10, U1 to U5). This module does no
//! I/O.
//!
//! Unlike in Kafka, the controller does not elect a new leader when a broker fails. Each replica that may
//! lead sends a *ballot*: an etcd transaction that names this replica as the leader in the *partition
//! record*, which is the partition's state in etcd. A ballot is computed from one metadata image, and
//! compares every key on which it relies. The first valid ballot that etcd commits wins.
//!
//! # Example
//!
//! A partition has the replicas `[1, 2, 3]`, which are all in sync, and `min.insync.replicas` is 2. Broker 1
//! leads in epoch 4, and then its registration ends.
//!
//! 1. Brokers 2 and 3 each compute a [`Ballot`]. Broker 2 has rank 0 and broker 3 has rank 1, so broker 2
//!    tries first.
//! 2. The ballot of broker 2 writes leader 2, epoch 5 and the ISR `[2, 3]`. etcd commits it only if the
//!    partition record is unchanged, the registration of broker 1 has ended, broker 2 is still registered,
//!    and neither broker 2 nor broker 3 may have lost data.
//! 3. If broker 3 sends its ballot too, etcd rejects it, because the partition record has changed.

pub mod last_copy;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::keys::CutOffLeader;
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::members;
pub use super::members::is_leaderless;
use super::restored::ComparedLogs;

/// How long an election after a power failure waits for offline replicas that are outside the ISR and the ELR
/// (rule U1). The candidate lacks at most the records that it had not synced, so the partition should not
/// stay offline for a broker that never returns.
pub const WAIT_AFTER_POWER_FAILURE: Duration = Duration::from_secs(5 * 60);

/// Why a candidate may become the leader (rule U1). The variants are ordered from the best reason to the
/// worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ElectionReason {
    /// The candidate is in the ISR.
    InSync,
    /// The candidate is in the ELR, the set of eligible leader replicas (KIP-966).
    Eligible,
    /// The candidate was the last leader, and every member of the ISR and the ELR may have lost data.
    LastKnownLeader,
    /// No better candidate is available, and the topic allows unclean elections. Records may be lost.
    Unclean,
}

/// The settings of a topic that affect its elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionRules {
    /// The configured `min.insync.replicas`, before it is limited to the number of replicas.
    pub min_insync_replicas: usize,
    /// Whether an unclean election is allowed, either by `unclean.leader.election.enable` or by an operator's
    /// ElectLeaders request of type `UNCLEAN`.
    pub unclean: bool,
}

/// A broker's attempt to become leader of one partition.
#[derive(Debug, Clone, PartialEq)]
pub struct Ballot {
    /// The change of the partition record that makes the broker the leader.
    pub change: PartitionChange,
    /// Why the broker may lead.
    pub reason: ElectionReason,
    /// The number of candidates that have a higher priority, and therefore try first.
    pub rank: usize,
    /// How long the election waits for replicas whose brokers are offline before it compares the logs. `None`
    /// means that it waits without a limit.
    pub offline_wait: Option<Duration>,
}

impl Ballot {
    /// Returns whether the winner of this ballot may lack acknowledged records. Such a ballot must pass
    /// through [`Ballot::for_most_complete_log`] before it is sent.
    pub fn may_lose_records(&self) -> bool {
        self.reason >= ElectionReason::LastKnownLeader
    }

    /// Returns the offline brokers for which the election still waits, after it has already waited for
    /// `waited`.
    ///
    /// A broker that is shutting down counts as offline, because its log may be the most complete and it
    /// cannot be elected. If the wait has no limit, a running broker also counts as offline when all its log
    /// directories are full or have failed.
    pub fn awaited_brokers(&self, image: &ClusterImage, waited: Duration) -> Vec<BrokerId> {
        let ignores_offline = mutated(Mutation::U1OfflineNotAwaited) || mutated(Mutation::U1UnknownIgnored);
        if ignores_offline || self.offline_wait.is_some_and(|limit| waited >= limit) {
            return Vec::new();
        }

        let is_offline = |id: &BrokerId| {
            let live = image.brokers.get(id);
            live.is_none_or(|live| live.stopping || (self.offline_wait.is_none() && !live.takes_records()))
        };
        self.change.value.value.replicas.iter().copied().filter(is_offline).collect()
    }

    /// Returns the replicas whose logs the election compares, which are the replicas on registered brokers.
    pub fn compared_replicas(&self, image: &ClusterImage) -> impl Iterator<Item = BrokerId> {
        self.change.value.value.replicas.iter().copied().filter(|id| image.brokers.contains_key(id))
    }

    /// Changes the ballot so that it elects the broker with the most complete of `logs` (rule U1). The
    /// original candidate stays if no other log is more complete than its own.
    pub fn for_most_complete_log(mut self, image: &ClusterImage, logs: &ComparedLogs) -> Self {
        let record = &mut self.change.value.value;
        let candidate = record.leader.map(|leader| leader.id);
        let replicas = record.replicas.iter().filter_map(|id| image.brokers.get(id).zip(logs.get(id)));
        let able = replicas.filter(|(live, log)| log.may_lead && !live.stopping);
        let best = able.min_by_key(|(live, log)| {
            (Reverse((log.extent, log.start)), Some(live.id) != candidate, !live.accepts_leadership())
        });

        if let Some((live, _)) = best
            && Some(live.id) != candidate
            && !mutated(Mutation::U1ShorterLog)
        {
            let leader = ReplicaEntry { id: live.id, epoch: live.epoch };
            let cause = if self.reason == ElectionReason::Unclean {
                describe(self.reason)
            } else {
                "all replicas may have lost data"
            };
            record.leader = Some(leader);
            record.isr = vec![leader];
            record.why = format!("broker {} elected: {cause}; its log is the most complete", leader.id);
            self.change.preconditions.push(Precondition::BrokerEpochCurrent(leader));
        }
        self
    }
}

/// Returns the leader that clients and other brokers should use, or `None` if the partition has no leader or
/// the leader's broker is not registered.
pub fn leader_now(image: &ClusterImage, state: &PartitionImage) -> Option<BrokerId> {
    if is_leaderless(image, state) {
        return None;
    }
    let leader = state.leader?;
    image.brokers.contains_key(&leader.id).then_some(leader.id)
}

/// Returns whether the partition record in etcd could be parsed. Every record that was written names a
/// leader, a last known leader, or a member of the ISR or the ELR, so a state without any of them stands for
/// an unreadable record.
const fn is_readable(state: &PartitionImage) -> bool {
    state.leader.is_some()
        || state.last_known_leader.is_some()
        || !state.isr.is_empty()
        || !state.elr.is_empty()
}

/// Returns the ballot of the broker `me` for a partition, if the partition has no leader and this broker may
/// lead it (rules E10, B3). The caller must have recovered the log.
///
/// Returns `None` if the partition record cannot be read, or if it comes from a backup of etcd
/// ([`crate::restored`] elects the leader then).
pub fn ballot(at: PartitionRef<'_>, me: ReplicaEntry, rules: ElectionRules) -> Option<Ballot> {
    let image = at.image;
    let (entry, state) = at.found()?;
    let waits_for_logs = members::waits_for_logs(image, entry, state);
    if !is_leaderless(image, state) || !is_readable(state) || waits_for_logs || !can_lead(image, me, state) {
        return None;
    }

    let (reason, rank) = candidacy(image, state, me, rules.unclean)?;
    let unclean = reason >= ElectionReason::LastKnownLeader;
    let isr = isr_after_election(image, state, me, reason);
    let min_isr = members::min_isr_of(rules.min_insync_replicas, state);
    let elr = if unclean { Vec::new() } else { members::next_elr(image, state, &isr, min_isr) };

    let mut preconditions = vec![Precondition::BrokerEpochCurrent(me)];
    preconditions.extend(state.leader.map(Precondition::BrokerEpochEnded));
    if reason == ElectionReason::LastKnownLeader {
        // The transaction confirms that every member may have lost data (rule U1). Only a test's mutation
        // lets other members get here.
        preconditions.extend(members::lost(image, state.isr.iter().chain(&state.elr)));
    } else if !unclean {
        preconditions.extend(members::intact(isr.iter().chain(&elr)));
    }

    let why = format!("broker {} elected: {}", me.id, describe(reason));
    let change = at.change(preconditions, |value| {
        value.leader = Some(me);
        value.leader_epoch = state.leader_epoch.next();
        value.isr = isr;
        value.elr = elr;
        value.last_known_leader = None;
        // A clean election does not end the recovery after an unclean one (rule L13).
        value.recovering |= unclean;
        if unclean {
            value.unclean_epoch = Some(value.leader_epoch);
        } else if state.leader.is_some_and(|last| last.id == me.id) {
            value.reelected_epoch = Some(value.leader_epoch);
        }
        value.why = why;
    })?;
    Some(Ballot { change, reason, rank, offline_wait: offline_wait(state, reason, rules) })
}

/// Returns how long an election waits for offline replicas, or `None` if it waits without a limit
/// ([`Ballot::offline_wait`]).
fn offline_wait(state: &PartitionImage, reason: ElectionReason, rules: ElectionRules) -> Option<Duration> {
    if reason != ElectionReason::LastKnownLeader || rules.unclean {
        return Some(Duration::ZERO);
    }

    // After a power failure, the ISR and the ELR still have their entries. A replica that has lost its files
    // removes the entries instead (see `last_copy`).
    let has_entries = !state.isr.is_empty() || !state.elr.is_empty();
    has_entries.then_some(WAIT_AFTER_POWER_FAILURE)
}

/// Returns the ISR with which `me` begins to lead.
///
/// A member whose broker is not registered leaves the ISR, just as Kafka's controller removes a fenced
/// broker. The caller moves that member to the ELR if the remaining ISR is too small.
fn isr_after_election(
    image: &ClusterImage,
    state: &PartitionImage,
    me: ReplicaEntry,
    reason: ElectionReason,
) -> Vec<ReplicaEntry> {
    let remaining = state.isr.iter().filter(|entry| {
        state.replicas.contains(&entry.id) && image.replica_data(**entry) == ReplicaData::Intact
    });

    match reason {
        ElectionReason::InSync => remaining.copied().collect(),
        ElectionReason::Eligible => {
            remaining.chain(state.elr.iter().filter(|entry| entry.id == me.id)).copied().collect()
        }
        ElectionReason::LastKnownLeader | ElectionReason::Unclean => vec![me],
    }
}

const fn describe(reason: ElectionReason) -> &'static str {
    match reason {
        ElectionReason::InSync => "in sync, the leader is gone",
        ElectionReason::Eligible => "eligible, the leader is gone",
        ElectionReason::LastKnownLeader => "the last known leader, all others lost data",
        ElectionReason::Unclean => "UNCLEAN, records may be lost",
    }
}

/// Returns whether `me` is a replica, is registered with this broker epoch, and is not shutting down
/// (rule B3).
fn can_lead(image: &ClusterImage, me: ReplicaEntry, state: &PartitionImage) -> bool {
    let live = image.brokers.get(&me.id);
    let live = live.filter(|live| live.epoch == me.epoch || mutated(Mutation::B3TooEarly));
    live.is_some_and(|live| !live.stopping) && state.replicas.contains(&me.id)
}

/// Returns whether the broker is registered and accepts leadership: it is neither draining nor shutting down,
/// and has a writable log directory.
pub(super) fn accepts_leadership(image: &ClusterImage, id: BrokerId) -> bool {
    image.brokers.get(&id).is_some_and(|live| live.accepts_leadership())
}

/// Returns why this broker may become the leader, and how many candidates come before it (rule U1). Returns
/// `None` if it is no candidate.
///
/// A draining broker becomes the leader only if no other member can. Without that exception, the partition
/// would be offline until the operator ends the drain.
fn candidacy(
    image: &ClusterImage,
    state: &PartitionImage,
    me: ReplicaEntry,
    unclean: bool,
) -> Option<(ElectionReason, usize)> {
    let is_available = |entry: &ReplicaEntry| image.replica_data(*entry) == ReplicaData::Intact;
    let ready = |entry: &ReplicaEntry| is_available(entry) && accepts_leadership(image, entry.id);
    let is_mine = |entry: &ReplicaEntry| entry.id == me.id && is_available(entry);
    let members = || state.isr.iter().chain(&state.elr);
    let leads_instead =
        |entry: &ReplicaEntry| entry.id != me.id && ready(entry) && !image.recovers_logs(entry.id);
    if !accepts_leadership(image, me.id) && members().any(leads_instead) {
        return None;
    }

    let more_preferred = || state.replicas.iter().copied().take_while(|id| *id != me.id);
    let rank_in = |entries: &[ReplicaEntry]| {
        more_preferred().filter(|id| entries.iter().any(|entry| entry.id == *id && ready(entry))).count()
    };
    if state.isr.iter().any(is_mine) {
        return Some((ElectionReason::InSync, rank_in(&state.isr)));
    }
    if state.elr.iter().any(is_mine) {
        let in_sync = state.isr.iter().filter(|entry| ready(entry)).count();
        return Some((ElectionReason::Eligible, in_sync + rank_in(&state.elr)));
    }

    let all_may_have_lost_data = members().all(|entry| match image.replica_data(*entry) {
        ReplicaData::MaybeLost => true,
        ReplicaData::BrokerOffline => mutated(Mutation::U1UnknownIgnored),
        ReplicaData::Intact => mutated(Mutation::U1LastKnownFirst),
    });
    let last_known = state.last_known_leader.or(state.leader.map(|leader| leader.id));
    if all_may_have_lost_data && last_known == Some(me.id) {
        return Some((ElectionReason::LastKnownLeader, 0));
    }

    // A member that is draining or shutting down still has all committed records, so there is no unclean
    // election while it is registered.
    if !(unclean || mutated(Mutation::U1Unclean)) || members().any(is_available) {
        return None;
    }

    // The last known leader tries first, because it has the most records.
    let tries_first = |id: &BrokerId| {
        last_known == Some(*id) || (last_known != Some(me.id) && more_preferred().any(|other| other == *id))
    };
    let others = state.replicas.iter().filter(|id| **id != me.id && accepts_leadership(image, **id));
    Some((ElectionReason::Unclean, others.filter(|id| tries_first(id)).count()))
}

/// Returns a replica that can take over the leadership from `from` now, which is the first replica in the
/// assignment for which [`may_take_over`] holds. A broker that is still recovering logs is chosen last.
pub fn successor(image: &ClusterImage, state: &PartitionImage, from: BrokerId) -> Option<BrokerId> {
    successor_among(image, state, |id| id != from)
}

/// Returns the [`successor`] among the replicas for which `is_wanted` holds.
pub fn successor_among(
    image: &ClusterImage,
    state: &PartitionImage,
    is_wanted: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let candidates =
        state.replicas.iter().copied().filter(|id| is_wanted(*id) && may_take_over(image, state, *id));
    candidates.min_by_key(|id| image.recovers_logs(*id))
}

/// Returns whether the broker `id` may take over the leadership. It must accept leadership, and be a member
/// of the ISR that has lost no data (rule U4).
pub fn may_take_over(image: &ClusterImage, state: &PartitionImage, id: BrokerId) -> bool {
    accepts_leadership(image, id) && (is_in_sync(image, state, id) || mutated(Mutation::U4OutsideIsr))
}

/// Returns whether the broker `id` is a member of the ISR that has lost no data.
fn is_in_sync(image: &ClusterImage, state: &PartitionImage, id: BrokerId) -> bool {
    let mut mine = state.isr.iter().filter(|entry| entry.id == id && state.replicas.contains(&id));
    mine.any(|entry| image.replica_data(*entry) == ReplicaData::Intact)
}

/// A request to move the leadership of a partition to another replica.
#[derive(Debug, Clone, Copy)]
pub struct LeaderTransfer<'a> {
    /// The new leader. It must be able to take over ([`may_take_over`]).
    pub to: BrokerId,
    /// The condition which proves that the sender may transfer the leadership: the leader's registration, or
    /// the controller's candidate key.
    pub sender: Precondition,
    /// The old leader, if it is shutting down and therefore leaves the ISR (rule U5).
    pub leaving: Option<BrokerId>,
    /// The configured `min.insync.replicas`, before it is limited to the number of replicas.
    pub min_insync_replicas: usize,
    /// The reason for the transfer, which is stored in the partition record.
    pub why: &'a str,
}

/// Computes the change that transfers a leadership. Returns `None` if [`LeaderTransfer::to`] already leads,
/// or cannot take over according to the image in `at`.
///
/// Only a leader that is shutting down hands over to a broker that is still recovering logs. Any other leader
/// can keep serving until that recovery has ended.
pub fn hand_over(at: PartitionRef<'_>, hand_over: LeaderTransfer<'_>) -> Option<PartitionChange> {
    let (_, state) = at.found()?;
    let to = hand_over.to;
    let leads_already = state.leader.is_some_and(|leader| leader.id == to && at.image.is_registered(leader));
    let can_wait = at.image.recovers_logs(to) && hand_over.leaving.is_none();
    if leads_already || can_wait || !may_take_over(at.image, state, to) {
        return None;
    }
    transfer(at, hand_over)
}

/// Computes the change by which a leader with damaged records hands over to a broker that is draining.
/// Consumers would otherwise stop at those records until the operator ends the drain (rule U4).
pub fn hand_over_to_draining(at: PartitionRef<'_>, hand_over: LeaderTransfer<'_>) -> Option<PartitionChange> {
    let (_, state) = at.found()?;
    let to = hand_over.to;
    let live = at.image.brokers.get(&to)?;
    let can_lead = !live.stopping && live.takes_records() && !at.image.recovers_logs(to);
    if !live.draining || !can_lead || !is_in_sync(at.image, state, to) {
        return None;
    }
    transfer(at, hand_over)
}

/// Computes the change by which the leader `me`, which reaches too few replicas, hands over to the member
/// `to` of the ISR or the ELR (rule L15). The leader may be unable to reach `to` itself.
pub fn hand_over_when_cut_off(
    at: PartitionRef<'_>,
    me: ReplicaEntry,
    to: BrokerId,
    min_insync_replicas: usize,
) -> Option<PartitionChange> {
    let (_, state) = at.found()?;
    let mut members = state.isr.iter().chain(&state.elr);
    let is_intact =
        members.any(|entry| entry.id == to && at.image.replica_data(*entry) == ReplicaData::Intact);
    if state.leader != Some(me)
        || !is_intact
        || !state.replicas.contains(&to)
        || !accepts_leadership(at.image, to)
    {
        return None;
    }

    // A successor of release 0.7.0 recognises this hand-over by these words.
    let why = format!("broker {} reaches too few replicas", me.id);
    let leaving = mutated(Mutation::L15LeavesIsr).then_some(me.id);
    let sender = Precondition::BrokerEpochCurrent(me);
    let mut change = transfer(at, LeaderTransfer { to, sender, leaving, min_insync_replicas, why: &why })?;
    let record = &mut change.value.value;
    record.cut_off = Some(CutOffLeader { id: me.id, next_epoch: record.leader_epoch });
    Some(change)
}

/// Computes the change that transfers the leadership to a replica that has all committed records. If that
/// replica is in the ELR, it moves to the ISR, as it does in an election.
fn transfer(at: PartitionRef<'_>, transfer: LeaderTransfer<'_>) -> Option<PartitionChange> {
    let LeaderTransfer { to, sender, leaving, min_insync_replicas, why } = transfer;
    let image = at.image;
    let (_, state) = at.found()?;
    let (leader, unchanged) = members::registered(image.brokers.get(&to)?);
    let min_isr = members::min_isr_of(min_insync_replicas, state);
    // The new leader may be dead although its lease has not expired yet. So the old leader leaves the ISR
    // only if it stays in the ELR, or if a third replica is in the ISR. Otherwise the new leader removes it.
    let leaves_second_candidate = min_isr > 1 || state.isr.len() > 2;
    let leaving = if leaves_second_candidate { leaving } else { None };

    let remains = |entry: &&ReplicaEntry| {
        Some(entry.id) != leaving
            && state.replicas.contains(&entry.id)
            && image.replica_data(**entry) != ReplicaData::MaybeLost
    };
    let joining = state.elr.iter().filter(|entry| entry.id == to);
    let isr: Vec<ReplicaEntry> = state.isr.iter().chain(joining).filter(remains).copied().collect();
    let elr = members::next_elr(image, state, &isr, min_isr);

    let mut preconditions = vec![unchanged];
    preconditions.extend(members::sender(sender));
    preconditions.extend(members::intact(isr.iter().chain(&elr)));

    at.change(preconditions, |value| {
        value.leader = Some(leader);
        value.leader_epoch = state.leader_epoch.next();
        value.isr = isr;
        value.elr = elr;
        value.why = why.to_owned();
    })
}

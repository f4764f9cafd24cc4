//! Leader election: ballots and leadership transfers as changes of the partition's record (rules E1, E10, U1 to U5). Pure.
//!
//! A ballot is computed from one image, and its transaction compares every key that it relies on: the first valid ballot that etcd
//! commits wins.

pub mod last_copy;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::members;
pub use super::members::is_leaderless;
use super::restored::ComparedLogs;

/// The end of the reason for a hand-over under rule L15. The successor reads it, so it must stay the same in later versions.
const CUT_OFF: &str = " reaches too few replicas";

/// After a power failure, an election waits this long for offline replicas outside of the ISR and the ELR (rule U1). The candidate lacks at
/// most the records that it had not synced, so the partition should not stay offline for a broker that never returns.
pub const WAIT_AFTER_POWER_FAILURE: Duration = Duration::from_secs(5 * 60);

/// Why a candidate may become leader (rule U1), best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ElectionReason {
    /// It is in the ISR.
    InSync,
    /// It is in the ELR (KIP-966).
    Eligible,
    /// It was the last leader, and every other member of ISR and ELR may have lost data.
    LastKnownLeader,
    /// No better candidate is available, and the topic allows unclean elections: records may be lost.
    Unclean,
}

/// The topic's configuration for elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionRules {
    /// `min.insync.replicas` as configured.
    pub min_insync_replicas: usize,
    /// `unclean.leader.election.enable`, or an operator's ElectLeaders of type UNCLEAN.
    pub unclean: bool,
}

/// A broker's attempt to become leader of one partition.
#[derive(Debug, Clone, PartialEq)]
pub struct Ballot {
    /// The change of the record that makes the broker the leader.
    pub change: PartitionChange,
    /// Why the broker may lead.
    pub reason: ElectionReason,
    /// The number of candidates with a higher priority: they try first.
    pub rank: usize,
    /// How long the comparison of the logs waits for replicas whose brokers are offline; `None` means without a limit.
    pub offline_wait: Option<Duration>,
}

impl Ballot {
    /// Whether its winner may lack acknowledged records. Such a ballot is sent only [for the most complete log](Ballot::for_most_complete_log).
    pub fn may_lose_records(&self) -> bool {
        self.reason >= ElectionReason::LastKnownLeader
    }

    /// The offline brokers for whose replicas the election still waits, after it has `waited` this long. A broker that is shutting down
    /// counts as offline: its log may be the most complete, and it cannot be elected. If the wait has no limit, the same holds for a
    /// running broker whose log directories are all full or have failed.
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

    /// The replicas whose logs are compared: the registered ones.
    pub fn compared_replicas(&self, image: &ClusterImage) -> impl Iterator<Item = BrokerId> {
        self.change.value.value.replicas.iter().copied().filter(|id| image.brokers.contains_key(id))
    }

    /// Elects the broker with the most complete of `logs` in the place of the candidate (rule U1). Among equal logs, the candidate stays.
    pub fn for_most_complete_log(mut self, image: &ClusterImage, logs: &ComparedLogs) -> Self {
        let record = &mut self.change.value.value;
        let candidate = record.leader.map(|leader| leader.id);
        let replicas = record.replicas.iter().filter_map(|id| image.brokers.get(id).zip(logs.get(id)));
        let able = replicas.filter(|(live, log)| log.may_lead && !live.stopping);
        let best = able.min_by_key(|(live, log)| {
            (Reverse(log.extent), Some(live.id) != candidate, !live.accepts_leadership())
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

/// The current leader as other brokers and clients should see it: `None` unless it is registered and leads.
pub fn leader_now(image: &ClusterImage, state: &PartitionImage) -> Option<BrokerId> {
    if is_leaderless(image, state) {
        return None;
    }
    let leader = state.leader?;
    image.brokers.contains_key(&leader.id).then_some(leader.id)
}

/// Whether the record was readable: every written record names a leader, a last known leader, or a member of ISR or ELR.
const fn is_readable(state: &PartitionImage) -> bool {
    state.leader.is_some()
        || state.last_known_leader.is_some()
        || !state.isr.is_empty()
        || !state.elr.is_empty()
}

/// This broker's ballot for a partition, if the partition has no leader and this broker may lead it (rules E10, B3). The caller has
/// recovered the log.
///
/// Also returns `None` if the record cannot be read.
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
        // Every member may have lost data (rule U1), unless a test's mutation disables a guard.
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

/// The value of [`Ballot::offline_wait`].
fn offline_wait(state: &PartitionImage, reason: ElectionReason, rules: ElectionRules) -> Option<Duration> {
    if reason != ElectionReason::LastKnownLeader || rules.unclean {
        return Some(Duration::ZERO);
    }

    // A power failure leaves the entries in the record. A replica that has lost its files removes them (see `last_copy`).
    let has_entries = !state.isr.is_empty() || !state.elr.is_empty();
    has_entries.then_some(WAIT_AFTER_POWER_FAILURE)
}

/// A member whose broker is not registered leaves the ISR, as Kafka's controller removes a fenced broker. It joins the ELR if the remaining
/// ISR is too small.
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

/// Whether the broker is registered with this broker epoch, is not shutting down, and is a replica (rule B3).
fn can_lead(image: &ClusterImage, me: ReplicaEntry, state: &PartitionImage) -> bool {
    let live = image.brokers.get(&me.id);
    let live = live.filter(|live| live.epoch == me.epoch || mutated(Mutation::B3TooEarly));
    live.is_some_and(|live| !live.stopping) && state.replicas.contains(&me.id)
}

/// Whether the broker is registered and accepts leadership.
pub(super) fn accepts_leadership(image: &ClusterImage, id: BrokerId) -> bool {
    image.brokers.get(&id).is_some_and(|live| live.accepts_leadership())
}

/// Why this broker may become leader, and how many candidates come before it (rule U1).
///
/// A draining broker becomes leader only if no other member can: else the partition would be offline until the operator is done.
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

    // A member that drains or shuts down has all records too: no unclean election while it is registered.
    if !(unclean || mutated(Mutation::U1Unclean)) || members().any(is_available) {
        return None;
    }

    // The last known leader tries first: it has the most records.
    let tries_first = |id: &BrokerId| {
        last_known == Some(*id) || (last_known != Some(me.id) && more_preferred().any(|other| other == *id))
    };
    let others = state.replicas.iter().filter(|id| **id != me.id && accepts_leadership(image, **id));
    Some((ElectionReason::Unclean, others.filter(|id| tries_first(id)).count()))
}

/// The replica that can take over the leadership from `from` now: in the ISR, registered, accepting leaderships; the first one in
/// assignment order. A broker that recovers logs comes last.
pub fn successor(image: &ClusterImage, state: &PartitionImage, from: BrokerId) -> Option<BrokerId> {
    let candidates =
        state.replicas.iter().copied().filter(|id| *id != from && may_take_over(image, state, *id));
    candidates.min_by_key(|id| image.recovers_logs(*id))
}

/// Rule U4: only a member of the ISR may take over a leadership.
pub fn may_take_over(image: &ClusterImage, state: &PartitionImage, id: BrokerId) -> bool {
    let mut mine = state.isr.iter().filter(|entry| entry.id == id && state.replicas.contains(&id));
    accepts_leadership(image, id)
        && (mine.any(|entry| image.replica_data(*entry) == ReplicaData::Intact)
            || mutated(Mutation::U4OutsideIsr))
}

/// A transfer of a leadership.
#[derive(Debug, Clone, Copy)]
pub struct LeaderTransfer<'a> {
    /// The new leader. It must be able to take over ([`may_take_over`]).
    pub to: BrokerId,
    /// Proves that the sender may do this: the leader's registration or the controller's candidate key.
    pub sender: Precondition,
    /// The old leader, if it is shutting down: it leaves the ISR (rule U5).
    pub leaving: Option<BrokerId>,
    /// `min.insync.replicas` as configured.
    pub min_insync_replicas: usize,
    /// The reason, stored in the record.
    pub why: &'a str,
}

/// Computes the change that transfers a leadership; `None` if [`LeaderTransfer::to`] cannot take over in `image`, or leads already.
/// Only a leader that shuts down hands over to a broker that recovers logs: any other can serve until that has ended.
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

/// Computes the change by which the leader `me` hands over to a member of the ISR or ELR that it may not reach (rule L15).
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

    let why = format!("broker {}{CUT_OFF}", me.id);
    let leaving = mutated(Mutation::L15LeavesIsr).then_some(me.id);
    let sender = Precondition::BrokerEpochCurrent(me);
    transfer(at, LeaderTransfer { to, sender, leaving, min_insync_replicas, why: &why })
}

/// The broker that wrote `state` with [`hand_over_when_cut_off`].
pub fn cut_off_predecessor(state: &PartitionImage) -> Option<BrokerId> {
    state.why.strip_suffix(CUT_OFF)?.strip_prefix("broker ")?.parse().ok().map(BrokerId)
}

/// The change for a transfer to a replica that has all committed records. One from the ELR joins the ISR, as with a ballot.
fn transfer(at: PartitionRef<'_>, transfer: LeaderTransfer<'_>) -> Option<PartitionChange> {
    let LeaderTransfer { to, sender, leaving, min_insync_replicas, why } = transfer;
    let image = at.image;
    let (_, state) = at.found()?;
    let (leader, unchanged) = members::registered(image.brokers.get(&to)?);
    let min_isr = members::min_isr_of(min_insync_replicas, state);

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

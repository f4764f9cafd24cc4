//! Removes a damaged or offline replica from the record of its partition (rules S9, B5). Pure.
//!
//! The broker that has the replica writes the change itself: its entries leave ISR and ELR, and an in-sync replica becomes the
//! leader. If none can, the partition has no leader until the next election (rule U1).

use crate::metadata::image::{ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use crate::metadata::txn::partitions::{PartitionChange, Precondition};
use crate::types::seeded::{Bug, seeded};
use crate::types::{BrokerId, LeaderEpoch};

use super::election::{self, ElectionRules};
use super::members;
use super::record::At;

/// Why a broker takes its replica of a partition out of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Withdrawal {
    /// Records below the high watermark are missing or damaged: the replica must be repaired before it may join the ISR again.
    Damaged,
    /// The whole log is gone: its disk was replaced, or its directory was removed.
    Gone,
    /// The log cannot be read now, but its records may be intact after a restart: an entry in the ELR stays (rule U2).
    Offline,
    /// As `Offline`, but the log may open soon, for example when the process has fewer open files.
    NotOpened,
    /// As `Offline`, but the log can be read: only its writes fail.
    NotWritten,
    /// As `Offline`, but the disk may answer again at any time.
    Hangs,
}

impl Withdrawal {
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Damaged => "committed records are missing or damaged there",
            Self::Gone => "its log is gone",
            Self::Offline => "its log directory is offline",
            Self::NotOpened => "its log cannot be opened",
            Self::NotWritten => "its log cannot be written",
            Self::Hangs => "its disk does not answer",
        }
    }

    /// Whether the records may be intact.
    pub const fn is_temporary(self) -> bool {
        !matches!(self, Self::Damaged | Self::Gone)
    }
}

/// The progress of a withdrawal in the newest applied image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The record still names the replica, or no other replica leads yet. Its files must not be changed.
    Pending,
    /// Another replica leads and has the committed records: this one may be repaired and then join again.
    Replaceable,
    /// No other replica is known to have the committed records. The record stays as it is, else no replica could be elected later.
    LastCopy,
}

/// The next step of a withdrawal.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Write this change, which removes the replica from the record.
    Write(Box<PartitionChange>),
    /// There is nothing to write.
    Reached(Stage),
}

/// Whether the ISR has another member whose broker is registered, so that this replica can be repaired. Without one, a withdrawal
/// would take the partition offline.
pub fn has_other_in_sync(At { image, topic, partition }: At<'_>, me: BrokerId) -> bool {
    let state = image.partition(topic, partition);
    state.is_some_and(|state| {
        state.isr.iter().any(|entry| entry.id != me && image.brokers.contains_key(&entry.id))
    })
}

/// Whether another replica leads or could lead at once, so that a replica which can still be read may be withdrawn for `reason`.
pub fn is_served_by_another(
    image: &ClusterImage,
    state: &PartitionImage,
    me: BrokerId,
    reason: Withdrawal,
) -> bool {
    let hangs = reason == Withdrawal::Hangs;
    let broker = |id| image.brokers.get(&id).filter(|_| id != me);
    // If all disks hang at once, the ISR stays whole: then any replica whose disk answers again can lead.
    let other_leads = election::leader_now(image, state)
        .and_then(broker)
        .is_some_and(|leader| !hangs || leader.takes_records());
    // Other followers rejoin the ISR by fetching, which a disk that hangs may not allow.
    let is_eligible = |entry: &ReplicaEntry| {
        image.replica_data(*entry) == ReplicaData::Intact
            && broker(entry.id).is_some_and(|live| live.is_willing())
    };
    other_leads
        || election::successor(image, state, me).is_some()
        || (hangs && state.elr.iter().any(is_eligible))
}

/// Computes the change that removes the replica of `me` from the record, for `reason`. `last_role` is the newest leader epoch in
/// which the replica led or followed. A damaged log will be truncated, but the leader of that epoch may still count the old position,
/// for example from a delayed fetch, and add the replica to the ISR: so the record needs a newer leader epoch.
pub fn decide(
    at: At<'_>,
    me: ReplicaEntry,
    reason: Withdrawal,
    last_role: LeaderEpoch,
    rules: ElectionRules,
) -> Decision {
    let image = at.image;
    let Some((_, state)) = at.found().filter(|_| !seeded(Bug::B5Stays)) else {
        return Decision::Reached(Stage::Pending);
    };
    let is_other = |entry: &&ReplicaEntry| {
        entry.id != me.id
            && state.replicas.contains(&entry.id)
            && image.replica_data(**entry) != ReplicaData::MaybeLost
    };
    // With unclean elections, the partition does not wait for brokers that are away. Nor does a log that may open soon make place for them:
    // they may never come back.
    let waits = !rules.unclean && reason != Withdrawal::NotOpened;
    let is_waited_for = |entry: &&ReplicaEntry| waits || image.replica_data(**entry) == ReplicaData::Intact;
    let is_last = !state.isr.iter().chain(&state.elr).filter(is_other).any(|entry| is_waited_for(&entry));
    if is_last && !seeded(Bug::S9LastCopyLeaves) {
        return if reason == Withdrawal::Gone && state.replicas.len() > 1 {
            without_log(at, state, me, rules)
        } else {
            Decision::Reached(Stage::LastCopy)
        };
    }
    let needs_new_epoch = !reason.is_temporary()
        && state.leader.is_some()
        && state.leader_epoch <= last_role
        && !seeded(Bug::S9SameEpoch);
    if state.leader != Some(me) && !needs_new_epoch && !is_counted(image, state, me, reason) {
        let leader = election::leader_now(image, state);
        let replaceable = leader.is_some_and(|leader| leader != me.id);
        return Decision::Reached(if replaceable { Stage::Replaceable } else { Stage::Pending });
    }
    let was_leader = state.leader.is_some_and(|leader| leader.id == me.id);
    let isr: Vec<ReplicaEntry> = state.isr.iter().filter(is_other).copied().collect();
    let min_isr = members::min_isr_of(rules.min_insync_replicas, state);
    let mut elr = members::next_elr(image, state, &isr, min_isr);
    elr.retain(|entry| entry.id != me.id || reason.is_temporary());
    let successor = election::successor(image, state, me.id).filter(|_| was_leader);
    let (successor, unchanged) =
        successor.and_then(|id| image.brokers.get(&id)).map(|live| members::registered(live)).unzip();
    let mut preconditions = vec![Precondition::BrokerEpochCurrent(me)];
    preconditions.extend(unchanged);
    preconditions.extend(members::intact(isr.iter().chain(&elr)));
    let change = at.change(preconditions, |value| {
        if was_leader || needs_new_epoch {
            value.leader_epoch = state.leader_epoch.next();
        }
        if was_leader {
            value.leader = successor;
            // Needed if all other replicas have lost data too (rule U1).
            value.last_known_leader = value.leader.is_none().then_some(me.id);
        }
        value.isr = isr;
        value.elr = elr;
        value.why = format!("broker {} withdraws its replica: {}", me.id, reason.reason());
    });
    change.map_or(Decision::Reached(Stage::Pending), |change| Decision::Write(Box::new(change)))
}

/// Decides for a replica without its log if all members may have lost data, for example because the power failed everywhere. By rule U1 the
/// last known leader would lead: if that is this broker, another member takes its place.
fn without_log(at: At<'_>, state: &PartitionImage, me: ReplicaEntry, rules: ElectionRules) -> Decision {
    let image = at.image;
    let is_last_known = state.leader.map(|leader| leader.id).or(state.last_known_leader) == Some(me.id);
    let members = || state.isr.iter().chain(&state.elr);
    // Empty after another broker has passed the place on: it does not go back.
    let others = || members().map(|entry| entry.id).filter(|id| *id != me.id && state.replicas.contains(id));
    let is_willing = |id: &BrokerId| image.brokers.get(id).is_some_and(|live| live.is_willing());
    let change = others().find(is_willing).filter(|_| is_last_known).and_then(|next| {
        let preconditions = [Precondition::BrokerEpochCurrent(me)].into_iter();
        let preconditions = preconditions.chain(members::lost(image, members()));
        at.change(preconditions.collect(), |value| {
            value.leader = None;
            value.leader_epoch = state.leader_epoch.next();
            value.isr = Vec::new();
            value.elr = Vec::new();
            value.last_known_leader = Some(next);
            value.why = format!("broker {} withdraws its replica: {}", me.id, Withdrawal::Gone.reason());
        })
    });
    match change {
        Some(change) => Decision::Write(Box::new(change)),
        None if rules.unclean || (is_last_known && others().next().is_none()) => {
            Decision::Reached(Stage::LastCopy)
        }
        None => Decision::Reached(Stage::Pending),
    }
}

/// Whether the record still relies on the replica of `me`: it is in the ISR, or in the ELR although its records are damaged. An entry
/// that may have lost data does not count.
fn is_counted(image: &ClusterImage, state: &PartitionImage, me: ReplicaEntry, reason: Withdrawal) -> bool {
    let eligible = state.elr.iter().filter(|_| !reason.is_temporary());
    state
        .isr
        .iter()
        .chain(eligible)
        .any(|entry| entry.id == me.id && image.replica_data(*entry) != ReplicaData::MaybeLost)
}

#[cfg(test)]
#[path = "tests/withdrawal.rs"]
mod tests;

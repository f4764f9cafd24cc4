//! Reassignment of replicas: begin, complete, cancel (rule U4); and clean-up of the ELR by the controller. Pure.
//!
//! As Kafka's `PartitionReassignmentReplicas` and `PartitionReassignmentRevert`: the replicas are first the union of the target and
//! the old assignment; the new replicas catch up and the leader adds them to the ISR; then one change removes all replicas outside of
//! the target. No step here adds to the ISR. Kafka removes in-sync replicas even if fewer than `min.insync.replicas` remain. Here
//! that change is refused, because acknowledged records could be left with too few copies (rules U2, U4).
//!
//! A reassignment that leaves fewer copies needs more: all remaining replicas must be in sync, and one of them must pass a [`LogCheck`].

mod log_check;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ketcd_base::types::BrokerId;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_metadata::image::{PartitionImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

pub use self::log_check::{LogCheck, Question};
use super::{election, members};

/// Why a reassignment is refused or cannot complete yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReassignmentError {
    /// The partition does not exist, or its topic is being deleted.
    #[error("the partition does not exist")]
    NoPartition,
    /// There is nothing to cancel.
    #[error("No partition reassignment is in progress.")]
    NotInProgress,
    /// Replicas that are being added, or that remain of fewer copies, are not in the ISR yet.
    #[error("replicas {missing:?} are not in sync yet")]
    CatchingUp {
        /// Those replicas.
        missing: Vec<i32>,
    },
    /// Too few in-sync replicas would remain (rule U4).
    #[error(
        "too few in-sync replicas would stay ({stay}), min.insync.replicas is {required}: wait until more are in sync"
    )]
    TooFewInSync {
        /// The number that would remain.
        stay: usize,
        required: usize,
    },
    /// The leader would be removed, and no remaining replica can take over now.
    #[error("no remaining replica is in sync, online and recovered to become the leader")]
    NoLeader,
    /// Fewer copies remain, and only a [`LogCheck`] is missing.
    #[error("no remaining replica has shown yet that it can read all records")]
    NotChecked,
}

/// Whether the partition is being reassigned.
pub fn in_progress(state: &PartitionImage) -> bool {
    !state.adding.is_empty() || !state.removing.is_empty()
}

/// What the completion of a reassignment means for the copies of the records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// At least as many in-sync replicas remain as there were without the added ones.
    AsMany,
    /// Fewer remain, and none of them has passed a [`LogCheck`].
    FewerUnchecked,
    /// Fewer remain, and one of them has passed it.
    FewerChecked,
}

/// The new state of a partition while it is built, and the compares that it needs.
struct Draft<'i> {
    at: PartitionRef<'i>,
    before: &'i PartitionImage,
    state: PartitionImage,
    min_insync_replicas: usize,
    preconditions: Vec<Precondition>,
}

impl<'i> Draft<'i> {
    fn new(at: PartitionRef<'i>, min_insync_replicas: usize) -> Result<Self, ReassignmentError> {
        let before = at.found().ok_or(ReassignmentError::NoPartition)?.1;
        let state = before.clone();
        let preconditions = Vec::new();
        Ok(Self { at, before, state, min_insync_replicas, preconditions })
    }

    /// A single replica leads with any registration ([`election::is_leaderless`]). Of several replicas only the recorded registration leads:
    /// without the current one, the partition would have no leader, and an election could choose a new, empty replica.
    fn register_single_replica(&mut self, leader: ReplicaEntry) {
        let live = self.at.image.brokers.get(&leader.id).filter(|live| live.epoch != leader.epoch);
        let Some((entry, unchanged)) = live.map(|live| members::registered(live)) else { return };
        self.preconditions.push(unchanged);
        self.state.leader = Some(entry);
        self.state.isr = vec![entry];
        self.state.leader_epoch = self.before.leader_epoch.next();
    }

    /// Removes `leaving` from replicas, ISR and ELR. The leader epoch grows (rule E1); a removed leader is replaced.
    fn remove(&mut self, leaving: &BTreeSet<BrokerId>) -> Result<(), ReassignmentError> {
        let stays = |id: &BrokerId| !leaving.contains(id);
        if self.state.replicas.iter().all(stays) {
            return Ok(());
        }

        let image = self.at.image;
        let replicas: Vec<BrokerId> = self.state.replicas.iter().copied().filter(stays).collect();
        let required = members::effective_min_isr(self.min_insync_replicas, replicas.len());
        let kept =
            |entry: &&ReplicaEntry| stays(&entry.id) && image.replica_data(**entry) != ReplicaData::MaybeLost;
        let isr: Vec<ReplicaEntry> = self.state.isr.iter().filter(kept).copied().collect();
        let removes_a_copy = self.state.isr.iter().chain(&self.state.elr).any(|entry| !stays(&entry.id));
        if replicas.is_empty() || (removes_a_copy && isr.len() < required) {
            return Err(ReassignmentError::TooFewInSync { stay: isr.len(), required });
        }

        let mut elr = members::next_elr(image, &self.state, &isr, required);
        elr.retain(|entry| stays(&entry.id));
        if self.state.leader.is_none() && self.state.last_known_leader.is_some_and(|id| !stays(&id)) {
            // If the other replicas have lost data, only the last known leader may lead (rule U1).
            return Err(ReassignmentError::NoLeader);
        }

        if self.state.leader.is_some_and(|leader| !stays(&leader.id)) {
            let mut recovered = replicas.iter().filter(|id| !image.recovers_logs(**id));
            let to = recovered.find(|id| election::may_take_over(image, &self.state, **id));
            let live = to.and_then(|id| image.brokers.get(id)).ok_or(ReassignmentError::NoLeader)?;
            let (leader, unchanged) = members::registered(live);
            self.preconditions.push(unchanged);
            self.state.leader = Some(leader);
        }

        self.preconditions.extend(members::intact(isr.iter().chain(&elr)));
        // Grows by one in total, also if `remove` is called several times.
        self.state.leader_epoch = self.before.leader_epoch.next();
        self.state.last_known_leader = self.state.last_known_leader.filter(stays);
        self.state.replicas = replicas;
        self.state.isr = isr;
        self.state.elr = elr;
        Ok(())
    }

    /// Completes the reassignment if the new replicas and enough of the remaining ones are in sync.
    fn complete(&mut self, copies: Copies) -> Result<(), ReassignmentError> {
        let in_sync = |id: &BrokerId| {
            let mut entries = self.state.isr.iter().filter(|entry| entry.id == *id);
            entries.any(|entry| self.at.image.replica_data(*entry) == ReplicaData::Intact)
        };
        let needs_all = copies != Copies::AsMany && !mutated(Mutation::U4KeepsOutOfSync);
        let is_needed = |id: &&BrokerId| {
            self.state.adding.contains(id) || (needs_all && !self.state.removing.contains(id))
        };
        let needed = self.state.replicas.iter().filter(is_needed);
        let missing: Vec<i32> = needed.filter(|id| !in_sync(id)).map(|id| id.get()).collect();
        if !missing.is_empty() {
            return Err(ReassignmentError::CatchingUp { missing });
        }

        let leaving: BTreeSet<BrokerId> = self.state.removing.iter().copied().collect();
        let staying = self.state.isr.iter().filter(|entry| !leaving.contains(&entry.id));
        let stay =
            staying.filter(|entry| self.at.image.replica_data(**entry) != ReplicaData::MaybeLost).count();
        let replicas = self.state.replicas.iter().filter(|id| !leaving.contains(id)).count();
        let required = members::effective_min_isr(self.min_insync_replicas, replicas);
        if stay < required {
            return Err(ReassignmentError::TooFewInSync { stay, required });
        }

        if copies == Copies::FewerUnchecked && !mutated(Mutation::U4KeepsUnchecked) {
            return Err(ReassignmentError::NotChecked);
        }

        self.remove(&leaving)?;
        self.state.adding.clear();
        self.state.removing.clear();
        if self.state.substitutes(&self.state.replicas).next().is_none() {
            self.state.displaced = None;
        }
        Ok(())
    }

    /// The change, if the state differs.
    fn into_change(self, sender: Option<Precondition>, why: String) -> Option<PartitionChange> {
        if *self.before == self.state {
            return None;
        }
        let mut preconditions: Vec<Precondition> = sender.and_then(members::sender).into_iter().collect();
        preconditions.extend(self.preconditions);
        self.at.change(preconditions, |value| {
            *value = PartitionImage { why, ..self.state };
        })
    }
}

/// Begins a reassignment to `target` (in order of preference, without duplicates, not empty), and completes it immediately if no replica
/// has to catch up or to check its log. A reassignment in progress is redirected: replicas that it added and that are not in `target` are removed first.
/// `Ok(None)`: the partition has this assignment already.
pub fn begin(
    at: PartitionRef<'_>,
    target: &[BrokerId],
    min_insync_replicas: usize,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let mut draft = Draft::new(at, min_insync_replicas)?;
    draft.state.displaced = None;
    let added = std::mem::take(&mut draft.state.adding);
    let origin: Vec<BrokerId> =
        draft.state.replicas.iter().copied().filter(|id| !added.contains(id)).collect();
    draft.remove(&added.into_iter().filter(|id| !target.contains(id)).collect())?;
    let replicas = draft.state.replicas.as_slice();
    if let Some(leader) = draft.state.leader.filter(|leader| replicas == [leader.id] && target != replicas) {
        draft.register_single_replica(leader);
    }
    draft.state.adding = target.iter().copied().filter(|id| !origin.contains(id)).collect();
    draft.state.removing = origin.into_iter().filter(|id| !target.contains(id)).collect();
    draft.state.replicas = target.iter().chain(&draft.state.removing).copied().collect();

    let is_removed_copy = |entry: &&ReplicaEntry| {
        draft.state.removing.contains(&entry.id) && at.image.replica_data(**entry) != ReplicaData::MaybeLost
    };
    let leaves_fewer = draft.state.isr.iter().filter(is_removed_copy).count() > draft.state.adding.len();
    // If it cannot complete yet, the controller completes it later.
    draft.complete(if leaves_fewer { Copies::FewerUnchecked } else { Copies::AsMany }).ok();

    let target: Vec<i32> = target.iter().map(|id| id.get()).collect();
    Ok(draft.into_change(None, format!("reassignment to {target:?} requested")))
}

/// Cancels a reassignment: added replicas are removed, and replicas that were to be removed stay.
///
/// Errors: [`ReassignmentError`]; also while too few of the old replicas are in sync (rule U4).
pub fn cancel(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let mut draft = Draft::new(at, min_insync_replicas)?;
    if !in_progress(&draft.state) {
        return Err(ReassignmentError::NotInProgress);
    }
    let added: BTreeSet<BrokerId> = std::mem::take(&mut draft.state.adding).into_iter().collect();
    draft.state.removing.clear();
    draft.state.displaced = None;
    draft.remove(&added)?;
    Ok(draft.into_change(None, "reassignment cancelled".to_owned()))
}

/// As controller: completes a reassignment whose new replicas have caught up. After [`ReassignmentError::NotChecked`], the controller runs
/// a [`LogCheck`], which completes it.
pub fn complete(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
    sender: Precondition,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let (_, state) = at.found().ok_or(ReassignmentError::NoPartition)?;
    // Unlike `begin`, this also counts the replicas that are out of sync. Otherwise a good copy would be removed while its broker restarts.
    let copies =
        if state.removing.len() > state.adding.len() { Copies::FewerUnchecked } else { Copies::AsMany };
    complete_with(at, min_insync_replicas, sender, copies)
}

fn complete_with(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
    sender: Precondition,
    copies: Copies,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let mut draft = Draft::new(at, min_insync_replicas)?;
    if !in_progress(&draft.state) {
        return Err(ReassignmentError::NotInProgress);
    }
    draft.complete(copies)?;
    Ok(draft.into_change(Some(sender), "controller: reassignment complete".to_owned()))
}

/// As controller: removes entries that may have lost data from the ELR, and empties it if the ISR is large enough, e.g. because
/// `min.insync.replicas` was lowered (rule U2). `None`: there is nothing to change.
pub fn tidy_elr(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
    sender: Precondition,
) -> Option<PartitionChange> {
    let image = at.image;
    let (_, state) = at.found()?;
    let required = members::min_isr_of(min_insync_replicas, state);
    let enough = members::isr_size(image, &state.isr) >= required;
    let lost_data: Vec<ReplicaEntry> = state
        .elr
        .iter()
        .copied()
        .filter(|entry| image.replica_data(*entry) == ReplicaData::MaybeLost)
        .collect();
    let elr: Vec<ReplicaEntry> =
        state.elr.iter().copied().filter(|entry| !enough && !lost_data.contains(entry)).collect();
    if elr == state.elr {
        return None;
    }

    let mut preconditions: Vec<Precondition> = members::sender(sender).into_iter().collect();
    let why = if enough {
        preconditions.extend(members::intact(&state.isr));
        "controller: enough replicas are in sync, the ELR is cleared"
    } else {
        preconditions.extend(members::lost(image, &lost_data));
        "controller: replicas that may have lost data leave the ELR"
    };
    at.change(preconditions, |value| {
        value.elr = elr;
        value.why = why.to_owned();
    })
}

/// The offsets that the replicas of a partition are known not to serve, by broker and in order.
pub type KnownHoles = BTreeMap<BrokerId, Vec<Range<i64>>>;

/// Whether the preferred replica has damaged records that the leader can serve. It must not be elected then: consumers would stop at them
/// until it has handed over again (rule U4).
pub fn is_preferred_damaged(state: &PartitionImage, holes: &KnownHoles) -> bool {
    let holes_of = |id: Option<BrokerId>| id.and_then(|id| holes.get(&id)).map_or(&[][..], Vec::as_slice);
    let of_leader = holes_of(state.leader.map(|leader| leader.id));
    let of_preferred = holes_of(state.replicas.first().copied());
    of_preferred.iter().any(|hole| !is_covered(hole, of_leader)) && !mutated(Mutation::U4PrefersDamaged)
}

/// Whether all `offsets` lie within `ranges`, which are sorted by their start.
fn is_covered(offsets: &Range<i64>, ranges: &[Range<i64>]) -> bool {
    let mut uncovered = offsets.start;
    for range in ranges {
        if range.start <= uncovered && uncovered <= range.end {
            uncovered = range.end;
            if uncovered >= offsets.end {
                return true;
            }
        }
    }
    false
}

/// As controller or leader: transfers the leadership to the preferred replica (rule U4). `None`: it leads already, or cannot lead
/// now.
pub fn prefer(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
    sender: Precondition,
) -> Option<PartitionChange> {
    let image = at.image;
    let (_, state) = at.found()?;
    let to = *state.replicas.first()?;
    let leader = state.leader.filter(|leader| image.is_registered(*leader))?;
    if leader.id == to {
        return None;
    }
    let why = "the preferred replica leads";
    election::hand_over(at, election::LeaderTransfer { to, sender, leaving: None, min_insync_replicas, why })
}

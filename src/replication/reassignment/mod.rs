//! Begins, completes and cancels the reassignment of a partition's replicas (rule U4). It also computes two
//! other changes for the controller: the clean-up of the ELR, and the election of the preferred leader. This
//! module does no I/O. It returns changes of the *partition record*, which is the partition's state in etcd.
//!
//! A reassignment has the same steps as in Kafka's `PartitionReassignmentReplicas` and
//! `PartitionReassignmentRevert`, with two differences:
//!
//! - Kafka removes in-sync replicas even if fewer than `min.insync.replicas` remain. ketcd refuses that
//!   change, because acknowledged records could be left with too few copies (rules U2, U4).
//! - If a reassignment leaves fewer copies than before, all remaining replicas must be in sync, and one of
//!   them must pass a [`LogCheck`].
//!
//! # Example
//!
//! A partition moves from the brokers `[1, 2, 3]` to `[2, 3, 4]`. Broker 1 leads in epoch 7.
//!
//! 1. [`begin`] sets the replicas to `[2, 3, 4, 1]`, the union of the target and the old assignment. It marks
//!    broker 4 as being added, and broker 1 as being removed.
//! 2. Broker 4 copies the log, and the leader adds it to the ISR. No function of this module adds a follower
//!    to the ISR.
//! 3. The controller calls [`complete`]. A single change sets the replicas to `[2, 3, 4]`, removes broker 1
//!    from the ISR, and makes broker 2 the leader in epoch 8.
//!
//! Before step 2, [`cancel`] would remove broker 4 at once, and keep broker 1. After step 2, broker 4 may
//! have the only readable copy of some records. So it is *withdrawn* instead: it is marked as being removed,
//! while it stays marked as being added. The controller then removes it as in a reassignment to fewer copies.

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
    /// The partition record comes from a backup of etcd, and only an election may change it (rule E13).
    #[error("etcd was restored from a backup, and the partition must first get a leader: see `ketcd why`")]
    Restored,
    /// There is nothing to cancel.
    #[error("No partition reassignment is in progress.")]
    NotInProgress,
    /// Some required replicas are not in sync yet. These are the replicas that are being added and, if the
    /// reassignment leaves fewer copies, all replicas that remain.
    #[error("replicas {missing:?} are not in sync yet")]
    CatchingUp {
        /// The broker ids of the replicas that are not in sync.
        missing: Vec<i32>,
    },
    /// Too few in-sync replicas would remain (rule U4).
    #[error(
        "too few in-sync replicas would stay ({stay}), min.insync.replicas is {required}: wait until more \
         are in sync"
    )]
    TooFewInSync {
        /// The number of in-sync replicas that would remain.
        stay: usize,
        required: usize,
    },
    /// The leader would be removed, and no remaining replica can take over now.
    #[error("no remaining replica is in sync, online and recovered to become the leader")]
    NoLeader,
    /// The reassignment leaves fewer copies, and waits only for a [`LogCheck`].
    #[error("no remaining replica has shown yet that it can read all records")]
    NotChecked,
}

/// Returns whether the partition is being reassigned.
pub fn in_progress(state: &PartitionImage) -> bool {
    !state.adding.is_empty() || !state.removing.is_empty()
}

/// Whether the completion of a reassignment leaves fewer copies of the records, and whether that was checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// At least as many replicas arrive as leave.
    AsMany,
    /// Fewer copies remain, and no remaining replica has passed a [`LogCheck`].
    FewerUnchecked,
    /// Fewer copies remain, and a remaining replica has passed a [`LogCheck`].
    FewerChecked,
}

/// A new partition record while it is being built, with the conditions that its transaction must compare.
struct Draft<'i> {
    at: PartitionRef<'i>,
    before: &'i PartitionImage,
    state: PartitionImage,
    min_insync_replicas: usize,
    preconditions: Vec<Precondition>,
}

impl<'i> Draft<'i> {
    fn new(at: PartitionRef<'i>, min_insync_replicas: usize) -> Result<Self, ReassignmentError> {
        let (topic, before) = at.found().ok_or(ReassignmentError::NoPartition)?;
        if at.image.is_from_backup(topic, before) {
            return Err(ReassignmentError::Restored);
        }
        let state = before.clone();
        let preconditions = Vec::new();
        Ok(Self { at, before, state, min_insync_replicas, preconditions })
    }

    /// Writes the current registration of a partition's only replica into the draft, before other replicas
    /// are added.
    ///
    /// An only replica leads with any registration ([`election::is_leaderless`]). With several replicas, only
    /// the registration in the partition record leads. If that registration had ended, the partition would
    /// have no leader, and an election could choose a new, empty replica.
    fn register_single_replica(&mut self, leader: ReplicaEntry) {
        let live = self.at.image.brokers.get(&leader.id).filter(|live| live.epoch != leader.epoch);
        let Some((entry, unchanged)) = live.map(|live| members::registered(live)) else { return };
        self.preconditions.push(unchanged);
        self.state.leader = Some(entry);
        self.state.isr = vec![entry];
        self.state.leader_epoch = self.before.leader_epoch.next();
    }

    /// Removes the brokers in `leaving` from the replicas, the ISR and the ELR. This raises the leader epoch
    /// (rule E1), and chooses a new leader if the leader is among them.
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
        // The epoch is computed from the old record, so it grows by only one even if `remove` is called
        // several times.
        self.state.leader_epoch = self.before.leader_epoch.next();
        self.state.last_known_leader = self.state.last_known_leader.filter(stays);
        self.state.replicas = replicas;
        self.state.isr = isr;
        self.state.elr = elr;
        Ok(())
    }

    /// Returns the replicas that the running reassignment has added, and that may have all committed records.
    /// A replica leaves the ISR while its broker restarts. Such a replica counts if `target` has only one
    /// replica, in which a single damaged batch would otherwise be lost.
    fn added_copies(&self, target: &[BrokerId]) -> Vec<BrokerId> {
        let image = self.at.image;
        let is_member = |id: BrokerId| {
            let mut members = self.state.isr.iter().chain(&self.state.elr);
            members.any(|entry| entry.id == id && image.replica_data(*entry) != ReplicaData::MaybeLost)
        };
        let may_restart =
            |id| image.brokers.get(&id).is_none_or(|live| live.stopping) || image.recovers_logs(id);

        let added = self.state.adding.iter().copied();
        added.filter(|id| is_member(*id) || (target.len() == 1 && may_restart(*id))).collect()
    }

    /// Makes `target` the goal of the partition, in place of the goal of a running reassignment. Of the added
    /// replicas that are not in `target`, those in `copies` are withdrawn, and the others are removed.
    fn aim_at(&mut self, target: &[BrokerId], copies: &[BrokerId]) -> Result<(), ReassignmentError> {
        let origin = self.state.original_replicas();
        let unwanted = self.state.adding.iter().copied().filter(|id| !target.contains(id));
        let (withdrawn, incomplete): (BTreeSet<_>, BTreeSet<_>) =
            unwanted.partition(|id| copies.contains(id));
        self.remove(&incomplete)?;

        let replicas = self.state.replicas.as_slice();
        if let Some(leader) = self.state.leader.filter(|leader| replicas == [leader.id] && target != replicas)
        {
            self.register_single_replica(leader);
        }
        self.state.displaced = None;
        self.state.adding =
            target.iter().filter(|id| !origin.contains(id)).chain(&withdrawn).copied().collect();
        self.state.removing =
            origin.iter().filter(|id| !target.contains(id)).chain(&withdrawn).copied().collect();
        self.state.replicas = target.iter().chain(&self.state.removing).copied().collect();
        Ok(())
    }

    /// Completes the reassignment if the new replicas, and enough of the remaining replicas, are in sync.
    fn complete(&mut self, copies: Copies) -> Result<(), ReassignmentError> {
        let in_sync = |id: &BrokerId| {
            let mut entries = self.state.isr.iter().filter(|entry| entry.id == *id);
            entries.any(|entry| self.at.image.replica_data(*entry) == ReplicaData::Intact)
        };
        let needs_all = copies != Copies::AsMany && !mutated(Mutation::U4KeepsOutOfSync);
        let is_needed = |id: &&BrokerId| {
            (needs_all || self.state.adding.contains(id)) && !self.state.removing.contains(id)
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

    /// Returns the change that writes the draft, or `None` if the draft equals the current partition record.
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

/// Begins a reassignment to `target`, which lists the replicas in order of preference, and must neither be
/// empty nor have duplicates. The same change completes the reassignment if no replica has to catch up or to
/// check its log.
///
/// A reassignment that is already in progress is redirected: the replicas that it added and that are not in
/// `target` are withdrawn if they have a copy of the records, and otherwise removed. Returns `Ok(None)` if
/// the partition already has this assignment.
pub fn begin(
    at: PartitionRef<'_>,
    target: &[BrokerId],
    min_insync_replicas: usize,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let mut draft = Draft::new(at, min_insync_replicas)?;
    let added_copies = draft.added_copies(target);
    draft.aim_at(target, &added_copies)?;

    let is_in_sync = |id: &BrokerId| {
        let mut entries = draft.state.isr.iter().filter(|entry| entry.id == *id);
        entries.any(|entry| at.image.replica_data(*entry) != ReplicaData::MaybeLost)
    };
    // A single remaining replica is checked even if the others are out of sync, as they are during a restart.
    let is_copy = |id: &&BrokerId| is_in_sync(id) || added_copies.contains(id) || target.len() == 1;
    let removed_copies = draft.state.removing.iter().filter(is_copy);
    let leaves_fewer = removed_copies.count() > draft.state.arriving().count();
    // An error only means that the reassignment cannot complete yet. The controller completes it later.
    draft.complete(if leaves_fewer { Copies::FewerUnchecked } else { Copies::AsMany }).ok();

    let target: Vec<i32> = target.iter().map(|id| id.get()).collect();
    Ok(draft.into_change(None, format!("reassignment to {target:?} requested")))
}

/// Cancels a reassignment. The replicas that it was going to remove stay. The replicas that it added are
/// withdrawn if they have a copy of the records, and otherwise removed. A repetition changes nothing.
///
/// Fails if no reassignment is in progress, if too few of the old replicas are in sync (rule U4), or if no
/// old replica can take over from an added leader.
pub fn cancel(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let mut draft = Draft::new(at, min_insync_replicas)?;
    let state = draft.before;
    if !in_progress(state) {
        return Err(ReassignmentError::NotInProgress);
    }
    // This draft only shows whether the old replicas could go on alone.
    Draft::new(at, min_insync_replicas)?.remove(&state.adding.iter().copied().collect())?;

    // A replica that was withdrawn earlier keeps its copy also while its broker restarts.
    let target = state.original_replicas();
    let copies = [draft.added_copies(&target).as_slice(), state.removing.as_slice()].concat();
    draft.aim_at(&target, &copies)?;
    Ok(draft.into_change(None, "reassignment cancelled".to_owned()))
}

/// Computes the change by which the controller completes a reassignment whose new replicas have caught up.
///
/// After [`ReassignmentError::NotChecked`], the controller runs a [`LogCheck`], and completes the
/// reassignment with [`LogCheck::complete`].
pub fn complete(
    at: PartitionRef<'_>,
    min_insync_replicas: usize,
    sender: Precondition,
) -> Result<Option<PartitionChange>, ReassignmentError> {
    let (_, state) = at.found().ok_or(ReassignmentError::NoPartition)?;
    // Unlike `begin`, this also counts the leaving replicas that are out of sync. Otherwise a good copy would
    // be removed without a check while its broker restarts.
    let copies =
        if state.removing.len() > state.arriving().count() { Copies::FewerUnchecked } else { Copies::AsMany };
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

/// Computes the change by which the controller cleans up the ELR (rule U2). It removes the entries that may
/// have lost data. It empties the ELR if the ISR is large enough, for example because `min.insync.replicas`
/// was lowered. Returns `None` if there is nothing to change.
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

/// For each replica of a partition, the ranges of offsets that it is known to be unable to serve, in
/// ascending order.
pub type KnownHoles = BTreeMap<BrokerId, Vec<Range<i64>>>;

/// Returns whether the preferred replica has damaged records that the leader can serve. Such a replica must
/// not be elected, because consumers would be stuck at those records until it has handed over again
/// (rule U4).
pub fn is_preferred_damaged(state: &PartitionImage, holes: &KnownHoles) -> bool {
    let preferred = state.replicas.first();
    preferred.is_some_and(|id| is_worse_than_leader(state, holes, *id))
        && !mutated(Mutation::U4PrefersDamaged)
}

/// Returns whether the replica `id` has damaged records that the leader can serve.
pub fn is_worse_than_leader(state: &PartitionImage, holes: &KnownHoles, id: BrokerId) -> bool {
    let holes_of = |id: BrokerId| holes.get(&id).map_or(&[][..], Vec::as_slice);
    let of_leader = state.leader.map_or(&[][..], |leader| holes_of(leader.id));
    holes_of(id).iter().any(|hole| !is_covered(hole, of_leader))
}

/// Returns whether all `offsets` lie within `ranges`, which must be sorted by their start.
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

/// Computes the change by which the controller or the leader transfers the leadership to the preferred
/// replica (rule U4). Returns `None` if that replica already leads or cannot take over now, or if the
/// partition has no registered leader.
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

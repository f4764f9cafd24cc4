//! Checks the state of leaders: what a leader leads, its high watermark, and its in-sync set.

use std::collections::BTreeMap;

use ketcd_base::types::BrokerId;
use ketcd_metadata::image::{ReplicaData, ReplicaEntry};
use ketcd_replication::leader::Leader;

use super::{Checker, TrueState};
use crate::etcd::Etcd;
use crate::node::Node;
use crate::process::Process;
use crate::records::is_refuted;
use crate::replica::Replica;

impl Checker {
    /// Checks a replica after its process has acted.
    pub(super) fn look_at(&mut self, process: &Process, partition: i32, replica: &Replica) {
        let Some(truth) = self.truths.get_mut(&partition) else { return };
        let high_watermark = usize::try_from(replica.high_watermark.get()).unwrap();
        let id = process.id;
        let values = &replica.log.values;
        if high_watermark > values.len() {
            return self.say(format!("partition {partition}: the high watermark of {id} is above its log"));
        }
        let Some(core) = replica.leading() else {
            let known = high_watermark.min(truth.committed.len());
            let beyond = high_watermark > truth.committed.len();
            if truth.cut_in.is_none() && (beyond || truth.committed[..known] != values[..known]) {
                self.say(format!(
                    "partition {partition}: broker {id} has other records below its high watermark"
                ));
            }
            return;
        };
        let epoch = core.epoch;
        let stale = truth.cut_in.is_some_and(|cut| epoch < cut);
        if truth.leaders.get(&epoch).copied().flatten() != process.me {
            return self.say(format!(
                "partition {partition}: broker {id} leads in epoch {epoch}, which has another recorded leader"
            ));
        }
        let before = truth.high_watermarks.insert((id, process.life, epoch), replica.high_watermark);
        if before.is_some_and(|before| before > replica.high_watermark) {
            return self
                .say(format!("partition {partition}: the high watermark of {id} decreases (rule L3)"));
        }
        if let Some(breach) = forgets(process, core, partition).or_else(|| stalls(process, replica, core)) {
            self.say(format!("partition {partition}: {breach}"));
        }
        let truth = self.truths.get_mut(&partition).unwrap();
        if stale {
            return;
        }
        let known = high_watermark.min(truth.committed.len());
        if truth.committed[..known] != values[..known] {
            return self.say(format!(
                "partition {partition}: the log of leader {id} differs from the committed records"
            ));
        }
        if high_watermark > known && before.is_some() {
            self.say(format!("partition {partition}: the high watermark of {id} moved without a fact"));
        } else if high_watermark > known {
            // Records below the high watermark that the replica had when it began to lead are committed.
            truth.committed.extend_from_slice(&values[known..high_watermark]);
        }
    }
}

/// The number of ISR entries, as the leader has them, whose brokers lost no data by the leader's image. Its
/// own entry always counts.
pub(super) fn not_refuted(node: &Node, partition: i32) -> Option<usize> {
    let process = node.process.as_ref()?;
    let core = process.replicas.get(&partition)?.leading()?;
    let isr = core.committed.isr.iter();
    let counts = |entry: &&ReplicaEntry| {
        entry.id == node.id || process.image.replica_data(**entry) != ReplicaData::MaybeLost
    };
    Some(isr.filter(counts).count())
}

/// A leader that is not stale and has enough replicas in sync counts every electable broker (rule U3).
pub(super) fn superset(
    partition: i32,
    truth: &TrueState,
    etcd: &Etcd,
    nodes: &BTreeMap<BrokerId, Node>,
    min_isr_changed: bool,
) -> Option<String> {
    let leader = truth.record.leader?;
    let process = nodes[&leader.id].process.as_ref()?;
    let core = process.replicas.get(&partition)?.leading()?;
    if core.epoch != truth.record.leader_epoch
        || process.me != Some(leader)
        || core.isr_size() < core.min_isr()
        || truth.from_backup
    {
        return None;
    }
    let maximal = core.maximal();
    // After `min.insync.replicas` was lowered, the ISR may be large enough while the ELR still has entries;
    // the leader then waits.
    let eligible = if min_isr_changed { &[] } else { &truth.record.elr[..] };
    let electable = truth.record.isr.iter().chain(eligible);
    let missing =
        electable.into_iter().find(|entry| !maximal.contains(&entry.id) && !is_refuted(etcd, **entry))?;
    Some(format!("partition {partition}: leader {} does not count broker {}", leader.id, missing.id))
}

/// Rule L4: a broker that a pending ISR change would add counts as long as that change may still be carried
/// out.
fn forgets(process: &Process, core: &Leader, partition: i32) -> Option<String> {
    let read = core.committed.partition_epoch;
    let may_land = process.isr_changes(partition, core.epoch).filter(|change| change.read == read);
    let added = may_land.flat_map(|change| &change.value.value.isr);
    let missing = added.into_iter().find(|entry| !core.maximal().contains(&entry.id))?;
    Some(format!("{} does not count broker {}, whom it is adding (rule L4)", process.id, missing.id))
}

/// Rule L3, the converse: only the maximal ISR and replicas that may join it hold the high watermark back
/// (N16).
fn stalls(process: &Process, replica: &Replica, core: &Leader) -> Option<String> {
    if replica.high_watermark >= replica.log.end() {
        return None;
    }
    let maximal = core.maximal();
    let image = &process.image;
    let behind_elr =
        core.committed.elr.iter().any(|entry| {
            image.replica_data(*entry) != ReplicaData::MaybeLost && !maximal.contains(&entry.id)
        });
    if core.isr_size() < core.min_isr() || behind_elr {
        return None;
    }
    let mut reached = replica.log.end();
    for id in core.committed.replicas.iter().filter(|id| **id != process.id) {
        let position = core.position_of(*id);
        if maximal.contains(id) {
            reached = reached.min(position?);
        } else if image.brokers.get(id).is_some_and(|live| !live.stopping) {
            reached = position.map_or(reached, |position| reached.min(position));
        }
    }
    let at = replica.high_watermark;
    (at < reached).then(|| {
        format!(
            "the high watermark of {} is held back at {at}, all in sync have {reached} (rule L3)",
            process.id
        )
    })
}

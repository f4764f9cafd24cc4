//! Checks each write of a partition's record as etcd executes it (rules E1, E4, L6, L13, U1, U2, U4, U5).

use std::collections::BTreeSet;

use ketcd_base::types::BrokerId;
use ketcd_metadata::backup::EPOCHS_SKIPPED;
use ketcd_metadata::image::ReplicaEntry;
use ketcd_metadata::keys::{BrokerImage, Key, PartitionImage, Record};
use ketcd_replication::members::effective_min_isr;

use super::etcd::Etcd;
use super::keys;

/// The registration of a broker in etcd: its epoch and value.
pub fn live(etcd: &Etcd, id: BrokerId) -> Option<(i64, BrokerImage)> {
    let stored = etcd.state.keys.get(&keys().bytes(&Key::BrokerLive(id)))?;
    let value = Record::<BrokerImage>::decode(&stored.value).unwrap().value;
    Some((stored.create_revision, value))
}

/// Whether the broker of this entry may have lost data since, by the current state of etcd.
pub fn is_refuted(etcd: &Etcd, entry: ReplicaEntry) -> bool {
    let intact = etcd.state.keys.get(&keys().bytes(&Key::BrokerIntact(entry.id)));
    entry.epoch.get() <= 0 || intact.is_some_and(|stored| stored.mod_revision > entry.epoch.get())
}

/// Whether the new leader was in neither the ISR nor the ELR with an entry that is intact: records may be
/// lost.
pub fn is_unclean(etcd: &Etcd, old: &PartitionImage, new: &PartitionImage) -> bool {
    let Some(leader) = new.leader else { return false };
    if new.leader == old.leader {
        return false;
    }
    let mut before = old.isr.iter().chain(&old.elr).filter(|entry| entry.id == leader.id);
    !before.any(|entry| !is_refuted(etcd, *entry))
}

/// The smallest and the largest `min.insync.replicas` of the run so far.
#[derive(Debug, Clone, Copy)]
pub struct MinIsrRange {
    pub least: usize,
    pub most: usize,
}

/// What is wrong with `new` as the successor of `old`. `losses`: a broker lost data before.
pub fn breach(
    etcd: &Etcd,
    old: &PartitionImage,
    new: &PartitionImage,
    mins: MinIsrRange,
    unclean: bool,
    losses: bool,
) -> Option<String> {
    let lost_data = |entry: &ReplicaEntry| is_refuted(etcd, *entry);
    let has = |entries: &[ReplicaEntry], id| entries.iter().any(|entry| entry.id == id);
    let moved = new.leader_epoch != old.leader_epoch;
    let grown = new.leader_epoch.get() - old.leader_epoch.get();
    // After an accepted restore of etcd, an election skips the epochs that the restored etcd may lack
    // (rule E13).
    if moved && grown != 1 && (etcd.generation == 0 || grown < EPOCHS_SKIPPED) {
        return Some(format!("leader epoch {} follows {} (rule E1)", new.leader_epoch, old.leader_epoch));
    }
    if !moved && new.leader != old.leader {
        return Some("the leader changed without a new leader epoch (rule E1)".into());
    }
    let ids: BTreeSet<BrokerId> = new.isr.iter().map(|entry| entry.id).collect();
    if ids.len() != new.isr.len() || new.elr.iter().any(|entry| ids.contains(&entry.id)) {
        return Some("ISR and ELR contain a broker twice (rule U2)".into());
    }
    if let Some(leader) = new.leader
        && !ids.contains(&leader.id)
        && !lost_data(&leader)
    {
        return Some(format!("leader {} is not in its ISR (rule L6)", leader.id));
    }
    if ids.iter().any(|id| !new.replicas.contains(id)) {
        return Some("the ISR contains a broker that is not a replica".into());
    }
    let changed = new.isr != old.isr || moved;
    if changed && let Some(kept) = new.isr.iter().chain(&new.elr).find(|entry| lost_data(entry)) {
        return Some(format!(
            "broker {} is kept although it may have lost data since epoch {} (N44)",
            kept.id, kept.epoch
        ));
    }
    let is_removed_copy = |entry: &&ReplicaEntry| {
        !new.replicas.contains(&entry.id) && !old.adding.contains(&entry.id) && !lost_data(entry)
    };
    let added = old.adding.iter().filter(|id| new.replicas.contains(id)).count();
    if old.isr.iter().filter(is_removed_copy).count() > added
        && let Some(behind) = new.replicas.iter().find(|id| !ids.contains(id))
    {
        return Some(format!("in-sync copies are removed although broker {behind} is out of sync (rule U4)"));
    }
    let unclean_election = is_unclean(etcd, old, new);
    if unclean_election && !unclean {
        let better = old.isr.iter().chain(&old.elr).find(|entry| !lost_data(entry));
        if let Some(better) = better {
            return Some(format!(
                "unclean election although broker {} may have all records (rule U1)",
                better.id
            ));
        }
    }
    if unclean_election && !new.recovering {
        return Some("unclean election without the recovering flag (rules U1, U4)".into());
    }
    for entry in new.isr.iter().filter(|entry| !has(&old.isr, entry.id) && !moved) {
        match live(etcd, entry.id) {
            Some((epoch, value)) if epoch == entry.epoch.get() => {
                if value.stopping {
                    return Some(format!("broker {} is added although it is stopping (rule U5)", entry.id));
                }
            }
            other => {
                let now = other.map(|(epoch, _)| epoch);
                let id = entry.id;
                let epoch = entry.epoch;
                return Some(format!(
                    "broker {id} is added in epoch {epoch}, registered in {now:?} (rule E4)"
                ));
            }
        }
        if old.recovering {
            return Some(format!("broker {} is added before the recovery is recorded (rule L13)", entry.id));
        }
    }
    let enough = effective_min_isr(mins.least, new.replicas.len());
    let enough_for_all = effective_min_isr(mins.most, new.replicas.len());
    if changed && new.isr.len() >= enough_for_all && !new.elr.is_empty() {
        return Some("the ISR is large enough and the ELR is not empty (rule U2)".into());
    }
    if changed && new.isr.len() < enough && !unclean_election {
        let gone = old.isr.iter().chain(&old.elr).filter(|entry| {
            !lost_data(entry)
                    && !has(&new.isr, entry.id)
                    && new.replicas.contains(&entry.id)
                    // rule S9: its records are damaged
                    && !new.why.starts_with(&format!("broker {} withdraws", entry.id))
        });
        if let Some(forgotten) = gone.into_iter().find(|entry| !has(&new.elr, entry.id)) {
            return Some(format!(
                "broker {} left an ISR below the minimum and is not in the ELR (rule U2)",
                forgotten.id
            ));
        }
        if !losses && !unclean && enough == enough_for_all && new.isr.len() + new.elr.len() < enough {
            return Some("ISR and ELR together are smaller than min.insync.replicas (rule U2)".into());
        }
    }
    None
}

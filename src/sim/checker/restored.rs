//! What holds after etcd was restored from a backup (rule E13).
//!
//! A restored etcd lacks later leader epochs, changes of the in-sync sets and reports of lost data. So the
//! next leader of each partition is elected by the logs of its replicas. Still, no leader epoch is used
//! twice, and no acknowledged record is lost.

use ketcd_metadata::keys::{Key, PartitionImage, Record, TopicValue};

use super::{Checker, TrueState};
use crate::etcd::Etcd;
use crate::{keys, topic_id};

impl Checker {
    /// Handles a restore of etcd.
    pub fn restored(&mut self, etcd: &Etcd) {
        let topic = &etcd.state.keys[&keys().bytes(&Key::TopicById(topic_id()))];
        let topic = Record::<TopicValue>::decode(&topic.value).unwrap().value;
        for (partition, truth) in &mut self.truths {
            let key = keys().bytes(&Key::Partition(topic_id(), *partition));
            let assigned = || {
                let replicas = &topic.assignment[usize::try_from(*partition).unwrap()];
                TrueState::new(&topic, *partition, replicas).record
            };
            let stored = etcd.state.keys.get(&key);
            truth.record = stored.map_or_else(assigned, |stored| {
                Record::<PartitionImage>::decode(&stored.value).unwrap().value
            });
            truth.from_backup = true;
        }
        self.forgotten_losses = self.losses.len();
        self.counters.restores += 1;
    }
}

impl TrueState {
    /// Whether `new` elects the replica with the most complete log.
    pub(super) fn elects_by_logs(&self, new: &PartitionImage) -> bool {
        self.from_backup && new.leader_epoch != self.record.leader_epoch && new.why.ends_with("most complete")
    }
}

//! Finds the partitions whose newest records may be only on the disks of another broker with this id
//! (rule S9).
//!
//! For example, broker 1 has the only replica of a partition, and runs with the broker epoch 10. While it is
//! offline, a second broker starts with the id 1 by mistake, gets the epoch 20, and accepts records. When the
//! original returns with the epoch 30, its log is intact, and shows no sign of those records. But etcd shows
//! that the previous registration had the epoch 20, and these disks were last used in the epoch 10. The same
//! holds for disks from a snapshot that is older than the broker's last start.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerEpoch, TopicId};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use serde::{Deserialize, Serialize};

/// What a broker remembers of the registrations that have used its disks.
///
/// The names of the fields are part of the format of the file `ketcd-damage`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherDisks {
    /// The last registration that has used this broker's disks. `None` for new disks, which lack whole logs
    /// and report that instead.
    pub broker_epoch: Option<BrokerEpoch>,
    /// The partitions that may lack records. They stay until an operator accepts the loss.
    pub on_other_disks: BTreeSet<(TopicId, i32)>,
}

impl OtherDisks {
    /// Notes that the registration `me` uses this broker's disks, and follows the registration `previous`.
    /// `image` must be from before the elections that `me` wins, because they replace the entries of earlier
    /// registrations.
    pub fn note_registration(&mut self, image: &ClusterImage, me: ReplicaEntry, previous: BrokerEpoch) {
        let Some(last) = self.broker_epoch.replace(me.epoch).filter(|last| *last != me.epoch) else { return };
        // A restore writes the keys of earlier registrations at new revisions.
        let has_missed_registration = previous.get() > last.get().max(image.restored_revision);
        // After a change of the disks, a registration reports that data may be lost (rule B2).
        let has_reported_loss = image.intact.get(&me.id).is_some_and(|since| *since > last);
        if !has_missed_registration || !has_reported_loss {
            return;
        }

        self.on_other_disks.retain(|(topic, _)| !image.is_gone(*topic));
        for (topic, index, state) in image.partitions() {
            // A mirror gets its lost records again (rule M5).
            if was_alone_since(last, state, me)
                && topic.mod_revision < me.epoch.get()
                && !image.is_from_backup(topic, state)
                && image.mirror(topic.id).is_none()
            {
                self.on_other_disks.insert((topic.id, index));
            }
        }
    }
}

/// Whether a registration between `last` and `me` was the only replica that is known to have all committed
/// records. A partition's only replica leads without an election, so it leaves no entry.
fn was_alone_since(last: BrokerEpoch, state: &PartitionImage, me: ReplicaEntry) -> bool {
    if state.replicas.as_slice() == [me.id] {
        return true;
    }

    let mut members = state.leader.iter().chain(&state.isr).chain(&state.elr);
    members.clone().all(|member| member.id == me.id)
        && members.any(|member| last < member.epoch && member.epoch < me.epoch)
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerId;

    use super::*;

    fn entry(&(id, epoch): &(i32, i64)) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(epoch) }
    }

    /// The disks of broker 1 were last used in epoch 10, and it has registered with epoch 30.
    fn is_reported(isr: &[(i32, i64)], elr: &[(i32, i64)]) -> bool {
        let [isr, elr] = [isr, elr].map(|members| members.iter().map(entry).collect());
        let state = PartitionImage { isr, elr, ..PartitionImage::default() };
        was_alone_since(BrokerEpoch(10), &state, entry(&(1, 30)))
    }

    #[test]
    fn only_a_registration_that_these_disks_have_missed_counts() {
        assert_eq!([5, 10, 20, 30].map(|epoch| is_reported(&[(1, epoch)], &[])), [false, false, true, false]);
        assert!(is_reported(&[], &[(1, 20)]));
    }

    #[test]
    fn nothing_is_missing_if_another_broker_has_the_committed_records() {
        assert!(!is_reported(&[(1, 20), (2, 5)], &[]));
        assert!(!is_reported(&[(1, 20)], &[(2, 5)]));
    }
}

//! The queue of partitions whose ISR may have to change, and the partitions that health reports must check.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ketcd_base::types::TopicId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// A set of partitions in the order of the metadata: a transaction then changes adjacent ones, which is cheaper for every broker to apply.
#[derive(Default)]
pub struct PartitionSet {
    partitions: Mutex<BTreeMap<(TopicId, i32), Weak<Partition>>>,
    added: Notify,
}

impl PartitionSet {
    pub fn add(&self, partition: &Partition) {
        self.partitions.lock().insert(partition.id(), partition.downgrade());
        self.added.notify_one();
    }

    /// Removes and returns up to `most` partitions.
    pub fn take(&self, most: usize) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions.lock();
        std::iter::from_fn(|| partitions.pop_first())
            .filter_map(|(_, one)| one.upgrade())
            .take(most)
            .collect()
    }

    /// As [`PartitionSet::take`], but waits until there is one. Cancel safe.
    pub async fn next(&self, most: usize) -> Vec<Arc<Partition>> {
        loop {
            let taken = self.take(most);
            if !taken.is_empty() {
                return taken;
            }
            self.added.notified().await;
        }
    }

    /// Waits until the set has a partition. Only one task may wait for a set.
    pub async fn until_filled(&self) {
        while self.partitions.lock().is_empty() {
            self.added.notified().await;
        }
    }

    /// The partitions, which stay in the set.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions.lock();
        partitions.retain(|_, one| one.strong_count() > 0);
        partitions.values().filter_map(Weak::upgrade).collect()
    }
}

/// The work that partitions request from their broker, so that it need not poll all of them.
#[derive(Default)]
pub struct PartitionEvents {
    /// Partitions that clients use: they are checked first.
    pub busy: PartitionSet,
    /// Unused partitions: they are checked when there is time.
    pub idle: PartitionSet,
    /// Partitions that since the start were offline or cut off, waited long for a follower, or had a newer leader epoch than etcd.
    pub troubled: PartitionSet,
    /// Replicas that need a repair: they are offline because of their records, or must copy their logs again (rule F9).
    pub to_repair: PartitionSet,
    roles: Notify,
}

impl PartitionEvents {
    /// Requests that the newest image is applied again, for example because a replica went offline or came back online.
    pub fn request_roles(&self) {
        self.roles.notify_one();
    }

    /// Waits for [`PartitionEvents::request_roles`].
    pub async fn roles_requested(&self) {
        self.roles.notified().await;
    }
}

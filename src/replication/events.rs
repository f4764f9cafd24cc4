//! The queues through which partitions ask their broker for work: a check of the ISR, a repair, a look from
//! the health report, or a new application of the metadata image.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ketcd_base::types::TopicId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// A queue of partitions that holds each partition once, ordered by topic id and index as in the metadata. An
/// etcd transaction then changes adjacent partitions, which is cheaper for every broker to apply.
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

    /// Waits until the set has a partition, and then removes and returns up to `most` partitions. This method
    /// is cancel safe.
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

    /// Returns all partitions without removing them from the set.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions.lock();
        partitions.retain(|_, one| one.strong_count() > 0);
        partitions.values().filter_map(Weak::upgrade).collect()
    }
}

/// The work that partitions request from their broker, so that it need not poll all of them.
#[derive(Default)]
pub struct PartitionEvents {
    /// Partitions whose state in etcd may have to change, and that clients use or that are going offline. The
    /// broker checks them first.
    pub busy: PartitionSet,
    /// Unused partitions whose state in etcd may have to change. The broker checks them when it has time.
    pub idle: PartitionSet,
    /// Partitions that the health report must look at. At some time since the broker started, each of them
    /// was offline, was cut off from its followers, waited long for a follower, or had a newer leader epoch
    /// than etcd.
    pub troubled: PartitionSet,
    /// Replicas whose [life](crate::lifecycle) must observe them, because their logs fail, they are offline
    /// with missing or damaged records, or they must copy their logs again (rule F9).
    pub to_observe: PartitionSet,
    roles: Notify,
}

impl PartitionEvents {
    /// Asks the broker to apply the newest metadata image again, for example because a replica went offline
    /// or came back online.
    pub fn request_roles(&self) {
        self.roles.notify_one();
    }

    /// Waits until [`PartitionEvents::request_roles`] is called.
    pub async fn roles_requested(&self) {
        self.roles.notified().await;
    }
}

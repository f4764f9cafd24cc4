//! The queue of partitions whose ISR may have to change, and the partitions that an operator should know of.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;
use crate::types::TopicId;

/// Partitions, each once. In the order of the metadata: a transaction then changes neighbours, which costs each broker less.
#[derive(Default)]
pub struct PartitionSet {
    partitions: Mutex<BTreeMap<(TopicId, i32), Weak<Partition>>>,
    added: Notify,
}

impl PartitionSet {
    pub fn add(&self, partition: &Partition) {
        let id = (partition.topic_id(), partition.name().partition);
        self.partitions.lock().insert(id, partition.downgrade());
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

    /// The partitions, which stay in the set.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions.lock();
        partitions.retain(|_, one| one.strong_count() > 0);
        partitions.values().filter_map(Weak::upgrade).collect()
    }
}

/// What partitions ask of their broker, so that it need not look at all of them.
#[derive(Default)]
pub struct IsrCheckQueue {
    /// To check now: clients use them.
    pub busy: PartitionSet,
    /// To check when there is time.
    pub idle: PartitionSet,
    /// Since the start, they were out of service, waited long for a follower, or had a newer leader epoch than etcd.
    pub troubled: PartitionSet,
    roles: Notify,
}

impl IsrCheckQueue {
    /// Requests that the newest image is applied again, because a partition went out of service or came back.
    pub fn request_roles(&self) {
        self.roles.notify_one();
    }

    /// Waits for [`IsrCheckQueue::request_roles`].
    pub async fn roles_requested(&self) {
        self.roles.notified().await;
    }
}

//! The queue of partitions whose ISR may have to change.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;
use crate::types::TopicId;

/// Queued partitions, each once, until [`IsrCheckQueue::take`].
#[derive(Default)]
pub struct IsrCheckQueue {
    /// In the order of the metadata: a transaction then changes neighbours, which costs each broker less.
    partitions: Mutex<BTreeMap<(TopicId, i32), Weak<Partition>>>,
    added: Notify,
    roles: Notify,
}

impl IsrCheckQueue {
    pub fn push(&self, id: (TopicId, i32), partition: &Weak<Partition>) {
        let mut queued = self.partitions.lock();
        queued.insert(id, Weak::clone(partition));
        drop(queued);
        self.added.notify_one();
    }

    /// Waits until a partition is queued.
    pub async fn queued(&self) {
        self.added.notified().await;
    }

    /// Requests that the newest image is applied again, because a partition went out of service or came back.
    pub fn request_roles(&self) {
        self.roles.notify_one();
    }

    /// Waits for [`IsrCheckQueue::request_roles`].
    pub async fn roles_requested(&self) {
        self.roles.notified().await;
    }

    /// Takes all queued partitions.
    pub fn take(&self) -> Vec<Arc<Partition>> {
        let queued = std::mem::take(&mut *self.partitions.lock());
        queued.into_values().filter_map(|partition| partition.upgrade()).collect()
    }
}

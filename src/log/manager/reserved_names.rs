//! The names of logs that are being deleted. A new log of such a name waits.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use ketcd_base::types::TopicPartition;
use ketcd_base::types::mutation::{Mutation, mutated};
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::partition_log::Log;
use crate::partition_log::writer_queue::Closed;

/// The names of logs that are being deleted.
#[derive(Debug, Default)]
pub(super) struct ReservedNames {
    taken: Mutex<HashMap<TopicPartition, NameState>>,
    /// Tracks the existing [`ReservedName`]s.
    deletions: TaskTracker,
}

/// The state of one name.
#[derive(Debug, Default)]
struct NameState {
    /// Logs of this name that are being deleted.
    deletions: usize,
    /// Logs that were opened since. Each waits for the deletion of the one before it.
    waiting: VecDeque<(Arc<Log>, Closed)>,
}

/// Reserves a name until it is dropped.
#[derive(Debug)]
pub(super) struct ReservedName {
    names: Arc<ReservedNames>,
    partition: TopicPartition,
    _counted: TaskTrackerToken,
}

impl ReservedNames {
    /// Reserves the name of a log that is to be deleted.
    pub fn take(self: &Arc<Self>, partition: &TopicPartition) -> ReservedName {
        self.taken.lock().entry(partition.clone()).or_default().deletions += 1;
        ReservedName {
            names: Arc::clone(self),
            partition: partition.clone(),
            _counted: self.deletions.token(),
        }
    }

    /// Makes a new log wait if its name is reserved. Must be called before the first request to the log.
    pub fn wait_for_name(&self, log: &Arc<Log>) {
        if let Some(name) = self.taken.lock().get_mut(log.partition())
            && !mutated(Mutation::S10NameTooEarly)
        {
            name.waiting.push_back((Arc::clone(log), log.hold()));
        }
    }

    /// Waits until no log is being deleted.
    pub async fn all_free(&self) {
        self.deletions.close();
        self.deletions.wait().await;
    }
}

impl Drop for ReservedName {
    fn drop(&mut self) {
        let mut taken = self.names.taken.lock();
        let Some(name) = taken.get_mut(&self.partition) else { return };
        name.deletions -= 1;
        let next = name.waiting.pop_front();
        if name.deletions == 0 {
            taken.remove(&self.partition);
        }
        drop(taken);
        if let Some((next, closed)) = next {
            next.release(closed);
        }
    }
}

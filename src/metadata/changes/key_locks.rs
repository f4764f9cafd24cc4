//! Serializes this broker's changes of one key: if they were sent concurrently, all but one of them would
//! conflict.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::keys::Key;

/// The queue of each key. Its size is bounded by the number of changes in progress.
#[derive(Debug, Default)]
pub(crate) struct KeyLocks(Mutex<HashMap<Key, Queue>>);

#[derive(Debug, Default)]
struct Queue {
    /// The number of changes that hold the lock or wait for it.
    changes: usize,
    lock: Arc<tokio::sync::Mutex<()>>,
}

/// A place in the queue of a key. Dropping it lets the next change begin.
pub(super) struct KeyGuard<'a> {
    key_locks: &'a KeyLocks,
    key: &'a Key,
    held: Option<OwnedMutexGuard<()>>,
}

impl KeyLocks {
    /// Waits for the end of all earlier changes of `key`.
    pub(super) async fn take<'a>(&'a self, key: &'a Key) -> KeyGuard<'a> {
        let lock = {
            let mut queues = self.0.lock();
            let queue = queues.entry(key.clone()).or_default();
            queue.changes += 1;
            Arc::clone(&queue.lock)
        };
        // The guard is created before the wait, so that a caller who stops waiting leaves the queue.
        let mut place = KeyGuard { key_locks: self, key, held: None };
        place.held = Some(lock.lock_owned().await);
        place
    }
}

impl Drop for KeyGuard<'_> {
    fn drop(&mut self) {
        let mut queues = self.key_locks.0.lock();
        let Some(queue) = queues.get_mut(self.key) else { return };
        queue.changes -= 1;
        if queue.changes == 0 {
            queues.remove(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_changes_of_the_same_key_wait_and_no_queue_is_left() {
        let key_locks = KeyLocks::default();
        let key = Key::Cluster;
        let other = Key::ProducerIds;
        let first = key_locks.take(&key).now_or_never().unwrap();
        assert!(key_locks.take(&key).now_or_never().is_none());
        assert!(key_locks.take(&other).now_or_never().is_some());
        drop(first);
        assert!(key_locks.take(&key).now_or_never().is_some());
        assert!(key_locks.0.lock().is_empty());
    }
}

//! Downloads in memory, within a budget. No call waits: a miss starts one download, which all readers share
//! and which outlives their requests.
//!
//! Downloads that do not fit wait in the order of their arrival. What was just downloaded is not evicted
//! before its reader had the time to come back, so any number of readers make progress.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::task;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::error::TierResult;

/// How long a reader may take to come back for what it has asked for.
const READER_RETURNS: Duration = Duration::from_secs(5);
/// How long an entry is safe from eviction after a read, and how long a failure or a finished entry is kept.
const SHORT: Duration = Duration::from_secs(1);
/// How long an entry that is partly read is safe from those that are only read ahead.
const READER_PAUSES: Duration = Duration::from_mins(1);
/// How long other entries are kept without a read, if nothing needs their memory. It is twice the default of
/// `max.poll.interval.ms`.
const UNUSED_MAX: Duration = Duration::from_mins(10);

/// Where a download begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    /// The name of an object.
    pub name: String,
    pub position: u64,
}

/// Wakes the readers of a partition.
pub(super) type Wake = Arc<dyn Fn() + Send + Sync>;

pub(super) type Download<V> = BoxFuture<'static, TierResult<V>>;

/// Why an entry is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A reader waits for it.
    Now,
    /// A reader will probably get there. It is downloaded only into spare memory.
    Ahead,
}

pub(super) struct Cache<V> {
    capacity_bytes: usize,
    runtime: Handle,
    state: Mutex<State<V>>,
    /// Held by the first download that waits for memory.
    queue: tokio::sync::Mutex<()>,
    has_room: Notify,
}

struct State<V> {
    entries: HashMap<Key, Entry<V>>,
    used_bytes: usize,
    /// The task that frees unused entries runs.
    is_expiring: bool,
}

struct Entry<V> {
    /// `None` until the download has ended.
    value: Option<TierResult<V>>,
    /// 0 while it waits for memory.
    size_bytes: usize,
    stage: Stage,
    /// When it last entered its stage.
    since: Instant,
}

/// In the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Its reader has all that it needs, or the download has failed.
    Finished,
    /// It is read ahead, and no reader has asked for it yet.
    Ahead,
    /// A reader has got its value.
    InUse,
    /// A reader has asked for it, and has not got the value yet.
    Awaited,
}

impl<V> Entry<V> {
    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.since = Instant::now();
    }

    /// Whether it may be evicted for a download with this `need`.
    fn gives_way_to(&self, need: Need) -> bool {
        let is_free = match (self.stage, need) {
            (Stage::Finished, _) | (Stage::Ahead, Need::Now) => true,
            (Stage::InUse, Need::Now) => self.since.elapsed() >= SHORT,
            (Stage::InUse | Stage::Awaited, Need::Ahead) => self.since.elapsed() >= READER_PAUSES,
            _ => self.since.elapsed() >= READER_RETURNS,
        };
        is_free && matches!(self.value, Some(Ok(_)))
    }

    fn has_expired(&self) -> bool {
        let kept_for = if self.stage == Stage::Finished { SHORT } else { UNUSED_MAX };
        self.value.is_some() && self.since.elapsed() >= kept_for
    }
}

impl<V> State<V> {
    fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.used_bytes -= entry.size_bytes;
        }
    }

    /// Evicts entries until `bytes` more stay within `limit`, and counts them. An empty cache takes what a
    /// reader needs in any size.
    fn reserve(&mut self, bytes: usize, limit: usize, need: Need) -> bool {
        while self.used_bytes + bytes > limit && (self.used_bytes > 0 || need == Need::Ahead) {
            let evictable = self.entries.iter().filter(|(_, entry)| entry.gives_way_to(need));
            let Some((key, _)) = evictable.min_by_key(|(_, entry)| (entry.stage, entry.since)) else {
                return false;
            };
            self.remove(&key.clone());
        }
        self.used_bytes += bytes;
        true
    }
}

impl<V: Clone + Send + 'static> Cache<V> {
    pub fn new(capacity_bytes: usize, runtime: Handle) -> Arc<Self> {
        let state = Mutex::new(State { entries: HashMap::new(), used_bytes: 0, is_expiring: false });
        Arc::new(Self {
            capacity_bytes,
            runtime,
            state,
            queue: tokio::sync::Mutex::new(()),
            has_room: Notify::new(),
        })
    }

    pub fn used_bytes(&self) -> usize {
        self.state.lock().used_bytes
    }

    /// The value, if it is there. Otherwise `wake` is called when the caller should ask again.
    pub fn get(
        self: &Arc<Self>,
        key: Key,
        size_bytes: usize,
        need: Need,
        wake: &Wake,
        download: impl FnOnce() -> Download<V>,
    ) -> Poll<TierResult<V>> {
        let mut state = self.state.lock();
        if let Some(entry) = state.entries.get_mut(&key) {
            match (&entry.value, need) {
                (None, Need::Now) => entry.enter(Stage::Awaited),
                (Some(Ok(_)), Need::Now) => entry.enter(Stage::InUse),
                _ => {}
            }
            return entry.value.clone().map_or(Poll::Pending, Poll::Ready);
        }

        if need == Need::Ahead && !self.reserve_spare_memory(&mut state, size_bytes) {
            return Poll::Pending;
        }
        let since = Instant::now();
        let entry = match need {
            Need::Now => Entry { value: None, size_bytes: 0, stage: Stage::Awaited, since },
            Need::Ahead => Entry { value: None, size_bytes, stage: Stage::Ahead, since },
        };
        state.entries.insert(key.clone(), entry);

        if !state.is_expiring {
            state.is_expiring = true;
            task::spawn_on(&self.runtime, Arc::clone(self).expire());
        }
        drop(state);

        let cache = Arc::clone(self);
        let wake = Arc::clone(wake);
        let download = download();
        task::spawn_on(&self.runtime, async move {
            if need == Need::Ahead || cache.wait_for_memory(&key, size_bytes).await {
                cache.complete(&key, download.await);
            }
            wake();
        });
        Poll::Pending
    }

    /// Notes that a reader has all that it needs of an entry.
    pub fn finish(&self, key: &Key) {
        if let Some(entry) = self.state.lock().entries.get_mut(key) {
            entry.enter(Stage::Finished);
        }
        self.has_room.notify_one();
    }

    /// Reserves memory for a read ahead: within half of the capacity, and only if no download that a reader
    /// needs waits for memory.
    fn reserve_spare_memory(&self, state: &mut State<V>, size_bytes: usize) -> bool {
        let is_queue_empty = self.queue.try_lock().is_ok();
        is_queue_empty && state.reserve(size_bytes, self.capacity_bytes / 2, Need::Ahead)
    }

    /// Returns false if the readers have stopped asking: a consumer that is gone must not hold up the others.
    async fn wait_for_memory(&self, key: &Key, size_bytes: usize) -> bool {
        let _first = self.queue.lock().await;
        let is_abandoned =
            self.state.lock().entries.get(key).is_none_or(|entry| entry.since.elapsed() >= READER_RETURNS);
        if is_abandoned {
            self.state.lock().remove(key);
            return false;
        }

        while !self.state.lock().reserve(size_bytes, self.capacity_bytes, Need::Now) {
            // Entries also become free with time.
            let _ = timeout(SHORT / 4, self.has_room.notified()).await;
        }

        let mut state = self.state.lock();
        let Some(entry) = state.entries.get_mut(key) else { return false };
        entry.size_bytes = size_bytes;
        true
    }

    fn complete(&self, key: &Key, value: TierResult<V>) {
        let state = &mut *self.state.lock();
        let Some(entry) = state.entries.get_mut(key) else { return };

        if value.is_ok() {
            // The time that its reader has to come back begins now.
            entry.since = Instant::now();
        } else {
            state.used_bytes -= std::mem::take(&mut entry.size_bytes);
            entry.enter(Stage::Finished);
        }
        entry.value = Some(value);
        self.has_room.notify_one();
    }

    /// Frees unused entries, until there are none.
    async fn expire(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SHORT / 4).await;

            let state = &mut *self.state.lock();
            let expired = state.entries.extract_if(|_, entry| entry.has_expired());
            state.used_bytes -= expired.map(|(_, entry)| entry.size_bytes).sum::<usize>();

            if state.entries.is_empty() {
                state.entries = HashMap::new();
                state.is_expiring = false;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_of_a_slow_reader_gives_way_only_to_one_that_a_reader_waits_for() {
        let since = Instant::now() - Duration::from_secs(31);
        let entry = Entry { value: Some(Ok(())), size_bytes: 1, stage: Stage::InUse, since };
        assert!(!entry.has_expired() && !entry.gives_way_to(Need::Ahead));
        assert!(entry.gives_way_to(Need::Now));
    }
}

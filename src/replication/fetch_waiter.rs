//! Fetches that wait for changes of partitions (Kafka's purgatory).
//!
//! Each fetch session has one [`FetchWaiter`], which is registered once with each of its partitions; a fetch without a session has its own
//! while it waits. Every change adds the partition to the watch's list, as epoll does for files, so that the cost of a fetch depends on the
//! number of changed partitions only. The waiting task is woken once, when enough bytes are readable.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use foldhash::{HashMap, HashSet};
use ketcd_base::types::TopicId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The number of changes for which a [`FetchWaiter`] keeps its memory.
const KEPT_CHANGES: usize = 48;
/// The number of fetches for which a partition keeps its memory.
const KEPT_REGISTRATIONS: usize = 3;

/// The topic of a partition in a fetch: by id since v13, by name before.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TopicKey {
    /// Fetch v4-12. A request stores each name once.
    Name(Arc<str>),
    /// Fetch v13+.
    Id(TopicId),
}

impl TopicKey {
    /// Length of the name.
    pub fn name_bytes(&self) -> usize {
        match self {
            Self::Name(name) => name.len(),
            Self::Id(_) => 0,
        }
    }
}

/// A partition as the fetch names it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: TopicKey,
    pub index: i32,
}

/// Which records a fetch may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Readable {
    /// Committed ones: a consumer.
    #[default]
    Committed,
    /// All: a follower.
    Appended,
}

impl Readable {
    pub const fn for_reader(is_follower: bool) -> Self {
        if is_follower { Self::Appended } else { Self::Committed }
    }
}

/// The changed partitions of a fetch, each once, in the order of their first change.
#[derive(Debug, Default)]
pub struct FetchWaiter {
    readable: Readable,
    changes: Mutex<Changes>,
    /// The task is woken when this many bytes more are readable.
    lacking_bytes: AtomicI64,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Changes {
    order: VecDeque<PartitionKey>,
    queued: HashSet<PartitionKey>,
}

impl FetchWaiter {
    /// A watch without partitions: see [`FetchWaiters::add`].
    pub fn new(readable: Readable) -> Arc<Self> {
        Arc::new(Self { readable, ..Self::default() })
    }

    /// Adds a changed partition without waking the task.
    pub fn mark(&self, partition: &PartitionKey) {
        self.mark_all([partition]);
    }

    pub fn mark_all<'a>(&self, partitions: impl IntoIterator<Item = &'a PartitionKey>) {
        let mut changes = self.changes.lock();
        for partition in partitions {
            if changes.queued.insert(partition.clone()) {
                changes.order.push_back(partition.clone());
            }
        }
    }

    /// As [`FetchWaiter::mark`], but before all others.
    pub fn mark_first(&self, partition: &PartitionKey) {
        let mut changes = self.changes.lock();
        if !changes.queued.insert(partition.clone()) {
            changes.order.retain(|other| other != partition);
        }
        changes.order.push_front(partition.clone());
    }

    /// The changed partitions, without removing them from the list.
    pub fn peek(&self) -> Vec<PartitionKey> {
        self.changes.lock().order.iter().cloned().collect()
    }

    /// The number of changed partitions.
    pub fn marked(&self) -> usize {
        self.changes.lock().order.len()
    }

    /// As [`FetchWaiter::take`], but only the first partition.
    pub fn take_first(&self) -> Option<PartitionKey> {
        let mut changes = self.changes.lock();
        let first = changes.order.pop_front()?;
        changes.queued.take(&first)
    }

    /// `bytes` more are readable: wakes the task if these are enough.
    fn count_readable(&self, bytes: i64) {
        if self.lacking_bytes.fetch_sub(bytes, Ordering::AcqRel) <= bytes {
            self.wake.notify_one();
        }
    }

    /// Takes the changed partitions. Later changes are returned by the next call: call this first, then read the partitions.
    pub fn take(&self) -> Vec<PartitionKey> {
        let mut changes = self.changes.lock();
        let taken: Vec<_> = changes.order.drain(..).collect();
        changes.queued.clear();
        // The next changes need no allocation, but a burst does not keep its memory.
        changes.order.shrink_to(KEPT_CHANGES);
        changes.queued.shrink_to(KEPT_CHANGES);
        taken
    }

    /// Sets how many bytes must become readable before the task is woken; 0 for any change. Set 0 before reading the partitions, so that
    /// changes during the read are not missed.
    pub fn wake_after(&self, bytes: i64) {
        self.lacking_bytes.store(bytes, Ordering::Release);
    }

    /// Waits until enough bytes are readable, or the role of a partition changes. May return too early: the caller then reads and waits
    /// again. Wakes one waiting task.
    pub fn woken(&self) -> Notified<'_> {
        self.wake.notified()
    }

    /// Wakes the tasks that have called [`FetchWaiter::woken`] by now, and no later one.
    pub fn wake_all(&self) {
        self.wake.notify_waiters();
    }

    /// Wakes another waiting task. For a task that was woken but does not read the changes.
    pub fn wake_next(&self) {
        self.wake.notify_one();
    }
}

/// The fetches that watch one partition, by the address of their waiter. A registration keeps that address from being used again.
#[derive(Debug, Default)]
pub struct FetchWaiters(Mutex<HashMap<usize, Registration>>);

#[derive(Debug)]
struct Registration {
    watch: Weak<FetchWaiter>,
    /// The name that this fetch has for the partition.
    partition: PartitionKey,
}

impl FetchWaiters {
    /// Adds changes of this partition to `watch`, under the name `partition`, until the watch is dropped. On average, the cost does not
    /// depend on the number of other fetches.
    #[inline]
    pub fn add(&self, watch: &Arc<FetchWaiter>, partition: &PartitionKey) {
        let mut watches = self.0.lock();
        if watches.len() == watches.capacity() {
            watches.retain(|_, other| other.watch.strong_count() > 0);
            // The next search is due when the number has doubled.
            let count = watches.len();
            watches.reserve(count);
        }

        let new = || Registration { watch: Arc::downgrade(watch), partition: partition.clone() };
        watches.entry(Arc::as_ptr(watch).addr()).or_insert_with(new);
    }

    /// Marks this partition as changed for the fetches that `concerns` returns true for, and tells them with `tell`.
    fn changed(&self, concerns: impl Fn(Readable) -> bool, tell: impl Fn(&FetchWaiter)) {
        let mut watches = self.0.lock();
        let registered = watches.len();
        watches.retain(|_, Registration { watch, partition }| {
            let Some(watch) = watch.upgrade() else { return false };
            if concerns(watch.readable) {
                watch.mark(partition);
                tell(&watch);
            }
            true
        });

        // A table that a burst has left behind would slow down each change.
        if watches.capacity() > 8 * registered.max(KEPT_REGISTRATIONS) {
            watches.shrink_to(2 * registered);
        }
    }

    /// `bytes` more are readable for the fetches of this kind.
    pub fn grew(&self, readable: Readable, bytes: i64) {
        self.changed(|of| of == readable, |watch| watch.count_readable(bytes));
    }

    /// The high watermark changed. Followers see it at their next fetch, or immediately with `wake`.
    pub fn offsets_changed(&self, wake: bool) {
        self.changed(
            |of| of == Readable::Appended,
            |watch| {
                if wake {
                    watch.wake_next();
                }
            },
        );
    }

    /// Records of the bucket have arrived, or will not: wakes the consumers.
    pub fn downloaded(&self) {
        self.changed(|of| of == Readable::Committed, FetchWaiter::wake_next);
    }

    /// The role changed: wakes every fetch.
    pub fn role_changed(&self) {
        self.changed(|_| true, FetchWaiter::wake_next);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::poll;

    use super::*;

    fn key(index: i32) -> PartitionKey {
        PartitionKey { topic: TopicKey::Name("t".into()), index }
    }

    async fn is_woken(watch: &FetchWaiter) -> bool {
        poll!(std::pin::pin!(watch.woken())).is_ready()
    }

    #[tokio::test]
    async fn wait_ends_when_enough_bytes_arrived_and_not_before() {
        let watches = FetchWaiters::default();
        let watch = FetchWaiter::new(Readable::Committed);
        watches.add(&watch, &key(0));
        watch.wake_after(100);
        watches.grew(Readable::Committed, 99);
        watches.grew(Readable::Appended, 99);
        assert!(!is_woken(&watch).await);
        watches.grew(Readable::Committed, 1);
        assert!(is_woken(&watch).await);
    }

    #[tokio::test]
    async fn change_of_role_wakes_every_fetch() {
        let watches = FetchWaiters::default();
        for readable in [Readable::Committed, Readable::Appended] {
            let watch = FetchWaiter::new(readable);
            watch.wake_after(i64::MAX);
            watches.add(&watch, &key(0));
            watches.role_changed();
            assert!(is_woken(&watch).await);
            assert_eq!(watch.take(), [key(0)]);
        }
    }

    #[tokio::test]
    async fn fetch_gets_each_changed_partition_once_and_wakes_only_if_requested() {
        let partitions = [3, 1].map(|_| FetchWaiters::default());
        let watch = FetchWaiter::new(Readable::Appended);
        let [third, first] = &partitions;
        third.add(&watch, &key(3));
        third.add(&watch, &key(3));
        first.add(&watch, &key(1));
        third.offsets_changed(false);
        first.offsets_changed(false);
        third.offsets_changed(false);
        assert!(!is_woken(&watch).await);
        assert_eq!(watch.take(), [key(3), key(1)]);
        third.offsets_changed(true);
        assert!(is_woken(&watch).await);
        watch.wake_next();
        assert!(is_woken(&watch).await);
        assert_eq!((watch.take(), watch.take()), (vec![key(3)], vec![]));
    }

    #[test]
    fn ended_fetch_is_removed_from_watches() {
        let watches = FetchWaiters::default();
        for _ in 0..500 {
            watches.add(&FetchWaiter::new(Readable::Committed), &key(0));
        }
        assert!(watches.0.lock().len() <= KEPT_REGISTRATIONS);
        watches.role_changed();
        assert!(watches.0.lock().is_empty());
    }
}

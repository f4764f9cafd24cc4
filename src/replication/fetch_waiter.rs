//! Lets fetches wait for changes of partitions, as Kafka's purgatory does.
//!
//! Each fetch session has one [`FetchWaiter`], which is registered once with each partition of the session. A
//! fetch without a session has a waiter of its own while it waits. When a partition changes, it adds itself
//! to the list of each registered waiter, much as a file does with epoll. So the cost of a fetch depends only
//! on the number of changed partitions. The waiting task is woken once, when enough bytes are readable.
//!
//! The fetches of a share group compete for the same records, so a partition knows only one [`GroupWaiter`]
//! for all of them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use foldhash::{HashMap, HashSet};
use ketcd_base::types::TopicId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The number of changed partitions for which a [`FetchWaiter`] keeps memory allocated between fetches.
const KEPT_CHANGES: usize = 48;
/// The number of registered fetches for which a partition keeps memory allocated, even if fewer are
/// registered.
const KEPT_REGISTRATIONS: usize = 3;

/// Identifies a topic in a Fetch request: by id from version 13 on, and by name in earlier versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TopicKey {
    /// The topic's name, in Fetch versions 4 to 12. All partitions of the topic in a request share the
    /// string.
    Name(Arc<str>),
    /// The topic's id, in Fetch version 13 and later.
    Id(TopicId),
}

impl TopicKey {
    /// Returns the length of the topic's name in bytes, or 0 for a topic id.
    pub fn name_bytes(&self) -> usize {
        match self {
            Self::Name(name) => name.len(),
            Self::Id(_) => 0,
        }
    }
}

/// Identifies a partition in the way that the Fetch request does.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: TopicKey,
    pub index: i32,
}

/// Which records a fetch may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Readable {
    /// Only committed records, which is what a consumer reads.
    #[default]
    Committed,
    /// All appended records, which is what a follower reads.
    Appended,
}

impl Readable {
    pub const fn for_reader(is_follower: bool) -> Self {
        if is_follower { Self::Appended } else { Self::Committed }
    }
}

/// Collects the partitions of a fetch that have changed, and wakes the task that waits for them. Each
/// partition is listed once, in the order of the first changes.
#[derive(Debug, Default)]
pub struct FetchWaiter {
    readable: Readable,
    changes: Mutex<Changes>,
    /// How many more bytes must become readable before the task is woken.
    lacking_bytes: AtomicI64,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Changes {
    order: VecDeque<PartitionKey>,
    queued: HashSet<PartitionKey>,
}

impl FetchWaiter {
    /// Creates a waiter that watches no partitions yet. [`FetchWaiters::add`] registers it with a partition.
    pub fn new(readable: Readable) -> Arc<Self> {
        Arc::new(Self { readable, ..Self::default() })
    }

    /// Lists `partition` as changed, without waking the task.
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

    /// Puts `partition` at the front of the list of changed partitions, without waking the task.
    pub fn mark_first(&self, partition: &PartitionKey) {
        let mut changes = self.changes.lock();
        if !changes.queued.insert(partition.clone()) {
            changes.order.retain(|other| other != partition);
        }
        changes.order.push_front(partition.clone());
    }

    /// Returns the changed partitions without removing them from the list.
    pub fn peek(&self) -> Vec<PartitionKey> {
        self.changes.lock().order.iter().cloned().collect()
    }

    /// Returns the number of changed partitions.
    pub fn marked(&self) -> usize {
        self.changes.lock().order.len()
    }

    /// Removes and returns the first changed partition. Call this before reading the partition, so that a
    /// change during the read lists it again.
    pub fn take_first(&self) -> Option<PartitionKey> {
        let mut changes = self.changes.lock();
        let first = changes.order.pop_front()?;
        changes.queued.take(&first)
    }

    /// Notes that `bytes` more bytes are readable, and wakes the task if it now has enough.
    fn count_readable(&self, bytes: i64) {
        if self.lacking_bytes.fetch_sub(bytes, Ordering::AcqRel) <= bytes {
            self.wake.notify_one();
        }
    }

    /// Removes and returns all changed partitions. Call this before reading them, so that the next call
    /// returns any partition that changes during the read.
    pub fn take(&self) -> Vec<PartitionKey> {
        let mut changes = self.changes.lock();
        let taken: Vec<_> = changes.order.drain(..).collect();
        changes.queued.clear();
        // Some capacity stays so that the next changes need no allocation, but the memory of a burst is
        // freed.
        changes.order.shrink_to(KEPT_CHANGES);
        changes.queued.shrink_to(KEPT_CHANGES);
        taken
    }

    /// Sets how many bytes must become readable before the task is woken. With 0, any new bytes wake it. Set
    /// 0 before reading the partitions, so that changes during the read are not missed.
    pub fn wake_after(&self, bytes: i64) {
        self.lacking_bytes.store(bytes, Ordering::Release);
    }

    /// Waits until enough bytes are readable, or until the role of a partition changes. It may return too
    /// early, in which case the caller reads and waits again. If several tasks wait, a change wakes only one
    /// of them.
    pub fn woken(&self) -> Notified<'_> {
        self.wake.notified()
    }

    /// Wakes all tasks that have already called [`FetchWaiter::woken`]. A task that calls it later is not
    /// woken.
    pub fn wake_all(&self) {
        self.wake.notify_waiters();
    }

    /// Wakes one waiting task, or the next task that waits. A task that was woken but does not read the
    /// changes calls this to pass the wake-up on.
    pub fn wake_next(&self) {
        self.wake.notify_one();
    }
}

/// Stands for fetches of which only one gets each committed record. The partition calls it under a lock, so
/// it must not call the partition.
pub trait GroupWaiter: Send + Sync {
    /// Wakes one fetch, because more records may be readable.
    fn wake_one(self: Arc<Self>);

    /// Wakes every fetch, because of a change that each of them must report to its client.
    fn wake_all(&self);
}

/// The fetches that watch one partition, keyed by the address of their waiter. Each entry holds a weak
/// reference to the waiter, which keeps that address from being reused.
#[derive(Debug, Default)]
pub struct FetchWaiters(Mutex<HashMap<usize, Registration>>);

#[derive(Debug)]
enum Registration {
    /// A fetch, with the key by which it names the partition.
    Fetch(Weak<FetchWaiter>, PartitionKey),
    Group(Weak<dyn GroupWaiter>),
}

impl Registration {
    fn is_in_use(&self) -> bool {
        match self {
            Self::Fetch(watch, _) => watch.strong_count() > 0,
            Self::Group(group) => group.strong_count() > 0,
        }
    }
}

impl FetchWaiters {
    /// Registers `watch` with this partition until `watch` is dropped. Each change of the partition is listed
    /// there under the key `partition`. On average, the cost of this call does not depend on the number of
    /// other fetches.
    #[inline]
    pub fn add(&self, watch: &Arc<FetchWaiter>, partition: &PartitionKey) {
        let new = || Registration::Fetch(Arc::downgrade(watch), partition.clone());
        self.register(Arc::as_ptr(watch).addr(), new);
    }

    /// Registers `group` with this partition until `group` is dropped.
    pub fn add_group(&self, group: &Arc<impl GroupWaiter + 'static>) {
        let new = || {
            let weak = Arc::downgrade(group);
            Registration::Group(weak)
        };
        self.register(Arc::as_ptr(group).addr(), new);
    }

    #[inline]
    fn register(&self, address: usize, new: impl FnOnce() -> Registration) {
        let mut watches = self.0.lock();
        if watches.len() == watches.capacity() {
            watches.retain(|_, other| other.is_in_use());
            // With this much room, the next search for dropped waiters comes only when the number of entries
            // has doubled.
            let count = watches.len();
            watches.reserve(count);
        }

        watches.entry(address).or_insert_with(new);
    }

    /// Lists this partition as changed in each waiter for whose kind `concerns` returns true, and then calls
    /// `tell` with that waiter. If the change concerns committed records, it calls `tell_group` with each
    /// [`GroupWaiter`].
    fn changed(
        &self,
        concerns: impl Fn(Readable) -> bool,
        tell: impl Fn(&FetchWaiter),
        tell_group: impl Fn(Arc<dyn GroupWaiter>),
    ) {
        let mut watches = self.0.lock();
        let registered = watches.len();
        watches.retain(|_, registration| {
            match registration {
                Registration::Fetch(watch, partition) => {
                    let Some(watch) = watch.upgrade() else { return false };
                    if concerns(watch.readable) {
                        watch.mark(partition);
                        tell(&watch);
                    }
                }
                Registration::Group(group) => {
                    let Some(group) = group.upgrade() else { return false };
                    if concerns(Readable::Committed) {
                        tell_group(group);
                    }
                }
            }
            true
        });

        // A large table that is left over from a burst of fetches would slow down each change.
        if watches.capacity() > 8 * registered.max(KEPT_REGISTRATIONS) {
            watches.shrink_to(2 * registered);
        }
    }

    /// Tells the fetches of the kind `readable` that they can read `bytes` more bytes.
    pub fn grew(&self, readable: Readable, bytes: i64) {
        self.changed(|of| of == readable, |watch| watch.count_readable(bytes), GroupWaiter::wake_one);
    }

    /// Tells the fetches of followers that the high watermark or the log start offset has changed. With
    /// `wake`, waiting fetches are woken at once. Otherwise the followers learn of the change with their next
    /// response.
    pub fn offsets_changed(&self, wake: bool) {
        self.changed(
            |of| of == Readable::Appended,
            |watch| {
                if wake {
                    watch.wake_next();
                }
            },
            drop,
        );
    }

    /// Wakes the fetches of consumers, because a download from the bucket has finished or failed.
    pub fn downloaded(&self) {
        self.changed(|of| of == Readable::Committed, FetchWaiter::wake_next, GroupWaiter::wake_one);
    }

    /// Wakes every fetch, because the role of this replica has changed.
    pub fn role_changed(&self) {
        self.changed(|_| true, FetchWaiter::wake_next, |group| group.wake_all());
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

//! Fetchers copy the logs of leaders to the replicas of this broker (Kafka's `ReplicaFetcherManager`).
//!
//! The partitions of each leader are divided into `num.replica.fetchers` shards, and a shard has a [`worker`]
//! of each [`WorkerKind`]. Each has one connection, one fetch session ([`session`]) and one long poll that a
//! change interrupts. [`response`] applies a response to a partition, and the [`Partition`] decides what is
//! allowed in a leader epoch.
//!
//! Reconciliation sets the leaders to follow ([`Fetchers::follow`], [`Fetchers::forget`]) and the addresses
//! of brokers ([`Fetchers::set_brokers`]). A partition whose role has ended refuses everything that belongs
//! to an earlier epoch.

mod failures;
mod inbox;
mod memory;
mod progress;
mod response;
mod session;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ketcd_base::types::throttle::SharedThrottle;
use ketcd_base::types::{BrokerId, LeaderEpoch, task};
use ketcd_config::ReplicationConfig;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use ketcd_replication::Partition;
use ketcd_security::client::ClientSecurity;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use self::failures::FailureReport;
use self::inbox::Inbox;
use self::memory::ResponseMemory;
use self::progress::{Progress, WorkerKind};
use self::worker::Worker;
use super::context::links::Links;
use super::context::partitions::PartitionId;
use super::peers::address_of;

/// Most threads that the workers of one kind share.
const THREADS_MAX: usize = 32;

/// All fetchers of this broker.
pub struct Fetchers {
    shared: Arc<FetcherContext>,
    state: Mutex<Following>,
}

/// State that all workers share.
struct FetcherContext {
    config: ReplicationConfig,
    security: Arc<ClientSecurity>,
    links: Arc<Links>,
    me: BrokerId,
    /// The current broker epoch of this broker. Every fetch contains it: positions of an earlier process do
    /// not count.
    epoch: AtomicI64,
    /// Replicas that are not fetched again until a restart, because their leaders lack committed records.
    stopped: Mutex<HashSet<PartitionId>>,
    /// Limits the fetches of partitions with [`Followed::is_throttled`]. One response may exceed the rate;
    /// the next fetch waits.
    throttle: SharedThrottle,
    response_memory: ResponseMemory,
}

#[derive(Default)]
struct Following {
    /// Started when the first partition is followed.
    runtimes: BTreeMap<WorkerKind, Runtime>,
    /// The partitions that are followed.
    followed: HashMap<PartitionId, Followed>,
    workers: HashMap<ShardId, Arc<Inbox>>,
    addresses: BTreeMap<BrokerId, Arc<str>>,
    stopped: bool,
}

/// A leader, and one of the `num.replica.fetchers` parts of its partitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ShardId {
    leader: BrokerId,
    shard: usize,
}

/// A partition that this broker follows.
#[derive(Clone)]
struct Followed {
    partition: Weak<Partition>,
    leader: BrokerId,
    epoch: LeaderEpoch,
    /// The partition record lists this broker in the ISR.
    in_sync: bool,
    /// It is copied at `follower.replication.throttled.rate`: it is not in sync, and a reassignment adds it
    /// or its topic lists it.
    is_throttled: bool,
    /// The workers keep this up to date, so comparisons leave it out.
    progress: Progress,
}

impl Followed {
    /// Whether both are the same replica in the same leader epoch.
    fn has_same_role(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.partition.ptr_eq(&other.partition)
    }
}

impl PartialEq for Followed {
    fn eq(&self, other: &Self) -> bool {
        self.has_same_role(other)
            && self.leader == other.leader
            && self.in_sync == other.in_sync
            && self.is_throttled == other.is_throttled
    }
}

impl Fetchers {
    /// Starts no thread before a partition is followed. The responses of all leaders share `response_bytes`.
    pub fn new(
        me: BrokerId,
        config: ReplicationConfig,
        response_bytes: usize,
        security: Arc<ClientSecurity>,
        links: Arc<Links>,
    ) -> Self {
        let shared = FetcherContext {
            config,
            security,
            links,
            me,
            epoch: AtomicI64::new(-1),
            stopped: Mutex::new(HashSet::new()),
            throttle: SharedThrottle::default(),
            response_memory: ResponseMemory::new(response_bytes),
        };
        Self { shared: Arc::new(shared), state: Mutex::default() }
    }

    /// Applies the addresses of all brokers, and the broker epoch of this one. Cost without changes: one
    /// comparison for each broker.
    pub fn set_brokers(&self, image: &ClusterImage, me: ReplicaEntry) {
        self.shared.epoch.store(me.epoch.get(), Ordering::Release);
        let listener = self.shared.config.inter_broker_listener.as_deref();
        let addresses: BTreeMap<BrokerId, Arc<str>> = image
            .brokers
            .values()
            .filter_map(|broker| Some((broker.id, address_of(broker, listener)?.into())))
            .collect();

        let mut state = self.state.lock();
        if state.addresses == addresses {
            return;
        }
        for (shard, inbox) in &state.workers {
            // A broker that is offline may return before its new address is known: keep the old one until
            // then.
            if let Some(address) = addresses.get(&shard.leader) {
                inbox.set_address(Some(Arc::clone(address)));
            }
        }
        state.addresses = addresses;
    }

    /// Limits the bytes per second that are fetched for throttled replicas.
    pub fn set_copy_rate(&self, bytes_per_second: f64) {
        self.shared.throttle.set_rate(bytes_per_second);
    }

    /// Applies the leader that `partition` follows now. `record` is the state that the partition has applied.
    /// Cheap if nothing changed.
    pub fn follow(&self, partition: &Arc<Partition>, record: &PartitionImage) {
        let index = partition.name().partition;
        let key = (partition.topic_id(), index);
        let me = self.shared.me;
        let is_in_isr = record.isr.iter().any(|entry| entry.id == me);
        let is_listed = || partition.log().config().throttled_followers.include(index, me);

        let followed = partition.following().map(|(leader, epoch)| Followed {
            partition: Arc::downgrade(partition),
            leader,
            epoch,
            in_sync: !record.recovering && is_in_isr,
            is_throttled: !is_in_isr && (record.adding.contains(&me) || is_listed()),
            progress: if record.adding.contains(&me) { Progress::Behind } else { Progress::Unknown },
        });
        self.set_followed(key, followed);
    }

    /// Stops following a partition that this broker no longer holds.
    pub fn forget(&self, key: PartitionId) {
        self.set_followed(key, None);
    }

    /// Tells the workers of the old and the new leader about a change. `None` stops following the partition.
    fn set_followed(&self, key: PartitionId, new: Option<Followed>) {
        let mut state = self.state.lock();
        if state.stopped || state.followed.get(&key) == new.as_ref() {
            return;
        }
        let old = match &new {
            Some(new) => state.followed.insert(key, new.clone()),
            None => state.followed.remove(&key),
        };

        let shard = shard_of(key, self.shared.config.fetchers);
        if let Some(old) = old
            && new.as_ref().is_none_or(|new| new.leader != old.leader)
            && let Some(inbox) = state.workers.get(&ShardId { leader: old.leader, shard })
        {
            inbox.set_partition(key, None);
        }
        if let Some(new) = new {
            let inbox = self.ensure_workers(&mut state, ShardId { leader: new.leader, shard });
            inbox.set_partition(key, Some(new));
        }
    }

    /// Returns the inbox of a shard, and starts its workers if they do not run yet.
    fn ensure_workers(&self, state: &mut Following, id: ShardId) -> Arc<Inbox> {
        if let Some(inbox) = state.workers.get(&id) {
            return Arc::clone(inbox);
        }

        let inbox = Arc::new(Inbox::default());
        inbox.set_address(state.addresses.get(&id.leader).cloned());

        for kind in WorkerKind::ALL {
            let runtime = state
                .runtimes
                .entry(kind)
                .or_insert_with(|| start_runtime(kind, self.shared.config.fetchers));
            let worker = Worker::new(id.leader, kind, Arc::clone(&self.shared), Arc::clone(&inbox));
            task::spawn_on(runtime.handle(), worker.run());
        }
        state.workers.insert(id, Arc::clone(&inbox));
        inbox
    }

    /// Makes all workers look at the links to their leaders.
    pub fn wake(&self) {
        for inbox in self.state.lock().workers.values() {
            inbox.wake();
        }
    }

    /// The failures that have lasted for at least `time`.
    pub fn failures(&self, time: Duration) -> Vec<FailureReport> {
        self.state.lock().workers.values().flat_map(|inbox| inbox.lasting_failures(time)).collect()
    }

    /// Continues all fetches on new threads, because the present ones may be blocked on a disk that hangs. A
    /// blocked worker ends when it continues; the partitions refuse what is outdated by then.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        std::mem::take(&mut state.runtimes).into_values().for_each(Runtime::shutdown_background);
        state.workers.clear();

        for (key, followed) in state.followed.clone() {
            let shard = shard_of(key, self.shared.config.fetchers);
            let inbox = self.ensure_workers(&mut state, ShardId { leader: followed.leader, shard });
            inbox.set_partition(key, Some(followed));
        }
    }

    /// Stops all fetchers permanently. Appends in progress are completed or refused.
    pub fn stop(&self) {
        let runtimes = {
            let mut state = self.state.lock();
            state.stopped = true;
            state.workers.clear();
            state.followed.clear();
            std::mem::take(&mut state.runtimes)
        };
        runtimes.into_values().for_each(Runtime::shutdown_background);
    }
}

impl Drop for Fetchers {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Copies have their own threads, because the append of a large response takes milliseconds.
fn start_runtime(kind: WorkerKind, fetchers: usize) -> Runtime {
    let name = match kind {
        WorkerKind::Live => "ketcd-fetcher",
        WorkerKind::Copy => "ketcd-copy",
    };
    Builder::new_multi_thread()
        .worker_threads(fetchers.clamp(1, THREADS_MAX))
        .thread_name(name)
        .enable_all()
        .build()
        .expect("threads can be started")
}

/// Returns the shard of a partition: always the same one. A leader has every n-th partition of a topic, so a
/// remainder would leave shards empty. Fibonacci hashing spreads them for any n.
fn shard_of((topic, partition): PartitionId, fetchers: usize) -> usize {
    let (high, low) = topic.uuid().as_u64_pair();
    let hash =
        (high ^ low).wrapping_add(u64::from(partition.unsigned_abs())).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    usize::try_from((u128::from(hash) * fetchers as u128) >> u64::BITS).unwrap_or(0)
}

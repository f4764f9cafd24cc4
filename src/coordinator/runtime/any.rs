//! The interface through which a broker runs a coordinator of any kind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use ketcd_base::types::Moment;
use ketcd_metadata::image::ClusterImage;
use tokio_util::sync::CancellationToken;

use super::handle::{Coordinator, OwnedPartition};
use super::options::RuntimeOptions;
use super::owned_partition::OwnedShard;
use super::partitioner;
use super::shard::Shard;
use super::totals::Totals;

/// A coordinator of any kind.
pub trait AnyCoordinator: Send + Sync {
    /// Its configuration.
    fn options(&self) -> &RuntimeOptions;

    /// The partition of the internal topic for `key`: Kafka's partitioner,
    /// `abs(String.hashCode) mod partitions`.
    fn partition_of(&self, key: &str) -> i32;

    /// Sets the partitions that this broker leads. Loads new ones and those with a new epoch, and drops those
    /// that are missing in `led`. `partitions` is the number of partitions of the topic, 0 if it does not
    /// exist.
    fn lead(&self, partitions: i32, led: Vec<OwnedPartition>);

    /// Notifies every shard of a new image, if topics or brokers changed.
    fn image_changed(&self, image: &Arc<ClusterImage>);

    /// Handles deadlines until `stop`: sleeps until the earliest one of all shards, and wakes when an earlier
    /// one is set.
    fn run_timers(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()>;

    /// Called when the broker stops: refuses new requests and answers parked ones with NOT_COORDINATOR.
    /// Responses that wait for the log are still sent.
    fn stop(&self);

    /// Drops all shards.
    fn step_down(&self);

    /// The number of shards, and how many of them are loaded.
    fn shard_counts(&self) -> (usize, usize);

    /// The counters since the start.
    fn totals(&self) -> Totals;
}

impl<S: Shard> AnyCoordinator for Coordinator<S> {
    fn options(&self) -> &RuntimeOptions {
        &self.shared.options
    }

    fn partition_of(&self, key: &str) -> i32 {
        let partitions = match self.partitions.load(Ordering::Acquire) {
            0 => self.shared.options.topic.partitions,
            partitions => partitions,
        };
        partitioner::partition_of(key, partitions)
    }

    fn lead(&self, partitions: i32, led: Vec<OwnedPartition>) {
        let _one_at_a_time = self.changing.lock();
        let before = self.shards.load_full();
        let mut after = BTreeMap::new();
        for led in led {
            let old = before.get(&led.index);
            let same =
                old.filter(|shard| (shard.topic, shard.epoch) == (led.topic, led.epoch) && !shard.is_gone());
            let shard = same.cloned().unwrap_or_else(|| {
                // ORDER: the old epoch ends before the new one starts to read.
                if let Some(old) = old {
                    old.resign();
                }
                OwnedShard::begin(led, Arc::clone(&self.shared))
            });
            after.insert(shard.index, shard);
        }
        for (index, old) in before.iter() {
            if !after.contains_key(index) {
                old.resign();
            }
        }
        self.partitions.store(partitions, Ordering::Release);
        self.shards.store(Arc::new(after));
    }

    fn image_changed(&self, image: &Arc<ClusterImage>) {
        let before = self.shared.image.swap(Arc::clone(image));
        if !before.topics.ptr_eq(&image.topics) || !before.brokers.ptr_eq(&image.brokers) {
            for shard in self.shards.load_full().values() {
                shard.image_changed();
            }
        }
    }

    fn run_timers(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let next = self.shared.timer_waker.next(|| self.next_deadline());
                let now = self.shared.now().moment;
                if next <= now {
                    self.tick(now);
                    continue;
                }
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = self.shared.timer_waker.earlier() => {}
                    () = tokio::time::sleep(next - now), if next != Moment::NEVER => {}
                }
            }
        })
    }

    fn stop(&self) {
        self.shared.stop();
        for shard in self.shards.load_full().values() {
            shard.end_parked();
        }
    }

    fn step_down(&self) {
        self.lead(self.partitions.load(Ordering::Acquire), Vec::new());
    }

    fn shard_counts(&self) -> (usize, usize) {
        let shards = self.shards.load();
        let loaded = shards.values().filter(|shard| shard.inspect(|_| ()).is_some()).count();
        (shards.len(), loaded)
    }

    fn totals(&self) -> Totals {
        *self.shared.totals.lock()
    }
}

impl<S: Shard> Coordinator<S> {
    fn next_deadline(&self) -> Moment {
        self.shards.load().values().map(|shard| shard.deadline()).min().unwrap_or(Moment::NEVER)
    }

    fn tick(&self, now: Moment) {
        for shard in self.shards.load_full().values().filter(|shard| shard.deadline() <= now) {
            shard.tick();
        }
    }
}

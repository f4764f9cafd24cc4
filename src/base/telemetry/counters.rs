//! Counters without contention between threads: atomics in several copies, which are added up when they are
//! read.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::types::enumeration;

/// The largest key of an API in Apache Kafka 4.3, plus one.
pub const API_KEY_END: usize = 93;

/// Number of copies of the request path's counters. Threads are assigned round-robin: with one data runtime
/// per core, up to 16 cores each have their own copy.
const SHARDS: usize = 16;

/// Upper limits of the duration buckets in nanoseconds: 50 us to 60 s. A last bucket without a limit contains
/// longer durations.
pub(super) const BUCKET_BOUNDS_NS: [u64; 19] = [
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    30_000_000_000,
    60_000_000_000,
];

enumeration! {
    /// The kinds of traffic that are counted.
    pub enum Flow {
        ReceivedBytes,
        SentBytes,
        ProducedRecords,
        ProducedBytes,
        /// For consumers, counted in offsets.
        FetchedRecords,
        /// For consumers.
        FetchedBytes,
        /// The part of it from partitions that this broker follows.
        FollowerFetchedBytes,
    }
}

/// The parts of the time of a Produce request, as the label `phase` names them.
pub const PRODUCE_PHASES: [&str; 3] = ["append", "followers", "throttle"];

/// A histogram of durations.
#[derive(Debug)]
pub(super) struct Durations {
    buckets: [AtomicU64; BUCKET_BOUNDS_NS.len() + 1],
    sum_ns: AtomicU64,
}

impl Durations {
    pub(super) const fn new() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKET_BOUNDS_NS.len() + 1], sum_ns: AtomicU64::new(0) }
    }

    pub(super) fn observe(&self, elapsed: Duration) {
        let elapsed_ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let bucket =
            BUCKET_BOUNDS_NS.iter().position(|bound| elapsed_ns <= *bound).unwrap_or(BUCKET_BOUNDS_NS.len());
        if let Some(bucket) = self.buckets.get(bucket) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_ns.fetch_add(elapsed_ns, Ordering::Relaxed);
    }
}

/// The sum of several [`Durations`].
#[derive(Debug, Default, Clone)]
pub(super) struct DurationTotals {
    pub(super) buckets: [u64; BUCKET_BOUNDS_NS.len() + 1],
    pub(super) sum_ns: u64,
}

impl DurationTotals {
    pub(super) fn add(&mut self, durations: &Durations) {
        for (total, bucket) in self.buckets.iter_mut().zip(&durations.buckets) {
            *total = total.wrapping_add(bucket.load(Ordering::Relaxed));
        }
        self.sum_ns = self.sum_ns.wrapping_add(durations.sum_ns.load(Ordering::Relaxed));
    }

    pub(super) fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

/// One copy of the counters of the request path.
#[derive(Debug)]
#[repr(align(128))] // two cache lines, because CPUs prefetch adjacent lines in pairs
pub(super) struct CounterShard {
    /// Requests by API key. The last entry is for unknown keys.
    pub(super) requests: [Durations; API_KEY_END + 1],
    pub(super) produce_phases: [Durations; PRODUCE_PHASES.len()],
    pub(super) flows: [AtomicU64; Flow::ALL.len()],
}

static COUNTER_SHARDS: [CounterShard; SHARDS] = [const {
    CounterShard {
        requests: [const { Durations::new() }; _],
        produce_phases: [const { Durations::new() }; _],
        flows: [const { AtomicU64::new(0) }; _],
    }
}; _];
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: Cell<usize> = Cell::new(THREADS.fetch_add(1, Ordering::Relaxed));
}

/// The copy for the calling thread.
pub(super) fn shard() -> &'static CounterShard {
    let [first, ..] = &COUNTER_SHARDS;
    COUNTER_SHARDS.get(SHARD.get() % SHARDS).unwrap_or(first)
}

/// Every copy.
pub(super) fn all_shards() -> &'static [CounterShard] {
    &COUNTER_SHARDS
}

/// The sum of one counter over every copy.
pub fn total(flow: Flow) -> u64 {
    let copies = COUNTER_SHARDS.iter().filter_map(|shard| shard.flows.get(flow as usize));
    copies.map(|copy| copy.load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_counted_in_the_first_bucket_that_covers_it() {
        let durations = Durations::new();
        durations.observe(Duration::from_micros(50));
        durations.observe(Duration::from_micros(51));
        durations.observe(Duration::from_secs(61));
        let mut totals = DurationTotals::default();
        totals.add(&durations);
        assert_eq!(totals.buckets[0], 1);
        assert_eq!(totals.buckets[1], 1);
        assert_eq!(totals.buckets[BUCKET_BOUNDS_NS.len()], 1);
        assert_eq!(totals.count(), 3);
        assert_eq!(totals.sum_ns, 61_000_101_000);
    }
}

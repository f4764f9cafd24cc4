//! Counts, for the metrics, what clients have written to a partition of this broker and read from it.

use std::sync::atomic::{AtomicU64, Ordering};

/// The traffic of one partition since this broker opened it.
#[derive(Debug, Default)]
pub struct Traffic {
    produced_records: AtomicU64,
    produced_bytes: AtomicU64,
    fetched_bytes: AtomicU64,
}

/// The sum of the traffic of one or more partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of records that producers wrote.
    pub produced_records: u64,
    /// The size of the batches that producers wrote.
    pub produced_bytes: u64,
    /// The size of the batches that consumers fetched. Fetches of followers do not count.
    pub fetched_bytes: u64,
}

impl Traffic {
    /// Counts batches that a producer has appended.
    pub fn produced(&self, records: u64, bytes: usize) {
        self.produced_records.fetch_add(records, Ordering::Relaxed);
        self.produced_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts batches that were returned to a consumer.
    pub fn fetched(&self, bytes: usize) {
        self.fetched_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Adds these counts to `totals`.
    pub fn add_to(&self, totals: &mut Totals) {
        totals.produced_records += self.produced_records.load(Ordering::Relaxed);
        totals.produced_bytes += self.produced_bytes.load(Ordering::Relaxed);
        totals.fetched_bytes += self.fetched_bytes.load(Ordering::Relaxed);
    }
}

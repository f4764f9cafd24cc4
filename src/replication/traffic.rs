//! Metrics: what clients wrote to a partition of this broker and read from it.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters since this broker opened the partition.
#[derive(Debug, Default)]
pub struct Traffic {
    produced_records: AtomicU64,
    produced_bytes: AtomicU64,
    fetched_bytes: AtomicU64,
}

/// The sums over one or more partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Records that producers wrote.
    pub produced_records: u64,
    /// Bytes of their batches.
    pub produced_bytes: u64,
    /// Bytes of batches that consumers got; replication does not count.
    pub fetched_bytes: u64,
}

impl Traffic {
    /// Counts appended batches of a producer.
    pub fn produced(&self, records: u64, bytes: usize) {
        self.produced_records.fetch_add(records, Ordering::Relaxed);
        self.produced_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts batches returned to a consumer.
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

//! Keeps the times from which retention and compaction count the age of a segment.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ketcd_base::types::Millis;

/// The value of a segment's largest timestamp until that timestamp has been read from the disk.
pub(super) const UNKNOWN: Millis = Millis::MIN;

/// The times of a segment's records, as far as they have been looked up.
#[derive(Debug, Default)]
pub(crate) struct Timestamps {
    /// The largest timestamp of the records, or [`UNKNOWN`].
    largest: AtomicI64,
    /// Whether a largest timestamp from the time index has been compared with the last batches.
    pub is_confirmed: AtomicBool,
    /// The time from which `max.compaction.lag.ms` counts, once the cleaner has looked it up.
    pub first_written: OnceLock<Millis>,
}

impl Timestamps {
    /// Returns the times of a segment whose `largest` timestamp is given, or is [`UNKNOWN`].
    pub(super) fn with_largest(largest: Millis) -> Self {
        Self { largest: AtomicI64::new(largest), ..Self::default() }
    }

    /// Returns the largest timestamp in the segment, or `None` if it must be read from the disk first.
    pub fn largest(&self) -> Option<Millis> {
        let timestamp = self.largest.load(Ordering::Relaxed);
        (timestamp != UNKNOWN).then_some(timestamp)
    }

    /// Sets the largest timestamp, after an append or after reading it from the disk.
    pub fn set_largest(&self, timestamp: Millis) {
        self.largest.store(timestamp, Ordering::Relaxed);
    }
}

//! A share partition: the records of one partition in one share group, on the leader of the partition.
//!
//! A record is *available* until a member acquires it, and then locked for that member. The member accepts, rejects or releases it; a
//! lock that expires is a release. A released record is available again, unless it has reached the limit of deliveries.
//!
//! There is no I/O and no clock here. A step changes the memory at once; if it has raised [`SharePartition::version`], the caller stores
//! [`SharePartition::progress`] before it answers (rule G4).

mod acknowledgement;
mod acquisition;

use std::ops::Range;

use rangemap::RangeMap;

pub use self::acknowledgement::{Acknowledgements, Refused};
pub use self::acquisition::{Acquisition, LogBatch};
use super::progress::{Delivery, Outcome, Progress};
use crate::config::DeliveryRules;
use crate::types::Millis;

/// The holder of locks: one share session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub u64);

/// Who takes a step, when, and by which rules.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub holder: Holder,
    /// Of a monotonic clock.
    pub now_ms: Millis,
    pub rules: DeliveryRules,
}

impl Step {
    fn lock(&self) -> Lock {
        Lock { holder: self.holder, until_ms: self.now_ms + Millis::from(self.rules.lock_ms) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lock {
    holder: Holder,
    until_ms: Millis,
}

#[derive(Debug, Clone)]
pub struct SharePartition {
    progress: Progress,
    /// The acquired records. None of them is finished.
    locks: RangeMap<i64, Lock>,
    version: u64,
}

impl SharePartition {
    /// With the stored progress. Its version is 0.
    pub fn new(progress: Progress) -> Self {
        Self { progress, locks: RangeMap::new(), version: 0 }
    }

    pub const fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Rises with every step whose answer must wait until the progress is stored.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// When the next lock expires.
    pub fn next_expiry_ms(&self) -> Option<Millis> {
        self.locks.iter().map(|(_, lock)| lock.until_ms).min()
    }

    pub fn has_locks(&self, holder: Holder) -> bool {
        self.locks.iter().any(|(_, lock)| lock.holder == holder)
    }

    /// Gives up the records below `offset`: the log does not have them any more, or the group begins there.
    pub fn skip_to(&mut self, offset: i64) {
        if offset > self.progress.start() {
            self.progress.skip_to(offset);
            self.locks.remove(-1..offset);
            self.version += 1;
        }
    }

    /// Releases the records whose locks have expired, and returns their number.
    pub fn expire(&mut self, step: &Step) -> i64 {
        self.release_where(&step.rules, |lock| lock.until_ms <= step.now_ms)
    }

    /// Releases all records of a session that has ended.
    pub fn release_all(&mut self, step: &Step) {
        self.release_where(&step.rules, |lock| lock.holder == step.holder);
    }

    fn release_where(&mut self, rules: &DeliveryRules, ends: impl Fn(&Lock) -> bool) -> i64 {
        let ended = self.locks.iter().filter(|(_, lock)| ends(lock));
        let ended: Vec<Range<i64>> = ended.map(|(offsets, _)| offsets.clone()).collect();
        let count = ended.iter().map(|offsets| offsets.end - offsets.start).sum();
        for offsets in ended {
            self.end_delivery(offsets, Outcome::Unfinished, rules);
        }
        count
    }

    /// Ends the delivery of acquired records.
    fn end_delivery(&mut self, offsets: Range<i64>, outcome: Outcome, rules: &DeliveryRules) {
        self.locks.remove(offsets.clone());
        self.progress.advance(offsets, |before| {
            let count = before.count.saturating_add(1);
            let is_given_up = outcome == Outcome::Unfinished && count >= rules.deliveries_max;
            Delivery { outcome: if is_given_up { Outcome::Archived } else { outcome }, count }
        });
        self.version += 1;
    }

    /// The offset after the last record that was acquired or finished.
    fn end(&self) -> i64 {
        self.locks.last_range_value().map_or(0, |(offsets, _)| offsets.end).max(self.progress.end())
    }
}

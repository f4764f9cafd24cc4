//! Acquisition: a member gets the locks of available records, the oldest first.

use std::ops::Range;

use super::{SharePartition, Step};
use crate::coordinator::share::progress::{Delivery, Outcome};
use crate::protocol::share_fetch::AcquiredRecords;

/// A batch of the log.
#[derive(Debug, Clone)]
pub struct LogBatch {
    pub offsets: Range<i64>,
    /// False for markers, batches that compaction has emptied, and aborted records that the group does not read.
    pub is_deliverable: bool,
}

/// What one fetch acquires in one partition.
#[derive(Debug, Clone)]
pub struct Acquisition {
    /// The first offset that it has not looked at.
    next: i64,
    /// The number of records that it still wants.
    wanted: i64,
    /// It may get more records than it wants, to complete a batch.
    completes_batches: bool,
    /// An [`AcquiredRecords`] with this many records does not grow any more.
    batch_size: i64,
    pub acquired: Vec<AcquiredRecords>,
}

impl Acquisition {
    /// For [`SharePartition::next_to_read`]: finds the first record that a new fetch could acquire.
    pub const ANY_RECORD: Self = Self::new(1, false, 1);

    pub const fn new(wanted: i64, completes_batches: bool, batch_size: i64) -> Self {
        Self { next: 0, wanted, completes_batches, batch_size, acquired: Vec::new() }
    }

    /// Whether it has reached one of its limits.
    pub const fn is_complete(&self) -> bool {
        self.wanted <= 0
    }

    /// The number of acquired records.
    pub fn count(&self) -> i64 {
        self.acquired.iter().map(|records| records.last_offset - records.first_offset + 1).sum()
    }

    fn add(&mut self, offsets: &Range<i64>, deliveries: i16) {
        self.wanted -= offsets.end - offsets.start;
        let (first_offset, last_offset) = (offsets.start, offsets.end - 1);
        match self.acquired.last_mut() {
            Some(last)
                if (last.last_offset + 1, last.deliveries) == (first_offset, deliveries)
                    && first_offset - last.first_offset < self.batch_size =>
            {
                last.last_offset = last_offset;
            }
            _ => self.acquired.push(AcquiredRecords { first_offset, last_offset, deliveries }),
        }
    }
}

impl SharePartition {
    /// The offset from which the log must be read for `acquisition`; `None` if it can get no more records now.
    pub fn next_to_read(&self, step: &Step, acquisition: &Acquisition) -> Option<i64> {
        let first = self.available(acquisition.next..i64::MAX).next()?.0.start;
        (!acquisition.is_complete() && first < self.limit(step)).then_some(first)
    }

    /// Acquires the available records of `batch`, as far as the limits allow, and returns whether there were any. The log has no records
    /// between `from` and the batch.
    pub fn acquire(
        &mut self,
        step: &Step,
        acquisition: &mut Acquisition,
        from: i64,
        batch: &LogBatch,
    ) -> bool {
        let nothing_until = if batch.is_deliverable { batch.offsets.start } else { batch.offsets.end };
        self.archive(from..nothing_until);
        let offsets = acquisition.next.max(nothing_until)..batch.offsets.end;
        acquisition.next = acquisition.next.max(batch.offsets.end);
        let (wanted, limit) = (acquisition.wanted, self.limit(step));
        let mut has_acquired = false;
        for (offsets, delivery) in self.available(offsets).collect::<Vec<_>>() {
            let room = acquisition.wanted.min(limit - offsets.start);
            let suspects = suspects_at_once(step, delivery, batch);
            let most = match suspects {
                Some(_) if !acquisition.acquired.is_empty() => 0,
                _ if acquisition.completes_batches && wanted > 0 && (has_acquired || room > 0) => i64::MAX,
                _ => room,
            };
            let count = (offsets.end - offsets.start).min(most).min(suspects.unwrap_or(i64::MAX));
            if count > 0 {
                let offsets = offsets.start..offsets.start + count;
                acquisition.add(&offsets, delivery.count.saturating_add(1));
                self.locks.insert(offsets, step.lock());
                has_acquired = true;
            }
            if suspects.is_some() || offsets.start + count < offsets.end {
                acquisition.wanted = 0;
                break;
            }
        }
        has_acquired
    }

    /// No record from this offset on may be the first that is acquired of a batch. Those that were delivered before are below it, also if
    /// the rules have changed since.
    fn limit(&self, step: &Step) -> i64 {
        self.progress.start().saturating_add(step.rules.locks_max).max(self.end())
    }

    /// The available records among `offsets`, in order.
    fn available(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, Delivery)> + '_ {
        let unfinished = self.progress.states(offsets).filter(|(_, delivery)| !delivery.is_finished());
        unfinished.flat_map(|(offsets, delivery)| {
            self.locks.gaps(&offsets).map(|free| (free, delivery)).collect::<Vec<_>>()
        })
    }

    /// Finishes the available ones among offsets that have nothing to deliver.
    fn archive(&mut self, offsets: Range<i64>) {
        for (offsets, delivery) in self.available(offsets).collect::<Vec<_>>() {
            self.progress.advance(offsets, |_| Delivery { outcome: Outcome::Archived, ..delivery });
            self.version += 1;
        }
    }
}

/// For records of which half of the deliveries have failed: how many are delivered at once, and without others. One of them may make its
/// consumers fail, and must not take the rest with it. As in Kafka, the number halves with each delivery, and is 1 for the last.
fn suspects_at_once(step: &Step, delivery: Delivery, batch: &LogBatch) -> Option<i64> {
    let deliveries_max = step.rules.deliveries_max;
    let halvings = u32::try_from(delivery.count - ((deliveries_max + 1) / 2).max(2)).ok()? + 1;
    let part = (batch.offsets.end - batch.offsets.start).checked_shr(halvings).unwrap_or(0);
    Some(if delivery.count >= deliveries_max - 1 { 1 } else { part.max(1) })
}

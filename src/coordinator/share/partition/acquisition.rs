//! Acquisition: a member gets the locks of available records, the oldest first.

use std::ops::Range;

use ketcd_protocol::messages::share_fetch::AcquiredRecords;
use rangemap::RangeMap;

use super::{SharePartition, Step};
use crate::share::progress::{Delivery, RecordOutcome};

/// A batch of the log.
#[derive(Debug, Clone)]
pub struct LogBatch {
    pub offsets: Range<i64>,
    /// False for markers, batches that compaction has emptied, and aborted records that the group does not
    /// read.
    pub is_deliverable: bool,
}

/// What one fetch acquires in one partition.
#[derive(Debug, Clone)]
pub struct Acquisition {
    /// The first offset that it has not checked.
    next: i64,
    /// The number of records that it still wants.
    wanted: i64,
    /// It may get more records than it wants, to complete a batch.
    completes_batches: bool,
    /// An [`AcquiredRecords`] with this many records does not grow any more.
    batch_size: i64,
    /// The fetch has records of other partitions.
    follows_others: bool,
    /// It has archived offsets that have no record to deliver.
    has_archived: bool,
    pub acquired: Vec<AcquiredRecords>,
}

impl Acquisition {
    /// For [`SharePartition::next_to_read`]: finds the first record that a new fetch could acquire.
    pub const ANY_RECORD: Self = Self::new(1, false, 1);

    pub const fn new(wanted: i64, completes_batches: bool, batch_size: i64) -> Self {
        let follows_others = false;
        let has_archived = false;
        Self {
            next: 0,
            wanted,
            completes_batches,
            batch_size,
            follows_others,
            has_archived,
            acquired: Vec::new(),
        }
    }

    /// What is left for the next partition of the same fetch.
    pub const fn of_next_partition(&self) -> Self {
        let mut next = Self::new(self.wanted, self.completes_batches, self.batch_size);
        next.follows_others = self.has_records();
        next
    }

    /// Whether the fetch has records, of any partition.
    const fn has_records(&self) -> bool {
        self.follows_others || !self.acquired.is_empty()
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
        let first_offset = offsets.start;
        let last_offset = offsets.end - 1;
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
    /// The offset from which the log must be read for `acquisition`; `None` if it can get no more records
    /// now.
    pub fn next_to_read(&self, step: &Step, acquisition: &Acquisition) -> Option<i64> {
        let first = self.available(acquisition.next..i64::MAX).next()?.0.start;
        (!acquisition.is_complete() && first < self.limit(step)).then_some(first)
    }

    /// Acquires the available records of `batch`, as far as the limits allow, and returns whether there were
    /// any. The log has no records between `from` and the batch.
    pub fn acquire(
        &mut self,
        step: &Step,
        acquisition: &mut Acquisition,
        from: i64,
        batch: &LogBatch,
    ) -> bool {
        let nothing_until = if batch.is_deliverable { batch.offsets.start } else { batch.offsets.end };
        acquisition.has_archived |= self.archive(from..nothing_until);
        let offsets = acquisition.next.max(nothing_until)..batch.offsets.end;
        acquisition.next = acquisition.next.max(batch.offsets.end);

        let wanted = acquisition.wanted;
        let limit = self.limit(step);
        let mut has_acquired = false;
        for (offsets, delivery) in self.available(offsets).collect::<Vec<_>>() {
            let room = acquisition.wanted.min(limit - offsets.start);
            let suspects = throttled_batch_size(step, delivery, batch);
            let most = match suspects {
                Some(_) if acquisition.has_records() => 0,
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

    /// Ends an acquisition. The offsets that it has skipped are stored with the acknowledgement of its
    /// records, or now if it has none.
    pub const fn end_acquisition(&mut self, acquisition: &Acquisition) {
        if acquisition.has_archived && acquisition.acquired.is_empty() {
            self.version += 1;
        }
    }

    /// No record from this offset on may be the first that is acquired of a batch. Those that were delivered
    /// before are below it, also if the rules have changed since.
    ///
    /// Records that wait for their pause or for the dead-letter topic do not hold the others back, unless
    /// they are too many.
    fn limit(&self, step: &Step) -> i64 {
        let start = self.progress.start();
        let most = step.rules.locks_max;
        let oldest = self.in_delivery(start..i64::MAX).next().map_or(start, |(offsets, _)| offsets.start);
        let oldest = if oldest > start && self.waiting() >= most { start } else { oldest };
        oldest.saturating_add(most).max(self.end())
    }

    /// The number of records that are paused or archiving.
    fn waiting(&self) -> i64 {
        let known = 0..self.progress.end();
        let in_delivery = self.in_delivery(known.clone()).map(|(offsets, _)| offsets.end - offsets.start);
        self.progress.unfinished(known) - in_delivery.sum::<i64>()
    }

    /// The records among `offsets` that are available or acquired, in order.
    fn in_delivery(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, Delivery)> + '_ {
        let states = self.progress.states(offsets);
        without(states.filter(|(_, delivery)| delivery.outcome == RecordOutcome::Unfinished), &self.pauses)
    }

    /// The available records among `offsets`, in order.
    fn available(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, Delivery)> + '_ {
        without(self.in_delivery(offsets), &self.locks)
    }

    /// Archives the available ones among offsets that have no record to deliver. Returns whether there were
    /// any.
    fn archive(&mut self, offsets: Range<i64>) -> bool {
        let available: Vec<_> = self.available(offsets).collect();
        for (offsets, _) in &available {
            self.progress.advance(offsets.clone(), |_| Delivery::FINISHED);
        }
        !available.is_empty()
    }
}

/// The parts of `states` that `taken` does not cover.
fn without<T>(
    states: impl Iterator<Item = (Range<i64>, Delivery)>,
    taken: &RangeMap<i64, T>,
) -> impl Iterator<Item = (Range<i64>, Delivery)>
where
    T: Eq + Clone,
{
    states
        .flat_map(|(offsets, delivery)| taken.gaps(&offsets).map(|free| (free, delivery)).collect::<Vec<_>>())
}

/// For records of which half of the deliveries have failed: how many are delivered together, and without
/// others. One of them may make its consumers fail, and must not take the rest with it. As in Kafka, the
/// number halves with each delivery, and is 1 for the last.
fn throttled_batch_size(step: &Step, delivery: Delivery, batch: &LogBatch) -> Option<i64> {
    let deliveries_max = step.rules.deliveries_max;
    if delivery.count > 0 && delivery.count >= deliveries_max - 1 {
        return Some(1);
    }
    let halvings = u32::try_from(delivery.count - ((deliveries_max + 1) / 2).max(2)).ok()? + 1;
    let part = (batch.offsets.end - batch.offsets.start).checked_shr(halvings).unwrap_or(0);
    Some(part.max(1))
}

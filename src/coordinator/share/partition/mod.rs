//! A share partition: the records of one partition in one share group, on the leader of the partition.
//!
//! A record is *available* until a member acquires it, and then locked for that member. The member accepts,
//! rejects or releases it; a lock that expires is a release. A released record is available again, perhaps
//! after a pause, unless it has reached the limit of deliveries. Such a record, or a rejected one, is
//! *archiving* until it is in the group's dead-letter topic, if there is one.
//!
//! There is no I/O and no clock here. A step changes the memory immediately; if it has raised
//! [`SharePartition::version`], the caller stores [`SharePartition::progress`] before it answers (rule G4).

mod acknowledgement;
mod acquisition;

use std::ops::Range;

use ketcd_base::types::Moment;
use ketcd_config::DeliveryRules;
use rangemap::{RangeMap, RangeSet};

pub use self::acknowledgement::{AcknowledgeType, Acknowledgements, Refused};
pub use self::acquisition::{Acquisition, LogBatch};
use super::progress::{Delivery, Progress, RecordOutcome};

/// The owner of locks: one share session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LockOwner(pub u64);

impl LockOwner {
    /// For steps of the broker itself.
    pub const NONE: Self = Self(u64::MAX);
}

/// The input of a step: the lock owner, the time and the group's delivery rules.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub holder: LockOwner,
    /// Of a monotonic clock.
    pub now: Moment,
    pub rules: DeliveryRules,
}

impl Step {
    fn lock(&self) -> Lock {
        Lock { holder: self.holder, until: self.now.plus_ms(self.rules.lock_ms.into()) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lock {
    holder: LockOwner,
    until: Moment,
}

/// A record that waits for the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: i64,
    pub deliveries: i16,
    /// Otherwise it has reached the limit of deliveries.
    pub is_rejected: bool,
}

#[derive(Debug, Clone)]
pub struct SharePartition {
    progress: Progress,
    /// The acquired records. None of them is finished.
    locks: RangeMap<i64, Lock>,
    /// Released records that are not available before a time.
    pauses: RangeMap<i64, Moment>,
    /// The archiving records that were rejected at this leader. For the others, the reason is inferred from
    /// the delivery count.
    rejected: RangeSet<i64>,
    /// See [`SharePartition::take_discarded`].
    given_up: Vec<Range<i64>>,
    version: u64,
}

impl SharePartition {
    /// A share partition with the stored progress. Its version is 0.
    pub fn new(progress: Progress) -> Self {
        Self {
            progress,
            locks: RangeMap::new(),
            pauses: RangeMap::new(),
            rejected: RangeSet::new(),
            given_up: Vec::new(),
            version: 0,
        }
    }

    pub const fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Rises with every step whose response must wait until the progress is stored.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// When the next lock or pause ends.
    pub fn next_expiry(&self) -> Option<Moment> {
        let pauses = self.pauses.iter().map(|(_, until)| *until);
        self.locks.iter().map(|(_, lock)| lock.until).chain(pauses).min()
    }

    pub fn has_locks(&self, holder: LockOwner) -> bool {
        self.locks.iter().any(|(_, lock)| lock.holder == holder)
    }

    /// Finishes the records below `offset`, which the log does not have any more. Archiving ones still get
    /// their dead letters, and so may acquired ones.
    pub fn skip_to(&mut self, offset: i64) {
        let later =
            |it: Delivery| if it.outcome == RecordOutcome::Archiving { it } else { Delivery::FINISHED };
        if offset > self.progress.start() {
            self.pauses.remove(-1..offset);
            for offsets in self.locks.gaps(&(0..offset)) {
                self.version += u64::from(self.progress.advance(offsets, later));
            }
        }
    }

    /// Ends the pauses that are over, and releases the records whose locks have expired. Returns the number
    /// of these.
    pub fn expire(&mut self, step: &Step) -> i64 {
        let over = self.pauses.iter().filter(|(_, until)| **until <= step.now);
        for offsets in over.map(|(offsets, _)| offsets.clone()).collect::<Vec<_>>() {
            self.pauses.remove(offsets);
        }
        self.release_where(step, |lock| lock.until <= step.now)
    }

    /// Releases all records of a session that has ended.
    pub fn release_all(&mut self, step: &Step) {
        self.release_where(step, |lock| lock.holder == step.holder);
    }

    /// The archiving records, in order.
    pub fn dead_letters(&self, rules: &DeliveryRules) -> impl Iterator<Item = DeadLetter> {
        let all = self.progress.states(0..self.progress.end());
        all.filter(|(_, it)| it.outcome == RecordOutcome::Archiving).flat_map(move |(offsets, it)| {
            offsets.map(move |offset| {
                let is_rejected = it.count < rules.deliveries_max || self.rejected.contains(&offset);
                DeadLetter { offset, deliveries: it.count, is_rejected }
            })
        })
    }

    /// Finishes archiving records: the dead-letter topic has them, or the group has no such topic any more.
    pub fn finish_dead_letters(&mut self, letters: &[DeadLetter], are_written: bool) {
        for offsets in letters.iter().map(|letter| letter.offset..letter.offset + 1) {
            self.progress.advance(offsets.clone(), |_| Delivery::FINISHED);
            self.rejected.remove(offsets.clone());
            self.given_up.extend((!are_written).then_some(offsets));
        }
        self.version += 1;
    }

    /// The records that were discarded since the last call: no member accepted them, and no dead-letter topic
    /// has them.
    pub fn take_discarded(&mut self) -> Vec<Range<i64>> {
        std::mem::take(&mut self.given_up)
    }

    fn release_where(&mut self, step: &Step, ends: impl Fn(&Lock) -> bool) -> i64 {
        let ended = self.locks.iter().filter(|(_, lock)| ends(lock));
        let ended: Vec<Range<i64>> = ended.map(|(offsets, _)| offsets.clone()).collect();
        let count = ended.iter().map(|offsets| offsets.end - offsets.start).sum();
        for offsets in ended {
            self.apply(step, offsets, AcknowledgeType::Release);
        }
        count
    }

    /// Applies an acknowledgement to acquired records.
    fn apply(&mut self, step: &Step, offsets: Range<i64>, kind: AcknowledgeType) {
        if kind == AcknowledgeType::Renew {
            return self.locks.insert(offsets, step.lock());
        }

        self.locks.remove(offsets.clone());
        for (offsets, before) in self.progress.states(offsets).collect::<Vec<_>>() {
            let count = before.count.saturating_add(1);
            let after = match kind {
                AcknowledgeType::Accept | AcknowledgeType::Gap => Delivery::FINISHED,
                AcknowledgeType::Release if count < step.rules.deliveries_max => {
                    if let pause_ms @ 1.. = step.rules.pause_ms(count) {
                        self.pauses.insert(offsets.clone(), step.now.plus_ms(pause_ms));
                    }
                    Delivery { outcome: RecordOutcome::Unfinished, count }
                }
                _ if step.rules.has_dead_letter_topic => {
                    self.rejected.extend((kind == AcknowledgeType::Reject).then(|| offsets.clone()));
                    Delivery { outcome: RecordOutcome::Archiving, count }
                }
                _ => {
                    self.given_up.push(offsets.clone());
                    Delivery::FINISHED
                }
            };
            self.progress.advance(offsets, |_| after);
        }

        self.version += 1;
    }

    /// The offset after the last record that was acquired or finished.
    fn end(&self) -> i64 {
        self.locks.last_range_value().map_or(0, |(offsets, _)| offsets.end).max(self.progress.end())
    }
}

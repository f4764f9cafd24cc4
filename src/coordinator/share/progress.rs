//! The progress of a share group in a partition: the part of the state that survives a change of leaders.

use std::ops::Range;

use ketcd_protocol::messages::share_state::{NO_START, StateBatch};
use rangemap::RangeMap;

/// The delivery state of a record. A later variant never changes back to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum RecordOutcome {
    /// It is delivered again.
    #[default]
    Unfinished = 0,
    /// It was rejected or has reached the limit of deliveries, and is not in the dead-letter topic yet.
    Archiving = 3,
    /// It is not delivered again, for whatever reason.
    Finished = 4,
}

/// The state of a record. Of two states of one record, the greater is the later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Delivery {
    pub outcome: RecordOutcome,
    /// The number of its deliveries that have ended.
    pub count: i16,
}

impl Delivery {
    /// The state of all finished records, so that neighbours are one range.
    pub const FINISHED: Self = Self { outcome: RecordOutcome::Finished, count: 0 };

    pub fn is_finished(self) -> bool {
        self.outcome == RecordOutcome::Finished
    }
}

/// The start offset, below which all records are finished, and the states of the records from there on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    start: i64,
    /// Without those that have the default state.
    records: RangeMap<i64, Delivery>,
}

impl Progress {
    /// Nothing was delivered from `start` on, which may be [`NO_START`].
    pub fn at(start: i64) -> Self {
        Self { start: start.max(NO_START), records: RangeMap::new() }
    }

    pub fn of(start: i64, batches: &[StateBatch]) -> Self {
        let mut progress = Self::at(start);
        progress.merge(start, batches);
        progress
    }

    pub const fn start(&self) -> i64 {
        self.start
    }

    /// The offset after the last record with a state.
    pub fn end(&self) -> i64 {
        self.records.last_range_value().map_or(self.start, |(offsets, _)| offsets.end)
    }

    /// The number of finished records from the start offset on.
    pub fn finished(&self) -> i64 {
        let finished = self.records.iter().filter(|(_, delivery)| delivery.is_finished());
        finished.map(|(offsets, _)| offsets.end - offsets.start).sum()
    }

    /// Whether records wait for the dead-letter topic.
    pub fn has_dead_letters(&self) -> bool {
        self.records.iter().any(|(_, delivery)| delivery.outcome == RecordOutcome::Archiving)
    }

    /// The number of these offsets that are not finished.
    pub fn unfinished(&self, offsets: Range<i64>) -> i64 {
        let unfinished = self.states(offsets).filter(|(_, delivery)| !delivery.is_finished());
        unfinished.map(|(offsets, _)| offsets.end - offsets.start).sum()
    }

    /// The states of these records from the start offset on, in order and without a gap.
    pub fn states(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, Delivery)> + '_ {
        let mut next = offsets.start.max(self.start).max(0);
        let mut known = self.records.overlapping(next..offsets.end.max(next)).peekable();
        std::iter::from_fn(move || {
            let first = Some(next).filter(|next| *next < offsets.end)?;
            let (end, delivery) = match known.next_if(|(known, _)| known.start <= first) {
                Some((known, delivery)) => (known.end, *delivery),
                None => (known.peek().map_or(offsets.end, |(known, _)| known.start), Delivery::default()),
            };
            next = end.min(offsets.end);
            Some((first..next, delivery))
        })
    }

    /// Advances these records to the state that `later` returns, unless they are past it. Returns whether any
    /// record changed.
    pub fn advance(&mut self, offsets: Range<i64>, later: impl Fn(Delivery) -> Delivery) -> bool {
        let mut has_changed = false;
        for (offsets, delivery) in self.states(offsets).collect::<Vec<_>>() {
            if later(delivery) > delivery {
                self.records.insert(offsets, later(delivery));
                has_changed = true;
            }
        }
        self.skip_to(self.start);
        has_changed
    }

    /// Forgets everything from `end` on: the log has lost those records, and others get their offsets.
    pub fn truncate(&mut self, end: i64) {
        if end < self.end() {
            self.records.remove(end..i64::MAX);
            self.start = self.start.min(end.max(0));
        }
    }

    /// Moves the start offset to the first unfinished record from `offset` on, unless it is further already.
    pub fn skip_to(&mut self, offset: i64) {
        self.start = self.start.max(offset);
        while let Some((offsets, _)) =
            self.records.get_key_value(&self.start).filter(|(_, delivery)| delivery.is_finished())
        {
            self.start = offsets.end;
        }
        if self.start > 0 {
            self.records.remove(0..self.start);
        }
    }

    /// Adds what another state knows. The order in which states are merged does not matter.
    pub fn merge(&mut self, start: i64, batches: &[StateBatch]) {
        self.skip_to(start);
        for batch in batches {
            let delivery = match batch.state {
                2 | 4 => Delivery::FINISHED,
                3 => Delivery { outcome: RecordOutcome::Archiving, count: batch.deliveries },
                _ => Delivery { outcome: RecordOutcome::Unfinished, count: batch.deliveries },
            };
            self.advance(batch.first_offset..batch.last_offset.saturating_add(1), |_| delivery);
        }
    }

    pub fn batches(&self) -> Vec<StateBatch> {
        let batches = self.records.iter().map(|(offsets, delivery)| StateBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            state: delivery.outcome as i8,
            deliveries: delivery.count,
        });
        batches.collect()
    }
}

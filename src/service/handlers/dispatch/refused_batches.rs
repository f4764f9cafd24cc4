//! Remembers the refused batches of a connection's idempotent producers.
//!
//! A client sends several batches of a partition before it gets a response. If the first is refused (the leader is not elected yet), a log
//! without state of the producer may accept the second a moment later. Its log would then take the second batch for the producer's
//! first. Every retry of the refused batch would fail with OUT_OF_ORDER_SEQUENCE_NUMBER, or be appended after the second (KAFKA-14359). So
//! the connection remembers the sequence at which the producer must start.

use std::collections::HashMap;
use std::collections::hash_map::{Entry, RandomState};
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use uuid::Uuid;

use crate::protocol::records::batch::BatchHeader;

/// Maximum number of batches that are remembered for one connection: usually, they belong to partitions of one producer.
const BATCHES_MAX: usize = 4_096;

/// A batch of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequencedBatch {
    producer: i64,
    epoch: i16,
    sequence: i32,
}

impl SequencedBatch {
    /// `None` if the batch has no producer.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        header.has_producer_id().then_some(Self {
            producer: header.producer_id,
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
        })
    }
}

/// A partition as the requests of one connection name it: by topic name or by topic id.
#[derive(Debug, Clone, Copy, Hash)]
pub struct Destination<'a> {
    /// Topic name; empty if requests have ids.
    pub name: &'a str,
    /// Topic id; zero if requests have names.
    pub id: Uuid,
    /// Partition index.
    pub index: i32,
}

/// Hash of a [`Destination`]. Clients choose names of any length, so only the hash is kept.
type DestinationHash = u64;

/// For each producer and partition, the first batch that was refused and not accepted since.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    batches: Mutex<HashMap<(DestinationHash, i64), (i16, i32)>>,
    /// Number of batches. While it is 0, nothing is hashed or locked.
    count: AtomicUsize,
    hasher: RandomState,
}

impl RefusedBatches {
    /// Returns the sequence of an earlier batch that must be appended first.
    pub fn comes_before(&self, to: Destination<'_>, batch: &SequencedBatch) -> Option<i32> {
        if self.is_empty() {
            return None;
        }
        let (epoch, sequence) = *self.batches.lock().get(&self.key(to, batch))?;
        (epoch == batch.epoch && sequence < batch.sequence).then_some(sequence)
    }

    /// Records whether a batch was accepted.
    pub fn note(&self, to: Destination<'_>, batch: &SequencedBatch, is_taken: bool) {
        if is_taken && self.is_empty() {
            return;
        }
        let mut batches = self.batches.lock();
        let is_full = batches.len() >= BATCHES_MAX;
        let refused = (batch.epoch, batch.sequence);
        match batches.entry(self.key(to, batch)) {
            Entry::Occupied(known) if is_taken => {
                known.remove();
            }
            Entry::Occupied(mut known) => {
                let (epoch, sequence) = *known.get();
                if epoch < batch.epoch || epoch == batch.epoch && batch.sequence < sequence {
                    known.insert(refused);
                }
            }
            Entry::Vacant(_) if is_taken || is_full => {}
            Entry::Vacant(place) => {
                place.insert(refused);
            }
        }
        self.count.store(batches.len(), Ordering::Release);
    }

    fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    fn key(&self, to: Destination<'_>, batch: &SequencedBatch) -> (DestinationHash, i64) {
        (self.hasher.hash_one(to), batch.producer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TO: Destination<'static> = Destination { name: "t", id: Uuid::nil(), index: 1 };

    fn batch(epoch: i16, sequence: i32) -> SequencedBatch {
        SequencedBatch { producer: 7, epoch, sequence }
    }

    #[test]
    fn first_rejected_batch_must_precede_later_ones() {
        let refused = RefusedBatches::default();
        assert_eq!(refused.comes_before(TO, &batch(0, 3)), None);
        refused.note(TO, &batch(0, 3), false);
        refused.note(TO, &batch(0, 9), false);
        assert_eq!(refused.comes_before(TO, &batch(0, 9)), Some(3));
        assert_eq!(refused.comes_before(TO, &batch(0, 3)), None, "the same batch");
        refused.note(TO, &batch(0, 0), false);
        assert_eq!(refused.comes_before(TO, &batch(0, 3)), Some(0));
        assert_eq!(refused.comes_before(Destination { index: 2, ..TO }, &batch(0, 3)), None);
        assert_eq!(refused.comes_before(TO, &SequencedBatch { producer: 8, ..batch(0, 3) }), None);
    }

    #[test]
    fn accepted_batch_is_no_longer_remembered() {
        let refused = RefusedBatches::default();
        refused.note(TO, &batch(0, 3), false);
        refused.note(TO, &batch(0, 3), true);
        assert_eq!(refused.comes_before(TO, &batch(0, 9)), None);
    }

    #[test]
    fn new_producer_epoch_replaces_remembered_batch() {
        let refused = RefusedBatches::default();
        refused.note(TO, &batch(0, 3), false);
        assert_eq!(refused.comes_before(TO, &batch(1, 9)), None);
        refused.note(TO, &batch(1, 5), false);
        refused.note(TO, &batch(0, 1), false);
        assert_eq!(
            refused.comes_before(TO, &batch(1, 9)),
            Some(5),
            "a late batch of the old epoch changes nothing"
        );
    }

    #[test]
    fn number_of_remembered_batches_is_limited() {
        let refused = RefusedBatches::default();
        for producer in 0..2 * BATCHES_MAX as i64 {
            refused.note(TO, &SequencedBatch { producer, ..batch(0, 0) }, false);
        }
        assert_eq!(refused.batches.lock().len(), BATCHES_MAX);
    }
}

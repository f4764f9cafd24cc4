//! Remembers the refused batches of a connection's idempotent producers.
//!
//! A client sends several batches of a partition before it gets a response. The first may be refused, for
//! example because the leader is not elected yet, and the second may reach the log a moment later. In Kafka,
//! that can do harm in two ways:
//!
//! - A log without state of the producer takes the second batch for the producer's first. Every retry of the
//!   refused batch then fails, or is appended after the second (KAFKA-14359). So the connection remembers the
//!   sequence at which the producer must start.
//! - The log refuses the second batch with OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then takes a new epoch
//!   for all its partitions, and repeats their unacknowledged batches, which no log recognises any more
//!   (librdkafka issue 4953). So the second batch gets a retriable error too.
//!
//! The producer may also store the refused batch on another leader, and come back later. Its next batch then
//! gets a retriable error once, and the connection remembers that batch in place of the refused one.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::batch::BatchHeader;
use parking_lot::Mutex;
use uuid::Uuid;

/// Maximum number of batches that are remembered for one connection: usually, they belong to partitions of
/// one producer.
const BATCHES_MAX: usize = 4_096;
/// An idempotent producer has at most five batches of a partition in flight.
const LATER_BATCHES_MAX: u8 = 4;

/// A batch of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequencedBatch {
    producer: i64,
    epoch: i16,
    sequence: i32,
    /// The sequence of the producer's next batch.
    next_sequence: i32,
}

impl SequencedBatch {
    /// `None` if the batch has no producer.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        header.has_producer_id().then_some(Self {
            producer: header.producer_id,
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
            next_sequence: header.last_sequence().saturating_add(1),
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

/// The refused batches of one producer in one partition.
#[derive(Debug, Clone, Copy)]
struct Refusals {
    epoch: i16,
    first_sequence: i32,
    last_sequence: i32,
    /// The sequence that follows the last refused batch.
    next_sequence: i32,
    /// Whether the client was told to send one of these batches again.
    is_retriable: bool,
    /// Whether one of them has got POLICY_VIOLATION.
    has_met_limit: bool,
    /// How many more batches may have been in flight behind one with a retriable error. A client that sends
    /// more, or repeats them, has given that one up, and needs OUT_OF_ORDER_SEQUENCE_NUMBER to begin a new
    /// epoch.
    later_batches: u8,
    /// The sequence of the first of those that has arrived.
    first_later_sequence: Option<i32>,
}

impl Refusals {
    const fn of(batch: &SequencedBatch) -> Self {
        Self {
            epoch: batch.epoch,
            first_sequence: batch.sequence,
            last_sequence: batch.sequence,
            next_sequence: batch.next_sequence,
            is_retriable: false,
            has_met_limit: false,
            later_batches: 0,
            first_later_sequence: None,
        }
    }

    /// Adds a refused batch. Returns whether it is out of order only because of the earlier refusals.
    fn add(&mut self, batch: &SequencedBatch, error: ErrorCode) -> bool {
        let is_out_of_order = error == ErrorCode::OutOfOrderSequenceNumber;
        if is_out_of_order && self.are_outdated_by(batch) {
            *self = Self::of(batch);
            self.expect_repetition();
            return true;
        }
        if batch.epoch < self.epoch {
            return false;
        }
        if batch.epoch > self.epoch {
            *self = Self::of(batch);
        }

        self.first_sequence = self.first_sequence.min(batch.sequence);
        self.last_sequence = self.last_sequence.max(batch.sequence);
        self.next_sequence = self.next_sequence.max(batch.next_sequence);
        self.has_met_limit |= error == ErrorCode::PolicyViolation;
        if error.retriable() {
            self.expect_repetition();
        }
        is_out_of_order && self.count_later_batch(batch)
    }

    /// Notes that the client gets a retriable error.
    const fn expect_repetition(&mut self) {
        self.is_retriable = true;
        self.later_batches = LATER_BATCHES_MAX;
        self.first_later_sequence = None;
    }

    /// Counts a batch that is out of order. Returns whether it may have been in flight behind one that the
    /// client will send again.
    fn count_later_batch(&mut self, batch: &SequencedBatch) -> bool {
        let is_repeated = self.first_later_sequence == Some(batch.sequence);
        if !self.begin_before(batch) || self.later_batches == 0 || is_repeated {
            return false;
        }

        self.later_batches -= 1;
        self.first_later_sequence.get_or_insert(batch.sequence);
        true
    }

    const fn begin_before(self, batch: &SequencedBatch) -> bool {
        self.epoch == batch.epoch && self.first_sequence < batch.sequence
    }

    /// Whether the producer has gone on with another leader, and comes back with `batch`. Otherwise all
    /// batches before it would have come through this connection. That is known only when their outcomes are
    /// noted, and so not yet when `batch` arrives.
    const fn are_outdated_by(self, batch: &SequencedBatch) -> bool {
        self.is_retriable && self.epoch == batch.epoch && batch.sequence > self.next_sequence
    }

    fn end_after(self, batch: &SequencedBatch) -> bool {
        (self.epoch, self.last_sequence) > (batch.epoch, batch.sequence)
    }
}

/// For each producer and partition, the batches that were refused, until the last of them is accepted.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    batches: Mutex<HashMap<(DestinationHash, i64), Refusals>>,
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

        let refusals = *self.batches.lock().get(&self.key(to, batch))?;
        refusals.begin_before(batch).then_some(refusals.first_sequence)
    }

    /// Whether a limit has refused one of the producer's batches.
    pub fn has_met_limit(&self, to: Destination<'_>, batch: &SequencedBatch) -> bool {
        self.batches.lock().get(&self.key(to, batch)).is_some_and(|refusals| refusals.has_met_limit)
    }

    /// Forgets the producer's refusals, unless a later batch is among them.
    pub fn note_accepted(&self, to: Destination<'_>, batch: &SequencedBatch) {
        if self.is_empty() {
            return;
        }

        // A batch waits for its replicas, so a later one may have been refused meanwhile.
        let key = self.key(to, batch);
        let mut batches = self.batches.lock();
        if batches.get(&key).is_some_and(|refusals| !refusals.end_after(batch)) {
            batches.remove(&key);
            self.count.store(batches.len(), Ordering::Release);
        }
    }

    /// Remembers a refusal. Returns whether the batch is out of order only because of earlier refusals, so
    /// that the client should send it again.
    pub fn note_refused(&self, to: Destination<'_>, batch: &SequencedBatch, error: ErrorCode) -> bool {
        let key = self.key(to, batch);
        let mut batches = self.batches.lock();
        if batches.len() >= BATCHES_MAX && !batches.contains_key(&key) {
            return false;
        }

        let may_be_repeated = batches.entry(key).or_insert_with(|| Refusals::of(batch)).add(batch, error);
        self.count.store(batches.len(), Ordering::Release);
        may_be_repeated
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
    const RETRIABLE: ErrorCode = ErrorCode::NotEnoughReplicas;
    const OUT_OF_ORDER: ErrorCode = ErrorCode::OutOfOrderSequenceNumber;

    fn batch(epoch: i16, sequence: i32) -> SequencedBatch {
        SequencedBatch { producer: 7, epoch, sequence, next_sequence: sequence + 6 }
    }

    #[test]
    fn first_rejected_batch_must_precede_later_ones() {
        let refused = RefusedBatches::default();
        assert_eq!(refused.comes_before(TO, &batch(0, 3)), None);
        refused.note_refused(TO, &batch(0, 3), RETRIABLE);
        refused.note_refused(TO, &batch(0, 9), RETRIABLE);
        assert_eq!(refused.comes_before(TO, &batch(0, 9)), Some(3));
        assert_eq!(refused.comes_before(TO, &batch(0, 3)), None, "the same batch");
        refused.note_refused(TO, &batch(0, 0), RETRIABLE);
        assert_eq!(refused.comes_before(TO, &batch(0, 3)), Some(0));
        assert_eq!(refused.comes_before(Destination { index: 2, ..TO }, &batch(0, 3)), None);
        assert_eq!(refused.comes_before(TO, &SequencedBatch { producer: 8, ..batch(0, 3) }), None);
    }

    #[test]
    fn producer_that_comes_back_from_another_leader_need_not_repeat_its_refused_batch() {
        let refused = RefusedBatches::default();
        refused.note_refused(TO, &batch(0, 3), RETRIABLE);
        assert!(refused.note_refused(TO, &batch(0, 30), OUT_OF_ORDER));
        assert!(refused.note_refused(TO, &batch(0, 36), OUT_OF_ORDER));
        assert_eq!(refused.comes_before(TO, &batch(0, 30)), None);
        assert_eq!(refused.comes_before(TO, &batch(0, 36)), Some(30));
        assert!(!refused.note_refused(TO, &batch(0, 30), OUT_OF_ORDER), "now the log itself lacks a batch");
    }

    #[test]
    fn batch_does_not_overtake_a_refused_one_while_the_batch_between_them_waits_for_the_disk() {
        let refused = RefusedBatches::default();
        refused.note_refused(TO, &batch(0, 3), RETRIABLE);
        assert_eq!(refused.comes_before(TO, &batch(0, 9)), Some(3));
        assert_eq!(refused.comes_before(TO, &batch(0, 15)), Some(3));

        assert!(refused.note_refused(TO, &batch(0, 9), OUT_OF_ORDER));
        assert!(refused.note_refused(TO, &batch(0, 15), OUT_OF_ORDER));
        assert_eq!(refused.comes_before(TO, &batch(0, 9)), Some(3));
    }

    #[test]
    fn accepted_batch_is_no_longer_remembered() {
        let refused = RefusedBatches::default();
        refused.note_refused(TO, &batch(0, 3), RETRIABLE);
        refused.note_accepted(TO, &batch(0, 3));
        assert_eq!(refused.comes_before(TO, &batch(0, 9)), None);
    }

    #[test]
    fn refusal_outlasts_the_acknowledgement_of_an_earlier_batch() {
        let refused = RefusedBatches::default();
        refused.note_refused(TO, &batch(0, 3), RETRIABLE);
        refused.note_refused(TO, &batch(0, 4), RETRIABLE);
        refused.note_accepted(TO, &batch(0, 3));
        assert!(refused.note_refused(TO, &batch(0, 5), OUT_OF_ORDER));
    }

    #[test]
    fn batch_that_comes_again_without_the_refused_one_is_out_of_order() {
        let refused = RefusedBatches::default();
        for _ in 0..2 {
            refused.note_refused(TO, &batch(0, 3), RETRIABLE);
            assert!(refused.note_refused(TO, &batch(0, 4), OUT_OF_ORDER));
            assert!(refused.note_refused(TO, &batch(0, 5), OUT_OF_ORDER));
        }
        assert!(!refused.note_refused(TO, &batch(0, 4), OUT_OF_ORDER));
    }

    #[test]
    fn batch_behind_a_final_error_stays_out_of_order() {
        let refused = RefusedBatches::default();
        refused.note_refused(TO, &batch(0, 3), ErrorCode::MessageTooLarge);
        assert!(!refused.note_refused(TO, &batch(0, 30), OUT_OF_ORDER));
        assert!(!refused.note_refused(TO, &batch(0, 4), OUT_OF_ORDER));
    }

    #[test]
    fn new_producer_epoch_replaces_remembered_batch() {
        let refused = RefusedBatches::default();
        refused.note_refused(TO, &batch(0, 3), RETRIABLE);
        assert_eq!(refused.comes_before(TO, &batch(1, 9)), None);
        refused.note_refused(TO, &batch(1, 5), RETRIABLE);
        refused.note_refused(TO, &batch(0, 1), RETRIABLE);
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
            refused.note_refused(TO, &SequencedBatch { producer, ..batch(0, 0) }, RETRIABLE);
        }
        assert_eq!(refused.batches.lock().len(), BATCHES_MAX);
    }
}

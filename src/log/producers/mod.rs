//! The state of idempotent producers in a log: their epochs and last batches (`ProducerStateManager`,
//! KIP-98).
//!
//! Derived from the log alone (rule T10): appends and recovery both use
//! [`Producers::record`].

pub mod snapshot;
#[cfg(test)]
mod tests;
pub(super) mod transactions;
pub(super) mod usage;

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, Millis, Offset, Producer, ProducerEpoch, ProducerId};
use ketcd_protocol::records::batch::BatchHeader;
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;
use smallvec::SmallVec;

use self::transactions::Change;
use self::usage::CountedUsage;
use super::append_options::{AppendOptions, Origin, VerificationGuard};
use super::error::AppendError;

/// Batches kept per producer: the most that a client may repeat. Clients have five in flight on a connection,
/// and after an election up to five more to the new leader before the old one has answered. Kafka keeps five:
/// once the new leader has stored another batch, it refuses the first one each time the client repeats it.
/// The Java client then gives up after `delivery.timeout.ms`; librdkafka causes a second copy of the records.
const BATCHES: usize = 10;
/// An id and a pointer, in a table that is half full.
const TABLE_ENTRY_BYTES: usize = 32;

/// The producers of one log. Limited to those that wrote within `producer.id.expiration.ms`.
#[derive(Debug, Default, Clone)]
pub struct Producers {
    /// The states are boxed, because more than half of the table may be empty.
    entries: HashMap<i64, Box<ProducerState>, BuildHasherDefault<IdHasher>>,
    usage: CountedUsage,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerState {
    /// Newest epoch seen.
    pub epoch: i16,
    /// Epoch of the coordinator that wrote the last marker, -1 if none.
    pub coordinator_epoch: i32,
    /// Time of the last batch.
    pub last_timestamp: Millis,
    /// The time of this broker's clock when it processed the last batch. Expiry uses it instead of record
    /// timestamps: a mirrored or replayed topic has old records, and its producers still need duplicate
    /// detection.
    pub seen_ms: Millis,
    /// First offset of the open transaction, if any.
    pub transaction_start: Option<i64>,
    /// Offset of the last marker, -1 if none is known. Not in snapshots.
    last_marker: i64,
    /// A short-lived producer often has only one.
    batches: SmallVec<Batch, 1>,
}

/// A batch, as kept for the detection of duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Batch {
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its last record.
    pub last_offset: i64,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Its largest timestamp.
    pub timestamp: Millis,
}

/// One producer, as returned by DescribeProducers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerEntry {
    pub producer_id: ProducerId,
    /// Newest epoch seen.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record; `None` if no batch is kept.
    pub last_sequence: Option<i32>,
    /// Time of its last batch.
    pub last_timestamp: Millis,
    /// Epoch of the coordinator that wrote the last marker.
    pub coordinator_epoch: Option<LeaderEpoch>,
    /// First offset of the open transaction.
    pub transaction_start: Option<Offset>,
}

impl Batch {
    /// Offset of the first record.
    pub const fn first_offset(&self) -> i64 {
        self.last_offset - self.offset_delta as i64
    }

    /// Sequence of the first record.
    pub const fn first_sequence(&self) -> i32 {
        self.last_sequence.wrapping_sub(self.offset_delta) & i32::MAX
    }
}

impl ProducerState {
    /// Creates a producer with one batch or none.
    pub fn new(epoch: i16, coordinator_epoch: i32, last_timestamp: Millis, last: Option<Batch>) -> Self {
        Self {
            epoch,
            coordinator_epoch,
            last_timestamp,
            seen_ms: last_timestamp,
            transaction_start: None,
            last_marker: -1,
            batches: last.into_iter().collect(),
        }
    }

    /// The kept batches, oldest first.
    pub fn batches(&self) -> &[Batch] {
        &self.batches
    }

    /// The error for a batch that this producer's epoch fences.
    fn invalid_epoch(&self, header: &BatchHeader) -> AppendError {
        let current = ProducerEpoch(self.epoch);
        let got = ProducerEpoch(header.producer_epoch);
        AppendError::InvalidProducerEpoch { producer: ProducerId(header.producer_id), current, got }
    }

    fn push(&mut self, batch: Batch) {
        if self.batches.len() == BATCHES {
            self.batches.remove(0);
        }
        self.batches.reserve_exact(1);
        self.batches.push(batch);
    }

    fn size_bytes(&self) -> usize {
        let batches = if self.batches.spilled() { self.batches.capacity() } else { 0 };
        TABLE_ENTRY_BYTES + size_of::<Self>() + batches * size_of::<Batch>()
    }
}

impl Producers {
    /// Checks a batch that is to be appended by the leader of `epoch`; `body` is what follows its header.
    /// `Some` is the stored batch that it repeats.
    pub(super) fn admit(
        &self,
        header: &BatchHeader,
        body: &[u8],
        epoch: LeaderEpoch,
        options: AppendOptions,
    ) -> Result<Option<Batch>, AppendError> {
        match options.origin {
            Origin::Client if header.has_producer_id() => {
                let repeated = match self.check(header, options.begins_at) {
                    Err(AppendError::OutOfOrderSequence { expected, got, .. })
                        if options.follows_limit && got > expected && self.begins_transaction(header) =>
                    {
                        None
                    }
                    checked => checked?,
                };
                if repeated.is_none() && header.is_transactional() && !mutated(Mutation::T2Unverified) {
                    let needed = self.verification_guard(header.producer(), epoch);
                    let is_verified = if mutated(Mutation::T2OldGuard) {
                        options.verified.is_some()
                    } else {
                        needed == options.verified
                    };
                    if needed.is_some() && !is_verified {
                        return Err(AppendError::UnverifiedTransaction);
                    }
                }
                Ok(repeated)
            }
            Origin::Marker { has_new_epoch, may_end } => {
                let marker = EndMarker::read(header, body);
                let marker = marker.ok_or(AppendError::InvalidRecord { reason: "a marker is malformed" })?;
                self.check_marker(header, marker, has_new_epoch)?;
                match self.open_transaction(header.producer_id, epoch) {
                    Some(open) if !open.admits(may_end) => Err(AppendError::OtherTransaction { open }),
                    _ => Ok(None),
                }
            }
            Origin::Client | Origin::Coordinator | Origin::Source => Ok(None),
        }
    }

    /// Whether a batch is the first one of a transaction, in an epoch that may have had others before.
    fn begins_transaction(&self, header: &BatchHeader) -> bool {
        let is_between =
            |state: &ProducerState| state.epoch == header.producer_epoch && state.transaction_start.is_none();
        header.is_transactional()
            && self.entries.get(&header.producer_id).is_none_or(|state| is_between(state))
    }

    /// Checks the sequence of a client's batch (`ProducerAppendInfo`). `Some` contains the earlier batch that
    /// it repeats: then nothing must be appended.
    ///
    /// An unknown producer may begin with any sequence, because its state may have expired. But if an earlier
    /// batch of it was refused, it may not begin after the sequence `begins_at` of that batch: otherwise the
    /// following batch would be stored first, and the refused one could never be stored (KAFKA-14359).
    pub fn check(&self, header: &BatchHeader, begins_at: Option<i32>) -> Result<Option<Batch>, AppendError> {
        let first = header.base_sequence;
        let producer = ProducerId(header.producer_id);
        let out_of_order = |expected| AppendError::OutOfOrderSequence { producer, expected, got: first };
        let Some(state) = self.entries.get(&header.producer_id) else {
            return begins_at
                .filter(|begin| first > *begin)
                .map_or(Ok(None), |begin| Err(out_of_order(begin)));
        };

        if header.producer_epoch < state.epoch {
            return Err(state.invalid_epoch(header));
        }
        if header.producer_epoch > state.epoch {
            return if first == 0 { Ok(None) } else { Err(out_of_order(0)) };
        }

        // Without a batch, the state comes from a marker or a snapshot entry; Kafka's "last sequence" is then
        // -1.
        let expected =
            state.batches().last().map_or(0, |batch| batch.last_sequence.wrapping_add(1) & i32::MAX);
        if first == expected {
            return Ok(None);
        }

        let last = header.last_sequence();
        let repeats = |batch: &&Batch| batch.last_sequence == last && batch.first_sequence() == first;
        state.batches().iter().find(repeats).map_or(Err(out_of_order(expected)), |batch| Ok(Some(*batch)))
    }

    /// What the coordinator must confirm before the next transactional batch of a producer (rule T2); `None`
    /// if its transaction is open in this log.
    pub fn verification_guard(
        &self,
        producer: Producer,
        leader_epoch: LeaderEpoch,
    ) -> Option<VerificationGuard> {
        let state = self.entries.get(&producer.id.get());
        let is_open = state
            .is_some_and(|state| state.transaction_start.is_some() && state.epoch == producer.epoch.get());
        let last_marker = state.map_or(-1, |state| state.last_marker);
        (!is_open).then_some(VerificationGuard { leader_epoch, last_marker })
    }

    /// Identifies the open transaction of a producer by its first offset. Another leader may use that offset
    /// again after a truncation, so the id holds only in one leader epoch.
    fn open_transaction(&self, producer_id: i64, epoch: LeaderEpoch) -> Option<StateId> {
        let first_offset = self.entries.get(&producer_id)?.transaction_start?;
        Some(StateId { scope: epoch.get().into(), number: first_offset })
    }

    /// Checks the epochs of a marker (`ProducerAppendInfo.appendEndTxnMarker`). A repeated marker is accepted
    /// (rule T7), except if its epoch shows that the open transaction is a later one.
    fn check_marker(
        &self,
        header: &BatchHeader,
        marker: EndMarker,
        has_new_epoch: bool,
    ) -> Result<(), AppendError> {
        let Some(state) = self.entries.get(&header.producer_id) else { return Ok(()) };
        if marker.coordinator_epoch < state.coordinator_epoch && !mutated(Mutation::T6AnyCoordinator) {
            return Err(AppendError::CoordinatorFenced {
                current: LeaderEpoch(state.coordinator_epoch),
                got: LeaderEpoch(marker.coordinator_epoch),
            });
        }
        let is_late = has_new_epoch
            && state.transaction_start.is_some()
            && header.producer_epoch == state.epoch
            && !mutated(Mutation::T7EndsNext);
        if header.producer_epoch < state.epoch || is_late {
            return Err(state.invalid_epoch(header));
        }
        Ok(())
    }

    /// Records a batch that was appended, with its offsets assigned. Batches without a producer id are
    /// ignored. `marker` is the record of a control batch; `now` is the broker's time. Returns how the batch
    /// changes the producer's transaction.
    pub(super) fn record(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        now: Millis,
    ) -> Option<Change> {
        if !header.has_producer_id() {
            return None;
        }

        let new_state = || {
            let state = ProducerState::new(header.producer_epoch, -1, header.max_timestamp, None);
            self.usage.add(&state);
            Box::new(state)
        };
        let state = self.entries.entry(header.producer_id).or_insert_with(new_state);
        if state.epoch != header.producer_epoch {
            state.epoch = header.producer_epoch;
            state.batches.clear();
        }
        state.last_timestamp = header.max_timestamp;
        state.seen_ms = now;

        if header.is_control() {
            let marker = marker?;
            state.coordinator_epoch = marker.coordinator_epoch;
            state.last_marker = header.base_offset;
            return state.transaction_start.take().map(|first_offset| Change::Ended {
                producer_id: header.producer_id,
                first_offset,
                last_offset: header.last_offset(),
                commits: marker.commits,
            });
        }

        let batch = Batch {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        };
        self.usage.change(state, |state| state.push(batch));

        // Compaction empties only batches of decided transactions, and may have removed their marker.
        let begins =
            header.is_transactional() && header.record_count > 0 && state.transaction_start.is_none();
        begins.then(|| {
            state.transaction_start = Some(header.base_offset);
            Change::Began(header.base_offset)
        })
    }

    /// Records a batch that recovery reads, to rebuild the producer state (rule T10). Returns how the batch
    /// changes the producer's transaction.
    pub(super) fn replay(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        now: Millis,
    ) -> Option<Change> {
        if mutated(Mutation::T10NotRebuilt) { None } else { self.record(header, marker, now) }
    }

    /// Adds a producer from a snapshot, or the next batch of an existing one.
    pub fn insert(&mut self, producer_id: i64, state: ProducerState) {
        match self.entries.get_mut(&producer_id) {
            Some(known) if known.epoch == state.epoch => {
                self.usage.change(known, |known| state.batches().iter().for_each(|batch| known.push(*batch)));
            }
            Some(known) => self.usage.change(known, |known| *known = state),
            None => {
                self.usage.add(&state);
                self.entries.insert(producer_id, Box::new(state));
            }
        }
    }

    /// Removes producers that last wrote before `before`, unless they have an open transaction. Returns the
    /// number of removed ones.
    pub fn expire(&mut self, before: Millis) -> usize {
        let count = self.entries.len();
        for (_, state) in
            self.entries.extract_if(|_, state| state.transaction_start.is_none() && state.seen_ms < before)
        {
            self.usage.remove(&state);
        }
        // Otherwise the table would keep its size after a flood of producers.
        self.entries.shrink_to(self.entries.len() * 2);
        count - self.entries.len()
    }

    /// Drops all open transactions.
    pub fn forget_transactions(&mut self) {
        self.entries.values_mut().for_each(|state| state.transaction_start = None);
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// All producers, in any order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, &ProducerState)> {
        self.entries.iter().map(|(id, state)| (*id, &**state))
    }

    /// All producers for DescribeProducers, sorted by id.
    pub fn describe(&self) -> Vec<ProducerEntry> {
        let entries = self.iter().map(|(id, state)| ProducerEntry {
            producer_id: ProducerId(id),
            epoch: ProducerEpoch(state.epoch),
            last_sequence: state.batches().last().map(|batch| batch.last_sequence),
            last_timestamp: state.last_timestamp,
            coordinator_epoch: (state.coordinator_epoch >= 0).then_some(LeaderEpoch(state.coordinator_epoch)),
            transaction_start: state.transaction_start.and_then(Offset::new),
        });
        let mut all: Vec<_> = entries.collect();
        all.sort_unstable_by_key(|entry| entry.producer_id);
        all
    }
}

/// Hashes producer ids. The cluster assigns them in sequence, so an attacker cannot choose ids that collide.
#[derive(Debug, Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_i64(i64::from(*byte));
        }
    }

    fn write_i64(&mut self, id: i64) {
        // Fibonacci hashing; the high bits are folded into the low ones, which the table uses as index.
        let mixed = (self.0 ^ id.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 32);
    }
}

//! One transactional id: its producer, its transaction, and the changes of both (Kafka's
//! `TransactionMetadata`).
//!
//! Each change returns an error and changes nothing if the state does not allow it (rule T3).

use std::sync::Arc;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{Millis, Producer, ProducerEpoch, ProducerId, enumeration};
use ketcd_protocol::error::ErrorCode;
pub use ketcd_protocol::messages::transactions::Partitions;

/// No transaction: Kafka's value for a start time.
const NO_TIME: Millis = -1;

/// The highest epoch. No producer gets it: it is for fencing.
pub(super) const EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX);

pub type TransactionalId = Arc<str>;

enumeration! {
    /// The state of a transactional id, with its number in records (`TransactionState`).
    pub enum State {
        /// No transaction since the producer started.
        Empty,
        /// A transaction has partitions.
        Ongoing,
        /// It will be committed; some partitions lack their marker.
        PrepareCommit,
        /// It will be aborted; some partitions lack their marker.
        PrepareAbort,
        /// It is committed.
        CompleteCommit,
        CompleteAbort,
    }
}

/// The state of one transactional id, as in its record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer's id and epoch. While a transaction ends, this is the epoch that its markers carry.
    pub producer: Producer,
    /// What the same producer instance had before. It repeats a request with that if the response was lost
    /// (KIP-360, KIP-890). `None` if another instance has started, or if the last transaction ended without a
    /// new epoch.
    pub previous: Option<Producer>,
    /// Its id after this transaction.
    pub next_id: Option<ProducerId>,
    pub timeout_ms: i32,
    /// See [`State`].
    pub state: State,
    pub partitions: Partitions,
    /// When the state changed.
    pub updated_ms: Millis,
    /// When the transaction began, -1 if there is none.
    pub started_ms: Millis,
}

/// The producer id and epoch to continue with, or why the request failed.
pub type Ended = Result<Producer, TxnError>;

/// Why a request cannot be completed now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnError {
    /// An earlier transaction is not complete: the request waits for that.
    Incomplete,
    /// The epochs of the producer id are used up: the request must be repeated with a fresh one.
    NeedsProducerId,
    /// The request is invalid.
    Code(ErrorCode),
}

impl TxnError {
    /// The error code for the client. It retries after the errors that are not its fault.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Incomplete => ErrorCode::ConcurrentTransactions,
            Self::NeedsProducerId => ErrorCode::CoordinatorLoadInProgress,
            Self::Code(code) => code,
        }
    }
}

impl From<ErrorCode> for TxnError {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

impl Transaction {
    /// The state of a new transactional id.
    pub fn new(producer_id: ProducerId, timeout_ms: i32, now: Millis) -> Self {
        Self {
            producer: first(producer_id),
            previous: None,
            next_id: None,
            timeout_ms,
            state: State::Empty,
            partitions: Partitions::default(),
            updated_ms: now,
            started_ms: NO_TIME,
        }
    }

    /// Whether the transaction has its decision, but not all of its markers.
    pub const fn is_ending(&self) -> bool {
        matches!(self.state, State::PrepareCommit | State::PrepareAbort)
    }

    /// A producer instance starts without an ongoing transaction: it gets the next epoch, which fences
    /// earlier instances. An instance that continues after an error sends what it had (KIP-360). If it sends
    /// that again, it gets the result of the first request.
    ///
    /// Errors: PRODUCER_FENCED if a newer instance has started since.
    pub fn start(
        &mut self,
        expected: Option<Producer>,
        fresh: Option<ProducerId>,
        timeout_ms: i32,
        now: Millis,
    ) -> Result<(), TxnError> {
        if self.is_ending() || self.state == State::Ongoing {
            return Err(TxnError::Incomplete);
        }
        let is_repeated =
            expected.is_some() && expected == self.previous && !mutated(Mutation::T1NotRepeated);
        if !is_repeated && expected.is_some_and(|expected| expected != self.producer) {
            return Err(ErrorCode::ProducerFenced.into());
        }
        let epoch = if is_repeated { self.producer.epoch } else { next(self.producer.epoch) };
        if epoch == EPOCH_MAX {
            self.producer = first(fresh.ok_or(TxnError::NeedsProducerId)?);
        } else {
            self.producer.epoch = epoch;
        }
        self.previous = expected;
        self.timeout_ms = timeout_ms;
        self.change(State::Empty, now);
        Ok(())
    }

    /// Adds partitions. Returns whether anything changed.
    ///
    /// Errors: INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED.
    pub fn add(&mut self, producer: Producer, added: &Partitions, now: Millis) -> Result<bool, TxnError> {
        self.check(producer)?;
        if self.is_ending() && !mutated(Mutation::T3AddsToDecided) {
            return Err(TxnError::Incomplete);
        }
        if self.state == State::Ongoing && self.partitions.contains_all(added) {
            return Ok(false);
        }
        if self.state != State::Ongoing {
            self.partitions = Partitions::default();
            self.started_ms = now;
            self.state = State::Ongoing;
        }
        self.partitions.add(added);
        self.updated_ms = now;
        Ok(true)
    }

    /// Checks that the ongoing transaction has these partitions.
    ///
    /// Errors: INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED; TRANSACTION_ABORTABLE if no transaction is
    /// ongoing or it lacks one of the partitions.
    pub fn verify(&self, producer: Producer, partitions: &Partitions) -> Result<(), TxnError> {
        self.check(producer)?;
        if self.is_ending() {
            return Err(TxnError::Incomplete);
        }
        if self.state != State::Ongoing || !self.partitions.contains_all(partitions) {
            return Err(ErrorCode::TransactionAbortable.into());
        }
        Ok(())
    }

    /// Decides the outcome. `Ok(false)`: it was decided before, and this request is a repetition (rule T1).
    ///
    /// Errors: INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, INVALID_TXN_STATE.
    pub fn end(
        &mut self,
        producer: Producer,
        commits: bool,
        bumps_epoch: bool,
        fresh: Option<ProducerId>,
        now: Millis,
    ) -> Result<bool, TxnError> {
        let decided = match self.state {
            State::PrepareCommit | State::CompleteCommit => Some(true),
            State::PrepareAbort | State::CompleteAbort => Some(false),
            State::Empty | State::Ongoing => None,
        };
        // With a new epoch for each transaction, the present epoch belongs to the next one.
        let ended = if bumps_epoch { self.previous } else { Some(self.producer) };
        let is_repeated = decided.is_some() && ended == Some(producer);
        if !is_repeated {
            self.check(producer)?;
        } else if decided != Some(commits) {
            return Err(ErrorCode::InvalidTxnState.into());
        }
        if self.is_ending() {
            return Err(TxnError::Incomplete);
        }
        // The highest epoch only fences. A producer that was fenced with it gets a new id by an empty
        // transaction.
        if is_repeated && self.producer.epoch < EPOCH_MAX {
            return Ok(false);
        }
        // A producer may abort a transaction that never reached the coordinator.
        if self.state != State::Ongoing && (commits || !bumps_epoch) {
            return Err(ErrorCode::InvalidTxnState.into());
        }
        if bumps_epoch && next(self.producer.epoch) == EPOCH_MAX {
            self.next_id = Some(fresh.ok_or(TxnError::NeedsProducerId)?);
        }
        if self.state != State::Ongoing {
            self.partitions = Partitions::default();
        }
        self.decide(commits, bumps_epoch.then_some(producer), now);
        Ok(true)
    }

    /// Aborts the ongoing transaction with a new epoch, so that requests of its producer are refused. If no
    /// other instance has started, the producer continues: it gets the new epoch when it aborts the
    /// transaction itself, or by InitProducerId.
    pub fn fence(&mut self, now: Millis) {
        self.decide(false, Some(self.producer), now);
    }

    /// `previous`: the producer, if its next transaction gets another epoch.
    fn decide(&mut self, commits: bool, previous: Option<Producer>, now: Millis) {
        if previous.is_some() && !mutated(Mutation::T1SameEpoch) {
            self.producer.epoch = next(self.producer.epoch);
        }
        self.previous = previous;
        self.state = if commits { State::PrepareCommit } else { State::PrepareAbort };
        self.updated_ms = now;
    }

    /// Every partition has its marker.
    pub fn complete(&mut self, now: Millis) {
        let state =
            if self.state == State::PrepareCommit { State::CompleteCommit } else { State::CompleteAbort };
        if let Some(next) = self.next_id.take() {
            self.producer = first(next);
        }
        self.change(state, now);
    }

    /// What the producer uses after the transaction.
    pub fn next_producer(&self) -> Producer {
        self.next_id.map_or(self.producer, first)
    }

    fn change(&mut self, state: State, now: Millis) {
        self.state = state;
        self.partitions = Partitions::default();
        self.started_ms = NO_TIME;
        self.updated_ms = now;
    }

    fn check(&self, producer: Producer) -> Result<(), TxnError> {
        // The response to EndTxn had the next id: the producer may use it before all markers are written.
        if self.next_id.is_some() && producer == self.next_producer() {
            return Err(TxnError::Incomplete);
        }
        if producer.id != self.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }
        if producer.epoch != self.producer.epoch {
            return Err(ErrorCode::ProducerFenced.into());
        }
        Ok(())
    }
}

/// A new producer id with its first epoch.
pub const fn first(id: ProducerId) -> Producer {
    Producer { id, epoch: ProducerEpoch(0) }
}

const fn next(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.get().saturating_add(1))
}

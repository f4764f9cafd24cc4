//! What readers may see of each transaction, and the states of transactional ids.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};
use ketcd_coordinator::transaction::records::Record;
use ketcd_coordinator::transaction::state::{State, TransactionalId};

use super::PARTITIONS;

/// What the producer knows of its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// The producer never asked for a commit, or it was fenced before: nothing may be visible.
    Absent,
    /// A commit was requested and not answered: everything is visible, or nothing.
    Unknown,
    /// The commit was acknowledged: everything is visible.
    Committed,
}

#[derive(Debug)]
pub struct Expected {
    pub slot: usize,
    pub fate: TransactionOutcome,
    /// Its records by partition, in order.
    pub records: BTreeMap<i32, Vec<u64>>,
    pub has_offsets: bool,
}

/// How much happened.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counters {
    pub steps: u64,
    pub committed: u64,
    pub unknown: u64,
    pub aborted: u64,
    pub failovers: u64,
    /// Producer instances that ended with an error.
    pub dead: u64,
}

impl Counters {
    pub fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.committed += other.committed;
        self.unknown += other.unknown;
        self.aborted += other.aborted;
        self.failovers += other.failovers;
        self.dead += other.dead;
    }
}

#[derive(Debug, Default)]
pub struct Checker {
    /// By number.
    pub transactions: BTreeMap<u64, Expected>,
    /// The newest producer that an instance of each transactional id got when it started.
    newest: BTreeMap<usize, (ProducerId, ProducerEpoch)>,
    states: BTreeMap<TransactionalId, State>,
    /// The producer of the newest instance of each transactional id, as the coordinator wrote it.
    instances: BTreeMap<TransactionalId, (ProducerId, ProducerEpoch)>,
    pub counters: Counters,
}

impl Checker {
    /// The number of the transaction to which a record belongs.
    pub const fn transaction_of(record: u64) -> u64 {
        record / 100
    }

    /// An instance has started and fences all others.
    pub fn started(&mut self, slot: usize, producer: Producer) {
        let newest = self.newest.entry(slot).or_insert((producer.id, producer.epoch));
        *newest = (producer.id, producer.epoch).max(*newest);
    }

    /// An instance that got `first` when it started cannot continue.
    ///
    /// # Errors
    /// No other instance has started since.
    pub fn fenced(&self, id: &TransactionalId, first: Producer) -> Result<(), String> {
        if self.instances.get(id).is_some_and(|newest| *newest > (first.id, first.epoch)) {
            return Ok(());
        }
        Err(format!("{id}: the newest instance, which began as {first:?}, is fenced"))
    }

    /// A producer asks for a commit. A fenced instance gets none.
    pub fn commits(&mut self, transaction: u64, producer: Producer) {
        let Some(expected) = self.transactions.get_mut(&transaction) else { return };
        let is_fenced =
            self.newest.get(&expected.slot).is_some_and(|newest| *newest > (producer.id, producer.epoch));
        if expected.fate == TransactionOutcome::Absent && !is_fenced {
            expected.fate = TransactionOutcome::Unknown;
        }
    }

    /// A consumer with `read_committed` has read these records.
    ///
    /// # Errors
    /// A record whose transaction no client asked to commit.
    pub fn reads(&self, records: &[u64]) -> Result<(), String> {
        let transactions = records.iter().map(|record| Self::transaction_of(*record));
        let is_absent = |number: &u64| {
            self.transactions.get(number).is_none_or(|one| one.fate == TransactionOutcome::Absent)
        };
        match transactions.into_iter().find(is_absent) {
            Some(number) => Err(format!("a reader sees transaction {number} before its commit")),
            None => Ok(()),
        }
    }

    /// A commit was acknowledged.
    ///
    /// # Errors
    /// The instance was fenced before it asked.
    pub fn committed(&mut self, transaction: u64) -> Result<(), String> {
        let Some(expected) = self.transactions.get_mut(&transaction) else { return Ok(()) };
        if expected.fate == TransactionOutcome::Absent {
            return Err(format!("transaction {transaction} of a fenced producer was committed"));
        }
        expected.fate = TransactionOutcome::Committed;
        self.counters.committed += 1;
        Ok(())
    }

    /// Another coordinator continues from an older state.
    pub fn failed_over(&mut self) {
        self.states.clear();
    }

    /// Rule T3 (`TransactionState.validPreviousStates`).
    ///
    /// # Errors
    /// The change is not allowed.
    pub fn wrote(&mut self, record: &Record) -> Result<(), String> {
        let Some(transaction) = &record.value else { return Ok(()) };
        let next = transaction.state;
        if next == State::Empty && transaction.previous.is_none() {
            self.instances.insert(record.id.clone(), (transaction.producer.id, transaction.producer.epoch));
        }
        let Some(last) = self.states.insert(record.id.clone(), next) else { return Ok(()) };
        let is_over = matches!(last, State::Empty | State::CompleteCommit | State::CompleteAbort);
        let is_allowed = match next {
            State::Empty => is_over,
            State::Ongoing | State::PrepareAbort => is_over || last == State::Ongoing,
            State::PrepareCommit => last == State::Ongoing,
            State::CompleteCommit => last == State::PrepareCommit,
            State::CompleteAbort => last == State::PrepareAbort,
        };
        if is_allowed { Ok(()) } else { Err(format!("{}: {last:?} became {next:?}", record.id)) }
    }

    /// Compares everything that readers have seen with what they may see. `seen` has the records of each
    /// partition, `offsets` the transactions whose offsets are committed.
    ///
    /// # Errors
    /// The difference.
    pub fn compare(&mut self, seen: &[&[u64]], offsets: &BTreeSet<u64>) -> Result<(), String> {
        let mut by_transaction: BTreeMap<u64, BTreeMap<i32, Vec<u64>>> = BTreeMap::new();
        for (partition, records) in (0..PARTITIONS).zip(seen) {
            let mut last = BTreeMap::new();
            for record in *records {
                let number = Self::transaction_of(*record);
                let slot = self.transactions.get(&number).map(|one| one.slot);
                if last.insert(slot, number).is_some_and(|last| last > number) {
                    return Err(format!("partition {partition}: transaction {number} comes too late"));
                }
                by_transaction.entry(number).or_default().entry(partition).or_default().push(*record);
            }
        }
        for (number, expected) in &self.transactions {
            let found = by_transaction.remove(number).unwrap_or_default();
            let has_offsets = offsets.contains(number);
            let is_absent = found.is_empty() && !has_offsets;
            let is_whole = found == expected.records && has_offsets == expected.has_offsets;
            let is_right = match expected.fate {
                TransactionOutcome::Absent => is_absent,
                TransactionOutcome::Unknown => is_absent || is_whole,
                TransactionOutcome::Committed => is_whole,
            };
            if !is_right {
                return Err(format!(
                    "transaction {number}, {expected:?}: readers see {found:?}, offsets: {has_offsets}"
                ));
            }
            self.counters.unknown += u64::from(expected.fate == TransactionOutcome::Unknown);
            self.counters.aborted += u64::from(expected.fate == TransactionOutcome::Absent);
        }
        Ok(())
    }
}

//! One shard: every transactional id of one partition of `__transaction_state`.

use std::collections::BTreeMap;

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{Millis, Producer, ProducerId};
use ketcd_config::TransactionConfig;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::records::marker::EndMarker;

use super::command::{
    AddToTransaction, Command, Describe, DescribedTransaction, EndTxn, Ended, Init, List, Response,
    WriteMarkers,
};
use super::records::Record;
use super::state::{State, Transaction, TransactionalId, TxnError};
use crate::runtime::{self, Shard, Ticket, ask};
use crate::schema::NAME_BYTES_MAX;

type Context<'a> = runtime::Context<'a, TransactionShard>;

/// How long a request waits for the markers of the transaction before it. After that the client tries again.
const WAIT_MS: Millis = 500;
/// Maximum number of requests that wait for one transaction.
const WAITING_MAX: usize = 16;
/// Maximum number of ids that one step removes, so that other requests can run in between.
const EXPIRED_MAX: usize = 1_000;

/// The purpose of a deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The transaction takes too long.
    Timeout(TransactionalId),
    /// The requests that wait for this transaction have waited long enough.
    Waiting(TransactionalId),
    /// Unused transactional ids are due for removal.
    Expiration,
}

/// A transactional id, and what is only in memory.
#[derive(Debug)]
struct KnownId {
    transaction: Transaction,
    /// Requests that wait for the markers.
    waiting: Vec<(Ticket, Command)>,
}

/// The transactional ids of one partition of `__transaction_state`.
#[derive(Debug, Default)]
pub struct TransactionShard {
    ids: BTreeMap<TransactionalId, KnownId>,
}

ask! {
    TransactionShard:
    Init => Init -> Ended;
    AddToTransaction => Add -> ErrorCode;
    EndTxn => End -> Ended;
    Describe => Describe -> Option<DescribedTransaction>;
    List => List -> Vec<DescribedTransaction>;
}

impl Shard for TransactionShard {
    type Record = Record;
    type Command = Command;
    type Response = Response;
    type Timer = Timer;
    type Task = WriteMarkers;
    type Settings = TransactionConfig;

    fn needs_records(command: &Command) -> bool {
        match command {
            Command::Add(add) => !add.verify_only,
            command => matches!(command, Command::Init(_) | Command::End(_)),
        }
    }

    fn replay(&mut self, record: Record, _: Option<Producer>) {
        match record.value {
            Some(transaction) => drop(self.ids.insert(record.id, KnownId::new(transaction))),
            None => drop(self.ids.remove(&record.id)),
        }
    }

    /// The topic has no transactions itself.
    fn replay_marker(&mut self, _: ProducerId, _: EndMarker) {}

    fn loaded(&mut self, context: &mut Context<'_>) {
        for (id, known) in &self.ids {
            if known.transaction.is_ending() && !mutated(Mutation::T5Forgotten) {
                // The earlier coordinator may not have written all markers (rule T5).
                write_markers(context, id, &known.transaction);
            }
            set_timeout(context, id, &known.transaction);
        }
        context
            .timers
            .set(Timer::Expiration, context.now.moment.plus_ms(context.settings.id_expiration_check_ms));
    }

    fn step(&mut self, context: &mut Context<'_>, ticket: Ticket, command: Command) {
        match command {
            Command::Describe(Describe(id)) => {
                let described = self.ids.get(&id).map(|known| known.described(&id));
                context.respond(ticket, Response::Describe(described));
            }
            Command::List(List) => {
                let all = self.ids.iter().map(|(id, known)| known.described(id)).collect();
                context.respond(ticket, Response::List(all));
            }
            Command::MarkersWritten(written) => self.markers_written(context, &written),
            Command::Init(_) | Command::Add(_) | Command::End(_) => self.change(context, ticket, command),
        }
    }

    fn on_timer(&mut self, context: &mut Context<'_>, timer: Timer) {
        match timer {
            Timer::Timeout(id) => {
                if let Some(known) = self.ids.get_mut(&id)
                    && known.transaction.state == State::Ongoing
                {
                    known.abort(context, &id);
                }
            }
            Timer::Waiting(id) => {
                for (ticket, command) in self.ids.get_mut(&id).map(KnownId::take_waiting).unwrap_or_default()
                {
                    respond(context, ticket, &command, Err(TxnError::Incomplete));
                }
            }
            Timer::Expiration => self.expire(context),
        }
    }

    fn image_changed(&mut self, _: &mut Context<'_>) {}
}

impl TransactionShard {
    /// Returns when each transaction began that still holds back `read_committed` consumers.
    pub fn open_since(&self) -> impl Iterator<Item = Millis> {
        let all = self.ids.values().map(|known| &known.transaction);
        let open =
            all.filter(|it| matches!(it.state, State::Ongoing | State::PrepareCommit | State::PrepareAbort));
        open.map(|it| it.started_ms).filter(|started_ms| *started_ms >= 0)
    }

    fn change(&mut self, context: &mut Context<'_>, ticket: Ticket, command: Command) {
        let (id, done) = match &command {
            Command::Init(init) => (&init.id, self.init(context, init)),
            Command::Add(add) => (&add.id, self.add(context, add)),
            Command::End(end) => (&end.id, self.end(context, end)),
            Command::Describe(_) | Command::List(_) | Command::MarkersWritten(_) => return,
        };
        if done == Err(TxnError::Incomplete)
            && let Some(known) = self.ids.get_mut(id)
            && known.waiting.len() < WAITING_MAX
        {
            if known.waiting.is_empty() {
                context.timers.set(Timer::Waiting(id.clone()), context.now.moment.plus_ms(WAIT_MS));
            }
            known.waiting.push((ticket, command));
            return;
        }
        respond(context, ticket, &command, done);
    }

    fn init(&mut self, context: &mut Context<'_>, init: &Init) -> Ended {
        if init.id.is_empty() || init.id.len() > NAME_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest.into());
        }
        if !(1..=context.settings.timeout_ms_max).contains(&init.timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout.into());
        }
        let now = context.now.wall_ms;
        let Some(known) = self.ids.get_mut(&init.id) else {
            let fresh = init.fresh.ok_or(TxnError::NeedsProducerId)?;
            let transaction = Transaction::new(fresh, init.timeout_ms, now);
            let producer = transaction.producer;
            write(context, &init.id, &transaction);
            self.ids.insert(init.id.clone(), KnownId::new(transaction));
            return Ok(producer);
        };
        if known.transaction.state == State::Ongoing {
            if init.expected.is_some_and(|expected| expected != known.transaction.producer) {
                return Err(ErrorCode::ProducerFenced.into());
            }
            known.abort(context, &init.id);
        }
        known.transaction.start(init.expected, init.fresh, init.timeout_ms, now)?;
        write(context, &init.id, &known.transaction);
        Ok(known.transaction.producer)
    }

    fn add(&mut self, context: &mut Context<'_>, add: &AddToTransaction) -> Ended {
        let known = self.ids.get_mut(&add.id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        if add.verify_only {
            known.transaction.verify(add.producer, &add.partitions)?;
            return Ok(add.producer);
        }
        let was_ongoing = known.transaction.state == State::Ongoing;
        if known.transaction.add(add.producer, &add.partitions, context.now.wall_ms)? {
            if !was_ongoing || !mutated(Mutation::T9OnlyInMemory) {
                write(context, &add.id, &known.transaction);
            }
            if !was_ongoing {
                set_timeout(context, &add.id, &known.transaction);
            }
        }
        Ok(add.producer)
    }

    fn end(&mut self, context: &mut Context<'_>, end: &EndTxn) -> Ended {
        let known = self.ids.get_mut(&end.id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let now = context.now.wall_ms;
        if known.transaction.end(end.producer, end.commits, end.bumps_epoch, end.fresh, now)? {
            known.decided(context, &end.id);
        }
        Ok(known.transaction.next_producer())
    }

    /// Completes the transaction, then handles the requests that waited for it.
    fn markers_written(&mut self, context: &mut Context<'_>, written: &WriteMarkers) {
        let Some(known) = self.ids.get_mut(&written.id) else { return };
        if !known.transaction.is_ending() || known.transaction.producer != written.producer {
            return;
        }
        known.transaction.complete(context.now.wall_ms);
        write(context, &written.id, &known.transaction);
        context.timers.cancel(&Timer::Waiting(written.id.clone()));
        for (ticket, command) in known.take_waiting() {
            self.change(context, ticket, command);
        }
    }

    /// Removes ids that were not used for `transactional.id.expiration.ms`.
    fn expire(&mut self, context: &mut Context<'_>) {
        let before = context.now.earliest_ms().saturating_sub(context.settings.id_expiration_ms);
        let is_unused = |transaction: &Transaction| {
            transaction.state != State::Ongoing && !transaction.is_ending() && transaction.updated_ms < before
        };
        let unused = self.ids.iter().filter(|(_, known)| is_unused(&known.transaction));
        let unused: Vec<_> = unused.take(EXPIRED_MAX).map(|(id, _)| id.clone()).collect();
        let pause = if unused.len() == EXPIRED_MAX { 1 } else { context.settings.id_expiration_check_ms };
        for id in unused {
            self.ids.remove(&id);
            context.write(Record { id, value: None });
        }
        context.timers.set(Timer::Expiration, context.now.moment.plus_ms(pause));
    }
}

impl KnownId {
    const fn new(transaction: Transaction) -> Self {
        Self { transaction, waiting: Vec::new() }
    }

    fn described(&self, id: &TransactionalId) -> DescribedTransaction {
        let transaction = &self.transaction;
        DescribedTransaction {
            id: id.clone(),
            state: transaction.state.name().into(),
            producer: transaction.producer,
            timeout_ms: transaction.timeout_ms,
            started_ms: transaction.started_ms,
            partitions: transaction.partitions.clone(),
            ..DescribedTransaction::default()
        }
    }

    /// Aborts the ongoing transaction and fences its producer.
    fn abort(&mut self, context: &mut Context<'_>, id: &TransactionalId) {
        self.transaction.fence(context.now.wall_ms);
        self.decided(context, id);
    }

    /// Stores the outcome, and writes the markers when it is committed (rule T4).
    fn decided(&mut self, context: &mut Context<'_>, id: &TransactionalId) {
        context.timers.cancel(&Timer::Timeout(id.clone()));
        write(context, id, &self.transaction);
        write_markers(context, id, &self.transaction);
    }

    fn take_waiting(&mut self) -> Vec<(Ticket, Command)> {
        std::mem::take(&mut self.waiting)
    }
}

fn write(context: &mut Context<'_>, id: &TransactionalId, transaction: &Transaction) {
    context.write(Record { id: id.clone(), value: Some(transaction.clone()) });
}

fn write_markers(context: &mut Context<'_>, id: &TransactionalId, transaction: &Transaction) {
    context.result.tasks.push(WriteMarkers {
        id: id.clone(),
        producer: transaction.producer,
        coordinator_epoch: context.epoch,
        commits: transaction.state == State::PrepareCommit,
        has_new_epoch: transaction.previous.is_some(),
        partitions: transaction.partitions.clone(),
    });
}

/// Sets the deadline of an ongoing transaction.
fn set_timeout(context: &mut Context<'_>, id: &TransactionalId, transaction: &Transaction) {
    if transaction.state == State::Ongoing {
        let age = context.now.wall_ms.saturating_sub(transaction.started_ms).max(0);
        let left = Millis::from(transaction.timeout_ms).saturating_sub(age).max(0);
        context.timers.set(Timer::Timeout(id.clone()), context.now.moment.plus_ms(left));
    }
}

fn respond(context: &mut Context<'_>, ticket: Ticket, command: &Command, done: Ended) {
    let response = match command {
        Command::Init(_) => Response::Init(done),
        Command::End(_) => Response::End(done),
        _ => Response::Add(done.err().map_or(ErrorCode::None, TxnError::code)),
    };
    context.respond(ticket, response);
}

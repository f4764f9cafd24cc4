//! A small coordinator: counters with names. A request may wait for the next value, or for a task.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, Millis, Producer, ProducerId};
use ketcd_protocol::codec::message::Wire;
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::records::marker::EndMarker;

use crate::runtime::{Context, LogRecord, Shard, Ticket, ask};
use crate::schema::{decode_value, key, non_flexible};

/// The type of the only kind of key.
const COUNTER: i16 = 1;

/// The counters of one partition.
#[derive(Debug, Default)]
pub struct Counters {
    values: BTreeMap<Arc<str>, i64>,
    /// Requests for the next value, by counter.
    waiting: BTreeMap<Arc<str>, Vec<Ticket>>,
    /// Values of open transactions.
    pending: BTreeMap<ProducerId, Vec<Counter>>,
    /// All replayed values that count, oldest first.
    pub replayed: Vec<i64>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Counter {
    pub name: Arc<str>,
    pub value: i64,
}

pub struct Set(pub Counter);
/// Returns the value, -1 if there is none.
pub struct Get(pub Arc<str>);
/// Waits for the next value. If there is none in time, returns the present one.
pub struct Next(pub Arc<str>);
/// Sets a counter. The answer waits until a task has sent the value elsewhere.
pub struct Publish(pub Counter);
/// Returns the number of counters.
#[derive(Clone, Copy)]
pub struct Count;

pub enum Command {
    Set(Set),
    Get(Get),
    Next(Next),
    Publish(Publish),
    Count(Count),
    /// The result of a [`Task`].
    Published(Ticket),
}

pub enum Response {
    Set(()),
    Get(i64),
    Next(i64),
    Publish(()),
    Count(usize),
}

/// Sends a value elsewhere, for the request `ticket`.
#[derive(Debug)]
pub struct Task {
    pub ticket: Ticket,
    pub value: i64,
    pub epoch: LeaderEpoch,
}

ask! {
    Counters:
    Set => Set -> ();
    Get => Get -> i64;
    Next => Next -> i64;
    Publish => Publish -> ();
    Count => Count -> usize;
}

impl LogRecord for Counter {
    fn encode(&self) -> (Bytes, Option<Bytes>) {
        (key(COUNTER, &[&self.name]).buffer.freeze(), Some(non_flexible(0, &self.value)))
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let mut key = Reader::new(key, 0, false);
        if i16::read(&mut key, "type")? != COUNTER {
            return Ok(None);
        }
        let name = Wire::read(&mut key, "name")?;
        let value = decode_value(value, 0, 1)?.flatten();
        Ok(value.map(|value| Self { name, value }))
    }
}

impl Shard for Counters {
    type Record = Counter;
    type Command = Command;
    type Response = Response;
    type Timer = Arc<str>;
    type Task = Task;
    /// How long [`Next`] waits.
    type Settings = Millis;

    fn needs_records(command: &Command) -> bool {
        matches!(command, Command::Set(_) | Command::Publish(_))
    }

    fn replay(&mut self, record: Counter, transaction: Option<Producer>) {
        if let Some(producer) = transaction {
            self.pending.entry(producer.id).or_default().push(record);
        } else {
            self.replayed.push(record.value);
            self.values.insert(record.name, record.value);
        }
    }

    fn replay_marker(&mut self, producer: ProducerId, marker: EndMarker) {
        let Some(pending) = self.pending.remove(&producer) else { return };
        if marker.commits {
            for record in pending {
                self.replay(record, None);
            }
        }
    }

    fn loaded(&mut self, _: &mut Context<'_, Self>) {}

    fn step(&mut self, context: &mut Context<'_, Self>, ticket: Ticket, command: Command) {
        match command {
            Command::Set(Set(counter)) => {
                self.set(context, counter);
                context.respond(ticket, Response::Set(()));
            }
            Command::Get(Get(name)) => context.respond(ticket, Response::Get(self.get(&name))),
            Command::Next(Next(name)) => {
                context.timers.set(name.clone(), context.now.moment.plus_ms(*context.settings));
                self.waiting.entry(name).or_default().push(ticket);
            }
            Command::Publish(Publish(counter)) => {
                context.result.tasks.push(Task { ticket, value: counter.value, epoch: context.epoch });
                self.set(context, counter);
            }
            Command::Published(ticket) => context.respond(ticket, Response::Publish(())),
            Command::Count(Count) => context.respond(ticket, Response::Count(self.values.len())),
        }
    }

    fn on_timer(&mut self, context: &mut Context<'_, Self>, name: Arc<str>) {
        for ticket in self.waiting.remove(&name).unwrap_or_default() {
            context.respond(ticket, Response::Next(self.get(&name)));
        }
    }

    fn image_changed(&mut self, _: &mut Context<'_, Self>) {}
}

impl Counters {
    fn get(&self, name: &str) -> i64 {
        self.values.get(name).copied().unwrap_or(-1)
    }

    fn set(&mut self, context: &mut Context<'_, Self>, counter: Counter) {
        self.values.insert(counter.name.clone(), counter.value);
        context.timers.cancel(&counter.name);
        self.on_timer(context, counter.name.clone());
        context.write(counter);
    }
}

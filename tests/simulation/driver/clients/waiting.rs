//! The operations for which clients wait, so that liveness can be checked in one place.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::Topic;
use crate::journal::now;

#[derive(Debug, Default)]
pub struct Waits {
    open: RefCell<BTreeMap<usize, Wait>>,
    begun: Cell<usize>,
}

/// An operation that a client repeats until it succeeds.
#[derive(Debug, Clone)]
pub struct Wait {
    pub what: &'static str,
    pub need: Need,
    pub since: Duration,
    /// Since when the cluster has owed the operation without a break.
    pub owed_since: Duration,
    pub last_error: String,
}

/// What must work for an operation to succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    InternalTopics,
    Topic(Topic),
    /// The operation concerns this topic, if any, but may wait for the markers in all topics of the
    /// producer's last transaction.
    Transaction(Option<Topic>),
}

impl Need {
    pub const fn topic(self) -> Option<Topic> {
        match self {
            Self::InternalTopics => None,
            Self::Topic(topic) => Some(topic),
            Self::Transaction(topic) => topic,
        }
    }
}

/// Keeps a [`Wait`] open until it is dropped.
pub struct Waiting<'a> {
    waits: &'a Waits,
    number: usize,
}

/// A client that has begun again after a fatal error, and has not finished a piece of work since. Without it,
/// a broker that ends each attempt at once would never make a client wait.
#[derive(Default)]
pub struct Setback(Option<Waiting<'static>>);

impl Setback {
    pub fn note(&mut self, waits: &'static Waits, what: &'static str, need: Need, error: impl ToString) {
        self.0.get_or_insert_with(|| waits.begin(what, need)).note_error(error.to_string());
    }

    pub const fn lasts(&self) -> bool {
        self.0.is_some()
    }

    pub fn end(&mut self) {
        self.0 = None;
    }
}

impl Waits {
    pub fn begin(&self, what: &'static str, need: Need) -> Waiting<'_> {
        let number = self.begun.replace(self.begun.get() + 1);
        let wait = Wait { what, need, since: now(), owed_since: now(), last_error: "no response".to_owned() };
        self.open.borrow_mut().insert(number, wait);
        Waiting { waits: self, number }
    }

    /// Lets the time begin again for the waits that the cluster cannot serve at present.
    pub fn excuse(&self, is_excused: impl Fn(Need) -> bool) {
        let mut open = self.open.borrow_mut();
        open.values_mut().filter(|wait| is_excused(wait.need)).for_each(|wait| wait.owed_since = now());
    }

    /// The open waits, the oldest first.
    pub fn open(&self) -> Vec<Wait> {
        self.open.borrow().values().cloned().collect()
    }
}

impl Waiting<'_> {
    pub fn note_error(&self, error: String) {
        self.waits.open.borrow_mut().entry(self.number).and_modify(|wait| wait.last_error = error);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waits.open.borrow_mut().remove(&self.number);
    }
}

impl std::fmt::Display for Wait {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let topic = self.need.topic().map(|topic| format!(" for {topic}")).unwrap_or_default();
        write!(
            f,
            "{}{topic} has failed for {} s: {}",
            self.what,
            (now() - self.since).as_secs(),
            self.last_error
        )
    }
}

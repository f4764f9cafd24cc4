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

impl Waits {
    pub fn begin(&self, what: &'static str, need: Need) -> Waiting<'_> {
        let number = self.begun.replace(self.begun.get() + 1);
        let wait = Wait { what, need, since: now(), last_error: "no response".to_owned() };
        self.open.borrow_mut().insert(number, wait);
        Waiting { waits: self, number }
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

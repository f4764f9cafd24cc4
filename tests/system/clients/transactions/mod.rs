//! Transactions with real clients.
//!
//! Each client program knows these commands. Records have numbers as values; number `n` goes to partition
//! `n % partitions`.
//!
//! | command | |
//! |---|---|
//! | `transaction_open` | Starts `producer` with the transactional `id`; some clients know `timeout_ms`. The response comes when it has its id. |
//! | `transaction_send` | Writes `count` numbers from `first` to `topic`, and waits for the acknowledgements. Begins a transaction if none is open. |
//! | `transaction_end` | `outcome` is `commit` or `abort`. |
//! | `transaction_copy` | A member of `group` reads `count` new records of `topic`. One transaction writes them to `to` and contains the offsets. |
//! | `read_numbers` | Reads all partitions from the beginning until it has `count` records, with `read_committed` if `committed` is true. |

pub mod scenarios;
pub mod streams;
pub mod streams_group;

mod copier;
mod tools;
mod versions;

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::clients::family::Family;
use crate::clients::fixture::Clients;

/// Partitions of each topic.
pub const PARTITIONS: usize = 3;

/// A transactional producer in its client's program.
pub struct Producer<'a> {
    clients: &'a Clients,
    family: Family,
    name: String,
}

impl<'a> Producer<'a> {
    pub fn open(clients: &'a Clients, family: Family, id: &str) -> Self {
        Self::open_with(clients, family, json!({"id": id}))
    }

    /// `options` are the fields of the command.
    pub fn open_with(clients: &'a Clients, family: Family, mut options: Value) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("p{}", NEXT.fetch_add(1, Ordering::Relaxed));
        options["do"] = json!("transaction_open");
        options["producer"] = json!(name);
        clients.ask(family, &options);
        Self { clients, family, name }
    }

    fn send_command(&self, topic: &str, numbers: &std::ops::Range<usize>) -> Value {
        let first = numbers.start;
        let count = numbers.len();
        json!({
            "do": "transaction_send", "producer": self.name, "topic": topic, "partitions": PARTITIONS,
            "first": first, "count": count,
        })
    }

    fn end_command(&self, outcome: &str) -> Value {
        json!({"do": "transaction_end", "producer": self.name, "outcome": outcome})
    }

    pub fn send(&self, topic: &str, numbers: std::ops::Range<usize>) {
        self.clients.ask(self.family, &self.send_command(topic, &numbers));
    }

    pub fn commit(&self) {
        self.clients.ask(self.family, &self.end_command("commit"));
    }

    pub fn abort(&self) {
        self.clients.ask(self.family, &self.end_command("abort"));
    }

    /// Sends, and returns the response if that fails.
    pub fn try_send(&self, topic: &str, numbers: std::ops::Range<usize>) -> Result<(), Value> {
        self.try_ask(&self.send_command(topic, &numbers))
    }

    /// Commits, and returns the response if that fails.
    pub fn try_commit(&self) -> Result<(), Value> {
        self.try_ask(&self.end_command("commit"))
    }

    fn try_ask(&self, command: &Value) -> Result<(), Value> {
        let response = self.clients.try_ask(self.family, command);
        if response.get("error").is_some() { Err(response) } else { Ok(()) }
    }

    /// After an error: aborts the transaction, if the client does not do that by itself, and begins the next
    /// one as soon as it can.
    pub fn recover_and_send(&self, topic: &str, numbers: std::ops::Range<usize>) {
        self.clients.try_ask(self.family, &self.end_command("abort"));
        let send = self.send_command(topic, &numbers);
        self.clients.until(self.family, &send, |response| response.get("error").is_none());
    }

    /// Sends, which must fail; returns the error code.
    pub fn refused_send(&self, topic: &str, numbers: std::ops::Range<usize>) -> i64 {
        self.clients.refused(self.family, &self.send_command(topic, &numbers))
    }

    /// Commits, which must fail; returns the error code.
    pub fn refused_commit(&self) -> i64 {
        self.clients.refused(self.family, &self.end_command("commit"))
    }
}

/// Creates a topic with [`PARTITIONS`] partitions.
pub fn create(clients: &Clients, family: Family, topic: &str) {
    clients.create_topic(family, topic, u32::try_from(PARTITIONS).expect("few"), &json!({}));
}

/// The numbers in each partition of `topic`: at least `count`, and all that came with them.
pub fn read(clients: &Clients, family: Family, topic: &str, isolation: Isolation, count: usize) -> Value {
    let committed = isolation == Isolation::Committed;
    let read = json!({
        "do": "read_numbers", "topic": topic, "partitions": PARTITIONS, "committed": committed,
        "count": count,
    });
    clients.ask(family, &read)["numbers"].take()
}

/// What a consumer reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    Committed,
    Uncommitted,
}

/// `numbers` by partition, as [`read`] returns them.
pub fn by_partition(numbers: impl Iterator<Item = usize>) -> Value {
    let mut partitions = vec![Vec::new(); PARTITIONS];
    numbers.for_each(|number| partitions[number % PARTITIONS].push(number));
    json!(partitions)
}

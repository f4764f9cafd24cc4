//! What producers write to the source in each step of a move.

use std::sync::atomic::{AtomicUsize, Ordering};

use harness::{block_on, client, eventually_blocking};
use serde_json::json;

use super::reading::records;
use crate::clients::family::Family::{ConfluentKafka, Java};
use crate::clients::fixture::Clients;
use crate::clients::records::{Record, RecordSet};
use crate::clients::transactions::{self, Isolation, Producer, by_partition};

pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// The topics that [`Load`] writes.
pub const TOPICS: [&str; 4] = ["codecs", "stamped", "payments", "table"];

const NUMBERS_PER_TRANSACTION: usize = 6;
const KEYS_PER_ROUND: usize = 20;

pub struct Load<'a> {
    clients: &'a Clients,
    /// They write to `payments`, and their transactions overlap. They have the source's first producer ids.
    payers: [Producer<'a>; 2],
    rounds: usize,
    /// All numbers in `payments` are below this one.
    next_number: usize,
    committed: Vec<usize>,
}

impl<'a> Load<'a> {
    /// Creates the topics, and writes records with unusual contents and sizes.
    pub fn start(clients: &'a Clients, brokers: &[String]) -> Self {
        let compacted =
            [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
        for topic in [
            client::new_topic("codecs", 1, 3, &[("retention.ms", "-1")]),
            client::new_topic("stamped", 1, 3, &[("message.timestamp.type", "LogAppendTime")]),
            client::new_topic("payments", 3, 3, &[]),
            client::new_topic("table", 1, 3, &compacted),
        ] {
            block_on(client::create_on(brokers, topic));
        }

        let payers =
            [Producer::open(clients, Java, "payer"), Producer::open(clients, ConfluentKafka, "second-payer")];
        let file = &RecordSet::standard(Java).file;
        clients.ask(Java, &json!({"do": "produce", "topic": "codecs", "partition": 0, "file": file}));
        Self { clients, payers, rounds: 0, next_number: 0, committed: Vec::new() }
    }

    /// Writes to each topic. Both transactional producers have an open transaction while `event` happens.
    /// Then one of them commits and the other one aborts; they take turns.
    pub fn round(&mut self, event: impl FnOnce()) {
        let committer = self.rounds % 2;
        for (index, payer) in self.payers.iter().enumerate() {
            let numbers = self.next_number..self.next_number + NUMBERS_PER_TRANSACTION;
            self.next_number = numbers.end;
            payer.send("payments", numbers.clone());
            if index == committer {
                self.committed.extend(numbers);
            }
        }

        event();
        self.payers[committer].commit();
        self.payers[1 - committer].abort();
        self.write_each_codec();
        self.write_table_until_compacted();
        self.rounds += 1;
    }

    /// Asserts that Java's consumer reads the committed payments, and the aborted ones only on request.
    pub fn assert_payments(&self, clients: &Clients) {
        let read = |isolation, count| transactions::read(clients, Java, "payments", isolation, count);
        let committed = by_partition(self.committed.iter().copied());
        assert_eq!(read(Isolation::Committed, self.committed.len()), committed);
        assert_eq!(read(Isolation::Uncommitted, self.next_number), by_partition(0..self.next_number));
    }

    fn write_each_codec(&self) {
        let write = |family, topic, codec| {
            let produce = json!({
                "do": "produce", "topic": topic, "partition": 0, "file": RecordSet::small().file,
                "codec": codec, "idempotence": true,
            });
            self.clients.ask(family, &produce);
        };
        for codec in CODECS {
            write(Java, "codecs", codec);
            write(ConfluentKafka, "codecs", codec);
        }
        write(Java, "stamped", "lz4");
    }

    /// The source's cleaner removes the whole first batch, and a part of the second batch. The third batch
    /// deletes keys of this round and of earlier rounds.
    fn write_table_until_compacted(&self) {
        let first_key = self.rounds * KEYS_PER_ROUND / 2;
        let keys = first_key..first_key + KEYS_PER_ROUND;
        let overwritten = self.write_table(keys.clone(), Some("old"));
        self.write_table(keys.clone(), Some("new"));
        self.write_table((0..keys.end).step_by(3 + self.rounds), None);

        eventually_blocking("the source has compacted the table", || {
            // The cleaner leaves out the newest segment, and only a later record closes a segment.
            self.write_table([keys.end].into_iter(), Some("latest"));
            let remaining = records(self.clients, "table", Isolation::Uncommitted).remove(0);
            remaining.iter().all(|record| !overwritten.contains(&record["offset"].as_i64().unwrap()))
        });
    }

    /// Returns the offsets of the records.
    fn write_table(&self, keys: impl Iterator<Item = usize>, value: Option<&str>) -> Vec<i64> {
        // The client programs read a file only once, so each set needs a name of its own.
        static NEXT_FILE: AtomicUsize = AtomicUsize::new(0);

        let record = |key: usize| Record {
            key: Some(key.to_string().into_bytes()),
            value: value.map(|value| format!("{value} in round {}", self.rounds).into_bytes()),
            headers: Vec::new(),
            timestamp: None,
        };
        let name = format!("table-{}.json", NEXT_FILE.fetch_add(1, Ordering::Relaxed));
        let set = RecordSet::new(&name, keys.map(record).collect());
        let produce =
            json!({"do": "produce", "topic": "table", "partition": 0, "file": set.file, "codec": "lz4"});
        serde_json::from_value(self.clients.ask(Java, &produce)["offsets"].take()).unwrap()
    }
}

/// A small load for a single broker. It aborts one transaction, commits another one, and commits the offset 2
/// for the group `billing`.
pub fn write_payments(clients: &Clients) {
    transactions::create(clients, ConfluentKafka, "payments");
    let payer = Producer::open(clients, ConfluentKafka, "payer");
    payer.send("payments", 0..6);
    payer.abort();
    payer.send("payments", 6..12);
    payer.commit();
    // A commit is acknowledged before its markers are written.
    transactions::read(clients, ConfluentKafka, "payments", Isolation::Committed, 6);

    let commit = json!({
        "do": "commit_standalone", "group": "billing", "topic": "payments", "partition": 0, "offset": 2,
    });
    clients.ask(ConfluentKafka, &commit);
}

//! The history format of all clients: JSON lines with each request and its result, in order of time.
//!
//! Each value is unique: `producer/number`, where a producer writes to one partition and counts from 0. A
//! line describes a run of values by its first number and its length, so a million records take some ten
//! thousand lines.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// One line of a history.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entry {
    /// Milliseconds since 1970. All clients run on one machine and share its clock.
    pub at: u64,
    /// The client's name. The part before a `/` is the name of its group.
    pub client: String,
    #[serde(flatten)]
    pub op: Op,
}

/// The result of a request, as far as its sender knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Invoke,
    Ok,
    /// It certainly had no effect.
    Fail,
    /// It may have taken effect, or may still do so.
    Unknown,
}

/// Consecutive numbers of one producer at consecutive offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub offset: i64,
    pub producer: i64,
    pub first: i64,
    pub count: i64,
}

/// The records of one transaction in one partition: their number, and the sum of their amounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub partition: i32,
    pub count: i64,
    pub sum: i64,
}

/// Consecutive records of one transaction at consecutive offsets; `first` counts the records of the
/// transaction in the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfers {
    pub offset: i64,
    pub producer: i64,
    pub number: i64,
    pub first: i64,
    pub count: i64,
    pub sum: i64,
}

/// A record that says: `count` records of `partition` from the offset `from` to before `to` were copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub offset: i64,
    pub partition: i32,
    pub from: i64,
    pub to: i64,
    pub count: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum Op {
    /// Name and version of the client's program.
    Client { program: String },
    /// A producer that will send. Without idempotence it sends each batch once, and its records may be
    /// reordered.
    Producer { producer: i64, idempotent: bool },
    /// A batch with the numbers `first .. first + count`; `offset` is that of the first one, if acknowledged.
    Send {
        state: State,
        partition: i32,
        producer: i64,
        first: i64,
        count: i64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        offset: Option<i64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// From here on, the client reads the partition from `offset`, or from the committed offset of its group.
    Assign { partition: i32, offset: Option<i64> },
    /// The records of one partition that a poll returned.
    Poll { partition: i32, runs: Vec<Run> },
    /// The result of a transaction. `Fail`: it was aborted, or never committed.
    Transaction {
        state: State,
        producer: i64,
        number: i64,
        parts: Vec<Part>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// The records of transactions that a poll returned from one partition.
    Transfers { partition: i32, runs: Vec<Transfers> },
    /// The receipts that a poll returned from one partition.
    Receipts { partition: i32, receipts: Vec<Receipt> },
    /// The answer to ListOffsets(LATEST).
    Latest { partition: i32, offset: i64 },
    /// A leader from a broker's metadata.
    Leader { partition: i32, leader: i32, epoch: i32 },
    /// A group's offset was committed.
    Commit { state: State, partition: i32, offset: i64 },
    /// A group's offset was read back.
    Committed { partition: i32, offset: i64 },
    /// An error that a client with default settings would show to its user.
    Error { why: String },
}

/// The history of all clients of a test.
#[derive(Default)]
pub struct History {
    entries: Mutex<Written>,
}

#[derive(Default)]
struct Written {
    entries: Vec<Entry>,
    acked_ops: u64,
    acked_records: u64,
    /// The acknowledged operations of each partition.
    by_partition: BTreeMap<i32, u64>,
    /// The committed transactions of each producer, and the records in them.
    committed: BTreeMap<i64, (u64, u64)>,
}

impl History {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Adds a line with the current time.
    pub fn note(&self, client: &str, op: Op) {
        self.add(Entry { at: now_ms(), client: client.to_owned(), op });
    }

    /// Adds a line that another process wrote.
    pub fn add(&self, entry: Entry) {
        let mut written = self.lock();
        if let Op::Send { state: State::Ok, count, partition, .. } = entry.op {
            written.acked_ops += 1;
            written.acked_records += count.unsigned_abs();
            *written.by_partition.entry(partition).or_default() += 1;
        }
        if let Op::Transaction { state: State::Ok, producer, parts, .. } = &entry.op {
            let (transactions, records) = written.committed.entry(*producer).or_default();
            *transactions += 1;
            *records += parts.iter().map(|part| part.count.unsigned_abs()).sum::<u64>();
        }
        written.entries.push(entry);
    }

    /// The number of acknowledged sends, and of the records in them.
    pub fn acked(&self) -> (u64, u64) {
        let written = self.lock();
        (written.acked_ops, written.acked_records)
    }

    /// The number of acknowledged sends per partition.
    pub fn acked_by_partition(&self) -> BTreeMap<i32, u64> {
        self.lock().by_partition.clone()
    }

    /// The number of committed transactions per producer, and of the records in them.
    pub fn committed(&self) -> BTreeMap<i64, (u64, u64)> {
        self.lock().committed.clone()
    }

    /// All lines so far.
    pub fn entries(&self) -> Vec<Entry> {
        self.lock().entries.clone()
    }

    /// Whether any line so far is as wanted.
    pub fn has(&self, wanted: impl Fn(&Op) -> bool) -> bool {
        self.lock().entries.iter().any(|entry| wanted(&entry.op))
    }

    /// How many lines so far are as wanted.
    pub fn count(&self, wanted: impl Fn(&Op) -> bool) -> usize {
        self.lock().entries.iter().filter(|entry| wanted(&entry.op)).count()
    }

    /// Errors that a user of a client would see.
    pub fn errors(&self) -> Vec<String> {
        let written = self.lock();
        let errors = written.entries.iter().filter_map(|entry| match &entry.op {
            Op::Error { why } => Some(format!("{}: {why}", entry.client)),
            _ => None,
        });
        errors.collect()
    }

    /// Saves the lines of a failed test to a file that is not deleted. Returns a message with its path.
    pub fn keep(self: &Arc<Self>) -> String {
        // One test may have several histories.
        let name = format!("ketcd-history-{}-{:x}.jsonl", std::process::id(), Arc::as_ptr(self).addr());
        let path = std::env::temp_dir().join(name);
        match self.save(&path) {
            Ok(()) => format!("the history is in {}", path.display()),
            Err(error) => format!("the history cannot be kept: {error}"),
        }
    }

    /// Writes the lines to a file.
    pub(crate) fn save(&self, path: &Path) -> std::io::Result<()> {
        let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
        for entry in &self.lock().entries {
            serde_json::to_writer(&mut file, entry)?;
            file.write_all(b"\n")?;
        }
        file.flush()
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Written> {
        self.entries.lock()
    }
}

/// The wall clock in milliseconds.
pub fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// Folds (offset, producer, number) into runs.
pub fn runs(records: impl IntoIterator<Item = (i64, i64, i64)>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (offset, producer, number) in records {
        match runs.last_mut() {
            Some(run)
                if run.producer == producer
                    && run.offset + run.count == offset
                    && run.first + run.count == number =>
            {
                run.count += 1;
            }
            _ => runs.push(Run { offset, producer, first: number, count: 1 }),
        }
    }
    runs
}

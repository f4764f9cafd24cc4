//! Checks a history of client operations. The classes of violations have the names of Jepsen's workload for
//! Kafka.
//!
//! The client `final` reads everything after all faults have ended; its reads are the final state of the
//! cluster. Two things are not checked because Kafka allows them: the order of records from different
//! producers (G0), and reads of records that are not acknowledged yet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use super::history::{Entry, Op, Run, State};

/// The client that reads everything at the end.
pub const FINAL: &str = "final";
/// How many violations of one class are printed.
const PRINTED_MAX: usize = 5;

/// The classes of violations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// An acknowledged record is missing at the end.
    LostWrite,
    /// A record was read that was never sent, or whose send certainly failed.
    G1a,
    /// Two values at one offset, or an acknowledged value at another offset than acknowledged.
    InconsistentOffsets,
    /// One value at two offsets.
    Duplicate,
    /// The values of an idempotent producer are not in the order in which they were sent.
    Reordered,
    /// The offsets of a reader decreased.
    NonmonotonicPoll,
    /// A reader that reads everything skipped records.
    PollSkip,
    /// A reader that reads everything never got an acknowledged record.
    Unseen,
    /// The latest offset decreased (rule C2).
    LatestWentBack,
    /// Two leaders in one epoch.
    TwoLeaders,
    /// The committed offset of a group decreased (rule G3).
    CommitWentBack,
    /// An error that a client with default settings shows to its user.
    ClientError,
}

/// The totals of a history, and its violations.
#[derive(Debug, Default)]
pub struct Report {
    /// Acknowledged sends and their records, all checked against the final reads.
    pub acked_ops: u64,
    pub acked_records: u64,
    /// Records of sends that certainly failed, and of sends with an unknown result.
    pub failed_records: u64,
    pub unknown_records: u64,
    /// Records returned by polls, without the final reads.
    pub polled_records: u64,
    pub final_records: u64,
    pub violations: BTreeMap<Violation, Vec<String>>,
}

impl Report {
    pub fn lost(&self) -> usize {
        self.count(Violation::LostWrite)
    }

    pub fn count(&self, class: Violation) -> usize {
        self.violations.get(&class).map_or(0, Vec::len)
    }

    fn add(&mut self, class: Violation, what: String) {
        self.violations.entry(class).or_default().push(what);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} acknowledged records in {} sends, {} failed, {} unknown; {} polled, {} at the end",
            self.acked_records,
            self.acked_ops,
            self.failed_records,
            self.unknown_records,
            self.polled_records,
            self.final_records
        )?;
        for (class, all) in &self.violations {
            writeln!(f, "{class:?}: {}", all.len())?;
            for what in all.iter().take(PRINTED_MAX) {
                writeln!(f, "    {what}")?;
            }
        }
        Ok(())
    }
}

type Value = (i64, i64);

/// The history of one partition.
#[derive(Default)]
struct Partition {
    /// Every value that any client read, by offset.
    values_read: BTreeMap<i64, Value>,
    /// The values of the final reads.
    last: BTreeMap<i64, Value>,
    /// Acknowledged sends.
    acked: Vec<Run>,
    /// Values that were acknowledged without an offset: librdkafka takes the ack of a later batch as the ack
    /// of earlier ones.
    acked_somewhere: Vec<Value>,
}

/// The history of one producer.
#[derive(Default)]
struct Producer {
    partition: Option<i32>,
    idempotent: bool,
    /// Numbers below this were sent.
    sent: i64,
    /// Sends that certainly failed: first number and count.
    failed: Vec<(i64, i64)>,
}

/// The position of a client in a partition.
#[derive(Default)]
struct Reader {
    next: Option<i64>,
    /// The reader started at the beginning of the partition, so it must read everything.
    whole: bool,
}

/// Checks the requests and answers of all clients.
pub fn check(entries: &[Entry]) -> Report {
    let mut report = Report::default();
    let mut partitions: BTreeMap<i32, Partition> = BTreeMap::new();
    let mut producers: HashMap<i64, Producer> = HashMap::new();
    sends(entries, &mut report, &mut partitions, &mut producers);
    let seen = polls(entries, &mut report, &mut partitions);
    metadata(entries, &mut report);
    for (&number, partition) in &mut partitions {
        find_places(number, partition, &mut report);
        values(number, partition, &producers, &mut report);
        acks(number, partition, &mut report);
        for ((client, _), seen) in seen.iter().filter(|((_, of), _)| *of == number) {
            unseen(client, number, partition, seen, &mut report);
        }
    }
    report
}

fn sends(
    entries: &[Entry],
    report: &mut Report,
    partitions: &mut BTreeMap<i32, Partition>,
    producers: &mut HashMap<i64, Producer>,
) {
    for entry in entries {
        match &entry.op {
            Op::Producer { producer, idempotent } => {
                producers.entry(*producer).or_default().idempotent = *idempotent;
            }
            Op::Send { state, partition, producer, first, count, offset, .. } => {
                let known = producers.entry(*producer).or_default();
                known.partition = Some(*partition);
                match state {
                    State::Invoke => known.sent = known.sent.max(first + count),
                    State::Fail => {
                        known.failed.push((*first, *count));
                        report.failed_records += count.unsigned_abs();
                    }
                    State::Unknown => report.unknown_records += count.unsigned_abs(),
                    State::Ok => {
                        report.acked_ops += 1;
                        report.acked_records += count.unsigned_abs();
                        let partition = partitions.entry(*partition).or_default();
                        let producer = *producer;
                        let first = *first;
                        let count = *count;
                        match *offset {
                            Some(offset) => partition.acked.push(Run { offset, producer, first, count }),
                            None => {
                                let values = (first..first + count).map(|number| (producer, number));
                                partition.acked_somewhere.extend(values);
                            }
                        }
                    }
                }
            }
            _ => {}
        }
    }
}

/// Follows every reader. Returns the offsets that each reader of everything has seen; the members of a group
/// count together.
fn polls(
    entries: &[Entry],
    report: &mut Report,
    partitions: &mut BTreeMap<i32, Partition>,
) -> BTreeMap<(String, i32), BTreeSet<i64>> {
    let mut readers: HashMap<(&str, i32), Reader> = HashMap::new();
    let mut seen: BTreeMap<(String, i32), BTreeSet<i64>> = BTreeMap::new();
    for entry in entries {
        let client = entry.client.as_str();
        match &entry.op {
            Op::Assign { partition, offset } => {
                let reader = readers.entry((client, *partition)).or_default();
                reader.next = *offset;
                reader.whole = *offset == Some(0) || client.contains('/');
                if reader.whole && client != FINAL {
                    seen.entry((group(client), *partition)).or_default();
                }
            }
            Op::Poll { partition, runs } => {
                let reader = readers.entry((client, *partition)).or_default();
                let known = partitions.entry(*partition).or_default();
                for run in runs {
                    match reader.next {
                        Some(next) if run.offset < next => report.add(
                            Violation::NonmonotonicPoll,
                            format!("{client} at {partition}: {} after {next} was due", run.offset),
                        ),
                        Some(next) if run.offset > next => report.add(
                            Violation::PollSkip,
                            format!("{client} at {partition}: {} where {next} was due", run.offset),
                        ),
                        _ => {}
                    }
                    reader.next = Some(run.offset + run.count);
                    for index in 0..run.count {
                        let offset = run.offset + index;
                        let value = (run.producer, run.first + index);
                        add_value(known, *partition, offset, value, client, report);
                        if client == FINAL {
                            known.last.insert(offset, value);
                            report.final_records += 1;
                        } else {
                            report.polled_records += 1;
                        }
                    }
                    if reader.whole && client != FINAL {
                        let seen = seen.entry((group(client), *partition)).or_default();
                        seen.extend(run.offset..run.offset + run.count);
                    }
                }
            }
            _ => {}
        }
    }
    seen
}

fn group(client: &str) -> String {
    client.split('/').next().unwrap_or_default().to_owned()
}

fn add_value(
    known: &mut Partition,
    partition: i32,
    offset: i64,
    value: Value,
    client: &str,
    report: &mut Report,
) {
    if let Some(before) = known.values_read.insert(offset, value)
        && before != value
    {
        report.add(
            Violation::InconsistentOffsets,
            format!("{partition} at {offset}: {before:?}, then {value:?} to {client}"),
        );
    }
}

/// Checks the answers that are not records: latest offsets, leaders, committed offsets, errors.
fn metadata(entries: &[Entry], report: &mut Report) {
    let mut latest: HashMap<(&str, i32), i64> = HashMap::new();
    let mut leaders: HashMap<(i32, i32), i32> = HashMap::new();
    let mut commits: HashMap<(String, i32), i64> = HashMap::new();
    for entry in entries {
        let client = entry.client.as_str();
        match &entry.op {
            Op::Latest { partition, offset } => {
                let before = latest.insert((client, *partition), *offset);
                if before.is_some_and(|before| before > *offset) {
                    report.add(Violation::LatestWentBack, format!("{partition}: {offset} after {before:?}"));
                }
            }
            Op::Leader { partition, leader, epoch } if *leader >= 0 => {
                let before = *leaders.entry((*partition, *epoch)).or_insert(*leader);
                if before != *leader {
                    report.add(
                        Violation::TwoLeaders,
                        format!("{partition} in epoch {epoch}: {before} and {leader}"),
                    );
                }
            }
            Op::Commit { state: State::Ok, partition, offset } => {
                let before = commits.insert((group(client), *partition), *offset);
                if before.is_some_and(|before| before > *offset) {
                    report.add(
                        Violation::CommitWentBack,
                        format!("{client} at {partition}: committed {offset} after {before:?}"),
                    );
                }
            }
            Op::Committed { partition, offset } => {
                let acked = commits.get(&(group(client), *partition)).copied().unwrap_or_default();
                if *offset < acked {
                    report.add(
                        Violation::CommitWentBack,
                        format!("{client} at {partition}: {offset}, but {acked} was committed"),
                    );
                }
            }
            Op::Error { why } => report.add(Violation::ClientError, format!("{client}: {why}")),
            _ => {}
        }
    }
}

/// Every value that was read was sent, is there once, and is in order.
fn values(number: i32, partition: &Partition, producers: &HashMap<i64, Producer>, report: &mut Report) {
    let mut places: HashMap<Value, i64> = HashMap::new();
    let mut highest: HashMap<i64, i64> = HashMap::new();
    for (&offset, &value) in &partition.values_read {
        let (producer, count) = value;
        let sender = producers.get(&producer);
        let sent = sender.is_some_and(|known| {
            let failed = known.failed.iter().any(|(first, many)| (*first..first + many).contains(&count));
            known.partition == Some(number) && count < known.sent && !failed
        });
        if !sent {
            report.add(Violation::G1a, format!("{number} at {offset}: {value:?} was never sent, or failed"));
        }
        if let Some(before) = places.insert(value, offset) {
            report.add(Violation::Duplicate, format!("{number}: {value:?} at {before} and at {offset}"));
        }
        let highest = highest.entry(producer).or_insert(-1);
        if sender.is_some_and(|known| known.idempotent) && count < *highest {
            report.add(
                Violation::Reordered,
                format!("{number} at {offset}: {value:?} after number {highest} of its producer"),
            );
        }
        *highest = count.max(*highest);
    }
}

/// Every value that was acknowledged without an offset must exist. Its offset then counts as acknowledged.
fn find_places(number: i32, partition: &mut Partition, report: &mut Report) {
    let places: HashMap<Value, i64> =
        partition.last.iter().map(|(&offset, &value)| (value, offset)).collect();
    for value in std::mem::take(&mut partition.acked_somewhere) {
        match places.get(&value) {
            Some(&offset) => {
                let (producer, first) = value;
                partition.acked.push(Run { offset, producer, first, count: 1 });
            }
            None => report.add(Violation::LostWrite, format!("{number}: {value:?}, acknowledged somewhere")),
        }
    }
}

/// Every acknowledged value is at its acknowledged offset.
fn acks(number: i32, partition: &Partition, report: &mut Report) {
    let places: HashMap<Value, i64> =
        partition.last.iter().map(|(&offset, &value)| (value, offset)).collect();
    for run in &partition.acked {
        for index in 0..run.count {
            let offset = run.offset + index;
            let value = (run.producer, run.first + index);
            match partition.last.get(&offset) {
                Some(found) if *found == value => continue,
                found => match places.get(&value) {
                    None => report.add(
                        Violation::LostWrite,
                        format!("{number}: {value:?}, acknowledged at {offset}, which now has {found:?}"),
                    ),
                    Some(at) => report.add(
                        Violation::InconsistentOffsets,
                        format!("{number}: {value:?}, acknowledged at {offset}, is at {at}"),
                    ),
                },
            }
        }
    }
}

fn unseen(client: &str, number: i32, partition: &Partition, seen: &BTreeSet<i64>, report: &mut Report) {
    for run in &partition.acked {
        let missing = (run.offset..run.offset + run.count).filter(|offset| !seen.contains(offset)).count();
        if missing > 0 {
            report.add(Violation::Unseen, format!("{client} at {number}: {missing} records of {run:?}"));
        }
    }
}

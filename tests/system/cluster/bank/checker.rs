//! Checks a history of transactions. The partitions are read independently of each other, so a reader applies
//! a transaction to its balances when it has read the last record of it.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use harness::load::history::{Entry, Op, Part, Receipt, State, Transfers};

const PRINTED_MAX: usize = 20;

/// A rule that a history broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// A record of a transaction was read that was aborted or that no producer wrote.
    Aborted,
    /// A reader read a part of a transaction only.
    Partial,
    /// Nothing was read of a committed transaction.
    Lost,
    /// Records of a transaction were read twice.
    Duplicate,
    /// Records of one producer were not read in the order in which it sent them.
    Reordered,
    /// The sum of all balances changed.
    Total,
    /// Two readers disagree on the result of a transaction.
    Disagreement,
    /// The receipts have a gap or an overlap: their offsets were not committed together with them.
    Receipts,
    ClientError,
}

/// What the checker counted and found.
#[derive(Debug, Default)]
pub struct Report {
    pub committed: u64,
    pub committed_records: u64,
    pub aborted: u64,
    /// Transactions with an unknown result: those that were read, and all.
    pub unknown: (u64, u64),
    pub readers: usize,
    /// How often a reader computed the sum of all balances.
    pub totals: u64,
    pub receipts: u64,
    pub violations: BTreeMap<Violation, Vec<String>>,
    /// How often transactions ended with an error, by error.
    errors: BTreeMap<String, u64>,
}

impl Report {
    fn add(&mut self, class: Violation, what: String) {
        self.violations.entry(class).or_default().push(what);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (read, unknown) = self.unknown;
        writeln!(
            f,
            "{} committed records in {} transactions checked with {} readers, {} aborted transactions, \
             {unknown} with an unknown result ({read} committed)",
            self.committed_records, self.committed, self.readers, self.aborted
        )?;
        writeln!(
            f,
            "the total was 0 at {} of {} times; {} receipts",
            self.totals - self.count(Violation::Total),
            self.totals,
            self.receipts
        )?;
        for (error, count) in &self.errors {
            writeln!(f, "{count} transactions: {error}")?;
        }
        for (class, all) in &self.violations {
            writeln!(f, "{class:?}: {}", all.len())?;
            for what in all.iter().take(PRINTED_MAX) {
                writeln!(f, "    {what}")?;
            }
        }
        Ok(())
    }
}

impl Report {
    fn count(&self, class: Violation) -> u64 {
        self.violations.get(&class).map_or(0, |all| all.len() as u64)
    }
}

/// Producer and number of a transaction.
type Id = (i64, i64);

/// A transaction as its producer wrote it.
struct Written {
    state: State,
    parts: BTreeMap<i32, Part>,
}

/// What one client has read.
#[derive(Default)]
struct Reader {
    /// The next offset of each partition.
    next: BTreeMap<i32, i64>,
    /// The last transaction of each producer, by partition.
    last: HashMap<(i32, i64), i64>,
    read: HashMap<Id, BTreeMap<i32, Part>>,
    /// The sum of all balances.
    total: i64,
    /// The number of records by partition.
    records: BTreeMap<i32, i64>,
    /// The end of the last receipt and the sum of their counts, by partition with receipts and copied
    /// partition.
    copied: BTreeMap<(i32, i32), (i64, i64)>,
}

/// Checks the results of all transactions against what each reader read.
pub fn check(entries: &[Entry]) -> Report {
    let mut report = Report::default();
    let written = written(entries, &mut report);
    let mut readers: BTreeMap<&str, Reader> = BTreeMap::new();
    for entry in entries {
        let client = entry.client.as_str();
        match &entry.op {
            Op::Transfers { partition, runs } => {
                let reader = readers.entry(client).or_default();
                for run in runs {
                    reader.transfers(client, *partition, run, &written, &mut report);
                }
                report.totals += 1;
                if reader.total != 0 {
                    report.add(Violation::Total, format!("{client}: {} after {entry:?}", reader.total));
                }
            }
            Op::Receipts { partition, receipts } => {
                let reader = readers.entry(client).or_default();
                for receipt in receipts {
                    reader.receipt(client, *partition, receipt, &mut report);
                }
            }
            Op::Error { why } => report.add(Violation::ClientError, format!("{client}: {why}")),
            _ => {}
        }
    }
    report.readers = readers.len();
    for (client, reader) in &readers {
        reader.finish(client, &written, &mut report);
    }
    agree(&written, &readers, &mut report);
    report
}

fn written(entries: &[Entry], report: &mut Report) -> HashMap<Id, Written> {
    let mut written = HashMap::new();
    for entry in entries {
        let Op::Transaction { state, producer, number, parts, why } = &entry.op else { continue };
        match state {
            State::Ok => {
                report.committed += 1;
                report.committed_records += parts.iter().map(|part| part.count.unsigned_abs()).sum::<u64>();
            }
            State::Fail => report.aborted += 1,
            State::Invoke | State::Unknown => report.unknown.1 += 1,
        }
        if let Some(why) = why {
            // Offsets, numbers of producers and epochs differ each time.
            let why: String = why.chars().filter(|c| !c.is_ascii_digit()).take(160).collect();
            *report.errors.entry(format!("{state:?}: {why}")).or_default() += 1;
        }
        let parts = parts.iter().map(|part| (part.partition, *part)).collect();
        written.insert((*producer, *number), Written { state: *state, parts });
    }
    written
}

impl Reader {
    fn transfers(
        &mut self,
        client: &str,
        partition: i32,
        run: &Transfers,
        written: &HashMap<Id, Written>,
        report: &mut Report,
    ) {
        let id = (run.producer, run.number);
        let what = || format!("{client}, partition {partition}: {run:?}");
        let next = self.next.entry(partition).or_default();
        if run.offset < *next {
            report.add(Violation::Reordered, format!("{}: offset {next} was next", what()));
        }
        *next = run.offset + run.count;
        *self.records.entry(partition).or_default() += run.count;
        let last = self.last.entry((partition, run.producer)).or_insert(run.number);
        if run.number < *last {
            report.add(Violation::Reordered, format!("{} after transaction {last}", what()));
        }
        *last = run.number;
        let read = self.read.entry(id).or_default();
        let part = read.entry(partition).or_insert(Part { partition, count: 0, sum: 0 });
        if run.first < part.count {
            report.add(Violation::Duplicate, format!("{}: already read: {part:?}", what()));
        } else if run.first > part.count {
            report.add(Violation::Partial, format!("{}: only read before: {part:?}", what()));
        }
        part.count += run.count;
        part.sum += run.sum;
        match written.get(&id) {
            Some(written) if written.state != State::Fail => {
                if *read == written.parts {
                    self.total += read.values().map(|part| part.sum).sum::<i64>();
                }
            }
            _ => report.add(Violation::Aborted, what()),
        }
    }

    fn receipt(&mut self, client: &str, partition: i32, receipt: &Receipt, report: &mut Report) {
        report.receipts += 1;
        let (end, count) = self.copied.entry((partition, receipt.partition)).or_default();
        if receipt.from != *end {
            let why =
                format!("{client}, partition {partition}: {receipt:?} after a receipt that ends at {end}");
            report.add(Violation::Receipts, why);
        }
        *end = receipt.to;
        *count += receipt.count;
    }

    /// Checks what is missing at the end.
    fn finish(&self, client: &str, written: &HashMap<Id, Written>, report: &mut Report) {
        for (id, written) in written {
            match self.read.get(id) {
                None if written.state == State::Ok => {
                    report.add(Violation::Lost, format!("{client}: {id:?}"))
                }
                Some(read) if written.state != State::Fail && *read != written.parts => {
                    let why = format!("{client}: {id:?} wrote {:?}, read was {read:?}", written.parts);
                    report.add(Violation::Partial, why);
                }
                _ => {}
            }
        }
        for ((partition, of), (_, count)) in &self.copied {
            let read = self.records.get(of).copied().unwrap_or_default();
            if *count != read {
                let why = format!(
                    "{client}: receipts in {partition} for {count} records of {of}, which has {read}"
                );
                report.add(Violation::Receipts, why);
            }
        }
    }
}

/// Compares the readers on the transactions with an unknown result.
fn agree(written: &HashMap<Id, Written>, readers: &BTreeMap<&str, Reader>, report: &mut Report) {
    for id in written.iter().filter(|(_, one)| one.state == State::Unknown).map(|(id, _)| id) {
        let read: Vec<&str> = readers
            .iter()
            .filter(|(_, reader)| reader.read.contains_key(id))
            .map(|(name, _)| *name)
            .collect();
        report.unknown.0 += u64::from(!read.is_empty());
        if !read.is_empty() && read.len() != readers.len() {
            report.add(Violation::Disagreement, format!("{id:?} was read by {read:?} only"));
        }
    }
}

//! Tiered storage, beside Apache Kafka with its folder store where that can do the same: `make bench-tiered`.
//! Prints a table in Markdown.
//!
//! Arguments: names of [`ROWS`] choose some, `scale=0.1` multiplies the amounts of data and the measured
//! times, `rounds=3` is how often `produce` and `read` are repeated, and `kafka=0` leaves Kafka out. The file
//! of each row has its method.
//!
//! The broker and `ketcd perf` are the program that `KETCD_BENCH_BROKER` names. The S3 server is MinIO, on
//! the same processors and disk.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

mod idle;
mod many;
mod produce;
mod read;
mod remote_segments;
mod replica;
mod setup;
mod table;
mod topic;

use std::time::{Duration, Instant};

use harness::measure::fill_page_cache;
use harness::{block_on, directory};
use setup::Subject;
use table::Table;

type Row = fn(&Options, &mut Table);

const ROWS: [(&str, Row); 6] = [
    ("produce", |options, table| block_on(produce::measure(options, table))),
    ("read", |options, table| block_on(read::measure(options, table))),
    ("many", |options, table| block_on(many::measure(options, table))),
    ("replica", |options, table| block_on(replica::measure(options, table))),
    ("idle", |options, table| block_on(idle::measure(options, table))),
    ("remote-segments", |options, table| block_on(remote_segments::measure(options, table))),
];

const MIB: u64 = 1 << 20;

struct Options {
    /// Empty: all.
    rows: Vec<String>,
    scale: f64,
    rounds: u32,
    with_kafka: bool,
}

impl Options {
    /// `None` if the argument is not valid.
    fn set(&mut self, argument: &str) -> Option<()> {
        match argument.split_once('=') {
            Some(("scale", value)) => {
                self.scale = value.parse().ok().filter(|scale| (0.01..=100.0).contains(scale))?
            }
            Some(("rounds", value)) => self.rounds = value.parse().ok().filter(|rounds| *rounds > 0)?,
            Some(("kafka", value @ ("0" | "1"))) => self.with_kafka = value == "1",
            None if ROWS.iter().any(|(name, _)| *name == argument) => self.rows.push(argument.to_owned()),
            // `cargo bench` adds it.
            None if argument == "--bench" => {}
            _ => return None,
        }
        Some(())
    }

    fn scaled(&self, amount: u64) -> u64 {
        (amount as f64 * self.scale) as u64
    }

    /// A scaled size of segments, but at least the smallest that brokers accept.
    fn segment_bytes(&self, bytes: u64) -> u64 {
        self.scaled(bytes).max(MIB)
    }

    /// A scaled time, but at least a second.
    fn seconds(&self, seconds: u64) -> Duration {
        Duration::from_secs(self.scaled(seconds).max(1))
    }

    fn subjects(&self) -> impl Iterator<Item = Subject> {
        Subject::ALL.into_iter().filter(|subject| *subject != Subject::Kafka || self.with_kafka)
    }
}

fn main() {
    let mut options = Options { rows: Vec::new(), scale: 1.0, rounds: 3, with_kafka: true };
    if let Some(wrong) = std::env::args().skip(1).find(|argument| options.set(argument).is_none()) {
        let rows = ROWS.map(|(name, _)| name).join(", ");
        eprintln!("{wrong:?} is not valid: give any of {rows}, scale=X (0.01 to 100), rounds=N and kafka=0");
        std::process::exit(2);
    }
    if options.scale >= 1.0 {
        fill_page_cache(directory().path());
    }
    let mut table = Table::default();
    for (name, measure) in ROWS {
        if options.rows.is_empty() || options.rows.iter().any(|chosen| chosen == name) {
            let begun = Instant::now();
            measure(&options, &mut table);
            eprintln!("{name} is done after {:.0?}", begun.elapsed());
        }
    }
    print!("{}", table.markdown());
}

//! The broker of a benchmark, and the output of measurements.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use ketcd::client::BrokerConn;

use crate::client::{new_topic, request_topic};
use crate::{Broker, program};

/// ketcd, or the program that `KETCD_BENCH_BROKER` names (`tests/setup/kafka-node.sh`: Apache Kafka).
pub fn program() -> OsString {
    std::env::var_os("KETCD_BENCH_BROKER").unwrap_or_else(|| program::path().into())
}

/// How often a measurement is repeated: `KETCD_BENCH_ROUNDS`, or three times.
pub fn rounds() -> usize {
    std::env::var("KETCD_BENCH_ROUNDS").map_or(3, |text| text.parse().expect("a number of rounds"))
}

/// Starts `dev` of [`program()`]. `KETCD_BENCH_ARGS` are further arguments, for example
/// `--set group.initial.rebalance.delay.ms=3000`.
pub fn start_broker(data: &Path, arguments: &[&str]) -> Broker {
    start_program(program(), data, arguments)
}

/// As [`start_broker`], with another program.
pub fn start_program(program: OsString, data: &Path, arguments: &[&str]) -> Broker {
    let more = std::env::var("KETCD_BENCH_ARGS").unwrap_or_default();
    let arguments =
        [&["--log-level", "error"], arguments, &more.split_whitespace().collect::<Vec<_>>()].concat();
    let mut broker = Broker::dev_with_defaults(data, &arguments);
    broker.set_program(program);
    broker.started()
}

/// Creates a topic with one replica by one request, whose time can be measured.
pub async fn create(peer: &mut BrokerConn, topic: &str, partitions: i32) {
    let result = request_topic(peer, new_topic(topic, partitions, 1, &[])).await.expect("an answer");
    assert_eq!(result.error_code, 0, "{result:?}");
}

/// A measurement: its name and the value of each run.
pub struct Measurement {
    pub name: &'static str,
    pub unit: &'static str,
    pub runs: Vec<f64>,
}

impl Measurement {
    /// Prints one line with the median, the minimum and the maximum.
    pub fn print(mut self) {
        self.runs.sort_by(f64::total_cmp);
        let least = self.runs.first().expect("a run");
        let most = self.runs.last().expect("a run");
        let median = self.runs.get(self.runs.len() / 2).expect("a run");
        println!("{:<66} {median:>10.2} {} ({least:.2} to {most:.2})", self.name, self.unit);
    }
}

/// In milliseconds.
pub fn ms(elapsed: Duration) -> f64 {
    elapsed.as_secs_f64() * 1000.0
}

/// Fills the memory with pages of a file once: the host of a virtual machine must provide each page at its
/// first use. Pages that stay free may return to the host.
pub fn fill_page_cache(folder: &Path) {
    let memory = std::fs::read_to_string("/proc/meminfo").expect("Linux reports it");
    let kib = memory.lines().next().and_then(|line| line.split_whitespace().nth(1)).expect("MemTotal");
    let mut file = tempfile::tempfile_in(folder).expect("a file");
    file.set_len(kib.parse::<u64>().expect("a number") * 1024).expect("a sparse file");
    std::io::copy(&mut file, &mut std::io::sink()).expect("the file is read");
}

pub fn median(runs: &[f64]) -> f64 {
    let mut sorted = runs.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// The median, with the smallest and the largest value.
pub fn cell(runs: &[f64]) -> String {
    let least = runs.iter().copied().fold(f64::INFINITY, f64::min);
    let most = runs.iter().copied().fold(0.0, f64::max);
    format!("{} ({} to {})", short(median(runs)), short(least), short(most))
}

/// Three significant digits.
pub fn short(value: f64) -> String {
    match value {
        value if value >= 100.0 => format!("{value:.0}"),
        value if value >= 10.0 => format!("{value:.1}"),
        value if value >= 0.1 => format!("{value:.2}"),
        value => format!("{value:.3}"),
    }
}

//! An application's load on three brokers with three replicas: 5,000 keyed JSON events a second, idempotent
//! and compressed with lz4, which groups read meanwhile. Its batches are small, and most partitions of a
//! fetch have nothing new. CPU time is that of the brokers' processes.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use harness::{Broker, peers};

use crate::cluster::Cluster;
use crate::loads::ketcd;
use crate::table::{Figure, Table};
use crate::{ROOT, Subject, Tls, connect};

/// Records a second.
const RATE: u32 = 5_000;
const SECONDS: u32 = 10;
/// How long the first load runs on a new Kafka cluster before it is measured.
const WARM_UP_KAFKA_SECONDS: u32 = 60;
/// The highest rate is the last one whose 99th percentile is below this.
const P99_MAX_MS: f64 = 100.0;
/// The rates that are tried for that, in steps of the square root of 2.
const RATES: [u32; 17] = [
    310, 440, 625, 880, 1_250, 1_770, 2_500, 3_540, RATE, 7_070, 10_000, 14_100, 20_000, 28_300, 40_000,
    56_600, 80_000,
];
const SECONDS_OF_STEP: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Library {
    Librdkafka,
    Java,
}

impl Library {
    const fn warm_up_seconds(self) -> u32 {
        match self {
            Self::Librdkafka => 5,
            Self::Java => 10,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Application {
    library: Library,
    partitions: u32,
    groups: u32,
    has_tls: bool,
}

impl Application {
    pub fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for library in [Library::Librdkafka, Library::Java] {
            let usual = Self { library, partitions: 100, groups: 1, has_tls: false };
            all.extend([3, 100, 1_000, 3_000].map(|partitions| Self { partitions, ..usual }));
            all.extend([Self { groups: 10, ..usual }, Self { has_tls: true, ..usual }]);
        }
        all
    }

    /// Such as `application-1000`, `application-java-100-groups` and `application-100-tls`.
    pub fn name(self) -> String {
        let library = if self.library == Library::Java { "-java" } else { "" };
        let groups = if self.groups > 1 { "-groups" } else { "" };
        let tls = if self.has_tls { "-tls" } else { "" };
        format!("application{library}-{}{groups}{tls}", self.partitions)
    }

    /// Runs the loads one after another: those without TLS on one cluster, the others on a second one. A JVM
    /// then has compiled its code.
    pub fn measure_all(loads: &[Self], subject: Subject, folder: &Path, tls: &Tls, table: &mut Table) {
        for tls in [None, Some(tls)] {
            let loads: Vec<Self> =
                loads.iter().copied().filter(|load| load.has_tls == tls.is_some()).collect();
            if loads.is_empty() {
                continue;
            }

            let data = tempfile::tempdir_in(folder).expect("a directory");
            let cluster = Cluster::start(subject, data.path(), tls);
            let mut warm_up = if subject == Subject::Kafka { WARM_UP_KAFKA_SECONDS } else { 0 };
            for load in loads {
                load.measure(subject, &cluster, tls, std::mem::take(&mut warm_up), table);
            }
        }
    }

    fn measure(
        self,
        subject: Subject,
        cluster: &Cluster,
        tls: Option<&Tls>,
        warm_up: u32,
        table: &mut Table,
    ) {
        let connect = connect(cluster.first(), tls);
        let topic = self.name();
        ketcd(&format!("topic create {topic} -p {} -r 3 --timeout 2m {connect}", self.partitions));

        let figures = self.figures(cluster, tls, warm_up);
        if figures.is_none() {
            eprintln!("{}: the client has given up on {}", self.name(), subject.name());
        }
        for figure in figures.into_iter().flatten() {
            table.add(subject.name(), figure);
        }

        ketcd(&format!("topic delete {topic} --yes --timeout 2m {connect}"));
        cluster.wait_until_idle();
    }

    /// The load first runs for at least `warm_up` seconds.
    fn figures(self, cluster: &Cluster, tls: Option<&Tls>, warm_up: u32) -> Option<[Figure; 4]> {
        let mut client = Client::start(self.command(cluster.first(), tls))?;
        client.run(RATE, warm_up.max(self.library.warm_up_seconds()))?;

        let before = cluster.cpu_time();
        let latency = client.run(RATE, SECONDS)?;
        let cpu_us = (cluster.cpu_time() - before).as_secs_f64() * 1e6 / f64::from(RATE * SECONDS);

        let figure = |what: &str, unit, value| Figure::new(&format!("{}: {what}", self.name()), unit, value);
        Some([
            figure("brokers' CPU time", "us a record", cpu_us),
            figure("producer to consumer, p50", "ms", latency.p50_ms),
            figure("producer to consumer, p99", "ms", latency.p99_ms),
            figure("highest rate with a p99 below 100 ms", "records/s", client.highest_rate(latency).into()),
        ])
    }

    fn command(self, broker: &Broker, tls: Option<&Tls>) -> Command {
        let folder = format!("{ROOT}/benches/peers/application");
        let mut command;
        match self.library {
            Library::Librdkafka => {
                command = Command::new(peers().join("python/bin/python"));
                command.arg(format!("{folder}/client.py"));
            }
            Library::Java => {
                command = Command::new("java");
                command.args(["-Xmx512m", "-cp"]).arg(peers().join("kafka/lib/*"));
                command.arg(format!("{folder}/Client.java"));
            }
        }

        command.args([broker.bootstrap(), self.name(), self.partitions.to_string(), self.groups.to_string()]);
        command.args(tls.map(|tls| &tls.authority));
        command
    }
}

#[derive(Debug, Clone, Copy)]
struct Latency {
    p50_ms: f64,
    p99_ms: f64,
}

/// The process of `client.py` or `Client.java`. It ends if records do not arrive within two minutes, and the
/// methods then return `None`.
struct Client {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Client {
    fn start(mut command: Command) -> Option<Self> {
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("run `make peers` first");
        let answers = BufReader::new(process.stdout.take().expect("a pipe")).lines();

        let mut client = Self { process, answers };
        // Kafka's libraries may print lines of their own.
        client.answers.find(|line| line.as_ref().is_ok_and(|line| line == "ready"))?.ok()?;
        Some(client)
    }

    fn run(&mut self, rate: u32, seconds: u32) -> Option<Latency> {
        writeln!(self.process.stdin.as_ref()?, "{rate} {seconds}").ok()?;
        self.answers.by_ref().map_while(Result::ok).find_map(|line| {
            let (p50, p99) = line.split_once(' ')?;
            Some(Latency { p50_ms: p50.parse().ok()?, p99_ms: p99.parse().ok()? })
        })
    }

    /// Goes up or down from [`RATE`], which has had this `latency`. 0 if no rate is low enough.
    fn highest_rate(&mut self, latency: Latency) -> u32 {
        // One stall of the machine spoils the percentile of a short step, so a rate gets a second try.
        let mut is_met = |rate: &u32| {
            (0..2)
                .any(|_| self.run(*rate, SECONDS_OF_STEP).is_some_and(|latency| latency.p99_ms < P99_MAX_MS))
        };

        let (lower, higher) = RATES.split_at(RATES.partition_point(|rate| *rate <= RATE));
        if latency.p99_ms < P99_MAX_MS || is_met(&RATE) {
            // Step by step, because a rate that is far too high leaves a backlog for minutes.
            return higher.iter().copied().take_while(is_met).last().unwrap_or(RATE);
        }

        let met = lower.partition_point(|rate| *rate < RATE && is_met(rate));
        lower[..met].last().copied().unwrap_or(0)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

//! ketcd and Apache Kafka in turns on this machine, with the costs of the machine itself in the same run:
//! `make bench-peers`. Prints a table in markdown and writes it, with every run, to `target/bench-peers`.
//!
//! `KETCD_BENCH_ROUNDS` is the number of rounds (3), `KETCD_BENCH_SECONDS` the measured time of each load
//! (3). Names of loads as arguments select some: `cargo bench -p ketcd --bench peers -- large durable`.
//! `application-` selects all whose names begin so. `KETCD_BENCH_KAFKA=0` leaves Kafka out, and
//! `KETCD_BENCH_EARLIER=PATH` adds another build of ketcd.
//!
//! CPU time is that of the whole machine without the client's. So it includes kernel threads, which write the
//! records to the disk. The machine must be idle otherwise; its CPU use without load is the first row.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_precision_loss,
    clippy::disallowed_methods
)]

mod application;
mod behind;
mod cluster;
mod cpu;
mod loads;
mod machine;
mod many;
mod share;
mod table;
mod wide_transactions;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use application::Application;
use cluster::Cluster;
use harness::Broker;
use harness::certificates::Authority;
use harness::measure::{fill_page_cache, program, rounds, start_program};
use loads::Load;
use table::{Figure, Table};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const EARLIER: &str = "KETCD_BENCH_EARLIER";

/// The measured brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    Ketcd,
    /// The program of [`EARLIER`].
    Earlier,
    Kafka,
}

impl Subject {
    fn chosen() -> Vec<Self> {
        let mut subjects = vec![Self::Ketcd];
        if std::env::var_os(EARLIER).is_some() {
            subjects.push(Self::Earlier);
        }
        if number("KETCD_BENCH_KAFKA", 1) != 0 {
            subjects.push(Self::Kafka);
        }
        subjects
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Ketcd => "ketcd",
            Self::Earlier => "earlier",
            Self::Kafka => "Kafka",
        }
    }

    /// The setting of a topic with which every acknowledgement waits for a sync.
    const fn sync_setting(self) -> &'static str {
        match self {
            Self::Ketcd | Self::Earlier => "ketcd.flush=ack",
            Self::Kafka => "flush.messages=1",
        }
    }

    fn start(self, data: &Path, settings: &[String]) -> Broker {
        let arguments: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
        let one_replica = [
            "--set",
            "share.coordinator.state.topic.replication.factor=1",
            "--set",
            "share.coordinator.state.topic.min.isr=1",
        ];
        match self {
            Self::Ketcd | Self::Earlier => start_program(self.program(), data, &arguments),
            Self::Kafka => Broker::kafka(data, &[&one_replica, &arguments[..]].concat()).started(),
        }
    }

    fn program(self) -> OsString {
        if self == Self::Earlier { std::env::var_os(EARLIER).expect("it is set") } else { program() }
    }
}

fn number(variable: &str, default: u32) -> u32 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

fn main() {
    // `cargo bench` adds `--bench`.
    let asked: Vec<String> =
        std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let seconds = number("KETCD_BENCH_SECONDS", 3);
    let is_chosen = |name: &str| {
        let selects = |asked: &String| asked == name || (asked.ends_with('-') && name.starts_with(asked));
        asked.is_empty() || asked.iter().any(selects)
    };
    let chosen = |mut loads: Vec<Load>| {
        loads.retain(|load| is_chosen(load.name));
        loads
    };
    let mut applications = Application::all();
    applications.retain(|load| is_chosen(&load.name()));

    let folder = PathBuf::from(ROOT).join("target/bench-peers");
    std::fs::create_dir_all(&folder).expect("a folder for the results");
    fill_page_cache(&folder);
    let tls = Tls::write(&folder);
    let directory = || tempfile::tempdir_in(&folder).expect("a directory");
    let mut table = Table::new(&folder);
    for round in 0..rounds() {
        machine::measure(directory().path(), &mut table);
        // The brokers take turns to be first: the next one finds memory in another state.
        let mut order = Subject::chosen();
        let first = round % order.len();
        order.rotate_left(first);
        for &subject in &order {
            Application::measure_all(&applications, subject, &folder, &tls, &mut table);
        }
        for &subject in &order {
            measure(subject, &chosen(Load::all(seconds, subject.sync_setting())), &folder, &mut table);
        }
        for &subject in &order {
            measure_tls(
                subject,
                &chosen(Load::over_tls(seconds, &tls.client_file)),
                &folder,
                &tls.settings,
                &mut table,
            );
        }
        for &subject in &order {
            measure_cluster(
                subject,
                &chosen(Load::replicated(seconds, subject.sync_setting())),
                &folder,
                &mut table,
            );
        }
        if is_chosen(wide_transactions::NAME) {
            for &subject in &order {
                wide_transactions::measure(subject, directory().path(), &tls, &mut table);
            }
        }
        if is_chosen(many::NAME) {
            for &subject in &order {
                many::measure(subject, directory().path(), &mut table);
            }
        }
        for load in behind::ALL.into_iter().filter(|load| is_chosen(load.name)) {
            load.measure_loop(directory().path(), &mut table);
            for &subject in &order {
                load.measure(subject, directory().path(), &tls, &mut table);
            }
        }
        eprintln!("round {} is done", round + 1);
    }
    println!("{}", table.markdown());
}

fn measure(subject: Subject, loads: &[Load], folder: &Path, table: &mut Table) {
    if loads.is_empty() {
        return;
    }
    let data = tempfile::tempdir_in(folder).expect("a directory");
    let begun = Instant::now();
    let mut broker = subject.start(data.path(), &[]);
    table
        .add(subject.name(), Figure::new("first start, until it serves", "s", begun.elapsed().as_secs_f64()));

    run(subject, loads, &broker, data.path(), table);
    // ketcd unmaps most of what consumers have read within ten seconds.
    std::thread::sleep(Duration::from_secs(11));
    table.add(subject.name(), cpu::resident_memory(broker.pid()));
    broker.stop();
}

/// What brokers and clients need for TLS.
struct Tls {
    /// The settings that switch a broker's listener to TLS.
    settings: Vec<String>,
    /// The settings of a client.
    client_file: PathBuf,
    /// The certificate that clients trust.
    authority: PathBuf,
}

impl Tls {
    /// Writes the files to `folder`.
    fn write(folder: &Path) -> Self {
        let identity = Authority::new(folder, "ca").identity("broker");
        let authority = folder.join("ca.pem");
        let client_file = folder.join("client.properties");
        let trusted = format!("ssl.truststore.location={}", authority.display());
        std::fs::write(&client_file, format!("security.protocol=SSL\nssl.truststore.type=PEM\n{trusted}\n"))
            .expect("a file");
        let fixed = [
            "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name=PLAINTEXT",
            "ssl.keystore.type=PEM",
            "ssl.truststore.type=PEM",
        ];
        let files = [format!("ssl.keystore.location={}", identity.display()), trusted];
        Self { settings: fixed.map(str::to_owned).into_iter().chain(files).collect(), client_file, authority }
    }
}

fn measure_tls(subject: Subject, loads: &[Load], folder: &Path, settings: &[String], table: &mut Table) {
    if loads.is_empty() {
        return;
    }
    let data = tempfile::tempdir_in(folder).expect("a directory");
    let mut broker = subject.start(data.path(), settings);
    run(subject, loads, &broker, data.path(), table);
    broker.stop();
}

fn run(subject: Subject, loads: &[Load], broker: &Broker, data: &Path, table: &mut Table) {
    // A JVM that has just started spends most of its CPU time on compiling, and would lose the first loads
    // for that reason alone.
    if subject == Subject::Kafka {
        loads.iter().take(4).for_each(|load| load.warm_up(&broker.bootstrap()));
    }
    for load in loads {
        for figure in load.run(&broker.bootstrap(), data) {
            table.add(subject.name(), figure);
        }
    }
}

fn measure_cluster(subject: Subject, loads: &[Load], folder: &Path, table: &mut Table) {
    if loads.is_empty() {
        return;
    }
    let data = tempfile::tempdir_in(folder).expect("a directory");
    let cluster = Cluster::start(subject, data.path(), None);
    run(subject, loads, cluster.first(), data.path(), table);
}

/// The arguments with which a command of ketcd reaches a broker.
fn connect(broker: &Broker, tls: Option<&Tls>) -> String {
    let file = tls.map(|tls| format!("--command-config={}", tls.client_file.display()));
    format!("-b {} {}", broker.bootstrap(), file.unwrap_or_default())
}

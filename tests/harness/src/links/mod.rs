//! Breaks links among three brokers and etcd, under the load of real clients. A [`Cell`] is one kind of fault
//! at one place, and has a cluster and a network of its own.
//!
//! Read first: `cells` (the faults), `checks` (what must hold), `timeouts` (why it holds early), `table`
//! (what is only measured).

mod cells;
mod checks;
mod clients;
mod faults;
mod health;
mod table;
mod timeouts;

use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use futures_util::FutureExt as _;
use parking_lot::Mutex;

pub use self::cells::{Cell, ETCD, Fault, Place};
use self::checks::Checks;
use self::clients::{Flow, Progress};
use self::table::Figures;
pub use self::table::header;
use self::timeouts::Timeouts;
use crate::load::history::{History, now_ms};
use crate::network::Network;
use crate::{Cluster, cluster, pause, program};

#[derive(Debug, Clone)]
pub struct Options {
    /// The program of the brokers; `None` is Apache Kafka.
    pub program: Option<PathBuf>,
    /// More settings for every broker.
    pub settings: Vec<String>,
    /// Whether all timeouts keep their defaults. Clients that go on then prove no early reaction.
    pub default_timeouts: bool,
    /// Makes faults last longer than their checks need.
    pub shortest_fault: Duration,
    /// Each cell leaves its logs in a folder below this one.
    pub logs: PathBuf,
}

impl Default for Options {
    fn default() -> Self {
        let program = program::path();
        let logs = program.ancestors().nth(2).expect("a folder of cargo").join("test-reports/links");
        Self {
            program: Some(program),
            settings: Vec::new(),
            default_timeouts: false,
            shortest_fault: Duration::ZERO,
            logs,
        }
    }
}

/// The result of a cell. It is displayed as rows below [`header`].
#[derive(Debug)]
pub struct Outcome {
    pub cell: Cell,
    pub rows: Vec<String>,
    pub failures: Vec<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rows.iter().try_for_each(|row| writeln!(f, "{row}"))?;
        self.failures.iter().try_for_each(|failure| writeln!(f, "FAILED {}: {failure}", self.cell))
    }
}

/// Runs a cell. The error states what this machine lacks.
pub async fn run(network: Network, cell: Cell, options: &Options) -> Result<Outcome, String> {
    let timeouts = if options.default_timeouts { Timeouts::DEFAULT } else { Timeouts::of(cell) };
    let mut cluster = start_cluster(network, cell, timeouts, options).await?;
    let checks = Checks {
        cell,
        brokers: cluster.bootstraps(),
        program: options.program.clone(),
        history: History::new(),
        failures: Mutex::default(),
        events: Mutex::default(),
    };

    let shortest_fault = cell.shortest_fault().max(options.shortest_fault);
    let measured =
        AssertUnwindSafe(measure(&mut cluster, &checks, timeouts, shortest_fault)).catch_unwind().await;
    keep_logs(&cluster, &checks, &options.logs.join(cell.to_string())).expect("the logs are written");

    let figures = measured.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    Ok(Outcome { cell, rows: figures.rows(), failures: checks.failures.into_inner() })
}

async fn start_cluster(
    network: Network,
    cell: Cell,
    timeouts: Timeouts,
    options: &Options,
) -> Result<Cluster, String> {
    let mut settings = vec!["share.coordinator.state.topic.num.partitions=5".to_owned()];
    settings.extend(options.settings.iter().cloned());
    let cluster = cluster::Options {
        network: Some(network),
        proxies: if cell.fault == Fault::Proxy { cell.place.both_directions() } else { Vec::new() },
        session_ttl: timeouts.session_ttl,
        replica_lag: timeouts.replica_lag,
        settings,
        program: options.program.as_ref().map(|program| program.display().to_string()),
        ..cluster::Options::default()
    };
    match options.program {
        Some(_) => Cluster::start(cluster).await,
        None => Cluster::start_kafka_in_network(cluster).await,
    }
}

async fn measure(
    cluster: &mut Cluster,
    checks: &Checks,
    timeouts: Timeouts,
    shortest_fault: Duration,
) -> Result<Figures, String> {
    let cell = checks.cell;
    if cell.fault == Fault::Full {
        faults::fill_topic_to_move(cluster, shortest_fault).await;
    }

    // Clients suffer most if the broker with the fault is also their coordinator.
    let coordinator = if cell.place.first() == ETCD { 1 } else { cell.place.first() };
    let _clients = clients::start(cluster, coordinator, timeouts.request, &checks.history).await?;
    checks.until_all_is_well("before the fault").await;
    assert_eq!(*checks.failures.lock(), [""; 0], "{cell}");

    let fault = hold_fault(cluster, checks, shortest_fault).await;
    checks.until_all_is_well("after the fault").await;
    let returned = now_ms();

    cluster.assert_all_well();
    for flow in [Flow::AcksAll, Flow::Transactions] {
        let lost = clients::lost(cluster, &checks.history, flow);
        if let Some(first) = lost.first() {
            checks.fail(format!("{} acknowledged records are lost, such as {first:?}", lost.len()));
        }
    }

    let lost_acks_one = clients::lost(cluster, &checks.history, Flow::AcksOne);
    Ok(Figures { cell, progress: Progress::of(&checks.history), fault, returned, lost_acks_one })
}

/// Keeps the fault up until its checks have ended. Returns the times of its start and its end.
async fn hold_fault(cluster: &mut Cluster, checks: &Checks, shortest: Duration) -> Range<u64> {
    let before = checks.partitions().await;
    let handled = async {
        pause(shortest).await;
        checks.until_fault_is_handled().await;
    };

    checks.note("the fault begins");
    let start = now_ms();
    tokio::select! {
        biased;
        never = faults::inject(cluster, checks.cell) => match never {},
        never = checks.watch_partitions(&before) => match never {},
        () = handled => {}
    }

    checks.note("the fault ends");
    let end = now_ms();
    cluster.heal();
    start..end
}

fn keep_logs(cluster: &Cluster, checks: &Checks, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for (id, broker) in &cluster.brokers {
        let file = folder.join(format!("broker-{id}.log"));
        match checks.program {
            Some(_) => fs::write(file, broker.output())?,
            None => fs::write(file, fs::read(broker.data().join("server.out"))?)?,
        }
    }
    fs::write(folder.join("events.log"), checks.events.lock().join("\n") + "\n")?;
    checks.history.save(&folder.join("clients.jsonl"))
}

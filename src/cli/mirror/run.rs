//! `ketcd mirror run`: its options, and the lines that show its progress.

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::time::Duration;

use ketcd_base::types::{Clock, Moment};
use ketcd_mirror::clusters::Clusters;
use ketcd_mirror::run::{Event, Progress, RunOptions};
use ketcd_mirror::selection::Selection;

use super::{GroupArgs, SourceArgs, metrics, print_warning};
use crate::prelude::*;
use crate::signals::StopSignals;

/// The pause between two attempts to reach a cluster that is down at the start.
const CONNECT_PAUSE: Duration = Duration::from_secs(1);
/// How often the progress is looked at. A terminal gets a line each time that the progress has changed.
const PROGRESS_PAUSE: Duration = Duration::from_secs(2);
/// A log gets a line only this often, and when the mirrors catch up or their partitions change.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// Options of `ketcd mirror run`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Each topic gets a read-only mirror with the same name, records and offsets. The command only reads
from the source. It keeps no state, so you can stop it and start it again at any time.

Examples:
  ketcd mirror run --from old-kafka:9092
  ketcd mirror run --from old-kafka:9093 --from-config old.properties --topics 'orders.*'
  ketcd mirror run --from old-kafka:9092 --exclude-topics 'tmp-.*' --metrics :9645
  ketcd mirror run --from old-kafka:9092 -c remote.storage.enable=true")]
pub struct RunArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Topics to copy: a regular expression for whole names (repeatable)
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    topics: Vec<String>,
    /// Topics to leave out (repeatable)
    #[arg(long, value_name = "REGEX")]
    exclude_topics: Vec<String>,
    #[command(flatten)]
    groups: GroupArgs,
    /// Replicas of a new mirror [default: as at the source, and at least default.replication.factor]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting of new mirrors that does not follow the source (repeatable)
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Serve /metrics for Prometheus and /healthz at this address
    #[arg(long, value_name = "HOST:PORT", value_parser = metrics::address)]
    metrics: Option<SocketAddr>,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command until a signal stops it.
pub async fn run(args: RunArgs) -> Outcome {
    let options = RunOptions {
        topics: Selection::new(&args.topics, &args.exclude_topics)?,
        groups: args.groups.selection()?,
        replication_factor: args.replication_factor,
        own_settings: args.configs.iter().cloned().collect(),
    };
    let mut signals = StopSignals::new()?;
    tokio::select! {
        failed = copy(&args, &options) => failed,
        signal = signals.recv() => {
            message!("stopped by {signal}; the mirrors keep their records");
            Ok(())
        }
    }
}

/// Returns only if the copy cannot begin.
async fn copy(args: &RunArgs, options: &RunOptions) -> Outcome {
    let progress = Progress::default();
    let server = args.metrics.map(|address| metrics::serve(address, progress.clone())).transpose()?;
    if let Some(server) = &server {
        message!("metrics at http://{}/metrics", server.address());
    }

    let mut for_topics = connect_when_up(args, &progress).await?;
    for_topics.check_target().await?;
    let for_groups = connect_when_up(args, &progress).await?;
    message!("ready to copy from {} to {}", for_topics.source.address(), for_topics.target.address());

    let tell = |event| match event {
        Event::Note(note) => message!("{note}"),
        Event::Problem(problem) => print_warning(&problem),
    };
    tokio::join!(ketcd_mirror::run::run(for_topics, for_groups, options, &progress, &tell), show(&progress));
    Ok(())
}

/// Connects to both clusters, and waits for a cluster that is down.
async fn connect_when_up(args: &RunArgs, progress: &Progress) -> Outcome<Clusters> {
    let mut told = String::new();
    loop {
        let connected = args.source.connect(&args.connect).await;
        let outage = connected.as_ref().err().filter(|error| error.is_outage);
        progress.set_problems("connections", usize::from(outage.is_some()));
        let Some(error) = outage else { return connected };

        if told != error.cause {
            told.clone_from(&error.cause);
            print_warning(&Error { cause: format!("waiting for a cluster: {told}"), ..error.clone() });
        }
        tokio::time::sleep(CONNECT_PAUSE).await;
    }
}

/// Prints the progress on stderr whenever it has changed.
async fn show(progress: &Progress) {
    let clock = Clock::system();
    let is_terminal = std::io::stderr().is_terminal();
    let mut shown: Option<(Moment, Totals)> = None;
    let begun = clock.moment();
    loop {
        tokio::time::sleep(PROGRESS_PAUSE).await;
        let now = clock.moment();
        let totals = Totals::of(progress);
        let (shown_at, last) = shown.unwrap_or((begun, Totals::default()));

        let is_due = is_terminal || now - shown_at >= LOG_PAUSE || totals.is_other_state_than(&last);
        if shown.is_none() || (totals != last && is_due) {
            message!("{}", totals.line(&last, now - shown_at));
            shown = Some((now, totals));
        }
    }
}

/// The sums over all mirrors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Totals {
    topics: usize,
    partitions: usize,
    stopped: usize,
    waiting: usize,
    lag: i64,
    bytes: u64,
    records: u64,
}

impl Totals {
    fn of(progress: &Progress) -> Self {
        let topics = progress.topics();
        let (retired_bytes, retired_records) = progress.retired();
        Self {
            topics: topics.len(),
            partitions: topics.iter().map(|topic| topic.partitions).sum(),
            stopped: topics.iter().map(|topic| topic.stopped).sum(),
            waiting: topics.iter().map(|topic| topic.waiting).sum(),
            lag: topics.iter().map(|topic| topic.lag).sum(),
            bytes: retired_bytes + topics.iter().map(|topic| topic.copied_bytes).sum::<u64>(),
            records: retired_records + topics.iter().map(|topic| topic.copied_records).sum::<u64>(),
        }
    }

    /// Whether more has changed than the amounts that were copied.
    fn is_other_state_than(&self, last: &Self) -> bool {
        let has_caught_up = self.lag == 0 && last.lag > 0;
        has_caught_up
            || (self.partitions, self.stopped, self.waiting) != (last.partitions, last.stopped, last.waiting)
    }

    /// Describes the progress, with the rate of the time `since` the `last` line.
    fn line(&self, last: &Self, since: Duration) -> String {
        if self.topics == 0 {
            return "no topic is being copied".to_owned();
        }

        let millis = u64::try_from(since.as_millis()).unwrap_or(u64::MAX).max(1);
        let rate = self.bytes.saturating_sub(last.bytes).saturating_mul(1000) / millis;
        let mut line = format!(
            "{}, {}: lag {}; copied {}, {} ({}/s)",
            count(self.topics, "mirror"),
            count(self.partitions, "partition"),
            self.lag,
            count(usize::try_from(self.records).unwrap_or(usize::MAX), "record"),
            words::bytes(self.bytes),
            words::bytes(rate),
        );
        for (partitions, state) in [(self.waiting, "waiting"), (self.stopped, "stopped")] {
            if partitions > 0 {
                line += &format!("; {partitions} {state}");
            }
        }
        line
    }
}

//! Controls a run: warm-up, measured time, samples at its start and end, and the counters that all connections share.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use super::report::{Latencies, LatencySummary, Report, Sample, Totals};
use super::setup::RunArgs;
use crate::cli::prelude::*;
use crate::client::admin::topics;
use crate::types::Clock;

/// Counters of all connections. They run on one thread, so no locks are needed.
#[derive(Debug, Default)]
pub struct Run {
    clock: Clock,
    measuring: Cell<bool>,
    totals: Cell<Totals>,
    records_max: Option<u64>,
    enough: tokio::sync::Notify,
    /// Latency from the intended time (or the time of sending) to the response.
    pub latencies: RefCell<Latencies>,
    /// Latency from the intended time to the arrival at a consumer.
    pub end_to_end: RefCell<Latencies>,
    /// Round trips to an echo server.
    pub tcp_echo: Option<LatencySummary>,
}

impl Run {
    /// A run that ends after `records_max` measured records, or when its time is over.
    pub fn new(records_max: Option<u64>) -> Self {
        Self { records_max, ..Self::default() }
    }

    /// The current time, on the time line of the intended times.
    pub fn now(&self) -> Duration {
        self.clock.elapsed()
    }

    /// Counts a request with a response, unless this is the warm-up.
    pub fn count(&self, records: u64, bytes: u64) {
        if !self.measuring.get() {
            return;
        }
        let mut totals = self.totals.get();
        totals.requests += 1;
        totals.records += records;
        totals.bytes += bytes;
        self.totals.set(totals);
        if self.records_max.is_some_and(|max| totals.records >= max) {
            self.measuring.set(false);
            self.enough.notify_one();
        }
    }

    /// Records a latency in `which`, unless this is the warm-up.
    pub fn latency(&self, which: &RefCell<Latencies>, since: Duration) {
        if self.measuring.get() {
            which.borrow_mut().record(self.now().saturating_sub(since));
        }
    }

    /// Drives the connections through warm-up and measured time, then drops them and prints the report of `command`. `settings` are the options
    /// that define the run.
    pub async fn measure<T>(
        &self,
        command: &'static str,
        settings: serde_json::Value,
        cluster: &mut Cluster,
        args: &RunArgs,
        connections: impl Future<Output = Outcome<T>>,
    ) -> Outcome {
        let time = async {
            tokio::time::sleep(args.warmup).await;
            let before = Sample::take(args.pid, self.now())?;
            self.measuring.set(true);
            tokio::select! {
                () = tokio::time::sleep(self.time(args)) => {}
                () = self.enough.notified() => {}
                () = self.show_progress() => {}
            }
            self.measuring.set(false);
            Outcome::Ok((before, Sample::take(args.pid, self.now())?))
        };
        let (before, after) = tokio::select! {
            samples = time => samples?,
            // Connections that end without an error do not end the run.
            Err(error) = connections => return Err(error),
        };
        let mut report =
            Report::new(command, cluster.address(), settings, self.totals.get(), &before, &after);
        report.latency_us = self.latencies.borrow().summary();
        report.end_to_end_us = self.end_to_end.borrow().summary();
        report.tcp_echo_us = self.tcp_echo;
        if args.delete {
            topics::delete(&mut cluster.first, std::slice::from_ref(&args.topic), &[]).await?;
        }
        args.output.print(&report, |_| Screen::lines(&report.page()))
    }

    /// Prints the number of records on stderr once a second. Never ends.
    async fn show_progress(&self) {
        for seconds in 1_u64.. {
            tokio::time::sleep(Duration::from_secs(1)).await;
            message!("{seconds} s: {} records", self.totals.get().records);
        }
    }

    /// With a limit of records, the duration does not end the run.
    fn time(&self, args: &RunArgs) -> Duration {
        if self.records_max.is_some() { Duration::from_secs(24 * 3600) } else { args.duration }
    }
}

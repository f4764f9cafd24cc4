//! Controls a run: warm-up, measured time, samples at its start and end, and the counters that all
//! connections share.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, try_join_all};
use ketcd_base::telemetry::process::{self, Usage};
use ketcd_base::types::{Clock, Moment};
use ketcd_operations::prelude::*;

use super::latencies::{Latencies, LatencySummary};

/// Totals of the measured time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Requests with a response.
    pub requests: u64,
    /// Records in those requests.
    pub records: u64,
    /// Bytes of record batches in those requests.
    pub bytes: u64,
}

/// Usage of the broker (if its process id is known) and of this process at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The moment.
    pub at: Moment,
    pub broker: Option<(u32, Usage)>,
    /// This process.
    pub client: Usage,
}

impl Sample {
    pub fn take(pid: Option<u32>, at: Moment) -> Outcome<Self> {
        let usage = |pid: Option<u32>| {
            let name = pid.map_or_else(|| "this process".to_owned(), |pid| format!("process {pid}"));
            let unreadable = Error::failure(format!("the CPU time and memory of {name} cannot be read"));
            process::usage(pid)
                .ok_or_else(|| unreadable.help("--pid needs the process id of a broker on this machine"))
        };
        let broker = pid.map(|id| Outcome::Ok((id, usage(pid)?))).transpose()?;
        Ok(Self { at, broker, client: usage(None)? })
    }
}

/// How long a run takes, and who is watched and told meanwhile.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub warmup: Duration,
    pub duration: Duration,
    /// The process of a broker on this machine.
    pub pid: Option<u32>,
    /// Called once a second of the measured time.
    pub progress: fn(seconds: u64, totals: Totals),
}

/// The measured time of a run.
#[derive(Debug, Clone, Copy)]
pub struct Measured {
    pub totals: Totals,
    pub before: Sample,
    pub after: Sample,
}

/// Counters of all connections. They run on one thread, so no locks are needed.
#[derive(Debug, Default)]
pub struct Run {
    clock: Clock,
    measuring: Cell<bool>,
    totals: Cell<Totals>,
    records_max: Option<u64>,
    /// The records that producers have sent in the measured time, with or without a response.
    sent: Cell<u64>,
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
    pub fn now(&self) -> Moment {
        self.clock.moment()
    }

    /// How many of `wanted` records a producer may send now without exceeding the limit of the run. They
    /// count as sent.
    pub fn admit(&self, wanted: u64) -> u64 {
        let Some(max) = self.records_max else { return wanted };
        let admitted = wanted.min(max - self.sent.get());
        if self.measuring.get() {
            self.sent.set(self.sent.get() + admitted);
        }
        admitted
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
    pub fn latency(&self, which: &RefCell<Latencies>, since: Moment) {
        if self.measuring.get() {
            which.borrow_mut().record(self.now() - since);
        }
    }

    /// Drives the connections through warm-up and measured time, then drops them. `interrupted` ends both
    /// times early.
    pub fn measure<'a>(
        &'a self,
        plan: Plan,
        connections: Vec<LocalBoxFuture<'a, Outcome>>,
        interrupted: LocalBoxFuture<'a, ()>,
    ) -> LocalBoxFuture<'a, Outcome<Measured>> {
        Box::pin(async move {
            let interrupted = interrupted.shared();
            let time = async {
                if !plan.warmup.is_zero() {
                    tokio::select! {
                        () = tokio::time::sleep(plan.warmup) => {}
                        () = interrupted.clone() => {}
                    }
                }
                let before = Sample::take(plan.pid, self.now())?;
                self.measuring.set(true);
                tokio::select! {
                    () = tokio::time::sleep(self.time(plan)) => {}
                    () = self.enough.notified() => {}
                    () = interrupted.clone() => {}
                    () = self.report_progress(plan) => {}
                }
                self.measuring.set(false);
                Outcome::Ok((before, Sample::take(plan.pid, self.now())?))
            };
            let (before, after) = tokio::select! {
                // ORDER: without a warm-up, the measured time begins before the first request.
                biased;
                samples = time => samples?,
                // Connections that end without an error do not end the run.
                Err(error) = try_join_all(connections) => return Err(error),
            };
            Ok(Measured { totals: self.totals.get(), before, after })
        })
    }

    /// Reports the totals once a second. Never ends.
    async fn report_progress(&self, plan: Plan) {
        for seconds in 1..u64::MAX {
            tokio::time::sleep(Duration::from_secs(1)).await;
            (plan.progress)(seconds, self.totals.get());
        }
    }

    /// With a limit of records, the duration does not end the run.
    fn time(&self, plan: Plan) -> Duration {
        if self.records_max.is_some() { Duration::from_secs(24 * 3600) } else { plan.duration }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_that_does_not_exist_is_an_error() {
        assert!(Sample::take(None, Moment::BOOT).is_ok());
        assert!(Sample::take(Some(u32::MAX), Moment::BOOT).is_err());
    }
}

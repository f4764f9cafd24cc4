//! The results of a run, as text and as JSON.

use futures_util::future::LocalBoxFuture;
use ketcd_base::telemetry::process::Usage;
use ketcd_client::requests::topics;
use ketcd_perf::latencies::LatencySummary;
use ketcd_perf::latencies::round;
use ketcd_perf::run::{Measured, Plan, Run};
use ketcd_perf::run::{Sample, Totals};

use super::leftovers::Leftovers;
use super::setup::RunArgs;
use crate::prelude::*;
use crate::signals::StopSignals;

/// The output of every `ketcd perf` command. Fields are stable; fields that do not apply are null.
#[derive(Debug, Serialize)]
pub struct Report {
    /// `produce`, `consume` or `e2e`.
    pub command: &'static str,
    /// The bootstrap broker.
    pub broker: String,
    pub topic: String,
    /// The options that define the run.
    pub settings: serde_json::Value,
    /// The measured time, warm-up excluded.
    pub seconds: f64,
    #[serde(flatten)]
    pub totals: Totals,
    pub requests_per_second: f64,
    pub records_per_second: f64,
    /// Bytes a second, in millions.
    pub megabytes_per_second: f64,
    /// Time from the intended time (closed loop: from sending) to the response, in microseconds.
    pub latency_us: Option<LatencySummary>,
    /// Time from the intended time to the arrival at the consumer, in microseconds.
    pub end_to_end_us: Option<LatencySummary>,
    /// Round trip time to an echo server with the same client, rate and size, in microseconds.
    pub tcp_echo_us: Option<LatencySummary>,
    /// Resource usage of the broker's process.
    pub broker_process: Option<BrokerProcess>,
    pub client_cpu_seconds: f64,
}

/// Resource usage of the broker's process in the measured time.
#[derive(Debug, Serialize)]
pub struct BrokerProcess {
    pid: u32,
    cpu_seconds: f64,
    user_seconds: f64,
    system_seconds: f64,
    cpu_seconds_per_gb: Option<f64>,
    requests_per_cpu_second: Option<f64>,
    rss_bytes_before: u64,
    rss_bytes_after: u64,
    rss_anonymous_bytes_before: u64,
    rss_anonymous_bytes_after: u64,
    threads: u64,
}

impl Report {
    /// Builds a report from the totals between two samples.
    pub fn new(
        command: &'static str,
        broker: &str,
        settings: serde_json::Value,
        totals: Totals,
        before: &Sample,
        after: &Sample,
    ) -> Self {
        let seconds = (after.at - before.at).as_secs_f64().max(1e-9);
        let process = before.broker.zip(after.broker).map(|((pid, first), (_, last))| {
            let cpu_seconds = cpu_seconds(&first, &last);
            BrokerProcess {
                pid,
                cpu_seconds: round(cpu_seconds, 3),
                user_seconds: round(last.user.saturating_sub(first.user).as_secs_f64(), 3),
                system_seconds: round(last.system.saturating_sub(first.system).as_secs_f64(), 3),
                cpu_seconds_per_gb: (totals.bytes > 0)
                    .then(|| round(cpu_seconds / (totals.bytes as f64 / 1e9), 4)),
                requests_per_cpu_second: (cpu_seconds > 0.0)
                    .then(|| (totals.requests as f64 / cpu_seconds).round()),
                rss_bytes_before: first.resident_bytes,
                rss_bytes_after: last.resident_bytes,
                rss_anonymous_bytes_before: first.anonymous_bytes,
                rss_anonymous_bytes_after: last.anonymous_bytes,
                threads: last.threads,
            }
        });
        Self {
            command,
            broker: broker.to_owned(),
            topic: String::new(),
            settings,
            seconds: round(seconds, 3),
            totals,
            requests_per_second: round(totals.requests as f64 / seconds, 1),
            records_per_second: round(totals.records as f64 / seconds, 1),
            megabytes_per_second: round(totals.bytes as f64 / 1e6 / seconds, 2),
            latency_us: None,
            end_to_end_us: None,
            tcp_echo_us: None,
            broker_process: process,
            client_cpu_seconds: round(cpu_seconds(&before.client, &after.client), 3),
        }
    }

    /// The report for people.
    pub fn page(&self) -> String {
        let mut page = format!(
            "{}  {:.1} s  {} requests ({:.0}/s)  {} records ({:.0}/s)  {:.1} MB/s\n",
            self.command,
            self.seconds,
            self.totals.requests,
            self.requests_per_second,
            self.totals.records,
            self.records_per_second,
            self.megabytes_per_second
        );
        let lines = [
            ("latency us", self.latency_us),
            ("end to end us", self.end_to_end_us),
            ("tcp echo us", self.tcp_echo_us),
        ];
        for (name, summary) in lines {
            let Some(summary) = summary else { continue };
            page += &format!(
                "{name:<14} p50 {:<8} p90 {:<8} p99 {:<8} p99.9 {:<8} max {}\n",
                summary.p50, summary.p90, summary.p99, summary.p99_9, summary.max
            );
        }
        if let Some(process) = &self.broker_process {
            let or_none =
                |number: Option<f64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
            page += &format!(
                "broker {}: {} CPU-s (user {}, system {})  {} CPU-s/GB  {} requests/CPU-s  rss {} -> {} (own \
                 {})  {} threads\n",
                process.pid,
                process.cpu_seconds,
                process.user_seconds,
                process.system_seconds,
                or_none(process.cpu_seconds_per_gb),
                or_none(process.requests_per_cpu_second),
                words::bytes(process.rss_bytes_before),
                words::bytes(process.rss_bytes_after),
                words::bytes(process.rss_anonymous_bytes_after),
                process.threads
            );
        }
        page + &format!("client: {} CPU-s\n", self.client_cpu_seconds)
    }
}

/// Measures the connections, and prints the report of `command`. `settings` are the options that define the
/// run.
pub async fn measure(
    run: &Run,
    command: &'static str,
    settings: serde_json::Value,
    cluster: &mut Cluster,
    args: &RunArgs,
    connections: Vec<LocalBoxFuture<'_, Outcome>>,
    leftovers: Option<&Leftovers>,
) -> Outcome {
    let plan = Plan {
        warmup: args.warmup,
        duration: args.duration,
        pid: args.pid,
        progress: |seconds, totals| message!("{seconds} s: {} records", totals.records),
    };
    // Ctrl-C only shortens the run, so that it still reports its figures and deletes its older records.
    let mut signals = StopSignals::new()?;
    let interrupted = Box::pin(async move {
        signals.recv().await;
    });
    let Measured { totals, before, after } = run.measure(plan, connections, interrupted).await?;

    let mut report = Report::new(command, cluster.address(), settings, totals, &before, &after);
    report.topic.clone_from(&args.topic);
    report.latency_us = run.latencies.borrow().summary();
    report.end_to_end_us = run.end_to_end.borrow().summary();
    report.tcp_echo_us = run.tcp_echo;

    let mut page = report.page();
    if args.delete {
        topics::delete(&mut cluster.first, std::slice::from_ref(&args.topic), &[]).await?;
    } else if let Some(leftovers) = leftovers {
        page += &leftovers.finish(cluster, totals).await;
    }
    args.output.print(&report, |_| Screen::lines(&page))
}

/// The CPU time between two moments, in user mode and in the kernel.
fn cpu_seconds(first: &Usage, last: &Usage) -> f64 {
    (last.user + last.system).saturating_sub(first.user + first.system).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ketcd_base::telemetry::process;
    use ketcd_base::types::Moment;

    use super::*;

    fn sample(at: u64, cpu: u64) -> Sample {
        let user = Duration::from_secs(cpu);
        let usage = Usage { user, system: Duration::ZERO, ..process::usage(None).unwrap() };
        Sample { at: Moment::from_secs(at), broker: Some((7, usage)), client: usage }
    }

    #[test]
    fn report_has_cpu_per_byte_and_per_request() {
        let totals = Totals { requests: 1000, records: 2000, bytes: 2_000_000_000 };
        let report =
            Report::new("produce", "b", serde_json::Value::Null, totals, &sample(10, 1), &sample(12, 2));
        let process = report.broker_process.as_ref().unwrap();
        assert_eq!(process.cpu_seconds_per_gb, Some(0.5));
        assert_eq!(process.requests_per_cpu_second, Some(1000.0));
        assert_eq!(report.megabytes_per_second, 1000.0);
        assert!(report.page().contains("0.5 CPU-s/GB"), "{}", report.page());
    }
}

//! The results of a run, as text and as JSON.

use std::time::Duration;

use hdrhistogram::Histogram;

use crate::cli::prelude::*;
use crate::telemetry::process::{self, Usage};

/// The longest latency that is recorded, in nanoseconds: one minute. Longer ones count as one minute.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// Latencies in nanoseconds, with three significant digits.
#[derive(Debug)]
pub struct Latencies(Option<Histogram<u64>>);

impl Default for Latencies {
    fn default() -> Self {
        // The bounds are valid constants. If the library rejected them, nothing would be recorded.
        Self(Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).ok())
    }
}

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        if let Some(histogram) = &mut self.0 {
            histogram.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(LATENCY_NS_MAX).max(1));
        }
    }

    /// Percentiles in microseconds; `None` if nothing was recorded.
    pub fn summary(&self) -> Option<LatencySummary> {
        let histogram = self.0.as_ref().filter(|histogram| !histogram.is_empty())?;
        let us = |quantile: f64| round(histogram.value_at_quantile(quantile) as f64 / 1000.0, 1);
        Some(LatencySummary {
            count: histogram.len(),
            mean: round(histogram.mean() / 1000.0, 1),
            p50: us(0.5),
            p90: us(0.9),
            p99: us(0.99),
            p99_9: us(0.999),
            max: round(histogram.max() as f64 / 1000.0, 1),
        })
    }
}

/// Percentiles in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct LatencySummary {
    /// Number of recorded latencies.
    pub count: u64,
    pub mean: f64,
    /// The median.
    pub p50: f64,
    /// 90 of 100 are at most this.
    pub p90: f64,
    /// 99 of 100.
    pub p99: f64,
    /// 999 of 1000.
    pub p99_9: f64,
    /// The largest.
    pub max: f64,
}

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

/// The output of every `ketcd perf` command. Fields are stable; fields that do not apply are null.
#[derive(Debug, Serialize)]
pub struct Report {
    /// `produce`, `consume` or `e2e`.
    pub command: &'static str,
    /// The bootstrap broker.
    pub broker: String,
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

/// Usage of the broker (if its process id is known) and of this process at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The moment.
    pub at: Duration,
    pub broker: Option<(u32, Usage)>,
    /// This process.
    pub client: Usage,
}

impl Sample {
    pub fn take(pid: Option<u32>, at: Duration) -> Outcome<Self> {
        let usage = |pid: Option<u32>| {
            let name = pid.map_or_else(|| "this process".to_owned(), |pid| format!("process {pid}"));
            let unreadable = CliError::failure(format!("the CPU time and memory of {name} cannot be read"));
            process::usage(pid)
                .ok_or_else(|| unreadable.help("--pid needs the process id of a broker on this machine"))
        };
        let broker = pid.map(|id| Outcome::Ok((id, usage(pid)?))).transpose()?;
        Ok(Self { at, broker, client: usage(None)? })
    }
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
        let seconds = after.at.saturating_sub(before.at).as_secs_f64().max(1e-9);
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
                "broker {}: {} CPU-s (user {}, system {})  {} CPU-s/GB  {} requests/CPU-s  rss {} -> {} (own {})  {} threads\n",
                process.pid,
                process.cpu_seconds,
                process.user_seconds,
                process.system_seconds,
                or_none(process.cpu_seconds_per_gb),
                or_none(process.requests_per_cpu_second),
                output::bytes(process.rss_bytes_before),
                output::bytes(process.rss_bytes_after),
                output::bytes(process.rss_anonymous_bytes_after),
                process.threads
            );
        }
        page + &format!("client: {} CPU-s\n", self.client_cpu_seconds)
    }
}

/// The CPU time between two moments, in user mode and in the kernel.
fn cpu_seconds(first: &Usage, last: &Usage) -> f64 {
    (last.user + last.system).saturating_sub(first.user + first.system).as_secs_f64()
}

fn round(number: f64, digits: i32) -> f64 {
    let factor = 10_f64.powi(digits);
    (number * factor).round() / factor
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: u64, cpu: u64) -> Sample {
        let user = Duration::from_secs(cpu);
        let usage = Usage { user, system: Duration::ZERO, ..process::usage(None).unwrap() };
        Sample { at: Duration::from_secs(at), broker: Some((7, usage)), client: usage }
    }

    #[test]
    fn percentiles_are_in_microseconds() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.summary(), None);
        (1..=1000).for_each(|us| latencies.record(Duration::from_micros(us)));
        let summary = latencies.summary().unwrap();
        assert_eq!(summary.count, 1000);
        assert!((summary.p50 - 500.0).abs() < 1.0, "{summary:?}");
        assert!((summary.p99_9 - 999.0).abs() < 1.5, "{summary:?}");
    }

    #[test]
    fn process_that_does_not_exist_is_an_error() {
        assert!(Sample::take(None, Duration::ZERO).is_ok());
        assert!(Sample::take(Some(u32::MAX), Duration::ZERO).is_err());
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

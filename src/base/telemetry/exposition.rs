//! The output format of the metrics: OpenMetrics text with names `ketcd_<module>_<thing>_<unit>`. The help
//! text contains Kafka's name, under which the metric is exported as well ([`kafka_name`]).

use std::collections::BTreeSet;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::counters::{
    API_KEY_END, BUCKET_BOUNDS_NS, CounterShard, DurationTotals, Durations, Flow, PRODUCE_PHASES, all_shards,
    total,
};
use super::kafka_names::{kafka_label, kafka_name};
use super::metrics::{errors_seen, scrape_functions};
use super::process::{self, Usage};

/// Kafka's names for the numbers of its protocol, which this crate does not know.
#[derive(Debug, Clone, Copy)]
pub struct KafkaNames {
    /// Returns the name of an API key, such as `Produce`.
    pub api: fn(i16) -> &'static str,
    /// Returns the name of an error code, such as `NOT_ENOUGH_REPLICAS`.
    pub error: fn(i16) -> &'static str,
}

/// All metrics as text, in the requested format. The metrics that name users are included only if
/// `shows_users`.
///
/// Fails only if a function of [`super::metrics::on_scrape`] used an invalid label.
pub fn render(format: Format, names: KafkaNames, shows_users: bool) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(MetricsCollector { names, shows_users }));
    let mut text = String::with_capacity(16 << 10);
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(match format {
        Format::OpenMetrics => text,
        Format::Prometheus => as_prometheus_text(&text),
    })
}

/// The two text formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `application/openmetrics-text; version=1.0.0`.
    OpenMetrics,
    /// `text/plain; version=0.0.4`: the older format of Prometheus, also easier to read.
    Prometheus,
}

impl Format {
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// Converts to the older format: a counter is declared with the name of its samples, and there is no end
/// mark.
fn as_prometheus_text(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 1024);
    let mut help: Option<(&str, &str)> = None;
    for line in text.lines() {
        if line == "# EOF" || line.starts_with("# UNIT ") {
            continue;
        }
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ');
            continue;
        }
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            let suffix = if kind == "counter" { "_total" } else { "" };
            if let Some((_, help)) = help.take().filter(|(of, _)| *of == name) {
                out.push_str(&format!("# HELP {name}{suffix} {help}\n"));
            }
            out.push_str(&format!("# TYPE {name}{suffix} {kind}\n"));
            continue;
        }
        out.push_str(line);
        out.push('\n');
    }
    out
}

/// Writes metrics during one scrape: see [`report`].
pub struct Scrape<'a> {
    encoder: DescriptorEncoder<'a>,
    /// Whether the reader may see the names of users.
    pub shows_users: bool,
    /// Names of the written metrics: a duplicate would make the whole text invalid.
    written: BTreeSet<String>,
    failed: Result<(), fmt::Error>,
}

/// The labels and the value of a sample.
pub type Sample<'a, const N: usize, V = f64> = ([(&'a str, &'a str); N], V);

impl Scrape<'_> {
    /// Writes a gauge.
    pub fn gauge<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample<'a, N>>,
    ) {
        self.family(name, help, MetricType::Gauge, samples, |metric, value| metric.encode_gauge(value));
    }

    /// Writes a counter. `name` must not end with `_total`.
    pub fn counter<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample<'a, N>>,
    ) {
        self.family(name, help, MetricType::Counter, samples, |metric, value| {
            metric.encode_counter::<NoLabelSet, f64, f64>(value, None)
        });
    }

    fn histogram<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample<'a, N, DurationTotals>>,
    ) {
        self.family(name, help, MetricType::Histogram, samples, |metric, totals| {
            let bounds = BUCKET_BOUNDS_NS.iter().map(|bound| seconds(*bound)).chain([f64::INFINITY]);
            let buckets: Vec<(f64, u64)> = bounds.zip(totals.buckets).collect();
            metric.encode_histogram::<NoLabelSet>(seconds(totals.sum_ns), totals.count(), &buckets, None)
        });
    }

    /// Writes a metric, and a copy with the name that dashboards for Apache Kafka use.
    fn family<'a, const N: usize, V>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        samples: impl IntoIterator<Item = Sample<'a, N, V>>,
        encode: fn(&mut MetricEncoder<'_>, &V) -> fmt::Result,
    ) {
        let mut samples: Vec<_> = samples.into_iter().collect();
        self.write(name, help, kind, &samples, encode);
        let Some(name) = kafka_name(help) else { return };
        for (label, _) in samples.iter_mut().flat_map(|(labels, _)| labels) {
            *label = kafka_label(&name, label);
        }
        self.write(&name, help, kind, &samples, encode);
    }

    fn write<const N: usize, V>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        samples: &[Sample<'_, N, V>],
        encode: fn(&mut MetricEncoder<'_>, &V) -> fmt::Result,
    ) {
        if self.failed.is_err() || samples.is_empty() || !self.written.insert(name.to_owned()) {
            return;
        }
        self.failed = self.encoder.encode_descriptor(name, help, None, kind).and_then(|mut metric| {
            samples.iter().try_for_each(|(labels, value)| match N {
                // No braces without labels: simple parsers search for the bare name.
                0 => encode(&mut metric, value),
                _ => encode(&mut metric.encode_family(labels)?, value),
            })
        });
    }
}

/// Writes metrics. The comment above each is its help text, which may end with Kafka's name for it
/// ([`kafka_name`]).
///
/// ```text
/// report! { scrape =>
///     /// Open files and sockets
///     gauge process_open_fds = files.len();
///     /// Free bytes on the disk of a log directory
///     gauge ketcd_log_directory_free_bytes each samples;
/// }
/// ```
#[macro_export]
macro_rules! report {
    (@samples = $value:expr) => { [([], $value as f64)] };
    (@samples each $samples:expr) => { $samples };
    ($scrape:expr => $($(#[doc = $help:literal])+ $kind:ident $name:ident $how:tt $value:expr;)+) => {$(
        $scrape.$kind(stringify!($name), concat!($($help),+).trim_start(), report!(@samples $how $value));
    )+};
}
pub use report;

#[derive(Debug)]
struct MetricsCollector {
    names: KafkaNames,
    shows_users: bool,
}

impl Collector for MetricsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let mut scrape =
            Scrape { encoder, shows_users: self.shows_users, written: BTreeSet::new(), failed: Ok(()) };
        requests(&mut scrape, self.names);
        errors(&mut scrape, self.names);
        traffic(&mut scrape);
        super::events::write(&mut scrape);
        own_process(&mut scrape);
        for write in scrape_functions() {
            write(&mut scrape);
        }
        scrape.failed
    }
}

fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

/// Adds up the copies of one histogram. Returns `None` if it is empty.
fn durations(of: impl Fn(&CounterShard) -> Option<&Durations>) -> Option<DurationTotals> {
    let mut totals = DurationTotals::default();
    all_shards().iter().filter_map(of).for_each(|one| totals.add(one));
    (totals.count() > 0).then_some(totals)
}

fn requests(scrape: &mut Scrape<'_>, names: KafkaNames) {
    let of_apis = (0..=API_KEY_END).filter_map(|index| {
        let api = (names.api)(i16::try_from(index).unwrap_or(-1));
        Some(([("api", api)], durations(|shard| shard.requests.get(index))?))
    });
    let of_phases = PRODUCE_PHASES.into_iter().enumerate().filter_map(|(index, phase)| {
        Some(([("phase", phase)], durations(|shard| shard.produce_phases.get(index))?))
    });
    report! { scrape =>
        /// Time from a request's last byte until its response is ready
        /// (kafka.network:type=RequestMetrics,name=TotalTimeMs); its count is RequestsPerSec
        histogram ketcd_server_request_duration_seconds each of_apis;
        /// Time that a Produce request takes to append, to wait for followers, and under a quota afterwards
        histogram ketcd_server_produce_phase_seconds each of_phases;
    }
}

fn errors(scrape: &mut Scrape<'_>, names: KafkaNames) {
    let seen: Vec<_> = errors_seen().map(|(key, code, count)| (key, code, code.to_string(), count)).collect();
    let by_code = seen
        .iter()
        .map(|(key, _, code, count)| ([("api", (names.api)(*key)), ("error", code)], *count as f64));
    let by_name = seen.iter().map(|(key, code, _, count)| {
        ([("request", (names.api)(*key)), ("error", (names.error)(*code))], *count as f64)
    });
    report! { scrape =>
        /// Errors in responses by API and Kafka error code
        counter ketcd_server_request_errors each by_code;
        /// Errors in responses by API and Kafka's name of the error
        counter kafka_network_requestmetrics_errors each by_name;
    }
}

fn traffic(scrape: &mut Scrape<'_>) {
    report! { scrape =>
        /// Bytes received from clients (kafka.server:type=socket-server-metrics,name=incoming-byte-total)
        counter ketcd_server_received_bytes = total(Flow::ReceivedBytes);
        /// Bytes sent to clients (kafka.server:type=socket-server-metrics,name=outgoing-byte-total)
        counter ketcd_server_sent_bytes = total(Flow::SentBytes);
        /// Records accepted from producers
        counter ketcd_broker_produced_records = total(Flow::ProducedRecords);
        /// Bytes of record batches accepted from producers
        counter ketcd_broker_produced_bytes = total(Flow::ProducedBytes);
        /// Bytes of record batches handed to consumers
        counter ketcd_broker_fetched_bytes = total(Flow::FetchedBytes);
        /// Bytes of record batches handed to consumers from partitions that this broker follows (KIP-392)
        counter ketcd_broker_follower_fetched_bytes = total(Flow::FollowerFetchedBytes);
    }
}

fn own_process(scrape: &mut Scrape<'_>) {
    let usage = process::usage(None);
    let handles = process::handles();
    let sample = |number: Option<u64>| number.map(|number| ([], number as f64));
    let used = |value: fn(Usage) -> u64| sample(usage.map(value));
    report! { scrape =>
        /// Always 1, with the broker's version in its labels
        gauge ketcd_build_info each [([("version", env!("CARGO_PKG_VERSION"))], 1.0)];
        /// Memory that the process holds
        gauge process_resident_memory_bytes each used(|usage| usage.resident_bytes);
        /// Address space of the process, maps included
        gauge process_virtual_memory_bytes each used(|usage| usage.virtual_bytes);
        /// Open files and sockets
        gauge process_open_fds each sample(handles.files);
        /// Most files and sockets that may be open
        gauge process_max_fds each sample(handles.files_max);
        /// Threads of the process
        gauge process_threads each used(|usage| usage.threads);
        /// Memory maps in use; vm.max_map_count is the limit
        gauge ketcd_process_memory_maps each sample(handles.maps);
        /// Most memory maps that a process may have: vm.max_map_count
        gauge ketcd_process_memory_maps_max each sample(handles.maps_max);
        /// CPU time used, user and system
        counter process_cpu_seconds each usage.map(|usage| ([], (usage.user + usage.system).as_secs_f64()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::metrics;
    use super::*;

    fn rendered(format: Format) -> String {
        let api = |key| if key == 3 { "Metadata" } else { "Unknown" };
        render(format, KafkaNames { api, error: |_| "NOT_CONTROLLER" }, true).unwrap()
    }

    #[test]
    fn events_are_seen_in_both_formats() {
        metrics::request_done(3, Duration::from_micros(70));
        metrics::request_error(3, 41);
        metrics::count(Flow::ReceivedBytes, 10);
        let open = rendered(Format::OpenMetrics);
        assert!(
            open.contains("ketcd_server_request_duration_seconds_bucket{le=\"0.0001\",api=\"Metadata\"}")
                || open
                    .contains("ketcd_server_request_duration_seconds_bucket{api=\"Metadata\",le=\"0.0001\"}"),
            "{open}"
        );
        assert!(
            open.contains("ketcd_server_request_errors_total{api=\"Metadata\",error=\"41\"} 1"),
            "{open}"
        );
        let as_in_kafka =
            r#"kafka_network_requestmetrics_errors_total{request="Metadata",error="NOT_CONTROLLER"} 1"#;
        assert!(open.contains(as_in_kafka), "{open}");
        assert!(open.ends_with("# EOF\n"));
        let old = rendered(Format::Prometheus);
        assert!(old.contains("# TYPE ketcd_server_received_bytes_total counter\n"), "{old}");
        assert!(!old.contains("# EOF"));
    }

    #[test]
    fn registered_function_is_called_until_its_registration_is_dropped() {
        let registration = metrics::on_scrape(|scrape| {
            scrape.gauge("ketcd_test_things", "Things", [([("kind", "a\"b")], 2.0)]);
        });
        let text = rendered(Format::OpenMetrics);
        assert!(text.contains("ketcd_test_things{kind=\"a\\\"b\"} 2.0"), "{text}");
        drop(registration);
        assert!(!rendered(Format::OpenMetrics).contains("ketcd_test_things"));
    }

    #[test]
    fn process_metrics_contain_memory_and_files() {
        let text = rendered(Format::OpenMetrics);
        for name in [
            "process_resident_memory_bytes",
            "process_open_fds",
            "process_cpu_seconds_total",
            "ketcd_build_info",
        ] {
            assert!(text.contains(name), "{name} is missing in {text}");
        }
    }
}

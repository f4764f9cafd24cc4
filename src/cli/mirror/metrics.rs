//! Serves the progress of `ketcd mirror run` to Prometheus.

use std::fmt;
use std::net::SocketAddr;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::routing::get;
use ketcd_base::telemetry::exposition::Format;
use ketcd_config::parse_socket_address;
use ketcd_mirror::run::{Progress, TopicProgress};
use ketcd_server::http::AdminServer;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::prelude::{Error, Outcome};

/// A metric with a sample for each mirror: its name, its type, its help text and its value.
type TopicMetric = (&'static str, MetricType, &'static str, fn(&TopicProgress) -> f64);

const TOPIC_METRICS: [TopicMetric; 7] = [
    ("lag_records", MetricType::Gauge, "Offsets of the source that are not copied yet", |it| it.lag as f64),
    ("stopped_partitions", MetricType::Gauge, "Partitions that need an operator", |it| it.stopped as f64),
    ("waiting_partitions", MetricType::Gauge, "Partitions that cannot be copied now", |it| it.waiting as f64),
    ("lost_offsets", MetricType::Gauge, "Offsets that the source deleted before the copy", |it| {
        it.lost as f64
    }),
    ("copied_bytes", MetricType::Counter, "Bytes that this process has copied", |it| it.copied_bytes as f64),
    ("copied_records", MetricType::Counter, "Records that this process has copied", |it| {
        it.copied_records as f64
    }),
    (
        "last_sync_timestamp_seconds",
        MetricType::Gauge,
        "The mirror has all records that the source had at this time",
        |it| it.synced_ms as f64 / 1000.0,
    ),
];

/// Reads the value of `--metrics`.
pub fn address(text: &str) -> Result<SocketAddr, &'static str> {
    parse_socket_address(text)
        .ok_or("write an IP address and a port, such as 127.0.0.1:9645, or :9645 for all")
}

/// Serves the metrics at `address` until the result is dropped.
pub fn serve(address: SocketAddr, progress: Progress) -> Outcome<AdminServer> {
    let metrics = move || {
        let content_type = [(header::CONTENT_TYPE, Format::OpenMetrics.content_type())];
        let rendered = render(progress.clone()).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR);
        std::future::ready((content_type, rendered))
    };
    let router = Router::new().route("/metrics", get(metrics)).route("/healthz", get(async || "ok"));
    AdminServer::start_open("--metrics", address, router).map_err(|error| Error::failure(error.to_string()))
}

fn render(progress: Progress) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry
        .sub_registry_with_prefix("ketcd_mirror")
        .register_collector(Box::new(ProgressCollector(progress)));

    let mut rendered = String::new();
    text::encode(&mut rendered, &registry)?;
    Ok(rendered)
}

#[derive(Debug)]
struct ProgressCollector(Progress);

impl Collector for ProgressCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let topics = self.0.topics();
        for (name, kind, help, value) in TOPIC_METRICS {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for topic in &topics {
                let labels = [("topic", topic.topic.as_str())];
                let mut sample = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => {
                        sample.encode_counter::<NoLabelSet, f64, f64>(&value(topic), None)?
                    }
                    _ => sample.encode_gauge(&value(topic))?,
                }
            }
        }

        let help = "Problems that the command has printed and that still last";
        encoder
            .encode_descriptor("problems", help, None, MetricType::Gauge)?
            .encode_gauge(&(self.0.problems() as f64))
    }
}

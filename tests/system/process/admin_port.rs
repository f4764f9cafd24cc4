//! The admin port of a real broker: health, version, and metrics in Prometheus' format.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use harness::client::{self, Producer};
use harness::program::ketcd;
use harness::{Broker, directory, eventually_blocking};
use ketcd::protocol::error::ErrorCode;

/// Metric families that must exist on a broker that served a produce and a fetch.
const EXPECTED: &[&str] = &[
    "ketcd_build_info",
    "ketcd_broker_partitions",
    "ketcd_broker_produced_bytes_total",
    "ketcd_broker_fetched_bytes_total",
    "ketcd_controller_active",
    "ketcd_log_size_bytes",
    "ketcd_log_offline_directories",
    "ketcd_log_directory_free_bytes",
    "ketcd_metadata_reachable",
    "ketcd_metadata_outage_seconds_total",
    "ketcd_server_connections_open",
    "ketcd_server_request_duration_seconds_bucket",
    "ketcd_server_request_errors_total",
    "ketcd_sys_blocked_calls_total",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_port_serves_health_version_and_valid_metrics() {
    let data = directory();
    let node = Broker::dev(data.path(), &[]).started();
    for path in ["/livez", "/readyz", "/startupz", "/healthz"] {
        assert_eq!(node.admin(path).0, 200, "{path}");
        let (_, verbose) = node.admin(&format!("{path}?verbose"));
        assert!(verbose.contains("[+]"), "{path}: {verbose}");
    }
    let (_, ready) = node.admin("/readyz?verbose");
    assert!(ready.contains("[+]etcd ok: reachable"), "{ready}");
    let (status, version) = node.admin("/version");
    assert_eq!(status, 200);
    let version: serde_json::Value = serde_json::from_str(&version).unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
    assert!(version.to_string().contains("luster"), "with the cluster's id: {version}");
    assert_eq!(node.admin("/nothing").0, 404);

    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 3, &[]).await;
    let mut producer = Producer::new(&bootstrap, "t", 0, 100).await;
    producer.send(10).await;
    assert_eq!(client::read_all(&bootstrap, "t", 0, 0).await.len(), 10);
    // An error response, so that the error metrics have a series.
    let mut peer = client::connect(&bootstrap).await;
    let error = client::fetch_numbered(&mut peer, "t", 9, 0, Duration::ZERO).await.unwrap().unwrap_err();
    assert_eq!(error, ErrorCode::UnknownTopicOrPartition);

    let (status, text) = node.admin("/metrics");
    assert_eq!(status, 200);
    let families = parse(&text);
    for name in EXPECTED {
        assert!(families.contains(*name), "{name} is missing in\n{text}");
    }
    assert!(node.metric("ketcd_broker_partitions") == 3.0, "{text}");
    assert!(node.metric("ketcd_metadata_reachable") == 1.0);
    assert!(node.metric("ketcd_controller_active") == 1.0);
    assert!(node.metric("ketcd_sys_blocked_calls_total") == 0.0);
    assert!(node.metric("ketcd_broker_produced_records_total") == 10.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_include_kafka_exporter_names_and_drop_series_of_deleted_topics() {
    let data = directory();
    let node = Broker::dev(data.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 3, &[]).await;
    Producer::new(&bootstrap, "t", 1, 100).await.send(10).await;
    assert_eq!(client::read_all(&bootstrap, "t", 1, 0).await.len(), 10);
    for (name, value) in [
        ("kafka_controller_kafkacontroller_activecontrollercount", 1.0),
        ("kafka_log_logmanager_offlinelogdirectorycount", 0.0),
        ("kafka_server_replicamanager_leadercount", 3.0),
        ("kafka_server_replicamanager_isrshrinks_total", 0.0),
        (r#"kafka_server_brokertopicmetrics_messagesin_total{topic="t"}"#, 10.0),
        (r#"kafka_log_log_logendoffset{topic="t",partition="1"}"#, 10.0),
        (r#"kafka_topic_partition_current_offset{topic="t",partition="1"}"#, 10.0),
        (r#"kafka_topic_partition_in_sync_replica{topic="t",partition="0"}"#, 1.0),
    ] {
        assert!((node.metric(name) - value).abs() < 0.1, "{name}: {}", node.metric(name));
    }
    let size = node.metric(r#"ketcd_partition_size_bytes{topic="t",partition="1"}"#);
    assert!((node.metric(r#"ketcd_topic_fetched_bytes_total{topic="t"}"#) - size).abs() < 0.1);
    let (code, text) = ketcd(&["topic", "delete", "t", "--yes", "-b", &bootstrap]);
    assert_eq!(code, 0, "{text}");
    eventually_blocking("the topic has no series", || !node.admin("/metrics").1.contains(r#"topic="t""#));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_count_records_without_acks_and_errors_per_api() {
    let data = directory();
    let node = Broker::dev(data.path(), &[]).started();
    let bootstrap = node.bootstrap();
    client::create_topic(&bootstrap, "t", 1, &[]).await;
    Producer::new(&bootstrap, "t", 0, 100).await.send_without_acks(7).await;
    eventually_blocking("the records are counted", || {
        node.metric("ketcd_broker_produced_records_total") == 7.0
    });
    let (code, _) = client::try_create_topic(&bootstrap, "t", 1, &[]).await.unwrap();
    assert_eq!(code, ErrorCode::TopicAlreadyExists);
    let errors = r#"ketcd_server_request_errors_total{api="CreateTopics",error="36"}"#;
    assert!(node.metric(errors) == 1.0);
}

/// Parses Prometheus' text format strictly. Returns the sample names after checking every line.
fn parse(text: &str) -> BTreeSet<String> {
    let mut types = BTreeMap::new();
    let mut helped = BTreeSet::new();
    let mut series = BTreeSet::new();
    let mut samples = BTreeSet::new();
    let mut family = String::new();
    let mut closed = BTreeSet::new();
    assert!(text.ends_with('\n'), "the last line ends");
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').expect("a help text");
            assert!(helped.insert(name.to_owned()), "two help lines of {name}");
            assert!(!help.trim().is_empty(), "{name} has no help");
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a type");
            assert!(["counter", "gauge", "histogram", "summary", "untyped"].contains(&kind), "{line}");
            assert!(types.insert(name.to_owned(), kind.to_owned()).is_none(), "{name} has two types");
            let prefixes = ["ketcd_", "kafka_", "process_"];
            assert!(prefixes.iter().any(|prefix| name.starts_with(prefix)), "{name}");
            assert!(kind != "counter" || name.ends_with("_total"), "a counter ends in _total: {name}");
        } else if !line.is_empty() && !line.starts_with('#') {
            let (key, value) = line.rsplit_once(' ').expect("a name and a value");
            assert!(value.parse::<f64>().is_ok() || value == "+Inf" || value == "NaN", "{line}");
            assert!(series.insert(key.to_owned()), "the series {key} is there twice");
            let name = key.split('{').next().unwrap();
            assert!(
                name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'),
                "the name {name}"
            );
            if key.len() > name.len() {
                assert!(
                    key.ends_with('}') && labels_are_well_formed(&key[name.len() + 1..key.len() - 1]),
                    "{line}"
                );
            }
            let stem = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
            let own = stem.filter(|stem| types.contains_key(*stem)).unwrap_or(name);
            assert!(types.contains_key(own), "{name} has no type line before it");
            assert!(helped.contains(own), "{name} has no help line before it");
            if own != family {
                assert!(closed.insert(own.to_owned()), "the samples of {own} are not together");
                family = own.to_owned();
            }
            samples.insert(name.to_owned());
        }
    }
    samples
}

fn labels_are_well_formed(labels: &str) -> bool {
    let mut rest = labels;
    loop {
        let Some((name, after)) = rest.split_once("=\"") else { return false };
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            return false;
        }
        let mut escaped = false;
        let end = after.find(|c| {
            let ends = c == '"' && !escaped;
            escaped = c == '\\' && !escaped;
            ends
        });
        let Some(end) = end else { return false };
        match after[end + 1..].strip_prefix(',') {
            Some(next) => rest = next,
            None => return after[end + 1..].is_empty(),
        }
    }
}

#[test]
fn loopback_port_of_a_cluster_with_logins_or_acls_shows_only_probes_and_metrics() {
    let acls = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (arguments, status_of_metrics) in [
        (&["--sasl"][..], 200),
        (&["--set", acls], 200),
        (&["--sasl", "--set", "admin.metrics.token=scrape"], 401),
        (&["--sasl", "--set", "admin.token=sesame"], 401),
    ] {
        let data = directory();
        let node = Broker::dev(data.path(), arguments).started();
        for path in ["/api/topics", "/api/groups", "/api/cluster", "/api/broker?id=0", "/version"] {
            assert_eq!(node.admin(path).0, 401, "{arguments:?} {path}");
        }
        for path in ["/livez", "/readyz?verbose", "/startupz", "/healthz"] {
            assert_eq!(node.admin(path), (200, "ok".to_owned()), "{arguments:?} {path}");
        }
        assert_eq!(node.admin("/metrics").0, status_of_metrics, "{arguments:?}");
    }
}

#[test]
fn check_of_a_file_finds_an_admin_port_that_scripts_cannot_read() {
    let folder = directory();
    let file = folder.path().join("server.properties");
    let acls = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (lines, is_found) in [(acls, true), (&format!("{acls}\nadmin.token=sesame"), false), ("", false)] {
        std::fs::write(&file, format!("etcd.endpoints=embedded\n{lines}")).unwrap();
        let (code, output) = ketcd(&["config", "check", file.to_str().unwrap()]);
        assert_eq!((code, output.contains("set admin.token")), (0, is_found), "{output}");
    }
}

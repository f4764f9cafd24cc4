//! Alerts and dashboard: Prometheus accepts the queries, and the metrics in them exist.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use harness::etcd::Release;
use harness::{Broker, Etcd, TIMEOUT, process, skip};
use serde_json::Value;

use crate::deploy::rendered::{chart, entries, example, named, overlay, program};

/// Every query of the alerts and of the dashboard.
fn queries(objects: &[Value]) -> Vec<String> {
    let rules = &named(objects, "PrometheusRule", "ketcd")["spec"]["groups"];
    let rules = entries(rules).iter().flat_map(|group| entries(&group["rules"]));
    let mut queries: Vec<String> = rules.map(|rule| rule["expr"].as_str().unwrap().to_owned()).collect();
    let text = named(objects, "ConfigMap", "ketcd-dashboard")["data"]["ketcd.json"].as_str().unwrap();
    let dashboard: Value = serde_json::from_str(text).unwrap();
    for panel in entries(&dashboard["panels"]) {
        queries.extend(
            entries(&panel["targets"]).iter().map(|target| target["expr"].as_str().unwrap().to_owned()),
        );
    }
    queries
}

/// The metric names in a query: words outside of quotes with a known prefix.
pub fn metrics(query: &str) -> impl Iterator<Item = &str> {
    let words = query
        .split('"')
        .step_by(2)
        .flat_map(|code| code.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_'));
    words.filter(|word| ["ketcd_", "etcd_", "process_"].iter().any(|prefix| word.starts_with(prefix)))
}

/// The whole response to a GET request, with its status line.
pub fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// The names of all samples that a used broker and an etcd export.
async fn exported() -> Option<BTreeSet<String>> {
    let etcd = match Etcd::start(Release::Current).await {
        Ok(etcd) => etcd,
        Err(why) => {
            skip(&why);
            return None;
        }
    };
    let data = harness::directory();
    let mut broker = Broker::dev(data.path(), &[]);
    broker.add_settings(&[
        format!("listeners=PLAINTEXT://{},SSL://127.0.0.1:0", broker.bootstrap()),
        format!(
            "ssl.keystore.location={}",
            harness::repository("tests/fixtures/certificates/self-signed.pem").display()
        ),
    ]);
    broker.start();
    // Some samples exist only after an event: a request, an error, a record, a rebalance and a committed
    // offset.
    broker.run(&["topic", "create", "orders"]).ok();
    assert_ne!(broker.run(&["topic", "create", "orders"]).code, 0, "it exists");
    broker.run_with(&["topic", "produce", "orders"], "tea\n").ok();
    broker.run(&["topic", "consume", "orders", "--group", "billing", "--from", "start", "-n", "1"]).ok();
    let text = broker.admin("/metrics").1 + &get(&format!("127.0.0.1:{}", etcd.port()), "/metrics");
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    Some(samples.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_owned).collect())
}

#[tokio::test]
async fn every_metric_in_alerts_and_dashboard_is_exported() {
    let Some(objects) = overlay("monitoring") else { return };
    let Some(exported) = exported().await else { return };
    let queries = queries(&objects);
    let missing: BTreeSet<&str> =
        queries.iter().flat_map(|query| metrics(query)).filter(|name| !exported.contains(*name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
    assert!(queries.len() > 30, "{}", queries.len());
}

#[test]
fn promtool_accepts_alerts_and_their_tests_pass() {
    let Some(objects) = overlay("monitoring") else { return };
    test_alerts(&objects, "ketcd", "tests/system/deploy/alerts.yaml");
}

#[test]
fn alert_of_the_chart_fires_as_long_as_its_own_release_has_no_brokers() {
    let Some(objects) = chart(&example("monitoring")) else { return };
    test_alerts(&objects.unwrap(), "ketcd", "tests/system/deploy/chart-alerts.yaml");
}

/// Runs a file of promtool's tests on the PrometheusRule `name`.
pub fn test_alerts(objects: &[Value], name: &str, tests: &str) {
    let Some(promtool) = program("promtool") else { return };
    let folder = harness::directory();
    let rules = named(objects, "PrometheusRule", name)["spec"].to_string();
    std::fs::write(folder.path().join("rules.yaml"), rules).unwrap();
    std::fs::copy(tests, folder.path().join("alerts.yaml")).unwrap();
    for arguments in [["check", "rules", "rules.yaml"], ["test", "rules", "alerts.yaml"]] {
        let output = process::command(&promtool).args(arguments).current_dir(folder.path()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {text}");
    }
}

#[test]
fn promtool_accepts_the_queries_of_the_dashboard() {
    let Some(promtool) = program("promtool") else { return };
    let Some(objects) = overlay("monitoring") else { return };
    let folder = harness::directory();
    let file = folder.path().join("rules.json");
    let rules = queries(&objects).into_iter().enumerate().map(|(number, query)| {
        // Grafana replaces these variables.
        let query = query.replace("$namespace", "kafka").replace("$__rate_interval", "1m");
        serde_json::json!({"record": format!("query:{number}"), "expr": query})
    });
    let group = serde_json::json!({"name": "dashboard", "rules": rules.collect::<Vec<_>>()});
    std::fs::write(&file, serde_json::json!({"groups": [group]}).to_string()).unwrap();
    let output = process::command(promtool).args(["check", "rules"]).arg(&file).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

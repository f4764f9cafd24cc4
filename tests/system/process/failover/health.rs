//! What `ketcd cluster health` says about brokers that are silent, or that run without a registration.

use harness::etcd::Release;
use harness::{Broker, directory, eventually, process, program};
use serde_json::{Value, json};

use super::brokers::Brokers;
use super::gateway::Gateway;

fn health(broker: &Broker) -> Value {
    serde_json::from_str(&broker.run(&["cluster", "health", "-o", "json"]).stdout).unwrap_or_default()
}

fn health_in_web_ui(broker: &Broker) -> Value {
    serde_json::from_str(&broker.admin("/api/cluster").1).unwrap_or_default()
}

/// Waits until a report is as wanted, and returns it.
async fn until(what: &str, ask: impl Fn() -> Value, is_wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(what, async || {
        let report = ask();
        if is_wanted(&report) { Ok(report) } else { Err(report) }
    })
    .await
}

/// One field of each element of a list.
fn each(list: &Value, field: &str) -> Value {
    list.as_array().into_iter().flatten().map(|element| element[field].clone()).collect()
}

fn says(report: &Value, text: &str) -> bool {
    report["problems"].to_string().contains(text)
}

fn etcdctl(brokers: &Brokers, arguments: &str) {
    let mut command = process::command(Release::Current.etcdctl().unwrap());
    command.args(["--endpoints", &brokers.etcd.endpoint(), "--command-timeout=60s"]);
    let output = command.args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_broker_shows_that_one_runs_without_etcd() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let gateway = Gateway::with_short_lease(&mut brokers, 1).await;
    brokers.create_topic(2, "t", &[&[1, 2, 3]], &[]).await;

    gateway.process.freeze();
    // The image of broker 1 lacks this topic.
    brokers.node(2).run(&["topic", "create", "later"]).ok();
    let is_right = |report: &Value| {
        each(&report["brokers"], "state") == json!(["fenced", "ok", "ok"])
            && report["topics"] == 2
            && says(report, "broker 1 runs at")
            && says(report, "broker 1: etcd is unreachable")
            && !says(report, "offline")
    };
    for id in 1..=3 {
        until("the command shows broker 1", || health(brokers.node(id)), is_right).await;
        until("the web UI shows broker 1", || health_in_web_ui(brokers.node(id)), is_right).await;
    }

    gateway.process.thaw();
    until("the cluster is healthy", || health(brokers.node(1)), |report| report["healthy"] == true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_etcd_is_named_after_the_leases_have_ended_and_its_repair_brings_the_cluster_back() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let gateway = Gateway::with_short_lease(&mut brokers, 1).await;
    brokers.create_topic(2, "t", &[&[1, 2, 3]], &[]).await;

    // The lease of broker 1 ends in an outage.
    gateway.process.freeze();
    until("an outage", || health(brokers.node(1)), |report| says(report, "broker 1: etcd is unreachable"))
        .await;
    brokers.etcd.member(0).arguments.push("--quota-backend-bytes=4000000".to_owned());
    brokers.etcd.restart().await;
    let mut etcd = brokers.etcd.client().await;
    while etcd.put("filler", vec![0; 200_000], None).await.is_ok() {}
    for id in 1..=3 {
        brokers.end_session(id).await;
    }
    gateway.process.thaw();

    let is_right = |report: &Value| {
        each(&report["brokers"], "state") == json!(["fenced", "fenced", "fenced"])
            && each(&report["broker_problems"], "kind") == json!(["fenced", "etcd_full"].repeat(3))
    };
    until("the web UI names etcd", || health_in_web_ui(brokers.node(2)), is_right).await;
    let report = until("the command names etcd", || health(brokers.node(1)), is_right).await;
    assert!(!says(&report, "offline") && !says(&report, "by itself"), "{report}");

    let advice = report["broker_problems"][1]["text"].as_str().unwrap();
    for arguments in advice.split('`').filter_map(|part| part.strip_prefix("etcdctl ")) {
        etcdctl(&brokers, arguments);
    }
    until("the cluster is healthy", || health(brokers.node(1)), |report| report["healthy"] == true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_is_offline_although_one_of_another_cluster_has_its_id_and_address() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let port = brokers.node(3).port();
    assert!(brokers.stop(3).success());
    let data = directory();
    let etcd = harness::Etcd::start(Release::Current).await.unwrap();
    let _other =
        Broker::on_etcd_at("127.0.0.1", port, data.path(), &etcd.endpoint(), &["node.id=3"]).started();

    until("broker 3 is offline", || health(brokers.node(1)), |report| says(report, "broker 3 is offline"))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_does_not_wait_for_a_silent_broker_at_the_start_of_the_bootstrap_list() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let list = brokers.bootstraps().join(",");
    brokers.freeze(1);
    program::run(&["topic", "create", "t", "--timeout", "1h", "-b", &list]).ok();

    eventually("health names only broker 1", async || {
        let health = program::run(&["cluster", "health", "--timeout", "10s", "-b", &list]).stdout;
        health.contains("broker 1 cannot be reached") && health.matches("cannot be reached").count() == 1
    })
    .await;
}

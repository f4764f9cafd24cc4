//! The log, the metrics and the duration of a request do not grow with the number of topics.

use std::ops::Range;

use harness::client::{Producer, new_topic};
use harness::etcd::Release;
use harness::{Broker, Etcd, Weight, directory, eventually};
use ketcd::broker::requests::elements::CONCURRENT_MAX;
use ketcd::client::messages::CreateTopicsRequest;
use ketcd::protocol::error::ErrorCode;

use crate::process::or_skip;

fn tenants(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("tenant_{number}")).collect()
}

/// Runs `ketcd topic create` or `delete` for these topics, which is one request.
fn change(node: &Broker, command: &[&str], topics: &[String]) {
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    node.run(&[&["topic"], command, &["--timeout", "5m"], &topics].concat()).ok();
}

#[tokio::test]
async fn many_topics_get_few_log_lines_and_metrics_only_if_used() {
    let _permit = Weight::Heavy.take();
    // Unoptimised, the embedded etcd would answer the changes of one request later than a broker waits for
    // them.
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let node =
        Broker::on_etcd(data.path(), &etcd.endpoint(), &["node.id=1", Broker::LONG_ETCD_REQUESTS]).started();
    let lines_before = node.line_count();
    for names in tenants(0..6_000).chunks(1_000) {
        change(&node, &["create", "--partitions", "1"], names);
    }
    Producer::new(&node.bootstrap(), "tenant_7", 0, 100).await.send(1).await;
    let creations = || node.lines_with(lines_before, "created 1000 topics");
    eventually("the creations are logged", async || creations() >= 6).await;
    assert!(node.line_count() - lines_before < 30, "{}", node.output());
    assert_eq!(creations(), 6, "{}", node.output());

    let (_, metrics) = node.admin("/metrics");
    assert!(metrics.contains("\nketcd_topic_series_cut 1"), "{metrics}");
    assert!(metrics.contains(r#"ketcd_topic_produced_records_total{topic="tenant_7"} 1"#), "{metrics}");
    assert!(!metrics.contains("tenant_8"), "{metrics}");

    let lines_before = node.line_count();
    change(&node, &["delete", "--yes"], &tenants(0..1_000));
    node.wait_for_line(lines_before, "deleted 1000 topics");
    assert_eq!(node.lines_with(lines_before, "the cluster was changed"), 1, "{}", node.output());
}

#[tokio::test]
async fn topics_of_one_request_share_its_timeout_while_etcd_does_not_respond() {
    let Some(etcd) = or_skip(Etcd::start(Release::Current).await) else { return };
    let data = directory();
    let node = Broker::on_etcd(data.path(), &etcd.endpoint(), &["node.id=1"]).started();
    let mut peer = node.peer().await;
    let topics = tenants(0..2_000).iter().map(|name| new_topic(name, 1, 1, &[])).collect();
    etcd.freeze();

    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(1_000);
    let results = peer.call(&request).await.unwrap().topics;

    assert!(results.iter().all(|topic| topic.error_code == ErrorCode::RequestTimedOut.code()));
    let messages = results.iter().filter_map(|topic| topic.error_message.as_deref());
    let not_started =
        messages.filter(|message| message.contains("before the broker reached this part")).count();
    assert!(not_started >= 2_000 - CONCURRENT_MAX, "{not_started}");
}

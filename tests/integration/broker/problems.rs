//! Problems of a broker, which Kafka clients can read as an entry of its configuration.

use harness::client::{connect, now_ms, produce_values, text};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::client::messages::DescribeConfigsRequest;
use ketcd::client::messages::describe_configs_request::DescribeConfigsResource;
use ketcd::client::reports::PROBLEMS;
use ketcd::config::CleanerConfig;
use ketcd::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use ketcd::types::LeaderEpoch;

use crate::broker::configs::BROKER;
use crate::broker::fixture::{OwnBroker, topic, topic_with};

/// The problem kinds that the broker lists, with their counts.
async fn problems(peer: &mut BrokerConn) -> Vec<(String, u64)> {
    let resource =
        DescribeConfigsResource::default().with_resource_type(BROKER).with_resource_name(text("0"));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = peer.call(&request).await.unwrap();
    let entry =
        response.results[0].configs.iter().find(|entry| entry.name.as_str() == PROBLEMS.name).unwrap();
    assert!(entry.read_only);
    let problems: Vec<serde_json::Value> = serde_json::from_str(entry.value.as_ref().unwrap()).unwrap();
    let of =
        |one: &serde_json::Value| (one["kind"].as_str().unwrap().to_owned(), one["count"].as_u64().unwrap());
    problems.iter().map(of).collect()
}

/// Waits until the broker lists exactly these problem kinds with these counts.
pub async fn until(peer: &mut BrokerConn, expected: &[(&str, u64)]) {
    let expected: Vec<_> = expected.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect();
    eventually(&format!("the problems are {expected:?}"), async || {
        let listed = problems(peer).await;
        if listed == expected { Ok(()) } else { Err(format!("{listed:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_and_failed_directories_are_listed_until_resolved() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["dev.ephemeral=true"]).await;
    let mut peer = connect(&broker.address).await;
    until(&mut peer, &[]).await;
    let faults = broker.node().broker().cx.log_dirs.faults(0).unwrap();
    faults.set_space_left(Some(0));
    until(&mut peer, &[("log_directory_full", 1)]).await;
    faults.set_space_left(None);
    until(&mut peer, &[]).await;
    faults.set_fail_writes(true);
    until(&mut peer, &[("log_directory_failed", 1)]).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_topics_are_listed_while_they_are_not_compacted() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["dev.ephemeral=true", "log.cleaner.threads=0"]).await;
    let mut peer = connect(&broker.address).await;
    topic(&mut peer, "deleted").await;
    until(&mut peer, &[]).await;
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    let compacted = topic_with(&mut peer, "compacted", 1, &configs).await;
    until(&mut peer, &[("not_compacted", 1)]).await;
    let cleaner = CleanerConfig { backoff_ms: 1, ..CleanerConfig::default() };
    broker.node().broker().cx.log_dirs.configure_cleaner(cleaner);
    until(&mut peer, &[]).await;
    let value = vec![b'x'; 1_000_000];
    let mut builder = BatchBuilder::new().base_offset(0).leader_epoch(0);
    builder
        .push(NewRecord { timestamp: now_ms(), key: Some(b"a"), value: Some(&value), headers: &[] })
        .unwrap();
    // The batch claims to be compressed with gzip, so the cleaner cannot read it. A leader would refuse it.
    let batch = builder.build();
    let mut header = BatchHeader { attributes: 1, ..BatchHeader::parse(&batch).unwrap() };
    let unreadable = header.write(&batch[BATCH_HEADER_BYTES..]);
    let replica = broker.node().broker().cx.replica(&compacted.name, 0).unwrap();
    replica.log().append_as_follower(unreadable.into(), LeaderEpoch(0)).await.unwrap();
    // The next segment begins.
    produce_values(&mut peer, &compacted.name, 0, &[&"x".repeat(100_000)]).await;
    until(&mut peer, &[("not_compacted", 1)]).await;
    broker.stop().await;
}

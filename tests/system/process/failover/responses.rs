//! Responses of live brokers while one broker is dead, and sums of metrics over all brokers.

use std::time::{Duration, Instant};

use harness::client::{self, Producer};
use harness::eventually;
use harness::program::ketcd;
use ketcd::broker::election::suspected::HOLD_MAX;
use ketcd::client::BrokerConn;
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{MetadataRequest, MetadataResponse};

use super::brokers::{Brokers, all_led_without};

/// For so long a broker treats another one as just dead (`broker/election/failure_detector.rs`).
const LISTED_MAX: Duration = Duration::from_secs(5);

async fn metadata(peer: &mut BrokerConn, topic: &str) -> MetadataResponse {
    let name = client::named(topic);
    let topic = MetadataRequestTopic::default().with_name(Some(name));
    peer.call(&MetadataRequest::default().with_topics(Some(vec![topic]))).await.unwrap()
}

fn leaders(metadata: &MetadataResponse) -> Vec<i32> {
    metadata.topics[0].partitions.iter().map(|partition| partition.leader_id.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_response_waits_for_election_and_lists_dead_broker() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    // Only broker 3 can take over, and it is frozen, so the election lasts as long as this test needs.
    brokers.create_topic(2, "t", &[&[1, 3]], &[]).await;
    let mut peer = client::connect(&brokers.bootstrap(2)).await;
    assert_eq!(leaders(&metadata(&mut peer, "t").await), [1]);
    brokers.freeze(3);
    let killed = Instant::now();
    let may_be_forgotten = || killed.elapsed() >= LISTED_MAX;
    brokers.kill(1);
    eventually("its session has ended", async || !brokers.live().await.contains(&1)).await;
    eventually("broker 2 shows no leader", async || leaders(&metadata(&mut peer, "t").await) == [-1]).await;
    let asked = Instant::now();
    let response = metadata(&mut peer, "t").await;
    let was_held = asked.elapsed() >= HOLD_MAX - Duration::from_millis(5);
    assert!(was_held || may_be_forgotten(), "{:?}: {response:?}", asked.elapsed());
    assert_eq!(leaders(&response), [-1]);

    brokers.thaw(3);
    brokers.records_until("broker 3 leads", all_led_without(1)).await;
    let shows_it = async || Some(metadata(&mut peer, "t").await).filter(|response| leaders(response) == [3]);
    let response = eventually("broker 2 shows the new leader", shows_it).await;
    let listed: Vec<i32> = response.brokers.iter().map(|broker| broker.node_id.0).collect();
    assert!(listed.contains(&1) || may_be_forgotten(), "librdkafka still needs its address: {listed:?}");
    assert_ne!(response.controller_id.0, 1);
}

/// The sum of a metric over all brokers.
fn total(brokers: &Brokers, metric: &str) -> f64 {
    let of = |id| {
        let (_, text) = brokers.node(id).admin("/metrics");
        let samples = text.lines().filter(|line| line.starts_with(&format!("{metric}{{")));
        samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum::<f64>()
    };
    (1..=3).map(of).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_lag_is_complete_for_partitions_with_different_leaders() {
    let Some(brokers) = Brokers::start(&["offsets.topic.num.partitions=1"]).await else { return };
    brokers.create_topic(1, "t", &[&[1], &[2], &[3]], &[]).await;
    for (partition, records) in [(0, 1), (1, 20), (2, 300)] {
        let mut producer = Producer::new(&brokers.bootstrap(partition + 1), "t", partition, 10).await;
        producer.send(records).await;
    }
    let bootstrap = brokers.bootstrap(1);
    let (code, text) =
        ketcd(&["group", "seek", "g", "--topic", "t", "--to-earliest", "--yes", "-b", &bootstrap]);
    assert_eq!(code, 0, "{text}");
    eventually("all partitions are counted", async || total(&brokers, "ketcd_group_lag") >= 321.0).await;
    assert!((total(&brokers, "ketcd_group_lag") - 321.0).abs() < 0.1, "each once");
    assert!((total(&brokers, "ketcd_group_end_offset") - 321.0).abs() < 0.1);
    assert!(total(&brokers, "ketcd_group_start_offset").abs() < 0.1);
    brokers.assert_no_errors_logged();
}

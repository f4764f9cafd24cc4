//! etcd is down for all brokers, for longer than their leases (rule L12).

use harness::client::{batch, produce_request};
use harness::eventually;
use ketcd::protocol::error::ErrorCode;

use super::brokers::Brokers;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_with_acks_0_and_1_go_on_while_all_replicas_run() {
    let Some(mut brokers) = Brokers::start(&["etcd.session.ttl=9s"]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2, 3]], &[]).await;
    let mut peer = brokers.node(1).peer().await;
    let request = produce_request("t", 0, 1, Some(batch(&["one"]))).with_timeout_ms(1_000);
    let mut write =
        async || peer.call_at(&request, 12).await.unwrap().responses[0].partition_responses[0].error_code;

    brokers.etcd.kill();
    let leader = brokers.node(1);
    eventually("the lease ends", async || {
        leader.admin("/readyz?verbose").1.contains("longer than this broker's lease")
    })
    .await;
    eventually("acks=1 succeeds", async || write().await == 0).await;
    eventually("acks=0 arrives", async || {
        leader.run_with(&["topic", "produce", "t", "--acks", "0"], "zero\n");
        leader.run(&["topic", "consume", "t", "--from", "start", "-e"]).stdout.contains("zero")
    })
    .await;

    brokers.kill(3);
    assert_ne!(write().await, 0);
    eventually("acks=1 is refused", async || write().await == ErrorCode::NotLeaderOrFollower.code()).await;
    let health = brokers.node(1).run(&["cluster", "health", "-o", "json"]).stdout;
    let health: serde_json::Value = serde_json::from_str(&health).unwrap();
    assert!(health["problems"][0].to_string().contains("etcd is unreachable"), "{health}");
}

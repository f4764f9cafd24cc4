//! A leader loses only etcd, and is replaced (rules L12, L16).

use harness::client::{self, batch, code, produce_request};
use harness::{eventually, in_time};
use ketcd::client::BrokerConn;
use ketcd::protocol::error::ErrorCode;

use super::brokers::Brokers;
use super::gateway::Gateway;

/// Broker 1 led `t-0`, and does not learn from etcd that broker 2 has replaced it.
async fn with_deposed_leader() -> Option<(Brokers, Gateway)> {
    let mut brokers = Brokers::start(&[]).await?;
    let gateway = Gateway::with_short_lease(&mut brokers, 1).await;
    brokers.create_topic(2, "t", &[&[1, 2]], &[]).await;

    gateway.process.freeze();
    client::until(&[brokers.bootstrap(2)], "t", "broker 2 leads", |view| view.led_by(2) == [0]).await;
    Some((brokers, gateway))
}

async fn until_readiness(brokers: &Brokers, status: u16) {
    eventually("the readiness of broker 1 changes", async || brokers.node(1).admin("/readyz").0 == status)
        .await;
}

async fn until_fetch_is_refused(peer: &mut BrokerConn) {
    eventually("the consumer is sent away", async || {
        code(client::fetch(peer, "t", 0, 0).await.error_code) == ErrorCode::NotLeaderOrFollower
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_names_its_successor_and_is_not_ready() {
    let Some((brokers, gateway)) = with_deposed_leader().await else { return };
    client::until(&[brokers.bootstrap(1)], "t", "it names broker 2", |view| view.led_by(2) == [0]).await;
    until_readiness(&brokers, 503).await;

    let mut peer = client::connect(&brokers.bootstrap(1)).await;
    until_fetch_is_refused(&mut peer).await;

    // Only other brokers know the topics that are created from now on.
    client::ask_on(&mut peer, "later").await.unwrap();
    in_time(peer.closed()).await;

    gateway.process.thaw();
    until_readiness(&brokers, 200).await;
    brokers.until_in_sync("t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_reaches_nobody_names_no_leader_and_closes_the_connection() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let gateway = Gateway::with_short_lease(&mut brokers, 1).await;
    brokers.create_topic(2, "t", &[&[1, 2]], &[]).await;

    gateway.process.freeze();
    brokers.kill(2);
    brokers.kill(3);
    until_readiness(&brokers, 503).await;

    let mut peer = client::connect(&brokers.bootstrap(1)).await;
    until_fetch_is_refused(&mut peer).await;
    assert!(!client::ask_on(&mut peer, "t").await.unwrap().is_led());
    in_time(peer.closed()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_acknowledges_nothing_when_it_reaches_etcd_again() {
    let Some((brokers, gateway)) = with_deposed_leader().await else { return };
    let mut peer = client::connect(&brokers.bootstrap(1)).await;
    let request = produce_request("t", 0, 1, Some(batch(&["a"])));
    let write = async {
        loop {
            let response = peer.call_at(&request, 12).await.unwrap();
            let refused = &response.responses[0].partition_responses[0];
            assert_eq!(code(refused.error_code), ErrorCode::NotLeaderOrFollower);
            if refused.current_leader.leader_id.0 == 2 {
                return;
            }
        }
    };

    gateway.process.thaw();
    in_time(write).await;
}

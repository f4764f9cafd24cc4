//! Writes to a replicated partition after the leader's lease has ended without etcd.

use harness::client::{batch, produce_request};
use harness::eventually;
use ketcd::protocol::error::ErrorCode;

use crate::broker::fixture::is_served;
use crate::broker::replicas::{ThreeBrokers, create, in_sync};

/// The results of a write with acks=1 and of one with acks=all, on brokers with this value of
/// `etcd.outage.acks1`.
async fn writes_after_the_lease(acks1: &str) -> Vec<i16> {
    let mut trio =
        ThreeBrokers::start_with(&["etcd.session.ttl=9s", &format!("etcd.outage.acks1={acks1}")]).await;
    let mut peer = trio.peer(1).await;
    let (topic, _) = create(&mut peer, &[&[1, 2]]).await;
    in_sync(&mut peer, &topic, 2).await;
    is_served(&mut peer, &topic, 0).await;
    // The store ends with this broker.
    trio.brokers[0].take().unwrap().stop().await;
    let leader = trio.brokers[1].as_ref().unwrap().node().broker();
    eventually("the leader's lease ends", async || leader.cx.metadata.is_fenced()).await;
    let mut codes = Vec::new();
    for acks in [1, -1] {
        let request = produce_request(&topic, 0, acks, Some(batch(&["v"])));
        codes.push(peer.call_at(&request, 12).await.unwrap().responses[0].partition_responses[0].error_code);
    }
    trio.stop().await;
    codes
}

#[tokio::test]
async fn leader_without_a_lease_accepts_only_acks_all_if_configured_to_reject() {
    assert_eq!(writes_after_the_lease("reject").await, [ErrorCode::NotLeaderOrFollower.code(), 0]);
}

#[tokio::test]
async fn leader_without_a_lease_accepts_acks_1_if_configured_to_serve() {
    assert_eq!(writes_after_the_lease("serve").await, [0, 0]);
}

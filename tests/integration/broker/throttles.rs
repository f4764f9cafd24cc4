//! Replication throttles of leaders (KIP-73).

use harness::client::produce_values;

use crate::broker::configs::{BROKER, DELETE, SET, TOPIC, alter};
use crate::broker::replicas::{ThreeBrokers, create, in_sync, partition, reassign};

const RATE: &str = "leader.replication.throttled.rate";

#[tokio::test]
async fn throttled_leader_sends_records_only_to_followers_in_sync() {
    let trio = ThreeBrokers::start().await;
    let mut peer = trio.peer(0).await;
    let mut topics = Vec::new();
    for _ in 0..2 {
        let (name, code) = create(&mut peer, &[&[0, 1]]).await;
        assert_eq!(code, 0);
        in_sync(&mut peer, &name, 2).await;
        topics.push(name);
    }
    let [throttled, other] = &topics[..] else { unreachable!() };
    assert_eq!(alter(&mut peer, BROKER, "0", RATE, SET, Some("0")).await, 0);
    let replicas = "leader.replication.throttled.replicas";
    assert_eq!(alter(&mut peer, TOPIC, throttled, replicas, SET, Some("0:0,0:1")).await, 0);
    for topic in &topics {
        produce_values(&mut peer, topic, 0, &["a", "b"]).await;
        assert_eq!(reassign(&mut peer, topic, Some(&[0, 1, 2])).await, 0);
    }
    in_sync(&mut peer, other, 3).await;
    assert_eq!(partition(&mut peer, throttled).await.isr_nodes.len(), 2, "the new replica gets no records");
    assert_eq!(alter(&mut peer, BROKER, "0", RATE, DELETE, None).await, 0);
    in_sync(&mut peer, throttled, 3).await;
    trio.stop().await;
}

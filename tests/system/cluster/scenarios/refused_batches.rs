//! An idempotent producer has several batches in flight when a partition becomes writable again.

use harness::client::{self, Producer};
use harness::cluster::Options;
use harness::load::TOPIC;
use harness::{Cluster, eventually, scenario};
use ketcd::protocol::error::ErrorCode;

use super::cluster;

/// Returns a producer whose last batch was refused for lack of replicas, which are in sync again now.
async fn producer_with_refused_batch(cluster: &mut Cluster) -> Producer {
    cluster.create_topic(TOPIC, 1, 3, &[("min.insync.replicas", "3")]).await;
    cluster.until_in_sync(TOPIC).await;
    let leader = cluster.view(TOPIC).await.partitions[&0].leader;
    let address = client::elected(&cluster.answering(), TOPIC, 0).await;
    let mut producer = Producer::new(&address, TOPIC, 0, 10).await;
    let mut probe = Producer::new(&address, TOPIC, 0, 10).await;
    producer.send(1).await;

    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.stop(follower);
    eventually("the leader refuses records", async || {
        probe.send_once(1).await == ErrorCode::NotEnoughReplicas
    })
    .await;
    assert_eq!(producer.send_once(1).await, ErrorCode::NotEnoughReplicas);

    cluster.restart(follower).await;
    eventually("the leader takes records", async || probe.send_once(1).await == ErrorCode::None).await;
    producer
}

/// After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka would duplicate the unacknowledged batches of its other
/// partitions.
#[test]
fn batches_in_flight_behind_a_retriable_error_get_a_retriable_error() {
    scenario::run(async {
        let Some(mut cluster) = cluster(Options::default()).await else { return };
        let mut producer = producer_with_refused_batch(&mut cluster).await;
        let refused = producer.next_number;

        for _ in 0..4 {
            producer.next_number += 1;
            assert_eq!(producer.send_once(1).await, ErrorCode::NotLeaderOrFollower);
        }

        // No client has more in flight, so this one has given up the refused batch.
        assert_eq!(producer.send_once(1).await, ErrorCode::OutOfOrderSequenceNumber);

        producer.next_number = refused;
        for _ in 0..5 {
            assert_eq!(producer.send_once(1).await, ErrorCode::None);
        }
    });
}

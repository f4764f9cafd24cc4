//! An open transaction, in a data directory that the previous release uses in between.

use harness::Broker;
use harness::client::{begin_transaction, connect, create_topic, fetch_partition, fetch_request};

use super::{CURRENT, earlier, restart, upgraded_broker};

const TOPIC: &str = "open";

/// High watermark and last stable offset, from a fetch with `read_committed`.
async fn ends(broker: &Broker) -> (i64, i64) {
    let request = fetch_request(TOPIC, vec![fetch_partition(0, 0)]).with_isolation_level(1);
    let response = connect(&broker.bootstrap()).await.call_at(&request, 12).await.unwrap();
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    (partition.high_watermark, partition.last_stable_offset)
}

#[tokio::test]
async fn open_transaction_is_not_read_after_the_previous_release_ran() {
    let mut broker = upgraded_broker();
    create_topic(&broker.bootstrap(), TOPIC, 1, &[]).await;
    begin_transaction(&mut broker.peer().await, TOPIC, "open", 900_000).await;
    assert_eq!(ends(&broker).await, (1, 0));
    restart(&mut broker, &earlier());
    restart(&mut broker, CURRENT);
    assert_eq!(ends(&broker).await, (1, 0));
    assert!(broker.stop().success());
}

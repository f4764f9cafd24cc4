//! Clients, groups and topics that come and go.

use std::time::{Duration, Instant};

use harness::client::{self, Producer, begin_transaction, fetch_partition, fetch_request, named, new_topic};
use harness::groups::{TOPIC, classic, commit, find_coordinator};
use harness::{Broker, pause};
use ketcd::client::messages::DeleteTopicsRequest;
use ketcd::types::Clock;

use super::MIB;
use super::run::at_two_sizes;

/// What is kept for days by default expires soon, so that only a leak makes the heap grow.
const SETTINGS: [&str; 14] = [
    "delete.undo.ms=0",
    "log.segment.delete.delay.ms=0",
    "group.initial.rebalance.delay.ms=0",
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=1000",
    "offsets.topic.num.partitions=1",
    "producer.id.expiration.ms=1000",
    "producer.id.expiration.check.interval.ms=1000",
    "transactional.id.expiration.ms=1000",
    "transaction.remove.expired.transaction.cleanup.interval.ms=1000",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "auto.create.topics.enable=false",
];

/// Each name is used once. The clients vanish without ending their session, their transaction or their
/// membership.
async fn come_and_go(broker: &Broker, name: &str) {
    let address = broker.bootstrap();
    client::create_on(std::slice::from_ref(&address), new_topic(name, 3, 1, &[])).await;
    for topic in [name, TOPIC] {
        Producer::new(&address, topic, 0, 100).await.send(1).await;
    }

    let mut peer = broker.peer().await;
    peer.set_client_id(name);
    let fetch = fetch_request(name, vec![fetch_partition(0, 0)]).with_session_epoch(0);
    peer.call_at(&fetch, 12).await.unwrap();
    begin_transaction(&mut peer, name, name, 60_000).await;
    commit(&mut peer, name, 0..1, 1).await;
    classic::start_and_leave(broker, &Clock::system(), name, 2).await;

    let delete =
        DeleteTopicsRequest::default().with_topic_names(vec![named(name)]).with_timeout_ms(peer.timeout_ms());
    assert_eq!(peer.call_at(&delete, 5).await.unwrap().responses[0].error_code, 0);
}

/// `KETCD_CHURN_MINUTES` is the least time of the larger run.
#[test]
fn heap_stops_growing_while_clients_and_topics_come_and_go() {
    const PARTS: u32 = 6;
    let minutes = std::env::var("KETCD_CHURN_MINUTES").map_or(0, |minutes| minutes.parse().unwrap());

    at_two_sizes(1, "rounds or more in each of 6 parts", async |run| {
        let broker = run.broker(1, &SETTINGS);
        client::create_topic(&broker.bootstrap(), TOPIC, 1, &[]).await;
        find_coordinator(&mut broker.peer().await).await;
        let part_time = Duration::from_mins(if run.is_larger { minutes } else { 0 }) / PARTS;

        let mut rounds = 0;
        let mut heaps = Vec::new();
        for _ in 0..PARTS {
            let last = rounds + run.size;
            let begun = Instant::now();
            while rounds < last || begun.elapsed() < part_time {
                // A steady pace keeps the number of things that wait for their expiry constant.
                let name = format!("passing-{rounds}");
                tokio::join!(come_and_go(&broker, &name), pause(Duration::from_millis(250)));
                rounds += 1;
            }

            let heap = broker.memory_bytes("RssAnon");
            println!("    heap after {rounds} rounds: {} KiB", heap >> 10);
            heaps.push(heap);
        }

        let (first, second) = heaps.split_at(heaps.len() / 2);
        let growth = second.iter().max().unwrap().saturating_sub(*first.iter().max().unwrap());
        run.count_bytes("growth of the heap in the second half", growth, 2 * MIB);
    });
}

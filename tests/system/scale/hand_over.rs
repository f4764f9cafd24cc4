//! The planned hand-over of a leadership.

use std::time::Instant;

use harness::client::{self, UniformTopic, assigned_topic, batch, produce_request};
use ketcd::protocol::error::ErrorCode;

use super::node::{LARGE_RECORD, Node};
use super::run::{at_two_sizes, extrapolate, print_time};
use super::{KIB, MIB, reference};

const TOPIC: &str = "handed";
const TRUNCATION_BYTES: usize = 40 * MIB;
const SETTINGS: [&str; 3] = [
    "auto.leader.rebalance.enable=false",
    "replica.lag.time.max.ms=600000",
    // The last fetch of a frozen follower thus takes only one of the uncommitted batches along.
    "replica.fetch.max.bytes=1024",
];

#[test]
fn truncation_after_a_hand_over_reads_only_the_end_of_the_log() {
    at_two_sizes(10, "MiB in the log", async |run| {
        // The first broker becomes the controller, so the cluster has one while the second is frozen.
        let interim = Node::start(run, &SETTINGS);
        client::until(&[interim.broker.bootstrap()], TOPIC, "a controller", |view| view.controller == 1)
            .await;
        let preferred = Node::start(run, &[&SETTINGS[..], &["node.id=2"]].concat());

        // Broker 1 gets the records as a follower. A leader would map them, and they could not be evicted.
        let mut topic = create_led_by_second(&interim, &preferred).await;
        topic.append_bytes(run.size * MIB).await;
        interim.broker.run(&["cluster", "drain", "2", "--wait"]).ok();
        interim.broker.run(&["cluster", "drain", "2", "--undo"]).ok();
        // Once it is frozen, broker 2 can no longer announce that it takes leaderships.
        preferred.broker.wait_for_line(0, "no longer draining");
        topic.leader = interim.broker.bootstrap();
        topic.until_served().await;
        topic.append(1).await;
        interim.evict();

        let lines = interim.broker.line_count();
        preferred.broker.freeze();
        write_uncommitted(&interim).await;
        hand_over_to_second(&interim).await;

        let begun = Instant::now();
        preferred.broker.thaw();
        interim.broker.wait_for_line(lines, "log truncated");
        print_time("until the former leader has truncated", begun.elapsed());

        let read = interim.cached_records(&topic);
        run.count_bytes("records that it has read", read, TRUNCATION_BYTES);
        let each = extrapolate(read, TRUNCATION_BYTES, run.size * MIB, reference::ACTIVE_SEGMENT_BYTES);
        run.print_reference(&format!("{} for a partition", reference::time_to_read(each)));
    });
}

async fn create_led_by_second(first: &Node, second: &Node) -> UniformTopic {
    let both = [first.broker.bootstrap(), second.broker.bootstrap()];
    client::until_all(&both, TOPIC, "each broker shows the other", |view| view.brokers.len() == 2).await;
    client::create_on(&both, assigned_topic(TOPIC, &[&[2, 1]])).await;
    UniformTopic::open(&second.broker.bootstrap(), TOPIC, 1, LARGE_RECORD).await
}

/// Writes what a leader under load has at any moment: batches that its follower lacks.
async fn write_uncommitted(leader: &Node) {
    let request = produce_request(TOPIC, 0, 1, Some(batch(&[&"x".repeat(KIB)])));
    let mut peer = leader.broker.peer().await;
    for _ in 0..8 {
        let response = peer.call_at(&request, UniformTopic::VERSION).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

/// Drains broker 1. An election would not choose broker 2, which cannot report its damage while it is frozen.
async fn hand_over_to_second(first: &Node) {
    let address = first.broker.bootstrap();
    let drained = client::alter_config(&address, (client::BROKER, "1"), "ketcd.draining", Some("true")).await;
    assert_eq!(drained.unwrap().0, ErrorCode::None);

    client::until(&[address], TOPIC, "broker 2 leads", |view| view.led_by(2) == [0]).await;
    // The former leader must have taken its new role before the next fetch arrives.
    first.broker.wait_until_asleep();
}

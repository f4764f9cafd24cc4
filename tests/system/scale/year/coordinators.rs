//! The hand-over of a coordinator whose topic has a long history.

use harness::client::create_topic;
use harness::groups::{TOPIC, commit, find_coordinator};
use harness::{Broker, client, eventually};

use crate::scale::MIB;
use crate::scale::run::{at_two_sizes, joined};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

#[test]
fn next_group_coordinator_replays_the_live_offsets_and_not_each_commit() {
    const OFFSETS: i32 = 200;
    /// Each offset repeats the group's name, so a long name needs fewer commits for the same bytes.
    const OFFSET_BYTES: usize = 1000;
    const BUDGET: usize = 2 * OFFSETS as usize * OFFSET_BYTES + 10 * MIB;
    const SETTINGS: [&str; 3] = [
        "offsets.topic.num.partitions=1",
        "offsets.topic.replication.factor=2",
        // The cleaner must not wait for the end of its pause.
        "log.cleaner.backoff.ms=3600000",
    ];

    at_two_sizes(25, "commits of 200 offsets", async |run| {
        let mut brokers = [1, 2].map(|id| run.broker(id, &SETTINGS));
        let addresses = joined(&brokers).await;
        create_topic(&addresses[0], TOPIC, OFFSETS, &[]).await;
        find_coordinator(&mut brokers[0].peer().await).await;
        if client::view(&addresses, OFFSETS_TOPIC).await.led_by(1).is_empty() {
            brokers.reverse();
        }
        let [mut old, new] = brokers;

        let group = "g".repeat(OFFSET_BYTES);
        let mut peer = old.peer().await;
        for offset in 0..run.size {
            commit(&mut peer, &group, 0..OFFSETS, offset as i64).await;
        }
        let is_short = |broker: &Broker| broker.metric("ketcd_log_size_bytes") as usize <= BUDGET;
        eventually("both replicas are compacted", async || is_short(&old) && is_short(&new)).await;

        assert!(old.stop().success());
        commit(&mut new.peer().await, &group, 0..1, 0).await;
        let replayed = new.metric("ketcd_coordinator_loaded_records_total") as usize;
        assert!(replayed >= OFFSETS as usize);
        run.count_bytes("replayed by the next coordinator", replayed * OFFSET_BYTES, BUDGET);
    });
}

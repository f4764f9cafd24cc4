//! Two share groups with real clients that work off the topic of a load, and have a dead-letter topic.

use std::collections::BTreeSet;

use harness::client::share_member::{configure, from_earliest};
use harness::load::{Load, TOPIC};
use harness::program::{ketcd, run};
use harness::share_workers::{PartitionOffset, Worker};
use harness::{Cluster, eventually, skip};

/// A setting for the brokers.
pub const SETTING: &str = "share.coordinator.state.topic.num.partitions=5";
/// Each library has its own group: the order of its own lines then shows a record that came again.
const GROUPS: [&str; 2] = ["java", "librdkafka"];
const DEAD_LETTERS: &str = "dlq.load";

/// What a test has done to the leaders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaderFaults {
    Killed,
    /// The response of such a leader can arrive after those of its successor. But that leader confirms
    /// nothing.
    PausedOrCutOff,
}

pub struct ShareConsumers([Worker; 2]);

impl ShareConsumers {
    /// `None` if the clients are not installed.
    pub async fn start(cluster: &Cluster, poll_records: u32) -> Option<Self> {
        let configs = [("errors.deadletterqueue.group.enable", "true"), ("min.insync.replicas", "2")];
        cluster.create_topic(DEAD_LETTERS, 2, 3, &configs).await;
        let address = &cluster.bootstraps()[0];
        for group in GROUPS {
            from_earliest(address, group).await;
            assert!(
                configure(address, group, "errors.deadletterqueue.topic.name", DEAD_LETTERS).await.is_none()
            );
        }
        Worker::both(&cluster.bootstraps().join(","), GROUPS, TOPIC, poll_records)
            .inspect_err(|why| skip(why))
            .ok()
            .map(Self)
    }

    /// Waits until each worker has finished more records of each partition.
    pub async fn go_on(&self, partitions: i32) {
        for worker in &self.0 {
            let last = |index| worker.seen.lock().done.range((index, 0)..(index + 1, 0)).next_back().copied();
            let before: Vec<_> = (0..partitions).map(last).collect();
            let goes_on = async || (0..).zip(&before).all(|(index, before)| last(index) > *before);
            eventually(&format!("{} finishes records of each partition", worker.name), goes_on).await;
        }
    }

    /// Waits until all topics that the groups need are in sync.
    pub async fn until_in_sync(&self, cluster: &Cluster) {
        for topic in [TOPIC, DEAD_LETTERS, "__consumer_offsets", "__share_group_state"] {
            cluster.until_in_sync(topic).await;
        }
    }

    /// Stops the producers of the load. Checks that each group got every record, that no leader forgot an
    /// acknowledgement, and that the dead-letter topic has those that it rejected.
    pub async fn finish(self, cluster: &Cluster, load: &mut Load, faults: LeaderFaults) {
        load.senders_stop().await;
        load.clients_stop().await;
        for (group, worker) in GROUPS.iter().zip(&self.0) {
            // A long run leaves more records than one wait has time for.
            let got = || worker.seen.lock().got.len();
            while !has_no_lag(cluster, group) {
                let before = got();
                eventually(&format!("{group} goes on"), async || {
                    got() > before + 10_000 || has_no_lag(cluster, group)
                })
                .await;
            }
        }
        let ends = load.leaders.ends().await;
        for (group, seen) in GROUPS.iter().zip(self.0.map(Worker::stop)) {
            if faults == LeaderFaults::Killed {
                assert_eq!(seen.again, [], "{group} got records after their acknowledgement");
            }
            assert_eq!(seen.done_again, [], "a leader has forgotten acknowledgements of {group}");
            let all = ends.iter().flat_map(|(index, end)| (0..*end).map(|offset| (*index, offset)));
            assert!(seen.got.keys().copied().eq(all), "{group} got {} records of {ends:?}", seen.got.len());
            let letters = dead_letters(cluster, group);
            for (place @ (_, offset), counts) in &seen.got {
                let deliveries = match faults {
                    LeaderFaults::Killed => counts.last(),
                    LeaderFaults::PausedOrCutOff => counts.iter().max(),
                };
                assert!(offset % 10 != 3 || deliveries != Some(&1), "{group} released {place:?}");
                // Others have reached the limit of deliveries.
                let is_expected = offset % 10 == 7 || deliveries == Some(&5) && letters.contains(place);
                assert_eq!(letters.contains(place), is_expected, "the dead letter of {place:?} of {group}");
            }
            eprintln!(
                "{group}: {} records, {} confirmed, {} late deliveries, {} dead letters",
                seen.got.len(),
                seen.done.len(),
                seen.again.len(),
                letters.len()
            );
        }
    }
}

fn has_no_lag(cluster: &Cluster, group: &str) -> bool {
    let (_, printed) = ketcd(&["group", "lag", group, "-o", "json", "-b", &cluster.bootstraps()[0]]);
    let lags = serde_json::from_str::<serde_json::Value>(&printed);
    lags.is_ok_and(|lags| lags[0]["lag"] == 0 && lags[0]["unknown_partitions"] == 0)
}

/// The records of which a group has dead letters.
fn dead_letters(cluster: &Cluster, group: &str) -> BTreeSet<PartitionOffset> {
    let brokers = cluster.bootstraps().join(",");
    let printed =
        run(&["topic", "consume", DEAD_LETTERS, "--from", "start", "-e", "-o", "json", "-b", &brokers]).ok();
    let letters = printed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let places = letters.filter_map(|letter| {
        let header = |at: usize| letter["headers"][at]["value"].as_str().unwrap();
        (header(3) == group).then(|| (header(1).parse().unwrap(), header(2).parse().unwrap()))
    });
    places.collect()
}

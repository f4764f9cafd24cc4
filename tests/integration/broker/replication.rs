//! Two brokers in this process with one metadata store: followers copy their leaders byte for byte.

use std::collections::BTreeMap;
use std::path::Path;

use harness::client::{
    ask, batch, connect, create_on, fetch, fetch_partition, fetch_request, named, new_topic, produce,
    produce_request, try_connect, until_all, values_of,
};
use harness::{Wait, eventually, in_time};
use ketcd::client::BrokerConn;
use ketcd::client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ketcd::client::messages::fetch_request::{FetchPartition, ReplicaState};
use ketcd::client::messages::metadata_request::MetadataRequestTopic;
use ketcd::client::messages::{DeleteRecordsRequest, FetchResponse, MetadataRequest};
use ketcd::replication::{OfflineReason, Stage};
use tempfile::TempDir;

use crate::broker::fixture::{LONG_MS, OwnBroker, fresh_name};

struct TwoBrokers {
    data: [TempDir; 2],
    first: OwnBroker,
    second: Option<OwnBroker>,
}

impl TwoBrokers {
    async fn start() -> Self {
        let data = [harness::directory(), harness::directory()];
        let first = OwnBroker::start(data[0].path(), &["node.id=0"]).await;
        let mut two = Self { data, first, second: None };
        two.start_second().await;
        two
    }

    async fn start_second(&mut self) {
        let etcd = self.first.node().etcd_endpoint().unwrap();
        let etcd = format!("etcd.endpoints={etcd}");
        let keys = ["node.id=1", "replica.fetch.backoff.ms=200", etcd.as_str()];
        self.second = Some(OwnBroker::start(self.data[1].path(), &keys).await);
    }

    async fn stop_second(&mut self) {
        self.second.take().unwrap().stop().await;
    }

    async fn stop(mut self) {
        self.stop_second().await;
        self.first.stop().await;
    }

    async fn topic(&self, partitions: i32, configs: &[(&str, &str)]) -> String {
        let name = fresh_name("replicated");
        let brokers = [&self.first, self.second.as_ref().unwrap()].map(|broker| broker.address.clone());
        until_all(&brokers, &name, "the brokers know each other", |view| view.brokers.len() == 2).await;
        create_on(&brokers, new_topic(&name, partitions, 2, configs)).await;
        name
    }

    /// Leader, address and size of the ISR of each partition.
    async fn leaders(&self, topic: &str) -> BTreeMap<i32, (i32, String, usize)> {
        let view = ask(&self.first.address, topic).await.unwrap();
        let led = view.partitions.iter().filter_map(|(index, it)| {
            Some((*index, (it.leader, view.brokers.get(&it.leader)?.clone(), it.isr.len())))
        });
        led.collect()
    }

    async fn all_in_sync(&self, topic: &str, partitions: usize) {
        eventually("all replicas are in sync", async || {
            let leaders = self.leaders(topic).await;
            leaders.len() == partitions && leaders.values().all(|(.., isr)| *isr == 2)
        })
        .await;
    }

    /// Produces one value with acks=all to the current leader, and retries until it succeeds.
    async fn produce(
        &self,
        peers: &mut BTreeMap<String, BrokerConn>,
        topic: &str,
        partition: i32,
        value: &str,
    ) -> i64 {
        let wait = Wait::until("the record is acknowledged");
        loop {
            if let Some((_, address, _)) = self.leaders(topic).await.get(&partition) {
                if !peers.contains_key(address)
                    && let Ok(peer) = try_connect(address).await
                {
                    peers.insert(address.clone(), peer);
                }
                if let Some(peer) = peers.get_mut(address) {
                    match try_produce(peer, topic, partition, value).await {
                        Some(offset) => return offset,
                        None => drop(peers.remove(address)),
                    }
                }
            }
            wait.again(value).await;
        }
    }

    /// Waits until the replicas of `topic` are identical.
    async fn are_equal(&self, topic: &str, partitions: i32) {
        for partition in 0..partitions {
            eventually("the replicas are identical", async || {
                let [a, b] =
                    [&self.data[0], &self.data[1]].map(|data| log_bytes(data.path(), topic, partition));
                !a.is_empty() && a == b
            })
            .await;
        }
    }
}

async fn try_produce(peer: &mut BrokerConn, topic: &str, partition: i32, value: &str) -> Option<i64> {
    let request = produce_request(topic, partition, -1, Some(batch(&[value])));
    let mut response = peer.call_at(&request, 12).await.ok()?;
    let answer = response.responses.remove(0).partition_responses.remove(0);
    (answer.error_code == 0).then_some(answer.base_offset)
}

/// The batches in a partition's segments, without the zeros after the last one.
fn log_bytes(data: &Path, topic: &str, partition: i32) -> Vec<u8> {
    let Ok(entries) = std::fs::read_dir(data.join(format!("{topic}-{partition}"))) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    let mut bytes: Vec<u8> = paths.iter().flat_map(|path| std::fs::read(path).unwrap()).collect();
    while bytes.last() == Some(&0) {
        bytes.pop();
    }
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_records_are_identical_on_both_replicas() {
    let two = TwoBrokers::start().await;
    let topic = two.topic(4, &[("min.insync.replicas", "2")]).await;
    two.all_in_sync(&topic, 4).await;
    let mut peers = BTreeMap::new();
    for round in 0..20 {
        for partition in 0..4 {
            let offset = two.produce(&mut peers, &topic, partition, &format!("{round}")).await;
            assert_eq!(offset, round);
        }
    }
    let leaders: Vec<i32> = two.leaders(&topic).await.values().map(|(leader, ..)| *leader).collect();
    assert!(leaders.contains(&0) && leaders.contains(&1), "both lead: {leaders:?}");
    two.are_equal(&topic, 4).await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_survive_leader_changes() {
    let mut two = TwoBrokers::start().await;
    let topic = two.topic(2, &[("min.insync.replicas", "1")]).await;
    two.all_in_sync(&topic, 2).await;
    let mut peers = BTreeMap::new();
    let mut sent: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for round in 0..3 {
        for step in ["both", "alone", "again"] {
            match step {
                "alone" => two.stop_second().await,
                "again" => {
                    two.start_second().await;
                    two.all_in_sync(&topic, 2).await;
                }
                _ => {}
            }
            for partition in 0..2 {
                for number in 0..5 {
                    let value = format!("{round} {step} {number}");
                    two.produce(&mut peers, &topic, partition, &value).await;
                    sent.entry(partition).or_default().push(value);
                }
            }
        }
    }
    two.are_equal(&topic, 2).await;
    for (partition, sent) in sent {
        let (_, address, _) = two.leaders(&topic).await[&partition].clone();
        let mut peer = connect(&address).await;
        let fetched = fetch(&mut peer, &topic, partition, 0).await;
        let mut found = values_of(fetched.records.as_ref());
        // A record may be there twice if the response to its first attempt was lost.
        found.dedup();
        assert_eq!(found, sent);
    }
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_records_are_also_deleted_on_the_follower() {
    let two = TwoBrokers::start().await;
    let topic = two.topic(1, &[]).await;
    two.all_in_sync(&topic, 1).await;
    let (leader, address, _) = two.leaders(&topic).await[&0].clone();
    let mut peer = connect(&address).await;
    for value in ["a", "b", "c"] {
        assert_eq!(produce(&mut peer, &topic, 0, batch(&[value])).await.error_code, 0);
    }
    let before = DeleteRecordsPartition::default().with_partition_index(0).with_offset(2);
    let before = DeleteRecordsTopic::default().with_name(named(&topic)).with_partitions(vec![before]);
    let request = DeleteRecordsRequest::default().with_topics(vec![before]).with_timeout_ms(LONG_MS);
    assert_eq!(peer.call_at(&request, 2).await.unwrap().topics[0].partitions[0].error_code, 0);
    let follower = if leader == 0 { two.second.as_ref().unwrap() } else { &two.first };
    let partition =
        follower.node().broker().cx.partitions.topic(&topic).unwrap().partition(0).cloned().unwrap();
    eventually("the follower has the leader's log start offset", async || {
        (partition.log().log_start_offset().get() == 2 && partition.log().high_watermark().get() == 3)
            .then_some(())
    })
    .await;
    two.stop().await;
}

/// The response to a follower's fetch: partition, high watermark and values.
fn fetched(response: &FetchResponse) -> Vec<(i32, i64, Vec<String>)> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let fetched = partitions.map(|it| {
        assert_eq!(it.error_code, 0, "{it:?}");
        (it.partition_index, it.high_watermark, values_of(it.records.as_ref()))
    });
    fetched.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_session_repeats_new_records_until_the_follower_confirms_them() {
    let mut two = TwoBrokers::start().await;
    let topic = two.topic(3, &[("min.insync.replicas", "1")]).await;
    two.all_in_sync(&topic, 3).await;
    two.stop_second().await;
    eventually("the first broker leads alone", async || {
        two.leaders(&topic).await.values().all(|(leader, _, isr)| (*leader, *isr) == (0, 1)).then_some(())
    })
    .await;
    let asked = MetadataRequestTopic::default().with_name(Some(named(&topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![asked]));
    let mut peer = connect(&two.first.address).await;
    let mut producer = connect(&two.first.address).await;
    let id = peer.call_at(&request, 12).await.unwrap().topics[0].topic_id;
    // Sends the fetches of broker 1, which is stopped.
    let ask = |partitions: Vec<FetchPartition>, session: i32, epoch: i32, wait: i32| {
        let state = ReplicaState::default().with_replica_id(1.into()).with_replica_epoch(1);
        let mut request = fetch_request("", partitions).with_replica_state(state);
        request.topics[0].topic_id = id;
        request.topics.retain(|topic| !topic.partitions.is_empty());
        request.with_session_id(session).with_session_epoch(epoch).with_max_wait_ms(wait)
    };
    let all = (0..3).map(|index| fetch_partition(index, 0)).collect();
    let response = peer.call_at(&ask(all, 0, 0, 0), 15).await.unwrap();
    assert_eq!(fetched(&response), [(0, 0, vec![]), (1, 0, vec![]), (2, 0, vec![])]);
    let session = response.session_id;
    let partitions = two.first.node().broker().cx.partitions.topic(&topic).unwrap();
    let epoch = || partitions.partition(2).unwrap().log().latest_epoch().unwrap().get();
    let mut next = 0;
    let mut ask = |partitions: Vec<FetchPartition>, wait: i32| {
        next += 1;
        ask(partitions, session, next, wait)
    };
    for (number, value) in ["a", "b"].into_iter().enumerate() {
        let offset = i64::try_from(number).unwrap();
        let waiting = ask(vec![], LONG_MS);
        let (response, _) = tokio::join!(peer.call_at(&waiting, 15), async {
            try_produce(&mut producer, &topic, 2, value).await.unwrap()
        });
        let expected = vec![(2, offset + 1, vec![value.to_owned()])];
        assert_eq!(
            fetched(&response.unwrap()),
            expected,
            "only the partition with new data, without waiting"
        );
        let response = peer.call_at(&ask(vec![], LONG_MS), 15).await.unwrap();
        assert_eq!(
            fetched(&response),
            expected,
            "repeated, because the follower has not confirmed the record"
        );
        let confirmed = fetch_partition(2, offset + 1).with_last_fetched_epoch(epoch());
        let response = peer.call_at(&ask(vec![confirmed], 0), 15).await.unwrap();
        assert_eq!(fetched(&response), [(2, offset + 1, vec![])], "a changed fetch offset gets a response");
        assert_eq!(fetched(&peer.call_at(&ask(vec![], 0), 15).await.unwrap()), []);
    }
    two.start_second().await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn withdrawn_replica_gives_up_leadership_and_rejoins_after_repair() {
    let two = TwoBrokers::start().await;
    let topic = two.topic(1, &[("min.insync.replicas", "1")]).await;
    two.all_in_sync(&topic, 1).await;
    let mut peers = BTreeMap::new();
    two.produce(&mut peers, &topic, 0, "before").await;
    let (leader, address, _) = two.leaders(&topic).await[&0].clone();
    let damaged = if leader == 0 { &two.first } else { two.second.as_ref().unwrap() };
    let partition =
        damaged.node().broker().cx.partitions.topic(&topic).unwrap().partition(0).cloned().unwrap();
    let mut stages = partition.take_offline(OfflineReason::Damaged);
    let replaceable = stages.wait_for(|stage| *stage == Stage::Replaceable);
    in_time(replaceable).await.unwrap();
    let refused = try_produce(&mut connect(&address).await, &topic, 0, "refused").await;
    assert_eq!(refused, None, "a withdrawn replica accepts no records");
    two.produce(&mut peers, &topic, 0, "meanwhile").await;
    let (now, _, isr) = two.leaders(&topic).await[&0].clone();
    assert_eq!((now, isr), (1 - leader, 1));
    assert_eq!(partition.log().log_end_offset().get(), 1, "a withdrawn replica does not follow");
    partition.rejoin();
    two.all_in_sync(&topic, 1).await;
    two.are_equal(&topic, 1).await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn withdrawn_last_copy_stays_leader_and_serves_again_after_repair() {
    let two = TwoBrokers::start().await;
    let topic = two.topic(1, &[("min.insync.replicas", "1")]).await;
    two.all_in_sync(&topic, 1).await;
    let mut two = two;
    two.stop_second().await;
    let mut peers = BTreeMap::new();
    two.produce(&mut peers, &topic, 0, "alone").await;
    let held = two.first.node().broker().cx.partitions.topic(&topic).unwrap();
    let partition = held.partition(0).unwrap();
    let mut stages = partition.take_offline(OfflineReason::Offline);
    let last = stages.wait_for(|stage| *stage == Stage::LastCopy);
    in_time(last).await.unwrap();
    let refused = try_produce(&mut connect(&two.first.address).await, &topic, 0, "refused").await;
    assert_eq!(refused, None);
    partition.rejoin();
    assert_eq!(two.produce(&mut peers, &topic, 0, "again").await, 1);
    two.first.stop().await;
}

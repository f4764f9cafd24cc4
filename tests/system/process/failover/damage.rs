//! A broker starts with a damaged or missing log: other replicas have the records, or committed offsets show
//! how many there were.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;

use harness::client::share_member::{ACCEPT, ShareMember, from_earliest};
use harness::client::{self, Producer};
use harness::program::ketcd;
use harness::{Wait, eventually};
use ketcd::client::messages::FindCoordinatorRequest;

use super::brokers::{Brokers, Record};
use crate::process::history::read_at_least;

const RECORDS: usize = 60;

/// Flips a bit in the middle of the active segment of broker `id`'s replica.
fn flip(brokers: &Brokers, id: i32) {
    let path = brokers.data_of(id).join("t-0/00000000000000000000.log");
    let bytes = fs::read(&path).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    file.write_all_at(&[bytes[end / 2] ^ 1], end as u64 / 2).unwrap();
}

async fn nothing_is_lost_if_brokers_start_in_this_order(order: [i32; 3]) {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]).await;
    let mut producer = Producer::new(&brokers.bootstrap(1), "t", 0, 500).await;
    for _ in 0..RECORDS {
        producer.send(1).await;
    }
    for id in 1..=3 {
        brokers.kill(id);
    }
    flip(&brokers, 1);
    let [first, others @ ..] = order;
    brokers.at(first).start();
    if first == 1 {
        let withdrawn = |records: &BTreeMap<i32, Record>| {
            records.values().any(|record| record.leader != Some(1) && !record.isr.contains(&1))
        };
        brokers.records_until("the damaged replica has left the partition record", withdrawn).await;
    }
    for id in others {
        brokers.at(id).start();
    }
    let whole = |records: &BTreeMap<i32, Record>| {
        records.get(&0).is_some_and(|record| record.isr.len() == 3 && record.leader.is_some_and(|id| id != 1))
    };
    let leader =
        brokers.records_until("another replica leads, and all are in sync", whole).await[&0].leader.unwrap();
    let found = read_at_least(RECORDS, &brokers.bootstrap(i32::try_from(leader).unwrap()), "t").await;
    assert_eq!(found.len(), RECORDS, "every acknowledged record is there");
    brokers.at(1).wait_for_line(0, "the log is truncated before its damage");
    // The damaged replica has copied the records again, so it may become leader.
    for id in [2, 3] {
        brokers.kill(id);
        brokers.end_session(id).await;
    }
    brokers.records_until("the repaired replica leads", |records| records[&0].leader == Some(1)).await;
    // With too few in-sync replicas the leader does not advance its high watermark.
    for id in [2, 3] {
        brokers.at(id).start();
    }
    let led_by_it =
        |records: &BTreeMap<i32, Record>| records[&0].leader == Some(1) && records[&0].isr.len() == 3;
    brokers.records_until("the others follow the repaired replica", led_by_it).await;
    let found = read_at_least(RECORDS, &brokers.bootstrap(1), "t").await;
    assert_eq!(found.len(), RECORDS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bit_flip_loses_no_record_if_damaged_broker_starts_first() {
    nothing_is_lost_if_brokers_start_in_this_order([1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bit_flip_loses_no_record_if_damaged_broker_starts_last() {
    nothing_is_lost_if_brokers_start_in_this_order([2, 3, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consume_to_the_end_fails_at_corrupt_records_of_an_only_replica() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(1, "t", &[&[1]], &[]).await;
    let mut producer = Producer::new(&brokers.bootstrap(1), "t", 0, 500).await;
    for _ in 0..RECORDS {
        producer.send(1).await;
    }
    assert!(brokers.at(1).stop().success());
    flip(&brokers, 1);
    brokers.at(1).start();

    let command = format!("topic consume t --from start -e --timeout 2s -b {}", brokers.bootstrap(1));
    eventually("the command ends with the cause", async || {
        let (code, text) = ketcd(&command.split(' ').collect::<Vec<_>>());
        (code != 0 && text.contains("find the cause: ketcd cluster health")).then_some(()).ok_or(text)
    })
    .await;
}

/// The committed offsets of groups show how long the log was, whichever broker coordinates the groups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_replica_with_new_disk_does_not_reuse_committed_offsets() {
    let Some(mut brokers) = Brokers::start(&["offsets.topic.num.partitions=1"]).await else { return };
    let coordinator = coordinator_of(&brokers.bootstrap(1), "g").await;
    let holder = coordinator % 3 + 1;
    for topic in ["t", "never-written"] {
        brokers.create_topic(1, topic, &[&[holder]], &[]).await;
    }
    Producer::new(&brokers.bootstrap(holder), "t", 0, 10).await.send(20).await;
    let bootstrap = brokers.bootstrap(coordinator);
    let (code, text) =
        ketcd(&["group", "seek", "g", "--topic", "t", "--to-latest", "--yes", "-b", &bootstrap]);
    assert_eq!(code, 0, "{text}");
    brokers.kill(holder);
    std::fs::remove_dir_all(brokers.data_of(holder)).unwrap();
    brokers.at(holder).start();
    let mut producer = Producer::new(&brokers.bootstrap(holder), "t", 0, 10).await;
    producer.send(1).await;
    assert_eq!(producer.acked[0].0, 20);
    eventually("health reports both partitions", async || {
        let (code, text) = ketcd(&["cluster", "health", "-b", &bootstrap]);
        let lost = "committed records of 1 partition (t-0 from offset 0";
        (code != 0 && text.contains(lost) && text.contains("no log for 1 partition (never-written-0)"))
            .then_some(())
            .ok_or(text)
    })
    .await;
}

/// Otherwise the group would take new records for those that it has finished.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_replica_with_new_disk_does_not_reuse_the_offsets_that_a_share_group_has_finished() {
    let Some(mut brokers) =
        Brokers::start(&["offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"])
            .await
    else {
        return;
    };
    let coordinator = coordinator_of(&brokers.bootstrap(1), "g").await;
    let holder = coordinator % 3 + 1;
    brokers.create_topic(1, "t", &[&[holder]], &[]).await;
    Producer::new(&brokers.bootstrap(holder), "t", 0, 10).await.send(20).await;
    from_earliest(&brokers.bootstrap(coordinator), "g").await;
    let mut member = ShareMember::join(&brokers.bootstrap(coordinator), "g", "m", "t").await;
    assert_eq!(member.wait().await, [(0..20, 1)]);
    assert!(member.acknowledge(5..15, ACCEPT).await.is_none());
    brokers.kill(holder);
    std::fs::remove_dir_all(brokers.data_of(holder)).unwrap();
    brokers.at(holder).start();
    let mut producer = Producer::new(&brokers.bootstrap(holder), "t", 0, 10).await;
    producer.send(1).await;
    assert_eq!(producer.acked[0].0, 15);
}

async fn coordinator_of(bootstrap: &str, group: &str) -> i32 {
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![client::text(group)]);
    let mut peer = client::connect(bootstrap).await;
    let wait = Wait::until("the group has a coordinator");
    loop {
        let response = peer.call(&request).await.unwrap();
        if response.coordinators[0].error_code == 0 {
            return response.coordinators[0].node_id.0;
        }
        wait.again(format!("{response:?}")).await;
    }
}

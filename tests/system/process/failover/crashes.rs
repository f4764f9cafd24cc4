//! A broker dies or freezes: other brokers take over, at once if its death is evident, otherwise after its
//! lease.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use harness::{client, eventually, pause};

use super::brokers::{Brokers, Record, all_led_without};

/// How long a candidate waits for each candidate ahead of it (`broker/election/leaderless/`).
const RANK_STEP: Duration = Duration::from_millis(400);
/// The length of a fault during which no replica may be elected. The turn of each candidate comes within it.
const NO_ELECTION: Duration = Duration::from_millis(1_500);
/// Partitions led by broker 1; the next replica is 2 or 3 in turn.
const LED_BY_1: &[&[i32]] = &[&[1, 2, 3], &[1, 3, 2], &[1, 2, 3], &[1, 3, 2], &[1, 2, 3], &[1, 3, 2]];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_before_its_lease_expires() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", LED_BY_1, &[]).await;
    let before = brokers.registrations().await[&1].0;
    let killed = Instant::now();
    brokers.kill(1);
    let wanted = |records: &_| all_led_without(1)(records) && records.len() == LED_BY_1.len();
    let records = brokers.records_until("others lead", wanted).await;
    let took = killed.elapsed();
    eprintln!("all partitions had a new leader {took:?} after the kill");
    for (partition, record) in &records {
        let next = i64::from(LED_BY_1[*partition as usize][1]);
        assert!(record.leader == Some(next) || took >= RANK_STEP, "{record:?}: elected before its turn");
        assert_eq!(record.leader_epoch, 1, "{record:?}");
        assert!(!record.isr.contains(&1), "{record:?}: its session has ended");
    }
    assert!(!brokers.live().await.contains(&1), "its session was ended before the lease expired");
    eventually("a broker reports the ended session", async || {
        brokers.total(&[2, 3], "ketcd_replication_sessions_ended_total") > 0.9
    })
    .await;
    // The metric counts an election after etcd's response, which may come after the record is visible.
    let won = || brokers.total(&[2, 3], "ketcd_replication_elections_total{won=\"in_sync\"}");
    eventually("every partition was elected", async || won() > 5.9).await;
    assert!(won() < 6.1, "each partition was elected once: {}", won());

    // It restarts at once with a new broker epoch, and all replicas catch up.
    brokers.at(1).start();
    let again = brokers.registrations().await[&1].0;
    assert!(again > before);
    brokers
        .records_until("broker 1 is in sync again", |records| records.values().all(|r| r.isr.contains(&1)))
        .await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_leader_is_replaced_only_after_its_lease_expires() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", LED_BY_1, &[]).await;
    brokers.freeze(1);
    // Its connections stay open and its port accepts new ones, so only the lease shows that it is frozen.
    pause(NO_ELECTION).await;
    assert!(brokers.live().await.contains(&1));
    assert!(brokers.records().await.values().all(|record| record.leader == Some(1)));
    brokers.end_session(1).await;
    brokers.records_until("others lead", |records| all_led_without(1)(records) && records.len() == 6).await;
    assert!(brokers.total(&[2, 3], "ketcd_replication_sessions_ended_total") < 0.1, "no evidence");

    // It continues, learns that its registration has expired, registers again, and follows.
    let pid = brokers.at(1).pid();
    let from = brokers.at(1).line_count();
    brokers.thaw(1);
    brokers.at(1).wait_for_line(from, "registered");
    brokers
        .records_until("broker 1 is in sync again", |records| records.values().all(|r| r.isr.contains(&1)))
        .await;
    assert!(brokers.records().await.values().all(|record| record.leader != Some(1)), "it follows");
    assert_eq!(brokers.at(1).pid(), pid, "the same process");
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_recover_after_all_three_brokers_die() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]).await;
    brokers.create_topic(2, "single", &[&[1], &[2], &[3]], &[]).await;
    for id in 1..=3 {
        brokers.kill(id);
    }
    for id in 1..=3 {
        brokers.at(id).spawn();
    }
    // The first broker that returns leads the partitions with three replicas, because all replicas are in
    // sync.
    let led = |records: &BTreeMap<i32, Record>| {
        records.len() == 3 && records.values().all(|record| record.leader.is_some() && record.isr.len() == 3)
    };
    let records = brokers.records_until("all partitions have a leader and are in sync", led).await;
    // A partition with one replica needs no election, so it has no record.
    assert_eq!(records.keys().copied().collect::<Vec<_>>(), [0, 1, 2]);
    brokers.assert_no_errors_logged();
}

/// Rule U1 step by step: an in-sync replica is elected first, then an eligible one. No other replica is
/// elected while those may come back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eligible_replica_is_elected_if_no_in_sync_replica_is_left() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]).await;
    brokers.kill(3);
    brokers.records_until("3 left", |r| r.get(&0).is_some_and(|r| r.isr == [1, 2] && r.elr.is_empty())).await;
    brokers.kill(2);
    brokers.records_until("2 is eligible", |r| r.get(&0).is_some_and(|r| r.isr == [1] && r.elr == [2])).await;
    brokers.kill(1);
    // Broker 3 returns first. It lacks records that 1 and 2 may have acknowledged without it, so it must not
    // lead.
    brokers.at(3).start();
    brokers.end_session(1).await;
    assert_eq!(brokers.live().await, [3]);
    pause(NO_ELECTION).await;
    let waiting = brokers.records().await[&0].clone();
    assert_eq!(
        (waiting.leader, waiting.isr, waiting.elr),
        (Some(1), vec![1], vec![2]),
        "no leader was elected"
    );

    brokers.at(2).start();
    let records = brokers
        .records_until("2 leads", |records| records.get(&0).is_some_and(|record| record.leader == Some(2)))
        .await;
    assert!(records[&0].why.contains("eligible") || records[&0].isr.contains(&3), "{records:?}");
    let eligible = "ketcd_replication_elections_total{won=\"eligible\"}";
    eventually("the election is counted", async || brokers.node(2).metric(eligible) > 0.9).await;
    brokers
        .records_until("3 follows it", |records| {
            records.get(&0).is_some_and(|record| record.isr.len() >= 2 && record.elr.is_empty())
        })
        .await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_with_one_replica_keeps_its_leader() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", &[&[1], &[2], &[3]], &[]).await;
    brokers.kill(1);
    eventually("broker 1 is no longer registered", async || brokers.live().await == [2, 3]).await;
    brokers.at(1).start();
    let mut producer = client::Producer::new(&brokers.bootstrap(1), "t", 0, 100).await;
    producer.send(3).await;
    assert_eq!(brokers.records().await.len(), 0, "no partition record was written");
    brokers.assert_no_errors_logged();
}

/// Simulates a power failure: at its next start the broker cannot prove that its data is intact (rule B2).
fn delete_proof_of_intact_data(brokers: &Brokers, id: i32) {
    std::fs::remove_file(brokers.data_of(id).join("ketcd-run")).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_known_leader_is_elected_if_all_in_sync_replicas_may_have_lost_data() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", &[&[1, 2, 3]], &[("min.insync.replicas", "1")]).await;
    for dead in [3, 2] {
        brokers.kill(dead);
        let left = |record: &Record| !record.isr.contains(&i64::from(dead));
        brokers.records_until("it left", |r| r.get(&0).is_some_and(left)).await;
    }
    brokers.kill(1);
    delete_proof_of_intact_data(&brokers, 1);
    brokers.at(2).start();
    brokers.end_session(1).await;
    assert_eq!(brokers.live().await, [2]);
    pause(NO_ELECTION).await;
    assert_eq!(
        brokers.records().await[&0].leader_epoch,
        0,
        "no election, because broker 1 may come back with intact data"
    );
    // The election also compares the log of broker 3.
    for id in [1, 3] {
        brokers.at(id).start();
    }
    let records = brokers
        .records_until("it leads again", |r| r.get(&0).is_some_and(|record| record.leader_epoch == 1))
        .await;
    assert_eq!(records[&0].leader, Some(1), "{records:?}");
    brokers.at(1).wait_for_line(0, "the last known leader has elected");
    brokers
        .records_until("the others follow it", |r| r.get(&0).is_some_and(|record| record.isr.len() == 3))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unclean_election_happens_only_if_enabled() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", &[&[1, 2, 3]], &[("min.insync.replicas", "1")]).await;
    for dead in [3, 2] {
        brokers.kill(dead);
        let left = |record: &Record| !record.isr.contains(&i64::from(dead));
        brokers.records_until("it left", |r| r.get(&0).is_some_and(left)).await;
    }
    brokers.kill(1);
    brokers.at(2).start();
    brokers.end_session(1).await;
    assert_eq!(brokers.live().await, [2]);
    pause(NO_ELECTION).await;
    assert_eq!(
        brokers.records().await[&0].leader,
        Some(1),
        "no leader was elected: broker 1 has more records"
    );
    let allow = ("unclean.leader.election.enable", "true");
    let (code, message) =
        client::alter_config(&brokers.bootstrap(2), (client::TOPIC, "t"), allow.0, Some(allow.1))
            .await
            .unwrap();
    assert_eq!(code, ketcd::protocol::error::ErrorCode::None, "{message}");
    let records =
        brokers.records_until("2 leads", |r| r.get(&0).is_some_and(|record| record.leader == Some(2))).await;
    assert_eq!((&*records[&0].isr, &*records[&0].elr), (&[2][..], &[][..]));
    brokers.at(2).wait_for_line(0, "UNCLEAN election");
    let unclean = "ketcd_replication_elections_total{won=\"unclean\"}";
    eventually("the election is counted", async || brokers.node(2).metric(unclean) > 0.9).await;
    brokers.at(1).start();
    brokers.records_until("1 follows it", |r| r.get(&0).is_some_and(|record| record.isr == [2, 1])).await;
}

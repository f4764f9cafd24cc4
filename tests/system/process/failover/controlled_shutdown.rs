//! A broker stops gracefully or drains: its leaderships move to other brokers first.

use harness::client::produce_values;
use harness::eventually;

use super::brokers::{Brokers, Record, all_led_without};

const LED_BY_1: &[&[i32]] = &[&[1, 2, 3], &[1, 3, 2], &[1, 2, 3], &[1, 3, 2]];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_stop_hands_over_leaderships_and_leaves_all_isrs() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let mut replicas = LED_BY_1.to_vec();
    replicas.push(&[2, 1, 3]);
    brokers.create_topic(2, "t", &replicas, &[]).await;

    let ended = brokers.at(1).stop();

    assert!(ended.success(), "{ended:?}\n{}", brokers.node(1).output());
    // All of it happened before the process ended, not as a reaction to its end.
    let records = brokers.records().await;
    assert_eq!(records.len(), 5);
    for (partition, record) in &records {
        assert!(!record.isr.contains(&1), "{record:?}: out of every ISR (rule U5)");
        if *partition < 4 {
            let next = i64::from(LED_BY_1[*partition as usize][1]);
            assert_eq!((record.leader, record.leader_epoch), (Some(next), 1), "{record:?}");
            assert_eq!(record.why, "broker 1 is stopping");
        } else {
            assert_eq!((record.leader, record.leader_epoch), (Some(2), 0), "{record:?}");
        }
    }
    assert_eq!(brokers.live().await, [2, 3], "the lease was revoked");
    let output = brokers.node(1).output();
    assert!(
        output.contains("controlled shutdown: handed over all leaderships and left the ISRs"),
        "{output}"
    );
    let elections = brokers.total(&[2, 3], "ketcd_replication_elections_total{won=\"in_sync\"}");
    assert!(elections < 0.1, "no election was needed: {elections}");
    assert!(
        brokers.total(&[2, 3], "ketcd_replication_sessions_ended_total") < 0.1,
        "no broker considered it dead"
    );

    brokers.at(1).start();
    brokers
        .records_until("broker 1 is in sync again", |records| records.values().all(|r| r.isr.contains(&1)))
        .await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_many_idle_partitions_is_removed_from_their_isrs_after_its_stop() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    let replicas: &[i32] = &[2, 1];
    brokers.create_topic(2, "t", &[replicas; 2_100], &[]).await;

    assert!(brokers.at(1).stop().success());

    assert_eq!(brokers.node(1).lines_with(0, "stopping although"), 0, "{}", brokers.node(1).output());
    assert_eq!(produce_values(&mut brokers.node(2).peer().await, "t", 2_099, &["after the stop"]).await, 0);
    let has_left = |record: &Record| record.isr == [2];
    brokers
        .records_until("no ISR has it", |records| records.len() == 2_100 && records.values().all(has_left))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_broker_stops_without_waiting_for_others() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", LED_BY_1, &[]).await;
    for id in 1..=3 {
        assert!(brokers.at(id).stop().success());
        // A broker that waits for the others in vain logs this.
        assert_eq!(brokers.node(id).lines_with(0, "stopping although"), 0, "{}", brokers.node(id).output());
    }
    let records = brokers.records().await;
    assert!(records.values().all(|record| record.leader == Some(3)), "{records:?}");
    // The last leader returns first and leads again.
    brokers.at(3).start();
    let is_elected_again = |partition: &i32, record: &Record| {
        record.leader == Some(3) && record.leader_epoch == records[partition].leader_epoch + 1
    };
    brokers
        .records_until("it leads again", |now| now.iter().all(|(p, record)| is_elected_again(p, record)))
        .await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_brokers_elect_leaders_after_stop_without_controlled_shutdown() {
    let Some(mut brokers) = Brokers::start(&["controlled.shutdown.enable=false"]).await else { return };
    brokers.create_topic(2, "t", LED_BY_1, &[]).await;
    assert!(brokers.at(1).stop().success());
    assert_eq!(brokers.live().await, [2, 3]);
    brokers.records_until("others lead", |records| all_led_without(1)(records) && records.len() == 4).await;
    // The metric counts an election after etcd's response, which may come after the record is visible.
    let elections = || brokers.total(&[2, 3], "ketcd_replication_elections_total{won=\"in_sync\"}");
    eventually("the elections are counted", async || elections() > 3.9).await;
    brokers.assert_no_errors_logged();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_broker_leads_nothing_until_draining_ends() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(2, "t", LED_BY_1, &[]).await;
    let epoch = brokers.registrations().await[&1].0;
    brokers.alter_broker(2, 1, "ketcd.draining", Some("true")).await;
    let records =
        brokers.records_until("others lead", |r| all_led_without(1)(r) && r.len() == LED_BY_1.len()).await;
    assert!(records.values().all(|record| record.isr.contains(&1)), "{records:?}: it stays in sync");
    assert!(records.values().all(|record| record.why == "broker 1 is draining"), "{records:?}");
    let (now, value) = brokers.registrations().await.remove(&1).unwrap();
    assert_eq!((now, &value["draining"]), (epoch, &true.into()), "the same registration");

    // It does not take over leaderships, even as the next replica in order.
    brokers.kill(2);
    brokers.records_until("3 leads all", |r| r.values().all(|record| record.leader == Some(3))).await;
    // Draining continues after a restart.
    brokers.kill(1);
    brokers.at(1).start();
    eventually("it is registered as draining again", async || {
        brokers.registrations().await.get(&1).is_some_and(|(_, value)| value["draining"] == true)
    })
    .await;
    brokers.alter_broker(3, 1, "ketcd.draining", None).await;
    eventually("draining has ended", async || {
        brokers.registrations().await.get(&1).is_some_and(|(_, value)| value["draining"] != true)
    })
    .await;
    brokers.records_until("it is in sync", |r| r.values().all(|record| record.isr.contains(&1))).await;
    brokers.kill(3);
    brokers.end_session(3).await;
    brokers.records_until("it leads again", |r| r.values().all(|record| record.leader == Some(1))).await;
    brokers.assert_no_errors_logged();
}

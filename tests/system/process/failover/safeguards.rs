//! The brokers guard themselves: they stop when the others can go on, and replace the replicas of one that is
//! gone.

use harness::client::{self, Producer};
use harness::eventually;
use harness::program::ketcd;
use ketcd::protocol::error::ErrorCode;
use rustix::process::Signal;

use super::brokers::Brokers;

const LONG_WAIT: &str = "controlled.shutdown.wait.ms=10m";
const SHUTDOWN_WAIT_MESSAGE: &str = "would have fewer than min.insync.replicas in sync without it";
const TWO_IN_SYNC: &[(&str, &str)] = &[("min.insync.replicas", "2")];

/// Runs a command against a broker, and returns its output.
fn ask(brokers: &Brokers, id: i32, command: &str) -> String {
    let bootstrap = brokers.bootstrap(id);
    ketcd(&command.split(' ').chain(["-b", &bootstrap]).collect::<Vec<_>>()).1
}

/// Repeats a command until its output has all `parts`.
async fn until_it_shows(brokers: &Brokers, id: i32, command: &str, parts: &[&str]) {
    eventually(&format!("`{command}` shows {parts:?}"), async || {
        let output = ask(brokers, id, command);
        parts.iter().all(|part| output.contains(part)).then_some(()).ok_or(output)
    })
    .await;
}

/// Broker 1 leads the topic, and 3 is dead.
async fn with_two_in_sync(wait: &str) -> Option<Brokers> {
    let mut brokers = Brokers::start(&[wait]).await?;
    brokers.create_topic(1, "t", &[&[1, 2, 3]], TWO_IN_SYNC).await;
    brokers.kill(3);
    eventually("3 has left the ISR", async || client::in_sync(&brokers.bootstrap(2), "t", 0).await == [1, 2])
        .await;
    Some(brokers)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn needed_broker_serves_after_sigterm_until_another_replica_is_in_sync() {
    let Some(mut brokers) = with_two_in_sync(LONG_WAIT).await else { return };
    brokers.signal(2, Signal::TERM);
    brokers.node(2).wait_for_line(
        0,
        "t-0) would have fewer than min.insync.replicas in sync without it. That partition waits for broker \
         3",
    );
    assert_eq!(Producer::new(&brokers.bootstrap(1), "t", 0, 100).await.send_once(1).await, ErrorCode::None);
    until_it_shows(
        &brokers,
        1,
        "cluster",
        &[SHUTDOWN_WAIT_MESSAGE, "draining", "ketcd cluster drain 3 --replicas --wait"],
    )
    .await;

    brokers.at(3).start();
    assert!(brokers.at(2).wait().success());
    assert_eq!(brokers.records().await[&0].isr, [1, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_brokers_that_stop_together_one_waits_until_a_second_signal() {
    let Some(mut brokers) = Brokers::start(&[LONG_WAIT]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2, 3]], TWO_IN_SYNC).await;

    [2, 3].into_iter().for_each(|id| brokers.signal(id, Signal::TERM));
    let waiting = || [2, 3].into_iter().find(|id| brokers.node(*id).lines_with(0, SHUTDOWN_WAIT_MESSAGE) > 0);
    let waiting = eventually("one waits", async || waiting()).await;
    assert!(brokers.at(5 - waiting).wait().success());
    assert_eq!(brokers.records().await[&0].isr, [1, i64::from(waiting)]);
    assert!(brokers.at(waiting).stop().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_all_stop_together_do_not_wait_for_one_that_stays_away() {
    let Some(mut brokers) = Brokers::start(&[LONG_WAIT]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2, 3]], TWO_IN_SYNC).await;
    (1..=3).for_each(|id| brokers.signal(id, Signal::TERM));
    for id in 1..=3 {
        assert!(brokers.at(id).wait().success());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_stop_together_with_etcd_do_not_wait_for_it() {
    let Some(mut brokers) = Brokers::start(&[LONG_WAIT]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2, 3]], TWO_IN_SYNC).await;

    brokers.etcd.kill();
    brokers.signal(3, Signal::TERM);
    brokers.node(3).wait_for_line(0, "no other broker can take over without etcd");
    (1..=2).for_each(|id| brokers.signal(id, Signal::TERM));
    for id in 1..=3 {
        assert!(brokers.at(id).wait().success());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn needed_broker_stops_after_the_wait() {
    let Some(mut brokers) = with_two_in_sync("controlled.shutdown.wait.ms=500").await else { return };
    assert!(brokers.at(2).stop().success());
    assert_eq!(brokers.node(2).lines_with(0, "stopping although writes may fail"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_without_a_replica_to_spare_delays_no_stop() {
    let Some(mut brokers) = Brokers::start(&[LONG_WAIT]).await else { return };
    brokers.create_topic(2, "t", &[&[1, 2], &[2, 1]], TWO_IN_SYNC).await;
    brokers.create_topic(2, "single", &[&[2]], &[]).await;
    assert!(brokers.at(2).stop().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_of_a_broker_that_is_gone_are_replaced_where_there_is_room() {
    let settings = ["replica.replacement.delay.ms=1000", "replica.replacement.disk.percent=0"];
    let Some(mut brokers) = Brokers::start(&settings).await else { return };
    brokers.create_topic(1, "t", &[&[1, 3], &[3, 2]], TWO_IN_SYNC).await;
    Producer::new(&brokers.bootstrap(1), "t", 0, 100).await.send(10).await;
    brokers.kill(3);
    until_it_shows(&brokers, 1, "cluster health", &["2 replicas cannot be moved off broker"]).await;
    eventually("3 has left the ISR", async || client::in_sync(&brokers.bootstrap(1), "t", 0).await == [1])
        .await;

    ask(&brokers, 1, "config set replica.replacement.disk.percent=100");
    until_it_shows(&brokers, 1, "cluster health", &["  healthy  2 brokers"]).await;
    assert!(brokers.records().await.values().all(|record| record.isr.len() == 2));
    assert_eq!(client::read_all(&brokers.bootstrap(1), "t", 0, 0).await.len(), 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_of_a_broker_that_has_just_died_names_a_partition_that_it_cannot_move() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(1, "t", &[&[3]], &[]).await;
    brokers.kill(3);
    until_it_shows(&brokers, 1, "cluster health", &["without a leader"]).await;

    let command = format!("cluster drain 3 --replicas --wait 1s -b {}", brokers.bootstrap(1));
    let (_, said) = ketcd(&command.split(' ').collect::<Vec<_>>());
    assert!(said.contains("t-0 has no leader") && said.contains("broker 3 still has 1 replica"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_setting_for_a_broker_that_has_just_died_is_named() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.kill(3);

    let said = ask(&brokers, 1, "config set --broker 3 ketcd.draining=perhaps");
    assert!(said.contains("perhaps"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_warns_of_a_drain_of_leaderships_until_it_is_undone() {
    let Some(brokers) = Brokers::start(&[]).await else { return };
    ask(&brokers, 3, "cluster drain 3");
    until_it_shows(&brokers, 1, "cluster health", &["  healthy", "ketcd cluster drain 3 --undo"]).await;

    ask(&brokers, 3, "cluster drain 3 --undo");
    eventually("the warning ends", async || !ask(&brokers, 1, "cluster health").contains("--undo")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_in_the_settings_of_the_start_is_reported_and_not_called_undone() {
    let Some(brokers) = Brokers::start(&["ketcd.draining=true"]).await else { return };
    until_it_shows(&brokers, 1, "cluster health", &["drained of leaderships"]).await;

    let said = ask(&brokers, 1, "cluster drain 3 --undo");
    assert!(said.contains("broker 3 was started with ketcd.draining=true"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_the_commands_for_a_drained_broker() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(1, "t", &[&[3, 1]], &[]).await;
    ask(&brokers, 3, "cluster drain 3 --replicas --wait");
    until_it_shows(&brokers, 1, "cluster health", &["NOT HEALTHY", "ketcd cluster drain 3 --undo"]).await;
    ask(&brokers, 3, "cluster drain 3 --undo");
    until_it_shows(&brokers, 3, "cluster health", &["  healthy"]).await;
    assert!(brokers.at(3).stop().success());
    until_it_shows(&brokers, 1, "cluster health", &["ketcd cluster unregister 3"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_a_new_disk_logs_no_line_for_each_partition() {
    let Some(mut brokers) = Brokers::start(&[]).await else { return };
    brokers.create_topic(1, "t", &[&[1, 2, 3][..]; 50], &[]).await;
    assert!(brokers.at(3).stop().success());
    std::fs::remove_dir_all(brokers.data_of(3)).unwrap();
    let from = brokers.node(3).line_count();
    brokers.at(3).start();
    brokers
        .records_until("3 is in sync", |records| records.values().all(|record| record.isr.len() == 3))
        .await;
    let node = brokers.node(3);
    assert_eq!(node.lines_with(from, "as on a new disk"), 1, "{}", node.output());
    assert_eq!(node.lines_with(from, "partition=t-"), 0, "{}", node.output());
}

//! What the controller does when a broker is away for longer than `replica.replacement.delay.ms`, and when it
//! comes back.

use harness::client::{self, Producer, View};
use harness::program::CommandOutput;
use harness::{Broker, eventually};
use serde_json::json;

use super::brokers::Brokers;
use super::gateway::Gateway;

const REPLACE: &str = "config set replica.replacement.delay.ms=0 replica.replacement.disk.percent=100";

pub(super) fn run(brokers: &Brokers, id: i32, command: &str) -> CommandOutput {
    brokers.node(id).run(&command.split(' ').collect::<Vec<_>>())
}

/// Waits until the output of `cluster health` is as wanted, and returns the result of that command.
pub(super) async fn until_health(
    brokers: &Brokers,
    what: &str,
    wanted: impl Fn(&str) -> bool,
) -> CommandOutput {
    eventually(what, async || {
        let health = run(brokers, 1, "cluster health");
        if health.stdout.starts_with("cluster") && wanted(&health.stdout) {
            Ok(health)
        } else {
            Err(format!("{health:?}"))
        }
    })
    .await
}

async fn until_replicas(brokers: &Brokers, wanted: &[&[i32]]) {
    let are_wanted =
        |view: &View| view.is_in_sync() && view.partitions.values().map(|one| &one.replicas).eq(wanted);
    client::until_all(&brokers.answering(), "t", &format!("the replicas are {wanted:?}"), are_wanted).await;
}

async fn add_in_zone(brokers: &mut Brokers, id: i32, zone: i32) {
    let settings = [format!("node.id={id}"), format!("broker.rack=zone-{zone}")];
    let broker =
        Broker::on_etcd(&brokers.data_of(id), &brokers.etcd.endpoint(), &[&settings[0], &settings[1]]);
    brokers.brokers.insert(id, broker.with_long_limits());
    brokers.restart(id).await;
}

/// The zones 1 and 2 run, the first with the brokers 1 and 4. Broker 4 has got the replicas of broker 3, the
/// only one in zone 3.
async fn without_third_zone() -> Option<Brokers> {
    let mut brokers = Brokers::start(&["broker.rack=zone-{id}"]).await?;
    add_in_zone(&mut brokers, 4, 1).await;
    brokers.create_topic(1, "t", &[&[1, 2, 3], &[3, 2, 1], &[2, 3, 1]], &[]).await;
    Producer::new(&brokers.bootstrap(1), "t", 0, 100).await.send(10).await;
    assert!(brokers.stop(3).success());
    run(&brokers, 1, REPLACE).ok();
    until_replicas(&brokers, &[&[1, 2, 4], &[4, 2, 1], &[2, 4, 1]]).await;
    let health =
        until_health(&brokers, "broker 3 is unregistered", |health| health.contains("  healthy")).await;
    assert!(!health.stdout.contains("warning"), "no other zone runs: {health:?}");
    Some(brokers)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_move_back_under_another_controller_unless_an_operator_has_assigned_them() {
    let Some(mut brokers) = without_third_zone().await else { return };
    run(&brokers, 1, "topic reassign t 2=2,1,4 --wait").ok();
    let controller = brokers.controller().await;
    assert!(brokers.stop(controller).success());
    brokers.restart(controller).await;
    brokers.restart(3).await;
    until_replicas(&brokers, &[&[1, 2, 3], &[3, 2, 1], &[2, 1, 4]]).await;

    let warning = "replicas of 1 partition (t-2) share a zone (broker.rack) although another zone has none";
    let health = until_health(&brokers, "a warning", |health| {
        health.contains("  healthy") && health.contains(warning)
    })
    .await;
    assert_eq!(health.code, 0);
    let controller = brokers.node(brokers.controller().await);
    assert_eq!(controller.metric("ketcd_warnings{kind=\"replicas_share_rack\"}"), 1.0);
    assert!(controller.admin("/readyz?verbose").1.contains(warning));
    let report = run(&brokers, 1, "cluster health -o json").json();
    assert_eq!((&report["broker_problems"], &report["broker_warnings"][0]["count"]), (&json!([]), &json!(1)));

    run(&brokers, 1, "cluster rebalance --wait").ok();
    until_health(&brokers, "the warning has ended", |health| !health.contains("warning")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_move_back_to_a_zone_that_returns_with_another_broker() {
    let Some(mut brokers) = without_third_zone().await else { return };
    add_in_zone(&mut brokers, 5, 3).await;
    until_replicas(&brokers, &[&[1, 2, 5], &[5, 2, 1], &[2, 5, 1]]).await;
    let leader = client::elected(&brokers.answering(), "t", 0).await;
    assert_eq!(client::read_all(&leader, "t", 0, 0).await.len(), 10);
}

/// A topic on the brokers 2 and 1 with ten records.
async fn with_topic() -> Option<Brokers> {
    let brokers = Brokers::start(&["delete.undo.ms=3600000"]).await?;
    brokers.create_topic(1, "t", &[&[2, 1]], &[]).await;
    Producer::new(&brokers.bootstrap(2), "t", 0, 100).await.send(10).await;
    Some(brokers)
}

/// That topic is deleted, and only broker 2 has ten more records of it.
async fn with_one_complete_log() -> Option<Brokers> {
    let mut brokers = with_topic().await?;
    assert!(brokers.stop(1).success());
    Producer::new(&brokers.bootstrap(2), "t", 0, 100).await.send(10).await;
    run(&brokers, 2, "topic delete t --yes").ok();
    brokers.restart(1).await;
    Some(brokers)
}

/// Brings the topic back, and returns the number of its records and what the command has said.
async fn undelete(brokers: &Brokers, command: &str) -> (usize, String) {
    let ended = eventually("the brokers have set the logs aside", async || {
        let ended = run(brokers, 1, command);
        if ended.code == 0 { Ok(ended) } else { Err(format!("{ended:?}")) }
    })
    .await;
    brokers.until_in_sync("t").await;
    let leader = client::elected(&brokers.answering(), "t", 0).await;
    (client::read_all(&leader, "t", 0, 0).await.len(), ended.stderr)
}

const ONLY_LOGS: &str = "the only complete logs of";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undelete_waits_for_the_broker_with_the_only_complete_log() {
    let Some(mut brokers) = with_one_complete_log().await else { return };
    assert!(brokers.stop(2).success());
    assert!(brokers.stop(3).success());
    run(&brokers, 1, REPLACE).ok();
    // The controller unregisters brokers in the order of their ids.
    let health = until_health(&brokers, "broker 3 is unregistered", |health| !health.contains("broker 3"))
        .await
        .stdout;
    assert!(health.contains(ONLY_LOGS) && health.contains("ketcd cluster unregister 2 --yes"), "{health}");
    let is_refused = |command| {
        let ended = run(&brokers, 1, command);
        ended.code != 0 && ended.stderr.contains(ONLY_LOGS)
    };
    assert!(is_refused("topic undelete t") && is_refused("cluster unregister 2"));
    run(&brokers, 1, "cluster unregister 2 --yes").ok();
    assert!(is_refused("topic undelete t"));

    brokers.restart(2).await;
    let (records, said) = undelete(&brokers, "topic undelete t").await;
    assert!(records == 20 && !said.contains("warning"), "{records} {said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shorter_log_of_an_undeleted_topic_is_not_in_sync_before_it_has_caught_up() {
    let Some(mut brokers) = with_one_complete_log().await else { return };
    let gateway = Gateway::for_broker(&mut brokers, 2).await;
    brokers.until_kept_by(2).await;

    // The leader neither serves its follower nor changes the ISR.
    gateway.process.freeze();
    run(&brokers, 1, "topic undelete t").ok();
    assert_eq!(client::in_sync(&brokers.bootstrap(1), "t", 0).await, [2]);

    gateway.process.thaw();
    brokers.until_in_sync("t").await;
    assert_eq!(client::read_all(&brokers.bootstrap(2), "t", 0, 0).await.len(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_a_new_disk_is_neither_in_sync_nor_ready_before_it_has_caught_up() {
    let Some(mut brokers) = with_topic().await else { return };
    brokers.freeze(2);
    brokers.kill(1);
    brokers.end_session(1).await;
    std::fs::remove_dir_all(brokers.data_of(1)).unwrap();
    brokers.restart(1).await;
    assert_eq!(client::in_sync(&brokers.bootstrap(1), "t", 0).await, [2]);
    assert_eq!(brokers.node(1).admin("/readyz").0, 503);

    brokers.thaw(2);
    brokers.until_in_sync("t").await;
    eventually("broker 1 is ready", async || brokers.node(1).admin("/readyz").0 == 200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_broker_with_the_only_complete_log_stays_known_until_an_operator_gives_it_up() {
    let Some(mut brokers) = with_one_complete_log().await else { return };
    let drained = run(&brokers, 1, "cluster drain 2 --replicas --wait").ok();
    assert!(drained.contains(ONLY_LOGS) && !drained.contains("can be removed"), "{drained}");
    assert!(brokers.stop(2).success());
    until_health(&brokers, "broker 2 is listed", |health| {
        health.contains("ketcd cluster unregister 2 --yes")
    })
    .await;
    run(&brokers, 1, "cluster unregister 2 --yes").ok();
    let (records, said) = undelete(&brokers, "topic undelete t --unclean").await;
    assert!(records == 10 && said.contains("t may lack records"), "{records} {said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undelete_needs_unclean_if_the_only_complete_log_was_on_a_disk_that_is_replaced() {
    let Some(mut brokers) = with_one_complete_log().await else { return };
    assert!(brokers.stop(2).success());
    std::fs::remove_dir_all(brokers.data_of(2)).unwrap();
    brokers.restart(2).await;
    let refused = run(&brokers, 1, "topic undelete t");
    assert!(refused.code == 1 && refused.stderr.contains("--unclean"), "{refused:?}");
    let (records, said) = undelete(&brokers, "topic undelete t --unclean").await;
    assert!(records == 10 && said.contains("t may lack records"), "{records} {said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_is_unregistered_if_another_one_has_all_records_of_a_deleted_topic() {
    let Some(mut brokers) = with_topic().await else { return };
    run(&brokers, 1, "topic delete t --yes").ok();
    assert!(brokers.stop(2).success());
    run(&brokers, 1, REPLACE).ok();
    until_health(&brokers, "broker 2 is unregistered", |health| health.contains("  healthy  2 brokers"))
        .await;
    assert_eq!(undelete(&brokers, "topic undelete t").await.0, 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_broker_removes_the_logs_of_a_topic_that_was_deleted_meanwhile() {
    let Some(mut brokers) = without_third_zone().await else { return };
    run(&brokers, 1, "topic delete t --yes").ok();
    let keys = async |brokers: &Brokers| {
        let all = brokers.etcd.keys("/").await;
        all.iter().filter(|(key, _)| key.contains("/topics/id/")).count()
    };
    let log = brokers.data_of(3).join("t-0");
    assert!(log.exists());

    brokers.restart(3).await;
    eventually("the log and the topic's key are gone", async || !log.exists() && keys(&brokers).await == 0)
        .await;
    until_health(&brokers, "no stray", |health| health.contains("  healthy  4 brokers")).await;
}

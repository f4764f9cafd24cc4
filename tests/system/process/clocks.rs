//! Brokers whose clocks jump: a laptop that is stopped for a night or sleeps, and one wrong clock in a
//! cluster (rule S15).

use std::path::Path;

use harness::client::{self, produce_request};
use harness::cluster::Options;
use harness::wall_clock::WallClock;
use harness::{Broker, Cluster, directory, eventually};
use ketcd::client::reports::LinkProbe;
use ketcd::types::{BrokerId, Clock};

use crate::process::or_skip;

const DAY_MS: i64 = 86_400_000;
const WAITS: &str = "records and offsets expire by the earlier time";

fn started_days_ago(days: i32, folder: &Path) -> Option<(Broker, WallClock)> {
    let mut broker = Broker::dev(&folder.join("data"), &["--set", "log.retention.check.interval.ms=200"]);
    let clock = or_skip(WallClock::of(&mut broker, folder.join("clock")))?;
    clock.set_days_ahead(-days);
    Some((broker.started(), clock))
}

#[tokio::test]
async fn records_expire_at_once_after_a_night_and_health_says_that_they_wait_after_a_week() {
    let folder = directory();
    let Some((mut broker, clock)) = started_days_ago(1, folder.path()) else { return };
    client::create_topic(&broker.bootstrap(), "t", 1, &[("retention.ms", "1")]).await;
    assert!(broker.stop().success());

    clock.set_days_ahead(0);
    broker.start();
    broker.run_with(&["topic", "produce", "t"], "record\n").ok();
    eventually("the record expires", async || {
        let read = broker.run(&["topic", "consume", "t", "--from", "start", "-e"]);
        read.code == 0 && read.stdout.is_empty()
    })
    .await;
    assert!(!broker.run(&["cluster", "health"]).ok().contains(WAITS));
    assert!(broker.stop().success());

    clock.set_days_ahead(7);
    broker.start();
    eventually("the warning", async || broker.run(&["cluster", "health"]).stdout.contains(WAITS)).await;
}

#[tokio::test]
async fn log_append_time_follows_the_own_clock_at_once_after_a_sleep() {
    let folder = directory();
    let Some((broker, clock)) = started_days_ago(1, folder.path()) else { return };
    client::create_topic(&broker.bootstrap(), "t", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    let mut peer = broker.peer().await;
    let today = Clock::system().now_ms() - DAY_MS / 2;

    clock.set_days_ahead(0);
    let probe =
        LinkProbe { from: BrokerId(9), asks_for_probe: false, ended_session: None, padding: String::new() };
    eventually("the broker has woken", async || {
        peer.probe_link(0, &probe).await.unwrap().unwrap().now_ms > Some(today)
    })
    .await;

    let response = peer.call_at(&produce_request("t", 0, 1, Some(client::batch(&["v"]))), 12).await.unwrap();
    assert!(response.responses[0].partition_responses[0].log_append_time_ms > today);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_append_time_ignores_a_leader_whose_clock_is_a_year_ahead() {
    let folder = directory();
    let Some(mut cluster) = or_skip(Cluster::start(Options::default()).await) else { return };
    assert!(cluster.stop(3).success());
    let Some(clock) = or_skip(WallClock::of(cluster.at(3), folder.path().join("clock"))) else { return };
    clock.set_days_ahead(365);
    cluster.restart(3).await;
    let leader = &cluster.brokers[&3];
    eventually("the leader has compared the clocks", async || {
        leader.run(&["cluster", "health", "-o", "json"]).stdout.contains("clock_differs")
    })
    .await;

    let configs = client::new_topic("t", -1, -1, &[("message.timestamp.type", "LogAppendTime")]).configs;
    client::create_on(&cluster.answering(), client::assigned_topic("t", &[&[3, 1, 2]]).with_configs(configs))
        .await;
    let response = client::produce(&mut leader.peer().await, "t", 0, client::batch(&["v"])).await;

    assert!((response.log_append_time_ms - Clock::system().now_ms()).abs() < DAY_MS, "{response:?}");
}

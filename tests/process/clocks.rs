//! A broker on a laptop, which is stopped for a night or sleeps (rule S15).

use std::path::Path;

use harness::client::{self, produce_request};
use harness::wall_clock::WallClock;
use harness::{Broker, directory, eventually};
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

//! Another replica has the records.

use std::fs;
use std::time::{Duration, Instant};

use harness::{eventually, pause};

use super::{Brokers, RECORDS, SMALL_SEGMENTS, consume, value_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_that_are_damaged_in_different_places_repair_each_other() {
    for configs in [&SMALL_SEGMENTS[..], &[]] {
        let Some(mut brokers) = Brokers::filled(&[1, 2], configs).await else { return };
        brokers
            .restart_all_after(|it| [(1, 20), (2, 3)].into_iter().for_each(|(id, at)| it.flip_record(id, at)))
            .await;

        brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
        brokers.until_command("cluster health", 0, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_key_does_not_return_with_a_replica_that_has_missed_its_tombstone() {
    let compacted =
        [("cleanup.policy", "compact"), ("delete.retention.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    let Some(mut brokers) = Brokers::filled(&[1, 2], &[&compacted[..], &SMALL_SEGMENTS].concat()).await
    else {
        return;
    };
    assert!(brokers.stop(1).success());

    let tombstone = brokers.put("0", None).await;
    eventually("the tombstone expires", async || {
        brokers.put("other", Some("v")).await;
        let consumed = consume(&mut brokers.leader_of_t().await, "t", 0, 0).await;
        consumed.is_ok_and(|all| all.iter().all(|(offset, _)| *offset != tombstone))
    })
    .await;

    brokers.restart(1).await;
    brokers.at(1).wait_for_line(0, "it may have missed tombstones");
    brokers.until_in_sync("t").await;
    assert!(brokers.stop(2).success());
    let consumed =
        eventually("broker 1 serves", async || consume(&mut brokers.leader_of_t().await, "t", 0, 0).await)
            .await;
    assert_eq!(consumed[0], (1, value_of(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oldest_segment_comes_back_from_the_only_replica_that_has_it() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &SMALL_SEGMENTS).await else { return };
    brokers
        .restart_all_after(|it| {
            (2..=3).for_each(|id| fs::remove_file(&it.files(id, "t-0", ".log")[0]).unwrap())
        })
        .await;

    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
    brokers.until_command("cluster health", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_replica_stays_in_sync_while_writes_need_it() {
    let Some(mut brokers) = Brokers::filled(&[1, 2, 3], &[("min.insync.replicas", "2")]).await else {
        return;
    };
    assert!(brokers.stop(1).success());
    brokers.flip_record(1, 5);
    brokers.restart(1).await;
    brokers.until_in_sync("t").await;
    assert!(brokers.stop(3).success());

    // Each round takes at least one attempt of the repair.
    for _ in 0..3 {
        brokers.until_command("cluster elect", 0, "").await;
        brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
        brokers.until_command("cluster health", 1, "t-0 from offset 5 to before 6").await;
    }

    brokers.restart(3).await;
    brokers.until_command("cluster health", 0, "").await;
}

/// Starts a topic whose writes need both of its replicas, with these records damaged on these brokers.
async fn without_replica_to_spare(damaged: &[(i32, i64)]) -> Option<Brokers> {
    let mut brokers = Brokers::filled(&[1, 2], &[("min.insync.replicas", "2")]).await?;
    brokers.restart_all_after(|it| damaged.iter().for_each(|(id, at)| it.flip_record(*id, *at))).await;
    brokers.until_in_sync("t").await;
    Some(brokers)
}

/// Lets the leader read its log, until health has `advice`.
async fn until_health_advises(brokers: &Brokers, advice: &str) {
    eventually("health has the advice", async || {
        brokers.command("cluster elect");
        let _ = consume(&mut brokers.leader_of_t().await, "t", 0, 0).await;
        let (_, output) = brokers.command("cluster health");
        output.contains(advice).then_some(()).ok_or(output)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_that_would_stop_writes_waits_for_the_replica_that_health_advises() {
    const ADVICE: &str = "topic reassign t --replication-factor 3";
    let Some(brokers) = without_replica_to_spare(&[(1, 5)]).await else { return };
    until_health_advises(&brokers, ADVICE).await;
    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;

    pause(Duration::from_secs(3)).await;
    let last = brokers.put("new", Some("v")).await;
    brokers.until_command("cluster health", 1, "t-0 from offset 5 to before 6").await;

    brokers.until_command(ADVICE, 0, "").await;
    brokers.until_command("cluster health", 0, "").await;
    brokers.until_led_by(1).await;
    brokers.until_consumed(&Vec::from_iter(0..=last)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_damaged_replicas_that_writes_need_repair_each_other_with_a_lower_min_insync_replicas() {
    let Some(brokers) = without_replica_to_spare(&[(1, 20), (2, 3)]).await else { return };
    until_health_advises(&brokers, "lower min.insync.replicas to 1").await;

    brokers.until_command("topic alter t -c min.insync.replicas=1", 0, "").await;
    brokers.until_consumed(&Vec::from_iter(0..RECORDS)).await;
    brokers.until_command("cluster health", 0, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_checks_its_log_no_faster_than_the_replication_throttle_allows() {
    let Some(mut brokers) = Brokers::filled(&[1, 2], &[]).await else { return };
    brokers.alter_broker(2, 2, "leader.replication.throttled.rate", Some("1")).await;
    assert!(brokers.stop(1).success());
    brokers.flip_record(1, 5);

    let restarted = Instant::now();
    brokers.restart(1).await;
    until_health_advises(&brokers, "t-0 from offset 5 to before 6").await;
    brokers.until_command("cluster health", 0, "").await;
    // The longest pause of a throttle is its window of 11 s.
    assert!(restarted.elapsed() > Duration::from_secs(11), "{:?}", restarted.elapsed());
}

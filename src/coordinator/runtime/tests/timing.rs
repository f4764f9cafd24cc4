//! Deadlines.

use futures_util::FutureExt as _;
use ketcd_base::types::Moment;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::runtime::testing::memory::MemoryLog;

#[tokio::test]
async fn expired_deadline_is_handled_without_a_request() {
    let log = MemoryLog::new();
    let coordinator = coordinator_with(options(), 20, Clock::system());
    let stop = CancellationToken::new();
    // The task sleeps without a deadline before there is a shard.
    let timers = tokio::spawn(Arc::clone(&coordinator).run_timers(stop.clone()));
    tokio::task::yield_now().await;
    lead(&coordinator, &log, 1);
    assert_eq!(in_time(next(&coordinator, "a")).await, Ok(-1));
    stop.cancel();
    in_time(timers).await.unwrap();
}

#[tokio::test]
async fn timer_of_an_old_epoch_has_no_effect() {
    let log = MemoryLog::new();
    let clock = Clock::manual(1_000_000);
    let coordinator = coordinator_with(options(), WAIT_MS, clock.clone());
    lead(&coordinator, &log, 1);
    let parked = next(&coordinator, "a");
    let old = Arc::clone(coordinator.shards.load().get(&0).unwrap());
    assert!(old.deadline() < Moment::NEVER);
    lead(&coordinator, &log, 2);
    assert_eq!(in_time(parked).await, Err(ErrorCode::NotCoordinator));
    let before = log.epochs().len();
    clock.advance(Duration::from_secs(3600));
    old.tick();
    assert_eq!(old.deadline(), Moment::NEVER);
    assert_eq!(log.epochs().len(), before);
}

/// Otherwise the state would be dropped and loaded again until the replicas are back.
#[tokio::test]
async fn expired_deadline_waits_until_enough_replicas_are_in_sync() {
    let log = MemoryLog::new();
    let clock = Clock::manual(1_000_000);
    let coordinator = coordinator_with(options(), 20, clock.clone());
    lead(&coordinator, &log, 1);
    let mut parked = next(&coordinator, "a");
    let shard = Arc::clone(coordinator.shards.load().get(&0).unwrap());
    log.set_in_sync(false);
    clock.advance(Duration::from_millis(20));
    shard.tick();
    assert!((&mut parked).now_or_never().is_none());
    let again = shard.deadline();
    assert!(again > coordinator.shared.now().moment && again < Moment::NEVER);
    log.set_in_sync(true);
    shard.tick();
    assert_eq!(in_time(parked).await, Ok(-1));
    assert_eq!(coordinator.totals().dropped, 0);
}

//! When answers are sent, and the order of turns in the log.

use futures_util::FutureExt as _;

use super::*;
use crate::runtime::ShardLogError;
use crate::runtime::batches::{self, Replayed};
use crate::runtime::testing::memory::MemoryLog;

/// The values in the log, oldest first.
fn written(log: &MemoryLog) -> Vec<i64> {
    let mut counters = Counters::default();
    let mut replayed = Replayed::default();
    for batch in log.batches() {
        batches::replay(&batch, &mut replayed, &mut counters);
    }
    assert_eq!(replayed.broken, 0);
    counters.replayed
}

#[tokio::test]
async fn answer_is_sent_only_when_its_records_are_below_the_high_watermark() {
    let log = MemoryLog::new();
    log.hold_commits();
    let coordinator = coordinator(&log);
    let mut changed = set(&coordinator, "a", 7);
    // A request that writes nothing waits for the records written before it.
    let mut read = get(&coordinator, "a");
    tokio::task::yield_now().await;
    assert_eq!(written(&log), [7]);
    assert!(changed.as_mut().now_or_never().is_none());
    assert!(read.as_mut().now_or_never().is_none());
    log.commit();
    assert_eq!(in_time(changed).await, Ok(()));
    assert_eq!(in_time(read).await, Ok(7));
}

#[tokio::test]
async fn turn_is_appended_only_after_all_earlier_turns() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    log.hold_appends();
    let first = set(&coordinator, "a", 1);
    let second = set(&coordinator, "a", 2);
    let read = get(&coordinator, "a");
    let third = set(&coordinator, "a", 3);
    tokio::task::yield_now().await;
    assert_eq!(log.held_appends(), 1);
    log.let_append();
    for changed in [in_time(first).await, in_time(second).await, in_time(third).await] {
        assert_eq!(changed, Ok(()));
    }
    assert_eq!(in_time(read).await, Ok(2));
    assert_eq!(written(&log), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn log_order_matches_state_order_with_many_threads() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    let writers = (0..8).map(|writer| {
        let coordinator = Arc::clone(&coordinator);
        tokio::spawn(async move {
            for round in 0..100 {
                assert_eq!(set(&coordinator, "a", writer * 1000 + round).await, Ok(()));
            }
        })
    });
    in_time(futures_util::future::join_all(writers)).await.into_iter().for_each(Result::unwrap);
    let written = written(&log);
    assert_eq!(written.len(), 800);
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(*written.last().unwrap()));
}

#[tokio::test]
async fn failed_append_drops_and_reloads_the_shard() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    assert_eq!(in_time(set(&coordinator, "a", 1)).await, Ok(()));
    let parked = next(&coordinator, "other");
    log.fail_next(ShardLogError::Unusable("the disk is full".into()));
    assert_eq!(in_time(set(&coordinator, "a", 2)).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(in_time(parked).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(in_time(get(&coordinator, "a")).await, Err(ErrorCode::CoordinatorLoadInProgress));
    loaded(&coordinator).await;
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(1));
    assert_eq!(coordinator.totals().dropped, 1);
}

#[tokio::test]
async fn too_few_replicas_return_coordinator_not_available() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    log.fail_next(ShardLogError::NotEnoughReplicas);
    assert_eq!(in_time(set(&coordinator, "a", 2)).await, Err(ErrorCode::CoordinatorNotAvailable));
}

#[tokio::test]
async fn too_few_replicas_do_not_affect_requests_without_records() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    assert_eq!(in_time(set(&coordinator, "a", 1)).await, Ok(()));
    log.set_in_sync(false);
    assert_eq!(in_time(set(&coordinator, "a", 2)).await, Err(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(1));
    log.set_in_sync(true);
    assert_eq!(in_time(set(&coordinator, "a", 3)).await, Ok(()));
    assert_eq!(coordinator.totals().dropped, 0);
}

#[tokio::test]
async fn change_times_out_on_slow_replicas_but_is_not_undone() {
    let log = MemoryLog::new();
    log.hold_commits();
    let commit_timeout = Duration::from_millis(20);
    let options = RuntimeOptions { commit_timeout, ..options() };
    let clock = Clock::manual(1_000_000);
    let coordinator = coordinator_with(options, WAIT_MS, clock.clone());
    lead(&coordinator, &log, 1);
    let mut changed = set(&coordinator, "a", 7);
    clock.advance(commit_timeout - Duration::from_millis(1));
    assert!(tokio::time::timeout(commit_timeout * 2, &mut changed).await.is_err(), "not before the timeout");
    clock.advance(Duration::from_millis(1));
    assert_eq!(in_time(changed).await, Err(ErrorCode::CoordinatorNotAvailable));
    let parked = next(&coordinator, "other");
    let read = get(&coordinator, "a");
    clock.advance(commit_timeout);
    assert_eq!(in_time(read).await, Err(ErrorCode::CoordinatorNotAvailable));
    log.commit();
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(7), "the shard was not loaded again");
    assert!(parked.now_or_never().is_none(), "a parked request does not time out");
}

#[tokio::test]
async fn change_fails_if_leader_epoch_changes_between_append_and_answer() {
    let log = MemoryLog::new();
    log.hold_commits();
    let coordinator = coordinator(&log);
    let changed = set(&coordinator, "a", 7);
    log.lead_in(LeaderEpoch(2));
    log.commit();
    assert_eq!(in_time(changed).await, Err(ErrorCode::NotCoordinator));
}

#[tokio::test]
async fn stop_ends_parked_requests_but_answers_pending_changes() {
    let log = MemoryLog::new();
    log.hold_commits();
    let coordinator = coordinator(&log);
    let parked = next(&coordinator, "other");
    let changed = set(&coordinator, "a", 7);
    coordinator.stop();
    assert_eq!(in_time(parked).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(in_time(set(&coordinator, "a", 8)).await, Err(ErrorCode::NotCoordinator));
    log.commit();
    assert_eq!(in_time(changed).await, Ok(()));
}

#[tokio::test]
async fn request_for_a_key_of_another_coordinator_is_refused() {
    let coordinator = coordinator_with(options(), WAIT_MS, Clock::system());
    let nowhere = in_time(get(&coordinator, "a")).await;
    assert_eq!(nowhere, Err(ErrorCode::CoordinatorNotAvailable), "there is no topic");
    coordinator.lead(3, Vec::new());
    assert_eq!(in_time(get(&coordinator, "a")).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(in_time(count(&coordinator)).await, Ok(0));
}

/// The log refused an append although this broker still leads, in the same epoch.
#[tokio::test]
async fn shard_that_was_dropped_is_loaded_again_with_the_next_image() {
    let log = MemoryLog::new();
    let coordinator = coordinator(&log);
    assert_eq!(in_time(set(&coordinator, "a", 1)).await, Ok(()));
    log.fail_next(ShardLogError::NotLeader(LeaderEpoch(1)));
    assert_eq!(in_time(set(&coordinator, "a", 2)).await, Err(ErrorCode::NotCoordinator));
    assert_eq!(in_time(get(&coordinator, "a")).await, Err(ErrorCode::NotCoordinator));
    lead(&coordinator, &log, 1);
    loaded(&coordinator).await;
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(1));
}

//! Checks the ISRs of the partitions that this broker leads, writes their changes to etcd in batches, and
//! passes the outcomes back to the partitions. [`Leader`] decides the changes.
//!
//! A partition is checked when it requests a check, and periodically for as long as it is not idle. Requests
//! come in two queues. *Busy* partitions, which clients use, are checked at once. *Idle* partitions are
//! checked one batch at a time. For example, when a follower of 10,000 unused partitions fails, their changes
//! go to etcd in batches of at most 1,024, and each batch first lets this broker's elections finish.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::ElectionLabel;
use ketcd_base::types::{LeaderEpoch, task};
use ketcd_base::{debug, warn};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_replication::leader::Leader;
use ketcd_replication::{Partition, PartitionSet};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::offline::{self, RETRY_AFTER};
use super::{Replicas, links};
use crate::context::BrokerContext;
use crate::context::health::LASTING;

/// The lower bound of the interval at which partitions are checked for lagging followers. Within its bounds,
/// the interval is a quarter of `replica.lag.time.max.ms`.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The upper bound of the interval at which partitions are checked for lagging followers.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The largest number of idle partitions in one batch.
const IDLE_BATCH: usize = 1_024;
/// The pause after a full batch of idle partitions, if none of its changes was written or if a broker is
/// stopping.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// Checks ISRs and writes their changes until `stop` is cancelled. Then waits for the batches that are still
/// in progress.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    let checks = Checks {
        replicas,
        again: PartitionSet::default(),
        failed: Arc::default(),
        batches: TaskTracker::new(),
    };
    let writes = links::watch_writes(&checks.replicas.cx, &checks.again);
    let changes = links::follow_changes(&checks.replicas);
    let all =
        async { tokio::join!(checks.of_busy(), checks.of_idle(), checks.retry_failed(), writes, changes) };
    stop.run_until_cancelled(all).await;

    checks.batches.close();
    checks.batches.wait().await;
}

struct Checks {
    replicas: Arc<Replicas>,
    /// The partitions that are not idle, and are checked again at the next interval. Other partitions cost
    /// nothing until they request a check.
    again: PartitionSet,
    /// The partitions whose last change was rejected or has an unknown outcome.
    failed: Arc<PartitionSet>,
    batches: TaskTracker,
}

impl Checks {
    /// Checks the busy partitions when they request it, and at each interval. Their batches run concurrently,
    /// so that a slow batch does not delay other partitions.
    async fn of_busy(&self) {
        let lag_max = self.replicas.cx.broker_config().replication.lag_max;
        let mut intervals =
            tokio::time::interval((lag_max / 4).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX));
        intervals.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = intervals.tick() => self.check_again(),
                partitions = self.replicas.partition_events.busy.next(usize::MAX) => {
                    drop(self.check(partitions));
                }
            }
            tokio::task::yield_now().await;
        }
    }

    fn check_again(&self) {
        let partitions = self.again.take(usize::MAX);
        partitions.iter().for_each(|partition| partition.begin_check_interval());
        let (busy, idle): (Vec<_>, Vec<_>) = partitions.into_iter().partition(|one| one.log().is_open());
        idle.iter().for_each(|partition| self.replicas.partition_events.idle.add(partition));
        drop(self.check(busy));
    }

    /// Checks the idle partitions, one batch at a time. No batch begins while this broker runs elections:
    /// after the loss of a broker, the partitions without a leader need etcd first.
    async fn of_idle(&self) {
        loop {
            let partitions = self.replicas.partition_events.idle.next(IDLE_BATCH).await;
            drop(self.replicas.elections.campaign.lock().await);
            let is_full = partitions.len() == IDLE_BATCH;
            let Some(batch) = self.check(partitions) else {
                tokio::task::yield_now().await;
                continue;
            };

            // Batches that etcd cannot take fail immediately. Without a pause, their retries would keep a
            // core busy.
            let has_failed = batch.await.is_ok_and(|written| written == 0);
            if is_full && (has_failed || self.is_a_broker_stopping()) {
                tokio::time::sleep(IDLE_PAUSE).await;
            }
        }
    }

    /// Returns whether any broker is shutting down. The partitions that it hands over need etcd more urgently
    /// than idle partitions do.
    fn is_a_broker_stopping(&self) -> bool {
        self.replicas.cx.image().brokers.values().any(|live| live.stopping)
    }

    /// Requests another check for the partitions whose changes have failed. All of them share one timer. With
    /// a timer for each failure, a partition that keeps requesting checks during an outage of etcd would
    /// retry more and more often.
    async fn retry_failed(&self) {
        loop {
            let mut partitions = self.failed.next(usize::MAX).await;
            tokio::time::sleep(RETRY_AFTER).await;

            partitions.extend(self.failed.take(usize::MAX));
            for partition in partitions {
                partition.request_isr_check();
            }
        }
    }

    /// Checks `partitions`, and begins to write the changes that they need. Returns the task that writes the
    /// changes of leaders, if there are any. Its result is the number of written changes.
    fn check(&self, partitions: Vec<Arc<Partition>>) -> Option<task::Output<usize>> {
        let Self { replicas, again, failed, batches } = self;
        let offline_changes = offline::take_changes(&replicas.cx, &partitions);
        if !offline_changes.is_empty() {
            task::spawn_tracked(batches, offline::send(Arc::clone(replicas), offline_changes));
        }
        let taken = take_changes(&replicas.cx, &partitions);
        for partition in partitions.iter().filter(|partition| !partition.is_idle()) {
            again.add(partition);
            // Let the health report watch a partition whose wait may become a problem before the next check.
            let waits = !partition.waits_for(LASTING.saturating_sub(CHECK_INTERVAL_MAX)).is_empty();
            if waits || partition.with_leader(Leader::is_cut_off) == Some(true) {
                replicas.partition_events.troubled.add(partition);
            }
        }

        if taken.is_empty() {
            return None;
        }
        let batch = send(Arc::clone(&replicas.cx), taken, Arc::clone(failed));
        Some(task::run_on(&Handle::current(), batches.track_future(batch)))
    }
}

/// A change of a partition record that is being sent to etcd.
struct SentChange {
    partition: Arc<Partition>,
    /// The leader epoch in which the change was proposed, if the leader waits for the outcome. It is `None`
    /// for a change that only concerns tiered storage.
    epoch: Option<LeaderEpoch>,
    change: PartitionChange,
}

fn take_changes(cx: &BrokerContext, partitions: &[Arc<Partition>]) -> Vec<SentChange> {
    let image = cx.image();
    let me = cx.replica_entry();
    // A thread that a disk blocks makes the links to the followers look broken. The links are ignored then,
    // because the thread is replaced after the same time (rule B5).
    let links = if cx.log_dirs.may_have_blocked_threads() { Arc::default() } else { cx.links.table() };
    let take = |partition: &Arc<Partition>| {
        if cx.links.has_early_reactions() {
            partition.observe_links(&links, &image);
        }
        let (change, epoch) = match partition.take_isr_change(&image) {
            Some((change, epoch)) => (change, Some(epoch)),
            None => (partition.next_tier_change(&image, me)?, None),
        };
        debug!(partition = %partition.name(), why = change.value.value.why, "ISR change");
        Some(SentChange { partition: Arc::clone(partition), epoch, change })
    };
    partitions.iter().filter_map(take).collect()
}

/// Writes the changes to etcd, and passes the outcomes to the partitions. Adds the partitions whose changes
/// were not written to `failed`, and returns the number of written changes.
async fn send(cx: Arc<BrokerContext>, taken: Vec<SentChange>, failed: Arc<PartitionSet>) -> usize {
    let image = cx.image();
    let moves: Vec<_> = taken.iter().map(|sent| moves(&image, &sent.change)).collect();
    let changes = taken.iter().map(|sent| sent.change.clone()).collect();
    if taken.iter().any(is_hand_over) {
        // The fault that has cut this broker off from its followers may keep these changes from reaching etcd
        // too (rule L17).
        cx.metadata.resign_if_large_requests_fail();
    }
    let outcomes = cx.metadata.change_partitions(changes).await;
    report_hand_overs(&taken, &outcomes);

    let mut written = 0;
    for ((sent, outcome), (left, joined)) in taken.into_iter().zip(&outcomes).zip(moves) {
        let SentChange { partition, epoch, change } = sent;
        if let Some(epoch) = epoch {
            partition.isr_outcome(epoch, change.read, outcome);
        }
        if matches!(outcome, PartitionOutcome::Written(_)) {
            written += 1;
            events::ISR_SHRINKS.add(left.into());
            events::ISR_EXPANDS.add(joined.into());
        } else {
            events::ISR_FAILED_CHANGES.count();
            debug!(partition = %partition.name(), ?outcome, "ISR change not made");
            failed.add(&partition);
        }
    }
    written
}

fn is_hand_over(sent: &SentChange) -> bool {
    sent.epoch.is_some_and(|epoch| epoch != sent.change.value.value.leader_epoch)
}

fn report_hand_overs(taken: &[SentChange], outcomes: &[PartitionOutcome]) {
    let mut partitions = 0_usize;
    for (sent, outcome) in taken.iter().zip(outcomes) {
        if is_hand_over(sent) && matches!(outcome, PartitionOutcome::Written(_)) {
            events::elected(ElectionLabel::LeaderTransfer);
            partitions += 1;
        }
    }
    if partitions > 0 {
        warn!(partitions, "handed leaderships over: this broker reaches too few of their replicas");
    }
}

/// Returns whether replicas leave the ISR by `change`, and whether replicas join it, for the metrics.
fn moves(image: &ClusterImage, change: &PartitionChange) -> (bool, bool) {
    let state = image.partition(change.topic, change.partition);
    let old = state.map_or(&[][..], |state| &state.isr);
    let new = &change.value.value.isr;
    let lacks = |all: &[ReplicaEntry], entry: &ReplicaEntry| all.iter().all(|other| other.id != entry.id);
    (old.iter().any(|entry| lacks(new, entry)), new.iter().any(|entry| lacks(old, entry)))
}

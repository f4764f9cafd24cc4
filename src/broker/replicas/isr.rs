//! Sends ISR changes of the partitions that this broker leads to etcd in batches, and reports the outcomes to the partitions.
//! [`Leader`] decides the changes.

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

/// Bounds of the interval at which partitions are checked for followers that lag.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// Most idle partitions in one batch.
const IDLE_BATCH: usize = 1_024;
/// Pause after a full batch that has failed, or while a broker stops.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// Runs until `stop`.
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
    /// Partitions that are not idle and must be checked again. The others cost nothing until they request a check.
    again: PartitionSet,
    /// Partitions whose last change was not made.
    failed: Arc<PartitionSet>,
    batches: TaskTracker,
}

impl Checks {
    /// Batches run concurrently, so that a slow one does not delay other partitions.
    async fn of_busy(&self) {
        let lag_max = self.replicas.cx.broker_config().replication.lag_max;
        let mut intervals =
            tokio::time::interval((lag_max / 4).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX));
        intervals.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = intervals.tick() => self.check_again(),
                partitions = self.replicas.partition_events.busy.next(usize::MAX) => drop(self.check(partitions)),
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

    /// One batch at a time, and none during elections: after the loss of a broker, partitions without a leader need etcd first.
    async fn of_idle(&self) {
        loop {
            let partitions = self.replicas.partition_events.idle.next(IDLE_BATCH).await;
            drop(self.replicas.elections.campaign.lock().await);
            let is_full = partitions.len() == IDLE_BATCH;
            let Some(batch) = self.check(partitions) else {
                tokio::task::yield_now().await;
                continue;
            };

            // Batches that etcd cannot take fail immediately, and would fill a core.
            let has_failed = batch.await.is_ok_and(|written| written == 0);
            if is_full && (has_failed || self.is_a_broker_stopping()) {
                tokio::time::sleep(IDLE_PAUSE).await;
            }
        }
    }

    /// The partitions that a stopping broker hands over need etcd first.
    fn is_a_broker_stopping(&self) -> bool {
        self.replicas.cx.image().brokers.values().any(|live| live.stopping)
    }

    /// All share one timer. With one for each failure, a partition that asks for checks during an outage of etcd would retry ever more often.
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

    /// Returns the task that sends the changes of ISRs, if there are any.
    fn check(&self, partitions: Vec<Arc<Partition>>) -> Option<task::Output<usize>> {
        let Self { replicas, again, failed, batches } = self;
        let offline_changes = offline::take_changes(&replicas.cx, &partitions);
        if !offline_changes.is_empty() {
            task::spawn_tracked(batches, offline::send(Arc::clone(replicas), offline_changes));
        }
        let taken = take_changes(&replicas.cx, &partitions);
        for partition in partitions.iter().filter(|partition| !partition.is_idle()) {
            again.add(partition);
            // It may become a problem before the next check.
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

/// A change that is being sent.
struct SentChange {
    partition: Arc<Partition>,
    /// The leader epoch, if the leader waits for the outcome.
    epoch: Option<LeaderEpoch>,
    change: PartitionChange,
}

fn take_changes(cx: &BrokerContext, partitions: &[Arc<Partition>]) -> Vec<SentChange> {
    let image = cx.image();
    let me = cx.replica_entry();
    // A blocked thread looks like broken links to the followers, but it is replaced after the same time (rule B5).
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

/// Returns how many changes were written.
async fn send(cx: Arc<BrokerContext>, taken: Vec<SentChange>, failed: Arc<PartitionSet>) -> usize {
    let image = cx.image();
    let moves: Vec<_> = taken.iter().map(|sent| moves(&image, &sent.change)).collect();
    let changes = taken.iter().map(|sent| sent.change.clone()).collect();
    if taken.iter().any(is_hand_over) {
        // What has cut this broker off from its followers may stop these changes too.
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

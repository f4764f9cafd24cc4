//! Sends ISR changes of the led partitions to etcd in batches, and reports the outcomes to the partitions.
//! [`Leader`](crate::replication::leader::Leader) decides the changes.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::Broker;
use super::withdrawals::{self, RETRY_AFTER};
use crate::metadata::PartitionOutcome;
use crate::metadata::image::{ClusterImage, ReplicaEntry};
use crate::metadata::txn::partitions::PartitionChange;
use crate::replication::Partition;
use crate::telemetry::events;
use crate::types::LeaderEpoch;

/// Bounds of the interval at which every led partition is checked for followers that lag.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Runs until `stop`. Batches run concurrently, so that a slow one does not delay other partitions.
pub async fn run(broker: Arc<Broker>, stop: CancellationToken) {
    let every =
        (broker.broker_config().replication.lag_max / 4).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
    let mut checks = tokio::time::interval(every);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let batches = TaskTracker::new();
    loop {
        let partitions = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = broker.isr_checks.queued() => broker.isr_checks.take(),
            _ = checks.tick() => broker.partitions().all(),
        };
        let withdrawn = withdrawals::take_changes(&broker, &partitions);
        if !withdrawn.is_empty() {
            batches.spawn(withdrawals::send(Arc::clone(&broker), withdrawn));
        }
        withdrawals::repair(&broker, &partitions, &batches);
        let taken = take_changes(&broker, partitions);
        if !taken.is_empty() {
            batches.spawn(send(Arc::clone(&broker), taken));
        }
    }
    batches.close();
    batches.wait().await;
}

/// A change that is being sent, with its partition and leader epoch.
type SentChange = (Arc<Partition>, LeaderEpoch, PartitionChange);

fn take_changes(broker: &Broker, partitions: Vec<Arc<Partition>>) -> Vec<SentChange> {
    let image = broker.image();
    let take = |partition: Arc<Partition>| {
        let (change, epoch) = partition.take_isr_change(&image)?;
        debug!(partition = %partition.name(), why = change.value.value.why, "ISR change");
        Some((partition, epoch, change))
    };
    partitions.into_iter().filter_map(take).collect()
}

async fn send(broker: Arc<Broker>, taken: Vec<SentChange>) {
    let image = broker.image();
    let moves: Vec<_> = taken.iter().map(|(.., change)| moves(&image, change)).collect();
    let changes = taken.iter().map(|(.., change)| change.clone()).collect();
    let outcomes = broker.metadata().change_partitions(changes).await;
    let mut again = Vec::new();
    for (((partition, epoch, change), outcome), (left, joined)) in taken.into_iter().zip(&outcomes).zip(moves)
    {
        partition.isr_outcome(epoch, change.read, outcome);
        if matches!(outcome, PartitionOutcome::Written(_)) {
            events::ISR_SHRINKS.add(left.into());
            events::ISR_EXPANDS.add(joined.into());
        } else {
            events::ISR_FAILED_CHANGES.count();
            debug!(partition = %partition.name(), ?outcome, "ISR change not made");
            again.push(partition);
        }
    }
    if !again.is_empty() {
        tokio::time::sleep(RETRY_AFTER).await;
        for partition in again {
            partition.request_isr_check();
        }
    }
}

/// Returns whether replicas leave the ISR by `change`, and whether replicas join it, for the metrics.
fn moves(image: &ClusterImage, change: &PartitionChange) -> (bool, bool) {
    let state = image.partition(change.topic, change.partition);
    let (old, new) = (state.map_or(&[][..], |state| &state.isr), &change.value.value.isr);
    let lacks = |all: &[ReplicaEntry], entry: &ReplicaEntry| all.iter().all(|other| other.id != entry.id);
    (old.iter().any(|entry| lacks(new, entry)), new.iter().any(|entry| lacks(old, entry)))
}

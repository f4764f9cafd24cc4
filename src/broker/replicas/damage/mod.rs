//! Replicas with damaged or missing records, and records that no replica has (rule S9).
//!
//! A replica with a hole keeps its files, stays in the ISR and serves its other records. If it leads, it hands over. As a follower it asks the
//! leader to check all that it would cut, and only then cuts and fetches. What no replica has is reported until an operator gives it up.

pub(super) mod checks;
mod leading;
mod repair;
pub(crate) mod reported;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::TopicPartition;
use ketcd_replication::{Partition, PartitionSet};
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use self::repair::Repair;
use super::Replicas;

/// Interval of the attempts.
const PACE: Duration = Duration::from_secs(1);

/// Repairs and reports until `stop`.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    stop.run_until_cancelled(async { tokio::join!(repair_all(&replicas), replicas.keep_reported()) }).await;
    replicas.store_reported().await;
}

/// Runs one task for each bad replica.
async fn repair_all(replicas: &Arc<Replicas>) {
    let mut tasks = JoinSet::new();
    let mut under_way: BTreeMap<TopicPartition, AbortHandle> = BTreeMap::new();
    // A task that is under way may end without having seen the reason for which its partition was queued.
    let deferred = PartitionSet::default();
    let mut rounds = tokio::time::interval(PACE);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        let due = tokio::select! {
            _ = rounds.tick() => {
                while tasks.try_join_next().is_some() {}
                under_way.retain(|_, task| !task.is_finished());
                replicas.forget_old_checks();
                [replicas.with_holes(), deferred.take(usize::MAX)].concat()
            }
            queued = replicas.partition_events.to_repair.next(usize::MAX) => queued,
        };

        for partition in due {
            let name = partition.name().clone();
            if under_way.get(&name).is_some_and(|task| !task.is_finished()) {
                deferred.add(&partition);
            } else {
                under_way.insert(name, tasks.spawn(attend(Arc::clone(replicas), partition)));
            }
        }
    }
}

async fn attend(replicas: Arc<Replicas>, partition: Arc<Partition>) {
    if partition.check_leader(None).is_ok() {
        replicas.lead_with_holes(&partition).await;
    } else {
        Repair::new(replicas, partition).run().await;
    }
}

impl Replicas {
    fn with_holes(&self) -> Vec<Arc<Partition>> {
        let logs = self.cx.log_dirs.damaged();
        let names = logs.iter().map(|log| log.partition());
        names.filter_map(|name| self.cx.partitions.partition(name.topic.as_str(), name.partition)).collect()
    }
}

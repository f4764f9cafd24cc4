//! Repairs replicas with damaged or missing records, and reports records that no replica has (rule S9).
//!
//! A *hole* is a range of a log that is damaged or whose file is missing. A replica with a hole in its open
//! log keeps its files, stays in the ISR and serves its other records. If it leads, it hands the leadership
//! over to a better replica. As a follower, it *cuts* its log: it truncates the log before the hole and
//! fetches the rest again. Records that no replica has are reported until an operator gives them up.
//!
//! For example, broker 1 leads a log that ends at offset 100, and finds a hole from 40 to 50. It hands over
//! to broker 2 (`leading.rs`). It then asks broker 2 to read and check its own records from offset 40 on
//! (`checks.rs`). Only when that has succeeded does broker 1 leave the ISR, cut its log at 40 and fetch the
//! offsets from 40 to 100 again (`repair.rs`). Meanwhile, the health report shows the hole (`reported.rs`).

pub(super) mod checks;
mod leading;
mod other_disks;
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

/// The interval at which repairs are attempted, and at which the file `ketcd-damage` is brought up to date.
const PACE: Duration = Duration::from_secs(1);

/// Repairs damaged replicas and keeps the file `ketcd-damage` current, until `stop` is cancelled.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    stop.run_until_cancelled(async { tokio::join!(repair_all(&replicas), replicas.keep_reported()) }).await;
    replicas.store_reported().await;
}

/// Runs one task for each replica that has holes or has requested a repair.
async fn repair_all(replicas: &Arc<Replicas>) {
    let mut tasks = JoinSet::new();
    let mut under_way: BTreeMap<TopicPartition, AbortHandle> = BTreeMap::new();
    // A partition that is queued while its task runs gets another task later, because the running task may
    // end without having seen the new reason.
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

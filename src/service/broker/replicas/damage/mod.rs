//! Replicas with holes, and records that no replica has (rule S9).
//!
//! A replica with a hole keeps its files, stays in the ISR and serves its other records. If it leads, it hands over. As a follower it asks the
//! leader to check all that it would cut, and only then cuts and fetches. What no replica has is reported until an operator gives it up.

pub(super) mod checks;
mod leading;
pub(in crate::broker) mod repair;
pub(in crate::broker) mod reported;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::replication::{Partition, Role};
use crate::types::{Offset, TopicPartition};

/// Interval of the attempts.
pub(super) const PACE: Duration = Duration::from_secs(1);

/// Repairs and reports until `stop`.
pub async fn run(replicas: Arc<Replicas>, stop: CancellationToken) {
    stop.run_until_cancelled(async { tokio::join!(repair_all(&replicas), replicas.keep_reported()) }).await;
    replicas.store_reported().await;
}

async fn repair_all(replicas: &Arc<Replicas>) {
    let mut attempts = JoinSet::new();
    let mut under_way: BTreeMap<TopicPartition, AbortHandle> = BTreeMap::new();
    loop {
        while attempts.try_join_next().is_some() {}
        under_way.retain(|_, attempt| !attempt.is_finished());
        replicas.forget_old_checks();

        for partition in
            replicas.with_holes().into_iter().chain(replicas.isr_checks.outdated.take(usize::MAX))
        {
            let name = partition.name().clone();
            under_way.entry(name).or_insert_with(|| attempts.spawn(attempt(Arc::clone(replicas), partition)));
        }
        tokio::time::sleep(PACE).await;
    }
}

async fn attempt(replicas: Arc<Replicas>, partition: Arc<Partition>) {
    // An offline state that cannot be stored in etcd would hold back the high watermark.
    if partition.log().retry_bad_files().await.is_err() || !replicas.cx.is_etcd_reachable() {
        return;
    }

    if matches!(partition.role(), Role::Leader { .. }) {
        replicas.lead_with_holes(&partition).await;
    } else if let Some(from) = partition.start_of_repair()
        && let Some(leader) = replicas.leader_that_serves(&partition, from).await
        && is_intact_before(&partition, from).await
    {
        repair::cut_and_rejoin(&replicas.cx, &partition, from, leader).await;
    }
}

/// Checks the segment that a cut at `from` would make the active one. With a hole there, the next attempt begins earlier.
async fn is_intact_before(partition: &Partition, from: Offset) -> bool {
    let checked = partition.log().check_offsets(from.get() - 1..from.get()).await;
    checked.is_ok() && partition.start_of_repair() == Some(from)
}

impl Replicas {
    fn with_holes(&self) -> Vec<Arc<Partition>> {
        let logs = self.cx.log_dirs.damaged();
        let names = logs.iter().map(|log| log.partition());
        names.filter_map(|name| self.cx.partitions.partition(name.topic.as_str(), name.partition)).collect()
    }
}

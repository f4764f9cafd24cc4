//! Replaces damaged records with those of another replica (rule S9).
//!
//! The log detects the damage and does not serve the damaged records ([`crate::log::DamagedLog`]). This module takes the replica offline in
//! its partition record, truncates the log before the damage, and lets the replica return as a follower. While no other replica is in sync,
//! all undamaged records are still served. The same holds during an outage of etcd: an offline state that cannot be stored would hold back
//! the high watermark.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::{debug, error, info};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::broker::context::BrokerContext;
use crate::log::DamagedLog;
use crate::replication::Partition;
use crate::replication::offline::{self, OfflineReason, Stage};
use crate::types::TopicPartition;
use crate::types::mutation::{Mutation, mutated};

/// Interval of the checks.
const PACE: Duration = Duration::from_secs(1);

/// Repairs damaged logs until `stop`.
pub async fn run(cx: Arc<BrokerContext>, stop: CancellationToken) {
    let mut repairs = JoinSet::new();
    let mut under_way: BTreeSet<TopicPartition> = BTreeSet::new();
    loop {
        for damaged in cx.log_dirs.damaged() {
            let name = &damaged.partition;
            let Some(partition) = cx.partitions.partition(name.topic.as_str(), name.partition) else {
                continue;
            };
            let topic = partition.topic_id();
            let index = partition.name().partition;
            let is_possible =
                cx.is_etcd_reachable() && offline::has_other_in_sync(cx.image().at(topic, index), cx.id());
            if is_possible && under_way.insert(damaged.partition.clone()) {
                let cx = Arc::clone(&cx);
                repairs.spawn(async move {
                    repair(&cx, &partition, &damaged).await;
                    damaged.partition
                });
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            Some(ended) = repairs.join_next() => match ended {
                Ok(partition) => drop(under_way.remove(&partition)),
                // The partition of a repair that panicked is unknown: allow new repairs of all partitions.
                Err(_) => under_way.clear(),
            },
            () = tokio::time::sleep(PACE) => {}
        }
    }
}

/// Truncates the log only when the record no longer counts on this replica.
pub(in crate::broker) async fn repair(cx: &BrokerContext, partition: &Partition, damaged: &DamagedLog) {
    let name = partition.name();
    let mut stages = partition.take_offline(OfflineReason::Damaged);
    let reached = loop {
        if mutated(Mutation::S9CutInService) {
            break Ok(Stage::Replaceable);
        }
        let reached = stages.wait_for(|stage| *stage != Stage::Pending);
        match tokio::time::timeout(PACE, reached).await {
            Ok(reached) => break reached.map(|stage| *stage),
            // The topic was deleted.
            Err(_) if cx.partitions.topic_by_id(partition.topic_id()).is_none() => return,
            Err(_) if cx.is_etcd_reachable() => {}
            Err(_) => break Ok(Stage::Pending),
        }
    };
    match reached {
        Ok(Stage::Replaceable) => {}
        // The other replicas or etcd have gone meanwhile: serve the undamaged records again.
        Ok(Stage::LastCopy | Stage::Pending) => return partition.rejoin(),
        Err(_) => return,
    }

    if let Err(cause) = partition.set_damaged_records_aside().await {
        error!(partition = %name, %cause, "damaged records cannot be set aside, trying again");
        return tokio::time::sleep(PACE).await;
    }
    match partition.log().cut_damage().await {
        Ok(end) => {
            info!(partition = %name, from = %damaged.from, %end, "damaged records are truncated and fetched again from the leader");
            partition.rejoin();
        }
        Err(cause) => {
            error!(partition = %name, %cause, "damaged records cannot be truncated, trying again");
            truncate_later(cx, partition, damaged).await;
        }
    }
}

/// Truncates the log when that is possible again, e.g. because the disk has space. The replica stays offline until then. The log may
/// have been opened again meanwhile, and then it does not know the damage any more.
async fn truncate_later(cx: &BrokerContext, partition: &Partition, damaged: &DamagedLog) {
    loop {
        tokio::time::sleep(PACE).await;
        let is_held = cx.partitions.topic_by_id(partition.topic_id()).is_some();
        // If the log was found damaged when it was opened again, another repair brings it back online.
        if !is_held || partition.offline_state().is_none() || partition.log().damage().is_some() {
            return;
        }
        match partition.log().cut_from(damaged.segment).await {
            Ok(_) => return partition.rejoin(),
            Err(cause) => {
                debug!(partition = %partition.name(), %cause, "damaged records still cannot be truncated")
            }
        }
    }
}

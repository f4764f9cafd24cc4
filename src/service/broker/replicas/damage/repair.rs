//! Takes a follower out of its partition's record, cuts its log, and lets it fetch the records again (rule S9).

use ketcd_base::{debug, error, info};

use super::PACE;
use super::checks::leader_of;
use crate::broker::context::BrokerContext;
use crate::replication::Partition;
use crate::replication::offline::{OfflineReason, Stage};
use crate::types::mutation::{Mutation, mutated};
use crate::types::{BrokerId, Offset};

/// Truncates the log at `from` only when the record no longer counts on this replica, and still names the `leader` that has agreed.
pub(in crate::broker) async fn cut_and_rejoin(
    cx: &BrokerContext,
    partition: &Partition,
    from: Offset,
    leader: BrokerId,
) {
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
        Ok(Stage::Replaceable)
            if leader_of(cx, partition) == Some(leader) || mutated(Mutation::S9CutInService) => {}
        // That leader or etcd has gone meanwhile: serve the undamaged records again.
        Ok(_) => return partition.rejoin(),
        Err(_) => return,
    }

    if let Err(cause) = partition.set_damaged_records_aside().await {
        error!(partition = %name, %cause, "damaged records cannot be set aside, trying again");
        return tokio::time::sleep(PACE).await;
    }
    match partition.log().cut_from(from).await {
        Ok(end) => {
            info!(partition = %name, %from, %end, "damaged records are truncated and fetched again from the leader");
            partition.rejoin();
        }
        Err(cause) => {
            error!(partition = %name, %cause, "damaged records cannot be truncated, trying again");
            truncate_later(cx, partition, from).await;
        }
    }
}

/// Truncates the log when that is possible again, e.g. because the disk has space. The replica stays offline until then. The log may
/// have been opened again meanwhile, and then it does not know the damage any more.
async fn truncate_later(cx: &BrokerContext, partition: &Partition, from: Offset) {
    loop {
        tokio::time::sleep(PACE).await;
        let is_held = cx.partitions.topic_by_id(partition.topic_id()).is_some();
        // If the log was found damaged when it was opened again, another repair brings it back online.
        if !is_held || partition.offline_state().is_none() || partition.log().damage().is_some() {
            return;
        }
        if partition.log().start_of_repair().is_some_and(|earlier| earlier < from) {
            // The leader has not agreed to that cut.
            return partition.rejoin();
        }
        match partition.log().cut_from(from).await {
            Ok(_) => return partition.rejoin(),
            Err(cause) => {
                debug!(partition = %partition.name(), %cause, "damaged records still cannot be truncated")
            }
        }
    }
}

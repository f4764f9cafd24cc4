//! Removes replicas of this broker that are offline from their partition records. [`crate::replication::offline`] decides the
//! changes; the task that sends ISR changes runs this module.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::{debug, info, warn};
use tokio_util::task::TaskTracker;

use super::{Replicas, damage};
use crate::broker::context::BrokerContext;
use crate::log::Unusable;
use crate::metadata::PartitionOutcome;
use crate::metadata::txn::partitions::PartitionChange;
use crate::replication::{OfflineReason, Partition, Stage};
use crate::types::{Offset, task};

/// Pause before a partition is checked again whose change was rejected or has an unknown outcome.
pub(in crate::broker) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How long to wait until this broker has applied the written changes.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the changes for those of `partitions` that are offline.
pub(super) fn take_changes(
    cx: &BrokerContext,
    partitions: &[Arc<Partition>],
) -> Vec<(Arc<Partition>, PartitionChange)> {
    let image = cx.image();
    let me = cx.replica_entry();
    let take = |partition: &Arc<Partition>| {
        let topic = image.topics.get(&partition.topic_id())?;
        // A restored record does not tell whether this is the last copy: the election does.
        if image.is_from_backup(topic, topic.partition(partition.name().partition)?) {
            return None;
        }
        let rules = cx.election_rules(&image, topic);
        let change = partition.next_offline_change(&image, me, rules)?;
        Some((Arc::clone(partition), change))
    };
    partitions.iter().filter(|partition| partition.offline_state().is_some()).filter_map(take).collect()
}

/// Recovers those of `partitions` whose damaged logs may be truncated now, and brings them back online.
pub(in crate::broker) fn repair(
    replicas: &Arc<Replicas>,
    partitions: &[Arc<Partition>],
    tasks: &TaskTracker,
) {
    for partition in partitions.iter().filter(|partition| partition.offline_state().is_some()) {
        let Some(stage) = partition.take_repair() else { continue };
        let replicas = Arc::clone(replicas);
        let partition = Arc::clone(partition);
        task::spawn_tracked(tasks, async move {
            if !may_cut(&replicas, &partition).await {
                tokio::time::sleep(damage::PACE).await;
                partition.end_offline_change();
                return replicas.isr_checks.busy.add(&partition);
            }

            // Followers of a replicated partition compare the epochs of the remaining records. A single replica skips offsets, so that none
            // is used twice.
            let record =
                replicas.cx.image().partition(partition.topic_id(), partition.name().partition).cloned();
            let is_single = record.is_some_and(|record| record.replicas.len() == 1);
            let skip_to = if stage == Stage::LastCopy && is_single {
                Some(replicas.largest_committed(&partition).await)
            } else {
                None
            };
            let recovered = async {
                partition.set_damaged_records_aside().await?;
                partition.log().accept_damage(skip_to).await
            };
            match recovered.await {
                Ok(missing) => {
                    match missing {
                        Some(missing) if stage == Stage::LastCopy => partition.note_lost(missing),
                        _ if matches!(partition.offline_state(), Some((OfflineReason::Gone, _))) => {}
                        _ => info!(
                            partition = %partition.name(),
                            from = missing.map(|missing| missing.from.get()),
                            to = missing.map(|missing| missing.to.get()),
                            "the log is truncated before its damage; the rest is fetched from the leader"
                        ),
                    }
                    partition.rejoin();
                }
                Err(error) => {
                    warn!(partition = %partition.name(), %error, "a damaged log cannot be recovered")
                }
            }
            partition.end_offline_change();
        });
    }
}

/// Whether the log has no intact records after its damage, or the leader has shown that it can serve them.
async fn may_cut(replicas: &Replicas, partition: &Partition) -> bool {
    let Some(Unusable::Corrupt { offsets, .. }) = partition.log().damage() else { return true };
    replicas.leader_that_serves(partition, Offset::new(offsets.start).unwrap_or_default()).await.is_some()
}

/// Sends the changes. Whatever the outcome, the partitions are checked again: the image shows their stage.
pub(in crate::broker) async fn send(replicas: Arc<Replicas>, taken: Vec<(Arc<Partition>, PartitionChange)>) {
    let (partitions, changes): (Vec<_>, Vec<_>) = taken.into_iter().unzip();
    let outcomes = replicas.cx.metadata.change_partitions(changes).await;
    let revisions = outcomes.iter().filter_map(|outcome| match outcome {
        PartitionOutcome::Written(epoch) => Some(epoch.get()),
        _ => None,
    });
    let written = revisions.clone().count();
    if let Some(revision) = revisions.max() {
        info!(partitions = written, "replicas of this broker are marked offline in etcd");
        // A late image only causes another check.
        let _ = replicas.cx.wait_until_applied(revision, APPLIED_TIMEOUT).await;
    }
    if written < partitions.len() {
        debug!(?outcomes, "some replicas could not be marked offline, trying again");
        tokio::time::sleep(RETRY_AFTER).await;
    }
    for partition in partitions {
        partition.end_offline_change();
        replicas.isr_checks.busy.add(&partition);
    }
}

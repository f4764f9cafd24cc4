//! Removes this broker's offline replicas from the ISR in their partition records in etcd, so that other
//! replicas take over. [`ketcd_replication::offline`] decides the changes, and the task that sends ISR
//! changes calls the functions here.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::{debug, info};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_replication::Partition;

use super::Replicas;
use crate::context::BrokerContext;

/// The pause before a partition is checked again after etcd has rejected its change, or after the outcome of
/// the change stayed unknown.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How long to wait until this broker has applied the written changes.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the changes of partition records that the offline replicas among `partitions` need, and marks
/// those changes as sent.
pub(super) fn take_changes(
    cx: &BrokerContext,
    partitions: &[Arc<Partition>],
) -> Vec<(Arc<Partition>, PartitionChange)> {
    let image = cx.image();
    let me = cx.replica_entry();
    let take = |partition: &Arc<Partition>| {
        let topic = image.topics.get(&partition.topic_id())?;
        // A partition record from a backup does not show whether this replica is the last copy. The election
        // after the restore finds that out.
        if image.is_from_backup(topic, topic.partition(partition.name().partition)?) {
            return None;
        }
        let rules = cx.election_rules(&image, topic);
        let change = partition.next_offline_change(&image, me, rules)?;
        Some((Arc::clone(partition), change))
    };
    partitions.iter().filter(|partition| partition.offline_state().is_some()).filter_map(take).collect()
}

/// Writes the changes to etcd. Whatever the outcome, the partitions are then checked again, because the image
/// shows how far their removal has come.
pub(crate) async fn send(replicas: Arc<Replicas>, taken: Vec<(Arc<Partition>, PartitionChange)>) {
    let (partitions, changes): (Vec<_>, Vec<_>) = taken.into_iter().unzip();
    let outcomes = replicas.cx.metadata.change_partitions(changes).await;
    let revisions = outcomes.iter().filter_map(|outcome| match outcome {
        PartitionOutcome::Written(epoch) => Some(epoch.get()),
        _ => None,
    });
    let written = revisions.clone().count();
    if let Some(revision) = revisions.max() {
        info!(partitions = written, "replicas of this broker are marked offline in etcd");
        // The timeout is harmless: an image that comes late only causes another check.
        let _ = replicas.cx.wait_until_applied(revision, APPLIED_TIMEOUT).await;
    }
    if written < partitions.len() {
        debug!(?outcomes, "some replicas could not be marked offline, trying again");
        tokio::time::sleep(RETRY_AFTER).await;
    }
    for partition in partitions {
        partition.end_offline_change();
        replicas.partition_events.busy.add(&partition);
    }
}

//! Removes replicas of this broker that are offline from their partition records. [`crate::replication::offline`] decides the
//! changes; the task that sends ISR changes runs this module.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_base::{debug, info, warn};
use tokio_util::task::TaskTracker;

use super::Replicas;
use crate::broker::context::BrokerContext;
use crate::broker::peers::BrokerRequest;
use crate::client::{BrokerConn, ClientError};
use crate::coordinator::group::OFFSETS_TOPIC;
use crate::coordinator::group::command::{GroupKind, Name};
use crate::coordinator::runtime::AnyCoordinator as _;
use crate::metadata::PartitionOutcome;
use crate::metadata::txn::partitions::PartitionChange;
use crate::replication::{OfflineReason, Partition, Stage};
use crate::types::{Offset, task};

/// Pause before a partition is checked again whose change was rejected or has an unknown outcome.
pub(in crate::broker) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How long to wait for coordinators: the offsets that groups committed show how far a lost log reached.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(10);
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
            // Followers of a replicated partition compare the epochs of the remaining records. A single replica skips offsets, so that none
            // is used twice.
            let record =
                replicas.cx.image().partition(partition.topic_id(), partition.name().partition).cloned();
            let is_single = record.is_some_and(|record| record.replicas.len() == 1);
            let skip_to = if stage == Stage::LastCopy && is_single {
                Some(largest_committed(&replicas, &partition).await)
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

/// Returns the largest offset that a group committed for a partition, or that a share group has reached: the log reached at least that far.
async fn largest_committed(replicas: &Replicas, replica: &Partition) -> Offset {
    let partition = replica.name();
    // Wait for the roles of the current image, so that the partitions of the offsets topic are known.
    let _ = replicas.cx.wait_until_applied(replicas.cx.image().revision, GROUPS_TIMEOUT).await;
    let topic = partition.topic.as_str();
    let index = partition.partition;
    if topic == OFFSETS_TOPIC {
        return Offset::default();
    }
    let coordinator = &replicas.coordinators.group;
    let loaded = async {
        while coordinator.shard_counts().0 != coordinator.shard_counts().1 {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    };
    let mut is_complete = tokio::time::timeout(GROUPS_TIMEOUT, loaded).await.is_ok();
    let mut largest = 0;
    let mut share_groups = Vec::new();
    let image = replicas.cx.image();
    coordinator.inspect(|shard| {
        let all = shard.offsets().iter(&image);
        let of_this = all.filter(|(_, name, at, _)| ***name == *topic && *at == index);
        largest = of_this.map(|(.., offset)| offset).fold(largest, i64::max);
        share_groups.extend(shard.listed().filter(|it| it.kind == GroupKind::Share).map(|it| it.group));
    });
    let request = &LargestCommitted { topic, index };
    let responses = join_all(replicas.peers.others().into_iter().map(|id| async move {
        tokio::time::timeout(GROUPS_TIMEOUT, replicas.peers.ask_broker(id, request)).await.ok()?.ok()
    }));
    for response in responses.await {
        is_complete &= response.is_some();
        let (offset, groups) = response.unwrap_or_default();
        largest = largest.max(offset);
        share_groups.extend(groups);
    }
    let reached = share_groups.iter().map(|group| {
        tokio::time::timeout(GROUPS_TIMEOUT, replicas.share_groups.share_progress_end(group, replica))
    });
    for end in join_all(reached.collect::<Vec<_>>()).await {
        let end = end.ok().flatten();
        is_complete &= end.is_some();
        largest = largest.max(end.unwrap_or_default());
    }
    if !is_complete {
        warn!(%partition, "committed offsets of some groups are unknown: new records may get offsets that were already consumed");
    }
    Offset::new(largest).unwrap_or_default()
}

/// Asks for the largest committed offset of a partition and for the share groups, until the coordinator has loaded its groups.
struct LargestCommitted<'a> {
    topic: &'a str,
    index: i32,
}

impl BrokerRequest for LargestCommitted<'_> {
    type Response = (i64, Vec<Name>);

    async fn send(&self, coordinator: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        loop {
            if let Some(offset) = coordinator.largest_committed(self.topic, self.index).await? {
                return Ok((offset, coordinator.share_groups().await?));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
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

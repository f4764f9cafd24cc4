//! Deletes the logs of replicas that this broker no longer hosts.
//!
//! A log is deleted only if its topic is marked as deleted, or if a partition record newer than the one the log was used under assigns the
//! partition to other brokers. A missing record, an unreadable record or an unknown topic never causes a deletion, nor does a restore of
//! etcd (rule E18). Before a deletion, etcd
//! is queried once more: an image that missed a change could otherwise delete the log of a replica that was assigned here again, perhaps
//! the only one in sync.
//!
//! Nothing here waits. Work that waits for a disk or for etcd is returned as [`Work`], and its result comes back as [`WorkDone`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, MaybeFuture, PartitionEpoch, TopicId, TopicPartition};
use ketcd_base::{error, info, warn};
use ketcd_controller::housekeeping;
use ketcd_log::{MAY_COME_BACK, RemovalReason, Unusable};
use ketcd_metadata::DeletionStep;
use ketcd_metadata::image::{ClusterImage, PartitionImage, SelectedTopics, TopicImage};
use ketcd_metadata::keys::Key;
use ketcd_replication::Partition;

use crate::context::BrokerContext;
use crate::context::partitions::PartitionId;
use crate::election::after_restore::AfterRestore;
use crate::strays::StrayLogs;

/// Pause before a failed etcd request is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Why a log is kept after a restore.
const WENT_BACK: &str = "etcd went back to a state in which this broker does not have this partition";

/// Many reports wait this long: the request that deletes their topics may still need etcd and this broker.
const MANY_REPORTS_AFTER: Duration = Duration::from_millis(300);
const MANY_REPORTS: usize = 10;

/// Work that follows from an image and waits for a disk or for etcd.
pub type Work = BoxFuture<'static, WorkDone>;

/// Result of [`Work`].
pub enum WorkDone {
    /// Whether all of the logs are deleted.
    Deletion(TopicId, bool),
    /// Whether etcd still holds the records that were read.
    Confirmation(TopicId, Vec<(i32, PartitionEpoch)>, bool),
    /// The report was written, or has to be tried again.
    Report,
}

/// A replica that its partition record no longer assigns to this broker.
struct UnassignedReplica {
    /// `None`: the log was found on disk and never opened.
    partition: Option<Arc<Partition>>,
    /// Partition epoch of the record that is being checked with etcd.
    asked: Option<PartitionEpoch>,
}

/// Replicas that this broker no longer hosts, and the deletions of their logs.
pub struct ReplicaRemover {
    cx: Arc<BrokerContext>,
    strays: Arc<StrayLogs>,
    restore: Arc<AfterRestore>,
    /// Closed, but not to be deleted yet.
    replicas: BTreeMap<PartitionId, UnassignedReplica>,
    /// Number of deletions in progress, by topic.
    deletions: BTreeMap<TopicId, usize>,
    /// The topics among them with logs that a restore has made strays.
    being_kept: BTreeSet<TopicId>,
    /// Topics whose deletion has begun.
    deleted: SelectedTopics,
    /// The deleted topics for which a report to etcd may be due.
    unreported: BTreeSet<TopicId>,
    reporting: bool,
    /// The first epoch of this process, if a log directory could not be opened at its start.
    unopened_since: Option<BrokerEpoch>,
}

impl ReplicaRemover {
    pub fn new(cx: Arc<BrokerContext>, strays: Arc<StrayLogs>, restore: Arc<AfterRestore>) -> Self {
        Self {
            unopened_since: cx.log_dirs.has_unopened_directory().then(|| cx.replica_entry().epoch),
            cx,
            strays,
            restore,
            replicas: BTreeMap::new(),
            deletions: BTreeMap::new(),
            being_kept: BTreeSet::new(),
            deleted: SelectedTopics::new(|_, topic| topic.deleting),
            unreported: BTreeSet::new(),
            reporting: false,
        }
    }

    /// Closes a replica that was assigned to other brokers. Its log stays until etcd confirms the assignment.
    pub fn add(&mut self, partition: &Arc<Partition>) {
        partition.close();
        let departing = UnassignedReplica { partition: Some(Arc::clone(partition)), asked: None };
        self.replicas.insert((partition.topic_id(), partition.name().partition), departing);
    }

    /// Removes and returns a replica that is assigned to this broker again, with its log.
    pub fn take_back(&mut self, topic: TopicId, index: i32) -> Option<Arc<Partition>> {
        self.replicas.remove(&(topic, index))?.partition
    }

    /// Applies `image`, which follows `before`: deletes the local logs of topics that are marked as deleted. Their names can be reused
    /// immediately.
    pub fn delete_topics(
        &mut self,
        image: &Arc<ClusterImage>,
        before: &ClusterImage,
        changed: &BTreeSet<TopicId>,
    ) -> Vec<Work> {
        let mut work = Vec::new();
        let mut names = Vec::new();
        let mut unopened: BTreeMap<Option<TopicId>, Vec<TopicPartition>> = BTreeMap::new();
        for (name, id) in self.cx.log_dirs.unopened() {
            unopened.entry(id).or_default().push(name);
        }
        for topic in image.topics_or_all(Some(changed)).filter(|topic| topic.deleting) {
            self.unreported.insert(topic.id);
            let logs = self.delete_logs(image, topic, unopened.remove(&Some(topic.id)).unwrap_or_default());
            if !logs.is_empty() {
                names.push(topic.name.as_str());
                work.push(self.delete(topic.id, logs));
            }
        }
        if !names.is_empty() {
            info!(
                topics = names.join(", "),
                "topics are deleted: their logs are removed, or kept for delete.undo.ms"
            );
        }
        if image.controller != before.controller
            || image.brokers != before.brokers
            || housekeeping::removed_brokers(image) != housekeeping::removed_brokers(before)
        {
            // A deletion may have waited for a controller, or for a broker that has been removed.
            self.unreported.extend(self.deleted.of(image).map(|topic| topic.id));
        }
        for (topic, names) in unopened {
            let topic = topic.and_then(|id| image.topics.get(&id)).filter(|topic| !topic.deleting);
            work.extend(topic.and_then(|topic| self.add_unopened(image, topic, &names)));
        }
        work
    }

    fn delete_logs(
        &mut self,
        image: &ClusterImage,
        topic: &TopicImage,
        unopened: Vec<TopicPartition>,
    ) -> Vec<Deleted> {
        let dirs = Arc::clone(&self.cx.log_dirs);
        let is_kept = image.undo(topic.id).is_some();
        let mut logs = Vec::new();
        let held = self.cx.partitions.topic_by_id(topic.id);
        let held = held.iter().flat_map(|held| held.partitions().cloned());
        let departing = self.take_topic(topic.id).into_iter().filter_map(|replica| replica.partition);
        for partition in held.chain(departing) {
            partition.close();
            let removal = if is_kept {
                dirs.keep_log(partition.log(), MAY_COME_BACK)
            } else {
                dirs.delete_log(partition.log(), deletion_of(topic), None)
            };
            logs.push((partition.name().clone(), removal));
        }
        for name in unopened {
            let removal = if is_kept {
                dirs.keep_unopened(&name, MAY_COME_BACK)
            } else {
                dirs.delete_unopened(&name, deletion_of(topic), None)
            };
            logs.push((name, removal));
        }
        logs.extend(delete_strays(&self.cx, image, topic.id));
        logs
    }

    /// Adds those of these logs on the disk whose partitions other brokers have. After a restore, they are kept as strays instead.
    fn add_unopened(
        &mut self,
        image: &ClusterImage,
        topic: &TopicImage,
        names: &[TopicPartition],
    ) -> Option<Work> {
        let is_after_restore = self.cx.metadata.is_after_restore();
        let mut kept = Vec::new();
        for name in names {
            // The record may be older than the log, which may be the only one with the records.
            let is_kept = match readable(image, topic.id, name.partition) {
                Some(state) if state.replicas.contains(&self.cx.id()) => continue,
                Some(state) => {
                    (is_after_restore || image.is_from_backup(topic, state)) && !mutated(Mutation::E18Deletes)
                }
                None if topic.partition(name.partition).is_none() => true,
                None => continue,
            };
            if is_kept {
                kept.push((name.clone(), self.cx.log_dirs.keep_unopened(name, WENT_BACK)));
            } else {
                let replica = UnassignedReplica { partition: None, asked: None };
                self.replicas.entry((topic.id, name.partition)).or_insert(replica);
            }
        }
        (!kept.is_empty()).then(|| self.delete(topic.id, kept))
    }

    /// Whether [`ReplicaRemover::keep`] is still renaming logs of the topic.
    pub fn is_being_kept(&self, topic: TopicId) -> bool {
        self.being_kept.contains(&topic)
    }

    /// Keeps the logs of the departed replicas of some topics as strays: etcd was restored, so no record shows that other brokers have their
    /// records.
    pub fn keep(&mut self, is_meant: impl Fn(TopicId) -> bool) -> Vec<Work> {
        let meant: Vec<_> = self.replicas.extract_if(.., |(topic, _), _| is_meant(*topic)).collect();
        let open = meant.into_iter().filter_map(|(_, replica)| replica.partition);
        let keep = |partition: Arc<Partition>| {
            self.being_kept.insert(partition.topic_id());
            let kept = self.cx.log_dirs.keep_log(partition.log(), WENT_BACK);
            self.delete(partition.topic_id(), vec![(partition.name().clone(), kept)])
        };
        open.map(keep).collect()
    }

    fn take_topic(&mut self, id: TopicId) -> Vec<UnassignedReplica> {
        let taken = self.replicas.extract_if((id, i32::MIN)..=(id, i32::MAX), |_, _| true);
        taken.map(|(_, replica)| replica).collect()
    }

    /// Waits until the logs are deleted.
    fn delete(&mut self, topic: TopicId, logs: Vec<Deleted>) -> Work {
        *self.deletions.entry(topic).or_default() += 1;
        Box::pin(async move {
            let mut all = true;
            for (partition, deleted) in logs {
                if let Err(cause) = deleted.await {
                    error!(%partition, %cause, "cannot delete the log of a replica that this broker no longer hosts");
                    all = false;
                }
            }
            WorkDone::Deletion(topic, all)
        })
    }

    /// Returns the confirmations and reports that follow from `image`, whose roles are already applied.
    pub fn next(&mut self, image: &Arc<ClusterImage>) -> Vec<Work> {
        let open = self.replicas.values().filter_map(|replica| replica.partition.as_ref());
        *self.strays.unused_logs.lock() = open.map(|partition| partition.name().clone()).collect();
        if self.deletions.is_empty() {
            *self.restore.set_aside_after.lock() = Some(image.position().restore());
        }
        let mut records: BTreeMap<TopicId, Vec<(i32, PartitionEpoch)>> = BTreeMap::new();
        for ((topic, index), replica) in &mut self.replicas {
            let used = replica.partition.as_ref().map_or(PartitionEpoch(0), |held| held.partition_epoch());
            let state = readable(image, *topic, *index);
            if let Some(state) =
                state.filter(|state| replica.asked.is_none() && takes_away(state, &self.cx, used))
            {
                replica.asked = Some(state.partition_epoch);
                records.entry(*topic).or_default().push((*index, state.partition_epoch));
            }
        }
        let confirm =
            |(id, records)| Some(confirm(Arc::clone(&self.cx), image.topics.get(&id)?.clone(), records));
        let mut work: Vec<Work> = records.into_iter().filter_map(confirm).collect();
        if !self.reporting {
            let endings = self.endings(image);
            self.reporting = !endings.is_empty();
            work.extend(self.reporting.then(|| report(Arc::clone(&self.cx), endings)));
        }
        work
    }

    /// The deletions whose progress etcd must be told. The others are dropped, because they may wait for another broker for days.
    fn endings(&mut self, image: &ClusterImage) -> BTreeMap<TopicId, DeletionStep> {
        let mut endings = BTreeMap::new();
        self.unreported.retain(|id| {
            let has_logs = self.deletions.contains_key(id) || self.cx.partitions.topic_by_id(*id).is_some();
            if has_logs {
                return false;
            }

            let ending = housekeeping::ending(image, *id, self.cx.id(), self.unopened_since);
            endings.extend(ending.map(|step| (*id, step)));
            ending.is_some()
        });
        endings
    }

    /// Applies the result of some work and returns the work that follows. `image` is the newest one whose roles are applied.
    pub fn done(&mut self, done: WorkDone, image: &Arc<ClusterImage>) -> Vec<Work> {
        let mut work = Vec::new();
        match done {
            // A log that remains is on a failed disk: it is deleted after a restart, and reported to etcd then.
            WorkDone::Deletion(_, false) => {}
            WorkDone::Deletion(topic, true) => {
                let left = self.deletions.remove(&topic).unwrap_or_default();
                if left > 1 {
                    self.deletions.insert(topic, left - 1);
                } else {
                    self.being_kept.remove(&topic);
                }
                self.unreported.insert(topic);
                // The deletion may have become final while the logs were renamed.
                let strays = delete_strays(&self.cx, image, topic);
                if !strays.is_empty() {
                    work.push(self.delete(topic, strays));
                }
            }
            WorkDone::Report => self.reporting = false,
            WorkDone::Confirmation(topic, records, is_current) => {
                let logs = self.delete_confirmed(topic, &records, is_current, image);
                if !logs.is_empty() {
                    work.push(self.delete(topic, logs));
                }
            }
        }
        work.extend(self.next(image));
        work
    }

    /// Deletes the logs for which etcd has confirmed the record, if the image has no newer one.
    fn delete_confirmed(
        &mut self,
        topic: TopicId,
        records: &[(i32, PartitionEpoch)],
        is_current: bool,
        image: &ClusterImage,
    ) -> Vec<Deleted> {
        let Some(source) = image.topic_by_id(topic) else { return Vec::new() };
        let mut gone = Vec::new();
        for (index, epoch) in records {
            let key = (topic, *index);
            let Some(replica) = self.replicas.get_mut(&key).filter(|replica| replica.asked == Some(*epoch))
            else {
                continue;
            };
            replica.asked = None;
            if is_current
                && let Some(state) = source.partition(*index)
                && state.partition_epoch == *epoch
            {
                let name = TopicPartition::new(source.name.clone(), *index);
                gone.extend(
                    self.replicas.remove(&key).map(|replica| delete_replica(&self.cx, name, replica, state)),
                );
            }
        }
        gone
    }
}

/// The state of a partition, unless its record is unreadable: then the image shows replicas of an earlier record, or as first assigned, but
/// the epoch of the present one.
fn readable(image: &ClusterImage, topic: TopicId, index: i32) -> Option<&Arc<PartitionImage>> {
    if image.unreadable.contains(&Key::Partition(topic, index)) {
        return None;
    }
    image.partition(topic, index)
}

/// Whether the record is newer than `used` and assigns the partition to other brokers.
fn takes_away(state: &PartitionImage, cx: &BrokerContext, used: PartitionEpoch) -> bool {
    state.partition_epoch > used && !state.replicas.contains(&cx.id())
}

type Deleted = (TopicPartition, MaybeFuture<Result<(), Unusable>>);

const fn deletion_of(topic: &TopicImage) -> RemovalReason {
    RemovalReason::TopicDeleted { revision: topic.mod_revision }
}

/// Deletes the strays of a topic whose deletion is final.
fn delete_strays(cx: &BrokerContext, image: &ClusterImage, id: TopicId) -> Vec<Deleted> {
    let Some(topic) = image.topics.get(&id).filter(|topic| topic.deleting && image.undo(id).is_none()) else {
        return Vec::new();
    };
    let deletions = cx.log_dirs.delete_renamed(&deletion_of(topic), |_, stray| stray == Some(id)).into_iter();
    deletions.map(|(index, deletion)| (TopicPartition::new(topic.name.clone(), index), deletion)).collect()
}

fn delete_replica(
    cx: &BrokerContext,
    name: TopicPartition,
    replica: UnassignedReplica,
    state: &PartitionImage,
) -> Deleted {
    info!(partition = %name, "replica was moved away: its log is being removed");
    let reason = RemovalReason::Reassignment { record: state.partition_epoch };
    let step = match replica.partition {
        Some(partition) => {
            let missed_election = state.unclean_epoch.filter(|election| partition.has_missed(*election));
            cx.log_dirs.delete_log(partition.log(), reason, missed_election)
        }
        None => cx.log_dirs.delete_unopened(&name, reason, state.unclean_epoch),
    };
    (name, step)
}

/// Checks that etcd still holds the records that assign the replicas to other brokers: partition indexes and the epochs that were read.
fn confirm(cx: Arc<BrokerContext>, topic: Arc<TopicImage>, records: Vec<(i32, PartitionEpoch)>) -> Work {
    Box::pin(async move {
        let stand = cx.metadata.partitions_unchanged(topic.id, records.clone()).await;
        match &stand {
            Ok(true) => {}
            Ok(false) => {
                warn!(topic = %topic.name, "etcd does not confirm that replicas were moved away: their logs stay");
            }
            Err(cause) => {
                info!(topic = %topic.name, %cause, "replicas were moved away: their logs stay until etcd confirms it");
            }
        }
        let is_current = stand.unwrap_or(false);
        if !is_current {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        WorkDone::Confirmation(topic.id, records, is_current)
    })
}

/// Reports the progress of topic deletions to etcd.
fn report(cx: Arc<BrokerContext>, endings: BTreeMap<TopicId, DeletionStep>) -> Work {
    Box::pin(async move {
        if endings.len() >= MANY_REPORTS {
            tokio::time::sleep(MANY_REPORTS_AFTER).await;
        }
        let mut results = cx.metadata.advance_deletions(endings).await.into_iter();
        if let Some((topic, Err(cause))) = results.find(|(_, result)| result.is_err()) {
            warn!(%topic, %cause, "deletion of a topic could not be finished: trying again");
            tokio::time::sleep(RETRY_AFTER).await;
        }
        WorkDone::Report
    })
}

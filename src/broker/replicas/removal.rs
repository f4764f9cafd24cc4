//! Deletes the logs of replicas that this broker no longer hosts.
//!
//! A log is deleted in only two cases: its topic is marked as deleted, or the partition is assigned to other
//! brokers by a partition record in etcd that is newer than the last record under which the log was used. A
//! missing record, an unreadable record or an unknown topic never causes a deletion. After a restore of etcd,
//! a log that is left over becomes a *stray*: it stays on the disk, and no partition uses it (rule E18).
//!
//! Before it deletes a replica that has moved, the broker queries etcd once more. A metadata image that has
//! missed a change could otherwise cause the deletion of a replica that was assigned here again, and that may
//! be the only replica in sync.
//!
//! For example, broker 1 uses a log under partition epoch 40, and the record with epoch 55 assigns the
//! partition to brokers 2 and 3. Broker 1 closes the replica, and asks etcd whether the record still has
//! epoch 55. If it has, the log is deleted. If a record with epoch 60 has given the partition back to broker
//! 1, the log stays and is used again.
//!
//! The methods of [`ReplicaRemover`] never wait. They return work that waits for a disk or for etcd as
//! [`Work`], and the caller passes its result back as [`WorkDone`].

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

/// The pause before a failed request to etcd is sent again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The reason that is given for keeping a log as a stray after a restore of etcd.
const WENT_BACK: &str = "etcd went back to a state in which this broker does not have this partition";

/// How long the broker waits before it reports [`MANY_REPORTS`] or more topic deletions to etcd. The request
/// that deletes those topics may still be running, and needs etcd and this broker first.
const MANY_REPORTS_AFTER: Duration = Duration::from_millis(300);
const MANY_REPORTS: usize = 10;

/// Work that waits for a disk or for etcd. The caller runs it, and passes the result to
/// [`ReplicaRemover::done`].
pub type Work = BoxFuture<'static, WorkDone>;

/// The result of a piece of [`Work`].
pub enum WorkDone {
    /// The deletion of some logs of a topic has ended. The flag says whether all of them were deleted or,
    /// where they are to be kept, renamed.
    Deletion(TopicId, bool),
    /// etcd was asked about these partitions of a topic. The flag says whether it has confirmed that all
    /// their records still have these partition epochs.
    Confirmation(TopicId, Vec<(i32, PartitionEpoch)>, bool),
    /// An attempt to report the progress of topic deletions to etcd has ended. After a failure, the report is
    /// sent again.
    Report,
}

/// A replica that its partition record no longer assigns to this broker.
struct UnassignedReplica {
    /// The closed partition, or `None` if the log was found on the disk and never opened.
    partition: Option<Arc<Partition>>,
    /// The partition epoch that etcd is being asked to confirm, if such a query is in progress.
    asked: Option<PartitionEpoch>,
}

/// Tracks the replicas that this broker no longer hosts, and deletes their logs.
pub struct ReplicaRemover {
    cx: Arc<BrokerContext>,
    strays: Arc<StrayLogs>,
    restore: Arc<AfterRestore>,
    /// The replicas that are closed, and whose logs stay until etcd confirms that they have moved.
    replicas: BTreeMap<PartitionId, UnassignedReplica>,
    /// The number of unfinished deletions, by topic. A failed deletion stays in the count.
    deletions: BTreeMap<TopicId, usize>,
    /// The topics in `deletions` whose logs are being renamed to strays after a restore of etcd.
    being_kept: BTreeSet<TopicId>,
    /// The topics that are marked as deleted in etcd.
    deleted: SelectedTopics,
    /// The deleted topics for which this broker may have to report progress to etcd.
    unreported: BTreeSet<TopicId>,
    /// Whether a report to etcd is in progress. Only one report runs at a time.
    reporting: bool,
    /// The first broker epoch of this process, if a log directory could not be opened at its start. That
    /// directory may still have logs of topics that are older than this epoch.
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

    /// Cancels the removal of a replica that is assigned to this broker again. Returns its partition, unless
    /// the log was never opened or the replica was not waiting for its removal.
    pub fn take_back(&mut self, topic: TopicId, index: i32) -> Option<Arc<Partition>> {
        self.replicas.remove(&(topic, index))?.partition
    }

    /// Deletes the local logs of the `changed` topics that `image` marks as deleted, so that their names can
    /// be reused immediately. `before` is the previously applied image. This also looks for unopened logs on
    /// the disks whose partitions are not assigned here.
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

    /// Closes the replicas of a deleted topic, and begins to delete their logs. While the deletion of the
    /// topic can still be undone, the logs are kept as strays instead.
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

    /// Schedules the removal of each unopened log in `names` whose partition is assigned only to other
    /// brokers. After a restore of etcd, or if the topic has no such partition, the log is kept as a stray
    /// instead.
    fn add_unopened(
        &mut self,
        image: &ClusterImage,
        topic: &TopicImage,
        names: &[TopicPartition],
    ) -> Option<Work> {
        let is_after_restore = self.cx.metadata.is_after_restore();
        let mut kept = Vec::new();
        for name in names {
            // After a restore, the partition record may be older than the log, and the log may be the only
            // copy of its records.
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

    /// Returns whether [`ReplicaRemover::keep`] is still renaming logs of the topic.
    pub fn is_being_kept(&self, topic: TopicId) -> bool {
        self.being_kept.contains(&topic)
    }

    /// Turns the logs of the closed replicas into strays, for the topics that `is_meant` selects. The caller
    /// does this after a restore of etcd, when no partition record proves that other brokers have the data of
    /// these logs (rule E18).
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

    /// Counts a deletion of `logs` as unfinished, and returns the work that waits for it.
    fn delete(&mut self, topic: TopicId, logs: Vec<Deleted>) -> Work {
        *self.deletions.entry(topic).or_default() += 1;
        Box::pin(async move {
            let mut all = true;
            for (partition, deleted) in logs {
                if let Err(cause) = deleted.await {
                    error!(
                        %partition, %cause,
                        "cannot delete the log of a replica that this broker no longer hosts"
                    );
                    all = false;
                }
            }
            WorkDone::Deletion(topic, all)
        })
    }

    /// Returns the requests to etcd that `image` makes necessary: confirmations that replicas have moved
    /// away, and reports on the progress of topic deletions. The roles of `image` must already be applied.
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

    /// Returns the steps of topic deletions that this broker must write to etcd now. The other topics are
    /// removed from `unreported`, because their deletions may wait for another broker for days.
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

    /// Applies the result of a piece of [`Work`], and returns the work that follows from it. `image` is the
    /// newest image whose roles are applied.
    pub fn done(&mut self, done: WorkDone, image: &Arc<ClusterImage>) -> Vec<Work> {
        let mut work = Vec::new();
        match done {
            // A log that could not be deleted is on a failed disk. It is deleted after a restart, and the
            // deletion is reported to etcd then.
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

    /// Deletes the logs whose partition records etcd has confirmed, unless the image has a newer record by
    /// now.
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

/// Returns the state of a partition, or `None` if its record in etcd is missing or unreadable. For an
/// unreadable record, the image combines the current partition epoch with the replicas of an earlier record
/// or of the first assignment, which must not cause a deletion.
fn readable(image: &ClusterImage, topic: TopicId, index: i32) -> Option<&Arc<PartitionImage>> {
    if image.unreadable.contains(&Key::Partition(topic, index)) {
        return None;
    }
    image.partition(topic, index)
}

/// Returns whether the partition record `state` is newer than the partition epoch `used`, and assigns the
/// partition only to other brokers.
fn takes_away(state: &PartitionImage, cx: &BrokerContext, used: PartitionEpoch) -> bool {
    state.partition_epoch > used && !state.replicas.contains(&cx.id())
}

/// The name of a log, and the result of its deletion or renaming.
type Deleted = (TopicPartition, MaybeFuture<Result<(), Unusable>>);

const fn deletion_of(topic: &TopicImage) -> RemovalReason {
    RemovalReason::TopicDeleted { revision: topic.mod_revision }
}

/// Deletes the stray logs of a topic, if the deletion of that topic can no longer be undone.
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

/// Returns the work that asks etcd whether the partition records which move replicas away are still current.
/// `records` has the index of each partition and the partition epoch that the image showed.
fn confirm(cx: Arc<BrokerContext>, topic: Arc<TopicImage>, records: Vec<(i32, PartitionEpoch)>) -> Work {
    Box::pin(async move {
        let stand = cx.metadata.partitions_unchanged(topic.id, records.clone()).await;
        match &stand {
            Ok(true) => {}
            Ok(false) => {
                warn!(
                    topic = %topic.name,
                    "etcd does not confirm that replicas were moved away: their logs stay"
                );
            }
            Err(cause) => {
                info!(
                    topic = %topic.name, %cause,
                    "replicas were moved away: their logs stay until etcd confirms it"
                );
            }
        }
        let is_current = stand.unwrap_or(false);
        if !is_current {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        WorkDone::Confirmation(topic.id, records, is_current)
    })
}

/// Returns the work that reports the progress of topic deletions to etcd.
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

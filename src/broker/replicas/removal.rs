//! Deletes logs or renames them to strays, and tells etcd when the logs of a deleted topic are gone.
//! [`ketcd_replication::lifecycle`] decides which logs are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, LeaderEpoch, MaybeFuture, PartitionEpoch, TopicId, TopicPartition};
use ketcd_base::{error, info, warn};
use ketcd_controller::housekeeping;
use ketcd_log::{MAY_COME_BACK, NAME_IS_TAKEN, RemovalReason, Unusable};
use ketcd_metadata::DeletionStep;
use ketcd_metadata::image::{ClusterImage, SelectedTopics, TopicImage};
use ketcd_replication::lifecycle::{StrayReason, strays};

use super::lives::{Replica, Work, WorkDone};
use crate::Broker;
use crate::context::BrokerContext;
use crate::context::partitions::PartitionId;
use crate::election::after_restore::AfterRestore;
use crate::strays::StrayLogs;

/// The pause before a failed request to etcd is sent again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The reason that is given for keeping a log as a stray because of [`StrayReason::WentBack`].
const WENT_BACK: &str = "etcd went back to a state in which this broker does not have this partition";
/// The reason that is given because of [`StrayReason::Renamed`].
const RENAMED: &str = "its topic has another name now";

/// How long the broker waits before it reports [`MANY_REPORTS`] or more topic deletions to etcd. The request
/// that deletes those topics may still be running, and needs etcd and this broker first.
const MANY_REPORTS_AFTER: Duration = Duration::from_millis(300);
const MANY_REPORTS: usize = 10;

/// The name of a log, and the result of its deletion or renaming.
type Removal = (TopicPartition, MaybeFuture<Result<(), Unusable>>);

/// The result of work that [`LogRemover::take_work`] has returned.
pub(crate) enum RemovalDone {
    /// The removal of some logs of a topic has ended. The flag says whether all of them were removed.
    Logs(TopicId, bool),
    /// An attempt to report the progress of topic deletions to etcd has ended. After a failure, the report is
    /// sent again.
    Report,
}

/// Removes logs, and joins the waits for the disks and for etcd into one piece of work for each topic.
pub(super) struct LogRemover {
    cx: Arc<BrokerContext>,
    strays: Arc<StrayLogs>,
    restore: Arc<AfterRestore>,
    /// The removals that have begun, and for which no work waits yet.
    begun: BTreeMap<TopicId, Vec<Removal>>,
    /// The partition epochs that etcd is to confirm, by topic and with the index of each partition.
    to_confirm: BTreeMap<TopicId, Vec<(i32, PartitionEpoch)>>,
    /// The number of pieces of work that wait for removals, by topic.
    unfinished: BTreeMap<TopicId, usize>,
    /// The topics with a log that a failed disk has kept. The next start removes that log, and reports the
    /// deletion of its topic to etcd.
    failed: BTreeSet<TopicId>,
    /// The topics whose open logs are being renamed to strays although they are not deleted.
    being_renamed: BTreeSet<TopicId>,
    /// The topics that are marked as deleted in etcd.
    deleted: SelectedTopics,
    /// The deleted topics for which this broker may have to report progress to etcd.
    unreported: BTreeSet<TopicId>,
    /// Whether a report to etcd is in progress. Only one report runs at a time.
    is_reporting: bool,
    /// The first broker epoch of this process, if a log directory could not be opened at its start. That
    /// directory may still have logs of topics that are older than this epoch.
    unopened_since: Option<BrokerEpoch>,
}

impl LogRemover {
    pub fn new(broker: &Broker) -> Self {
        let cx = Arc::clone(&broker.cx);
        Self {
            unopened_since: cx.log_dirs.has_unopened_directory().then(|| cx.replica_entry().epoch),
            cx,
            strays: Arc::clone(&broker.strays),
            restore: Arc::clone(&broker.restore),
            begun: BTreeMap::new(),
            to_confirm: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            failed: BTreeSet::new(),
            being_renamed: BTreeSet::new(),
            deleted: SelectedTopics::new(|_, topic| topic.deleting),
            unreported: BTreeSet::new(),
            is_reporting: false,
        }
    }

    /// Begins to delete a log. If the log has missed `unclean_election`, or if that is unknown, the records
    /// that the winner may lack are set aside.
    pub fn delete(
        &mut self,
        replica: &Replica,
        reason: RemovalReason,
        unclean_election: Option<LeaderEpoch>,
    ) {
        if matches!(reason, RemovalReason::Reassignment { .. }) {
            info!(partition = %replica.name, "replica was moved away: its log is being removed");
        }
        let log_dirs = &self.cx.log_dirs;
        let deletion = match &replica.partition {
            Some(partition) => {
                let missed = unclean_election.filter(|election| partition.has_missed(*election));
                log_dirs.delete_log(partition.log(), reason, missed)
            }
            None => log_dirs.delete_unopened(&replica.name, reason, unclean_election),
        };
        self.begun.entry(replica.id.0).or_default().push((replica.name.clone(), deletion));
    }

    /// Begins to rename a log to a stray.
    pub fn keep_as_stray(&mut self, replica: &Replica, reason: StrayReason) {
        let (topic, _) = replica.id;
        let why = match reason {
            StrayReason::MayComeBack => MAY_COME_BACK,
            StrayReason::WentBack => WENT_BACK,
            StrayReason::Renamed => RENAMED,
            StrayReason::NameTaken => NAME_IS_TAKEN,
        };
        let renaming = match &replica.partition {
            Some(partition) => {
                self.being_renamed.extend((reason != StrayReason::MayComeBack).then_some(topic));
                self.cx.log_dirs.keep_log(partition.log(), why)
            }
            None => self.cx.log_dirs.keep_unopened(&replica.name, why),
        };
        self.begun.entry(topic).or_default().push((replica.name.clone(), renaming));
    }

    /// Returns whether open logs of a topic that is not deleted are still being renamed to strays.
    pub fn is_renaming(&self, topic: TopicId) -> bool {
        self.being_renamed.contains(&topic)
    }

    /// Lets the next work ask etcd whether a partition record still has `epoch`.
    pub fn confirm(&mut self, (topic, index): PartitionId, epoch: PartitionEpoch) {
        self.to_confirm.entry(topic).or_default().push((index, epoch));
    }

    /// Deletes the strays of a topic that `image` marks as deleted, and notes that etcd needs a report about
    /// it. Returns whether any of its logs is being removed.
    pub fn note_deleted_topic(&mut self, image: &ClusterImage, topic: TopicId) -> bool {
        self.unreported.insert(topic);
        self.delete_strays(image, topic);
        self.begun.contains_key(&topic)
    }

    /// Looks at all deleted topics again if the brokers have changed since the image `before`. A deletion may
    /// have waited for a controller, or for a broker that has been removed.
    pub fn resume_deletions(&mut self, image: &Arc<ClusterImage>, before: &ClusterImage) {
        if image.controller != before.controller
            || image.brokers != before.brokers
            || housekeeping::removed_brokers(image) != housekeeping::removed_brokers(before)
        {
            self.unreported.extend(self.deleted.of(image).map(|topic| topic.id));
        }
    }

    /// Lets the list of strays show the logs that are open, and that no replica uses.
    pub fn list_unused(&self, logs: impl Iterator<Item = TopicPartition>) {
        *self.strays.unused_logs.lock() = logs.collect();
    }

    /// Returns the work that waits for the removals that have begun, and that sends the requests to etcd.
    pub fn take_work(&mut self, image: &ClusterImage) -> Vec<Work> {
        let mut work = Vec::new();
        for (topic, removals) in std::mem::take(&mut self.begun) {
            *self.unfinished.entry(topic).or_default() += 1;
            work.push(await_removals(topic, removals));
        }
        if self.unfinished.is_empty() {
            *self.restore.renamed_after.lock() = Some(image.position().restore());
        }

        for (topic, records) in std::mem::take(&mut self.to_confirm) {
            work.extend(
                image
                    .topics
                    .get(&topic)
                    .map(|topic| confirm(Arc::clone(&self.cx), Arc::clone(topic), records)),
            );
        }
        if !self.is_reporting {
            let steps = self.deletion_steps(image);
            self.is_reporting = !steps.is_empty();
            work.extend(self.is_reporting.then(|| report(Arc::clone(&self.cx), steps)));
        }
        work
    }

    pub fn finish(&mut self, done: RemovalDone, image: &ClusterImage) {
        match done {
            RemovalDone::Report => self.is_reporting = false,
            RemovalDone::Logs(topic, are_removed) => self.finish_removals(topic, are_removed, image),
        }
    }

    fn finish_removals(&mut self, topic: TopicId, are_removed: bool, image: &ClusterImage) {
        self.failed.extend((!are_removed).then_some(topic));
        let left = self.unfinished.remove(&topic).unwrap_or_default();
        if left > 1 {
            self.unfinished.insert(topic, left - 1);
        } else if !self.failed.contains(&topic) {
            self.being_renamed.remove(&topic);
        }

        if are_removed {
            // The deletion of the topic may have become final while its logs were renamed.
            self.note_deleted_topic(image, topic);
        }
    }

    /// Begins to delete the strays of a topic, if its deletion is final.
    fn delete_strays(&mut self, image: &ClusterImage, id: TopicId) {
        let Some(topic) = image.topics.get(&id) else { return };
        let Some(reason) = strays::reason_to_delete(image, topic) else { return };
        for (index, deletion) in self.cx.log_dirs.delete_renamed(&reason, |_, stray| stray == Some(id)) {
            self.begun
                .entry(id)
                .or_default()
                .push((TopicPartition::new(topic.name.clone(), index), deletion));
        }
    }

    /// Returns the steps of topic deletions that this broker must write to etcd now. The other topics are
    /// removed from `unreported`, because their deletions may wait for another broker for days.
    fn deletion_steps(&mut self, image: &ClusterImage) -> BTreeMap<TopicId, DeletionStep> {
        let mut steps = BTreeMap::new();
        self.unreported.retain(|id| {
            let has_logs = self.unfinished.contains_key(id)
                || self.failed.contains(id)
                || self.cx.partitions.topic_by_id(*id).is_some();
            if has_logs {
                return false;
            }

            let step = housekeeping::ending(image, *id, self.cx.id(), self.unopened_since);
            steps.extend(step.map(|step| (*id, step)));
            step.is_some()
        });
        steps
    }
}

/// Returns the work that waits until logs of a topic are deleted or renamed.
fn await_removals(topic: TopicId, removals: Vec<Removal>) -> Work {
    Box::pin(async move {
        let mut all = true;
        for (partition, removal) in removals {
            if let Err(cause) = removal.await {
                error!(
                    %partition, %cause,
                    "cannot delete the log of a replica that this broker no longer hosts"
                );
                all = false;
            }
        }
        WorkDone::Removal(RemovalDone::Logs(topic, all))
    })
}

/// Returns the work that asks etcd whether the partition records which move replicas away are still current.
/// `records` has the index of each partition and the partition epoch that the image showed.
fn confirm(cx: Arc<BrokerContext>, topic: Arc<TopicImage>, records: Vec<(i32, PartitionEpoch)>) -> Work {
    Box::pin(async move {
        let answer = cx.metadata.partitions_unchanged(topic.id, records.clone()).await;
        match &answer {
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
        let is_current = answer.unwrap_or(false);
        if !is_current {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        WorkDone::Confirmation(topic.id, records, is_current)
    })
}

/// Returns the work that reports the progress of topic deletions to etcd.
fn report(cx: Arc<BrokerContext>, steps: BTreeMap<TopicId, DeletionStep>) -> Work {
    Box::pin(async move {
        if steps.len() >= MANY_REPORTS {
            tokio::time::sleep(MANY_REPORTS_AFTER).await;
        }
        let mut results = cx.metadata.advance_deletions(steps).await.into_iter();
        if let Some((topic, Err(cause))) = results.find(|(_, result)| result.is_err()) {
            warn!(%topic, %cause, "deletion of a topic could not be finished: trying again");
            tokio::time::sleep(RETRY_AFTER).await;
        }
        WorkDone::Removal(RemovalDone::Report)
    })
}

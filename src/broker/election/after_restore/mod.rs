//! Leaders after etcd was restored from a backup (rules E13, E17).
//!
//! The restored records of partitions may be outdated, so the logs decide ([`ketcd_replication::restored`]).
//! Every broker reports its logs ([`report`]), and reads the reports of the others until each partition has a
//! leader and no log is left over.

pub mod report;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::words::{count, count_with_first};
use ketcd_base::types::{BrokerId, Offset, RestoreId, TopicId};
use ketcd_base::{info, warn};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_log::{RemovalReason, Stray};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, SelectedTopics, TopicImage};
use ketcd_metadata::restore::held;
use ketcd_replication::election::ElectionRules;
use ketcd_replication::lifecycle::strays::{self, LeftOver};
use ketcd_replication::{Partition, restored};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::report::LogReports;
use crate::context::BrokerContext;
use crate::context::image_updates::ImageUpdates;
use crate::context::partitions::PartitionId;
use crate::peers::Peers;

/// Pause between two rounds while partitions wait for logs.
const PACE: Duration = Duration::from_millis(500);
/// Shortest time between two rounds.
const REST: Duration = Duration::from_millis(100);
/// The most held-back values that the text of a problem lists.
const HELD_NAMED: usize = 3;

/// Whether the record of one of its partitions comes from a backup.
fn is_restored(image: &ClusterImage, topic: &TopicImage) -> bool {
    !topic.deleting && topic.partitions.iter().any(|state| image.is_from_backup(topic, state))
}

/// Elects leaders of partitions that wait for logs, and separates the logs that are left over from their
/// topics, until `stop`.
pub async fn run(restore: Arc<AfterRestore>, stop: CancellationToken) {
    let mut images = ImageUpdates::new(&restore.cx, stop);
    let mut pause = None;
    while let Some(image) = images.next(pause).await {
        restore.accept_older_epochs(&image).await;
        let is_settled = restore.settle_restored(&image).await;
        pause = if is_settled { None } else { Some(PACE) };
        images.rest(REST).await;
    }
}

/// The partitions that wait for logs, and the brokers whose reports they lack.
#[derive(Debug, Default)]
struct Waiting {
    partitions: Vec<PartitionId>,
    brokers: BTreeSet<BrokerId>,
}

/// Elects leaders by their logs after etcd was restored.
pub struct AfterRestore {
    cx: Arc<BrokerContext>,
    pub(crate) peers: Arc<Peers>,
    restored_topics: Mutex<SelectedTopics>,
    /// The last restore after which the logs that are not assigned here were renamed to strays.
    pub(crate) renamed_after: Mutex<Option<RestoreId>>,
}

impl AfterRestore {
    pub fn new(cx: Arc<BrokerContext>, peers: Arc<Peers>) -> Arc<Self> {
        let restored_topics = Mutex::new(SelectedTopics::new(is_restored));
        Arc::new(Self { cx, peers, restored_topics, renamed_after: Mutex::default() })
    }

    /// The partitions whose record in `image` comes from a backup.
    pub(crate) fn restored_partitions(&self, image: &Arc<ClusterImage>) -> Vec<PartitionId> {
        if image.restored_revision == 0 {
            return Vec::new();
        }

        let mut restored = Vec::new();
        for topic in self.restored_topics.lock().of(image) {
            let partitions =
                (0..).zip(&topic.partitions).filter(|(_, state)| image.is_from_backup(topic, state));
            restored.extend(partitions.map(|(index, _)| (topic.id, index)));
        }
        restored
    }

    /// If only the logs show that etcd is older, and an operator has accepted that: marks all records as
    /// restored.
    async fn accept_older_epochs(&self, image: &ClusterImage) {
        if !self.cx.broker_config().etcd.accept_rollback {
            return;
        }
        let is_older = |partition: &Arc<Partition>| is_newer_than_etcd(image, partition);
        if self.cx.partitions.all().iter().any(is_older)
            && let Err(error) = self.cx.metadata.accept_restored().await
        {
            warn!(%error, "older metadata is accepted, but etcd does not store that yet");
        }
    }

    /// Carries out the elections and changes that follow from the reported logs. Returns whether nothing is
    /// left to do.
    async fn settle_restored(self: &Arc<Self>, image: &Arc<ClusterImage>) -> bool {
        if !self.has_renamed_logs(image) {
            return false;
        }

        let restored = self.restored_partitions(image);
        let has_strays = self.cx.log_dirs.has_renamed_stray(|id| image.topic_by_id(id).is_some());
        let mut added = BTreeSet::new();
        if has_strays {
            let here = Arc::clone(self);
            added = self.cx.log_dirs.on_storage_thread(move || here.settle_left_over_strays()).await;
        }

        let mut waiting = Waiting::default();
        if !restored.is_empty() || !added.is_empty() {
            let reports = self.reports(image).await;
            self.elect_by_logs(image, &restored, &reports, &mut waiting).await;
            for topic in added.iter().filter_map(|id| image.topic_by_id(*id)) {
                self.add_lost_partitions(image, topic, &reports, &mut waiting).await;
            }
        }

        self.cx.health.set(ProblemKind::EtcdRolledBack, waiting.problem(image));
        restored.is_empty() && !has_strays
    }

    /// Elects this broker where its log is the most complete.
    async fn elect_by_logs(
        &self,
        image: &ClusterImage,
        restored: &[PartitionId],
        reports: &LogReports,
        waiting: &mut Waiting,
    ) {
        let mut changes = Vec::new();
        for (id, index) in restored.iter().copied() {
            let Some(topic) = image.topics.get(&id) else { continue };
            // An unclean election would let whichever broker starts first lead, so only an operator can
            // request one.
            let rules = ElectionRules { unclean: false, ..self.cx.election_rules(image, topic) };
            let logs = reports.of(image, (id, index));
            match restored::elect(image.at(id, index), rules, &logs) {
                Some(change) if change.value.value.leader.is_some_and(|leader| leader.id == self.cx.id()) => {
                    changes.push(change)
                }
                Some(_) => {}
                None => {
                    let replicas = topic.partition(index).into_iter().flat_map(|state| &state.replicas);
                    waiting.brokers.extend(replicas.filter(|id| !logs.contains_key(*id)));
                    waiting.brokers.extend(restored::missing_responses(image, &logs));
                    waiting.partitions.push((id, index));
                }
            }
        }

        if !changes.is_empty() {
            let outcomes = self.cx.metadata.change_partitions(changes).await;
            let done = outcomes.iter().filter(|one| matches!(one, PartitionOutcome::Written(_))).count();
            info!(partitions = done, "etcd was restored: began new leader epochs");
        }
    }

    /// Gives a topic the partitions back that were added after the backup.
    async fn add_lost_partitions(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        reports: &LogReports,
        waiting: &mut Waiting,
    ) {
        let from = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let logs: Vec<_> = (from..reports.partitions_of(topic.id))
            .map(|index| reports.of(image, (topic.id, index)))
            .collect();
        let Some(added) = restored::added(image, topic, &logs) else {
            waiting.brokers.extend(logs.iter().flat_map(|logs| restored::missing_responses(image, logs)));
            waiting.partitions.push((topic.id, from));
            return;
        };

        let before = topic.partitions.len();
        let count = before + added.assignment.len();
        match self.cx.metadata.adopt_partitions(topic.id, before, added.assignment, added.leader_epoch).await
        {
            Ok(revision) => {
                let what = format!("raised topic {} to {count} partitions, whose logs exist", topic.name);
                self.cx.audit("restore", what, revision);
            }
            Err(error) => {
                info!(
                    topic = %topic.name, %error,
                    "partitions that the restored metadata lacks are not added yet"
                )
            }
        }
    }

    /// Carries out [`strays::left_over`] for each stray. Returns the topics for which this broker has records
    /// of partitions that etcd lacks. Waits for the disks.
    fn settle_left_over_strays(&self) -> BTreeSet<TopicId> {
        let renamed = self.renamed_strays();
        // ORDER: the image is not older than the one for which these logs were renamed.
        let image = self.cx.image();
        let mut added = BTreeSet::new();
        for ((id, index), stray) in renamed {
            let Some(topic) = image.topic_by_id(id) else { continue };
            let is_hosted = self.cx.replica(topic.name.as_str(), index).is_ok();
            let is_empty = || self.cx.log_dirs.extent(&stray).is_ok_and(|extent| extent.end == Offset::ZERO);
            match strays::left_over(image.at(id, index), self.cx.id(), is_hosted, is_empty) {
                LeftOver::Keep => {}
                LeftOver::Delete => self.delete_unused(&stray),
                LeftOver::AddPartition => drop(added.insert(id)),
                LeftOver::Separate => self.separate(&stray),
            }
        }
        added
    }

    fn delete_unused(&self, stray: &Stray) {
        // The deletion logs its errors.
        drop(
            self.cx
                .log_dirs
                .delete_renamed(&RemovalReason::Unused, |directory, _| directory == stray.directory),
        );
    }

    fn separate(&self, stray: &Stray) {
        if let Err(error) = self.cx.log_dirs.separate_from_topic(stray) {
            warn!(directory = %stray.directory.display(), %error, "a stray log keeps the id of its topic");
        }
    }

    /// Returns the logs that were renamed to strays, with their partitions. Waits for the disks.
    fn renamed_strays(&self) -> Vec<(PartitionId, Stray)> {
        let strays = self.cx.log_dirs.strays(&[], |_, _| true).into_iter();
        strays.filter_map(|stray| Some(((stray.topic_id?, stray.index?), stray))).collect()
    }

    /// Whether a broker has records of a partition that `topic` lacks since a restore, or an election still
    /// has to show that.
    pub(crate) async fn is_being_restored(
        self: &Arc<Self>,
        image: &Arc<ClusterImage>,
        topic: &TopicImage,
    ) -> bool {
        let lacks_partitions = async || {
            let reported = self.reports(image).await.partitions_of(topic.id);
            usize::try_from(reported).is_ok_and(|reported| reported > topic.partitions.len())
        };
        image.restored_revision > 0 && (is_restored(image, topic) || lacks_partitions().await)
    }

    /// Restored values that do not apply because no operator has seen them. One broker reports them for all.
    pub(crate) fn held_values(&self) -> Option<Problem> {
        let image = self.cx.image();
        let is_first = image.brokers.keys().next().is_none_or(|first| *first == self.cx.id());
        if !is_first {
            return None;
        }

        let held: Vec<_> = held::in_force(&image).map(|(_, value)| value).collect();
        let source = &held.first()?.source;
        let what: Vec<&str> = held.iter().flat_map(|value| &value.what).map(String::as_str).collect();
        let named = what.iter().take(HELD_NAMED).copied().collect::<Vec<_>>().join("; ");

        let problem = Message {
            fact: "the restored metadata lacks later changes",
            consequence: &format!(
                "safer values are used in place of {} ({named})",
                count(what.len(), "restored value")
            ),
            repair: &format!(
                "`ketcd meta restore --accept` lists all, and with --yes applies them. `ketcd meta restore \
                 FILE --replace` shows how the metadata would come back from {source}, without the changes \
                 since then"
            ),
        }
        .of(ProblemKind::RestoredValuesHeld, what.len());
        Some(problem)
    }
}

/// Whether the log has a newer leader epoch than a record that is not known to come from a backup.
pub(crate) fn is_newer_than_etcd(image: &ClusterImage, partition: &Partition) -> bool {
    let topic = image.topics.get(&partition.topic_id());
    let state = topic.and_then(|topic| Some((topic, topic.partition(partition.name().partition)?)));
    partition.rolled_back().is_some()
        && state.is_some_and(|(topic, state)| !image.is_from_backup(topic, state))
}

impl Waiting {
    fn problem(&self, image: &ClusterImage) -> Option<Problem> {
        let (id, index) = self.partitions.first()?;
        let topic = image.topics.get(id)?;
        let named =
            count_with_first(self.partitions.len(), "partition", format_args!("{}-{index}", topic.name));

        let (running, offline): (Vec<&BrokerId>, Vec<_>) =
            self.brokers.iter().partition(|id| image.brokers.contains_key(*id));
        let list = |ids: &[&BrokerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let repair = match (offline.as_slice(), running.as_slice()) {
            ([], []) => "wait for the broker with the most complete log, which is stopping".to_owned(),
            ([], running) => format!(
                "see the problems of the brokers that cannot report their logs ({}), or upgrade them",
                list(running)
            ),
            (offline, _) => format!("start the missing brokers ({})", list(offline)),
        };
        let without_them = if topic.partition(*index).is_some() {
            "To go on without them, run `ketcd cluster elect --unclean`"
        } else {
            "To go on without a broker, run `ketcd cluster drain BROKER --replicas` and `ketcd cluster \
             unregister BROKER`"
        };

        let problem = Message {
            fact: "etcd was restored from a backup",
            consequence: &format!("{named} must wait until the logs are compared"),
            repair: &format!(
                "{repair}. `ketcd meta restore DIR --replace` brings newer metadata back. {without_them}. \
                 That gives up the records that no other broker has"
            ),
        }
        .of(ProblemKind::EtcdRolledBack, self.partitions.len());
        Some(problem)
    }
}

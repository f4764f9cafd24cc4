//! Carries out what the [`Life`] of each replica decides: opens logs, takes replicas offline, runs the jobs
//! of repairs, and removes logs. This file decides nothing.
//!
//! The task that applies images owns the [`Lives`]. Their methods never wait. What waits for a disk, a broker
//! or etcd becomes [`Work`], which that task runs, and whose result it passes to [`Lives::finish`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ketcd_base::types::{BrokerEpoch, Moment, PartitionEpoch, TopicId, TopicPartition};
use ketcd_base::{error, info, warn};
use ketcd_config::TopicConfig;
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_replication::lifecycle::{Action, Assignment, Event, Life, Outcome, PACE};
use ketcd_replication::{OfflineReason, Partition};

use super::damage::repair;
use super::removal::{LogRemover, RemovalDone};
use super::{Replicas, failed_disks};
use crate::Broker;
use crate::admin::topics::is_internal;
use crate::context::BrokerContext;
use crate::context::partitions::PartitionId;

/// The largest number of failing replicas that are observed at once. Elections run on the same thread.
const OBSERVED_MAX: usize = 2_048;

/// Something that waits for a disk, for another broker or for etcd.
pub(crate) type Work = BoxFuture<'static, WorkDone>;

/// The result of a piece of [`Work`].
pub(crate) enum WorkDone {
    /// A job of this replica's repair has ended.
    Job(Arc<Partition>, Result<Outcome, String>),
    /// etcd was asked about these partitions of a topic. The flag says whether it has confirmed that all
    /// their records still have these partition epochs.
    Confirmation(TopicId, Vec<(i32, PartitionEpoch)>, bool),
    Removal(RemovalDone),
}

/// A replica with its state, and with what the broker needs to act on it.
pub(super) struct Replica {
    life: Life,
    pub id: PartitionId,
    /// The name of its log.
    pub name: TopicPartition,
    /// `None` unless this process has opened the log.
    pub partition: Option<Arc<Partition>>,
    /// Whether a job of the present repair has failed. Only the first failure is logged as an error.
    has_failed: bool,
}

impl Replica {
    const fn unopened(id: PartitionId, name: TopicPartition) -> Self {
        Self { life: Life::unopened(), id, name, partition: None, has_failed: false }
    }

    fn hosted(partition: &Arc<Partition>) -> Self {
        let unopened = Self::unopened(partition.id(), partition.name().clone());
        Self { life: Life::hosted(), partition: Some(Arc::clone(partition)), ..unopened }
    }

    fn is_of(&self, partition: &Arc<Partition>) -> bool {
        self.partition.as_ref().is_some_and(|own| Arc::ptr_eq(own, partition))
    }
}

/// The topics with a log that could not be opened, and when to try again at the latest.
#[derive(Default)]
struct NotOpened {
    topics: BTreeSet<TopicId>,
    again_at: Option<Moment>,
}

/// The lives of this broker's replicas.
pub(crate) struct Lives {
    cx: Arc<BrokerContext>,
    replicas: Arc<Replicas>,
    /// The replicas that fail or are being repaired. Those that work cost nothing here.
    troubled: BTreeMap<PartitionId, Replica>,
    /// The replicas that wait for their removal. Each image visits them.
    unassigned: BTreeMap<PartitionId, Replica>,
    timers: BTreeSet<(Moment, PartitionId)>,
    /// When the log directories are next asked for their logs with holes.
    next_round: Moment,
    not_opened: NotOpened,
    /// The number of logs that were found missing, and that no log line has reported yet.
    missing_logs: usize,
    /// The first registration of this process, or 0 after a restore of etcd.
    first_registration: BrokerEpoch,
    remover: LogRemover,
    work: Vec<Work>,
}

impl Lives {
    pub fn new(broker: &Broker) -> Self {
        Self {
            cx: Arc::clone(&broker.cx),
            replicas: Arc::clone(&broker.replicas),
            troubled: BTreeMap::new(),
            unassigned: BTreeMap::new(),
            timers: BTreeSet::new(),
            next_round: broker.cx.clock.moment(),
            not_opened: NotOpened::default(),
            missing_logs: 0,
            first_registration: broker.cx.replica_entry().epoch,
            remover: LogRemover::new(broker),
            work: Vec::new(),
        }
    }

    /// Handles a replica that `image` assigns to this broker, and that it does not host. Returns its
    /// partition if the log is open now.
    pub fn assign(
        &mut self,
        image: &ClusterImage,
        (topic, index): (&TopicImage, i32),
        config: &Arc<TopicConfig>,
    ) -> Option<Arc<Partition>> {
        let id = (topic.id, index);
        let name = TopicPartition::new(topic.name.clone(), index);
        self.clear_name(id, &name);
        let assignment = Assignment {
            at: image.at(topic.id, index),
            me: self.cx.id(),
            first_registration: self.first_registration,
            config,
            is_internal: is_internal(topic.name.as_str()),
            is_being_renamed: self.remover.is_renaming(topic.id),
            may_be_in_offline_dir: self.cx.log_dirs.in_offline_dir(&name).is_some(),
            may_be_short: self.replicas.losses.may_be_short(id),
        };

        let mut replica = self.take_by_name(id, name);
        self.step(&mut replica, Event::Assigned(assignment));
        let partition = if replica.life.is_hosted() { replica.partition.clone() } else { None };
        self.put(replica);
        partition
    }

    /// Tells the unassigned replicas whose open logs keep the replica `id` from a log of this `name`: its own
    /// log under an earlier name of its topic, and another topic's log under this name.
    fn clear_name(&mut self, id: PartitionId, name: &TopicPartition) {
        let has_old_name = |replica: &Replica| replica.partition.is_some() && replica.name != *name;
        if self.unassigned.get(&id).is_some_and(has_old_name) {
            self.tell_one_unassigned(id, Event::TopicRenamed);
        }
        if let Some(other) = self.cx.log_dirs.log(name).filter(|log| log.topic_id() != id.0) {
            self.tell_one_unassigned((other.topic_id(), id.1), Event::NameTaken);
        }
    }

    /// Handles a hosted replica that the image no longer has on this broker.
    pub fn unassign(&mut self, partition: &Arc<Partition>) {
        let replica = self.take_hosted(partition);
        self.tell(replica, Event::Unassigned { used: partition.partition_epoch() });
    }

    /// Finds the logs of the `changed` topics that `image` marks as deleted, and the unopened logs of
    /// replicas that have moved away. `before` is the previously applied image.
    pub fn find_unneeded_logs(
        &mut self,
        image: &Arc<ClusterImage>,
        before: &ClusterImage,
        changed: &BTreeSet<TopicId>,
    ) {
        let mut unopened: BTreeMap<TopicId, Vec<TopicPartition>> = BTreeMap::new();
        for (name, id) in self.cx.log_dirs.unopened() {
            if let Some(id) = id {
                unopened.entry(id).or_default().push(name);
            }
        }

        let mut names = Vec::new();
        for topic in image.topics_or_all(Some(changed)).filter(|topic| topic.deleting) {
            self.delete_topic(image, topic, unopened.remove(&topic.id).unwrap_or_default());
            names.extend(self.remover.note_deleted_topic(image, topic.id).then_some(topic.name.as_str()));
        }
        if !names.is_empty() {
            info!(
                topics = names.join(", "),
                "topics are deleted: their logs are removed, or kept for delete.undo.ms"
            );
        }
        self.remover.resume_deletions(image, before);
        self.report_unopened(image, unopened);
    }

    fn report_unopened(&mut self, image: &ClusterImage, unopened: BTreeMap<TopicId, Vec<TopicPartition>>) {
        let is_after_restore = self.cx.metadata.is_after_restore();
        for (topic, names) in unopened {
            for name in names {
                let at = image.at(topic, name.partition);
                let replica = self.take_by_name((topic, name.partition), name);
                self.tell(replica, Event::FoundOnDisk { at, me: self.cx.id(), is_after_restore });
            }
        }
    }

    fn delete_topic(&mut self, image: &ClusterImage, topic: &TopicImage, unopened: Vec<TopicPartition>) {
        let held = self.cx.partitions.topic_by_id(topic.id);
        let mut logs: Vec<_> = held
            .iter()
            .flat_map(|held| held.partitions())
            .map(|partition| self.take_hosted(partition))
            .collect();
        for known in [&mut self.troubled, &mut self.unassigned] {
            let others = known.extract_if((topic.id, i32::MIN)..=(topic.id, i32::MAX), |_, _| true);
            logs.extend(others.map(|(_, replica)| replica).filter(|replica| replica.partition.is_some()));
        }
        logs.extend(unopened.into_iter().map(|name| Replica::unopened((topic.id, name.partition), name)));

        let can_be_undone = image.undo(topic.id).is_some();
        for replica in logs {
            self.tell(replica, Event::TopicDeleted { revision: topic.mod_revision, can_be_undone });
        }
    }

    /// Handles topics that have got another name, after their hosted replicas were unassigned.
    pub fn note_renamed(&mut self, topics: &[TopicId]) {
        self.not_opened.topics.extend(topics);
        self.tell_unassigned(|topic| topics.contains(&topic), |_| Event::TopicRenamed);
    }

    /// Handles a restore of etcd for the unassigned replicas of the topics that `is_meant` selects.
    pub fn note_restore(&mut self, is_meant: impl Fn(TopicId) -> bool) {
        // Revisions may have begun again. No log that is opened from now on was missing at the start.
        self.first_registration = BrokerEpoch(0);
        self.tell_unassigned(is_meant, |_| Event::EtcdRestored);
    }

    /// Returns and forgets the topics with a log that could not be opened.
    pub fn take_not_opened(&mut self) -> BTreeSet<TopicId> {
        std::mem::take(&mut self.not_opened).topics
    }

    /// Returns whether it is time to try those topics again.
    pub fn is_opening_due(&self) -> bool {
        self.not_opened.again_at.is_some_and(|at| at <= self.cx.clock.moment())
    }

    /// Begins the removals and the requests to etcd that follow from `image`, whose roles must be applied.
    pub fn note_applied(&mut self, image: &Arc<ClusterImage>) {
        if let partitions @ 1.. = std::mem::take(&mut self.missing_logs) {
            warn!(
                partitions,
                "logs of this broker are missing, as on a new disk: they are copied from other replicas"
            );
        }

        let me = self.cx.id();
        self.tell_unassigned(
            |_| true,
            |(topic, index)| Event::ImageApplied { at: image.at(topic, index), me },
        );
        self.list_unused();
        self.work.extend(self.remover.take_work(image));
    }

    fn list_unused(&self) {
        let closed = self.unassigned.values().filter(|replica| replica.partition.is_some());
        self.remover.list_unused(closed.map(|replica| replica.name.clone()));
    }

    /// Applies the results of [`Work`]. `image` is the newest image, and its roles must be applied.
    pub fn finish(&mut self, results: impl IntoIterator<Item = WorkDone>, image: &Arc<ClusterImage>) {
        let unassigned = self.unassigned.len();
        let mut concerns_removal = false;
        for result in results {
            concerns_removal |= !matches!(result, WorkDone::Job(..));
            match result {
                WorkDone::Job(partition, outcome) => self.finish_job(&partition, outcome),
                WorkDone::Confirmation(topic, records, is_current) => {
                    for (index, epoch) in records {
                        self.finish_confirmation(image.at(topic, index), epoch, is_current);
                    }
                }
                WorkDone::Removal(done) => self.remover.finish(done, image),
            }
        }

        if self.unassigned.len() != unassigned {
            self.list_unused();
        }
        if concerns_removal {
            self.work.extend(self.remover.take_work(image));
        }
    }

    fn finish_confirmation(&mut self, at: PartitionRef<'_>, epoch: PartitionEpoch, is_current: bool) {
        let Some(mut replica) = self.unassigned.remove(&(at.topic, at.partition)) else { return };
        self.step(&mut replica, Event::EtcdAnswered { at, epoch, is_current });
        // If the log stays, this asks etcd again.
        self.tell(replica, Event::ImageApplied { at, me: self.cx.id() });
    }

    fn finish_job(&mut self, partition: &Arc<Partition>, outcome: Result<Outcome, String>) {
        // The replica may have been removed meanwhile, and another one may have its id.
        let Some(mut replica) = self.take_stored(partition) else { return };
        let outcome = outcome.unwrap_or_else(|cause| {
            repair::log_failure(partition, &cause, std::mem::replace(&mut replica.has_failed, true));
            Outcome::LookAgain
        });

        let (image, config) = (self.cx.image(), partition.log().config());
        let condition = repair::condition(&self.cx, &image, partition, &config);
        self.tell(replica, Event::Finished(outcome, condition));
    }

    /// Waits until [`Lives::observe_due`] or [`Lives::is_opening_due`] may have something to do.
    pub fn until_due(&self) -> impl Future<Output = ()> + use<> {
        let timers = self.timers.first().map(|(at, _)| *at).into_iter().chain(self.not_opened.again_at);
        let pause = timers.fold(self.next_round, Moment::min) - self.cx.clock.moment();
        let events = Arc::clone(&self.replicas.partition_events);
        async move { drop(tokio::time::timeout(pause, events.to_observe.until_filled()).await) }
    }

    /// Observes the hosted replicas that have asked for it, whose timers have fired, or that have holes.
    pub fn observe_due(&mut self) {
        let now = self.cx.clock.moment();
        let mut due = self.replicas.partition_events.to_observe.take(OBSERVED_MAX);
        while let Some(&(at, id)) =
            self.timers.first().filter(|(at, _)| *at <= now && due.len() < OBSERVED_MAX)
        {
            self.timers.remove(&(at, id));
            due.extend(self.replicas.held(id));
        }
        if self.next_round <= now {
            self.next_round = now + PACE;
            self.replicas.forget_old_checks();
            due.extend(self.replicas.with_holes());
        }

        let image = self.cx.image();
        for partition in due {
            if self.replicas.held(partition.id()).is_some_and(|held| Arc::ptr_eq(&held, &partition)) {
                let config = partition.log().config();
                let condition = repair::condition(&self.cx, &image, &partition, &config);
                let replica = self.take_hosted(&partition);
                self.tell(replica, Event::Observed(condition));
            }
        }
    }

    /// Returns the work that the actions so far have left to run.
    pub fn take_work(&mut self) -> Vec<Work> {
        std::mem::take(&mut self.work)
    }

    /// Takes the stored state of the replica that has this partition.
    fn take_stored(&mut self, partition: &Arc<Partition>) -> Option<Replica> {
        let id = partition.id();
        self.troubled.get(&id).or(self.unassigned.get(&id)).filter(|replica| replica.is_of(partition))?;
        self.take(id)
    }

    fn take(&mut self, id: PartitionId) -> Option<Replica> {
        self.troubled.remove(&id).or_else(|| self.unassigned.remove(&id))
    }

    fn take_hosted(&mut self, partition: &Arc<Partition>) -> Replica {
        self.take_stored(partition).unwrap_or_else(|| Replica::hosted(partition))
    }

    /// Takes the replica `id`. If its log is not open, that log has the name `name`.
    fn take_by_name(&mut self, id: PartitionId, name: TopicPartition) -> Replica {
        match self.take(id) {
            Some(replica) if replica.partition.is_some() => replica,
            Some(replica) => Replica { name, ..replica },
            None => Replica::unopened(id, name),
        }
    }

    /// Stores the state of a replica in place of any other with its id, unless it can be forgotten.
    fn put(&mut self, replica: Replica) {
        if replica.life.can_be_forgotten() {
            return;
        }
        self.take(replica.id);
        let known = if replica.life.is_unassigned() { &mut self.unassigned } else { &mut self.troubled };
        known.insert(replica.id, replica);
    }

    fn tell(&mut self, mut replica: Replica, event: Event<'_>) {
        self.step(&mut replica, event);
        self.put(replica);
    }

    fn tell_one_unassigned(&mut self, id: PartitionId, event: Event<'_>) {
        if let Some(replica) = self.unassigned.remove(&id) {
            self.tell(replica, event);
        }
    }

    fn tell_unassigned<'a>(
        &mut self,
        is_meant: impl Fn(TopicId) -> bool,
        event: impl Fn(PartitionId) -> Event<'a>,
    ) {
        let meant = self.unassigned.extract_if(.., |(topic, _), _| is_meant(*topic));
        for (id, replica) in meant.collect::<Vec<_>>() {
            self.tell(replica, event(id));
        }
    }

    fn step(&mut self, replica: &mut Replica, event: Event<'_>) {
        for action in replica.life.step(event, self.cx.clock.moment()) {
            self.carry_out(replica, action);
        }
    }

    fn carry_out(&mut self, replica: &mut Replica, action: Action) {
        match (action, &replica.partition) {
            (Action::Open { config, expects_files }, _) => {
                let opened = self.open(replica, config, expects_files);
                self.step(replica, opened);
            }
            (Action::OpenAgainAt(at), _) => {
                self.not_opened.topics.insert(replica.id.0);
                self.not_opened.again_at.get_or_insert(at);
            }
            (Action::ReportHidden, _) => self.report_hidden(&replica.name),
            (Action::WakeAt(at), _) => drop(self.timers.insert((at, replica.id))),
            (Action::Confirm(epoch), _) => self.remover.confirm(replica.id, epoch),
            (Action::Delete { reason, unclean_election }, _) => {
                self.remover.delete(replica, reason, unclean_election)
            }
            (Action::KeepAsStray(reason), _) => self.remover.keep_as_stray(replica, reason),

            (Action::SkipToCommitted, Some(partition)) => self.replicas.compare_with_committed(partition),
            (Action::GoOffline(reason), Some(partition)) => {
                self.missing_logs += usize::from(reason == OfflineReason::Gone);
                drop(partition.take_offline(reason));
            }
            (Action::Rejoin, Some(partition)) => {
                partition.rejoin();
                replica.has_failed = false;
            }
            (Action::RepeatOperation { is_replaceable }, Some(partition)) => {
                failed_disks::repeat_operation(partition, is_replaceable);
            }
            (Action::Run(job), Some(partition)) => {
                self.work.push(repair::run(Arc::clone(&self.replicas), Arc::clone(partition), job));
            }
            (Action::Close, Some(partition)) => partition.close(),
            (action, None) => debug_assert!(false, "{action:?} needs an open log"),
        }
    }

    /// Opens the log of a replica, and returns the event that says how that has ended.
    fn open(&self, replica: &mut Replica, config: Arc<TopicConfig>, expects_files: bool) -> Event<'static> {
        let log_dirs = &self.cx.log_dirs;
        let log = match log_dirs.open_log(&replica.name, replica.id.0, config) {
            Ok(log) => log,
            Err(cause) => {
                error!(
                    partition = %replica.name, %cause,
                    "partition cannot be opened: it is offline here until a retry succeeds"
                );
                return Event::NotOpened;
            }
        };

        let events = Arc::clone(&self.replicas.partition_events);
        let losses = Arc::clone(&self.replicas.losses);
        let partition =
            Partition::new(replica.name.clone(), replica.id.0, log, self.cx.clock.clone(), events, losses);
        let lacks_files = expects_files && log_dirs.misses_files(partition.log());
        if !lacks_files {
            log_dirs.create_directory_of(partition.log());
        }
        // The disk may have failed before the log was opened.
        failed_disks::observe_if_failing(&self.replicas, &partition);
        replica.partition = Some(partition);
        Event::Opened { lacks_files }
    }

    fn report_hidden(&self, name: &TopicPartition) {
        let Some(directory) = self.cx.log_dirs.in_offline_dir(name) else { return };
        error!(
            partition = %name, directory = %directory.display(),
            "the log of this partition may be in a directory that cannot be used: repair the directory, or \
             remove it from log.dirs to give up its logs"
        );
    }
}

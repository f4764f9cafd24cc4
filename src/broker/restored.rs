//! Leaders after etcd was restored from a backup (rule E13).
//!
//! The restored records of partitions may be outdated, so the logs decide ([`crate::replication::restored`]). Every broker lists its logs of
//! such partitions in the read-only entry [`CONFIG_ENTRY`] of its configuration, and reads the lists of the others until each partition has a
//! leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::Broker;
use super::images::Images;
use super::partitions::PartitionId;
use crate::log::Extent;
use crate::metadata::PartitionOutcome;
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::metadata::txn::partitions::PartitionChange;
use crate::replication::restored::{self, ComparedLog, ComparedLogs};
use crate::replication::{Partition, Role, members};
use crate::types::{LeaderEpoch, Offset, TopicId};

/// The entry of the broker's configuration that lists its logs of partitions whose record comes from a backup: a JSON array of [`HeldLog`].
pub const CONFIG_ENTRY: &str = "ketcd.restored";
/// Name of this client in requests to other brokers.
const CLIENT_ID: &str = "ketcd-restored";
/// Pause between two searches while partitions wait for logs.
const PACE: Duration = Duration::from_secs(1);

/// A log of this broker that may decide an election.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HeldLog {
    topic_id: TopicId,
    partition: i32,
    leader_epoch: LeaderEpoch,
    end_offset: Offset,
    may_lead: bool,
}

/// The logs of several brokers, by partition.
pub(super) type Logs = BTreeMap<PartitionId, ComparedLogs>;

/// Whether the record of one of its partitions comes from a backup.
pub(super) fn is_restored(image: &ClusterImage, topic: &TopicImage) -> bool {
    !topic.deleting && topic.partitions.iter().any(|state| image.is_from_backup(topic, state))
}

/// Elects leaders of partitions that wait for logs, until `stop`.
pub async fn run(broker: Arc<Broker>, stop: CancellationToken) {
    let mut images = Images::new(&broker, stop);
    let mut is_waiting = false;
    while let Some(image) = images.next(is_waiting.then_some(PACE)).await {
        broker.accept_older_epochs(&image).await;
        is_waiting = broker.settle_restored(&image).await;
    }
}

impl Broker {
    /// The partitions on this broker whose record in `image` comes from a backup.
    pub(super) fn held_restored<'i>(
        &self,
        image: &'i Arc<ClusterImage>,
    ) -> Vec<(&'i Arc<TopicImage>, &'i Arc<PartitionImage>, Arc<Partition>)> {
        if image.restored_revision == 0 {
            return Vec::new();
        }
        let mut restored = Vec::new();
        for topic in self.restored_topics.lock().of(image) {
            let held = self.partitions().topic_by_id(topic.id);
            for partition in held.iter().flat_map(|held| held.partitions()) {
                let state = topic.partition(partition.name().partition);
                let state = state.filter(|state| image.is_from_backup(topic, state));
                restored.extend(state.map(|state| (topic, state, Arc::clone(partition))));
            }
        }
        restored
    }

    /// If only the logs show that etcd is older, and an operator has accepted that: marks all records as restored.
    async fn accept_older_epochs(&self, image: &ClusterImage) {
        if !self.broker_config().etcd.accept_rollback {
            return;
        }
        let is_older = |partition: &Arc<Partition>| {
            let topic = image.topics.get(&partition.topic_id());
            let state = topic.and_then(|topic| Some((topic, topic.partition(partition.name().partition)?)));
            partition.rolled_back().is_some()
                && state.is_some_and(|(topic, state)| !image.is_from_backup(topic, state))
        };
        if self.partitions().all().iter().any(is_older)
            && let Err(error) = self.metadata().accept_restored().await
        {
            warn!(%error, "older metadata is accepted, but etcd does not store that yet");
        }
    }

    /// This broker's logs that may decide an election. A log that may still grow is not among them: this broker has not seen yet that the
    /// partition waits.
    pub fn logs_to_compare(&self) -> Vec<HeldLog> {
        if self.metadata().is_fenced() {
            return Vec::new();
        }
        let describe = |partition: Arc<Partition>| {
            let log = partition.log();
            let is_at_rest = matches!(partition.role(), Role::NotLeader { leader: None, .. })
                && log.is_ready()
                && log.is_settled();
            let damaged = log.damaged_records().map(|damaged| damaged.from);
            let leader_epoch = match damaged {
                Some(from) => Offset::new(from.get() - 1).and_then(|last| log.epoch_of(last)),
                None => log.latest_epoch(),
            };
            is_at_rest.then(|| HeldLog {
                topic_id: partition.topic_id(),
                partition: partition.name().partition,
                leader_epoch: leader_epoch.unwrap_or(LeaderEpoch(-1)),
                end_offset: damaged.unwrap_or_else(|| log.log_end_offset()),
                may_lead: partition.withdrawn().is_none(),
            })
        };
        let image = self.image();
        let held = self.held_restored(&image);
        held.into_iter().filter_map(|(_, _, partition)| describe(partition)).collect()
    }

    /// The logs of all registered brokers that may decide elections.
    pub(super) async fn all_logs_to_compare(&self) -> Logs {
        let others = self.lists_of_others::<HeldLog>(CLIENT_ID, CONFIG_ENTRY).await;
        let mut logs = Logs::new();
        for (broker, held) in others.into_iter().chain([(self.id(), Ok(self.logs_to_compare()))]) {
            match held {
                Ok(held) => held.iter().for_each(|log| {
                    let extent = Extent { leader_epoch: log.leader_epoch, end: log.end_offset };
                    let log_here = ComparedLog { extent, may_lead: log.may_lead };
                    logs.entry((log.topic_id, log.partition)).or_default().insert(broker, log_here);
                }),
                Err(why) => warn!(why, "elections after the restore of etcd may have to wait for a broker"),
            }
        }
        logs
    }

    /// Begins new leader epochs where this broker leads, and elects leaders where its log is the most complete. Returns whether partitions
    /// still wait.
    async fn settle_restored(&self, image: &Arc<ClusterImage>) -> bool {
        let held = self.held_restored(image);
        if held.is_empty() {
            return false;
        }
        let me = self.replica_entry();
        let led = held.iter().filter_map(|(topic, _, partition)| {
            let newest = partition.log().latest_epoch().filter(|_| partition.log().is_ready());
            restored::renew(image.at(topic.id, partition.name().partition), me, newest)
        });
        let mut changes: Vec<PartitionChange> = led.collect();
        let waiting: Vec<_> =
            held.iter().filter(|(topic, state, _)| members::waits_for_logs(image, topic, state)).collect();
        if !waiting.is_empty() {
            let logs = self.all_logs_to_compare().await;
            changes.extend(waiting.iter().filter_map(|(topic, _, partition)| {
                let index = partition.name().partition;
                let rules = self.election_rules(image, topic);
                let elected =
                    restored::elect(image.at(topic.id, index), rules, logs.get(&(topic.id, index))?)?;
                elected.value.value.leader.is_some_and(|leader| leader == me).then_some(elected)
            }));
        }
        if !changes.is_empty() {
            let outcomes = self.metadata().change_partitions(changes).await;
            let done = outcomes.iter().filter(|one| matches!(one, PartitionOutcome::Written(_))).count();
            info!(partitions = done, "etcd was restored: began new leader epochs");
        }
        true
    }
}

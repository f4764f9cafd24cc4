//! Elections that an operator requests (ElectLeaders, KIP-460).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::telemetry::events;
use ketcd_base::telemetry::labels::ElectionLabel;
use ketcd_base::types::names::TOPIC_NAME_LENGTH_MAX;
use ketcd_base::types::{BrokerId, words};
use ketcd_base::warn;
use ketcd_client::reports::DamagedReplica;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry, TopicImage};
use ketcd_metadata::txn::partition_ref::PartitionRef;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::election::{self, ElectionRules};
use ketcd_replication::restored::ComparedLogs;
use ketcd_replication::{members, reassignment, restored};

use super::Admin;
use super::reassignments::find_partition;
use crate::context::partitions::PartitionId;
use crate::election::{by_logs, damaged};
use crate::errors::ApiError;

/// Kind of a requested election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionKind {
    /// Elect the preferred replica, if it is in sync and has no damage of its own.
    Preferred,
    /// Elect the live replica with the most complete log for a partition without a leader: records may be
    /// lost.
    Unclean,
}

/// A requested partition, not yet checked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ElectionRequest {
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
}

impl Admin {
    /// Elects leaders, each partition separately. Returns the outcomes in the order of `requests`.
    pub async fn elect(
        &self,
        kind: ElectionKind,
        requests: &[ElectionRequest],
        timeout: Duration,
        who: &str,
    ) -> Vec<Result<(), ApiError>> {
        let image = self.cx.image();
        let (skipped, logs) = match kind {
            ElectionKind::Preferred => (self.with_damaged_preferred(requests).await, BTreeMap::new()),
            ElectionKind::Unclean => (BTreeSet::new(), self.logs_to_compare(&image, requests).await),
        };

        let decide = |image: &ClusterImage, request: &ElectionRequest| {
            if skipped.contains(request) {
                return Err(preferred_is_damaged());
            }
            self.decide_election(image, kind, request, &logs).map(Some)
        };
        let outcomes = self.change_partitions(requests, timeout, decide).await;

        let elected = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        if elected > 0 {
            for (request, _) in requests.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()) {
                match kind {
                    ElectionKind::Preferred => events::elected(ElectionLabel::LeaderTransfer),
                    ElectionKind::Unclean => {
                        events::elected(ElectionLabel::Unclean);
                        warn!(
                            topic = %request.topic,
                            partition = request.partition,
                            who,
                            "unclean election done on request"
                        );
                    }
                }
            }
            let what = format!("elected {kind:?} leaders of {}", words::count(elected, "partition"));
            self.cx.audit(who, what, self.cx.image().revision);
        }

        outcomes.into_iter().map(|outcome| outcome.map(drop)).collect()
    }

    /// The requests whose preferred replica has, or may have, damaged records that the leader can serve.
    pub async fn with_damaged_preferred(&self, requests: &[ElectionRequest]) -> BTreeSet<ElectionRequest> {
        let image = self.cx.image();
        let id_of = |request: &ElectionRequest| Some((image.topic(&request.topic)?.id, request.partition));

        let partitions = requests.iter().filter_map(id_of).collect();
        let skipped = damaged::with_damaged_preferred(&self.restore.peers, &image, partitions).await;
        requests
            .iter()
            .filter(|request| id_of(request).is_some_and(|id| skipped.contains(&id)))
            .cloned()
            .collect()
    }

    /// The damaged replicas of a topic, as its brokers report them now.
    pub async fn damaged_replicas(&self, topic: &TopicImage) -> Vec<DamagedReplica> {
        damaged::of_topic(&self.restore.peers, topic).await
    }

    /// What the brokers report now about the requested partitions that have no leader.
    async fn logs_to_compare(
        &self,
        image: &Arc<ClusterImage>,
        requests: &[ElectionRequest],
    ) -> BTreeMap<PartitionId, ComparedLogs> {
        let mut restored = Vec::new();
        let mut others = Vec::new();
        for request in requests {
            let Ok((topic, state)) = find_partition(image, &request.topic, request.partition) else {
                continue;
            };
            if members::waits_for_logs(image, topic, state) {
                restored.push((topic.id, request.partition));
            } else if election::is_leaderless(image, state) {
                others.push((topic.id, request.partition));
            }
        }

        let mut logs = by_logs::collect(&self.cx, &self.restore.peers, image, others.into_iter()).await;
        if !restored.is_empty() {
            let reports = self.restore.reports(image).await;
            logs.extend(restored.into_iter().map(|partition| (partition, reports.of(image, partition))));
        }
        logs
    }

    fn decide_election(
        &self,
        image: &ClusterImage,
        kind: ElectionKind,
        request: &ElectionRequest,
        logs: &BTreeMap<PartitionId, ComparedLogs>,
    ) -> Result<PartitionChange, ApiError> {
        let (topic, state) = find_partition(image, &request.topic, request.partition)
            .map_err(|_| unknown_partition(image, &request.topic, request.partition))?;
        let min_insync_replicas = self.cx.election_rules(image, topic).min_insync_replicas;
        let at = image.at(topic.id, request.partition);
        match kind {
            ElectionKind::Preferred => prefer(at, state, min_insync_replicas),
            ElectionKind::Unclean => {
                if is_not_needed(image, kind, state) {
                    return Err(not_needed());
                }
                let rules = ElectionRules { min_insync_replicas, unclean: true };
                let logs = logs.get(&(topic.id, request.partition)).cloned().unwrap_or_default();
                let elected = if members::waits_for_logs(image, topic, state) {
                    restored::elect(at, rules, &logs)
                } else {
                    best(at, state, rules, &logs)
                };
                let why = "none of the live replicas can be elected";
                elected.ok_or_else(|| ApiError::new(ErrorCode::EligibleLeadersNotAvailable, why))
            }
        }
    }
}

/// Whether the partition already has the leader that an election of this kind would choose. A response about
/// all partitions leaves it out.
pub fn is_not_needed(image: &ClusterImage, kind: ElectionKind, state: &PartitionImage) -> bool {
    let leader = election::leader_now(image, state);
    let preferred = leader == state.replicas.first().copied();
    leader.is_some() && (kind == ElectionKind::Unclean || preferred)
}

fn not_needed() -> ApiError {
    ErrorCode::ElectionNotNeeded.into()
}

fn preferred_is_damaged() -> ApiError {
    let message = "the preferred replica has damaged records, or its broker does not answer: see \
                   `ketcd cluster health`";
    ApiError::new(ErrorCode::PreferredLeaderNotAvailable, message)
}

/// Kafka has other words for this than in a reassignment.
fn unknown_partition(image: &ClusterImage, topic: &str, index: i32) -> ApiError {
    let message = match image.topic(topic) {
        Some(_) => format!("No such partition as {topic}-{index}"),
        None => format!("No such topic as {topic:.TOPIC_NAME_LENGTH_MAX$}"),
    };
    ApiError::new(ErrorCode::UnknownTopicOrPartition, message)
}

fn prefer(
    at: PartitionRef<'_>,
    state: &PartitionImage,
    min_insync_replicas: usize,
) -> Result<PartitionChange, ApiError> {
    let image = at.image;
    if is_not_needed(image, ElectionKind::Preferred, state) {
        return Err(not_needed());
    }

    let preferred = state.replicas.first().copied();
    let change = match state.leader.filter(|leader| image.is_registered(*leader)) {
        // The change compares the record's revision, and requires that this leader still lives.
        Some(leader) => {
            reassignment::prefer(at, min_insync_replicas, Precondition::BrokerEpochCurrent(leader))
        }
        None => {
            let rules = ElectionRules { min_insync_replicas, unclean: false };
            let me = preferred.and_then(|id| registration(image, id));
            let ballot = me.and_then(|me| election::ballot(at, me, rules));
            ballot.filter(|ballot| !ballot.may_lose_records()).map(|ballot| ballot.change)
        }
    };

    change.ok_or_else(|| {
        let id = preferred.map_or(-1, |id| id.get());
        let message =
            format!("the preferred replica {id} is offline, out of sync, draining or recovering its logs");
        ApiError::new(ErrorCode::PreferredLeaderNotAvailable, message)
    })
}

/// Returns the best ballot that any live replica could send now.
fn best(
    at: PartitionRef<'_>,
    state: &PartitionImage,
    rules: ElectionRules,
    logs: &ComparedLogs,
) -> Option<PartitionChange> {
    let alive = state.replicas.iter().filter_map(|id| registration(at.image, *id));
    let ballots = alive.filter_map(|me| election::ballot(at, me, rules));
    let best = ballots.min_by_key(|ballot| (ballot.reason, ballot.rank))?;
    Some(if best.may_lose_records() {
        best.for_most_complete_log(at.image, logs).change
    } else {
        best.change
    })
}

fn registration(image: &ClusterImage, id: BrokerId) -> Option<ReplicaEntry> {
    image.brokers.get(&id).map(|live| ReplicaEntry { id, epoch: live.epoch })
}

//! Partition reassignments that clients request: validation, start, cancellation and listing.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_base::types::names::TOPIC_NAME_LENGTH_MAX;
use ketcd_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::reassignment;

use super::Admin;
use super::refusals;
use super::topics::invalid_assignment;
use crate::errors::ApiError;

/// A requested reassignment of one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reassign {
    /// The topic, not yet checked.
    pub topic: Arc<str>,
    /// The partition's index, not yet checked.
    pub partition: i32,
    /// The new replicas in preference order; `None` cancels the current reassignment.
    pub target: Option<Vec<BrokerId>>,
}

impl Admin {
    /// Begins or cancels reassignments, each independently. Returns the results in the order of `requests`.
    pub async fn reassign(
        &self,
        requests: &[Reassign],
        allow_factor_change: bool,
        timeout: Duration,
        who: &str,
    ) -> Vec<Result<(), ApiError>> {
        let growth = self.growth_by(requests).await;
        let decide = |image: &ClusterImage, request: &Reassign| {
            let change = self.decide_reassignment(image, request, allow_factor_change)?;
            let (_, state) = find_partition(image, &request.topic, request.partition)?;
            let added = request.target.iter().flatten().copied().filter(|id| !state.replicas.contains(id));
            growth.check(image, &request.topic, &added.collect::<Vec<_>>()).map(|()| change)
        };
        self.reassign_by(requests, timeout, who, decide).await
    }

    /// Begins or cancels reassignments, each independently, by writing the change that `decide` returns for
    /// each request. Returns the results in the order of `requests`.
    pub(crate) async fn reassign_by(
        &self,
        requests: &[Reassign],
        timeout: Duration,
        who: &str,
        decide: impl Fn(&ClusterImage, &Reassign) -> Result<Option<PartitionChange>, ApiError>,
    ) -> Vec<Result<(), ApiError>> {
        let outcomes = self.change_partitions(requests, timeout, decide).await;
        let changed = requests.iter().zip(&outcomes).filter(|(_, outcome)| matches!(outcome, Ok(true)));
        let all: Vec<String> = changed.take(LISTED_MAX).map(|(request, _)| describe(request)).collect();
        let written = outcomes.iter().filter(|outcome| matches!(outcome, Ok(true))).count();
        if written > 0 {
            let more = (written > all.len()).then(|| format!(" and {} more", written - all.len()));
            let what = format!("reassigned {}{}", all.join(", "), more.unwrap_or_default());
            self.cx.audit(who, what, self.cx.image().revision);
        }
        outcomes.into_iter().map(|outcome| outcome.map(drop)).collect()
    }

    pub(crate) fn decide_reassignment(
        &self,
        image: &ClusterImage,
        request: &Reassign,
        allow_factor_change: bool,
    ) -> Result<Option<PartitionChange>, ApiError> {
        let (topic, state) = find_partition(image, &request.topic, request.partition)?;
        let min = self.cx.election_rules(image, topic).min_insync_replicas;
        let Some(target) = &request.target else {
            return Ok(reassignment::cancel(image.at(topic.id, request.partition), min)?);
        };
        check_target(image, state, target)?;
        let now = state.replicas.iter().filter(|id| !state.adding.contains(id)).count();
        if !allow_factor_change && target.len() != now {
            let message = format!(
                "the replication factor is {now}, that of the assignment is {}, and the request does not \
                 allow a change of it",
                target.len()
            );
            return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, message));
        }
        Self::check_limits_of_replicas(image, &topic.name, Some(now), target.len())?;
        Ok(reassignment::begin(image.at(topic.id, request.partition), target, min)?)
    }
}

/// A partition that a client names.
pub(crate) fn find_partition<'a>(
    image: &'a ClusterImage,
    topic: &str,
    index: i32,
) -> Result<(&'a TopicImage, &'a PartitionImage), ApiError> {
    let unknown =
        |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, format!("Unable to find {what}."));
    let found = image
        .topic(topic)
        .ok_or_else(|| unknown(format!("a topic named {topic:.TOPIC_NAME_LENGTH_MAX$}")))?;
    let state = found.partition(index).ok_or_else(|| unknown(format!("partition {topic}:{index}")))?;
    Ok((found.as_ref(), state.as_ref()))
}

/// Most partitions that one entry of the audit trail lists.
const LISTED_MAX: usize = 10;

fn describe(request: &Reassign) -> String {
    match &request.target {
        None => format!("{}-{} (cancelled)", request.topic, request.partition),
        Some(target) => {
            let ids: Vec<i32> = target.iter().map(|id| id.get()).collect();
            format!("{}-{} to {ids:?}", request.topic, request.partition)
        }
    }
}

/// Checks that the target consists of registered brokers without duplicates
/// (`ReplicationControlManager.validateManualPartitionAssignment`). A broker that is offline is allowed, as
/// in Kafka: the reassignment waits for it.
fn check_target(image: &ClusterImage, state: &PartitionImage, target: &[BrokerId]) -> Result<(), ApiError> {
    let invalid = |why: String| Err(invalid_assignment(why));
    if target.is_empty() {
        return invalid("it names no broker".to_owned());
    }
    refusals::check_replicas(target, |id| image.knows(id) || state.replicas.contains(&id))?;
    let is_cordoned = |id: &BrokerId| image.brokers.get(id).is_some_and(|live| live.is_cordoned());
    match target.iter().find(|id| !state.replicas.contains(id) && is_cordoned(id)) {
        Some(cordoned) => invalid(format!("the log directories of broker {cordoned} are cordoned")),
        None => Ok(()),
    }
}

/// The partitions of a topic that have a reassignment in progress, with their indexes.
pub fn ongoing(topic: &TopicImage) -> impl Iterator<Item = (i32, &PartitionImage)> {
    let partitions = (0..).zip(topic.partitions.iter().map(AsRef::as_ref));
    partitions.filter(|(_, state)| reassignment::in_progress(state))
}

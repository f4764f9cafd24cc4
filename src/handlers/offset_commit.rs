//! OffsetCommit (key 8), v2-10. Stores the offsets that a group, or a consumer without a group, has reached.
//!
//! - v2-4: the client sets how long they are kept (KIP-211 removed that).
//! - v6+: leader epochs (rule C5). v7+: static members are fenced. v9+: member epochs, and STALE_MEMBER_EPOCH
//!   (KIP-848).
//! - v10+: topic ids, so that a commit for a deleted topic is refused and does not count for a new one of the
//!   same name.
//! - Partitions that do not exist get an error each, and are not sent to the coordinator.

use std::collections::BTreeSet;

use ketcd_base::types::MaybeFuture;
use ketcd_broker::coordinators::resets::Reset;
use ketcd_coordinator::group::command::PartitionErrors;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::offsets::{CommittedTopic, OffsetCommit, OffsetCommitResponse};
use ketcd_protocol::messages::partition_errors::PartitionError;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire_groups::{FIRST_VERSION_WITH_TOPIC_IDS, identify, poll_in_order};

impl Api for OffsetCommit {
    const VERSIONS: Versions = 2..=10;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let unknown = if context.version >= FIRST_VERSION_WITH_TOPIC_IDS {
            ErrorCode::UnknownTopicId
        } else {
            ErrorCode::UnknownTopicOrPartition
        };
        let allowed = access.group(Operation::Read, &self.group);
        let mut response = take_refused(&context.broker.image(), &access, allowed, &mut self, unknown);
        if self.topics.is_empty() {
            return MaybeFuture::Ready(response);
        }
        self.knows_stale_epoch = context.version >= 9;
        let group = self.group.clone();
        let coordinators = &context.broker.coordinators;
        let reset = coordinators.reset_in(&self, context.client_id.as_deref().unwrap_or_default());
        let committed = coordinators.group.ask(&group, self);
        poll_in_order(async move {
            let committed = committed.await;
            if let (Some(reset), Ok(errors)) = (&reset, &committed) {
                audit_reset(&context, &group, reset, errors);
            }
            fill_topics(&mut response.topics, committed);
            response
        })
    }
}

fn audit_reset(context: &RequestContext, group: &str, reset: &Reset, errors: &PartitionErrors) {
    let failed = errors.iter().flat_map(|(topic, partitions)| {
        partitions.iter().filter(|it| !it.error.is_none()).map(move |it| (&**topic, it.index))
    });
    let failed: BTreeSet<_> = failed.collect();
    let has_succeeded = |topic: &str, index| !failed.contains(&(topic, index));
    let now_ms = context.broker.cx.clock.now_ms();
    if let Some(what) = context.connection.recorded_resets.entry(group, reset, now_ms, has_succeeded) {
        context.audit(what);
    }
}

/// Removes partitions that do not exist, or that the client may not read, from a request, and completes its
/// topics. Returns the response with the errors of the removed partitions. The partitions of a topic that
/// does not exist get the error `unknown`. If the client is not `allowed` to commit for the group, all
/// partitions are removed.
pub fn take_refused(
    image: &ClusterImage,
    access: &Access,
    allowed: Result<(), ErrorCode>,
    commit: &mut OffsetCommit,
    unknown: ErrorCode,
) -> OffsetCommitResponse {
    let mut topics = Vec::with_capacity(commit.topics.len());
    commit.topics.retain_mut(|asked| {
        let name = asked.name.clone();
        let id = asked.id;
        let allowed = allowed.and_then(|()| access.topic_or_id(Operation::Read, &name, id));
        let topic = identify(image, &mut asked.name, &mut asked.id);
        let error = |index: i32| match (allowed, topic) {
            (Err(refused), _) => refused,
            (Ok(()), None) => unknown,
            (Ok(()), Some(topic)) if topic.partition(index).is_none() => ErrorCode::UnknownTopicOrPartition,
            (Ok(()), Some(_)) => ErrorCode::None,
        };
        let partitions = asked.partitions.iter();
        let partitions = partitions.map(|one| PartitionError { index: one.index, error: error(one.index) });
        topics.push(CommittedTopic { name, id, partitions: partitions.collect() });
        asked.partitions.retain(|one| error(one.index) == ErrorCode::None);
        !asked.partitions.is_empty()
    });
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// Writes the coordinator's response to the topics of a response.
pub fn fill_topics(topics: &mut [CommittedTopic], response: Result<PartitionErrors, ErrorCode>) {
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    match response {
        Ok(topics) => fill(partitions, topics.iter().flat_map(|(_, errors)| errors).map(|one| one.error)),
        Err(error) => fill(partitions, std::iter::repeat(error)),
    }
}

/// Writes the coordinator's errors to the partitions that were sent to it. Those have no error yet.
pub fn fill<'a>(
    partitions: impl Iterator<Item = &'a mut PartitionError>,
    mut errors: impl Iterator<Item = ErrorCode>,
) {
    for partition in partitions.filter(|partition| partition.error == ErrorCode::None) {
        partition.error = errors.next().unwrap_or(ErrorCode::UnknownServerError);
    }
}

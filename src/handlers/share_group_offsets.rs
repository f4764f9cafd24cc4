//! DescribeShareGroupOffsets (key 90), v0-1; AlterShareGroupOffsets (key 91), v0; DeleteShareGroupOffsets
//! (key 92), v0. The group coordinator answers them, and asks the share coordinators.
//!
//! - DescribeShareGroupOffsets v1 has the lag (KIP-1226). A partition that the group has not read has -1 for
//!   both, without an error.
//! - Only a group without members can be changed. An alteration creates the group if there is none.

use std::collections::BTreeSet;

use ketcd_base::types::TopicId;
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::each;
use ketcd_coordinator::group::command::{
    AlterStartOffsets, DeleteStartOffsets, InitializedPartitions, Name, Partitions, StartOffsets,
    StoredStates,
};
use ketcd_coordinator::share::ShareKey;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_group::{
    AlterShareGroupOffsets, AlterShareGroupOffsetsResponse, AlteredTopic, DeleteShareGroupOffsets,
    DeleteShareGroupOffsetsResponse, DeletedTopic, DescribeOffsetsOfGroup, DescribeShareGroupOffsets,
    DescribeShareGroupOffsetsResponse, OffsetsOfGroup, OffsetsOfTopic, PartitionOutcome, StartOffset,
};
use ketcd_protocol::messages::share_state::{NO_START, SummarizeState};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::keep_first;
use super::dispatch::wire_groups::check_share_groups;

impl AsyncApi for DescribeShareGroupOffsets {
    const VERSIONS: Versions = 0..=1;

    async fn handle(mut self, context: RequestContext, access: Access) -> Self::Response {
        keep_first(&mut self.groups, |asked| asked.group.clone());
        let groups = each(self.groups, |asked| async {
            let of_group = OffsetsOfGroup { group: asked.group.clone(), ..OffsetsOfGroup::default() };
            match describe(&context, &access, asked).await {
                Ok(topics) => OffsetsOfGroup { topics, ..of_group },
                Err(ApiError { code, message }) => {
                    OffsetsOfGroup { error: code, message: Some(message), ..of_group }
                }
            }
        });
        DescribeShareGroupOffsetsResponse { groups: groups.await, throttle_time_ms: 0 }
    }
}

impl AsyncApi for AlterShareGroupOffsets {
    const VERSIONS: Versions = 0..=0;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let response = AlterShareGroupOffsetsResponse::default();
        match alter(&context, &access, self).await {
            Ok(topics) => AlterShareGroupOffsetsResponse { topics, ..response },
            Err(ApiError { code, message }) => {
                AlterShareGroupOffsetsResponse { error: code, message: Some(message), ..response }
            }
        }
    }
}

impl AsyncApi for DeleteShareGroupOffsets {
    const VERSIONS: Versions = 0..=0;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let response = DeleteShareGroupOffsetsResponse::default();
        match delete(&context, &access, self).await {
            Ok(topics) => DeleteShareGroupOffsetsResponse { topics, ..response },
            Err(ApiError { code, message }) => {
                DeleteShareGroupOffsetsResponse { error: code, message: Some(message), ..response }
            }
        }
    }
}

fn check(
    context: &RequestContext,
    access: &Access,
    operation: Operation,
    group: &str,
) -> Result<(), ApiError> {
    check_share_groups(context)?;
    access.group(operation, group)?;
    if group.is_empty() { Err(ErrorCode::InvalidGroupId.into()) } else { Ok(()) }
}

/// The id of a topic that the client may read.
fn readable(image: &ClusterImage, access: &Access, name: &str) -> Result<TopicId, ErrorCode> {
    access.topic(Operation::Read, name)?;
    image.topic(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
}

async fn describe(
    context: &RequestContext,
    access: &Access,
    asked: DescribeOffsetsOfGroup,
) -> Result<Vec<OffsetsOfTopic>, ApiError> {
    let broker = &context.broker;
    let group = &asked.group;
    check(context, access, Operation::Describe, group)?;

    let StoredStates { partitions: initialized, copied } =
        broker.coordinators.group.ask(group, InitializedPartitions(group.clone())).await?;
    let image = broker.image();
    let all = || {
        let named = initialized
            .iter()
            .filter_map(|(id, indexes)| Some((image.topic_by_id(*id)?.name.as_str(), indexes)));
        let seen = named.filter(|(name, _)| access.sees_topic(name));
        seen.map(|(name, indexes)| (Name::from(name), indexes.iter().copied().collect())).collect()
    };

    let mut topics = Vec::new();
    for (name, indexes) in asked.topics.unwrap_or_else(all) {
        let allowed = access.topic(Operation::Describe, &name);
        let id = match image.topic(&name) {
            Some(topic) if allowed.is_ok() => topic.id,
            _ => TopicId::ZERO,
        };
        let unread =
            |index| StartOffset { index, error: allowed.err().unwrap_or_default(), ..StartOffset::default() };
        let partitions = indexes.into_iter().map(unread).collect();
        topics.push(OffsetsOfTopic { name, id, partitions, is_copy: copied.contains(&id) });
    }

    look_up(broker, group, &initialized, &mut topics).await;
    Ok(topics)
}

/// Sets start offset and lag of those partitions that are `initialized`.
async fn look_up(broker: &Broker, group: &Name, initialized: &Partitions, topics: &mut [OffsetsOfTopic]) {
    let mut questions = Vec::new();
    let mut places = Vec::new();
    let mut partitions = BTreeSet::new();
    for OffsetsOfTopic { name, id, partitions: asked, .. } in topics {
        for place in asked {
            if initialized.get(id).is_some_and(|indexes| indexes.contains(&place.index)) {
                questions.push((*id, SummarizeState { index: place.index, ..SummarizeState::default() }));
                partitions.insert((name.to_string(), place.index));
                places.push(((name.to_string(), place.index), place));
            }
        }
    }

    let summaries = broker.share_groups.ask_share_coordinators(group, &questions).await;
    let ranges = broker.coordinators.ranges(&partitions).await;

    for (((partition, place), summary), (topic, _)) in places.into_iter().zip(summaries).zip(questions) {
        place.offset = summary.start_offset;
        place.leader_epoch = summary.leader_epoch;
        place.error = summary.error;
        if summary.start_offset != NO_START
            && let Some(range) = ranges.get(&partition)
        {
            place.lag = (range.end - summary.start_offset).saturating_sub(summary.finished.into()).max(0);
            // The summary does not tell which of the finished records are still in the log.
            if summary.start_offset < range.start {
                let key = ShareKey { group: group.clone(), topic, index: place.index };
                if let Ok(progress) = broker.share_groups.stored_progress(&key).await {
                    place.lag = progress.unfinished(range.start..range.end);
                }
            }
        }
    }
}

async fn alter(
    context: &RequestContext,
    access: &Access,
    request: AlterShareGroupOffsets,
) -> Result<Vec<AlteredTopic>, ApiError> {
    check(context, access, Operation::Read, &request.group)?;
    let image = context.broker.image();
    let mut topics = Vec::new();
    let mut offsets = StartOffsets::new();
    for (name, asked) in request.topics {
        let id = readable(&image, access, &name).and_then(|id| {
            if request.is_copy && !image.takes_copies(id) { Err(ErrorCode::PolicyViolation) } else { Ok(id) }
        });
        let partitions = asked.into_iter().map(|(index, offset)| {
            let exists = id.and_then(|id| {
                image.partition(id, index).map(|_| id).ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            let is_valid =
                exists.and_then(|id| if offset < NO_START { Err(ErrorCode::InvalidRequest) } else { Ok(id) });
            offsets.extend(is_valid.map(|id| ((id, index), offset)));
            PartitionOutcome {
                index,
                error: is_valid.err().unwrap_or_default(),
                ..PartitionOutcome::default()
            }
        });
        topics.push(AlteredTopic { name, id: id.unwrap_or(TopicId::ZERO), partitions: partitions.collect() });
    }
    let moves = offsets.iter().filter_map(|((id, index), offset)| {
        Some(format!("{}-{index} -> {offset}", image.topic_by_id(*id)?.name))
    });
    let moves: Vec<String> = moves.collect();
    let alteration = AlterStartOffsets { group: request.group.clone(), offsets, is_copy: request.is_copy };
    context.broker.coordinators.group.ask(&request.group, alteration).await??;
    if !moves.is_empty() && !request.is_copy {
        context.audit(format!("reset offsets of group {}: {}", request.group, moves.join(", ")));
    }
    Ok(topics)
}

async fn delete(
    context: &RequestContext,
    access: &Access,
    request: DeleteShareGroupOffsets,
) -> Result<Vec<DeletedTopic>, ApiError> {
    check(context, access, Operation::Delete, &request.group)?;
    let image = context.broker.image();
    let ids: Vec<_> = request.topics.iter().map(|topic| readable(&image, access, &topic.name)).collect();
    let deletion =
        DeleteStartOffsets { group: request.group.clone(), topics: ids.iter().flatten().copied().collect() };
    let deleted = context.broker.coordinators.group.ask(&request.group, deletion).await??;
    if !deleted.is_empty() {
        let names: Vec<_> =
            deleted.iter().filter_map(|id| Some(image.topic_by_id(*id)?.name.as_str())).collect();
        context.audit(format!("deleted offsets of group {}: {}", request.group, names.join(", ")));
    }
    let topics = request.topics.into_iter().zip(ids).map(|(topic, id)| {
        let (error, message) = match id {
            Ok(id) if deleted.contains(&id) => (ErrorCode::None, None),
            Ok(_) => (ErrorCode::UnknownTopicOrPartition, Some("the group has no offsets in this topic")),
            Err(error) => (error, None),
        };
        let message = message.map(str::to_owned);
        DeletedTopic { name: topic.name, id: id.unwrap_or(TopicId::ZERO), error, message }
    });
    Ok(topics.collect())
}

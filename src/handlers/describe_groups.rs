//! DescribeGroups (key 15), v0-6, returns classic groups with their members; ConsumerGroupDescribe (key 69),
//! v0-1, KIP-848 groups with their members, assignments and target assignments; ShareGroupDescribe (key 77),
//! v1, share groups; StreamsGroupDescribe (key 89), v0-1, streams groups with their topologies.
//!
//! - DescribeGroups v3+: authorized operations. v4+: instance ids (KIP-345). A group that does not exist is
//!   GROUP_ID_NOT_FOUND with a message from v6 on (KIP-1043); before, it is `Dead` without an error.
//! - ConsumerGroupDescribe v1+: the protocol of each member (KIP-1099).

use ketcd_base::types::MaybeFuture;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::each;
use ketcd_coordinator::group::command::{
    DescribeClassic, DescribeConsumer, DescribeShare, DescribeStreams, Name,
};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::classic_group::{DescribeGroups, DescribeGroupsResponse, DescribedGroup};
use ketcd_protocol::messages::consumer_group::{
    ConsumerGroupDescribe, ConsumerGroupDescribeResponse, DescribedAssignment, DescribedConsumerGroup,
};
use ketcd_protocol::messages::share_group::{
    DescribedShareGroup, ShareGroupDescribe, ShareGroupDescribeResponse,
};
use ketcd_protocol::messages::streams_group::{
    DESCRIPTION_NOT_STORED, DescribedStreamsGroup, DescribedSubtopology, StreamsGroupDescribe,
    StreamsGroupDescribeResponse,
};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire::keep_first;
use super::dispatch::wire_groups::{check_share_groups, check_streams_groups, operations, poll_in_order};

impl Api for DescribeGroups {
    const VERSIONS: Versions = 0..=6;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        keep_first(&mut self.groups, Clone::clone);
        let is_asked = self.include_authorized_operations;
        poll_in_order(async move {
            let groups = each(self.groups, |group| async {
                let described = async {
                    access.group(Operation::Describe, &group)?;
                    context.broker.coordinators.group.ask(&group, DescribeClassic(group.clone())).await
                };
                let described = described.await;
                let refused = |error| DescribedGroup { error, group, ..Default::default() };
                let mut described = described.unwrap_or_else(refused);
                if context.version < 6 && described.error == ErrorCode::GroupIdNotFound {
                    described.error = ErrorCode::None;
                }
                described.authorized_operations =
                    operations(&access, &described.group, is_asked, described.error);
                described
            });
            DescribeGroupsResponse { groups: groups.await, ..Default::default() }
        })
    }
}

impl Api for ConsumerGroupDescribe {
    const VERSIONS: Versions = 0..=1;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        keep_first(&mut self.groups, Clone::clone);
        let is_asked = self.include_authorized_operations;
        poll_in_order(async move {
            let groups = each(self.groups, |group| async {
                let described = describe_consumer(&context, &access, &group).await;
                let refused = |error| DescribedConsumerGroup { error, group, ..Default::default() };
                let mut described = described.unwrap_or_else(refused);
                described.authorized_operations =
                    operations(&access, &described.group, is_asked, described.error);
                described
            });
            ConsumerGroupDescribeResponse { groups: groups.await, ..Default::default() }
        })
    }
}

impl Api for ShareGroupDescribe {
    const VERSIONS: Versions = 1..=1;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        keep_first(&mut self.groups, Clone::clone);
        let is_asked = self.include_authorized_operations;
        poll_in_order(async move {
            let groups = each(self.groups, |group| async {
                let described = describe_share(&context, &access, &group).await;
                let refused = |error| DescribedShareGroup { error, group, ..Default::default() };
                let mut described = described.unwrap_or_else(refused);
                described.authorized_operations =
                    operations(&access, &described.group, is_asked, described.error);
                described
            });
            ShareGroupDescribeResponse { groups: groups.await, ..Default::default() }
        })
    }
}

impl Api for StreamsGroupDescribe {
    const VERSIONS: Versions = 0..=1;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        keep_first(&mut self.groups, Clone::clone);
        let Self { groups, include_authorized_operations: is_asked, include_topology_description } = self;
        poll_in_order(async move {
            let groups = each(groups, |group| async {
                let described = describe_streams(&context, &access, &group).await;
                let mut described = described.unwrap_or_else(|ApiError { code, message }| {
                    DescribedStreamsGroup { error: code, message: Some(message), group, ..Default::default() }
                });
                described.authorized_operations =
                    operations(&access, &described.group, is_asked, described.error);
                if include_topology_description && described.error.is_none() {
                    described.topology_description_status = DESCRIPTION_NOT_STORED;
                }
                described
            });
            StreamsGroupDescribeResponse { groups: groups.await, ..Default::default() }
        })
    }
}

async fn describe_streams(
    context: &RequestContext,
    access: &Access,
    group: &Name,
) -> Result<DescribedStreamsGroup, ApiError> {
    access.group(Operation::Describe, group)?;
    check_streams_groups(context)?;
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }

    let described = context.broker.coordinators.group.ask(group, DescribeStreams(group.clone())).await?;
    if !described.subtopologies().flat_map(DescribedSubtopology::topics).all(|topic| access.sees_topic(topic))
    {
        let why = "The described group uses topics that the client is not authorized to describe.";
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, why));
    }
    Ok(*described)
}

async fn describe_share(
    context: &RequestContext,
    access: &Access,
    group: &Name,
) -> Result<DescribedShareGroup, ErrorCode> {
    access.group(Operation::Describe, group)?;
    check_share_groups(context).map_err(|error| error.code)?;
    let described = context.broker.coordinators.group.ask(group, DescribeShare(group.clone())).await?;
    check_topics(access, described.members.iter().map(|member| &member.assignment))?;
    Ok(described)
}

async fn describe_consumer(
    context: &RequestContext,
    access: &Access,
    group: &Name,
) -> Result<DescribedConsumerGroup, ErrorCode> {
    access.group(Operation::Describe, group)?;
    if !context.broker.broker_config().groups.consumer_protocol_enabled {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let described = context.broker.coordinators.group.ask(group, DescribeConsumer(group.clone())).await?;
    check_topics(access, described.members.iter().flat_map(|member| [&member.assignment, &member.target]))?;
    Ok(described)
}

/// A member may have partitions of a topic that the client may not describe.
fn check_topics<'a>(
    access: &Access,
    assignments: impl Iterator<Item = &'a DescribedAssignment>,
) -> Result<(), ErrorCode> {
    let sees_all =
        assignments.flat_map(|assignment| &assignment.topics).all(|topic| access.sees_topic(&topic.name));
    if sees_all { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
}

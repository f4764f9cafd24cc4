//! Conversions between the protocol's types and the coordinator's, shared by the handlers of groups.

use std::net::{IpAddr, Ipv6Addr};

use futures_util::future::FutureExt;
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::{MaybeFuture, TopicId, random};
use ketcd_broker::errors::ApiError;
use ketcd_coordinator::group::command::Name;
use ketcd_coordinator::group::shard::GroupShard;
use ketcd_coordinator::runtime::IntoCommand;
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_protocol::error::ErrorCode;

use super::access::{Access, ResourceType};
use super::endpoint::RequestContext;
use super::wire::{GROUP_OPERATIONS, OPERATIONS_OMITTED};

/// First version of OffsetCommit and OffsetFetch with topic ids instead of names.
pub const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 10;

/// The topic that a request names or identifies. Sets its name and its id if it exists.
pub fn identify<'i>(image: &'i ClusterImage, name: &mut Name, id: &mut TopicId) -> Option<&'i TopicImage> {
    let topic = if *id == TopicId::ZERO { image.topic(name)? } else { image.topic_by_id(*id)? };
    if name.is_empty() {
        *name = topic.name.as_str().into();
    }
    *id = topic.id;
    Some(topic)
}

/// `client.id` of the request; empty if the client sent none.
pub fn client_id(context: &RequestContext) -> Name {
    Name::from(context.client_id.as_ref().map_or("", StrBytes::as_str))
}

/// Address of the client in Java's format: `/127.0.0.1`, `/0:0:0:0:0:0:0:1`.
pub fn client_host(context: &RequestContext) -> Name {
    match context.connection.peer.ip().to_canonical() {
        IpAddr::V4(ip) => format!("/{ip}").into(),
        IpAddr::V6(ip) => java_form(ip).into(),
    }
}

fn java_form(ip: Ipv6Addr) -> String {
    let parts = ip.segments().map(|part| format!("{part:x}"));
    format!("/{}", parts.join(":"))
}

/// Generates the id of a member that has none: `<group.instance.id or client.id>-<uuid>`
/// (`ClassicGroup.generateMemberId`).
pub fn fresh_member(context: &RequestContext, instance: Option<&str>) -> Name {
    let stem = instance.or(context.client_id.as_deref()).unwrap_or_default();
    format!("{stem}-{}", random::uuid()).into()
}

/// Returns the authorized operations of a group, if they are requested and the group has no error.
pub fn operations(access: &Access, group: &str, asked: bool, error: ErrorCode) -> i32 {
    if asked && error == ErrorCode::None {
        access.operations(GROUP_OPERATIONS, ResourceType::Group, group)
    } else {
        OPERATIONS_OMITTED
    }
}

/// Errors: UNSUPPORTED_VERSION in a cluster that an earlier version created, until the operator allows share
/// groups.
pub fn check_share_groups(context: &RequestContext) -> Result<(), ApiError> {
    if context.broker.image().has_share_groups() {
        return Ok(());
    }
    let why = "share groups are off: when all brokers run this version, finalize them with `ketcd cluster \
        features share.version=2`";
    Err(ApiError::new(ErrorCode::UnsupportedVersion, why))
}

/// Errors: UNSUPPORTED_VERSION if the broker's settings or the cluster's feature level turn streams groups
/// off.
pub fn check_streams_groups(context: &RequestContext) -> Result<(), ApiError> {
    if !context.broker.broker_config().groups.streams.is_enabled {
        let why = "streams groups are off: add streams to group.coordinator.rebalance.protocols";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    context
        .broker
        .image()
        .check_streams_groups()
        .map_err(|why| ApiError::new(ErrorCode::UnsupportedVersion, why))
}

/// Sends a request to the coordinator of `group`. `refused` makes the response if the client is not
/// `allowed`, if there is no coordinator, or if it cannot answer.
pub fn ask_coordinator<Q: IntoCommand<GroupShard, Response: Send>>(
    context: &RequestContext,
    allowed: Result<(), ErrorCode>,
    group: &str,
    request: Q,
    refused: impl FnOnce(ErrorCode) -> Q::Response + Send + 'static,
) -> MaybeFuture<Q::Response> {
    if let Err(error) = allowed {
        return MaybeFuture::Ready(refused(error));
    }
    let asked = context.broker.coordinators.group.ask(group, request);
    poll_in_order(async move { asked.await.unwrap_or_else(refused) })
}

/// Polls `response` once now, so that the coordinator gets the requests of a connection in order. If it must
/// wait, the response follows later.
pub fn poll_in_order<R: Send + 'static>(
    response: impl Future<Output = R> + Send + 'static,
) -> MaybeFuture<R> {
    let mut response = Box::pin(response);
    match response.as_mut().now_or_never() {
        Some(response) => MaybeFuture::Ready(response),
        None => MaybeFuture::Pending(response),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_formatted_as_in_java() {
        assert_eq!(java_form(Ipv6Addr::LOCALHOST), "/0:0:0:0:0:0:0:1");
        let ip = "2001:db8::ff00:42".parse().unwrap();
        assert_eq!(java_form(ip), "/2001:db8:0:0:0:0:ff00:42");
    }
}

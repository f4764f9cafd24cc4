//! ShareFetch (key 78) and ShareAcknowledge (key 79), v1-2. A member of a share group acquires records, and
//! acknowledges them.
//!
//! - v2: a strict limit of records (KIP-1206), and locks that are renewed (KIP-1222).
//! - A fetch may carry acknowledgements. Its records are slices of mapped segments, and count for the quota
//!   of consumers.
//! - The member needs the permission to read the group and each topic.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ketcd_base::types::quota::Quota;
use ketcd_base::types::{BrokerId, MaybeFuture};
use ketcd_broker::clients::TopicUse;
use ketcd_broker::errors::ApiError;
use ketcd_broker::share::request::{Limits, PartitionResponses, ShareRequest};
use ketcd_broker::share::sessions::SessionId;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_response::NodeEndpoint;
use ketcd_protocol::messages::share_fetch::{
    Acknowledged, OPENS, ShareAcknowledge, ShareAcknowledgeResponse, ShareFetch, ShareFetchResponse,
};
use ketcd_protocol::messages::share_state::by_topic;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RawApi, RequestContext, Versions, count_errors, decode, handled};
use super::dispatch::leader_hints::node_endpoints;
use super::dispatch::quotas;
use super::dispatch::reply::{CloseReason, Reply, Response};
use super::dispatch::wire_groups::check_share_groups;
use super::fetch::max_wait;

/// The length of a UUID, as in Kafka.
const MEMBER_BYTES_MAX: usize = 36;

impl RawApi for ShareFetch {
    const KEY: i16 = <Self as Request>::KEY;
    const VERSIONS: Versions = 1..=2;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let size_bytes = body.len();
        let request: Self = decode(&context, body)?;
        let bytes_max =
            context.broker.broker_config().fetch_max_bytes.min(context.quota_bytes_max(Quota::ConsumerBytes));
        let limits = Limits {
            max_wait: max_wait(&context, request.max_wait_ms, size_bytes),
            max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(bytes_max),
        };
        let fetch = |context, access| {
            let fetched = async move { share(&context, &access, &request, Some(limits)).await };
            MaybeFuture::Pending(Box::pin(fetched))
        };
        Ok(handled(context, <Self as Request>::KEY, fetch, |context, responses, pause| {
            Ok(respond(context, responses, pause))
        }))
    }
}

impl AsyncApi for ShareAcknowledge {
    const VERSIONS: Versions = 1..=2;

    async fn handle(self, context: RequestContext, access: Access) -> ShareAcknowledgeResponse {
        let Self { group, member, session_epoch, renews, topics } = self;
        let request = ShareFetch { group, member, session_epoch, renews, topics, ..ShareFetch::default() };
        let responses = match share(&context, &access, &request, None).await {
            Ok(responses) => responses,
            Err(ApiError { code, message }) => {
                let refused = ShareAcknowledgeResponse::with_error(code);
                return ShareAcknowledgeResponse { message: Some(message), ..refused };
            }
        };
        let node_endpoints = leaders(&context, &responses);
        let partitions = responses.partitions.into_iter().map(|((topic, index), one)| {
            let error = one.acknowledge_error;
            let message = one.acknowledge_message;
            let current_leader = one.current_leader;
            (topic, Acknowledged { index, error, message, current_leader })
        });
        let topics = by_topic(partitions);
        ShareAcknowledgeResponse { lock_ms: responses.lock_ms, topics, node_endpoints, ..Default::default() }
    }
}

/// Checks and runs a fetch, or without `limits` its acknowledgements alone.
async fn share(
    context: &RequestContext,
    access: &Access,
    request: &ShareFetch,
    limits: Option<Limits>,
) -> Result<PartitionResponses, ApiError> {
    check_share_groups(context)?;
    let group = request.group.clone().filter(|group| !group.is_empty());
    let group = group.ok_or_else(|| ApiError::invalid("the request has no group id"))?;
    access.group(Operation::Read, &group)?;
    let member = request.member.clone().filter(|member| (1..=MEMBER_BYTES_MAX).contains(&member.len()));
    let member =
        member.ok_or_else(|| ApiError::invalid(format!("a member id has 1 to {MEMBER_BYTES_MAX} bytes")))?;
    check(request, limits.is_some())?;
    let permissions = context.permissions();
    let connection = &context.connection.share_sessions;
    let id = SessionId { group, member };
    let checked = ShareRequest { id, request, limits, permissions: permissions.as_ref(), connection };
    let responses = context.broker.share_groups.share(checked).await;
    let api = if limits.is_some() { "ShareFetch" } else { "ShareAcknowledge" };
    if let Some(permissions) = &permissions {
        context.log_denied(api, permissions);
    }
    Ok(responses?)
}

fn check(request: &ShareFetch, fetches: bool) -> Result<(), ApiError> {
    let mut partitions = request.topics.iter().flat_map(|(_, partitions)| partitions);
    let asked = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if request.session_epoch == OPENS && !fetches {
        Err(ApiError::new(ErrorCode::InvalidShareSessionEpoch, "only a fetch opens a session"))
    } else if request.session_epoch == OPENS && partitions.any(|partition| !partition.batches.is_empty()) {
        Err(ApiError::invalid("a new session has nothing to acknowledge"))
    } else if request.renews && fetches && asked != [0; 4] {
        Err(ApiError::invalid("a fetch that renews locks must ask for no records, and not wait"))
    } else {
        Ok(())
    }
}

/// The addresses of the other leaders that the partitions name.
fn leaders(context: &RequestContext, responses: &PartitionResponses) -> Vec<NodeEndpoint> {
    let leaders = responses.partitions.values().map(|partition| partition.current_leader.leader_id);
    node_endpoints(context, &leaders.filter(|id| *id >= 0).map(BrokerId).collect::<Vec<_>>())
}

/// The client pauses for at least `pause`.
fn respond(
    context: &RequestContext,
    responses: Result<PartitionResponses, ApiError>,
    mut pause: Duration,
) -> Response {
    let record_bytes = responses.as_ref().map_or(0, |responses| responses.size_bytes);
    let mut body = match responses {
        Ok(responses) => {
            pause = pause.max(context.count_bytes(Quota::ConsumerBytes, responses.size_bytes));
            for ((topic, _), _) in responses.partitions.iter().filter(|(_, one)| one.error.is_none()) {
                context.connection.client.note_topic(*topic, TopicUse::Reads);
            }
            let node_endpoints = leaders(context, &responses);
            let topics = by_topic(responses.partitions.into_iter().map(|((topic, _), one)| (topic, one)));
            ShareFetchResponse { lock_ms: responses.lock_ms, node_endpoints, topics, ..Default::default() }
        }
        Err(ApiError { code, message }) => {
            ShareFetchResponse { message: Some(message), ..ShareFetchResponse::with_error(code) }
        }
    };
    body.throttle_time_ms = quotas::millis(pause);
    count_errors(<ShareFetch as Request>::KEY, &body);
    Response {
        chunks: body.encode_frame(context.version, context.correlation_id),
        shared_bytes: record_bytes,
        pause,
        ..Response::default()
    }
}

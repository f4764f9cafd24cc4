//! FindCoordinator (key 10), v0-6. Returns the broker that coordinates a group, a transactional id or a share
//! partition.
//!
//! - v1 key types; v4 many keys in one request, each with its own error; v6 share keys.
//! - The first request creates the topic of the coordinator, and its response waits for that: a retry would
//!   take clients longer.
//! - Only brokers look up share coordinators: that needs the permission ClusterAction.
//! - As in Kafka, an empty group id is accepted.

use std::sync::Arc;

use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::debug;
use ketcd_base::types::MaybeFuture;
use ketcd_broker::errors::ApiError;
use ketcd_coordinator::runtime::AnyCoordinator;
use ketcd_metadata::image::BrokerImage;
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::reply::CloseReason;
use super::dispatch::wire::{NONE, broker_id, endpoint_of, text};

const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
const KEY_TYPE_SHARE: i8 = 2;
const FIRST_BATCHED_VERSION: i16 = 4;
const FIRST_VERSION_WITH_SHARE_KEYS: i16 = 6;

impl Api for FindCoordinatorRequest {
    const VERSIONS: Versions = 0..=6;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let batched = context.version >= FIRST_BATCHED_VERSION;
        let allowed = |key: &str| match self.key_type {
            KEY_TYPE_TRANSACTION => access.transactional_id(Operation::Describe, key),
            KEY_TYPE_SHARE => access.cluster(Operation::ClusterAction),
            _ => access.group(Operation::Describe, key),
        };
        let keys = if batched { self.coordinator_keys } else { vec![self.key] };
        let keys = keys.into_iter().map(|key| (allowed(&key), key));
        let keys: Vec<RequestedKey> = keys.collect();
        let coordinator = match coordinator_for(&context, self.key_type) {
            Ok(coordinator) => coordinator,
            Err(error) => {
                let refused = keys.into_iter().map(|(_, key)| unavailable(key, &error));
                return MaybeFuture::Ready(response(batched, refused.collect()));
            }
        };
        let topic = coordinator.options().topic.name;
        if keys.iter().all(|(allowed, _)| allowed.is_err()) || context.broker.image().topic(topic).is_some() {
            return MaybeFuture::Ready(find(&context, &coordinator, keys, &Ok(())));
        }
        MaybeFuture::Pending(Box::pin(async move {
            let created = context.broker.coordinators.ensure_coordinator_topic(&coordinator).await;
            find(&context, &coordinator, keys, &created)
        }))
    }

    fn then_close(context: &RequestContext, response: &Self::Response) -> Option<CloseReason> {
        let has_errors =
            response.error_code != 0 || response.coordinators.iter().any(|one| one.error_code != 0);
        context.close_if_outdated(has_errors)
    }
}

/// A key, and whether the client may ask for it.
type RequestedKey = (Result<(), ErrorCode>, StrBytes);

fn find(
    context: &RequestContext,
    coordinator: &Arc<dyn AnyCoordinator>,
    keys: Vec<RequestedKey>,
    created: &Result<(), ApiError>,
) -> FindCoordinatorResponse {
    let found = keys.into_iter().map(|(allowed, key)| {
        let allowed = allowed.map_err(ApiError::from).and_then(|()| created.clone());
        let found = allowed.and_then(|()| context.broker.coordinators.coordinator_now(coordinator, &key));
        respond(context, key, found)
    });
    response(context.version >= FIRST_BATCHED_VERSION, found.collect())
}

/// The coordinator for keys of this type, or the error for all of them.
fn coordinator_for(context: &RequestContext, key_type: i8) -> Result<Arc<dyn AnyCoordinator>, ApiError> {
    match key_type {
        KEY_TYPE_GROUP => Ok(context.broker.coordinators.group.clone()),
        KEY_TYPE_TRANSACTION => Ok(context.broker.coordinators.transaction.clone()),
        KEY_TYPE_SHARE if context.version >= FIRST_VERSION_WITH_SHARE_KEYS => {
            Ok(context.broker.coordinators.share.clone())
        }
        other => Err(ApiError::invalid(format!("coordinators of type {other} are unknown"))),
    }
}

fn respond(
    context: &RequestContext,
    key: StrBytes,
    found: Result<Arc<BrokerImage>, ApiError>,
) -> Coordinator {
    let found = match found {
        Ok(broker) => broker,
        Err(error) => {
            debug!(%key, cause = %error, "no coordinator");
            return unavailable(key, &error);
        }
    };
    // A broker that clients of this listener cannot reach cannot be their coordinator.
    let Some(endpoint) = endpoint_of(&found.endpoints, &context.connection.listener) else {
        let message = format!("broker {} has no endpoint for this listener", found.id);
        return unavailable(key, &ApiError::new(ErrorCode::CoordinatorNotAvailable, message));
    };
    Coordinator::default()
        .with_key(key)
        .with_node_id(broker_id(found.id))
        .with_host(text(&endpoint.host))
        .with_port(i32::from(endpoint.port))
        .with_error_message(None)
}

fn unavailable(key: StrBytes, error: &ApiError) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id(kafka_protocol::messages::BrokerId(NONE))
        .with_port(NONE)
        .with_error_code(error.code.code())
        .with_error_message(error.text())
}

/// Before v4 the response has one coordinator, in its top-level fields.
fn response(batched: bool, mut coordinators: Vec<Coordinator>) -> FindCoordinatorResponse {
    if batched {
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let only = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse::default()
        .with_error_code(only.error_code)
        .with_error_message(only.error_message)
        .with_node_id(only.node_id)
        .with_host(only.host)
        .with_port(only.port)
}

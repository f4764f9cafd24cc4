//! Passes a frame to its handler. It reads the header, lets the guard validate the body, and reserves the
//! memory that the handler needs ([`ketcd_broker::requests::reservation`]).

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use ketcd_base::telemetry::events;
use ketcd_base::types::memory::MemoryPool;
use ketcd_broker::auth::permissions::Permissions;
use ketcd_broker::requests::memory::{Demand, RequestKind, RequestMemory};
use ketcd_broker::requests::reservation::{Grant, Reservation};
use ketcd_broker::{Broker, is_broker_client_id};
use ketcd_protocol::codec::header;
use ketcd_protocol::guard::Checked;
use ketcd_protocol::{apis, guard};

use super::access::Operation;
use super::endpoint::{ApiEntry, RequestContext, malformed};
use super::relay;
use super::reply::{CloseReason, Concurrency, Connection, Reply, Service};
use super::wire::text;
use crate::{api_versions, find, sasl_authenticate};

/// The only requests that are allowed before authentication (rule X6).
const BEFORE_LOGIN: [i16; 3] =
    [ApiKey::SaslHandshake as i16, ApiKey::ApiVersions as i16, ApiKey::SaslAuthenticate as i16];

/// Serves the APIs of the registry for one broker.
pub struct BrokerService {
    broker: Arc<Broker>,
}

impl BrokerService {
    /// Serves `broker`.
    pub const fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    fn dispatch(
        &self,
        connection: &Arc<Connection>,
        frame: &Bytes,
        reservation: &mut Reservation,
    ) -> Result<Reply, CloseReason> {
        let context = |version, correlation_id, client_id| RequestContext {
            broker: Arc::clone(&self.broker),
            connection: Arc::clone(connection),
            version,
            correlation_id,
            client_id,
            memory: Grant::default(),
        };
        if connection.login.has_bare_tokens() {
            return Ok(sasl_authenticate::bare_token(&context(0, 0, None), frame));
        }

        let (header, body) =
            header::parse(frame).map_err(|cause| CloseReason::Malformed(cause.to_string()))?;
        let key = header.api_key;
        let version = header.api_version;
        let mut client_id = header.client_id;
        if waits_for_members(key) {
            // The client id is a slice of the frame, and would keep all of it in memory.
            client_id = client_id.map(|id| text(id.as_str()));
        }
        let mut context = context(version, header.correlation_id, client_id);
        if !BEFORE_LOGIN.contains(&key) && !connection.login.admits_requests(|| self.broker.cx.clock.moment())
        {
            return Err(CloseReason::NotAuthenticated { api: apis::name(key) });
        }

        let Some(endpoint) = find(key).filter(|endpoint| (endpoint.min..=endpoint.max).contains(&version))
        else {
            if key == api_versions::KEY {
                return Ok(api_versions::unsupported_version(&context));
            }
            return Err(CloseReason::Unsupported { key, version });
        };
        let checked = guard::check(key, version, &body).map_err(|cause| malformed(key, cause))?;
        if checked.trailing_bytes > 0 {
            events::TRAILING_BYTES_REQUESTS.count();
        }

        if let Some(to) = relay::destination(&context, key) {
            return Ok(relay::forward(context, to, key, body));
        }
        if !connection.is_of_broker.load(Ordering::Relaxed) && is_from_broker(&context) {
            connection.is_of_broker.store(true, Ordering::Relaxed);
        }

        // ApiVersions counts itself, because it first says which library the client is.
        if key != api_versions::KEY {
            context.count_request(frame.len());
        }

        let kind = RequestKind::of(key);
        let demand = Demand::of(kind, &checked);
        if (demand.is_some() || kind == RequestKind::Listing) && !is_exempt(&context, &checked) {
            context.memory = reservation.grant();
            return call_with_memory(endpoint, context, body, demand, checked);
        }

        if waits_for_members(key) {
            *reservation = Reservation::default();
        }
        (endpoint.call)(context, body)
    }
}

/// Whether a request comes from another broker and is small enough to be decoded without a reservation.
fn is_exempt(context: &RequestContext, checked: &Checked) -> bool {
    let limit_bytes = context.broker.broker_config().memory_limit_bytes;
    context.connection.is_of_broker.load(Ordering::Relaxed)
        && checked.memory_bytes() <= MemoryPool::DecodedRequest.of(limit_bytes)
}

/// Calls a handler as soon as the reservation of its request covers `demand` (rule X3).
fn call_with_memory(
    endpoint: &'static ApiEntry,
    mut context: RequestContext,
    body: Bytes,
    demand: Option<Demand>,
    checked: Checked,
) -> Result<Reply, CloseReason> {
    let Some(demand) = demand else { return call_reserved(endpoint, context, body) };
    let bytes_max = context.broker.request_memory.largest_bytes();
    if demand.bytes > bytes_max {
        let elements = checked.elements;
        return Err(CloseReason::TooLarge { api: endpoint.name, elements, bytes: demand.bytes, bytes_max });
    }
    if let Some(work) = context.broker.request_memory.try_reserve(demand) {
        context.memory.add(demand, work);
        return call_reserved(endpoint, context, body);
    }

    context.connection.awaits_memory.store(true, Ordering::Relaxed);
    Ok(Reply::Pending(Box::pin(async move {
        let work = context.broker.request_memory.reserve(demand).await;
        context.memory.add(demand, work);
        context.connection.awaits_memory.store(false, Ordering::Relaxed);
        call_reserved(endpoint, context, body)?.await
    })))
}

/// Calls the handler of a request that has its memory.
fn call_reserved(endpoint: &ApiEntry, context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
    let not_kept = waits_for_members(endpoint.key).then(|| context.memory.clone());
    let reply = (endpoint.call)(context, body);
    if let Some(memory) = not_kept {
        memory.release();
    }
    reply
}

/// Whether requests of this API wait for the other members of a group, for as long as their client likes.
/// They must hold no memory meanwhile that those members need. What they bring is part of their group by
/// then, whose size has a limit of its own.
const fn waits_for_members(api_key: i16) -> bool {
    api_key == ApiKey::JoinGroup as i16 || api_key == ApiKey::SyncGroup as i16
}

/// Any client can choose the client id of brokers, so the permission decides.
fn is_from_broker(context: &RequestContext) -> bool {
    let may_act = |permissions: Permissions| permissions.whole_cluster(Operation::ClusterAction);
    context.client_id.as_deref().is_some_and(is_broker_client_id) && context.permissions().is_none_or(may_act)
}

impl Service for BrokerService {
    fn concurrency(&self, api_key: i16) -> Concurrency {
        find(api_key).map_or(Concurrency::Exclusive, |endpoint| endpoint.concurrency)
    }

    fn admits_connection(&self, address: IpAddr) -> bool {
        self.broker.auth.admits_connection(address)
    }

    fn memory(&self) -> &RequestMemory {
        &self.broker.request_memory
    }

    fn call(&self, connection: &Arc<Connection>, frame: Bytes, reservation: &mut Reservation) -> Reply {
        self.dispatch(connection, &frame, reservation).unwrap_or_else(|reason| Reply::Ready(Err(reason)))
    }
}

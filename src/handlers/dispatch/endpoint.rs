//! Connects an API with its handler: decodes a request frame and encodes the response frame.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use ketcd_base::telemetry::metrics;
use ketcd_base::types::{MaybeFuture, shortened};
use ketcd_base::{error, info};
use ketcd_broker::Broker;
use ketcd_broker::auth::permissions::{Denied, Permissions};
use ketcd_broker::requests::reservation::Grant;
use ketcd_config::ListenerConfig;
use ketcd_protocol::apis;
use ketcd_protocol::codec::message::FRAME_BYTES;
use ketcd_protocol::codec::message::ResponseFields;
use ketcd_protocol::codec::writer::Writer;
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::deposed::Outdated;
use ketcd_security::Principal;

use super::access::Access;
use super::quotas;
use super::reply::{CloseReason, Concurrency, Connection, Reply, Response};

/// Maximum number of characters of a client's text in a log line.
pub const LOGGED_CHARS_MAX: usize = 100;

/// The port of a connection within this process, which has no socket.
pub const NO_PORT: u16 = 0;

/// Context of a request for its handler. Cheap to clone.
#[derive(Clone)]
pub struct RequestContext {
    /// The broker and, through it, every layer below.
    pub broker: Arc<Broker>,
    /// The connection that the request arrived on.
    pub connection: Arc<Connection>,
    pub version: i16,
    /// Correlation id, which the response repeats.
    pub correlation_id: i32,
    /// `client.id`, if the client gave one.
    pub client_id: Option<StrBytes>,
    /// The handle of the memory that is reserved for the request.
    pub memory: Grant,
}

impl RequestContext {
    /// Identifies the client in the audit trail: principal, if it is authenticated, client id and address.
    pub fn who(&self) -> String {
        let client_id = self.client_id.as_ref().map_or("", StrBytes::as_str);
        let client_id = shortened(client_id, LOGGED_CHARS_MAX);
        let address = self.connection.peer.ip();
        match self.connection.login.principal().filter(|principal| **principal != Principal::anonymous()) {
            Some(principal) => format!("{} {client_id}@{address}", principal.as_str()),
            None => format!("{client_id}@{address}"),
        }
    }

    /// Writes to the audit trail that the client has changed something that etcd does not store.
    pub fn audit(&self, what: String) {
        self.broker.cx.audit(&self.who(), what, 0);
    }

    /// Counts this request for `ketcd clients`, unless it comes from a broker.
    #[inline]
    pub fn count_request(&self, size_bytes: usize) {
        let Connection { client, login, peer, is_of_broker, .. } = &*self.connection;
        if peer.port() != NO_PORT && !is_of_broker.load(Ordering::Relaxed) {
            let client_id = self.client_id.as_deref().unwrap_or_default();
            client.count_request(&self.broker.clients, login, peer.ip(), client_id, size_bytes);
        }
    }

    /// Whether a line about a refused request of this client may be logged now, with the number of suppressed
    /// ones. The client cannot choose what identifies it here (rule X13).
    pub fn may_log(&self) -> Option<u32> {
        let client = (self.connection.login.principal(), self.connection.peer.ip());
        self.broker.auth.denials.admit(client, self.broker.cx.clock.moment())
    }

    /// Counts what the client was denied, and logs it at most once per second and client.
    pub fn log_denied(&self, api: &str, permissions: &Permissions) {
        let Some(Denied { operation, kind, name }) = permissions.denied() else { return };
        self.connection.client.count_denial();
        let Some(kept_back) = self.may_log() else { return };
        let who = self.who();
        let name = shortened(name, LOGGED_CHARS_MAX);
        info!(
            who, api, %operation, resource = %kind, name = name.as_ref(), kept_back, "a request was denied"
        );
    }

    /// Whether the connection ends after a response that names leaders, because the client should ask a
    /// broker with newer metadata (rule L16).
    pub fn close_if_outdated(&self, has_errors: bool) -> Option<CloseReason> {
        let is_isolated = self.broker.cx.outdated()? == Outdated::Isolated;
        // Commands go on to ask this broker for its problems.
        let is_ketcd = self.client_id.as_ref().is_some_and(|id| id.starts_with("ketcd"));
        ((is_isolated || has_errors) && !is_ketcd).then_some(CloseReason::BrokenLink)
    }

    /// The configuration of the listener that accepted the connection.
    pub fn listener(&self) -> Option<&ListenerConfig> {
        let listeners = &self.broker.broker_config().listeners;
        listeners.iter().find(|listener| *listener.name == *self.connection.listener)
    }
}

/// Versions of an API.
pub type Versions = RangeInclusive<i16>;

/// A request that this broker handles. The first line of its file has the API's key and versions; the
/// registry has one line for it.
pub trait Api: Request<Response: ResponseFields + Send + 'static> + 'static {
    /// The versions that this broker implements, not what the codec can parse.
    const VERSIONS: Versions;

    /// Handles the request as far as `access` allows it. Runs in the order of the connection and must not
    /// block; the returned future need not run in order.
    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response>;

    /// Why the connection is closed after this response.
    fn then_close(_: &RequestContext, _: &Self::Response) -> Option<CloseReason> {
        None
    }
}

/// An [`Api`] whose response always waits, e.g. for etcd or a disk.
pub trait AsyncApi: Request<Response: ResponseFields + Send + 'static> + 'static {
    const VERSIONS: Versions;

    fn handle(self, context: RequestContext, access: Access) -> impl Future<Output = Self::Response> + Send;
}

impl<R: AsyncApi> Api for R {
    const VERSIONS: Versions = <R as AsyncApi>::VERSIONS;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        MaybeFuture::Pending(Box::pin(AsyncApi::handle(self, context, access)))
    }
}

/// An API whose handler makes the frame of the response itself: its records must not be copied, or it may
/// close the connection.
pub trait RawApi: 'static {
    const KEY: i16;
    const VERSIONS: Versions;
    /// The lowest advertised version. It is below `VERSIONS` only where old clients infer features from it
    /// (KAFKA-18659).
    const ADVERTISED_MIN: i16 = *Self::VERSIONS.start();
    /// Which other requests may run at the same time.
    const CONCURRENCY: Concurrency = Concurrency::Exclusive;

    /// Handles the body of a request, which the guard has accepted. Runs in the order of the connection; must
    /// not block.
    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason>;
}

/// An entry of the API registry.
pub struct ApiEntry {
    /// API key.
    pub key: i16,
    /// Kafka's name of the API.
    pub name: &'static str,
    /// Lowest version served.
    pub min: i16,
    /// Highest version served.
    pub max: i16,
    /// Lowest version that clients see.
    pub advertised_min: i16,
    /// Which other requests may run at the same time.
    pub concurrency: Concurrency,
    /// Handles a request of this API.
    pub call: fn(RequestContext, Bytes) -> Result<Reply, CloseReason>,
}

/// Returns the registry entry of an API.
pub const fn endpoint<A: RawApi>() -> ApiEntry {
    ApiEntry {
        key: A::KEY,
        name: apis::name(A::KEY),
        min: *A::VERSIONS.start(),
        max: *A::VERSIONS.end(),
        advertised_min: A::ADVERTISED_MIN,
        concurrency: A::CONCURRENCY,
        call: A::call,
    }
}

/// Decodes the body of a request.
pub fn decode<R: Request>(context: &RequestContext, mut body: Bytes) -> Result<R, CloseReason> {
    R::decode(&mut body, context.version).map_err(|cause| malformed(R::KEY, cause))
}

/// The reason for a body that cannot be decoded.
pub fn malformed(api_key: i16, cause: impl Display) -> CloseReason {
    CloseReason::Malformed(format!("{}: {cause}", apis::name(api_key)))
}

impl<R: Api> RawApi for R {
    const KEY: i16 = <R as Request>::KEY;
    const VERSIONS: Versions = <R as Api>::VERSIONS;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request: R = decode(&context, body)?;
        let finish = |context: &RequestContext, mut response, pause| {
            let pause = throttled(&mut response, pause);
            let then_close = R::then_close(context, &response);
            Ok(Response { then_close, pause, ..encode::<R>(context, &response)?.into() })
        };
        Ok(handled(context, <R as Request>::KEY, |context, access| request.handle(context, access), finish))
    }
}

/// Calls a handler with the client's permissions, and counts its time for the client's quota. `finish` gets
/// its result, and how long the client must pause.
pub fn handled<T: Send + 'static>(
    context: RequestContext,
    key: i16,
    handle: impl FnOnce(RequestContext, Access) -> MaybeFuture<T>,
    finish: impl FnOnce(&RequestContext, T, Duration) -> Result<Response, CloseReason> + Send + 'static,
) -> Reply {
    let time = context.begin_thread_time();
    let is_limited = time.is_some();
    let result = handle(context.clone(), Access::new(&context, apis::name(key)));
    let pause = context.end_thread_time(time);
    match result {
        MaybeFuture::Pending(result) if is_limited => MaybeFuture::Pending(Box::pin(async move {
            let (result, more) = context.with_thread_time(result).await;
            finish(&context, result, pause.max(more))
        })),
        result => result.map(move |result| finish(&context, result, pause)),
    }
}

/// Writes `pause` into a response, unless its handler wants a longer one. Returns how long the client must
/// pause.
fn throttled(response: &mut impl ResponseFields, pause: Duration) -> Duration {
    let Some(millis) = response.throttle_time_ms() else { return pause };
    *millis = quotas::millis(pause).max(*millis);
    Duration::from_millis(u64::from(millis.unsigned_abs()))
}

/// Counts the error codes of a response in the metrics.
pub fn count_errors(key: i16, response: &impl ResponseFields) {
    response.each_error_code(&mut |code| {
        if code != ErrorCode::None.code() {
            metrics::request_error(key, code);
        }
    });
}

/// Counts the error codes of a response and encodes it. If that fails, which is a bug in ketcd, the client
/// must not wait for the response.
pub fn encode<R: Request<Response: ResponseFields>>(
    context: &RequestContext,
    response: &R::Response,
) -> Result<Bytes, CloseReason> {
    count_errors(R::KEY, response);
    let mut writer = Writer::new(FRAME_BYTES, context.version, false);
    writer.begin_response(R::KEY, context.correlation_id);
    response
        .encode(&mut writer.buffer, context.version)
        .map_err(|cause| unencodable(R::KEY, context, cause))?;
    Ok(writer.finish_frame().pop().unwrap_or_default())
}

pub fn unencodable(key: i16, context: &RequestContext, cause: impl Display) -> CloseReason {
    error!(key, version = context.version, %cause, "a response cannot be encoded");
    CloseReason::Unencodable { api: apis::name(key) }
}

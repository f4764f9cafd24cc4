//! Interface between the server and the handlers: the server passes a frame, and gets a [`Reply`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use ketcd_base::sys::FilesOfSlices;
use ketcd_base::types::{MaybeFuture, Moment};
use ketcd_broker::clients::ConnectionClient;
use ketcd_broker::coordinators::resets::RecordedResets;
use ketcd_broker::fetch::{FetchPace, FetchRotation, ReadAheadShare};
use ketcd_broker::requests::memory::RequestMemory;
use ketcd_broker::requests::reservation::Reservation;
use ketcd_broker::share::sessions::ShareConnection;
use ketcd_security::sasl::login::Login;
use smallvec::SmallVec;

use super::refused_batches::RefusedBatches;

/// One client connection, with what handlers may use.
#[derive(Debug)]
pub struct Connection {
    /// Name of the listener that accepted it.
    pub listener: Arc<str>,
    /// The client's address.
    pub peer: SocketAddr,
    /// Refused batches of its idempotent producers.
    pub refused_batches: RefusedBatches,
    /// Its share sessions end with it.
    pub share_sessions: ShareConnection,
    pub fetch_pace: FetchPace,
    pub fetch_rotation: FetchRotation,
    pub read_ahead: ReadAheadShare,
    /// Its ApiVersions request has named that library, or one of its bindings.
    pub is_librdkafka: AtomicBool,
    /// Its latest request waits for memory, and has not reached its handler. The server starts no later
    /// request meanwhile, because that one would overtake it.
    pub awaits_memory: AtomicBool,
    /// The client is another broker. Clients that use up the memory for requests and responses must not stop
    /// replication, so those limits do not apply to this connection.
    pub is_of_broker: AtomicBool,
    /// Counts what it does, for `ketcd clients`.
    pub client: ConnectionClient,
    /// The resets of offsets that the audit trail has from it.
    pub recorded_resets: RecordedResets,
    /// Who the client is.
    pub login: Login,
}

impl Connection {
    /// Returns the state of a new connection.
    pub fn new(listener: Arc<str>, peer: SocketAddr, login: Login, fetch_pace: FetchPace) -> Self {
        Self {
            listener,
            peer,
            refused_batches: RefusedBatches::default(),
            share_sessions: ShareConnection::default(),
            fetch_pace,
            fetch_rotation: FetchRotation::default(),
            read_ahead: ReadAheadShare::default(),
            is_librdkafka: false.into(),
            awaits_memory: false.into(),
            is_of_broker: false.into(),
            client: ConnectionClient::default(),
            recorded_resets: RecordedResets::default(),
            login,
        }
    }
}

/// A whole response frame: 4 bytes of length, header and body, in pieces that one vectored write sends. It
/// has no pieces if the protocol forbids a response.
///
/// A Fetch response references mapped segments; dropping the response releases them.
#[derive(Debug, Clone, Default)]
pub struct Response {
    /// The pieces, in order. Together they are exactly one frame.
    pub chunks: SmallVec<Bytes, 2>,
    /// The files of those pieces that may be sent with `sendfile`.
    pub files: FilesOfSlices,
    /// The bytes that are slices of mapped segments. They need no memory, because the system can evict them.
    pub mapped_bytes: usize,
    /// The bytes that the response shares with a cache or a log, such as records from the bucket.
    pub shared_bytes: usize,
    /// Why the connection is closed after this response.
    pub then_close: Option<CloseReason>,
    /// How long the connection is not read after this response, because the client has used up a quota.
    pub pause: Duration,
    /// For a Produce request that has waited for followers: when its records were in the leader's logs.
    pub appended_at: Option<Moment>,
}

impl Response {
    /// How many bytes go to the socket.
    pub fn size_bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }
}

impl From<Bytes> for Response {
    fn from(frame: Bytes) -> Self {
        Self { chunks: SmallVec::from_iter([frame]), ..Self::default() }
    }
}

/// Which requests of a connection may run at the same time. Kafka starts a request after the response to the
/// previous one, and clients rely on that order: what they create, delete or change exists for their next
/// request. Only appends and fetches need not wait, which makes a single producer fast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Concurrency {
    /// Starts after the responses to all earlier requests. Later requests wait for its response.
    Exclusive,
    /// Runs concurrently with earlier appends and reads.
    Append,
    /// Runs concurrently with earlier reads, but waits for earlier appends, which it must see.
    Read,
}

/// Response to a request: immediately, or later (acks=all, a long-polling fetch, an admin change). Responses
/// are sent in the order of the requests. On an error the connection cannot continue: the server logs the
/// reason, and closes it after the pending responses.
pub type Reply = MaybeFuture<Result<Response, CloseReason>>;

/// Why ketcd closes a connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The frame is not a valid request.
    #[error("malformed request: {0}")]
    Malformed(String),
    /// The broker has not enough memory to decode and handle the request, and so cannot build a response
    /// with an error for each element either. Kafka also closes the connection of a request that is too
    /// large.
    #[error(
        "a {api} request with {elements} elements needs about {bytes} bytes of memory, and one request may \
         use {bytes_max}"
    )]
    TooLarge {
        /// Kafka's name of the API.
        api: &'static str,
        elements: usize,
        bytes: usize,
        bytes_max: usize,
    },
    /// The broker has no memory to keep a large response until the client has read it.
    #[error(
        "a response of {bytes} bytes is dropped, because clients have not read {unsent_bytes} bytes of \
         earlier ones"
    )]
    ResponsesUnread { bytes: usize, unsent_bytes: usize },
    /// An API or version that is not supported. Kafka closes the connection too.
    #[error("api key {key} version {version} is not served")]
    Unsupported {
        /// The API key of the request.
        key: i16,
        version: i16,
    },
    /// The codec cannot encode the response: a bug in ketcd, and the client must not wait for it.
    #[error("the response of {api} cannot be encoded")]
    Unencodable {
        /// Kafka's name of the API.
        api: &'static str,
    },
    /// The client sent a request before it was authenticated.
    #[error("{api} needs an authenticated client")]
    NotAuthenticated {
        /// Kafka's name of the API.
        api: &'static str,
    },
    /// The client chose a SASL mechanism that is not enabled. Kafka closes the connection too.
    #[error("a client wants a SASL mechanism that is not enabled: {mechanism}")]
    MechanismNotEnabled {
        /// The start of its name.
        mechanism: String,
    },
    #[error("{mechanism}: {reason}")]
    AuthenticationFailed {
        /// The SASL mechanism.
        mechanism: &'static str,
        /// Why.
        reason: String,
    },
    /// Produce with acks=0 failed: closing the connection is the only way to report it (as in Kafka).
    #[error("produce with acks=0 failed: {0}")]
    SilentProduceFailed(String),
    /// Clients prefer an open connection, so they would ask this broker again.
    #[error("this broker has a broken link, and another one may know better")]
    BrokenLink,
}

/// Handles the requests that the server receives. Each call gets one frame, without its length prefix. Calls
/// of a connection are made in the order of arrival, one at a time, on a data runtime: they must not block.
pub trait Service: Send + Sync + 'static {
    /// Returns which requests one with this API key may run with. The server waits for the others before it
    /// receives the rest of the frame and uses [`Service::call`].
    fn concurrency(&self, api_key: i16) -> Concurrency;

    /// Whether a new connection from `address` is within its quota.
    fn admits_connection(&self, _address: IpAddr) -> bool {
        true
    }

    /// The budget in which the server counts the responses until they are sent.
    fn memory(&self) -> &RequestMemory;

    /// Handles one request, and adds the memory that it needs to its `reservation`. The caller keeps the
    /// reservation until the response is sent.
    fn call(&self, connection: &Arc<Connection>, frame: Bytes, reservation: &mut Reservation) -> Reply;
}

//! A small asynchronous Kafka client. Brokers use it to talk to each other, and the commands and tests use it
//! to talk to any Kafka broker.
//!
//! A [`BrokerConn`] is one TCP connection with one request in flight ([`BrokerConn::call`]). A caller that
//! manages correlation ids itself can split the connection into two halves, and pipeline raw frames through
//! them ([`BrokerConn::into_halves`]). This crate does not find the leaders or coordinators of a cluster: the
//! crate `ketcd_operations` does that.
//!
//! The size of a response is checked before the response is read. The crate `kafka_protocol` then decodes it
//! without the validation that a broker applies to requests ([`ketcd_protocol::guard`]), because the user has
//! chosen the broker.
//!
//! | module | subject |
//! |---|---|
//! | [`requests`] | requests for topics, configurations, users, ACLs and quotas, with plain types |
//! | [`inter_broker`] | requests between brokers, with plain types |
//! | [`replica_fetch`] | a follower's pipelined Fetch requests |
//! | [`reports`] | what ketcd reports through DescribeConfigs |
//! | [`login`] | SASL authentication |
//!
//! The commands use the message structs of `kafka_protocol` only through the re-exports of this crate, such
//! as [`messages`], [`StrBytes`] and [`Request`].
//!
//! Begin reading at [`BrokerConn`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

mod error;
mod halves;
pub mod inter_broker;
mod login;
pub mod replica_fetch;
pub mod reports;
pub mod requests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
pub use halves::{RequestWriter, ResponseReader, Transport};
pub use kafka_protocol::messages;
pub use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes};
use ketcd_base::net::{self, ConnectError, Connection, UnconfirmedAddress};
use ketcd_protocol::apis;
use ketcd_protocol::codec::header;
use ketcd_protocol::codec::message::FRAME_BYTES;
use ketcd_protocol::codec::writer::Writer;
use ketcd_protocol::messages::api_versions::ApiVersions;
use ketcd_security::client::ClientSecurity;

pub use self::error::ClientError;
use self::login::Reauthentication;

/// The default port.
pub const KAFKA_PORT: u16 = 9092;

/// The `client.id` of a broker that asks for its web UI.
pub const WEB_UI_CLIENT_ID: &str = "ketcd-web-ui";

/// The name with which this client introduces itself.
pub const SOFTWARE_NAME: &str = "ketcd";

/// The last version of OffsetCommit and OffsetFetch that has the names of topics, and not their ids.
const OFFSETS_BY_NAME: i16 = 9;

/// Kafka's error code for an unsupported version.
const UNSUPPORTED_VERSION: i16 = 35;

/// A whole request frame: length, header, body.
///
/// Errors: [`ClientError::Unencodable`] if a field is set that `version` does not support.
pub fn encode_frame<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<Bytes, ClientError> {
    let mut writer = Writer::new(FRAME_BYTES, version, R::header_version(version) >= 2);
    writer.begin_request(R::KEY, correlation_id, client_id);
    let encoded = request.encode(&mut writer.buffer, version);
    encoded.map_err(|e| ClientError::Unencodable {
        api: apis::name(R::KEY),
        version,
        reason: e.to_string(),
    })?;
    Ok(writer.finish_frame().pop().unwrap_or_default())
}

/// The response in a frame without its length, which the broker at `address` has sent for the request with
/// the correlation id `expected`.
pub fn decode_frame<R: Request>(
    address: &Arc<str>,
    frame: &Bytes,
    version: i16,
    expected: i32,
) -> Result<R::Response, ClientError> {
    let from = Responder { address, api_key: R::KEY, version };
    let has_tagged_fields = <R::Response as HeaderVersion>::header_version(version) >= 1;
    let mut body = from.body(frame, expected, has_tagged_fields)?;
    R::Response::decode(&mut body, version).map_err(|error| from.undecodable(&error))
}

/// A broker that has answered a request.
pub(crate) struct Responder<'a> {
    pub address: &'a Arc<str>,
    pub api_key: i16,
    pub version: i16,
}

impl Responder<'_> {
    /// The body of the response, which must belong to the request `expected`.
    pub fn body(&self, frame: &Bytes, expected: i32, has_tagged_fields: bool) -> Result<Bytes, ClientError> {
        let response = header::parse_response(frame, has_tagged_fields);
        let (got, body) = response.ok_or_else(|| self.undecodable(&"the header is malformed"))?;
        if got == expected {
            Ok(body)
        } else {
            Err(ClientError::WrongCorrelation { address: Arc::clone(self.address), expected, got })
        }
    }

    pub fn undecodable(&self, reason: &dyn Display) -> ClientError {
        let address = Arc::clone(self.address);
        let api = apis::name(self.api_key);
        ClientError::Undecodable { address, api, version: self.version, reason: reason.to_string() }
    }
}

/// Adds the default port to an address without one.
pub fn with_port(address: &str) -> String {
    let after_host = address.rsplit_once(']').map_or(address, |(_, rest)| rest);
    let is_bare_v6 = !address.starts_with('[') && address.matches(':').count() > 1;
    if is_bare_v6 {
        format!("[{address}]:{KAFKA_PORT}")
    } else if after_host.contains(':') {
        address.to_owned()
    } else {
        format!("{address}:{KAFKA_PORT}")
    }
}

/// Makes the kernel drop the unsent bytes of `connection` when it is closed, even by a kill.
fn reset_at_end(connection: Connection) -> Result<Connection, ConnectError> {
    connection.socket.set_zero_linger().map_err(ConnectError::Io)?;
    Ok(connection)
}

/// A connection to one broker.
#[derive(Debug)]
pub struct BrokerConn {
    reader: ResponseReader,
    writer: RequestWriter,
    address: Arc<str>,
    remote: Option<SocketAddr>,
    /// Set while `remote` is a cached address that DNS has not confirmed yet.
    unconfirmed: Option<Box<UnconfirmedAddress>>,
    client_id: Arc<str>,
    timeout: Duration,
    versions: BTreeMap<i16, (i16, i16)>,
    lacks_etcd: bool,
    last_correlation_id: i32,
    /// `None` if the connection has no SASL session, or one that does not expire.
    next_login: Option<Box<Reauthentication>>,
}

impl BrokerConn {
    /// Connects to `address` (`host:port`; without a port 9092) and requests the supported versions.
    /// `timeout` applies to the connection attempt, to the TLS handshake and to each later call. The lookup
    /// of the name has its own time.
    pub async fn connect(address: &str, client_id: &str, timeout: Duration) -> Result<Self, ClientError> {
        Self::connect_as(&ClientSecurity::default(), address, client_id, timeout).await
    }

    /// Connects to `address` and requests the supported versions, with TLS and SASL if `security` configures
    /// them. [`BrokerConn::connect`] describes `address` and `timeout`.
    pub fn connect_as<'a>(
        security: &'a ClientSecurity,
        address: &'a str,
        client_id: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            Self::connect_bare(security, address, client_id, timeout).await?.introduce(security).await
        })
    }

    /// Connects one broker to another. It differs from [`BrokerConn::connect_as`] only in how the connection
    /// ends: it is reset, so that the kernel does not go on sending a request that was abandoned.
    pub fn connect_to_peer<'a>(
        security: &'a ClientSecurity,
        address: &'a str,
        client_id: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let address: Arc<str> = with_port(address).into();
            let connected = net::connect(&address, timeout).await.and_then(reset_at_end);
            Self::secure(connected, security, address, client_id, timeout).await?.introduce(security).await
        })
    }

    /// Connects to a broker for a caller that needs to know whether the port refuses connections. It differs
    /// from [`BrokerConn::connect_to_peer`] only in opening the socket with [`net::probe`].
    pub fn probe<'a>(
        security: &'a ClientSecurity,
        address: &'a str,
        client_id: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let address: Arc<str> = with_port(address).into();
            let connected = net::probe(&address, timeout).await.and_then(reset_at_end);
            Self::secure(connected, security, address, client_id, timeout).await?.introduce(security).await
        })
    }

    async fn introduce(mut self, security: &ClientSecurity) -> Result<Self, ClientError> {
        self.negotiate().await?;
        self.log_in(security).await?;
        Ok(self)
    }

    /// Connects to `address`, with TLS if `security` configures it, but sends no ApiVersions request and does
    /// not authenticate with SASL. On such a connection [`BrokerConn::call`] fails, but
    /// [`BrokerConn::call_at`] works.
    pub async fn connect_bare(
        security: &ClientSecurity,
        address: &str,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let address: Arc<str> = with_port(address).into();
        Self::secure(net::connect(&address, timeout).await, security, address, client_id, timeout).await
    }

    async fn secure(
        connected: Result<Connection, ConnectError>,
        security: &ClientSecurity,
        address: Arc<str>,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let Connection { socket, unconfirmed } =
            connected.map_err(|error| ClientError::not_connected(&address, error))?;
        let remote = socket.peer_addr().ok();
        let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
        let stream = tokio::time::timeout(timeout, security.secure(socket, host))
            .await
            .map_err(|_| ClientError::ConnectTimeout { address: Arc::clone(&address), after: timeout })?
            .map_err(|error| ClientError::io(&address, error, "during the TLS handshake"))?;
        Ok(Self {
            remote,
            unconfirmed: unconfirmed.map(Box::new),
            ..Self::over(Box::new(stream), address, client_id, timeout)
        })
    }

    /// Wraps a connection that is already open. It sends no ApiVersions request and does not authenticate, so
    /// [`BrokerConn::call`] fails, but [`BrokerConn::call_at`] works. `address` names the broker in error
    /// messages.
    pub fn over(
        transport: Box<dyn Transport>,
        address: Arc<str>,
        client_id: &str,
        timeout: Duration,
    ) -> Self {
        let (read, write) = tokio::io::split(transport);
        Self {
            reader: ResponseReader::new(read, Arc::clone(&address)),
            writer: RequestWriter::new(write, Arc::clone(&address)),
            address,
            remote: None,
            unconfirmed: None,
            client_id: client_id.into(),
            timeout,
            versions: BTreeMap::new(),
            lacks_etcd: false,
            last_correlation_id: 0,
            next_login: None,
        }
    }

    /// The address of the broker, with its port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The time limit of each call.
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    pub const fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    pub fn set_client_id(&mut self, client_id: &str) {
        self.client_id = client_id.into();
    }

    /// The time limit in milliseconds, for requests that carry a time limit.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// The socket address of the broker.
    pub const fn remote(&self) -> Option<SocketAddr> {
        self.remote
    }

    /// The version ranges that the broker supports, by API key.
    pub const fn versions(&self) -> &BTreeMap<i16, (i16, i16)> {
        &self.versions
    }

    /// Whether the broker could not reach etcd when this connection was made.
    pub const fn lacks_etcd(&self) -> bool {
        self.lacks_etcd
    }

    /// The highest version of an API that both sides support. This client names the topics of committed
    /// offsets, so it does not support the versions that need their ids.
    pub fn version_of<R: Request>(&self) -> Result<i16, ClientError> {
        let of_offsets = [messages::OffsetCommitRequest::KEY, messages::OffsetFetchRequest::KEY];
        let newest =
            if of_offsets.contains(&R::KEY) { OFFSETS_BY_NAME.min(R::VERSIONS.max) } else { R::VERSIONS.max };
        match self.versions.get(&R::KEY).map(|&(low, high)| (low, high.min(newest))) {
            Some((low, version)) if version >= low.max(R::VERSIONS.min) => Ok(version),
            _ => Err(ClientError::NotServed { address: Arc::clone(&self.address), api: apis::name(R::KEY) }),
        }
    }

    /// Whether the broker supports an API in a version that this program supports.
    pub fn serves<R: Request>(&self) -> bool {
        self.version_of::<R>().is_ok()
    }

    /// Sends a request in the highest common version and waits for its response.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        let version = self.version_of::<R>()?;
        self.call_at(request, version).await
    }

    /// Sends a request in `version` and waits for its response.
    pub async fn call_at<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        self.call_within(request, version, self.timeout).await
    }

    /// Sends a request in `version`, and waits at most `timeout` for its response.
    pub async fn call_within<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        self.reauthenticate_if_due().await?;
        self.request(request, version, timeout).await
    }

    /// Sends a request in `version` without first reauthenticating, and waits at most `timeout` for its
    /// response. This is for requests that need no authentication.
    async fn request<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let correlation_id = self.next_correlation_id();
        let frame = encode_frame(request, version, correlation_id, &self.client_id)?;
        let response = self.exchange(apis::name(R::KEY), &frame, timeout).await?;
        decode_frame::<R>(&self.address, &response, version, correlation_id)
    }

    /// Sends a whole frame (length included) and returns the response frame without its length. For tests
    /// with raw bytes.
    pub async fn call_bytes(&mut self, frame: &[u8]) -> Result<Bytes, ClientError> {
        self.exchange("a raw frame", frame, self.timeout).await
    }

    /// Sends a request that has no response (Produce with acks=0).
    pub async fn send_one_way<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.reauthenticate_if_due().await?;
        let version = self.version_of::<R>()?;
        let correlation_id = self.next_correlation_id();
        let frame = encode_frame(request, version, correlation_id, &self.client_id)?;
        self.writer.send(&frame).await
    }

    /// Waits until the connection ends and returns the reason: [`ClientError::Closed`] if the other side
    /// closed or reset it. Discards received data. Cancel-safe.
    pub async fn closed(&mut self) -> ClientError {
        self.reader.closed().await
    }

    /// Splits the connection into two halves, to pipeline raw frames.
    pub fn into_halves(self) -> (ResponseReader, RequestWriter) {
        (self.reader, self.writer)
    }

    fn exchange<'a>(
        &'a mut self,
        api: &'static str,
        frame: &'a [u8],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, ClientError>> {
        Box::pin(async move {
            self.check_remote()?;
            let answered = async {
                self.writer.send(frame).await?;
                self.reader.recv().await
            };
            let late = || ClientError::Timeout { address: Arc::clone(&self.address), api, after: timeout };
            tokio::time::timeout(timeout, answered).await.map_err(|_| late())?
        })
    }

    /// Fails if the connection was made to a cached address, and DNS has since returned other addresses for
    /// the name.
    pub(crate) fn check_remote(&mut self) -> Result<(), ClientError> {
        let Some(unconfirmed) = &mut self.unconfirmed else { return Ok(()) };
        let moved = |source| ClientError::Io { address: Arc::clone(&self.address), source };
        if unconfirmed.is_confirmed().map_err(moved)? {
            self.unconfirmed = None;
        }
        Ok(())
    }

    fn next_correlation_id(&mut self) -> i32 {
        self.last_correlation_id = self.last_correlation_id.checked_add(1).unwrap_or(0);
        self.last_correlation_id
    }

    /// Requests the supported versions. KIP-511: the request uses the highest version; a broker that does not
    /// support it answers in version 0 with its version table.
    pub async fn negotiate(&mut self) -> Result<(), ClientError> {
        const VERSION: i16 = 3;

        let request = ApiVersions {
            software_name: SOFTWARE_NAME.into(),
            software_version: env!("CARGO_PKG_VERSION").into(),
            ..ApiVersions::default()
        };
        let correlation_id = self.next_correlation_id();
        let frame = encode_frame(&request, VERSION, correlation_id, &self.client_id)?;
        let reply = self.exchange(apis::name(ApiVersions::KEY), &frame, self.timeout).await?;
        // The error code follows the correlation id in every version (the header of this response is always
        // version 0).
        let error_code = reply.get(4..6).map(|mut code| code.get_i16());
        let answered = if error_code == Some(UNSUPPORTED_VERSION) { 0 } else { VERSION };
        let response = decode_frame::<ApiVersions>(&self.address, &reply, answered, correlation_id)?;
        self.versions = response.apis.iter().map(|api| (api.key, (api.min, api.max))).collect();
        self.lacks_etcd = response.lacks_etcd;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use messages::MetadataRequest;
    use support::{Ports, TIMEOUT};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A server that reads one frame and answers with `response`, then closes.
    async fn single_response(response: &'static [u8]) -> String {
        let listener = TcpListener::bind(Ports::reserve().address()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut prefix = [0; 4];
            socket.read_exact(&mut prefix).await.unwrap();
            let mut request = vec![0; u32::from_be_bytes(prefix) as usize];
            socket.read_exact(&mut request).await.unwrap();
            socket.write_all(response).await.unwrap();
        });
        address
    }

    #[test]
    fn address_without_a_port_gets_the_default_port() {
        assert_eq!(with_port("localhost"), "localhost:9092");
        assert_eq!(with_port("localhost:1"), "localhost:1");
        assert_eq!(with_port("[::1]"), "[::1]:9092");
        assert_eq!(with_port("[::1]:7"), "[::1]:7");
        assert_eq!(with_port("::1"), "[::1]:9092");
    }

    #[tokio::test]
    async fn version_0_answer_of_an_old_broker_is_accepted() {
        // correlation 1, error 35, one entry: Metadata 0-2.
        let address = single_response(&[0, 0, 0, 16, 0, 0, 0, 1, 0, 35, 0, 0, 0, 1, 0, 3, 0, 0, 0, 2]).await;
        let peer = BrokerConn::connect(&address, "test", TIMEOUT).await.unwrap();
        assert_eq!(peer.version_of::<MetadataRequest>().unwrap(), 2);
        assert!(matches!(
            peer.version_of::<messages::FetchRequest>(),
            Err(ClientError::NotServed { api, .. }) if api == "Fetch"
        ));
    }

    #[tokio::test]
    async fn tls_and_http_servers_are_named_in_the_error() {
        let tls = single_response(&[0x15, 3, 3, 0, 2, 2, 50]).await;
        let error = BrokerConn::connect(&tls, "test", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::LooksLikeTls { .. }), "{error}");
        let http = single_response(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        let error = BrokerConn::connect(&http, "test", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::LooksLikeHttp { .. }), "{error}");
        let garbage = single_response(&[0x7f, 0, 0, 0, 1]).await;
        let error = BrokerConn::connect(&garbage, "test", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::FrameTooLarge { size: 0x7f00_0000, .. }), "{error}");
    }

    #[tokio::test]
    async fn closed_or_missing_broker_is_unreachable() {
        let closing = single_response(&[]).await;
        let error = BrokerConn::connect(&closing, "test", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::Closed { .. }) && error.is_unreachable(), "{error}");
        let port = Ports::reserve();
        let error = BrokerConn::connect(&port.address(), "test", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::Refused { .. }), "{error}");
    }

    #[tokio::test]
    async fn call_fails_after_the_timeout_without_an_answer() {
        let listener = TcpListener::bind(Ports::reserve().address()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let error = BrokerConn::connect(&address, "test", Duration::from_millis(30)).await.unwrap_err();
        assert!(matches!(&error, ClientError::Timeout { api, .. } if *api == "ApiVersions"), "{error}");
    }

    #[tokio::test]
    async fn connection_between_brokers_is_reset_when_its_request_is_abandoned() {
        let listener = TcpListener::bind(Ports::reserve().address()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let security = ClientSecurity::default();
        let request_arrived = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.read_u32().await.unwrap();
            socket
        };
        let mut socket = tokio::select! {
            socket = request_arrived => socket,
            ended = BrokerConn::connect_to_peer(&security, &address, "test", TIMEOUT) => panic!("{ended:?}"),
        };
        let end = socket.read_to_end(&mut Vec::new()).await;
        assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn response_with_another_correlation_id_is_refused() {
        let address = single_response(&[0, 0, 0, 16, 0, 0, 0, 9, 0, 35, 0, 0, 0, 1, 0, 3, 0, 0, 0, 2]).await;
        let error = BrokerConn::connect(&address, "test", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::WrongCorrelation { expected: 1, got: 9, .. }), "{error}");
    }
}

//! Short requests to other brokers over Kafka's protocol.

pub(crate) mod log_dirs;
mod pool;
mod reports;

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::BrokerId;
use ketcd_client::{BrokerConn, ClientError, Request};
use ketcd_metadata::image::BrokerImage;
use ketcd_security::client::ClientSecurity;

use self::pool::{ConnectionPools, Registered};
use super::context::BrokerContext;
use super::context::links::PROBE_INTERVAL;

/// Other brokers show this name in their logs and metrics.
pub(super) const CLIENT_ID: &str = "ketcd-broker";
/// Time limit for opening a connection, and for each response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The client id of the fetchers of a follower.
pub(super) fn fetcher_client_id(follower: BrokerId) -> String {
    format!("broker-{follower}-fetcher")
}

/// Whether brokers use this client id when they send requests to each other.
pub fn is_broker_client_id(id: &str) -> bool {
    id == CLIENT_ID || (id.starts_with("broker-") && id.ends_with("-fetcher"))
}

/// Sends requests to other brokers, and keeps the idle connections.
pub struct Peers {
    pub(super) cx: Arc<BrokerContext>,
    /// How this broker connects to others.
    pub security: Arc<ClientSecurity>,
    pools: ConnectionPools,
}

impl Peers {
    pub fn new(cx: Arc<BrokerContext>, security: Arc<ClientSecurity>) -> Arc<Self> {
        Arc::new(Self { cx, security, pools: ConnectionPools::default() })
    }

    /// Sends a request to another broker. `Err(None)`: that broker is not registered.
    pub(super) async fn ask_broker<R: BrokerRequest>(
        &self,
        to: BrokerId,
        request: &R,
    ) -> Result<R::Response, Option<ClientError>> {
        let registered = (to, self.cx.image().brokers.get(&to).ok_or(None)?.epoch);
        tokio::select! {
            biased;
            response = self.ask_registered(registered, request) => response,
            error = self.until_link_breaks(to) => {
                self.pools.close_idle(registered);
                Err(Some(error))
            }
        }
    }

    /// Has the link probed for as long as a response is late.
    async fn until_link_breaks(&self, to: BrokerId) -> ClientError {
        let links = &self.cx.links;
        // A link that is known to be broken may still carry this request, so only a new failure ends the
        // wait.
        let sent_at = self.cx.clock.moment();
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if links.has_early_reactions() && links.to(to).broken_at() > Some(sent_at) {
                let source = std::io::Error::other("the link is broken");
                return ClientError::Io { address: format!("broker {to}").into(), source };
            }
            links.suspect(to);
        }
    }

    /// If an idle connection turns out to be closed, sends the request again on another one.
    async fn ask_registered<R: BrokerRequest>(
        &self,
        registered: Registered,
        request: &R,
    ) -> Result<R::Response, Option<ClientError>> {
        let connect = || async { self.connect(registered.0).await?.ok_or(None) };
        self.pools.ask(registered, request, connect).await
    }

    /// Connects to another broker; `None` if it is not registered.
    async fn connect(&self, to: BrokerId) -> Result<Option<BrokerConn>, ClientError> {
        let listener = self.cx.inter_broker_listener();
        let address = self.cx.image().brokers.get(&to).and_then(|broker| address_of(broker, listener));
        let Some(address) = address else { return Ok(None) };
        BrokerConn::connect_to_peer(&self.security, &address, CLIENT_ID, RESPONSE_TIMEOUT).await.map(Some)
    }

    /// The other registered brokers.
    pub(super) fn others(&self) -> Vec<BrokerId> {
        self.cx.image().brokers.keys().copied().filter(|id| *id != self.cx.id()).collect()
    }
}

/// A request to another broker. It may be sent twice, and a copy may arrive at any later time. A request that
/// could then do harm names the state that it may change ([`ketcd_protocol::state_id`]).
pub(super) trait BrokerRequest: Sync {
    type Response: Send;

    /// Sends the request and waits for the response.
    fn send(&self, peer: &mut BrokerConn)
    -> impl Future<Output = Result<Self::Response, ClientError>> + Send;
}

/// A request in the newest version that both brokers know.
pub(super) struct AtLatestVersion<R>(pub R);

impl<R: Request<Response: Send> + Sync> BrokerRequest for AtLatestVersion<R> {
    type Response = R::Response;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.call(&self.0).await
    }
}

/// A request that makes the other broker wait for its replicas. It is sent in the newest version that both
/// brokers know. It has more time than [`AtLatestVersion`] allows, because with slow replicas each attempt
/// would exceed [`RESPONSE_TIMEOUT`].
pub(super) struct ReplicatedWrite<R> {
    pub request: R,
    /// How long that broker waits.
    pub timeout: Duration,
}

impl<R: Request<Response: Send> + Sync> BrokerRequest for ReplicatedWrite<R> {
    type Response = R::Response;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        let version = peer.version_of::<R>()?;
        peer.call_within(&self.request, version, self.timeout + RESPONSE_TIMEOUT).await
    }
}

/// Returns the address at which other brokers reach `broker`.
pub(super) fn address_of(broker: &BrokerImage, listener: Option<&str>) -> Option<String> {
    let endpoint = broker.inter_broker_endpoint(listener)?;
    let host = &endpoint.host;
    let port = endpoint.port;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

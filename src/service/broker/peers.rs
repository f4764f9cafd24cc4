//! Short requests to other brokers over Kafka's protocol.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::runtime::{self, Handle};

use super::context::BrokerContext;
use super::context::links::PROBE_INTERVAL;
use crate::client::reports::Report;
use crate::client::{BrokerConn, ClientError, Request};
use crate::metadata::image::BrokerImage;
use crate::security::client::ClientSecurity;
use crate::types::{BrokerEpoch, BrokerId};

/// Other brokers show this name in their logs and metrics.
pub(super) const CLIENT_ID: &str = "ketcd-broker";
/// Time limit for opening a connection, and for each response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends requests to other brokers, and keeps the idle connections.
pub struct Peers {
    pub(super) cx: Arc<BrokerContext>,
    /// How this broker connects to others.
    pub security: Arc<ClientSecurity>,
    pool: ConnectionPool,
}

impl Peers {
    pub fn new(cx: Arc<BrokerContext>, security: Arc<ClientSecurity>) -> Arc<Self> {
        Arc::new(Self { cx, security, pool: ConnectionPool::default() })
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
                self.pool.close_idle(registered);
                Err(Some(error))
            }
        }
    }

    /// Has the link probed for as long as a response is late.
    async fn until_link_breaks(&self, to: BrokerId) -> ClientError {
        let links = &self.cx.links;
        // A link that is known to be broken may still carry this request, so only a new failure ends the wait.
        let sent_at = self.cx.clock.elapsed();
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if links.has_early_reactions() && links.to(to).broken_at() > Some(sent_at) {
                let source = std::io::Error::other("the link is broken");
                return ClientError::Io { address: format!("broker {to}").into(), source };
            }
            links.suspect(to);
        }
    }

    /// If an idle connection turns out to be closed, sends the request again on a new one.
    async fn ask_registered<R: BrokerRequest>(
        &self,
        registered: Registered,
        request: &R,
    ) -> Result<R::Response, Option<ClientError>> {
        if let Some(response) = self.pool.ask_idle(registered, request).await? {
            return Ok(response);
        }
        let mut peer = self.connect(registered.0).await?.ok_or(None)?;
        let response = request.send(&mut peer).await?;
        self.pool.put_back(registered, peer);
        Ok(response)
    }

    /// Connects to another broker; `None` if it is not registered.
    async fn connect(&self, to: BrokerId) -> Result<Option<BrokerConn>, ClientError> {
        let listener = self.cx.inter_broker_listener();
        let address = self.cx.image().brokers.get(&to).and_then(|broker| address_of(broker, listener));
        let Some(address) = address else { return Ok(None) };
        BrokerConn::connect_as(&self.security, &address, CLIENT_ID, RESPONSE_TIMEOUT).await.map(Some)
    }

    /// The other registered brokers.
    pub(super) fn others(&self) -> Vec<BrokerId> {
        self.cx.image().brokers.keys().copied().filter(|id| *id != self.cx.id()).collect()
    }

    /// Reads a list that every other registered broker reports. A version that lacks the report has an empty one.
    pub(super) async fn lists_of_others<T: DeserializeOwned>(
        &self,
        report: &Report<Vec<T>>,
    ) -> Vec<(BrokerId, Result<Vec<T>, String>)> {
        let lists = self.others().into_iter().map(|id| async move {
            let list = match self.ask_broker(id, &ReadReport { broker: id, name: report.name }).await {
                Ok(json) => report
                    .decode(json.as_deref().unwrap_or("[]"))
                    .map_err(|error| format!("broker {id} returns an unreadable list: {error}")),
                // Without an error, its session has ended since the list was made.
                Err(error) => Err(format!("broker {id} does not respond: {}", error?)),
            };
            Some((id, list))
        });
        join_all(lists).await.into_iter().flatten().collect()
    }
}

/// Reads an entry of a broker's configuration.
pub(super) struct ReadReport<'a> {
    pub broker: BrokerId,
    pub name: &'a str,
}

impl BrokerRequest for ReadReport<'_> {
    type Response = Option<String>;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.broker_config_entry(self.broker.get(), self.name).await
    }
}

/// Idle connections kept for each broker. More requests at the same time open more.
const IDLE_MAX: usize = 64;

/// One registration of a broker. The next one may have another address.
type Registered = (BrokerId, BrokerEpoch);

/// Idle connections by broker. Each is used only on the runtime that polls its socket: the thread of another one may be blocked by a disk.
#[derive(Default)]
struct ConnectionPool {
    idle: Mutex<BTreeMap<Registered, Vec<(runtime::Id, BrokerConn)>>>,
}

impl ConnectionPool {
    fn take(&self, to: Registered) -> Option<BrokerConn> {
        let mut idle = self.idle.lock();
        let here = Handle::current().id();
        let idle = idle.get_mut(&to)?;
        Some(idle.remove(idle.iter().rposition(|(runtime, _)| *runtime == here)?).1)
    }

    /// Sends the request on idle connections until one of them works. `Ok(None)`: all were closed.
    async fn ask_idle<R: BrokerRequest>(
        &self,
        to: Registered,
        request: &R,
    ) -> Result<Option<R::Response>, ClientError> {
        while let Some(mut peer) = self.take(to) {
            match request.send(&mut peer).await {
                Ok(response) => {
                    self.put_back(to, peer);
                    return Ok(Some(response));
                }
                Err(error @ ClientError::Timeout { .. }) => {
                    self.close_idle(to);
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        Ok(None)
    }

    fn close_idle(&self, to: Registered) {
        self.idle.lock().remove(&to);
    }

    fn put_back(&self, to: Registered, peer: BrokerConn) {
        let mut idle = self.idle.lock();
        idle.retain(|(id, epoch), _| *id != to.0 || *epoch >= to.1);
        let idle = idle.entry(to).or_default();
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        idle.push((Handle::current().id(), peer));
    }
}

/// A request to another broker. It must be idempotent, because it may be sent twice.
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

/// As [`AtLatestVersion`], for a request that makes the other broker wait for its replicas. With slow replicas, each attempt would fail
/// within [`RESPONSE_TIMEOUT`].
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use support::TIMEOUT;
    use tokio::net::TcpListener;

    use super::*;

    const TO: Registered = (BrokerId(1), BrokerEpoch(1));

    /// A request that fails. It counts its attempts.
    struct Failing {
        error: fn() -> ClientError,
        attempts: AtomicUsize,
    }

    impl BrokerRequest for Failing {
        type Response = ();

        async fn send(&self, _: &mut BrokerConn) -> Result<(), ClientError> {
            self.attempts.fetch_add(1, Ordering::Relaxed);
            Err((self.error)())
        }
    }

    #[test]
    fn idle_connection_is_used_only_on_its_own_runtime() {
        let [own, other] =
            [(); 2].map(|()| runtime::Builder::new_current_thread().enable_all().build().unwrap());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let links = ConnectionPool::default();
        let address = listener.local_addr().unwrap().to_string();
        own.block_on(async {
            let peer = BrokerConn::connect_bare(&ClientSecurity::default(), &address, "test", TIMEOUT).await;
            links.put_back(TO, peer.unwrap());
        });
        assert!(other.block_on(async { links.take(TO).is_none() }));
        assert!(own.block_on(async { links.take(TO).is_some() }));
    }

    #[tokio::test]
    async fn request_without_an_answer_is_not_repeated_on_every_idle_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let timeout = || ClientError::Timeout { address: "".into(), api: "", after: TIMEOUT };
        let closed = || ClientError::Closed { address: "".into(), during: "" };
        for (error, attempts, fails) in [(timeout as fn() -> ClientError, 1, true), (closed, 3, false)] {
            let links = ConnectionPool::default();
            for _ in 0..3 {
                let security = ClientSecurity::default();
                links.put_back(
                    TO,
                    BrokerConn::connect_bare(&security, &address, "test", TIMEOUT).await.unwrap(),
                );
            }
            let request = Failing { error, attempts: AtomicUsize::new(0) };
            assert_eq!(links.ask_idle(TO, &request).await.is_err(), fails);
            assert_eq!(request.attempts.load(Ordering::Relaxed), attempts);
            assert!(links.take(TO).is_none());
        }
    }
}

//! Connections to other brokers that stay open between requests.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::runtime::{self, Handle};

use crate::broker::Broker;
use crate::client::{BrokerConn, ClientError, Request};
use crate::types::{BrokerEpoch, BrokerId};

/// Idle connections kept for each broker. More requests at the same time open more.
const IDLE_MAX: usize = 64;

/// One registration of a broker. The next one may have another address.
type Registered = (BrokerId, BrokerEpoch);

/// Idle connections by broker. Each is used only on the runtime that polls its socket: the thread of another one may be blocked by a disk.
#[derive(Default)]
pub(in crate::broker) struct ConnectionPool {
    idle: Mutex<BTreeMap<Registered, Vec<(runtime::Id, BrokerConn)>>>,
}

impl ConnectionPool {
    fn take(&self, to: Registered) -> Option<BrokerConn> {
        let (mut idle, here) = (self.idle.lock(), Handle::current().id());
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
                Ok(answer) => {
                    self.put_back(to, peer);
                    return Ok(Some(answer));
                }
                Err(error @ ClientError::Timeout { .. }) => {
                    self.idle.lock().remove(&to);
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        Ok(None)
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
pub(in crate::broker) trait BrokerRequest: Sync {
    type Response: Send;

    /// Sends the request and waits for the response.
    fn send(&self, peer: &mut BrokerConn)
    -> impl Future<Output = Result<Self::Response, ClientError>> + Send;
}

/// A request in the newest version that both brokers know.
pub(in crate::broker) struct Newest<R>(pub R);

impl<R: Request<Response: Send> + Sync> BrokerRequest for Newest<R> {
    type Response = R::Response;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        peer.call(&self.0).await
    }
}

impl Broker {
    /// Sends a request to another broker. If an idle connection turns out to be closed, sends it again on a new one.
    pub(in crate::broker) async fn ask_broker<R: BrokerRequest>(
        &self,
        to: BrokerId,
        request: &R,
    ) -> Result<R::Response, Option<ClientError>> {
        let registered = (to, self.image().brokers.get(&to).ok_or(None)?.epoch);
        if let Some(answer) = self.links.ask_idle(registered, request).await? {
            return Ok(answer);
        }
        let mut peer = self.connect(to).await?.ok_or(None)?;
        let answer = request.send(&mut peer).await?;
        self.links.put_back(registered, peer);
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::net::TcpListener;

    use super::*;
    use crate::broker::ClientSecurity;
    use harness::TIMEOUT;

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
        let (links, address) = (ConnectionPool::default(), listener.local_addr().unwrap().to_string());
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

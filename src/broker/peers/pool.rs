//! Keeps as many connections to other brokers as the requests of the last minutes have needed at once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerEpoch, BrokerId};
use ketcd_client::{BrokerConn, ClientError};
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{BrokerRequest, RESPONSE_TIMEOUT};

/// A connection that was unused for this long is closed at a later request.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// A pool opens this many connections at once. A login takes much longer than most requests, so the rest of a
/// burst finds idle ones.
const CONNECTS_MAX: usize = 2;

/// One registration of a broker. The next one may have another address.
pub(super) type Registered = (BrokerId, BrokerEpoch);

/// A connection is used only on the runtime that polls its socket: the thread of another one may be blocked
/// by a disk.
#[derive(Default)]
pub(super) struct ConnectionPools(Mutex<Pools>);

#[derive(Default)]
struct Pools {
    all: HashMap<(Registered, runtime::Id), Arc<Pool>>,
    next_expiry: Option<Instant>,
}

struct Pool {
    /// With the time of their last use, the oldest first.
    idle: Mutex<Vec<(Instant, BrokerConn)>>,
    connects: Semaphore,
}

impl ConnectionPools {
    /// Sends the request on idle connections until one of them works, or else on a new one.
    pub async fn ask<R, F>(
        &self,
        to: Registered,
        request: &R,
        connect: impl FnOnce() -> F,
    ) -> Result<R::Response, Option<ClientError>>
    where
        R: BrokerRequest,
        F: Future<Output = Result<BrokerConn, Option<ClientError>>>,
    {
        let pool = self.pool_of(to);
        let mut peer = loop {
            while let Some(mut peer) = pool.take() {
                match request.send(&mut peer).await {
                    Ok(response) => {
                        pool.put_back(peer);
                        return Ok(response);
                    }
                    Err(error @ ClientError::Timeout { .. }) => {
                        self.close_idle(to);
                        return Err(Some(error));
                    }
                    Err(_) => {}
                }
            }

            let Ok(_permit) = tokio::time::timeout(RESPONSE_TIMEOUT, pool.connects.acquire()).await else {
                let address = format!("broker {}", to.0).into();
                return Err(Some(ClientError::ConnectTimeout { address, after: RESPONSE_TIMEOUT }));
            };
            if pool.idle.lock().is_empty() {
                break connect().await?;
            }
        };

        let response = request.send(&mut peer).await?;
        pool.put_back(peer);
        Ok(response)
    }

    pub fn close_idle(&self, to: Registered) {
        let pools = self.0.lock();
        for (_, pool) in pools.all.iter().filter(|((other, _), _)| *other == to) {
            pool.idle.lock().clear();
        }
    }

    fn pool_of(&self, to: Registered) -> Arc<Pool> {
        let mut pools = self.0.lock();
        pools.expire(tokio::time::Instant::now());

        let key = (to, Handle::current().id());
        if !pools.all.contains_key(&key) {
            pools.all.retain(|((id, epoch), _), _| *id != to.0 || *epoch >= to.1);
        }
        let new = || Arc::new(Pool { idle: Mutex::default(), connects: Semaphore::new(CONNECTS_MAX) });
        Arc::clone(pools.all.entry(key).or_insert_with(new))
    }
}

impl Pools {
    fn expire(&mut self, now: Instant) {
        if Some(now) < self.next_expiry {
            return;
        }

        self.next_expiry = Some(now + IDLE_MAX);
        for pool in self.all.values() {
            pool.idle.lock().retain(|(used_at, _)| now < *used_at + IDLE_MAX);
        }
    }
}

impl Pool {
    fn take(&self) -> Option<BrokerConn> {
        self.idle.lock().pop().map(|(_, peer)| peer)
    }

    fn put_back(&self, peer: BrokerConn) {
        self.idle.lock().push((tokio::time::Instant::now(), peer));
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::try_join_all;
    use ketcd_security::client::ClientSecurity;
    use support::TIMEOUT;

    use super::*;

    const TO: Registered = (BrokerId(1), BrokerEpoch(1));

    /// A request that sends nothing. It counts its attempts.
    struct Counted {
        result: fn() -> Result<(), ClientError>,
        attempts: AtomicUsize,
    }

    impl BrokerRequest for Counted {
        type Response = ();

        async fn send(&self, _: &mut BrokerConn) -> Result<(), ClientError> {
            self.attempts.fetch_add(1, Ordering::Relaxed);
            (self.result)()
        }
    }

    async fn connection() -> BrokerConn {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        BrokerConn::connect_bare(&ClientSecurity::default(), &address, "test", TIMEOUT).await.unwrap()
    }

    async fn with_idle(count: usize) -> ConnectionPools {
        let pools = ConnectionPools::default();
        for _ in 0..count {
            pools.pool_of(TO).put_back(connection().await);
        }
        pools
    }

    #[test]
    fn idle_connection_is_used_only_on_its_own_runtime() {
        let [own, other] =
            [(); 2].map(|()| runtime::Builder::new_current_thread().enable_all().build().unwrap());
        let pools = own.block_on(with_idle(1));
        assert!(other.block_on(async { pools.pool_of(TO).take().is_none() }));
        assert!(own.block_on(async { pools.pool_of(TO).take().is_some() }));
    }

    #[tokio::test]
    async fn request_without_an_answer_is_not_repeated_on_every_idle_connection() {
        let timeout = || Err(ClientError::Timeout { address: "".into(), api: "", after: TIMEOUT });
        let closed = || Err(ClientError::Closed { address: "".into(), during: "" });
        for (result, attempts, connects) in [(timeout as fn() -> _, 1, false), (closed, 3, true)] {
            let pools = with_idle(3).await;
            let request = Counted { result, attempts: AtomicUsize::new(0) };
            let error = pools.ask(TO, &request, || async { Err(None) }).await.unwrap_err();

            assert_eq!(error.is_none(), connects);
            assert_eq!(request.attempts.load(Ordering::Relaxed), attempts);
            assert!(pools.pool_of(TO).take().is_none());
        }
    }

    #[tokio::test]
    async fn burst_of_short_requests_opens_few_connections() {
        let prepared = with_idle(20).await.pool_of(TO);
        let connect = || async {
            tokio::task::yield_now().await;
            Ok(prepared.take().unwrap())
        };

        let pools = ConnectionPools::default();
        let request = Counted { result: || Ok(()), attempts: AtomicUsize::new(0) };
        try_join_all((0..20).map(|_| pools.ask(TO, &request, connect))).await.unwrap();
        assert_eq!(pools.pool_of(TO).idle.lock().len(), CONNECTS_MAX);
    }

    #[tokio::test]
    async fn connections_stay_until_they_are_unused_for_long() {
        let pools = with_idle(100).await;
        assert_eq!(pools.pool_of(TO).idle.lock().len(), 100);

        pools.0.lock().expire(tokio::time::Instant::now() + IDLE_MAX);
        assert!(pools.pool_of(TO).take().is_none());
    }
}

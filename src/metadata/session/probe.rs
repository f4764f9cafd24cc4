//! After a failed call, finds out whether requests reach etcd, and reports an outage until they do.
//!
//! Renewals cannot show that: they are small, and their stream needs no new connection and no new login.

use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_client::{Client, Txn, TxnOp};

use super::Session;
use crate::etcd::call_error::CallError;
use crate::etcd::client::Connector;
use crate::keys::{Key, Keys};
use crate::outage::Traffic;

/// The size of the request, which is more than a jumbo frame holds.
const REQUEST_BYTES: usize = 10_000;
/// So many copies of the cluster's record make the response at least as large.
const RESPONSE_RECORDS: usize = 64;
/// Time between two probes.
const PAUSE: Duration = Duration::from_millis(500);

/// Which request has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error(transparent)]
    Small(CallError),
    #[error("small requests succeed and large ones fail, so check the MTU and proxies on the way: {why}")]
    Large { why: String },
}

/// Probes after each failure of `connector`, until the runtime ends.
pub(crate) async fn run(connector: &Connector, keys: &Keys, session: &Session) {
    loop {
        connector.until_failure().await;
        // A lost packet blocks its whole connection, on which small changes could still succeed.
        let separate = connector.with_own_connection();

        // A single failure may be caused by just one member of etcd, or be the first slow response.
        if probe(&separate, keys).await.is_err() {
            while let Err(error) = probe(&separate, keys).await {
                session.note_unreachable(Traffic::Requests, &error.to_string());
                tokio::time::sleep(PAUSE).await;
            }
            session.note_reachable(Traffic::Requests);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// On request, gives up the session if only small requests reach etcd (rule L17). `connector` is the
/// connector that renews the lease, because a new connection would need large packets for TLS.
pub(super) async fn resign_on_request(connector: &Connector, keys: &Keys, session: &Session) {
    loop {
        session.large_requests_doubted.notified().await;
        let epoch = session.epoch();

        // The second small request shows that etcd as a whole has not failed in between.
        if send_small(connector, keys).await.is_ok()
            && let Err(error) = send_large(&connector.with_own_connection(), keys).await
            && send_small(connector, keys).await.is_ok()
        {
            session.awaits_large_requests.store(true, Ordering::Release);
            session.resign(epoch, &error.to_string());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fails while the reason of [`resign_on_request`] lasts. A registration may be small enough, and would
/// attract leaderships again.
pub(super) async fn check_before_registration(
    connector: &Connector,
    keys: &Keys,
    session: &Session,
) -> Result<(), ProbeError> {
    if session.awaits_large_requests.load(Ordering::Acquire) {
        probe(&connector.with_own_connection(), keys).await.inspect_err(|_| connector.reset())?;
        session.awaits_large_requests.store(false, Ordering::Release);
    }
    Ok(())
}

/// Sends a small request and then a large one. Both only read.
async fn probe(connector: &Connector, keys: &Keys) -> Result<(), ProbeError> {
    send_small(connector, keys).await?;
    send_large(connector, keys).await
}

/// Unlike other reads, it ends at its first timeout, so that an outage is reported without a wait for each
/// endpoint.
async fn send_small(connector: &Connector, keys: &Keys) -> Result<(), ProbeError> {
    let call = |mut client: Client| {
        let key = keys.bytes(&Key::Cluster);
        async move { client.get(key, None).await }
    };
    connector.call(call).await.map(drop).map_err(ProbeError::Small)
}

async fn send_large(connector: &Connector, keys: &Keys) -> Result<(), ProbeError> {
    let txn = large_read(keys.bytes(&Key::Cluster));
    let call = |mut client: Client| {
        let txn = txn.clone();
        async move { client.txn(txn).await }
    };
    match connector.call(call).await {
        Err(CallError::Transient { why, .. }) => Err(ProbeError::Large { why }),
        // A refusal is a response too.
        _ => Ok(()),
    }
}

fn large_read(key: Vec<u8>) -> Txn {
    let mut absent = key.clone();
    absent.resize(REQUEST_BYTES, b'-');

    let mut reads = vec![TxnOp::get(key, None); RESPONSE_RECORDS];
    reads.push(TxnOp::get(absent, None));
    Txn::new().and_then(reads)
}

//! Leases: expiry, attached keys, and validation.

use std::time::{Duration, Instant};

use etcd_client::{
    Compare, CompareOp, EventType, LeaseGrantOptions, LeaseKeepAliveStream, LeaseKeeper,
    LeaseTimeToLiveOptions, PutOptions, Txn, TxnOp, WatchOptions,
};
use harness::{TIMEOUT, eventually, pause};
use tonic::Code;

use crate::metadata::backend::{Backend, LONG_TTL, assert_refused, next_change};

/// The minimum of a server with default timing, in seconds.
const SHORTEST_TTL: i64 = 2;
const NOT_FOUND: &str = "etcdserver: requested lease not found";

async fn grant(backend: &mut Backend, ttl: i64) -> i64 {
    backend.client.lease_grant(ttl, None).await.unwrap().id()
}

async fn put_leased(backend: &mut Backend, key: &str, lease: i64) -> i64 {
    let options = PutOptions::new().with_lease(lease);
    backend.client.put(key, "v", Some(options)).await.unwrap().header().unwrap().revision()
}

/// Remaining seconds and keys.
async fn time_to_live(backend: &mut Backend, lease: i64) -> (i64, i64, Vec<String>) {
    let options = LeaseTimeToLiveOptions::new().with_keys();
    let response = backend.client.lease_time_to_live(lease, Some(options)).await.unwrap();
    let keys = response.keys().iter().map(|key| String::from_utf8(key.clone()).unwrap()).collect();
    (response.ttl(), response.granted_ttl(), keys)
}

/// The shortest lease with these keys, and their revision. On a busy machine a lease may expire before it has
/// them.
async fn short_lease_with(backend: &mut Backend, keys: &[&str]) -> (i64, i64) {
    eventually("a lease gets its keys", async || {
        let lease = backend.client.lease_grant(1, None).await.unwrap();
        assert_eq!(lease.ttl(), SHORTEST_TTL);
        let puts =
            keys.iter().map(|key| TxnOp::put(*key, "v", Some(PutOptions::new().with_lease(lease.id()))));
        let written = backend.client.txn(Txn::new().and_then(puts.collect::<Vec<_>>())).await;
        written.map(|written| (lease.id(), written.header().unwrap().revision()))
    })
    .await
}

pub async fn expired_lease_deletes_its_keys_in_one_revision(backend: &mut Backend) {
    backend.put("l/c", "stays").await;
    let (lease, before) = short_lease_with(backend, &["l/a", "l/b"]).await;
    let from_then = WatchOptions::new().with_prefix().with_start_revision(before + 1);
    let mut stream = backend.client.watch("l/", Some(from_then)).await.unwrap();
    assert!(next_change(&mut stream).await.created());
    let message = next_change(&mut stream).await;
    let gone: Vec<_> = message
        .events()
        .iter()
        .map(|event| {
            (event.event_type(), event.kv().unwrap().key_str().unwrap(), event.kv().unwrap().mod_revision())
        })
        .collect();
    let revision = before + 1;
    assert_eq!(gone, [(EventType::Delete, "l/a", revision), (EventType::Delete, "l/b", revision)]);
    assert_eq!(backend.keys("l/").await, ["l/c"]);
    assert_eq!(time_to_live(backend, lease).await.0, -1);
}

pub async fn a_renewed_lease_stays(backend: &mut Backend) {
    let ttl = Duration::from_secs(SHORTEST_TTL.unsigned_abs());
    eventually("a lease is renewed for more than twice its TTL", async || {
        let mut renewed = Instant::now();
        let (lease, _) = short_lease_with(backend, &["k"]).await;
        let mut stream = backend.client.lease_keep_alive(lease).await.ok();
        for _ in 0..9 {
            pause(ttl / 4).await;
            let sent = Instant::now();
            if !renew(&mut stream, lease).await || backend.get("k").await.is_none() {
                // Only a machine that is too busy to renew it in time may lose the lease.
                assert!(renewed.elapsed() >= ttl, "it expired {:?} after a renewal", renewed.elapsed());
                return false;
            }
            renewed = sent;
        }
        true
    })
    .await;
}

/// Whether the lease was still there, and has its whole TTL again.
async fn renew(stream: &mut Option<(LeaseKeeper, LeaseKeepAliveStream)>, lease: i64) -> bool {
    let Some((keeper, responses)) = stream else { return false };
    keeper.keep_alive().await.unwrap();
    let response = responses.message().await.unwrap().unwrap();
    (response.id(), response.ttl()) == (lease, SHORTEST_TTL)
}

pub async fn revoked_lease_deletes_its_keys_at_once(backend: &mut Backend) {
    let lease = grant(backend, LONG_TTL).await;
    let other = grant(backend, LONG_TTL).await;
    put_leased(backend, "a", lease).await;
    put_leased(backend, "b", lease).await;
    let before = put_leased(backend, "c", other).await;
    let (mut keeper, mut responses) = backend.client.lease_keep_alive(lease).await.unwrap();
    let revoked = backend.client.lease_revoke(lease).await.unwrap();
    assert_eq!(revoked.header().unwrap().revision(), before + 1);
    assert!(backend.get("a").await.is_none() && backend.get("b").await.is_none());
    assert!(backend.get("c").await.is_some());
    keeper.keep_alive().await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl(), 0, "the answer to a renewal has TTL 0");
    assert_eq!(time_to_live(backend, lease).await, (-1, 0, vec![]));
    assert_refused(backend.client.lease_revoke(lease).await, Code::NotFound, NOT_FOUND);
    let leases: Vec<_> =
        backend.client.leases().await.unwrap().leases().iter().map(|lease| lease.id()).collect();
    assert_eq!(leases, [other]);
}

pub async fn put_with_expired_lease_is_refused_and_changes_nothing(backend: &mut Backend) {
    let lease = grant(backend, LONG_TTL).await;
    backend.client.lease_revoke(lease).await.unwrap();
    let before = backend.put("k", "v").await;
    let dead = || Some(PutOptions::new().with_lease(lease));
    assert_refused(backend.client.put("k", "w", dead()).await, Code::NotFound, NOT_FOUND);
    let txn = Txn::new().and_then([TxnOp::put("other", "w", None), TxnOp::put("k", "w", dead())]);
    assert_refused(backend.client.txn(txn).await, Code::NotFound, NOT_FOUND);
    assert!(backend.get("other").await.is_none());
    assert_eq!(backend.revision().await, before);
    // A branch that is not executed is not validated.
    let txn = Txn::new()
        .when([Compare::version("k", CompareOp::Equal, 1)])
        .and_then([TxnOp::put("other", "w", None)])
        .or_else([TxnOp::put("k", "w", dead())]);
    assert!(backend.client.txn(txn).await.unwrap().succeeded());
}

pub async fn key_is_attached_to_lease_of_its_last_put(backend: &mut Backend) {
    let first = grant(backend, LONG_TTL).await;
    let second = grant(backend, LONG_TTL).await;
    put_leased(backend, "a", first).await;
    put_leased(backend, "b", first).await;
    put_leased(backend, "c", first).await;
    put_leased(backend, "b", second).await;
    backend.put("c", "no lease").await;
    assert_eq!(time_to_live(backend, first).await.2, ["a"]);
    let (left, granted, keys) = time_to_live(backend, second).await;
    assert_eq!((granted, keys), (LONG_TTL, vec!["b".to_owned()]));
    assert!((LONG_TTL - TIMEOUT.as_secs().cast_signed()..LONG_TTL).contains(&left), "{left}");
    backend.delete("b").await;
    assert_eq!(time_to_live(backend, second).await.2, Vec::<String>::new());
    backend.client.lease_revoke(first).await.unwrap();
    assert!(backend.get("a").await.is_none() && backend.get("c").await.is_some());
}

pub async fn grants_are_checked(backend: &mut Backend) {
    let chosen = LeaseGrantOptions::new().with_id(4711);
    let granted = backend.client.lease_grant(LONG_TTL, Some(chosen.clone())).await.unwrap();
    assert_eq!((granted.id(), granted.ttl()), (4711, LONG_TTL));
    let words = "etcdserver: lease already exists";
    assert_refused(backend.client.lease_grant(LONG_TTL, Some(chosen)).await, Code::FailedPrecondition, words);
    let words = "etcdserver: too large lease TTL";
    assert_refused(backend.client.lease_grant(9_000_000_001, None).await, Code::OutOfRange, words);
    let generated = backend.client.lease_grant(LONG_TTL, None).await.unwrap().id();
    assert!(generated > 0 && generated != 4711);
    assert_eq!(time_to_live(backend, 99).await, (-1, 0, vec![]));
}

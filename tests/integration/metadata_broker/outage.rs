//! etcd is killed or frozen while a broker runs.

use std::time::Duration;

use harness::store::{Server, embedded_options};
use harness::{directory, eventually, pause};
use ketcd::embedded_etcd::EmbeddedEtcd;
use ketcd::metadata::{Metadata, MetadataError, SESSION_TTL};
use ketcd::types::BrokerId;

use crate::metadata_broker::server::{Broker, default_limits, new_topic, options};

mod dead {
    use super::{
        broker_returns_with_its_etcd_after_another_one_was_there, dead_etcd_blocks_only_changes,
        start_without_etcd_fails_with_clear_error,
    };
    crate::on_every_server!(
        broker_returns_with_its_etcd_after_another_one_was_there,
        dead_etcd_blocks_only_changes,
        start_without_etcd_fails_with_clear_error,
    );
}

crate::on_real_servers!(broker_detects_frozen_etcd_and_recovers, broker_has_valid_session_after_long_freeze);

/// Changes fail with the reason and do not wait for the end of the outage; reads of the image and prefetched
/// producer IDs still work.
async fn check_outage(broker: &Broker) {
    for _ in 0..3 {
        let refused = broker.metadata.create_topic(new_topic("during", 1)).await.unwrap_err();
        assert!(matches!(refused, MetadataError::Unreachable { .. }), "{refused:?}");
        assert!(refused.retriable());
        assert!(refused.to_string().contains("etcd is unreachable"), "{refused}");
    }
    assert!(broker.metadata.image().topic("before").is_some());
    assert!(broker.metadata.try_next_producer_id().is_some(), "from the prefetched block");
}

async fn prepared(server: &Server, ttl: Duration) -> Broker {
    let broker = Broker::start_with(&server.endpoint(), 1, |options| {
        default_limits(options);
        options.session_ttl = ttl;
    })
    .await;
    broker.create_topic("before").await;
    broker.until("a prefetched block", |metadata| metadata.try_next_producer_id().is_some()).await;
    broker
}

async fn check_recovery(broker: &Broker, server: &Server) {
    broker
        .until("the end of the outage", |metadata| {
            let session = metadata.session();
            session.reachable && !session.fenced
        })
        .await;
    broker.create_topic("after").await;
    // A short lease may end once more on a busy machine.
    eventually("the session is the registered one", async || {
        let epoch = broker.metadata.session().broker_epoch;
        let live = server.client().await.get("/ketcd/test/brokers/live/1", None).await.unwrap();
        let in_image = broker.metadata.image().brokers.get(&BrokerId(1)).map(|live| live.epoch);
        live.kvs().first().is_some_and(|live| live.create_revision() == epoch.get())
            && in_image == Some(epoch)
    })
    .await;
    assert!(broker.metadata.counters().outage_ms > 0);
}

async fn dead_etcd_blocks_only_changes(server: &mut Server) {
    let broker = prepared(server, SESSION_TTL).await;
    server.kill().await;
    check_outage(&broker).await;
    broker.until("the outage", |metadata| metadata.session().outage.is_some()).await;
    assert!(broker.metadata.session().why.is_some());
    server.restart().await;
    check_recovery(&broker, server).await;
}

/// For example, etcd starts with the wrong volume.
async fn broker_returns_with_its_etcd_after_another_one_was_there(server: &mut Server) {
    let broker = prepared(server, SESSION_TTL).await;
    server.kill().await;
    let folder = directory();
    let empty = EmbeddedEtcd::start(embedded_options(folder.path(), server.port())).await.unwrap();
    let is_refused = |metadata: &Metadata| {
        metadata.session().why.is_some_and(|why| why.contains("etcd has no cluster of this name"))
    };
    broker.until("its refusal", is_refused).await;
    assert!(broker.metadata.is_fenced());
    assert!(broker.metadata.image().topic("before").is_some());
    empty.shutdown().await;
    server.restart().await;
    check_recovery(&broker, server).await;
}

async fn broker_detects_frozen_etcd_and_recovers(server: &mut Server) {
    let broker = prepared(server, SESSION_TTL).await;
    server.real().freeze();
    broker.until("the outage, without a request", |metadata| !metadata.session().reachable).await;
    check_outage(&broker).await;
    server.real().thaw();
    check_recovery(&broker, server).await;
}

async fn broker_has_valid_session_after_long_freeze(server: &mut Server) {
    let broker = prepared(server, Duration::from_secs(2)).await;
    server.real().freeze();
    check_outage(&broker).await;
    broker.until("fencing", Metadata::is_fenced).await;
    // The outage lasts longer than the lease.
    pause(Duration::from_secs(3)).await;
    server.real().thaw();
    check_recovery(&broker, server).await;
}

async fn start_without_etcd_fails_with_clear_error(server: &mut Server) {
    server.kill().await;
    let state = directory();
    let mut options = options(&server.endpoint(), Some(1), state.path());
    default_limits(&mut options);
    options.start_timeout = Duration::from_millis(700);
    let refused = Metadata::connect(options.clone()).await.err().unwrap();
    assert!(
        matches!(&refused, MetadataError::Unreachable { why, .. } if why.contains("refused")),
        "{refused}"
    );
    // With a longer timeout, the start succeeds once the server is up.
    let options = self::options(&server.endpoint(), Some(1), state.path());
    let waits_for = options.start_waits_for.clone();
    let starting = tokio::spawn(Metadata::connect(options));
    eventually("the start waits", async || waits_for.get()).await;
    server.restart().await;
    let metadata = starting.await.unwrap().unwrap();
    assert!(!metadata.is_fenced());
}

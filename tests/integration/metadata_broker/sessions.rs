//! Registrations, broker IDs, and the end of leases.

use std::time::Duration;

use harness::store::Server;
use harness::{Ports, TIMEOUT, directory, in_time};
use ketcd::metadata::{DeletionStep, Metadata, MetadataError, REQUEST_TIMEOUT, SESSION_TTL};
use ketcd::types::{BrokerEpoch, BrokerId};

use crate::metadata_broker::proxy::Proxy;
use crate::metadata_broker::server::{Broker, LONG_TTL, default_limits, new_topic, options};

crate::on_every_server!(
    a_broker_registers_and_becomes_controller,
    graceful_stop_ends_session_at_once,
    fast_restart_ends_old_session_and_registers_again,
    registration_waits_until_session_of_dead_broker_with_same_id_ends,
    broker_that_runs_the_store_does_not_wait_for_its_session_of_the_last_boot,
    duplicate_broker_id_is_refused_with_host_of_its_holder,
    registration_of_intact_broker_keeps_its_intact_epoch,
    disk_that_lacks_the_last_registration_is_not_intact,
    automatic_broker_id_was_never_used_before,
    broker_registers_again_after_its_lease_is_revoked,
    broker_registers_again_after_its_lease_expires_during_an_outage,
    broker_whose_id_was_taken_during_an_outage_knows_why_it_stays_fenced,
    short_outage_keeps_registration,
    the_next_candidate_follows_the_controller,
    automatic_ids_are_unique,
    dead_endpoint_is_skipped,
);

const TTL: Duration = Duration::from_secs(2);

async fn a_broker_registers_and_becomes_controller(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let image = broker.metadata.image();
    let session = broker.metadata.session();
    let live = &image.brokers[&BrokerId(1)];
    assert_eq!(live.epoch, session.broker_epoch);
    assert_eq!(image.intact[&BrokerId(1)], session.broker_epoch, "a first start may have lost data");
    assert_eq!(image.cluster_id.len(), 22);
    assert!(session.reachable && !session.fenced && session.outage.is_none());
    assert!(session.remaining > LONG_TTL * 2 / 3);
    broker.sees("a controller", |image| image.controller.is_some()).await;
    broker.until("the controller's role", |metadata| metadata.session().is_controller()).await;
}

async fn graceful_stop_ends_session_at_once(server: &mut Server) {
    let watcher = Broker::start(&server.endpoint(), 2).await;
    let broker = Broker::start(&server.endpoint(), 1).await;
    watcher.sees("broker 1", |image| image.brokers.contains_key(&BrokerId(1))).await;
    broker.metadata.close().await;
    watcher.sees("its end", |image| !image.brokers.contains_key(&BrokerId(1))).await;
    assert!(broker.metadata.is_fenced());
    let late = broker.advance_deletion("ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap(), DeletionStep::Begin).await;
    assert_eq!(late, Err(MetadataError::Closed));
}

async fn fast_restart_ends_old_session_and_registers_again(server: &mut Server) {
    let Broker { metadata, state } = Broker::start(&server.endpoint(), 1).await;
    let first = metadata.session().broker_epoch;
    drop(metadata);
    let again = Metadata::connect(options(&server.endpoint(), Some(1), state.path())).await.unwrap();
    assert!(again.session().broker_epoch > first);
}

async fn registration_waits_until_session_of_dead_broker_with_same_id_ends(server: &mut Server) {
    let dead = Broker::start_with(&server.endpoint(), 1, |options| options.session_ttl = TTL).await;
    let first = dead.metadata.session().broker_epoch;
    drop(dead);
    // Another machine: a copied disk has the same lease ID, but another boot ID (rule B7).
    let successor = Broker::start_with(&server.endpoint(), 1, |options| {
        options.registration.boot_id = "another".into();
    })
    .await;
    assert!(successor.metadata.session().broker_epoch > first);
}

async fn broker_that_runs_the_store_does_not_wait_for_its_session_of_the_last_boot(server: &mut Server) {
    let endpoint = server.endpoint();
    let first = Broker::start(&endpoint, 1).await.metadata.session().broker_epoch;

    let rebooted = in_time(Broker::start_with(&endpoint, 1, |options| {
        options.registration.boot_id = "another".into();
        options.runs_embedded_store = true;
    }));
    assert!(rebooted.await.metadata.session().broker_epoch > first);
}

async fn duplicate_broker_id_is_refused_with_host_of_its_holder(server: &mut Server) {
    // The other broker waits for a renewal of the lease, which shows that its holder lives.
    let holder = Broker::start_with(&server.endpoint(), 1, |options| options.session_ttl = SESSION_TTL).await;
    let state = directory();
    let mut other = options(&server.endpoint(), Some(1), state.path());
    other.registration.host = "elsewhere".into();
    let refused = Metadata::connect(other).await.err().unwrap();
    assert_eq!(refused, MetadataError::DuplicateNodeId { id: BrokerId(1), host: "host".into() });
    assert!(!holder.metadata.is_fenced());
}

async fn registration_of_intact_broker_keeps_its_intact_epoch(server: &mut Server) {
    let Broker { metadata, state } = Broker::start(&server.endpoint(), 1).await;
    let first = metadata.session().broker_epoch;
    let incarnation = metadata.image().brokers[&BrokerId(1)].incarnation;
    metadata.close().await;
    let mut intact = options(&server.endpoint(), Some(1), state.path());
    intact.data_may_be_lost = false;
    intact.intact_incarnations = vec![incarnation];
    let again = Metadata::connect(intact).await.unwrap();
    let second = again.session().broker_epoch;
    assert!(second > first);
    assert_eq!(again.image().intact[&BrokerId(1)], first);
    // After a failed write, the next registration must report that data may be lost.
    again.note_data_lost();
    server.client().await.lease_revoke(again.session().lease).await.unwrap();
    let third = new_registration(&again, second).await;
    let mut images = again.images();
    let marked = images.wait_for(|image| image.intact.get(&BrokerId(1)) == Some(&third));
    in_time(marked).await.unwrap();
}

async fn disk_that_lacks_the_last_registration_is_not_intact(server: &mut Server) {
    let Broker { metadata, state } = Broker::start(&server.endpoint(), 1).await;
    let incarnation = metadata.image().brokers[&BrokerId(1)].incarnation;
    metadata.close().await;
    // A snapshot of the disk is taken here; then the broker runs once more.
    let again = Broker::start(&server.endpoint(), 1).await;
    let second = again.metadata.session().broker_epoch;
    again.metadata.close().await;
    let mut restored = options(&server.endpoint(), Some(1), state.path());
    restored.data_may_be_lost = false;
    restored.intact_incarnations = vec![incarnation];
    let metadata = Metadata::connect(restored).await.unwrap();
    let third = metadata.session().broker_epoch;
    assert!(third > second);
    assert_eq!(metadata.image().intact[&BrokerId(1)], third, "the clean-shutdown marker is stale (rule B2)");
    // The process is still the same: losing a session does not mean that data was lost.
    server.client().await.lease_revoke(metadata.session().lease).await.unwrap();
    let fourth = new_registration(&metadata, third).await;
    metadata.wait_for(fourth.get(), TIMEOUT).await.unwrap();
    assert_eq!(metadata.image().intact[&BrokerId(1)], third);
}

async fn automatic_broker_id_was_never_used_before(server: &mut Server) {
    let named = Broker::start(&server.endpoint(), 1001).await;
    named.metadata.close().await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let state = directory();
        let unnamed = options(&server.endpoint(), None, state.path());
        ids.push(Metadata::choose_node_id(unnamed).await.unwrap().get());
    }
    assert!(ids[0] > 1001 && ids[1] > ids[0], "{ids:?}");
}

async fn new_registration(metadata: &Metadata, old: BrokerEpoch) -> BrokerEpoch {
    let mut registrations = metadata.registrations();
    let newer = registrations.wait_for(|epoch| *epoch > old);
    *in_time(newer).await.unwrap()
}

async fn broker_registers_again_after_its_lease_is_revoked(server: &mut Server) {
    // The watch reports the revocation; the next renewal is a third of the lease away.
    let broker = Broker::start(&server.endpoint(), 1).await;
    let old = broker.metadata.session();
    server.client().await.lease_revoke(old.lease).await.unwrap();
    let epoch = new_registration(&broker.metadata, old.broker_epoch).await;
    broker.sees("itself", |image| image.brokers.get(&BrokerId(1)).is_some_and(|b| b.epoch == epoch)).await;
    assert!(!broker.metadata.is_fenced());
    broker.until("the controller's role", |metadata| metadata.session().is_controller()).await;
}

async fn broker_registers_again_after_its_lease_expires_during_an_outage(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, default_limits).await;
    let watcher = Broker::start(&server.endpoint(), 2).await;
    watcher.sees("broker 1", |image| image.brokers.contains_key(&BrokerId(1))).await;
    let old = broker.metadata.session().broker_epoch;
    proxy.cut();
    let remaining = broker.metadata.session().remaining;
    assert!(remaining <= SESSION_TTL * 9 / 10, "it is fenced well before others may act: {remaining:?}");
    watcher.sees("its end", |image| !image.brokers.contains_key(&BrokerId(1))).await;
    assert!(broker.metadata.is_fenced(), "fenced before others may act");
    let session = broker.metadata.session();
    assert!(!session.reachable, "{session:?}");
    proxy.heal();
    let epoch = new_registration(&broker.metadata, old).await;
    broker.sees("itself", |image| image.brokers.get(&BrokerId(1)).is_some_and(|b| b.epoch == epoch)).await;
    broker.until("a good session", |metadata| metadata.session().reachable && !metadata.is_fenced()).await;
}

async fn broker_whose_id_was_taken_during_an_outage_knows_why_it_stays_fenced(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, default_limits).await;
    proxy.cut();
    server.client().await.lease_revoke(broker.metadata.session().lease).await.unwrap();
    let other = Broker::start_with(&server.endpoint(), 1, |options| {
        options.session_ttl = SESSION_TTL;
        options.registration.host = "elsewhere".into();
    })
    .await;

    proxy.heal();
    let taken = Some(MetadataError::DuplicateNodeId { id: BrokerId(1), host: "elsewhere".into() });
    broker.until("the refusal", |metadata| metadata.session().registration_error == taken).await;
    broker.until("the end of the outage", |metadata| metadata.session().reachable).await;
    assert!(broker.metadata.is_fenced());

    other.metadata.close().await;
    broker.until("a new registration", |metadata| !metadata.is_fenced()).await;
    assert_eq!(broker.metadata.session().registration_error, None);
}

async fn short_outage_keeps_registration(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, |options| {
        options.connection.request_timeout = REQUEST_TIMEOUT
    })
    .await;
    let old = broker.metadata.session().broker_epoch;
    proxy.cut();
    broker.metadata.set_flags(true, false).await.unwrap_err();
    broker.until("the outage", |metadata| !metadata.session().reachable).await;
    assert!(!broker.metadata.is_fenced(), "the lease still runs");
    proxy.heal();
    broker.until("the end of the outage", |metadata| metadata.session().reachable).await;
    assert_eq!(broker.metadata.session().broker_epoch, old);
    assert!(broker.metadata.counters().outage_ms > 0);
}

async fn the_next_candidate_follows_the_controller(server: &mut Server) {
    let first = Broker::start(&server.endpoint(), 1).await;
    first.until("the controller's role", |metadata| metadata.session().is_controller()).await;
    let second = Broker::start(&server.endpoint(), 2).await;
    second.sees("two candidates", |image| image.candidates.len() == 2).await;
    assert!(!second.metadata.session().is_controller());
    first.metadata.close().await;
    second.until("the controller's role", |metadata| metadata.session().is_controller()).await;
}

async fn automatic_ids_are_unique(server: &mut Server) {
    let starts = (0..12).map(|_| {
        let endpoint = server.endpoint();
        tokio::spawn(async move {
            let state = directory();
            let metadata = Metadata::connect(options(&endpoint, None, state.path())).await.unwrap();
            metadata.broker_id().get()
        })
    });
    let mut ids = Vec::new();
    for start in starts.collect::<Vec<_>>() {
        ids.push(start.await.unwrap());
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 12);
    assert_eq!(ids[0], 1001);
}

async fn dead_endpoint_is_skipped(server: &mut Server) {
    let dead = Ports::reserve();
    let endpoints = vec![format!("http://{}", dead.address()), server.endpoint()];
    let broker =
        Broker::start_with(&server.endpoint(), 1, |options| options.connection.endpoints = endpoints).await;
    broker.metadata.create_topic(new_topic("t", 1)).await.unwrap();
}

//! The end of a registration: flags that announce it, and other brokers that end the session of a dead one.

use std::time::Duration;

use harness::store::Server;
use harness::{eventually, in_time};
use ketcd::metadata::image::{BrokerImage, ClusterImage, ReplicaEntry};
use ketcd::metadata::{MetadataError, MetadataOptions};
use ketcd::types::{BrokerEpoch, BrokerId};

use crate::metadata_broker::proxy::Proxy;
use crate::metadata_broker::server::{Broker, default_limits};

crate::on_every_server!(
    setting_flags_updates_other_images_and_keeps_registration,
    draining_flag_is_kept_in_next_registration,
    flags_set_during_an_outage_are_in_next_registration,
    session_of_dead_broker_is_ended_before_its_lease_expires,
    live_broker_registers_again_after_its_session_was_ended_wrongly,
    ending_an_older_session_has_no_effect,
    session_is_ended_once_by_concurrent_observers,
    broker_does_not_register_again_after_its_last_registration,
);

const ONE: BrokerId = BrokerId(1);

fn entry(broker: &Broker) -> ReplicaEntry {
    ReplicaEntry { id: broker.metadata.broker_id(), epoch: broker.metadata.session().broker_epoch }
}

fn live(image: &ClusterImage) -> Option<&BrokerImage> {
    image.brokers.get(&ONE).map(|live| &**live)
}

async fn setting_flags_updates_other_images_and_keeps_registration(server: &mut Server) {
    let watcher = Broker::start(&server.endpoint(), 2).await;
    let broker = Broker::start(&server.endpoint(), 1).await;
    let epoch = broker.metadata.session().broker_epoch;
    // An unknown field of a later version survives.
    let key = "/ketcd/test/brokers/live/1";
    let mut client = server.client().await;
    let stored = client.get(key, None).await.unwrap();
    let lease = stored.kvs()[0].lease();
    let mut value: serde_json::Value = serde_json::from_slice(stored.kvs()[0].value()).unwrap();
    value["later"] = 7.into();
    let leased = etcd_client::PutOptions::new().with_lease(lease);
    client.put(key, value.to_string(), Some(leased)).await.unwrap();

    for (draining, stopping) in [(true, false), (true, true), (false, false)] {
        let revision = broker.metadata.set_flags(draining, stopping).await.unwrap();
        // The writer's image has its own write at once.
        let image = broker.metadata.image();
        let mine = live(&image).unwrap();
        assert_eq!((mine.draining, mine.stopping, mine.epoch), (draining, stopping, epoch));
        assert_eq!(mine.mod_revision, revision);
        watcher
            .sees("the flags", |image| live(image).is_some_and(|live| live.mod_revision == revision))
            .await;
        // Setting the same flags again writes nothing.
        assert_eq!(broker.metadata.set_flags(draining, stopping).await, Ok(revision));
    }
    let stored = client.get(key, None).await.unwrap();
    assert_eq!(stored.kvs()[0].lease(), lease, "still the lease that is renewed");
    let value: serde_json::Value = serde_json::from_slice(stored.kvs()[0].value()).unwrap();
    assert_eq!(value["later"], 7);
}

async fn draining_flag_is_kept_in_next_registration(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    broker.metadata.set_flags(true, false).await.unwrap();
    let old = broker.metadata.session();
    server.client().await.lease_revoke(old.lease).await.unwrap();
    broker.sees("a new registration", |image| live(image).is_some_and(|l| l.epoch > old.broker_epoch)).await;
    let image = broker.metadata.image();
    let again = live(&image).unwrap();
    assert_eq!((again.draining, again.mod_revision), (true, again.epoch.get()), "from its first revision");
}

async fn flags_set_during_an_outage_are_in_next_registration(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, |options| {
        default_limits(options);
        options.session_ttl = Duration::from_secs(2);
    })
    .await;
    let watcher = Broker::start(&server.endpoint(), 2).await;
    proxy.cut();
    broker.until("the outage", |metadata| !metadata.session().reachable).await;
    let refused = broker.metadata.set_flags(true, false).await;
    assert!(matches!(refused, Err(MetadataError::Unreachable { .. })), "{refused:?}");
    watcher.sees("its end", |image| live(image).is_none()).await;
    proxy.heal();
    watcher.sees("its flag", |image| live(image).is_some_and(|live| live.draining)).await;
}

async fn session_of_dead_broker_is_ended_before_its_lease_expires(server: &mut Server) {
    let dead = Broker::start(&server.endpoint(), 1).await;
    dead.until("the controller's role", |metadata| metadata.session().is_controller()).await;
    let observer = Broker::start(&server.endpoint(), 2).await;
    let gone = entry(&dead);
    observer.sees("both", |image| image.is_registered(gone) && image.candidates.len() == 2).await;
    drop(dead);
    assert_eq!(observer.metadata.end_session_of(gone).await, Ok(true));
    // The registration and the candidacy are deleted, so the observer is the next controller.
    let image = observer.metadata.image();
    assert_eq!((live(&image), image.candidates.len()), (None, 1));
    observer.until("the controller's role", |metadata| metadata.session().is_controller()).await;
    // The end of the session does not mark the data as lost.
    assert_eq!(image.intact[&ONE], gone.epoch);
}

async fn live_broker_registers_again_after_its_session_was_ended_wrongly(server: &mut Server) {
    // Debian's etcd sometimes loses watch events; the next full read corrects that.
    let often = |options: &mut MetadataOptions| options.resync_interval = Duration::from_secs(2);
    let broker = Broker::start_with(&server.endpoint(), 1, often).await;
    let observer = Broker::start_with(&server.endpoint(), 2, often).await;
    broker.metadata.create_topic(crate::metadata_broker::server::new_topic("t", 1)).await.unwrap();
    let first = entry(&broker);
    observer.sees("it", |image| image.is_registered(first)).await;
    let intact = observer.metadata.image().intact[&ONE];
    let mut old = first.epoch;
    for _ in 0..3 {
        let wrongly = ReplicaEntry { id: ONE, epoch: old };
        assert_eq!(observer.metadata.end_session_of(wrongly).await, Ok(true));
        broker.sees("its new registration", |image| live(image).is_some_and(|live| live.epoch > old)).await;
        observer.sees("the new registration", |image| live(image).is_some_and(|live| live.epoch > old)).await;
        old = live(&observer.metadata.image()).unwrap().epoch;
    }
    broker.until("a good session", |metadata| metadata.session().reachable && !metadata.is_fenced()).await;
    assert_eq!(broker.metadata.image().intact[&ONE], intact, "nothing was lost");
    broker
        .metadata
        .create_partitions(broker.metadata.image().topic("t").unwrap().id, 1, vec![vec![ONE]])
        .await
        .unwrap();
    // The leases of ended sessions are revoked.
    eventually("only the leases in use are left", async || {
        server.client().await.leases().await.unwrap().leases().len() <= 2
    })
    .await;
}

async fn ending_an_older_session_has_no_effect(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let observer = Broker::start(&server.endpoint(), 2).await;
    let now = entry(&broker);
    let earlier = ReplicaEntry { id: ONE, epoch: BrokerEpoch(now.epoch.get() - 1) };
    assert_eq!(observer.metadata.end_session_of(earlier).await, Ok(false));
    let unregistered = ReplicaEntry { id: BrokerId(9), epoch: BrokerEpoch(3) };
    assert_eq!(observer.metadata.end_session_of(unregistered).await, Ok(false));
    assert!(observer.metadata.image().is_registered(now), "the current registration is kept");
    assert!(!broker.metadata.is_fenced());
}

async fn session_is_ended_once_by_concurrent_observers(server: &mut Server) {
    let dead = Broker::start(&server.endpoint(), 1).await;
    let gone = entry(&dead);
    let mut observers = Vec::new();
    for id in 2..6 {
        observers.push(Broker::start(&server.endpoint(), id).await);
    }
    drop(dead);
    let results = observers.iter().map(|observer| observer.metadata.end_session_of(gone));
    let results: Vec<bool> =
        futures_util::future::join_all(results).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(results.iter().filter(|ended| **ended).count(), 1, "{results:?}");
    for observer in &observers {
        assert_eq!(live(&observer.metadata.image()), None);
    }
}

async fn broker_does_not_register_again_after_its_last_registration(server: &mut Server) {
    let broker = Broker::start(&server.endpoint(), 1).await;
    let observer = Broker::start(&server.endpoint(), 2).await;
    broker.metadata.end_with_registration();
    assert!(!broker.metadata.is_fenced(), "the session lasts until it is ended");
    let last = entry(&broker);
    assert_eq!(observer.metadata.end_session_of(last).await, Ok(true));
    broker.until("fencing", ketcd::metadata::Metadata::is_fenced).await;
    in_time(broker.metadata.close()).await;
    assert_eq!(live(&observer.metadata.image()), None);
    assert_eq!(broker.metadata.session().broker_epoch, last.epoch);
}

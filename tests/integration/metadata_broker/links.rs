//! The link to etcd is slow, or carries only a part of the traffic.

use std::time::Duration;

use futures_util::future::join_all;
use harness::store::Server;
use harness::{in_time, pause};
use ketcd::metadata::{Metadata, MetadataOptions, NewTopic, REQUEST_TIMEOUT};
use ketcd::types::BrokerId;

use crate::metadata_broker::proxy::{Fault, Proxy};
use crate::metadata_broker::server::{Broker, default_limits, new_topic};

crate::on_real_servers!(
    session_holds_and_changes_work_while_etcd_is_slow,
    broker_starts_and_registers_again_while_etcd_is_slow,
    silent_member_is_left_by_the_session_and_the_watch,
    lost_large_requests_are_an_outage,
    session_that_is_given_up_for_lost_large_requests_begins_again_when_they_work,
    lost_large_responses_are_an_outage,
    watch_that_stays_stuck_is_an_outage,
    broker_recovers_from_a_link_that_flaps,
);

/// The default limit for responses, and a lease that leaves room for a busy machine.
fn default_timeout(options: &mut MetadataOptions) {
    options.connection.request_timeout = REQUEST_TIMEOUT;
    options.session_ttl = Duration::from_secs(18);
}

fn large_topic() -> NewTopic {
    new_topic("large", 2_000)
}

async fn until_renewed(broker: &Broker) {
    let mut before = broker.metadata.session().remaining;
    harness::eventually("a renewal", async || {
        let remaining = broker.metadata.session().remaining;
        remaining > std::mem::replace(&mut before, remaining)
    })
    .await;
}

async fn until_reachable(broker: &Broker) {
    broker.until("a good session", |metadata| metadata.session().reachable && !metadata.is_fenced()).await;
}

/// Waits for an outage with this cause, and checks that renewals do not end it.
async fn check_lasting_outage(broker: &Broker, cause: &str) {
    broker.until(cause, |metadata| metadata.session().why.is_some_and(|why| why.contains(cause))).await;
    until_renewed(broker).await;

    let session = broker.metadata.session();
    assert!(!session.reachable && !session.fenced, "{session:?}");
}

async fn session_holds_and_changes_work_while_etcd_is_slow(server: &mut Server) {
    let port = server.port();
    let _owner_of_topics = Broker::start(&server.endpoint(), 1).await;

    let check = async |id: i32, delay_ms: u64, set: fn(&Proxy, Fault)| {
        let proxy = Proxy::to(port).await;
        let broker = Broker::start_with(&proxy.endpoint(), id, default_timeout).await;
        set(&proxy, Fault::Delay(Duration::from_millis(delay_ms)));

        let work = async {
            for _ in 0..3 {
                until_renewed(&broker).await;
            }
            broker.create_topic(&format!("t{id}")).await;
            until_reachable(&broker).await;
        };
        tokio::select! {
            () = work => {}
            () = broker.until("fencing", Metadata::is_fenced) => {
                panic!("fenced with a delay of {delay_ms} ms")
            }
        }
    };
    join_all([
        check(2, 1_700, Proxy::set_responses),
        check(3, 1_900, Proxy::set_requests),
        check(4, 2_500, Proxy::set_requests),
        check(5, 3_000, Proxy::set_responses),
    ])
    .await;
}

async fn broker_starts_and_registers_again_while_etcd_is_slow(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    proxy.set_responses(Fault::Delay(Duration::from_millis(2_500)));
    let broker = Broker::start_with(&proxy.endpoint(), 1, default_timeout).await;

    let old = broker.metadata.session();
    server.client().await.lease_revoke(old.lease).await.unwrap();
    in_time(broker.metadata.registrations().wait_for(|epoch| *epoch > old.broker_epoch)).await.unwrap();
    until_reachable(&broker).await;
}

async fn silent_member_is_left_by_the_session_and_the_watch(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, |options| {
        default_timeout(options);
        options.connection.endpoints.push(server.endpoint());
    })
    .await;
    let epoch = broker.metadata.session().broker_epoch;

    proxy.cut();
    let _other = Broker::start(&server.endpoint(), 2).await;
    broker.sees("the other broker", |image| image.brokers.contains_key(&BrokerId(2))).await;
    until_renewed(&broker).await;
    until_reachable(&broker).await;
    assert_eq!(broker.metadata.session().broker_epoch, epoch);
}

async fn lost_large_requests_are_an_outage(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, default_timeout).await;

    proxy.set_requests(Fault::LargeLost);
    broker.metadata.create_topic(large_topic()).await.unwrap_err();
    check_lasting_outage(&broker, "check the MTU").await;
    broker.create_topic("small").await;

    proxy.heal();
    until_reachable(&broker).await;
}

/// Rule L17.
async fn session_that_is_given_up_for_lost_large_requests_begins_again_when_they_work(server: &mut Server) {
    let other = Broker::start(&server.endpoint(), 1).await;
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 2, default_timeout).await;
    other.sees("the registration", |image| image.brokers.contains_key(&BrokerId(2))).await;

    proxy.set_requests(Fault::LargeLost);
    broker
        .until("the end of the session", |metadata| {
            metadata.resign_if_large_requests_fail();
            metadata.is_fenced() && metadata.session().why.is_some_and(|why| why.contains("check the MTU"))
        })
        .await;
    other.sees("the end of the registration", |image| !image.brokers.contains_key(&BrokerId(2))).await;

    proxy.heal();
    other.sees("the next registration", |image| image.brokers.contains_key(&BrokerId(2))).await;
}

async fn lost_large_responses_are_an_outage(server: &mut Server) {
    check_missed_event(server, Fault::LargeLost, "check the MTU").await;
}

async fn watch_that_stays_stuck_is_an_outage(server: &mut Server) {
    check_missed_event(server, Fault::StreamStopsAt("topics/name/large"), "the watch fails").await;
}

/// `fault` keeps the change of another broker from one that changes nothing itself.
async fn check_missed_event(server: &Server, fault: Fault, cause: &str) {
    let writer = Broker::start(&server.endpoint(), 1).await;
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 2, default_timeout).await;

    proxy.set_responses(fault);
    writer.metadata.create_topic(large_topic()).await.unwrap();
    check_lasting_outage(&broker, cause).await;

    proxy.heal();
    broker.sees("the topic", |image| image.topic("large").is_some()).await;
    until_reachable(&broker).await;
}

async fn broker_recovers_from_a_link_that_flaps(server: &mut Server) {
    let proxy = Proxy::to(server.port()).await;
    let broker = Broker::start_with(&proxy.endpoint(), 1, default_limits).await;

    for cut_s in [2, 4, 10, 1] {
        proxy.cut();
        pause(Duration::from_secs(cut_s)).await;
        proxy.heal();
        pause(Duration::from_millis(300)).await;
    }

    until_reachable(&broker).await;
    broker.until("the controller's role", |metadata| metadata.session().is_controller()).await;
    broker.create_topic("after").await;
}

//! Passing trouble of etcd: a learner among the endpoints, a full database.

use etcd_client::{AlarmAction, AlarmType};
use harness::store::Server;
use harness::{directory, eventually};
use ketcd::metadata::Metadata;

use crate::metadata_broker::server::{Broker, default_limits, options};

crate::on_real_servers!(learner_among_the_endpoints_is_skipped, start_waits_until_etcd_has_space,);

async fn learner_among_the_endpoints_is_skipped(server: &mut Server) {
    let learner = server.real().start_learner().await;
    let broker = Broker::start_with(&learner.endpoint(), 1, |options| {
        default_limits(options);
        options.connection.endpoints.push(server.endpoint());
    })
    .await;
    broker.create_topic("before").await;
    // All connections of the broker move on to the learner.
    server.kill().await;
    broker.until("the outage", |metadata| !metadata.session().reachable).await;
    server.restart().await;
    broker.until("the end of the outage", |metadata| metadata.session().reachable).await;
    broker.create_topic("after").await;
}

async fn start_waits_until_etcd_has_space(server: &mut Server) {
    let mut client = server.client().await.maintenance_client();
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await.unwrap();
    let state = directory();
    let options = options(&server.endpoint(), Some(1), state.path());
    let waits_for = options.start_waits_for.clone();
    let starting = tokio::spawn(Metadata::connect(options));
    eventually("the wait", async || waits_for.get().is_some_and(|why| why.contains("out of space"))).await;
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, None).await.unwrap();
    assert!(!starting.await.unwrap().unwrap().is_fenced());
}

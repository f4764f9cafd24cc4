//! A login is expensive for etcd, so a broker needs few of them.

use std::time::Duration;

use harness::etcd::{Options, Release};
use harness::store::Server;
use harness::{Etcd, block_on, directory, skip};
use ketcd::metadata::{Metadata, REQUEST_TIMEOUT};

use crate::metadata_broker::proxy::{Fault, PASSWORD, Proxy};
use crate::metadata_broker::server::{Broker, default_limits, new_topic};

crate::on_real_servers!(
    one_login_serves_all_connections_and_outlasts_a_stall,
    slow_login_outlives_the_call_that_began_it,
    refused_login_is_an_outage,
    token_from_a_longer_raft_log_is_replaced,
);

async fn enable_auth(server: &Server) {
    let mut client = server.client().await;
    client.user_add("root", PASSWORD, None).await.unwrap();
    client.role_add("root").await.ok();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
}

async fn start_with_login(proxy: &Proxy) -> Broker {
    Broker::start_with(&proxy.endpoint(), 1, |options| {
        default_limits(options);
        options.connection.user = Some("root".to_owned());
        options.connection.password = Some(PASSWORD.into());
    })
    .await
}

async fn one_login_serves_all_connections_and_outlasts_a_stall(server: &mut Server) {
    enable_auth(server).await;
    let proxy = Proxy::to(server.port()).await;
    let broker = start_with_login(&proxy).await;

    server.real().freeze();
    broker.until("fencing", |metadata| metadata.is_fenced()).await;
    server.real().thaw();

    broker.until("a good session", |metadata| metadata.session().reachable && !metadata.is_fenced()).await;
    assert_eq!(proxy.logins(), 1);
}

async fn slow_login_outlives_the_call_that_began_it(server: &mut Server) {
    enable_auth(server).await;
    let proxy = Proxy::to(server.port()).await;
    proxy.set_requests(Fault::LoginDelay(REQUEST_TIMEOUT * 3));

    start_with_login(&proxy).await.create_topic("t").await;
    assert_eq!(proxy.logins(), 1);
}

/// The open streams of the broker go on, and it makes no change that could fail.
async fn refused_login_is_an_outage(server: &mut Server) {
    enable_auth(server).await;
    let proxy = Proxy::to(server.port()).await;
    let broker = start_with_login(&proxy).await;

    change_password(server, PASSWORD, "other").await;
    let is_refusal = |why: String| why.contains("invalid user ID or password");
    broker.until("the outage", |metadata| metadata.session().why.is_some_and(is_refusal)).await;

    change_password(server, "other", PASSWORD).await;
    broker.until("the end of the outage", |metadata| metadata.session().reachable).await;
}

async fn change_password(server: &Server, old: &str, new: &str) {
    let login = etcd_client::ConnectOptions::new().with_user("root", old);
    let mut client = etcd_client::Client::connect([server.endpoint()], Some(login)).await.unwrap();
    client.user_change_password("root", new).await.unwrap();
}

/// etcd does not refuse such a token: it waits until its own log is as long.
async fn token_from_a_longer_raft_log_is_replaced(server: &mut Server) {
    let mut client = server.client().await;
    for _ in 0..200 {
        client.put("/elsewhere", "x", None).await.unwrap();
    }
    enable_auth(server).await;
    let proxy = Proxy::to(server.port()).await;
    let broker = start_with_login(&proxy).await;

    proxy.cut();
    let Server::Real(etcd) = server else { unreachable!() };
    etcd.restart_empty().await;
    enable_auth(server).await;
    proxy.heal();

    let has_read = |why: String| why.contains("etcd has no cluster of this name");
    broker.until("a response", |metadata| metadata.session().why.is_some_and(has_read)).await;
}

/// Each token expires between two renewals of the lease.
fn expiry_of_tokens_is_no_outage(argument: String) {
    block_on(async {
        let options = Options { release: Release::Current, arguments: vec![argument], ..Options::default() };
        let server = match Etcd::start_with(options).await {
            Ok(etcd) => Server::Real(etcd),
            Err(why) => return skip(&why),
        };
        enable_auth(&server).await;
        let proxy = Proxy::to(server.port()).await;
        let broker = Broker::start_with(&proxy.endpoint(), 1, |options| {
            options.session_ttl = Duration::from_secs(18);
            options.connection.user = Some("root".to_owned());
            options.connection.password = Some(PASSWORD.into());
        })
        .await;
        let epoch = broker.metadata.broker_epoch();

        let is_renewal_near = |metadata: &Metadata| metadata.session().remaining < Duration::from_secs(14);
        for topic in ["a", "b", "c"] {
            broker.until("the lease is older", is_renewal_near).await;
            broker.until("a renewal", |metadata| !is_renewal_near(metadata)).await;
            broker.metadata.create_topic(new_topic(topic, 1)).await.unwrap();
        }
        assert!(proxy.logins() > 1, "no token has expired");
        assert_eq!((broker.metadata.counters().outage_ms, broker.metadata.broker_epoch()), (0, epoch));
    });
}

mod long {
    use super::{directory, expiry_of_tokens_is_no_outage};

    #[test]
    fn expiry_of_jwt_tokens_is_no_outage() {
        let folder = directory();
        let key = folder.path().join("key");
        std::fs::write(&key, "the key of the tokens").unwrap();
        let settings = format!("priv-key={},sign-method=HS256,ttl=4s", key.display());
        expiry_of_tokens_is_no_outage(format!("--auth-token=jwt,{settings}"));
    }

    #[test]
    fn expiry_of_simple_tokens_is_no_outage() {
        expiry_of_tokens_is_no_outage("--auth-token-ttl=1".to_owned());
    }
}

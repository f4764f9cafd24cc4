//! The connections of brokers and commands outlive `connections.max.reauth.ms`.
//!
//! A stall of the machine can delay a request until its session has expired. The tests then begin again with
//! a new connection.

use std::time::{Duration, Instant};

use harness::{TIMEOUT, eventually, in_time, pause};
use ketcd::client::messages::MetadataRequest;
use ketcd::client::replica_fetch::ReplicaConnection;
use ketcd::client::{BrokerConn, ClientError};
use ketcd::protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ketcd::security::client::{ClientSecurity, ClientSettings};
use ketcd::security::sasl::scram::Hash;
use ketcd::security::sasl::{Credentials, Mechanism};

use crate::broker::fixture::{OwnBroker, topic};

const SESSION: Duration = Duration::from_millis(500);

/// A broker, the address of its listener with logins, and a user.
async fn start(data: &std::path::Path) -> (OwnBroker, String, ClientSecurity) {
    let keys = [
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
        "scram.initial.users=ann=pass",
        &format!("connections.max.reauth.ms={}", SESSION.as_millis()),
    ];
    let broker = OwnBroker::start(data, &keys).await;
    let address = broker.node().listeners()[1].address.to_string();
    let credentials = Credentials {
        mechanism: Mechanism::Scram(Hash::Sha256),
        user: "ann".to_owned(),
        password: "pass".into(),
    };
    (
        broker,
        address,
        ClientSecurity::load(ClientSettings { tls: None, credentials: Some(credentials) }).unwrap(),
    )
}

#[tokio::test]
async fn connection_that_was_idle_beyond_its_session_logs_in_before_the_next_request() {
    let data = harness::directory();
    let (broker, address, security) = start(data.path()).await;
    eventually("a connection serves in three sessions", async || {
        let mut peer = BrokerConn::connect_as(&security, &address, "tests", TIMEOUT).await?;
        for _ in 0..2 {
            pause(SESSION).await;
            peer.call(&MetadataRequest::default()).await?;
        }
        Ok::<_, ClientError>(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test]
async fn follower_logs_in_again_although_it_always_has_a_waiting_fetch_in_flight() {
    let data = harness::directory();
    let (broker, address, security) = start(data.path()).await;
    let empty = topic(&mut harness::client::connect(&broker.address).await, "empty").await;
    let partitions = [FetchPartition { max_bytes: 1000, ..FetchPartition::default() }].into();
    let topics = [FetchTopic { id: empty.id, partitions, ..FetchTopic::default() }].into();
    let request =
        FetchRequest { max_wait_ms: i32::MAX, min_bytes: 1, max_bytes: 1000, topics, ..Default::default() };
    eventually("a connection serves in three sessions", async || {
        let mut connection = ReplicaConnection::connect(&security, &address, "tests", TIMEOUT).await?;
        let begun = Instant::now();
        connection.send(&request).await?;
        while begun.elapsed() < SESSION * 3 {
            in_time(connection.send(&request)).await?;
            assert!(in_time(connection.receive()).await?.error.is_none());
            assert_eq!(connection.under_way(), 1);
        }
        Ok::<_, ClientError>(())
    })
    .await;
    broker.stop().await;
}

//! Configuration changes take effect on open logs.

use std::path::Path;

use harness::client::{
    batch, batch_at, connect, fetch, list_offset, now_ms, produce, produce_values, records_of,
};
use harness::eventually;
use ketcd::client::BrokerConn;
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::broker::configs::{BROKER, DELETE, TOPIC, alter};
use crate::broker::fixture::{OwnBroker, peer, topic};

const SET: i8 = 0;
const MESSAGE_TOO_LARGE: i16 = 10;

async fn set(peer: &mut BrokerConn, topic: &str, key: &str, value: &str) {
    assert_eq!(alter(peer, TOPIC, topic, key, SET, Some(value)).await, 0, "{key}={value}");
}

#[tokio::test]
async fn max_message_bytes_applies_to_the_next_produce() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "effect").await.name;
    let records = batch(&["x".repeat(5000).as_str()]);
    assert_eq!(produce(&mut peer, &topic, 0, records.clone()).await.error_code, 0);
    set(&mut peer, &topic, "max.message.bytes", "1000").await;
    assert_eq!(produce(&mut peer, &topic, 0, records.clone()).await.error_code, MESSAGE_TOO_LARGE);
    set(&mut peer, &topic, "max.message.bytes", "10000").await;
    assert_eq!(produce(&mut peer, &topic, 0, records).await.error_code, 0);
}

#[tokio::test]
async fn cluster_wide_limit_applies_to_topics_without_their_own() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["dev.ephemeral=true"]).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "effect").await.name;
    let records = batch(&["x".repeat(5000).as_str()]);
    assert_eq!(produce(&mut peer, &topic, 0, records.clone()).await.error_code, 0);
    assert_eq!(alter(&mut peer, BROKER, "", "message.max.bytes", SET, Some("1000")).await, 0);
    assert_eq!(produce(&mut peer, &topic, 0, records.clone()).await.error_code, MESSAGE_TOO_LARGE);
    set(&mut peer, &topic, "max.message.bytes", "10000").await;
    assert_eq!(produce(&mut peer, &topic, 0, records).await.error_code, 0);
    broker.stop().await;
}

#[tokio::test]
async fn timestamp_type_can_change_between_batches() {
    let mut peer = peer().await;
    let topic = topic(&mut peer, "effect").await.name;
    let old = now_ms() - 500_000;
    assert_eq!(produce(&mut peer, &topic, 0, batch_at(&[(old, "a")])).await.log_append_time_ms, -1);
    set(&mut peer, &topic, "message.timestamp.type", "LogAppendTime").await;
    let append_time = produce(&mut peer, &topic, 0, batch_at(&[(old, "b")])).await.log_append_time_ms;
    assert!(append_time > old);
    set(&mut peer, &topic, "message.timestamp.type", "CreateTime").await;
    assert_eq!(produce(&mut peer, &topic, 0, batch_at(&[(old, "c")])).await.log_append_time_ms, -1);
    let fetched = fetch(&mut peer, &topic, 0, 0).await;
    let times: Vec<_> = records_of(fetched.records.as_ref()).iter().map(|it| it.timestamp).collect();
    assert_eq!(times, [old, append_time, old]);
}

fn segments(data: &Path, topic: &str) -> usize {
    let directory = data.join(format!("{topic}-0"));
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter(|file| file.path().extension().is_some_and(|it| it == "log")).count()
}

#[tokio::test]
async fn segments_roll_and_are_deleted_after_change_of_size_and_retention() {
    let data = harness::directory();
    let keys = ["dev.ephemeral=true", "log.segment.delete.delay.ms=0"];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "effect").await.name;
    let long = "x".repeat(1000);
    for _ in 0..10 {
        produce_values(&mut peer, &topic, 0, &[&long]).await;
    }
    assert_eq!(segments(data.path(), &topic), 1);
    // Kafka's smallest segment is 1 MiB.
    set(&mut peer, &topic, "segment.bytes", "1048576").await;
    let large = "x".repeat(300_000);
    for _ in 0..12 {
        produce_values(&mut peer, &topic, 0, &[&large]).await;
    }
    let rolled = eventually("segments are rolled", async || {
        let count = segments(data.path(), &topic);
        (count >= 3).then_some(count)
    });
    rolled.await;
    set(&mut peer, &topic, "retention.bytes", "1000000").await;
    let start = eventually("retention by size moves the start", async || {
        let (_, _, start, _) = list_offset(&mut peer, &topic, 0, -2).await;
        (start > 0).then_some(start)
    });
    assert!(start.await < 22, "the newest segments stay");
    set(&mut peer, &topic, "retention.ms", "1").await;
    let emptied = eventually("retention by time empties the log", async || {
        let (_, _, start, _) = list_offset(&mut peer, &topic, 0, -2).await;
        start == 22
    });
    emptied.await;
    set(&mut peer, &topic, "retention.ms", "600000").await;
    assert_eq!(produce_values(&mut peer, &topic, 0, &["after"]).await, 22);
    broker.stop().await;
}

/// Whether a new connection gets an answer to ApiVersions.
async fn is_admitted(address: &str) -> bool {
    let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
    socket.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0]).await.is_ok()
        && socket.read_i32().await.is_ok()
}

#[tokio::test]
async fn limits_of_connections_apply_to_the_next_connection() {
    let data = harness::directory();
    let keys = [
        "dev.ephemeral=true",
        // A rate of 0 then allows one connection in ten minutes.
        "quota.window.num=600",
        "listeners=PLAINTEXT://127.0.0.1:0,BROKERS://127.0.0.1:0",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT",
        "inter.broker.listener.name=BROKERS",
    ];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let mut peer = connect(&broker.address).await;
    for (name, key, value) in [
        ("", "max.connections", "1"),
        ("0", "max.connections.per.ip", "1"),
        ("", "max.connections.per.ip.overrides", "127.0.0.1:1"),
    ] {
        assert_eq!(alter(&mut peer, BROKER, name, key, SET, Some(value)).await, 0, "{key}");
        assert!(!is_admitted(&broker.address).await, "{key}");
        assert_eq!(alter(&mut peer, BROKER, name, key, DELETE, None).await, 0, "{key}");
        assert!(is_admitted(&broker.address).await, "{key}");
    }
    let rate = "max.connection.creation.rate";
    assert_eq!(alter(&mut peer, BROKER, "", rate, SET, Some("0")).await, 0);
    assert!(is_admitted(&broker.address).await);
    let mut next = Box::pin(is_admitted(&broker.address));
    assert!(tokio::time::timeout(std::time::Duration::from_millis(200), &mut next).await.is_err());
    assert_eq!(alter(&mut peer, BROKER, "", rate, DELETE, None).await, 0);
    assert!(harness::in_time(next).await);
    broker.stop().await;
}

#[tokio::test]
async fn limits_of_connections_that_lock_out_all_clients_or_cannot_be_read_are_refused() {
    let data = harness::directory();
    let broker = OwnBroker::start(data.path(), &["dev.ephemeral=true"]).await;
    let mut peer = connect(&broker.address).await;
    for (key, value) in [
        ("max.connections", "0"),
        ("max.connection.creation.rate", "0"),
        ("max.connections.per.ip", "0"),
        ("max.connections.per.ip.overrides", "127.0.0.1"),
    ] {
        assert_ne!(alter(&mut peer, BROKER, "", key, SET, Some(value)).await, 0, "{key}");
    }
    assert!(is_admitted(&broker.address).await);
    broker.stop().await;
}

#[tokio::test]
async fn producers_expire_after_the_changed_time_at_the_configured_interval() {
    let data = harness::directory();
    let keys = ["dev.ephemeral=true", "producer.id.expiration.check.interval.ms=100"];
    let broker = OwnBroker::start(data.path(), &keys).await;
    let mut peer = connect(&broker.address).await;
    let topic = topic(&mut peer, "effect").await.name;
    let replica = broker.node().broker().cx.replica(&topic, 0).unwrap();
    assert_eq!(alter(&mut peer, BROKER, "", "producer.id.expiration.ms", SET, Some("1")).await, 0);
    // Two in turn: the first check after a start does not wait for the interval.
    for producer in [7, 8] {
        let mut builder = BatchBuilder::new().producer(producer, 0, 0);
        builder.push(NewRecord { timestamp: now_ms(), key: None, value: Some(b"x"), headers: &[] }).unwrap();
        assert_eq!(produce(&mut peer, &topic, 0, builder.build()).await.error_code, 0);
        eventually("the producer has expired", async || {
            let producers = replica.log().producers().await.unwrap();
            if producers.is_empty() { Ok(()) } else { Err(format!("{producers:?}")) }
        })
        .await;
    }
    broker.stop().await;
}

//! `ketcd txn` on a running broker.

use harness::client::{BROKER, alter_config, produce_request, text};
use harness::{Broker, block_on, eventually};
use ketcd::client::BrokerConn;
use ketcd::client::messages::{InitProducerIdRequest, TransactionalId};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use serde_json::json;

use crate::broker::fixture::LONG_MS;

const TRANSACTIONAL: i16 = 0x10;

/// Writes a record in a transaction and leaves it open. Before version 12, the request does not add the
/// partition to the transaction.
async fn write(peer: &mut BrokerConn, id: &str, topic: &str, version: i16) {
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(id))))
        .with_transaction_timeout_ms(LONG_MS);
    let producer = eventually("the coordinator serves", async || {
        let response = peer.call_at(&init, 4).await.unwrap();
        // The coordinator moves, loads or starts.
        assert!([0, 14, 15, 16].contains(&response.error_code), "{response:?}");
        (response.error_code == 0).then_some(response)
    })
    .await;
    let builder = BatchBuilder::new().producer(producer.producer_id.0, producer.producer_epoch, 0);
    let mut builder = builder.attributes(TRANSACTIONAL);
    let timestamp = 1_700_000_000_000;
    builder.push(NewRecord { timestamp, value: Some(b"open"), ..NewRecord::default() }).unwrap();
    let request = produce_request(topic, 0, -1, Some(builder.build()))
        .with_transactional_id(Some(TransactionalId(text(id))));
    let response = peer.call_at(&request, version).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Old clients may then write without a confirmation by the coordinator.
async fn disable_verification(broker: &str) {
    let key = "transaction.partition.verification.enable";
    assert_eq!(alter_config(broker, (BROKER, ""), key, Some("false")).await.unwrap().0, ErrorCode::None);
}

#[test]
fn isolation_level_of_a_client_file_hides_aborted_records() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    // The first request creates the topic of the coordinator.
    assert_eq!(broker.run(&["txn", "describe", "unknown"]).code, 1);
    block_on(async { write(&mut broker.peer().await, "aborted", "t", 12).await });
    broker.run(&["txn", "abort", "aborted", "--yes"]).ok();
    let folder = harness::directory();
    let file = folder.path().join("client.properties");
    let consume = |level: &str, more: &[&str]| {
        std::fs::write(&file, format!("isolation.level={level}\n")).unwrap();
        let words = ["topic", "consume", "t", "--from", "start", "-e", "--command-config"];
        broker.run(&[&words, &[file.to_str().unwrap()][..], more].concat())
    };

    assert_eq!(consume("read_committed", &[]).ok(), "");
    assert_eq!(consume("READ_COMMITTED", &[]).ok(), "");
    assert_eq!(consume("read_uncommitted", &[]).ok(), "open\n");
    assert_eq!(consume("read_uncommitted", &["--read-committed"]).ok(), "");
    assert_eq!(consume("read_committed", &["-X", "isolation.level=read_uncommitted"]).ok(), "open\n");
    assert!(consume("committed", &[]).stderr.contains("neither read_committed nor"));
}

#[test]
fn open_transactions_are_listed_described_and_aborted() {
    let broker = Broker::start_ephemeral(&[]);
    let ongoing = "cli-txn";
    let hanging = "cli-hangs";
    broker.run(&["topic", "create", ongoing]).ok();
    broker.run(&["topic", "create", hanging]).ok();
    // The first request creates the topic of the coordinator.
    assert_eq!(broker.run(&["txn", "describe", "unknown"]).code, 1);
    block_on(async {
        let mut peer = broker.peer().await;
        write(&mut peer, ongoing, ongoing, 12).await;
        disable_verification(&broker.bootstrap()).await;
        write(&mut peer, hanging, hanging, 11).await;
    });
    let state = |id: &str| {
        let listed = broker.run(&["txn", "list", "-o", "json"]).json();
        let row = listed.as_array().unwrap().iter().find(|row| row["transactional_id"] == id).cloned();
        row.map(|row| row["state"].as_str().unwrap().to_owned())
    };
    assert_eq!(state(ongoing).as_deref(), Some("Ongoing"));
    assert_eq!(state(hanging).as_deref(), Some("Empty"), "the coordinator does not know the record");
    let described = broker.run(&["txn", "describe", ongoing, "-o", "json"]).json();
    assert_eq!(described[0]["partitions"], json!([format!("{ongoing}-0")]));

    let found = broker.run(&["txn", "hanging", "--older-than", "0s", "-o", "json"]).json();
    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    assert_eq!((&found[0]["topic"], &found[0]["start_offset"]), (&json!(hanging), &json!(0)));
    broker.run(&["txn", "hanging", "--older-than", "0s", "--abort", "--yes"]).ok();
    let left = broker.run(&["txn", "hanging", "--older-than", "0s", "-o", "json"]).json();
    assert_eq!(left, json!([]));

    assert_eq!(broker.run(&["txn", "abort", ongoing]).code, 2, "it asks first");
    broker.run(&["txn", "abort", ongoing, "--yes"]).ok();
    assert_ne!(state(ongoing).as_deref(), Some("Ongoing"));
}

#[test]
fn copy_leaves_out_aborted_and_open_transactions_whose_age_is_a_metric() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    let run = |words: &str| broker.run(&words.split(' ').collect::<Vec<_>>());
    let oldest_open = || broker.metric("ketcd_transaction_oldest_open_seconds");
    // The first request creates the topic of the coordinator.
    assert_eq!(run("txn describe unknown").code, 1);
    block_on(async { write(&mut broker.peer().await, "aborted", "t", 12).await });
    run("txn abort aborted --yes").ok();
    harness::eventually_blocking("the abort is complete", || oldest_open() == 0.0);
    broker.run_with(&["topic", "produce", "t"], "committed\n").ok();
    block_on(async { write(&mut broker.peer().await, "open", "t", 12).await });

    run("topic create copy").ok();
    run("topic copy t copy --new-timestamps").ok();
    assert_eq!(run("topic consume copy --until end").ok(), "committed\n");
    assert!(oldest_open() > 0.0);
}

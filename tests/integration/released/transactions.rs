//! A committed, an aborted and an open transaction.
//!
//! No timeout of a transaction is longer than 25 days, so the open one cannot stay open. Its timeout is short
//! instead: on any day, the broker that opens the data directory must abort it.

use std::path::Path;

use harness::client::{
    begin_transaction, code, connect, fetch_partition, fetch_request, produce_values, text, values_of,
};
use harness::{Broker, eventually, program};
use ketcd::client::BrokerConn;
use ketcd::client::messages::fetch_response::PartitionData;
use ketcd::client::messages::{EndTxnRequest, InitProducerIdResponse, TransactionalId};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::batch;
use serde_json::json;

use super::release::{DATA, Feature, Release, run};

const TOPIC: &str = "payments";
/// Time for the released broker to stop while the transaction is open.
const OPEN_TIMEOUT_MS: i32 = 20_000;
const LONG_TIMEOUT_MS: i32 = 900_000;
/// The end of the partition in the archive: four records and two markers.
const STORED_END: i64 = 6;

async fn end(peer: &mut BrokerConn, id: &str, producer: &InitProducerIdResponse, commits: bool) {
    let request = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(text(id)))
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(commits);
    assert_eq!(code(peer.call_at(&request, 5).await.unwrap().error_code), ErrorCode::None);
}

/// Fetches with `read_committed` as soon as all transactions before `end` have their markers.
async fn fetch_until(peer: &mut BrokerConn, end: i64) -> PartitionData {
    let request = fetch_request(TOPIC, vec![fetch_partition(0, 0)]).with_isolation_level(1);
    eventually("the last stable offset", async || {
        let fetched = peer.call_at(&request, 12).await.unwrap().responses.remove(0).partitions.remove(0);
        if fetched.last_stable_offset == end { Ok(fetched) } else { Err(format!("{fetched:?}")) }
    })
    .await
}

/// The values that a consumer with `read_committed` gets, if each transaction has one batch.
fn committed_values(fetched: &PartitionData) -> Vec<String> {
    let aborted: Vec<_> =
        fetched.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset)).collect();
    let batches = batch::split(fetched.records.as_ref().unwrap()).map(Result::unwrap);
    let visible = batches.filter(|(header, _)| {
        !header.is_control() && !aborted.contains(&(header.producer_id, header.base_offset))
    });
    visible.flat_map(|(_, bytes)| values_of(Some(&bytes))).collect()
}

/// The broker must stop within the timeout of the open transaction.
pub async fn write(broker: &Broker) {
    run(broker, &format!("topic create {TOPIC} -p 1 -c retention.ms=-1")).ok();
    let mut peer = connect(&broker.bootstrap()).await;
    for (id, commits, end_offset) in [("committed", true, 2), ("aborted", false, 4)] {
        let producer = begin_transaction(&mut peer, TOPIC, id, LONG_TIMEOUT_MS).await;
        end(&mut peer, id, &producer, commits).await;
        fetch_until(&mut peer, end_offset).await;
    }
    begin_transaction(&mut peer, TOPIC, "open", OPEN_TIMEOUT_MS).await;
    produce_values(&mut peer, TOPIC, 0, &["behind"]).await;
}

/// Checks that the stopped broker has written no third marker.
pub fn assert_one_is_open(data: &Path) {
    let partition = data.join(format!("{TOPIC}-0"));
    let segments = program::run(&["log", "verify", partition.to_str().unwrap(), "-o", "json"]).json();
    assert_eq!(segments[0]["end_offset"], STORED_END, "{segments}");
}

/// Waits until the broker has aborted the open transaction, and returns the transactional ids with their
/// states.
pub async fn until_none_is_open(broker: &Broker) -> serde_json::Value {
    eventually("the open transaction is aborted", async || {
        let listed = run(broker, "txn describe committed aborted open -o json").json();
        if listed[2]["state"] == "CompleteAbort" { Ok(listed) } else { Err(listed) }
    })
    .await
}

#[tokio::test]
async fn only_committed_transactions_are_read_and_transactional_ids_continue() {
    for release in Release::all_with(Feature::Transactions) {
        let data = release.unpack(DATA);
        assert_one_is_open(data.path());
        let broker = release.broker(data).started();
        let ids = until_none_is_open(&broker).await;
        assert_eq!(json!([ids[0]["state"], ids[1]["state"]]), json!(["CompleteCommit", "CompleteAbort"]));
        let mut peer = connect(&broker.bootstrap()).await;
        let fetched = fetch_until(&mut peer, STORED_END + 1).await;
        assert_eq!(committed_values(&fetched), ["committed", "behind"]);

        let (first, _) = batch::split(fetched.records.as_ref().unwrap()).next().unwrap().unwrap();
        let producer = begin_transaction(&mut peer, TOPIC, "committed", LONG_TIMEOUT_MS).await;
        assert_eq!(producer.producer_id.0, first.producer_id);
        assert!(producer.producer_epoch > first.producer_epoch, "{producer:?}");
        end(&mut peer, "committed", &producer, true).await;
        let fetched = fetch_until(&mut peer, STORED_END + 3).await;
        assert_eq!(committed_values(&fetched), ["committed", "behind", "committed"]);
    }
}

//! Reads topics on both sides, as a consumer and batch by batch.

use std::collections::BTreeMap;

use bytes::Bytes;
use harness::{block_on, client, eventually};
use ketcd::protocol::records::batch::{self, BatchHeader};
use serde_json::{Value, json};

use crate::clients::family::Family::ConfluentKafka;
use crate::clients::fixture::Clients;
use crate::clients::transactions::Isolation;

/// The records of each partition, with their offsets, keys, values, headers and timestamps.
pub fn records(clients: &Clients, topic: &str, isolation: Isolation) -> Vec<Vec<Value>> {
    let committed = isolation == Isolation::Committed;
    let read = json!({"do": "consume_to_end", "topic": topic, "committed": committed});
    serde_json::from_value(clients.ask(ConfluentKafka, &read)["partitions"].take()).unwrap()
}

/// Asserts that consumers of both isolation levels read the same records on both sides.
pub fn assert_same_records(source: &Clients, target: &Clients, topic: &str) {
    for isolation in [Isolation::Committed, Isolation::Uncommitted] {
        let originals = records(source, topic, isolation);
        let copies = records(target, topic, isolation);
        assert!(originals.iter().any(|partition| !partition.is_empty()), "{topic} is empty");
        assert_eq!(copies.len(), originals.len(), "the partitions of {topic}");

        for (partition, (originals, copies)) in originals.iter().zip(&copies).enumerate() {
            let difference = originals.iter().zip(copies).find(|(original, copy)| original != copy);
            assert_eq!(difference, None, "{topic}-{partition}");
            assert_eq!(copies.len(), originals.len(), "the records of {topic}-{partition}");
        }
    }
}

/// The last record of each key of a compacted topic, unless that record is a tombstone.
pub fn table(clients: &Clients, topic: &str) -> BTreeMap<String, Value> {
    let all = records(clients, topic, Isolation::Committed).into_iter().flatten();
    let mut table = BTreeMap::new();
    for record in all {
        table.insert(record["key"].to_string(), record);
    }

    table.retain(|_, record| !record["value"].is_null());
    table
}

/// All batches of partition 0, with their headers.
pub fn batches(brokers: &[String], topic: &str) -> Vec<(BatchHeader, Bytes)> {
    let mut batches: Vec<(BatchHeader, Bytes)> = Vec::new();
    block_on(eventually("the partition is read to its end", async || {
        let end = |batches: &[(BatchHeader, Bytes)]| batches.last().map_or(0, |(it, _)| it.next_offset());
        let mut leader = client::connect(&client::elected(brokers, topic, 0).await).await;
        let fetched = client::fetch(&mut leader, topic, 0, end(&batches)).await;
        // The last batch of a response may be cut off.
        batches.extend(batch::split(&fetched.records.unwrap_or_default()).map_while(Result::ok));
        fetched.error_code == 0 && end(&batches) >= fetched.high_watermark
    }));
    batches
}

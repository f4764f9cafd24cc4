//! Sequential keys, which brokers use for automatic node IDs.

use std::collections::BTreeSet;

use etcd_client::{Client, Compare, CompareOp, GetOptions, SortOrder, SortTarget, Txn, TxnOp};
use tokio::task::JoinSet;

use crate::metadata::backend::Backend;

/// Creates the next key of the sequence and returns its number, and the number of conflicts.
async fn create(mut client: Client, creator: usize) -> (u64, usize) {
    for conflicts in 0.. {
        let options = GetOptions::new()
            .with_prefix()
            .with_sort(SortTarget::Key, SortOrder::Descend)
            .with_limit(1)
            .with_keys_only();
        let last = client.get("ids/", Some(options)).await.unwrap();
        let next = last.kvs().first().map_or(0, |kv| kv.key_str().unwrap()[4..].parse::<u64>().unwrap() + 1);
        let key = format!("ids/{next:010}");
        let txn = Txn::new()
            .when([Compare::create_revision(key.clone(), CompareOp::Equal, 0)])
            .and_then([TxnOp::put(key, creator.to_string(), None)]);
        if client.txn(txn).await.unwrap().succeeded() {
            return (next, conflicts);
        }
    }
    unreachable!()
}

pub async fn fifty_concurrent_creators_get_distinct_sequential_keys(backend: &mut Backend) {
    creators_get_distinct_sequential_keys(backend, 50, 50).await;
}

/// All but one of the creators that run `at_once` get a conflict, so the number of requests is about `count`
/// times `at_once`.
pub async fn creators_get_distinct_sequential_keys(backend: &mut Backend, count: usize, at_once: usize) {
    let mut creators = JoinSet::new();
    let mut created = Vec::new();
    for creator in 0..count {
        if creators.len() >= at_once {
            created.push(creators.join_next().await.unwrap().unwrap());
        }
        creators.spawn(create(backend.client.clone(), creator));
    }
    created.extend(creators.join_all().await);
    assert!(created.iter().any(|(_, conflicts)| *conflicts > 0), "the creators met each other");
    let numbers: BTreeSet<u64> = created.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (0..count as u64).collect(), "each number once, none left out");
    assert_eq!(backend.keys("ids/").await.len(), count);
}

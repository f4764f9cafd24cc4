//! The open transactions at which consumers with `read_committed` stop.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::Clock;

use crate::client::offsets::{ByPartition, END, Isolation};
use crate::prelude::*;
use crate::txn::open::{describe_producers, open_in};

/// The oldest open transaction of a partition, as `-o json` prints it. What the user may not describe is left
/// out.
#[derive(Debug, Clone, Default, Serialize)]
pub struct OldestTransaction {
    pub last_stable_offset: i64,
    pub producer_id: Option<i64>,
    /// `None` also if no coordinator knows the transaction: see `ketcd txn hanging`.
    pub transactional_id: Option<String>,
    pub age_ms: Option<i64>,
}

impl OldestTransaction {
    pub fn text(&self) -> String {
        let name = match (&self.transactional_id, self.producer_id) {
            (Some(id), _) => format!("transaction {id:?}"),
            (None, Some(producer)) => format!("a transaction of producer {producer}"),
            (None, None) => "a transaction".to_owned(),
        };
        let age = self.age_ms.map(|ms| format!(" for {}", words::seconds(ms.unsigned_abs() / 1_000)));
        let offset = self.last_stable_offset;
        format!(
            "{name} is open{}: read_committed stops at the last stable offset, {offset}",
            age.unwrap_or_default()
        )
    }
}

/// Finds them for the partitions with these high watermarks. They only explain a lag, so an error leaves out
/// a part and fails nothing.
pub async fn oldest_transactions(
    cluster: &mut Cluster,
    ends: &ByPartition<i64>,
) -> ByPartition<OldestTransaction> {
    let names: BTreeSet<&String> = ends.keys().map(|(topic, _)| topic).collect();
    let topics: Vec<_> = names.into_iter().filter_map(|name| cluster.known_topic(name).ok()).collect();
    let stable = cluster.offsets_of(&topics, END, Isolation::ReadCommitted).await;
    let mut oldest = ByPartition::new();
    for (partition, offset) in stable {
        if let Some(last_stable_offset) = offset.ok().filter(|offset| ends.get(&partition) > Some(offset)) {
            oldest
                .insert(partition, OldestTransaction { last_stable_offset, ..OldestTransaction::default() });
        }
    }
    let mut open = Vec::new();
    for mut topic in topics {
        let name = name_of(&topic);
        topic.partitions.retain(|one| oldest.contains_key(&(name.clone(), one.partition_index)));
        open.extend(open_in(cluster, &topic).await.unwrap_or_default());
    }
    if open.is_empty() {
        return oldest;
    }
    let described = describe_producers(cluster, &open).await.unwrap_or_default();
    let described: BTreeMap<_, _> = described.into_iter().flatten().map(|it| (it.producer_id, it)).collect();
    for one in open {
        let found = oldest.get_mut(&(one.topic, one.partition));
        let Some(found) = found.filter(|found| found.last_stable_offset == one.start_offset) else {
            continue;
        };
        let described = described.get(&one.producer_id);
        found.producer_id = Some(one.producer_id);
        found.transactional_id = described.map(|it| it.transactional_id.clone());
        found.age_ms = described.and_then(|it| Some((Clock::system().now_ms() - it.started_ms?).max(0)));
    }
    oldest
}

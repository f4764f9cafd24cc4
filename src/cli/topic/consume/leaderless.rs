//! Partitions that had no leader when reading began. The others are read meanwhile, as the Java client does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ketcd_base::types::{Clock, Moment};
use ketcd_operations::client::start::{Position, Start};

use crate::prelude::*;

/// How often their leaders are looked up.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Leaderless {
    from: Start,
    partitions: BTreeSet<i32>,
    next_lookup: Moment,
}

impl Leaderless {
    /// Tracks the `wanted` partitions that have no entry in `positions`.
    pub fn new(from: Start, wanted: &[i32], positions: &BTreeMap<i32, Position>) -> Self {
        let partitions = wanted.iter().copied().filter(|partition| !positions.contains_key(partition));
        Self { from, partitions: partitions.collect(), next_lookup: Moment::BOOT }
    }

    pub fn first(&self) -> Option<i32> {
        self.partitions.first().copied()
    }

    /// The positions in those that have got a leader, which then leave this list.
    pub async fn take_available(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
    ) -> Outcome<BTreeMap<i32, Position>> {
        let now = Clock::system().moment();
        if self.partitions.is_empty() || now < self.next_lookup {
            return Ok(BTreeMap::new());
        }
        self.next_lookup = now + INTERVAL;

        let positions = retry_with_failover(cluster.timeout, async || {
            let mut topic = cluster.topic(topic).await?;
            topic.partitions.retain(|partition| self.partitions.contains(&partition.partition_index));
            self.from.resolve_available(cluster, &topic, &[]).await
        })
        .await?;
        self.partitions.retain(|partition| !positions.contains_key(partition));
        Ok(positions)
    }
}

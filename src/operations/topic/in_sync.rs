//! Finds the partitions that refuse writes with `acks=all`, because fewer replicas are in sync than
//! `min.insync.replicas` asks for.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_client::messages::metadata_response::MetadataResponsePartition;
use ketcd_client::requests::configs::{self, Resource};
use ketcd_client::requests::replicas::MIN_IN_SYNC;

use super::reassignments::running;
use crate::prelude::*;

/// What the topics with a replica that is not in sync need.
#[derive(Debug, Clone, Default)]
pub struct InSyncNeeds {
    /// By topic, as far as the user may read it.
    pub min_isr: BTreeMap<String, usize>,
    /// Replicas that partitions are getting: they need not be in sync yet.
    pub adding: BTreeMap<(String, i32), Vec<i32>>,
}

impl InSyncNeeds {
    /// Sends no request if all replicas are in sync.
    pub async fn of(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Outcome<Self> {
        let min_isr = min_isr(cluster, topics).await?;
        if min_isr.is_empty() {
            return Ok(Self::default());
        }

        // Without permission to list reassignments, new replicas count like others.
        let running = running(cluster, None).await.unwrap_or_default();
        let adding = running.into_iter().map(|one| ((one.topic, one.partition), one.adding)).collect();
        Ok(Self { min_isr, adding })
    }

    pub fn is_under_min_isr(&self, topic: &str, partition: &MetadataResponsePartition) -> bool {
        let asked = self.min_isr.get(topic);
        asked.is_some_and(|asked| {
            partition.isr_nodes.len() < self.old_replicas(topic, partition).len().min(*asked)
        })
    }

    /// The replicas of a partition without those that a reassignment adds.
    pub fn old_replicas(&self, topic: &str, partition: &MetadataResponsePartition) -> Vec<BrokerId> {
        let adding = self.adding.get(&(topic.to_owned(), partition.partition_index));
        let is_new = |id: &BrokerId| adding.is_some_and(|adding| adding.contains(&id.0));
        partition.replica_nodes.iter().filter(|id| !is_new(id)).copied().collect()
    }
}

/// Whether at least one replica is not in sync.
pub fn is_under_replicated<T: Ord>(replicas: &[T], isr: &[T]) -> bool {
    let isr: BTreeSet<_> = isr.iter().collect();
    replicas.iter().any(|replica| !isr.contains(replica))
}

async fn min_isr(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> Outcome<BTreeMap<String, usize>> {
    let behind = topics.iter().filter(|topic| {
        topic.partitions.iter().any(|one| is_under_replicated(&one.replica_nodes, &one.isr_nodes))
    });
    let resources: Vec<_> = behind.map(name_of).map(Resource::Topic).collect();

    let described = configs::describe_each(&mut cluster.first, &resources, Some(&[MIN_IN_SYNC])).await?;
    let readable = described
        .into_iter()
        .filter_map(|(name, values)| Some((name, configs::number(&values.ok()?, MIN_IN_SYNC)?)));
    Ok(readable.collect())
}

//! The reassignments in progress, with the bytes that the new replicas have copied.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_client::requests::topics;

use crate::client::broker_ids;
use crate::prelude::*;

/// A partition whose replicas move, as `-o json` prints it.
#[derive(Debug, Clone, Serialize, PartialEq, Eq)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// Bytes that the added replicas have; `None` if a broker does not report them.
    pub copied_bytes: Option<u64>,
    /// Bytes that they will have.
    pub total_bytes: Option<u64>,
}

impl Reassignment {
    /// The replicas that the partition will have when the move has ended.
    pub fn goal(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }
}

/// The reassignments in progress: of one topic, or of all.
pub async fn running(cluster: &mut Cluster, topic: Option<&str>) -> Outcome<Vec<Reassignment>> {
    let mut of = None;
    if let Some(name) = topic {
        let partitions = cluster.topic(name).await?.partitions;
        of = Some((name, partitions.iter().map(|one| one.partition_index).collect()));
    }
    let mut all = Vec::new();
    for topic in topics::reassignments(&mut cluster.first, of).await? {
        all.extend(topic.partitions.iter().map(|one| Reassignment {
            topic: topic.name.to_string(),
            partition: one.partition_index,
            replicas: broker_ids(&one.replicas),
            adding: broker_ids(&one.adding_replicas),
            removing: broker_ids(&one.removing_replicas),
            copied_bytes: None,
            total_bytes: None,
        }));
    }
    all.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(all)
}

/// Asks the leaders and the new replicas how many bytes they have.
pub async fn add_sizes(cluster: &mut Cluster, all: &mut [Reassignment]) -> Outcome {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for one in &*all {
        topics.entry(&one.topic).or_default().push(one.partition);
    }
    if topics.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = topics.keys().copied().collect();
    cluster.refresh(Some(&names), false).await?;
    let mut leaders = BTreeMap::new();
    for name in names {
        let partitions = cluster.known_topic(name).map(|topic| topic.partitions).unwrap_or_default();
        let led = partitions.iter().map(|it| ((name.to_owned(), it.partition_index), it.leader_id.0));
        leaders.extend(led);
    }
    let leader_of = |one: &Reassignment| leaders.get(&(one.topic.clone(), one.partition)).copied();
    let topics = topics.into_iter().map(|(name, partitions)| {
        describe_log_dirs_request::DescribableLogDirTopic::default()
            .with_topic(topic_name(name))
            .with_partitions(partitions)
    });
    let request = DescribeLogDirsRequest::default().with_topics(Some(topics.collect()));
    let brokers: BTreeSet<i32> =
        all.iter().flat_map(|one| one.adding.iter().copied().chain(leader_of(one))).collect();
    let requests = brokers.into_iter().map(|broker| (broker, request.clone())).collect();
    let mut sizes = BTreeMap::new();
    for (broker, response) in cluster.call_brokers(requests, i16::MAX).await {
        // Without this broker's sizes, only the progress of its partitions is unknown.
        for topic in
            response.iter().flat_map(|response| &response.results).flat_map(|directory| &directory.topics)
        {
            sizes.extend(topic.partitions.iter().map(|one| {
                let size = u64::try_from(one.partition_size).unwrap_or_default();
                ((broker, topic.name.to_string(), one.partition_index), size)
            }));
        }
    }
    for one in all {
        let size = |broker: i32| sizes.get(&(broker, one.topic.clone(), one.partition)).copied();
        one.copied_bytes = one.adding.iter().map(|id| size(*id)).sum();
        let replicas = u64::try_from(one.adding.len()).unwrap_or_default();
        one.total_bytes = leader_of(one).and_then(size).map(|size| size.saturating_mul(replicas));
    }
    Ok(())
}

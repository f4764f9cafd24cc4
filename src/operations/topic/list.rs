//! All topics, each with a summary of its partitions.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use ketcd_base::types::ids::encode_uuid;
use ketcd_client::requests::configs::{self, ConfigValue, Resource};

use super::in_sync::{InSyncNeeds, is_under_replicated};
use super::mirror::DescribedMirror;
use super::usage::{Usage, UsageQuery, Usages};
use crate::client::no_leader;
use crate::client::offsets::{END, START};
use crate::prelude::*;

/// What the list includes.
#[derive(Debug, Clone, Copy)]
pub struct ListQuery {
    /// Internal topics too.
    pub internal: bool,
    pub usage: UsageQuery,
    /// How long records are kept.
    pub retention: bool,
    /// The number of records.
    pub records: bool,
    /// The timestamp of the newest record.
    pub last_written: bool,
}

/// The number of offsets between the starts and the ends of a topic's partitions. A topic has fewer records
/// than that if it is compacted or has transactions.
#[derive(Debug, Default, Serialize)]
pub struct RecordCount {
    pub records: i64,
    /// A partition has no leader, or its leader has not told its offsets.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub records_are_incomplete: bool,
}

impl RecordCount {
    /// Counts the records of each topic, with two requests to each broker.
    async fn of_each(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Vec<Self> {
        // ORDER: both offsets only rise, so a start that is read first is not beyond the end.
        let starts = cluster.known_offsets(topics, START).await;
        let ends = cluster.known_offsets(topics, END).await;

        let of_topic = |topic: &MetadataResponseTopic| {
            let mut count = Self::default();
            for partition in &topic.partitions {
                let key = (name_of(topic), partition.partition_index);
                match (starts.get(&key), ends.get(&key)) {
                    (Some(Ok(start)), Some(Ok(end))) => count.records += (end - start).max(0),
                    _ => count.records_are_incomplete = true,
                }
            }
            count
        };
        topics.iter().map(of_topic).collect()
    }
}

/// The settings that decide how long records are kept. -1: no limit.
#[derive(Debug, Serialize)]
pub struct Retention {
    pub cleanup_policy: String,
    pub retention_ms: i64,
    pub retention_bytes: i64,
}

impl Retention {
    const KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

    fn of(values: &[ConfigValue]) -> Option<Self> {
        let [policy, ms, bytes] =
            Self::KEYS.map(|key| values.iter().find(|value| value.key == key)?.value.as_deref());
        Some(Self {
            cleanup_policy: policy?.to_owned(),
            retention_ms: ms?.parse().ok()?,
            retention_bytes: bytes?.parse().ok()?,
        })
    }

    /// Such as `7days`, `compact,1h,1.0 GiB` or `forever`.
    pub fn text(&self) -> String {
        let deletes = self.cleanup_policy.contains("delete");
        let limit = |limit: i64| if deletes { u64::try_from(limit).ok() } else { None };
        let parts = [
            self.cleanup_policy.contains("compact").then(|| "compact".to_owned()),
            limit(self.retention_ms)
                .map(|ms| humantime::format_duration(Duration::from_millis(ms)).to_string()),
            limit(self.retention_bytes).map(words::bytes),
        ];
        parts.into_iter().flatten().reduce(|a, b| format!("{a},{b}")).unwrap_or_else(|| "forever".to_owned())
    }
}

/// One topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct ListedTopic {
    pub name: String,
    pub id: Option<String>,
    pub internal: bool,
    pub partitions: usize,
    pub replication_factor: usize,
    pub leaderless_partitions: usize,
    pub under_replicated_partitions: usize,
    /// The partitions that refuse writes with `acks=all`, if some are known to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub under_min_isr_partitions: Option<NonZeroUsize>,
    #[serde(flatten)]
    pub usage: Usage,
    #[serde(flatten)]
    pub retention: Option<Retention>,
    #[serde(flatten)]
    pub count: Option<RecordCount>,
    /// The largest timestamp of its records, in UTC. It is `None` for an empty topic, or if it was not asked
    /// for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_written: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<DescribedMirror>,
}

impl ListedTopic {
    fn of(
        topic: &MetadataResponseTopic,
        usages: &Usages,
        retention: Option<Retention>,
        needs: &InSyncNeeds,
    ) -> Self {
        let partitions = &topic.partitions;
        let name = name_of(topic);
        let refusing = partitions.iter().filter(|partition| needs.is_under_min_isr(&name, partition)).count();
        Self {
            usage: usages.of(&name, None),
            retention,
            count: None,
            last_written: None,
            mirror: None,
            name,
            under_min_isr_partitions: NonZeroUsize::new(refusing),
            id: (!topic.topic_id.is_nil()).then(|| encode_uuid(topic.topic_id)),
            internal: topic.is_internal,
            partitions: partitions.len(),
            replication_factor: partitions.iter().map(|p| p.replica_nodes.len()).max().unwrap_or_default(),
            leaderless_partitions: partitions.iter().filter(|p| p.leader_id.0 < 0).count(),
            under_replicated_partitions: partitions
                .iter()
                .filter(|p| is_under_replicated(&p.replica_nodes, &p.isr_nodes))
                .count(),
        }
    }
}

/// Returns the largest timestamp of each topic that has records. A partition without a leader is a gap,
/// because it may have a larger one.
async fn last_written(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> BTreeMap<String, i64> {
    for topic in topics {
        if let Some(partition) = topic.partitions.iter().find(|partition| partition.leader_id.0 < 0) {
            let _ = cluster.gaps.note::<()>(Err(no_leader(&name_of(topic), partition.partition_index)));
        }
    }

    let mut newest = BTreeMap::new();
    for ((topic, _), timestamp) in cluster.newest_timestamps(topics).await {
        if let Ok(timestamp @ 0..) = timestamp {
            newest.entry(topic).and_modify(|it: &mut i64| *it = timestamp.max(*it)).or_insert(timestamp);
        }
    }
    newest
}

/// The topics, sorted by name.
pub async fn list(cluster: &mut Cluster, wanted: ListQuery) -> Outcome<Vec<ListedTopic>> {
    cluster.all_topics().await?;
    let mut topics = std::mem::take(&mut cluster.metadata.topics);
    topics.retain(|topic| wanted.internal || !topic.is_internal);
    let mut settings = BTreeMap::new();
    if wanted.retention {
        let resources: Vec<_> = topics.iter().map(|topic| Resource::Topic(name_of(topic))).collect();
        settings = configs::describe_each(&mut cluster.first, &resources, Some(&Retention::KEYS)).await?;
    }
    let usages = wanted.usage.measure(cluster, &topics).await?;
    let needs = InSyncNeeds::of(cluster, &topics).await;
    let needs = cluster.gaps.note(needs).unwrap_or_default();
    let mirrors = DescribedMirror::among(cluster, topics.iter().map(name_of).collect()).await;
    let mut mirrors = cluster.gaps.note(mirrors).unwrap_or_default();
    let counts = if wanted.records { RecordCount::of_each(cluster, &topics).await } else { Vec::new() };
    let mut written =
        if wanted.last_written { last_written(cluster, &topics).await } else { BTreeMap::new() };

    let mut counts = counts.into_iter();
    let listed = topics.iter().map(|topic| {
        let values = settings.remove(&name_of(topic)).map(|values| values.map_err(Error::from));
        let retention = values.and_then(|values| Retention::of(&cluster.gaps.note(values).ok()?));
        let mirror = mirrors.remove(&name_of(topic));
        let last_written = written.remove(&name_of(topic)).map(super::deleted::time);
        ListedTopic {
            count: counts.next(),
            last_written,
            mirror,
            ..ListedTopic::of(topic, &usages, retention, &needs)
        }
    });
    let mut listed: Vec<_> = listed.collect();
    listed.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(listed)
}

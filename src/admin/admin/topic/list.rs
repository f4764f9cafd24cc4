//! All topics, each with a summary of its partitions.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use super::in_sync::{InSyncNeeds, is_under_replicated};
use super::usage::{Usage, UsageQuery, Usages};
use crate::admin::prelude::*;
use crate::client::admin::configs::{self, ConfigValue, Resource};
use crate::types::ids::encode_uuid;

/// What the list includes.
#[derive(Debug, Clone, Copy)]
pub struct ListQuery {
    /// Internal topics too.
    pub internal: bool,
    pub usage: UsageQuery,
    /// How long records are kept.
    pub retention: bool,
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
    let listed = topics.iter().map(|topic| {
        let values = settings.remove(&name_of(topic)).map(|values| values.map_err(Error::from));
        let retention = values.and_then(|values| Retention::of(&cluster.gaps.note(values).ok()?));
        ListedTopic::of(topic, &usages, retention, &needs)
    });
    let mut listed: Vec<_> = listed.collect();
    listed.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(listed)
}

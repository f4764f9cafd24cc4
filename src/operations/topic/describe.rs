//! A topic in detail: combines Metadata, ListOffsets and DescribeConfigs.

use std::collections::BTreeMap;

use ketcd_base::types::ids::encode_uuid;
use ketcd_client::reports::TierReport;
use ketcd_client::requests::configs::Resource;
use ketcd_config::ConfigSource;
use ketcd_config::value::is_true;
use ketcd_metadata::tiers::ENABLE;

use super::in_sync::InSyncNeeds;
use super::mirror::DescribedMirror;
use super::tiers;
use super::usage::{Usage, UsageQuery, Usages};
use crate::client::broker_ids;
use crate::client::offsets::{ByPartition, END, START};
use crate::prelude::*;

/// One topic, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Topic {
    pub name: String,
    pub id: Option<String>,
    pub internal: bool,
    pub replication_factor: usize,
    pub partitions: Vec<Partition>,
    pub configs: BTreeMap<String, Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<DescribedMirror>,
}

#[derive(Debug, Serialize)]
pub struct Partition {
    pub partition: i32,
    pub leader: Option<i32>,
    pub leader_epoch: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// It refuses writes with `acks=all`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub under_min_isr: bool,
    pub offline_replicas: Vec<i32>,
    pub start_offset: Option<i64>,
    pub end_offset: Option<i64>,
    #[serde(flatten)]
    pub usage: Usage,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiers: Option<TierReport>,
    /// Why its leader has not told the offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The topics with these names, which must exist.
pub async fn describe(
    cluster: &mut Cluster,
    names: &[String],
    all_configs: bool,
    usage: UsageQuery,
) -> Outcome<Vec<Topic>> {
    let mut named = Vec::new();
    let mut topics = Vec::new();
    for name in names {
        named.push(cluster.topic(name).await?);
    }
    let usages = usage.measure(cluster, &named).await?;
    let needs = InSyncNeeds::of(cluster, &named).await;
    let needs = cluster.gaps.note(needs).unwrap_or_default();
    for topic in &named {
        topics.push(describe_topic(cluster, topic, all_configs, &usages, &needs).await?);
    }
    Ok(topics)
}

async fn describe_topic(
    cluster: &mut Cluster,
    topic: &MetadataResponseTopic,
    all_configs: bool,
    usages: &Usages,
    needs: &InSyncNeeds,
) -> Outcome<Topic> {
    let name = &name_of(topic);
    let starts = cluster.known_offsets(std::slice::from_ref(topic), START).await;
    let ends = cluster.known_offsets(std::slice::from_ref(topic), END).await;
    let configs = cluster.describe_configs(&Resource::Topic(name.to_owned())).await;
    let configs = cluster.gaps.note(configs).unwrap_or_default();
    let mirrors = DescribedMirror::among(cluster, vec![name.clone()]).await;
    let mirror = cluster.gaps.note(mirrors).unwrap_or_default().remove(name);
    let is_tiered =
        configs.iter().any(|entry| entry.key == ENABLE && entry.value.as_deref().is_some_and(is_true));
    let mut reports = BTreeMap::new();
    if is_tiered {
        reports = tiers::reports(cluster, std::slice::from_ref(topic)).await.remove(name).unwrap_or_default();
    }

    let of = |offsets: &ByPartition<Result<i64, String>>, index| offsets.get(&(name.clone(), index)).cloned();
    let mut partitions: Vec<Partition> = topic
        .partitions
        .iter()
        .map(|partition| Partition {
            partition: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            leader_epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
            replicas: broker_ids(&partition.replica_nodes),
            isr: broker_ids(&partition.isr_nodes),
            under_min_isr: needs.is_under_min_isr(name, partition),
            offline_replicas: broker_ids(&partition.offline_replicas),
            start_offset: of(&starts, partition.partition_index).and_then(Result::ok),
            end_offset: of(&ends, partition.partition_index).and_then(Result::ok),
            error: [&ends, &starts].iter().find_map(|all| of(all, partition.partition_index)?.err()),
            tiers: reports.remove(&partition.partition_index),
            usage: usages.of(name, Some(partition.partition_index)),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    Ok(Topic {
        name: name.to_owned(),
        id: (!topic.topic_id.is_nil()).then(|| encode_uuid(topic.topic_id)),
        internal: topic.is_internal,
        replication_factor: partitions.iter().map(|p| p.replicas.len()).max().unwrap_or_default(),
        partitions,
        configs: configs
            .into_iter()
            .filter(|entry| all_configs || entry.source == ConfigSource::Topic)
            .map(|entry| (entry.key, entry.value))
            .collect(),
        mirror,
    })
}

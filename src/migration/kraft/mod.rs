//! The metadata of an Apache Kafka cluster (KRaft), as its log `__cluster_metadata` contains it.
//!
//! Read first: [`KafkaMetadata`], then [`import`] and [`export`].

pub mod export;
pub mod import;
pub mod log;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;
use ketcd_metadata::image::ConfigEntity;
use uuid::Uuid;

use crate::kraft_records::{
    AccessControlEntry, ClientQuota, Config, MetadataRecord, Partition, PartitionChange, RegisterBroker,
    UserScramCredential,
};

/// `ConfigResource.Type` of a topic.
pub const TOPIC: i8 = 2;
/// `ConfigResource.Type` of a broker.
pub const BROKER: i8 = 4;
/// `ConfigResource.Type` of a client-metrics subscription.
pub const CLIENT_METRICS: i8 = 16;
/// `ConfigResource.Type` of a group.
pub const GROUP: i8 = 32;

/// [`PartitionChange::leader`]: the leader stays.
const SAME_LEADER: i32 = -2;
/// `ZkMigrationState.POST_MIGRATION`
const POST_MIGRATION: i8 = 3;

/// Type and name of each part of a quota's entity. No name: the default.
pub type QuotaParts = Vec<(String, Option<String>)>;

/// The state of a Kafka cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KafkaMetadata {
    /// Finalized feature levels.
    pub features: BTreeMap<String, i16>,
    /// The last registration of each broker.
    pub brokers: BTreeMap<i32, RegisterBroker>,
    pub topics: BTreeMap<TopicId, KafkaTopic>,
    /// Dynamic configurations by resource type and name.
    pub configs: BTreeMap<(i8, String), BTreeMap<String, String>>,
    /// Client quotas.
    pub quotas: BTreeMap<QuotaParts, BTreeMap<String, f64>>,
    /// ACLs by their ids.
    pub acls: BTreeMap<Uuid, AccessControlEntry>,
    /// SCRAM credentials by user and mechanism.
    pub users: BTreeMap<(String, i8), UserScramCredential>,
    /// Ids of delegation tokens.
    pub tokens: BTreeSet<String>,
    /// The first producer id that is not in any block.
    pub producer_ids_next: i64,
    pub migration: Migration,
}

/// How far Kafka's own migration from ZooKeeper to KRaft has come (KIP-866).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Migration {
    /// The cluster began with KRaft, or Kafka 4 has dropped the record of its migration.
    #[default]
    None,
    /// The cluster can still go back to ZooKeeper. If it has done so, its metadata log keeps this state.
    Unfinished,
    Finished,
}

/// A topic of a Kafka cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KafkaTopic {
    pub name: String,
    pub partitions: BTreeMap<i32, Partition>,
}

impl KafkaMetadata {
    /// Applies a record. Records of a transaction must be applied when it has ended.
    pub fn apply(&mut self, record: MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker(broker) => drop(self.brokers.insert(broker.broker_id, broker)),
            MetadataRecord::UnregisterBroker(broker) => drop(self.brokers.remove(&broker.broker_id)),
            MetadataRecord::FenceBroker(broker) => self.set_fenced(broker.broker_id, true),
            MetadataRecord::UnfenceBroker(broker) => self.set_fenced(broker.broker_id, false),
            MetadataRecord::BrokerRegistrationChange(change) => {
                if change.fenced != 0 {
                    self.set_fenced(change.broker_id, change.fenced > 0);
                }
            }
            MetadataRecord::ZkMigrationState(record) => {
                self.migration = match record.state {
                    0 => Migration::None,
                    POST_MIGRATION => Migration::Finished,
                    _ => Migration::Unfinished,
                };
            }
            MetadataRecord::Topic(topic) => {
                let new = KafkaTopic { name: topic.name, partitions: BTreeMap::new() };
                self.topics.insert(topic.topic_id, new);
            }
            MetadataRecord::Partition(partition) => {
                if let Some(topic) = self.topics.get_mut(&partition.topic_id) {
                    topic.partitions.insert(partition.partition_id, partition);
                }
            }
            MetadataRecord::PartitionChange(change) => {
                let topic = self.topics.get_mut(&change.topic_id);
                if let Some(partition) = topic.and_then(|it| it.partitions.get_mut(&change.partition_id)) {
                    change_partition(partition, change);
                }
            }
            MetadataRecord::RemoveTopic(removed) => {
                if let Some(topic) = self.topics.remove(&removed.topic_id) {
                    self.configs.remove(&(TOPIC, topic.name));
                }
            }
            MetadataRecord::ClearElr(clear) => {
                let is_meant =
                    |topic: &&mut KafkaTopic| clear.topic_name.is_empty() || topic.name == clear.topic_name;
                for topic in self.topics.values_mut().filter(is_meant) {
                    for partition in topic.partitions.values_mut() {
                        partition.eligible_leader_replicas = None;
                    }
                }
            }
            MetadataRecord::Config(config) => self.configure(config),
            MetadataRecord::FeatureLevel(feature) => {
                if feature.feature_level == 0 {
                    self.features.remove(&feature.name);
                } else {
                    self.features.insert(feature.name, feature.feature_level);
                }
            }
            MetadataRecord::ClientQuota(quota) => self.change_quota(quota),
            MetadataRecord::ProducerIds(ids) => self.producer_ids_next = ids.next_producer_id,
            MetadataRecord::AccessControlEntry(entry) => drop(self.acls.insert(entry.id, entry)),
            MetadataRecord::RemoveAccessControlEntry(entry) => drop(self.acls.remove(&entry.id)),
            MetadataRecord::UserScramCredential(credential) => {
                self.users.insert((credential.name.clone(), credential.mechanism), credential);
            }
            MetadataRecord::RemoveUserScramCredential(credential) => {
                self.users.remove(&(credential.name, credential.mechanism));
            }
            MetadataRecord::DelegationToken(token) => drop(self.tokens.insert(token.token_id)),
            MetadataRecord::RemoveDelegationToken(token) => drop(self.tokens.remove(&token.token_id)),
            MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction
            | MetadataRecord::AbortTransaction(_)
            | MetadataRecord::Other => {}
        }
    }

    /// The brokers that were serving clients at the end of the metadata log.
    pub fn unfenced_brokers(&self) -> impl Iterator<Item = i32> {
        self.brokers.values().filter(|broker| !broker.fenced).map(|broker| broker.broker_id)
    }

    fn set_fenced(&mut self, broker_id: i32, is_fenced: bool) {
        if let Some(broker) = self.brokers.get_mut(&broker_id) {
            broker.fenced = is_fenced;
        }
    }

    fn configure(&mut self, config: Config) {
        let entity = (config.resource_type, config.resource_name);
        let entries = self.configs.entry(entity.clone()).or_default();
        match config.value {
            Some(value) => drop(entries.insert(config.name, value)),
            None => drop(entries.remove(&config.name)),
        }
        if entries.is_empty() {
            self.configs.remove(&entity);
        }
    }

    fn change_quota(&mut self, quota: ClientQuota) {
        let mut entity: QuotaParts =
            quota.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect();
        entity.sort();
        let quotas = self.quotas.entry(entity.clone()).or_default();
        if quota.remove {
            quotas.remove(&quota.key);
        } else {
            quotas.insert(quota.key, f64::from_bits(quota.value_bits.cast_unsigned()));
        }
        if quotas.is_empty() {
            self.quotas.remove(&entity);
        }
    }
}

/// `PartitionRegistration.merge`
fn change_partition(partition: &mut Partition, change: PartitionChange) {
    fn set<T>(field: &mut T, change: Option<T>) {
        if let Some(value) = change {
            *field = value;
        }
    }
    set(&mut partition.isr, change.isr);
    set(&mut partition.replicas, change.replicas);
    set(&mut partition.removing_replicas, change.removing_replicas);
    set(&mut partition.adding_replicas, change.adding_replicas);
    set(&mut partition.directories, change.directories);
    if change.eligible_leader_replicas.is_some() {
        partition.eligible_leader_replicas = change.eligible_leader_replicas;
    }
    if change.leader != SAME_LEADER {
        partition.leader = change.leader;
        partition.leader_epoch += 1;
    }
    if change.leader_recovery_state >= 0 {
        partition.leader_recovery_state = change.leader_recovery_state;
    }
    partition.partition_epoch += 1;
}

/// The topic with the state of share groups. ketcd compacts it; Apache Kafka deletes its start, and would
/// lose records by compaction.
const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// A configuration for the other system, which keeps [`SHARE_STATE_TOPIC`] with the cleanup policy `policy`.
fn with_share_state_policy(
    entity: &ConfigEntity,
    mut entries: BTreeMap<String, String>,
    policy: &str,
) -> BTreeMap<String, String> {
    if matches!(entity, ConfigEntity::Topic(name) if name.as_str() == SHARE_STATE_TOPIC) {
        entries.insert("cleanup.policy".to_owned(), policy.to_owned());
        entries.insert("retention.ms".to_owned(), "-1".to_owned());
    }
    entries
}

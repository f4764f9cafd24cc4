//! Converts the metadata of a Kafka cluster into ketcd's keys. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::quota::{Quota, QuotaEntity, QuotaName};
use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicId, TopicName};
use ketcd_config::{KEEP_ALL_RECORDS, KEEP_ALL_RECORDS_BY_DEFAULT};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::{ConfigEntity, PartitionImage, ReplicaEntry};
use ketcd_metadata::keys::{
    AclsValue, ClusterValue, ConfigValue, Key, ProducerIdsValue, TopicNameValue, TopicValue,
};
use ketcd_metadata::{features, tiers};
use ketcd_security::authorizer::{
    AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::{Hash, Verifier};

use super::{BROKER, CLIENT_METRICS, GROUP, KafkaMetadata, KafkaTopic, QuotaParts, TOPIC};
use crate::kraft_records::{AccessControlEntry, Partition, UserScramCredential};
use crate::replicas::Difference;

/// Checks a dynamic configuration; the error says why ketcd refuses it.
pub type CheckConfig<'a> = dyn Fn(&ConfigEntity, &str, &str) -> Result<(), String> + 'a;

struct Import<'a> {
    backup: Backup,
    differences: Vec<Difference>,
    check: &'a CheckConfig<'a>,
}

/// The metadata of the cluster as ketcd's keys, and what is not migrated.
pub fn import(
    metadata: &KafkaMetadata,
    cluster_id: &str,
    now: Millis,
    check: &CheckConfig<'_>,
) -> (Backup, Vec<Difference>) {
    let mut cluster = ClusterValue::new(cluster_id.to_owned(), now);
    cluster.finalize(features::FEATURES.iter().filter_map(|feature| {
        // A feature that is not finalized has level 0. ketcd's own features are not Kafka's.
        let level = metadata.features.get(feature.name).copied().unwrap_or_default();
        let is_kafkas = feature.name != features::KETCD_VERSION && feature.name != "group.version";
        is_kafkas
            .then(|| (feature.name.to_owned(), level.clamp(feature.supported.min, feature.supported.max)))
    }));
    let mut import = Import { backup: Backup::new(cluster, 1, now), differences: Vec::new(), check };
    for (id, topic) in &metadata.topics {
        import.topic(*id, topic, metadata);
    }
    for ((kind, name), entries) in &metadata.configs {
        import.config(*kind, name, entries);
    }
    for (parts, quotas) in &metadata.quotas {
        import.quota(parts, quotas);
    }
    import.acls(metadata.acls.values());
    import.users(metadata.users.values());
    if !metadata.tokens.is_empty() {
        import.leave_out(format!("{} delegation tokens", metadata.tokens.len()), "clients must get new ones");
    }
    if metadata.producer_ids_next > 0 {
        import
            .backup
            .put(&Key::ProducerIds, ProducerIdsValue { next: metadata.producer_ids_next, base: None });
    }
    (import.backup, import.differences)
}

impl Import<'_> {
    fn leave_out(&mut self, what: String, why: &str) {
        self.differences.push(Difference { what, why: format!("left out: {why}") });
    }

    fn topic(&mut self, id: TopicId, topic: &KafkaTopic, metadata: &KafkaMetadata) {
        let what = format!("topic {}", topic.name);
        let Ok(name) = TopicName::new(&topic.name) else {
            return self.leave_out(what, "the name is not valid");
        };
        let config = metadata.configs.get(&(TOPIC, topic.name.clone()));
        if config.is_some_and(tiers::is_enabled) {
            return self.leave_out(
                what,
                "its older records are in remote storage, in a format that ketcd does not read",
            );
        }
        if !topic.partitions.keys().copied().eq(0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))
        {
            return self.leave_out(what, "the metadata lacks one of its partitions");
        }
        let replicas = |partition: &Partition| partition.replicas.iter().copied().map(BrokerId).collect();
        let value = TopicValue {
            name: name.clone(),
            created_ms: self.backup.taken_ms,
            assignment: topic.partitions.values().map(replicas).collect(),
            epochs: [].into(),
            leader_epoch: LeaderEpoch(0),
            deleting: false,
            remaining: Vec::new(),
            undo: None,
            mirror: None,
            was_mirror: false,
            promotion: None,
        };
        self.backup.put(&Key::TopicById(id), value);
        self.backup.put(&Key::TopicByName(name), TopicNameValue { id });
        for (index, partition) in &topic.partitions {
            self.backup.put(&Key::Partition(id, *index), partition_image(partition));
        }
    }

    fn config(&mut self, kind: i8, name: &str, entries: &BTreeMap<String, String>) {
        let entity = match kind {
            TOPIC => TopicName::new(name).ok().map(ConfigEntity::Topic),
            BROKER if name.is_empty() => Some(ConfigEntity::ClusterDefault),
            BROKER => name.parse().ok().map(|id| ConfigEntity::Broker(BrokerId(id))),
            CLIENT_METRICS => Some(ConfigEntity::ClientMetrics(name.to_owned())),
            GROUP => Some(ConfigEntity::Group(name.to_owned())),
            _ => None,
        };
        let unknown = || format!("resource {name} of type {kind}");
        let described = entity.as_ref().map_or_else(unknown, ToString::to_string);
        let mut accepted = BTreeMap::new();
        for (key, value) in entries {
            let checked = entity
                .as_ref()
                .map_or(Err("unknown type".to_owned()), |entity| (self.check)(entity, key, value));
            match checked {
                Ok(()) => drop(accepted.insert(key.clone(), value.clone())),
                // Without the value: it may be a secret.
                Err(why) => self.leave_out(format!("configuration {key} of {described}"), &why),
            }
        }
        // The default in the place of a refused retention could delete records.
        let keep_all = if kind == TOPIC { KEEP_ALL_RECORDS } else { KEEP_ALL_RECORDS_BY_DEFAULT };
        if keep_all.iter().any(|(key, _)| entries.contains_key(*key) && !accepted.contains_key(*key)) {
            accepted.extend(keep_all.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let why = "keeps all records until you set its retention and cleanup policy again".to_owned();
            self.differences.push(Difference { what: described, why });
        }
        if let Some(entity) = entity
            && !accepted.is_empty()
        {
            let entries = super::with_share_state_policy(&entity, accepted, "compact");
            self.backup.put(&Key::Config(entity), ConfigValue { entries });
        }
    }

    fn quota(&mut self, parts: &QuotaParts, quotas: &BTreeMap<String, f64>) {
        let mut entity = QuotaEntity::default();
        for (kind, name) in parts {
            let name = name.clone().map_or(QuotaName::Default, QuotaName::Is);
            match kind.as_str() {
                "user" => entity.user = Some(name),
                "client-id" => entity.client_id = Some(name),
                "ip" => entity.ip = Some(name),
                other => return self.leave_out(format!("quota of a {other}"), "unknown type"),
            }
        }
        let known = quotas.iter().filter(|(key, _)| Quota::named(key).is_some());
        let entries: BTreeMap<String, String> =
            known.map(|(key, value)| (key.clone(), value.to_string())).collect();
        self.backup.put(&Key::Config(ConfigEntity::Quota(entity)), ConfigValue { entries });
    }

    fn acls<'a>(&mut self, rules: impl Iterator<Item = &'a AccessControlEntry>) {
        let mut acls: BTreeMap<ResourcePattern, BTreeSet<AclEntry>> = BTreeMap::new();
        for rule in rules {
            match acl(rule) {
                Some((resource, entry)) => drop(acls.entry(resource).or_default().insert(entry)),
                None => self.leave_out(
                    format!("ACL of {} for {}", rule.principal, rule.resource_name),
                    "unknown type",
                ),
            }
        }
        for (resource, entries) in acls {
            self.backup.put(&Key::Acls(resource), AclsValue { entries });
        }
    }

    fn users<'a>(&mut self, credentials: impl Iterator<Item = &'a UserScramCredential>) {
        let mut users: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
        for one in credentials {
            let Some(hash) = Hash::from_code(one.mechanism) else {
                self.leave_out(
                    format!("password of user {}", one.name),
                    &format!("unknown mechanism {}", one.mechanism),
                );
                continue;
            };
            let iterations = one.iterations.unsigned_abs();
            let verifier = Verifier::of_keys(&one.salt, &one.stored_key, &one.server_key, iterations);
            let credentials = users.entry(&one.name).or_default();
            credentials.insert(Mechanism::Scram(hash).name().to_owned(), verifier.to_text());
        }
        for (user, entries) in users {
            self.backup.put(&Key::Config(ConfigEntity::User(user.to_owned())), ConfigValue { entries });
        }
    }
}

fn partition_image(partition: &Partition) -> PartitionImage {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let entry = |id: i32| ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(1) };
    let elr = partition.eligible_leader_replicas.as_deref().unwrap_or_default();
    PartitionImage {
        replicas: ids(&partition.replicas),
        leader: (partition.leader >= 0).then(|| entry(partition.leader)),
        leader_epoch: LeaderEpoch(partition.leader_epoch),
        isr: partition.isr.iter().copied().map(entry).collect(),
        elr: elr.iter().copied().map(entry).collect(),
        adding: ids(&partition.adding_replicas),
        removing: ids(&partition.removing_replicas),
        recovering: partition.leader_recovery_state != 0,
        ..PartitionImage::default()
    }
}

fn acl(rule: &AccessControlEntry) -> Option<(ResourcePattern, AclEntry)> {
    let resource = ResourcePattern {
        kind: ResourceType::from_code(rule.resource_type)?,
        pattern: PatternType::from_code(rule.pattern_type)?,
        name: rule.resource_name.clone(),
    };
    let entry = AclEntry {
        principal: rule.principal.clone(),
        host: rule.host.clone(),
        operation: Operation::from_code(rule.operation)?,
        permission: Permission::from_code(rule.permission_type)?,
    };
    Some((resource, entry))
}

//! Converts ketcd's metadata into a snapshot of Kafka's metadata log, so that Apache Kafka can serve the logs
//! of a ketcd cluster. This module does no I/O.

use std::collections::BTreeMap;
use std::str::FromStr;

use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_base::types::{BrokerId, Millis, TopicId};
use ketcd_config::OffsetReset;
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::{ClusterImage, ConfigEntity, ReplicaEntry};
use ketcd_protocol::records::{BatchBuilder, NewRecord};
use ketcd_security::sasl::Mechanism;
use ketcd_security::sasl::scram::{Hash, Verifier};
use uuid::Uuid;

use super::{BROKER, GROUP, TOPIC};
use crate::kraft_records::{
    AccessControlEntry, ClientQuota, Config, FeatureLevel, MetadataRecord, Partition, ProducerIds,
    QuotaEntityPart, Topic, UserScramCredential,
};
use crate::replicas::Difference;

/// The leader epoch of the snapshot.
const EPOCH: i32 = 1;
/// Maximum number of records in a batch of the snapshot.
const BATCH_RECORDS: usize = 1_000;
/// Attributes of a control batch.
const CONTROL: i16 = 0x20;
/// `ControlRecordType.SNAPSHOT_HEADER` and its value: version, time of the last record, no tagged fields.
const HEADER: (&[u8], &[u8]) = (&[0, 0, 0, 3], &[0; 11]);
/// `ControlRecordType.SNAPSHOT_FOOTER` and its value: version, no tagged fields.
const FOOTER: (&[u8], &[u8]) = (&[0, 0, 0, 4], &[0; 3]);
/// `DirectoryId.MIGRATING`: the broker reports in which of its directories a log is.
const UNKNOWN_DIRECTORY: Uuid = Uuid::from_u128(2);

/// The oldest version of Apache Kafka that must be able to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// 3.7, 3.8 and 3.9.
    V3_7,
    /// 4.0 and later.
    V4_0,
}

impl FromStr for Release {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split('.').next() {
            Some("4") => Ok(Self::V4_0),
            Some("3") if ["3.7", "3.8", "3.9"].iter().any(|known| text.starts_with(known)) => Ok(Self::V3_7),
            _ => Err("only Kafka 3.7 and later are supported".to_owned()),
        }
    }
}

/// A snapshot of Kafka's metadata log.
pub struct KafkaSnapshot {
    /// Its file name: the offset after its last record, and its epoch.
    pub name: String,
    /// The contents.
    pub bytes: Vec<u8>,
    /// What differs in the new cluster.
    pub differences: Vec<Difference>,
}

/// The log directory that has the log of a partition, by broker.
pub type Directories = BTreeMap<(TopicId, i32, BrokerId), Uuid>;

/// The metadata of a cluster as Kafka's snapshot. Equal backups give equal snapshots.
pub fn export(backup: &Backup, directories: &Directories, release: Release) -> KafkaSnapshot {
    let image = backup.image();
    let mut differences = Vec::new();
    let mut records = features(&image, release);
    topics(&image, directories, &mut records);
    for (entity, entries) in &image.configs {
        let entries = super::with_share_state_policy(entity, BTreeMap::clone(entries), "delete");
        configuration(entity, &entries, &mut records, &mut differences);
    }
    if image.topic(super::SHARE_STATE_TOPIC).is_some() {
        let why = "off until `kafka-features upgrade --release-version 4.2`: earlier releases would not \
            start with them";
        differences.push(Difference { what: "share groups".to_owned(), why: why.to_owned() });
    }
    if image.check_streams_groups().is_ok() {
        let why = "off until `kafka-features upgrade --release-version 4.2`; if you have used them, run \
            Kafka 4.2.1 or later: earlier releases can fail to load __consumer_offsets with their records";
        differences.push(Difference { what: "streams groups".to_owned(), why: why.to_owned() });
    }
    let mut ids = 1_u128..;
    for (resource, entries) in image.acls.iter() {
        records.extend(entries.iter().zip(&mut ids).map(|(entry, id)| {
            MetadataRecord::AccessControlEntry(AccessControlEntry {
                id: Uuid::from_u128(id),
                resource_type: resource.kind.code(),
                resource_name: resource.name.clone(),
                pattern_type: resource.pattern.code(),
                principal: entry.principal.clone(),
                host: entry.host.clone(),
                operation: entry.operation.code(),
                permission_type: entry.permission.code(),
            })
        }));
    }
    if image.producer_ids_next > 0 {
        let next_producer_id = image.producer_ids_next;
        records.push(MetadataRecord::ProducerIds(ProducerIds { next_producer_id, ..ProducerIds::default() }));
    }
    let (offset, bytes) = snapshot(&records, backup.taken_ms);
    KafkaSnapshot { name: format!("{offset:020}-{EPOCH:010}.checkpoint"), bytes, differences }
}

/// Whether a file of the metadata log's directory is a snapshot of [`export`], or an incomplete one. Kafka
/// adds other files when it starts.
pub fn is_exported(name: &str) -> bool {
    name.strip_suffix(".tmp").unwrap_or(name).ends_with(&format!("-{EPOCH:010}.checkpoint"))
}

/// The finalized levels that the release supports. `metadata.version` comes first: it says how to read the
/// rest.
fn features(image: &ClusterImage, release: Release) -> Vec<MetadataRecord> {
    let transactions = image.features.get("transaction.version").copied().unwrap_or_default();
    let levels = match release {
        Release::V3_7 => vec![("metadata.version", 19)],
        Release::V4_0 => {
            vec![("metadata.version", 25), ("group.version", 1), ("transaction.version", transactions)]
        }
    };
    let record = |(name, feature_level): (&str, i16)| {
        MetadataRecord::FeatureLevel(FeatureLevel { name: name.to_owned(), feature_level })
    };
    levels.into_iter().filter(|(_, level)| *level > 0).map(record).collect()
}

fn topics(image: &ClusterImage, directories: &Directories, records: &mut Vec<MetadataRecord>) {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.get()).collect();
    for topic in image.topics.values().filter(|topic| !topic.deleting) {
        records.push(MetadataRecord::Topic(Topic { name: topic.name.to_string(), topic_id: topic.id }));
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let directory = |broker: &BrokerId| {
                directories.get(&(topic.id, index, *broker)).copied().unwrap_or(UNKNOWN_DIRECTORY)
            };
            let in_sync = |entries: &[ReplicaEntry]| entries.iter().map(|entry| entry.id.get()).collect();
            records.push(MetadataRecord::Partition(Partition {
                partition_id: index,
                topic_id: topic.id,
                replicas: ids(&partition.replicas),
                isr: in_sync(&partition.isr),
                removing_replicas: ids(&partition.removing),
                // Kafka would never complete a reassignment that both adds and removes a replica.
                adding_replicas: partition.arriving().map(|id| id.get()).collect(),
                // The controller elects one when the brokers have registered.
                leader: -1,
                leader_recovery_state: i8::from(partition.recovering),
                leader_epoch: partition.leader_epoch.get(),
                partition_epoch: 0,
                directories: partition.replicas.iter().map(directory).collect(),
                eligible_leader_replicas: None,
            }));
        }
    }
}

fn configuration(
    entity: &ConfigEntity,
    entries: &BTreeMap<String, String>,
    records: &mut Vec<MetadataRecord>,
    differences: &mut Vec<Difference>,
) {
    let mut leave_out = |what: String, why: &str| differences.push(Difference { what, why: why.to_owned() });
    let (resource_type, resource_name) = match entity {
        ConfigEntity::Topic(name) => (TOPIC, name.to_string()),
        ConfigEntity::Broker(id) => (BROKER, id.to_string()),
        ConfigEntity::ClusterDefault => (BROKER, String::new()),
        ConfigEntity::Group(name) => (GROUP, name.clone()),
        ConfigEntity::ClientMetrics(name) => (super::CLIENT_METRICS, name.clone()),
        ConfigEntity::User(name) => {
            let credentials =
                entries.iter().filter_map(|(mechanism, text)| credential(name, mechanism, text));
            return records.extend(credentials.map(MetadataRecord::UserScramCredential));
        }
        ConfigEntity::Applied(_) => {
            // Each object of an apply has such an entity, and one line is enough for all.
            let what = "what ketcd apply remembers";
            if differences.iter().all(|difference| difference.what != what) {
                let why = "left out: only ketcd apply --prune needs it".to_owned();
                differences.push(Difference { what: what.to_owned(), why });
            }
            return;
        }
        ConfigEntity::Tier(_) | ConfigEntity::RemoteStore | ConfigEntity::RestoredOffsets(_) => return,
        ConfigEntity::Limit(_) => {
            return leave_out(format!("the {entity}"), "left out: Apache Kafka has no limits");
        }
        ConfigEntity::Token(_) => {
            return leave_out("a delegation token".to_owned(), "left out: clients must get a new one");
        }
        ConfigEntity::Quota(entity) => {
            return records.extend(entries.iter().filter_map(|(key, value)| quota(entity, key, value)));
        }
    };
    for (name, value) in entries {
        if name.starts_with("ketcd.") {
            leave_out(
                format!("configuration {name} of {resource_name}"),
                "left out: Apache Kafka does not have it",
            );
            continue;
        }
        records.push(MetadataRecord::Config(Config {
            resource_type,
            resource_name: resource_name.clone(),
            name: name.clone(),
            value: Some(value_for_kafka(name, value)),
        }));
    }
}

fn value_for_kafka(key: &str, value: &str) -> String {
    let rewritten =
        if key == "share.auto.offset.reset" { OffsetReset::duration_for_kafka(value) } else { None };
    rewritten.unwrap_or_else(|| value.to_owned())
}

fn credential(user: &str, mechanism: &str, text: &str) -> Option<UserScramCredential> {
    let hash = Hash::ALL.into_iter().find(|hash| Mechanism::Scram(*hash).name() == mechanism)?;
    let verifier = Verifier::parse(text)?;
    let [salt, stored_key, server_key] = verifier.keys().map(|key| key.to_vec().into());
    let iterations = i32::try_from(verifier.iterations).ok()?;
    let name = user.to_owned();
    let mechanism = hash.code();
    Some(UserScramCredential { name, mechanism, salt, stored_key, server_key, iterations })
}

fn quota(entity: &QuotaEntity, key: &str, value: &str) -> Option<MetadataRecord> {
    let parts = [("user", &entity.user), ("client-id", &entity.client_id), ("ip", &entity.ip)];
    let part = |(kind, name): (&str, &Option<QuotaName>)| {
        let entity_name = match name.as_ref()? {
            QuotaName::Default => None,
            QuotaName::Is(name) => Some(name.clone()),
        };
        Some(QuotaEntityPart { entity_type: kind.to_owned(), entity_name })
    };
    Some(MetadataRecord::ClientQuota(ClientQuota {
        entity: parts.into_iter().filter_map(part).collect(),
        key: key.to_owned(),
        value_bits: value.parse::<f64>().ok()?.to_bits().cast_signed(),
        remove: false,
    }))
}

/// The batches of a snapshot (KIP-630), and the offset after the last record.
fn snapshot(records: &[MetadataRecord], now: Millis) -> (i64, Vec<u8>) {
    let mut bytes = Vec::new();
    let mut offset = 0;
    let mut add = |attributes: i16, records: &[(Option<&[u8]>, &[u8])]| {
        let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(EPOCH).attributes(attributes);
        for (key, value) in records {
            let record = NewRecord { timestamp: now, key: *key, value: Some(value), headers: &[] };
            batch.push(record).expect("a batch has room for 1 GiB");
            offset += 1;
        }
        bytes.extend_from_slice(&batch.build());
    };
    add(CONTROL, &[(Some(HEADER.0), HEADER.1)]);
    for records in records.chunks(BATCH_RECORDS) {
        let values: Vec<_> = records.iter().map(MetadataRecord::encode).collect();
        add(0, &values.iter().map(|value| (None, value.as_ref())).collect::<Vec<_>>());
    }
    add(CONTROL, &[(Some(FOOTER.0), FOOTER.1)]);
    (offset, bytes)
}

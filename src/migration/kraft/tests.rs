//! Metadata that goes to Kafka's format and back.

use std::collections::BTreeMap;

use ketcd_base::types::quota::{QuotaEntity, QuotaName};
use ketcd_base::types::{BrokerId, LeaderEpoch, TopicId, TopicName};
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::{AclsValue, ClusterValue, ConfigValue, Key, TopicNameValue, TopicValue};
use ketcd_security::authorizer::{
    AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};
use ketcd_security::sasl::scram::{Hash, Verifier};
use uuid::Uuid;

use super::export::{Directories, Release, export, is_exported};
use super::import::import;
use super::{KafkaMetadata, KafkaTopic, TOPIC, log};
use crate::kraft_records::{Config, MetadataRecord, Partition, PartitionChange, RemoveTopic, Topic};

fn entries(pairs: &[(&str, &str)]) -> ConfigValue {
    ConfigValue {
        entries: pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
    }
}

fn cluster() -> Backup {
    let mut backup = Backup::new(ClusterValue::new("cluster".to_owned(), 1), 9, 1);
    let id = TopicId::new(Uuid::from_u128(1)).unwrap();
    let name = TopicName::new("orders").unwrap();
    let topic = TopicValue {
        name: name.clone(),
        created_ms: 1,
        assignment: vec![vec![BrokerId(1), BrokerId(2)], vec![BrokerId(2)]],
        epochs: [].into(),
        leader_epoch: LeaderEpoch(4),
        deleting: false,
        remaining: Vec::new(),
        undo: None,
        mirror: None,
        was_mirror: false,
        promotion: None,
    };
    backup.put(&Key::TopicById(id), topic);
    backup.put(&Key::TopicByName(name.clone()), TopicNameValue { id });
    backup.put(
        &Key::Config(ConfigEntity::Topic(name)),
        entries(&[("retention.ms", "5"), ("ketcd.flush", "ack")]),
    );
    let verifier = Verifier::of_password(Hash::Sha512, "secret", b"salt", 4096).to_text();
    backup
        .put(&Key::Config(ConfigEntity::User("alice".to_owned())), entries(&[("SCRAM-SHA-512", &verifier)]));
    let every_user = QuotaEntity { user: Some(QuotaName::Default), ..QuotaEntity::default() };
    backup.put(&Key::Config(ConfigEntity::Quota(every_user)), entries(&[("producer_byte_rate", "1000")]));
    let resource =
        ResourcePattern { kind: ResourceType::Topic, pattern: PatternType::Prefixed, name: "ord".to_owned() };
    let entry = AclEntry {
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    backup.put(&Key::Acls(resource), AclsValue { entries: [entry].into() });
    backup
}

#[test]
fn exported_metadata_is_read_back() {
    let before = cluster();
    let directory = support::directory();
    let snapshot = export(&before, &Directories::new(), Release::V4_0);
    assert!(is_exported(&snapshot.name), "{}", snapshot.name);
    let left_out: Vec<&str> = snapshot.differences.iter().map(|one| one.what.as_str()).collect();
    assert_eq!(left_out, ["configuration ketcd.flush of orders", "streams groups"]);
    std::fs::write(directory.path().join(&snapshot.name), &snapshot.bytes).unwrap();
    let read = log::read(directory.path()).unwrap();
    assert!(read.end.1 > 0);
    let (after, differences) = import(&read.metadata, "cluster", 1, &|_, _, _| Ok(()));
    assert_eq!(differences, []);
    let before = before.image();
    let after = after.image();
    let topic = after.topic("orders").unwrap();
    assert_eq!(topic.partitions[0].replicas, [BrokerId(1), BrokerId(2)]);
    assert_eq!(topic.partitions[1].leader_epoch, LeaderEpoch(4));
    assert_eq!(after.acls, before.acls);
    for (entity, expected) in &before.configs {
        let mut expected: BTreeMap<_, _> = expected.as_ref().clone();
        expected.retain(|key, _| !key.starts_with("ketcd."));
        assert_eq!(after.config(entity).map(|found| found.as_ref().clone()), Some(expected), "{entity:?}");
    }

    let path = directory.path().join(&snapshot.name);
    for at in [80, snapshot.bytes.len() / 2] {
        let mut damaged = snapshot.bytes.clone();
        damaged[at] ^= 1;
        std::fs::write(&path, damaged).unwrap();
        assert!(log::read(directory.path()).is_err(), "byte {at}");
    }
}

#[test]
fn duration_of_a_share_group_is_exported_as_kafka_reads_it() {
    let key = "share.auto.offset.reset";
    let group = ConfigEntity::Group("workers".to_owned());
    let mut before = cluster();
    before.put(&Key::Config(group.clone()), entries(&[(key, "by_duration:90m")]));

    let directory = support::directory();
    let snapshot = export(&before, &Directories::new(), Release::V4_0);
    std::fs::write(directory.path().join(&snapshot.name), &snapshot.bytes).unwrap();
    let read = log::read(directory.path()).unwrap();
    let (after, _) = import(&read.metadata, "cluster", 1, &|_, _, _| Ok(()));

    assert_eq!(after.image().config(&group).unwrap()[key], "by_duration:PT1H30M");
}

#[test]
fn zeros_before_an_intact_batch_are_not_the_end_of_a_file() {
    let directory = support::directory();
    let snapshot = export(&cluster(), &Directories::new(), Release::V4_0);
    let mut damaged = snapshot.bytes;
    damaged[..80].fill(0);
    std::fs::write(directory.path().join(&snapshot.name), damaged).unwrap();

    let error = log::read(directory.path()).unwrap_err();
    assert!(error.to_string().contains("follow these zeros"), "{error}");
}

#[test]
fn changes_and_deletions_are_applied_in_order() {
    let kept = TopicId::new(Uuid::from_u128(1)).unwrap();
    let removed = TopicId::new(Uuid::from_u128(2)).unwrap();
    let mut metadata = KafkaMetadata::default();
    let value = |value: &str| Some(value.to_owned());
    let config = |name: &str, key: &str, value| {
        let resource_name = name.to_owned();
        let name = key.to_owned();
        MetadataRecord::Config(Config { resource_type: TOPIC, resource_name, name, value })
    };
    let topic = |name: &str, topic_id| MetadataRecord::Topic(Topic { name: name.to_owned(), topic_id });
    let partition =
        Partition { partition_id: 0, topic_id: kept, leader: 1, leader_epoch: 3, ..Partition::default() };
    let change = PartitionChange { partition_id: 0, topic_id: kept, ..PartitionChange::default() };
    for record in [
        topic("kept", kept),
        topic("removed", removed),
        MetadataRecord::Partition(partition),
        config("kept", "a", value("1")),
        config("kept", "b", value("2")),
        config("kept", "a", None),
        config("removed", "a", value("1")),
        MetadataRecord::PartitionChange(PartitionChange { isr: Some(vec![2]), ..change.clone() }),
        MetadataRecord::PartitionChange(PartitionChange { leader: 2, ..change }),
        MetadataRecord::RemoveTopic(RemoveTopic { topic_id: removed }),
    ] {
        metadata.apply(record);
    }
    let partition = &metadata.topics[&kept].partitions[&0];
    assert_eq!(
        (partition.leader, partition.leader_epoch),
        (2, 4),
        "only a change of the leader begins an epoch"
    );
    assert_eq!(partition.isr, [2]);
    assert_eq!(metadata.topics.len(), 1);
    let left =
        BTreeMap::from([((TOPIC, "kept".to_owned()), BTreeMap::from([("b".to_owned(), "2".to_owned())]))]);
    assert_eq!(metadata.configs, left);
}

#[test]
fn tiered_topic_is_left_out_in_each_spelling_of_true() {
    for text in ["true", "True", " TRUE "] {
        let mut metadata = KafkaMetadata::default();
        metadata.topics.insert(TopicId::ZERO, KafkaTopic { name: "t".into(), ..KafkaTopic::default() });
        metadata.configs.insert((TOPIC, "t".into()), [("remote.storage.enable".into(), text.into())].into());

        let (_, differences) = import(&metadata, "cluster", 1, &|_, _, _| Ok(()));
        assert!(differences.iter().any(|difference| difference.why.contains("remote storage")), "{text:?}");
    }
}

//! The offsets of groups in etcd, between a restore from a bucket and the next load of their shard.
//!
//! They go through etcd because a rehearsal may not write to the bucket, while the running cluster deletes the earlier backups there.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::group::OFFSETS_TOPIC;
use super::group::command::{DescribedPartitions, Name};
use super::group::offsets::backup::SavedOffset;
use super::group::records::{Record, ShareGroupValue, ShareRecord, ShareStatesValue};
use super::runtime::LogRecord as _;
use super::share::records::{self as share, Snapshot};
use super::share::shard::NO_LEADER;
use super::share::{STATE_TOPIC, ShareKey};
use crate::metadata::backup::Backup;
use crate::metadata::image::{ClusterImage, ConfigEntity};
use crate::metadata::keys::{ConfigValue, Key};
use crate::types::{Millis, TopicId};

/// A value in etcd takes no more records when it has this size.
const PART_BYTES: usize = 128 << 10;
/// The epoch of a restored share group, and of its states. A state epoch of 0 would mean that the state is lost.
const SHARE_EPOCH: i32 = 1;

/// One record of a coordinator's log.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoredRecord {
    ShareGroup(Name),
    /// The partitions of a share group that have a state. It would otherwise initialize them again.
    SharePartitions {
        group: Name,
        topics: Vec<SharedTopic>,
    },
    /// The only record of the state topic.
    StartOffset(SavedOffset),
    #[serde(untagged)]
    Offset(SavedOffset),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharedTopic {
    id: TopicId,
    name: Name,
    partitions: Vec<i32>,
}

impl RestoredRecord {
    /// The records in the offsets topic of a share group with these start offsets.
    pub fn of_share_group(group: &Name, offsets: &[SavedOffset]) -> [Self; 2] {
        let mut topics = BTreeMap::new();
        for offset in offsets {
            let new =
                || SharedTopic { id: offset.topic_id, name: offset.topic.clone(), partitions: Vec::new() };
            topics.entry(offset.topic_id).or_insert_with(new).partitions.push(offset.partition);
        }

        let topics = topics.into_values().collect();
        [Self::ShareGroup(group.clone()), Self::SharePartitions { group: group.clone(), topics }]
    }

    pub fn into_offset(self) -> Option<SavedOffset> {
        match self {
            Self::Offset(offset) | Self::StartOffset(offset) => Some(offset),
            Self::ShareGroup(_) | Self::SharePartitions { .. } => None,
        }
    }

    /// Its key and its value.
    pub fn encode(self, now: Millis) -> (Bytes, Option<Bytes>) {
        match self {
            Self::Offset(offset) => offset.record(now).encode(),
            Self::ShareGroup(group) => {
                let value = ShareGroupValue { epoch: SHARE_EPOCH, ..ShareGroupValue::default() };
                Record::Share { group, record: ShareRecord::Group(Some(value)) }.encode()
            }
            Self::SharePartitions { group, topics } => {
                let described =
                    |SharedTopic { id, name, partitions }| DescribedPartitions { id, name, partitions };
                let initialized = topics.into_iter().map(described).collect();
                let value = ShareStatesValue { initialized, ..ShareStatesValue::default() };
                Record::Share { group, record: ShareRecord::States(Some(value)) }.encode()
            }
            Self::StartOffset(saved) => {
                let key = ShareKey { group: saved.group, topic: saved.topic_id, index: saved.partition };
                let snapshot = Snapshot {
                    state_epoch: SHARE_EPOCH,
                    leader_epoch: NO_LEADER,
                    start_offset: saved.offset,
                    created_ms: now,
                    written_ms: now,
                    ..Snapshot::default()
                };
                share::Record::Snapshot(key, Some(snapshot)).encode()
            }
        }
    }
}

/// The values in etcd with the restored records of one shard.
#[derive(Debug, Clone)]
pub struct RestoredOffsets {
    pub parts: Vec<(ConfigEntity, Arc<BTreeMap<String, String>>)>,
}

impl RestoredOffsets {
    /// Those of a partition of a coordinator's `topic`, if there are any.
    pub fn of(image: &ClusterImage, topic: &str, index: i32) -> Option<Self> {
        let all = entity(topic, index, 0)?..=entity(topic, index, u32::MAX)?;
        let parts: Vec<_> = image.configs.range(all).map(|(key, part)| (key.clone(), part.clone())).collect();
        (!parts.is_empty()).then_some(Self { parts })
    }

    /// The records, always in the same order.
    pub fn records(&self) -> Vec<RestoredRecord> {
        let texts = self.parts.iter().flat_map(|(_, part)| part.values());
        texts.filter_map(|text| serde_json::from_str(text).ok()).collect()
    }

    /// Adds the records of a partition of a coordinator's `topic` to metadata that will be restored.
    pub fn put(backup: &mut Backup, topic: &str, index: i32, records: &[RestoredRecord]) {
        let mut parts: BTreeMap<usize, ConfigValue> = BTreeMap::new();
        let mut size = 0;
        for (number, record) in records.iter().enumerate() {
            let text = serde_json::to_string(record).expect("plain data is JSON");
            size += text.len();
            parts.entry(size / PART_BYTES).or_default().entries.insert(number.to_string(), text);
        }

        let entities = (0..).map_while(|number| entity(topic, index, number));
        for (entity, part) in entities.zip(parts.into_values()) {
            backup.put(&Key::Config(entity), part);
        }
    }
}

/// `None` for a topic without a backup.
fn entity(topic: &str, index: i32, part: u32) -> Option<ConfigEntity> {
    match topic {
        OFFSETS_TOPIC => Some(ConfigEntity::RestoredOffsets(index, part)),
        STATE_TOPIC => Some(ConfigEntity::RestoredStartOffsets(index, part)),
        _ => None,
    }
}

//! Keeps the offsets of groups in etcd, between a restore from a bucket and the next load of their shard.
//! This module does no I/O.
//!
//! They go through etcd because a rehearsal may not write to the bucket, while the running cluster deletes
//! the earlier backups there.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use ketcd_base::types::TopicId;
use serde::{Deserialize, Serialize};

use super::keys::{ConfigEntity, ConfigValue, Key, RestoredPart, RestoredShard};

/// A value in etcd takes no more records when it has this size.
const PART_BYTES: usize = 128 << 10;

/// A committed offset, or the start offset of a share group. It has no leader epoch: clients would compare
/// that with a log that has lost its end.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SavedOffset {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: i32,
    pub offset: i64,
    pub metadata: Arc<str>,
}

/// One record of a coordinator's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoredRecord {
    ShareGroup(Arc<str>),
    /// The partitions of a share group that have a state. It would otherwise initialize them again.
    SharePartitions {
        group: Arc<str>,
        topics: Vec<SharedTopic>,
    },
    /// The only record of the state topic.
    StartOffset(SavedOffset),
    #[serde(untagged)]
    Offset(SavedOffset),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedTopic {
    pub id: TopicId,
    pub name: Arc<str>,
    pub partitions: Vec<i32>,
}

impl RestoredRecord {
    /// The records in the offsets topic of a share group with these start offsets.
    pub fn of_share_group(group: &Arc<str>, offsets: &[SavedOffset]) -> [Self; 2] {
        let mut topics = BTreeMap::new();
        for offset in offsets {
            let new =
                || SharedTopic { id: offset.topic_id, name: offset.topic.clone(), partitions: Vec::new() };
            topics.entry(offset.topic_id).or_insert_with(new).partitions.push(offset.partition);
        }

        let topics = topics.into_values().collect();
        [Self::ShareGroup(group.clone()), Self::SharePartitions { group: group.clone(), topics }]
    }

    pub const fn offset(&self) -> Option<&SavedOffset> {
        match self {
            Self::Offset(offset) | Self::StartOffset(offset) => Some(offset),
            Self::ShareGroup(_) | Self::SharePartitions { .. } => None,
        }
    }
}

/// The decoded entries of [`ConfigEntity::RestoredOffsets`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RestoredOffsets {
    parts: OrdMap<RestoredPart, Arc<[RestoredRecord]>>,
}

impl RestoredOffsets {
    /// A record of a later version is left out, so that the other groups still get their offsets.
    pub(super) fn put(&mut self, part: RestoredPart, entries: &BTreeMap<String, String>) {
        let records = entries.values().filter_map(|text| serde_json::from_str(text).ok());
        self.parts.insert(part, records.collect());
    }

    pub(super) fn remove(&mut self, part: RestoredPart) {
        self.parts.remove(&part);
    }

    /// Returns the restored offsets of one shard, if there are any.
    pub fn of(&self, shard: RestoredShard) -> Option<Self> {
        let all = RestoredPart { shard, number: 0 }..=RestoredPart { shard, number: u32::MAX };
        let parts: OrdMap<_, _> =
            self.parts.range(all).map(|(part, records)| (*part, Arc::clone(records))).collect();
        if parts.is_empty() { None } else { Some(Self { parts }) }
    }

    /// The records, always in the same order.
    pub fn records(&self) -> impl Iterator<Item = &RestoredRecord> {
        self.parts.values().flat_map(|records| records.iter())
    }

    pub fn entities(&self) -> Vec<ConfigEntity> {
        self.parts.keys().copied().map(ConfigEntity::RestoredOffsets).collect()
    }
}

/// The keys and values that store the `records` of a shard.
pub fn encode(shard: RestoredShard, records: &[RestoredRecord]) -> Vec<(Key, ConfigValue)> {
    let mut values: BTreeMap<usize, ConfigValue> = BTreeMap::new();
    let mut size_bytes = 0;
    for (index, record) in records.iter().enumerate() {
        let text = serde_json::to_string(record).expect("plain data is JSON");
        size_bytes += text.len();
        values.entry(size_bytes / PART_BYTES).or_default().entries.insert(index.to_string(), text);
    }

    let keys = (0..).map(|number| Key::Config(ConfigEntity::RestoredOffsets(RestoredPart { shard, number })));
    keys.zip(values.into_values()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(partition: i32) -> RestoredRecord {
        RestoredRecord::Offset(SavedOffset {
            group: "readers".into(),
            topic: "orders".into(),
            topic_id: TopicId::new(uuid::Uuid::from_u128(7)).unwrap(),
            partition,
            offset: 40,
            metadata: "".into(),
        })
    }

    #[test]
    fn shard_gets_back_all_its_records_and_none_of_other_shards() {
        let shard = RestoredShard::Offsets(3);
        let records: Vec<_> = (0..3_000).map(offset).collect();
        let mut stored = encode(shard, &records);
        assert!(stored.len() > 1, "the records need several values");
        stored.extend(encode(RestoredShard::ShareStates(3), &[offset(-1)]));

        let mut all = RestoredOffsets::default();
        for (key, value) in stored {
            let Key::Config(ConfigEntity::RestoredOffsets(part)) = key else { panic!("{key}") };
            all.put(part, &value.entries);
        }

        let mut read: Vec<_> = all.of(shard).unwrap().records().cloned().collect();
        read.sort_by_key(|record| record.offset().unwrap().partition);
        assert_eq!(read, records);
        assert_eq!(all.of(RestoredShard::Offsets(4)), None);
    }
}

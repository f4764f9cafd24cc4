//! Committed offsets outside of their log: as a backup in a bucket, and in etcd between a restore and the next load of their shard.
//!
//! They go through etcd because a rehearsal may not write to the bucket, while the running cluster deletes the earlier backups there.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::coordinator::group::command::Name;
use crate::coordinator::group::records::{OffsetCommitValue, Record};
use crate::metadata::backup::Backup;
use crate::metadata::image::{ClusterImage, ConfigEntity};
use crate::metadata::keys::{ConfigValue, Key};
use crate::types::{Millis, TopicId, checksum};

const TITLE: &str = "ketcd-offsets 1";
/// A value in etcd takes no more offsets when it has this size.
const PART_BYTES: usize = 128 << 10;

/// A committed offset. It has no leader epoch: clients would compare that with a log that has lost its end.
#[derive(Debug, Clone, Hash, Serialize, Deserialize)]
pub struct SavedOffset {
    pub group: Name,
    pub topic: Name,
    pub topic_id: TopicId,
    pub partition: i32,
    pub offset: i64,
    pub metadata: Name,
}

impl SavedOffset {
    /// Its record. The retention begins again at `now`, because consumers could not commit while the cluster was lost.
    pub fn record(&self, now: Millis) -> Record {
        let Self { group, topic, topic_id, partition, offset, metadata } = self.clone();
        let value =
            OffsetCommitValue { offset, metadata, commit_timestamp: now, topic_id, ..Default::default() };
        Record::OffsetCommit { group, topic, partition, value: Some(value) }
    }
}

/// The backup of a shard's offsets.
pub fn encode(offsets: &[SavedOffset]) -> Vec<u8> {
    checksum::add_to_json(TITLE, &offsets)
}

/// `None` if the backup is damaged.
pub fn decode(file: &[u8]) -> Option<Vec<SavedOffset>> {
    serde_json::from_slice(checksum::strip(TITLE, file)?).ok()
}

/// The values in etcd with the restored offsets of one shard.
#[derive(Debug, Clone)]
pub struct RestoredOffsets(pub Vec<(ConfigEntity, Arc<BTreeMap<String, String>>)>);

impl RestoredOffsets {
    /// Those of a partition of the offsets topic, if there are any.
    pub fn of(image: &ClusterImage, index: i32) -> Option<Self> {
        let all = ConfigEntity::RestoredOffsets(index, 0)..=ConfigEntity::RestoredOffsets(index, u32::MAX);
        let parts: Vec<_> = image.configs.range(all).map(|(key, part)| (key.clone(), part.clone())).collect();
        (!parts.is_empty()).then_some(Self(parts))
    }

    /// The offsets, always in the same order.
    pub fn offsets(&self) -> Vec<SavedOffset> {
        let texts = self.0.iter().flat_map(|(_, part)| part.values());
        texts.filter_map(|text| serde_json::from_str(text).ok()).collect()
    }

    /// Adds the offsets of a partition of the offsets topic to metadata that will be restored.
    pub fn put(backup: &mut Backup, index: i32, offsets: &[SavedOffset]) {
        let mut parts: BTreeMap<usize, ConfigValue> = BTreeMap::new();
        let mut size = 0;
        for (number, offset) in offsets.iter().enumerate() {
            let text = serde_json::to_string(offset).expect("plain data is JSON");
            size += text.len();
            parts.entry(size / PART_BYTES).or_default().entries.insert(number.to_string(), text);
        }
        for (number, part) in (0..).zip(parts.into_values()) {
            backup.put(&Key::Config(ConfigEntity::RestoredOffsets(index, number)), part);
        }
    }
}

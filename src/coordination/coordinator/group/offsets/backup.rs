//! Offsets as a backup in a bucket. [`crate::coordinator::restored`] brings them back.

use serde::{Deserialize, Serialize};

use crate::coordinator::group::command::Name;
use crate::coordinator::group::records::{OffsetCommitValue, Record};
use crate::types::{Millis, TopicId, checksum};

const TITLE: &str = "ketcd-offsets 1";

/// A committed offset, or the start offset of a share group. It has no leader epoch: clients would compare that with a log that has lost its end.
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

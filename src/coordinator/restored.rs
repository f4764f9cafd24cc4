//! Turns the offsets that a restore from a bucket has left in etcd ([`ketcd_metadata::restored_offsets`])
//! into records of the coordinators.

use bytes::Bytes;
use ketcd_base::types::Millis;
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::keys::RestoredShard;
use ketcd_metadata::restored_offsets::{RestoredOffsets, RestoredRecord, SavedOffset, SharedTopic};

use super::group::OFFSETS_TOPIC;
use super::group::command::DescribedPartitions;
use super::group::records::{OffsetCommitValue, Record, ShareGroupValue, ShareRecord, ShareStatesValue};
use super::runtime::LogRecord as _;
use super::share::records::{self as share, Snapshot};
use super::share::shard::NO_LEADER;
use super::share::{STATE_TOPIC, ShareKey};

/// The epoch of a restored share group, and of its states. A state epoch of 0 would mean that the state is
/// lost.
const SHARE_EPOCH: i32 = 1;

/// The restored offsets of a partition of a coordinator's `topic`, if there are any.
pub fn offsets_of(image: &ClusterImage, topic: &str, index: i32) -> Option<RestoredOffsets> {
    let shard = match topic {
        OFFSETS_TOPIC => RestoredShard::Offsets(index),
        STATE_TOPIC => RestoredShard::ShareStates(index),
        _ => return None,
    };
    image.restored_offsets.of(shard)
}

/// The key and the value of a record in the coordinator's log.
pub fn encode(record: RestoredRecord, now: Millis) -> (Bytes, Option<Bytes>) {
    match record {
        RestoredRecord::Offset(saved) => offset_commit(saved, now).encode(),
        RestoredRecord::ShareGroup(group) => {
            let value = ShareGroupValue { epoch: SHARE_EPOCH, ..ShareGroupValue::default() };
            Record::Share { group, record: ShareRecord::Group(Some(value)) }.encode()
        }
        RestoredRecord::SharePartitions { group, topics } => {
            let described =
                |SharedTopic { id, name, partitions }| DescribedPartitions { id, name, partitions };
            let initialized = topics.into_iter().map(described).collect();
            let value = ShareStatesValue { initialized, ..ShareStatesValue::default() };
            Record::Share { group, record: ShareRecord::States(Some(value)) }.encode()
        }
        RestoredRecord::StartOffset(saved) => share_snapshot(saved, now).encode(),
    }
}

/// The retention begins again at `now`, because consumers could not commit while the cluster was lost.
fn offset_commit(saved: SavedOffset, now: Millis) -> Record {
    let SavedOffset { group, topic, topic_id, partition, offset, metadata } = saved;
    let value = OffsetCommitValue { offset, metadata, commit_timestamp: now, topic_id, ..Default::default() };
    Record::OffsetCommit { group, topic, partition, value: Some(value) }
}

fn share_snapshot(saved: SavedOffset, now: Millis) -> share::Record {
    let key = ShareKey { group: saved.group, topic: saved.topic_id, index: saved.partition };
    let snapshot = Snapshot {
        state_epoch: SHARE_EPOCH,
        leader_epoch: NO_LEADER,
        start_offset: saved.offset,
        created_ms: now,
        written_ms: now,
        ..Snapshot::default()
    };
    share::Record::Snapshot(key, Some(snapshot))
}

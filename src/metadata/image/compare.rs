//! Compares cluster images: an etcd that lost data has older records of partitions.

use std::sync::Arc;

use super::{ClusterImage, PartitionImage};
use crate::error::MetadataError;
use crate::keys::Key;

/// Finds a partition with a lower epoch in `fresh` than in `known`. A lower epoch means that etcd lost data
/// (rule E13).
pub fn older_record(known: &ClusterImage, fresh: &ClusterImage) -> Option<MetadataError> {
    let epochs = |state: &PartitionImage| {
        format!("leader epoch {} and partition epoch {}", state.leader_epoch, state.partition_epoch)
    };
    // The deletion of a topic begins with its partitions' records.
    fresh.topics.values().filter(|topic| !topic.deleting).find_map(|topic| {
        let before = known.topics.get(&topic.id).filter(|before| !Arc::ptr_eq(before, topic))?;
        let is_older = |(index, (seen, now)): &(i32, (&Arc<PartitionImage>, &Arc<PartitionImage>))| {
            // An undeleted topic begins without records, in a higher epoch.
            let is_undeleted =
                topic.mod_revision > before.mod_revision && now.leader_epoch > seen.leader_epoch;
            // An unreadable record has no leader epoch.
            (now.leader_epoch < seen.leader_epoch || now.partition_epoch < seen.partition_epoch)
                && !is_undeleted
                && !fresh.unreadable.contains(&Key::Partition(topic.id, *index))
        };
        let (index, (seen, now)) =
            (0..).zip(before.partitions.iter().zip(&topic.partitions)).find(is_older)?;
        let seen = epochs(seen);
        let now = epochs(now);
        let lost = format!("has {now} for {}-{index}, this node has seen {seen}", topic.name);
        Some(MetadataError::ChangeRolledBack { lost })
    })
}

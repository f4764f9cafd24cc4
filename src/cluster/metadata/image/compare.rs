//! Compares cluster images: an image that missed an event, or an etcd that lost data, differs from a full read.

use std::sync::Arc;

use imbl::OrdMap;

use super::{ClusterImage, PartitionImage};
use crate::metadata::error::MetadataError;
use crate::metadata::keys::Key;

/// How many entries differ between two images of the same revision.
pub fn differences(left: &ClusterImage, right: &ClusterImage) -> usize {
    fn maps<K: Ord, V: PartialEq>(left: &OrdMap<K, V>, right: &OrdMap<K, V>) -> usize {
        left.diff(right).count()
    }
    let cluster = |image: &ClusterImage| {
        let features = image.features.clone();
        (image.cluster_id.clone(), image.restore_generation, image.restored_revision, features)
    };
    usize::from(cluster(left) != cluster(right))
        + maps(&left.brokers, &right.brokers)
        + maps(&left.intact, &right.intact)
        + maps(&left.candidates, &right.candidates)
        + maps(&left.broker_meta, &right.broker_meta)
        + maps(&left.topic_names, &right.topic_names)
        + maps(&left.topics, &right.topics)
        + maps(&left.configs, &right.configs)
        + usize::from(left.acls != right.acls)
}

/// Finds a partition with a lower epoch in `fresh` than in `known`. A lower epoch means that etcd lost data (rule E13).
pub fn older_record(known: &ClusterImage, fresh: &ClusterImage) -> Option<MetadataError> {
    let epochs = |state: &PartitionImage| {
        format!("leader epoch {} and partition epoch {}", state.leader_epoch, state.partition_epoch)
    };
    // The deletion of a topic begins with its partitions' records.
    fresh.topics.values().filter(|topic| !topic.deleting).find_map(|topic| {
        let before = known.topics.get(&topic.id).filter(|before| !Arc::ptr_eq(before, topic))?;
        let is_older = |(index, (seen, now)): &(i32, (&Arc<PartitionImage>, &Arc<PartitionImage>))| {
            // An unreadable record has no leader epoch.
            (now.leader_epoch < seen.leader_epoch || now.partition_epoch < seen.partition_epoch)
                && !fresh.unreadable.contains(&Key::Partition(topic.id, *index))
        };
        let (index, (seen, now)) =
            (0..).zip(before.partitions.iter().zip(&topic.partitions)).find(is_older)?;
        let (seen, now) = (epochs(seen), epochs(now));
        let lost = format!("has {now} for {}-{index}, this node has seen {seen}", topic.name);
        Some(MetadataError::ChangeRolledBack { lost })
    })
}

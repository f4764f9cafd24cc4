//! Decides when a *stray* is deleted. A stray is a log that stays on the disk although no partition uses it.
//!
//! Apart from an operator's request, a stray is deleted in only three cases:
//!
//! 1. The topic whose id it has is deleted, and cannot be undeleted.
//! 2. It has records that a replica has set aside (rule F3), and the retention of their topic has passed.
//!    Such records have an id of their own, so they outlive their topic, and then stay for an operator.
//! 3. Its topic is in use, no replica will open it, and it has never had a record.

use ketcd_base::types::{BrokerId, Millis};
use ketcd_config::TopicConfig;
use ketcd_log::RemovalReason;
use ketcd_metadata::image::{ClusterImage, TopicImage};
use ketcd_metadata::txn::partition_ref::PartitionRef;

/// Returns why the strays of a topic must be deleted, or `None` unless the topic's deletion is final.
pub fn reason_to_delete(image: &ClusterImage, topic: &TopicImage) -> Option<RemovalReason> {
    let is_final = topic.deleting && image.undo(topic.id).is_none();
    is_final.then_some(RemovalReason::TopicDeleted { revision: topic.mod_revision })
}

/// Returns why records that were set aside `age_ms` ago must be deleted, or `None` if they stay.
pub fn expiry(config: &TopicConfig, age_ms: Millis) -> Option<RemovalReason> {
    let retention_ms = config.retention_ms?;
    (config.cleanup_delete && age_ms > retention_ms)
        .then_some(RemovalReason::StrayExpired { age_ms, retention_ms })
}

/// What happens to a stray whose topic is in use, for example after a restore of etcd or an undelete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeftOver {
    /// The stray stays as it is, because it may become a replica's log or win an election.
    Keep,
    Delete,
    /// The stray has records of a partition that was added after the backup. The topic gets it back.
    AddPartition,
    /// The stray gets another topic id. It then never leads, and an operator can adopt or delete it without
    /// touching the topic.
    Separate,
}

/// Decides about a stray of the partition `at` on the broker `me`. `is_hosted` says whether that broker has
/// another log of the partition open. `is_empty` says whether the stray has never had a record.
pub fn left_over(
    at: PartitionRef<'_>,
    me: BrokerId,
    is_hosted: bool,
    is_empty: impl FnOnce() -> bool,
) -> LeftOver {
    let Some(topic) = at.image.topic_by_id(at.topic) else { return LeftOver::Keep };
    match topic.partition(at.partition) {
        Some(state) if state.replicas.contains(&me) && !is_hosted => LeftOver::Keep,
        Some(state) if at.image.is_from_backup(topic, state) => LeftOver::Keep,
        _ if is_empty() => LeftOver::Delete,
        Some(_) => LeftOver::Separate,
        None => LeftOver::AddPartition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, id, topic};

    #[test]
    fn stray_expires_only_if_its_topic_deletes_by_age() {
        let config = |retention_ms, cleanup_delete| TopicConfig {
            retention_ms,
            cleanup_delete,
            ..TopicConfig::default()
        };
        assert!(expiry(&config(Some(10), true), 11).is_some());
        assert_eq!(expiry(&config(Some(10), true), 10), None);
        assert_eq!(expiry(&config(Some(10), false), 11), None);
        assert_eq!(expiry(&config(None, true), Millis::MAX), None);
    }

    #[test]
    fn left_over_stray_is_deleted_only_if_it_is_empty_and_no_replica_will_open_it() {
        let world = World::new(&[1, 2]);
        for (partition, broker, is_hosted, if_empty, with_records) in [
            (0, 2, false, LeftOver::Keep, LeftOver::Keep),
            (0, 2, true, LeftOver::Delete, LeftOver::Separate),
            (0, 3, false, LeftOver::Delete, LeftOver::Separate),
            (1, 2, false, LeftOver::Delete, LeftOver::AddPartition),
        ] {
            let decide =
                |is_empty| left_over(world.image.at(topic(), partition), id(broker), is_hosted, || is_empty);
            assert_eq!(
                [true, false].map(decide),
                [if_empty, with_records],
                "{partition} {broker} {is_hosted}"
            );
        }
    }
}

//! Finds the brokers that are needed to undelete a topic with all of its records. This module does no I/O.
//!
//! Their logs are no longer replicas, so nothing copies them to other brokers. Such a broker must not be
//! unregistered while it is offline.

use std::collections::BTreeSet;

use ketcd_base::types::BrokerId;
use ketcd_metadata::image::{ClusterImage, ReplicaData, ReplicaEntry};
use ketcd_metadata::keys::TopicValue;

/// Whether `broker` may have records of a topic that can be undeleted, which no other running broker has.
pub fn is_needed_for(image: &ClusterImage, topic: &TopicValue, broker: BrokerId) -> bool {
    let Some(undo) = &topic.undo else { return false };
    let is_other_copy = |entry: &ReplicaEntry| {
        entry.id != broker
            && undo.kept_by.contains(&entry.id)
            && image.replica_data(*entry) == ReplicaData::Intact
            && shows_all_logs(image, entry.id)
    };
    let may_have_most = |isr: &BTreeSet<ReplicaEntry>| {
        // If no log that was in sync is left, the most complete one may be on any broker.
        isr.iter().any(|entry| entry.id == broker) || is_lost(image, isr)
    };
    let depends = |isr: &BTreeSet<ReplicaEntry>| may_have_most(isr) && !isr.iter().any(is_other_copy);
    // `remaining` also has brokers from which the replicas had moved away.
    let had_replica = || topic.assignment.iter().any(|replicas| replicas.contains(&broker));
    topic.remaining.contains(&broker)
        && had_replica()
        && (undo.isrs.is_empty() || undo.isrs.iter().any(depends))
}

/// Whether [`is_needed_for`] holds for any topic. Visits all topics.
pub fn is_needed(image: &ClusterImage, broker: BrokerId) -> bool {
    image.topic_values.values().any(|topic| is_needed_for(image, topic, broker))
}

/// Whether the broker is registered and none of its directories is offline.
pub fn shows_all_logs(image: &ClusterImage, broker: BrokerId) -> bool {
    image.brokers.get(&broker).is_some_and(|live| live.offline_directories.is_empty())
}

/// Whether every broker that was in sync may have lost data since, as with a new disk.
pub fn is_lost(image: &ClusterImage, isr: &BTreeSet<ReplicaEntry>) -> bool {
    isr.iter().all(|entry| image.replica_data(*entry) == ReplicaData::MaybeLost)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{BrokerEpoch, LeaderEpoch, TopicName};
    use ketcd_metadata::keys::UndeleteInfo;
    use uuid::Uuid;

    use super::*;

    fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(5) }
    }

    fn running(ids: &[i32]) -> ClusterImage {
        let mut image = ClusterImage::default();
        ids.iter().for_each(|id| image.put_broker(entry(*id)));
        image
    }

    /// The needed ones of the brokers 1 to 4, for a deleted topic on the brokers 1 to 3 that was on broker 4
    /// before.
    fn needed(image: &ClusterImage, isrs: &[&[i32]]) -> Vec<i32> {
        let holders: Vec<_> = (1..=3).map(BrokerId).collect();
        let undo = UndeleteInfo {
            deleted_ms: 0,
            until_ms: 9,
            configs: [].into(),
            leader_epoch: LeaderEpoch(0),
            kept_by: holders.clone(),
            isrs: isrs.iter().map(|isr| isr.iter().copied().map(entry).collect()).collect(),
        };
        let topic = TopicValue {
            name: TopicName::new("t").unwrap(),
            created_ms: 0,
            assignment: vec![holders],
            epochs: [].into(),
            leader_epoch: LeaderEpoch(0),
            deleting: true,
            remaining: (1..=4).map(BrokerId).collect(),
            undo: Some(Box::new(undo)),
            mirror: None,
            was_mirror: false,
            promotion: None,
        };
        (1..=4).filter(|id| is_needed_for(image, &topic, BrokerId(*id))).collect()
    }

    #[test]
    fn broker_is_needed_unless_another_one_that_was_in_sync_runs() {
        assert!(needed(&running(&[1, 2]), &[&[1, 2, 3]]).is_empty());
        assert_eq!(needed(&running(&[1]), &[&[1, 2, 3]]), [1]);
        assert_eq!(needed(&running(&[1]), &[&[2, 3]]), [2, 3]);
        assert_eq!(needed(&running(&[1, 2]), &[&[1, 2, 3], &[3]]), [3]);
    }

    #[test]
    fn broker_with_a_new_or_failed_disk_replaces_no_other() {
        let mut image = running(&[1, 2]);
        image.intact.insert(BrokerId(2), BrokerEpoch(8));
        assert_eq!(needed(&image, &[&[2, 3]]), [2, 3]);
        assert_eq!(needed(&image, &[&[2]]), [1, 2, 3]);
        let mut image = running(&[1, 2]);
        Arc::make_mut(&mut image.brokers[&BrokerId(2)]).offline_directories.push(Uuid::from_u128(1));
        assert_eq!(needed(&image, &[&[2, 3]]), [2, 3]);
    }

    #[test]
    fn every_broker_with_logs_is_needed_if_the_isrs_are_unknown() {
        assert_eq!(needed(&running(&[1, 2, 3]), &[]), [1, 2, 3]);
        assert_eq!(needed(&running(&[1, 2, 3]), &[&[]]), [1, 2, 3]);
    }
}

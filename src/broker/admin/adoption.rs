//! Creates a topic from stray logs: each partition is placed on the brokers that have a log of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_base::types::mirror::MirrorMark;
use ketcd_base::types::{BrokerId, LeaderEpoch, Offset, TopicId, TopicName};
use ketcd_client::reports::StrayLog;
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::tiers::ENABLE;

use super::topics::TOPIC_PARTITIONS_MAX;
use super::{Admin, undelete};
use crate::errors::ApiError;
use crate::strays::{Completeness, of_topic};

/// In the configuration of a CreateTopics request: the new topic gets this id and adopts the logs that
/// brokers have of it. Not stored.
pub const TOPIC_ID_CONFIG: &str = "ketcd.topic.id";

/// The assignment of a topic that adopts logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoption {
    /// Brokers that have a copy of each partition, the most complete copy first.
    pub assignment: Vec<Vec<BrokerId>>,
    /// Newer than every epoch in the logs.
    pub leader_epoch: LeaderEpoch,
    /// The configuration of a deleted topic.
    pub configs: BTreeMap<String, String>,
    /// See [`NewTopic::replaces_revision`](ketcd_metadata::NewTopic::replaces_revision).
    pub replaces_revision: i64,
    /// The mark of a deleted mirror.
    pub mirror: Option<Arc<MirrorMark>>,
}

impl Admin {
    /// The assignment of the new topic `name` if it adopts all logs of this id. `unclean`: see
    /// [`undelete::UNCLEAN_CONFIG`].
    pub(super) async fn adoption(
        &self,
        topic_id: &str,
        name: &TopicName,
        unclean: bool,
    ) -> Result<(TopicId, Adoption), ApiError> {
        let id: TopicId =
            topic_id.parse().map_err(|_| ApiError::invalid(format!("{topic_id:?} is not a topic id")))?;
        let deleted = match self.cx.image().topics.get(&id) {
            Some(topic) if topic.deleting => Some(self.when_kept_by_all(id, unclean).await?),
            Some(_) => {
                return Err(ApiError::invalid(format!("topic {id} exists in etcd: its logs are in use")));
            }
            None => None,
        };
        let before = deleted.clone().unwrap_or_else(|| self.cx.image());
        let strays = self.strays.find_strays().await;
        if let Some(why) = strays.incomplete.or_else(|| ended_session(&before, &self.cx.image())) {
            // That broker may have the most complete copy.
            return Err(ApiError::invalid(why));
        }
        let strays = of_topic(&strays.logs, id);
        for (broker, StrayLog { directory, unreadable, .. }) in &strays {
            if let Some(why) = unreadable {
                return Err(ApiError::invalid(format!(
                    "broker {broker} cannot read {directory}, which may be the most complete copy ({why}): \
                     repair that folder, or move it away"
                )));
            }
        }
        let sizes = strays.iter().map(|(broker, stray)| (stray.partition, *broker, stray.size_bytes));
        self.check_bytes_of_adopted(name, sizes.collect()).await?;
        if let Some(deleted) = deleted {
            return Ok((id, undelete::adoption(&deleted, id, &strays, unclean)?));
        }
        let keeps_name = |stray: &StrayLog| !stray.is_open || stray.topic.as_ref() == Some(name);
        if let Some((broker, stray)) = strays.iter().find(|(_, stray)| !keeps_name(stray)) {
            let old = stray.topic.as_ref().map_or("", |name| name.as_str());
            return Err(ApiError::invalid(format!(
                "broker {broker} has the logs open as {old:?}: restart it, or adopt them under that name"
            )));
        }
        // A partition has set records aside only if its leader lacked some.
        let are_partial = strays.iter().all(|(_, stray)| stray.set_aside_ms.is_some())
            || before.topics.contains_key(&id.of_strays());
        Ok((id, adopt(&strays, are_partial)?))
    }

    /// Enables tiering for adopted logs whose earlier records are in the bucket, unless `configs` decide
    /// that. Otherwise those records would seem deleted (rule R4).
    pub(super) async fn adopt_tier(
        &self,
        id: TopicId,
        configs: &mut BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let image = self.cx.image();
        if configs.contains_key(ENABLE) || image.undo(id).is_some() {
            return Ok(());
        }
        let unknown = |error| {
            ApiError::invalid(format!(
                "the bucket may have records of the topic ({error}): try again, or set {ENABLE} to true \
                 or false"
            ))
        };
        if self.tiering.has_folder(&image, id).await.map_err(unknown)? {
            configs.insert(ENABLE.to_owned(), true.to_string());
        }
        Ok(())
    }
}

/// The search for logs leaves out a broker without a session. If that one registers again, it would seem to
/// have no log.
fn ended_session(before: &ClusterImage, after: &ClusterImage) -> Option<String> {
    let mut entries = before.brokers.values().map(|live| ReplicaEntry { id: live.id, epoch: live.epoch });
    let ended = entries.find(|entry| !after.is_registered(*entry))?;
    Some(format!("the session of broker {} ended during the search for logs: try again", ended.id))
}

/// Places each partition on the brokers that have a copy of it. If the logs `are_partial`, a partition
/// without a copy begins empty.
fn adopt(strays: &[&(BrokerId, StrayLog)], are_partial: bool) -> Result<Adoption, ApiError> {
    let mut copies: BTreeMap<i32, BTreeMap<BrokerId, Completeness>> = BTreeMap::new();
    for (broker, stray) in strays {
        let copy = Completeness::of(stray);
        let best = copies.entry(stray.partition).or_default().entry(*broker).or_insert(copy);
        *best = copy.max(*best);
    }
    let Some((last, brokers)) = copies.last_key_value().map(|(last, brokers)| (*last, brokers.clone()))
    else {
        return Err(ApiError::invalid("no registered broker has logs of this topic id"));
    };
    if are_partial {
        for partition in 0..last.min(TOPIC_PARTITIONS_MAX) {
            copies.entry(partition).or_insert_with(|| brokers.clone());
        }
    }
    if let Some(missing) = (0..).zip(copies.keys()).find(|(expected, found)| expected != *found) {
        return Err(ApiError::invalid(format!(
            "no registered broker has a log of partition {}: start the broker that has it",
            missing.0
        )));
    }
    replicate_empty_partitions(&mut copies);

    let newest = copies.values().flat_map(BTreeMap::values).map(|copy| copy.extent.leader_epoch.get()).max();
    let assignment =
        copies.into_iter().map(|(partition, copies)| by_completeness(partition, copies)).collect();
    let leader_epoch = LeaderEpoch(newest.unwrap_or(-1).saturating_add(1));
    Ok(Adoption { assignment, leader_epoch, configs: BTreeMap::new(), replaces_revision: 0, mirror: None })
}

/// Gives each partition without records as many replicas as the others have. A broker may keep no log of such
/// a partition.
fn replicate_empty_partitions(copies: &mut BTreeMap<i32, BTreeMap<BrokerId, Completeness>>) {
    let most_replicated = copies.values().max_by_key(|copies| copies.len());
    let brokers: Vec<BrokerId> = most_replicated.into_iter().flat_map(BTreeMap::keys).copied().collect();

    for of_partition in copies.values_mut() {
        let Some(empty) = of_partition.values().copied().min() else { continue };
        if of_partition.values().any(|copy| copy.extent.end > Offset::ZERO) {
            continue;
        }
        for broker in &brokers {
            if of_partition.len() < brokers.len() {
                of_partition.entry(*broker).or_insert(empty);
            }
        }
    }
}

/// Sorts the brokers, the most complete copy first. Brokers with equal copies alternate as leader from
/// partition to partition.
fn by_completeness(partition: i32, copies: BTreeMap<BrokerId, Completeness>) -> Vec<BrokerId> {
    let mut copies: Vec<(BrokerId, Completeness)> = copies.into_iter().collect();
    copies.sort_by_key(|(_, copy)| std::cmp::Reverse(*copy));
    let best = copies.first().map(|(_, copy)| *copy);
    let equal = copies.iter().take_while(|(_, copy)| Some(*copy) == best).count();
    if let Some(equal) = copies.get_mut(..equal).filter(|equal| !equal.is_empty()) {
        let by = usize::try_from(partition).unwrap_or(0) % equal.len();
        equal.rotate_left(by);
    }
    copies.into_iter().map(|(broker, _)| broker).collect()
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::BrokerEpoch;

    use super::*;

    fn stray(broker: i32, partition: i32, epoch: i32, end: i64) -> (BrokerId, StrayLog) {
        let log = StrayLog {
            topic: None,
            topic_id: None,
            partition,
            directory: String::new(),
            size_bytes: 0,
            leader_epoch: LeaderEpoch(epoch),
            start_offset: Offset::ZERO,
            end_offset: Offset::new(end).unwrap(),
            is_open: false,
            is_of_deleted_topic: false,
            set_aside_ms: None,
            unreadable: None,
        };
        (BrokerId(broker), log)
    }

    fn all(strays: &[(BrokerId, StrayLog)]) -> Vec<&(BrokerId, StrayLog)> {
        strays.iter().collect()
    }

    fn assignment(adoption: &Adoption) -> Vec<Vec<i32>> {
        let ids = |replicas: &Vec<BrokerId>| replicas.iter().map(|id| id.get()).collect();
        adoption.assignment.iter().map(ids).collect()
    }

    #[test]
    fn broker_with_newest_epoch_and_then_longest_log_leads() {
        let strays = [stray(1, 0, 4, 10), stray(2, 0, 5, 7), stray(3, 0, 5, 8), stray(3, 0, 2, 90)];
        let adoption = adopt(&all(&strays), false).unwrap();
        assert_eq!(assignment(&adoption), [[3, 2, 1]]);
        assert_eq!(adoption.leader_epoch, LeaderEpoch(6));
    }

    #[test]
    fn brokers_with_equal_copies_share_leaderships() {
        let strays: Vec<_> =
            (0..4).flat_map(|partition| [1, 2].map(|broker| stray(broker, partition, 0, 5))).collect();
        assert_eq!(assignment(&adopt(&all(&strays), false).unwrap()), [[1, 2], [2, 1], [1, 2], [2, 1]]);
    }

    #[test]
    fn partition_without_records_gets_as_many_replicas_as_the_others() {
        let mut strays = Vec::from([1, 2, 3].map(|broker| stray(broker, 0, 0, 10)));
        strays.extend([stray(2, 1, -1, 0), stray(4, 2, -1, 0), stray(2, 3, 0, 7)]);

        // The other brokers lack the records of the last partition, so they must not count as its replicas.
        let expected = [vec![1, 2, 3], vec![2, 3, 1], vec![4, 1, 2], vec![2]];
        assert_eq!(assignment(&adopt(&all(&strays), false).unwrap()), expected);
    }

    #[test]
    fn search_is_incomplete_if_a_broker_registered_again_meanwhile() {
        let image = |epoch| {
            let mut image = ClusterImage::default();
            image.put_broker(ReplicaEntry { id: BrokerId(2), epoch: BrokerEpoch(epoch) });
            image
        };
        assert_eq!(ended_session(&image(5), &image(5)), None);
        assert!(ended_session(&image(5), &image(8)).unwrap().contains("broker 2"));
    }

    #[test]
    fn topic_with_missing_partition_is_not_adopted() {
        assert!(adopt(&[], true).is_err());
        let refused = adopt(&all(&[stray(1, 0, 0, 1), stray(1, 2, 0, 1)]), false).unwrap_err();
        assert!(refused.to_string().contains("partition 1"), "{refused}");
    }

    #[test]
    fn copy_that_has_missed_a_trim_does_not_lead() {
        let mut strays = [stray(1, 0, 3, 90), stray(2, 0, 3, 90), stray(3, 0, 3, 89)];
        strays[1..].iter_mut().for_each(|(_, trimmed)| trimmed.start_offset = Offset::ZERO.advance(80));
        let adopted = adopt(&strays.each_ref(), false).unwrap();
        assert_eq!(adopted.assignment, [[2, 1, 3].map(BrokerId)]);
    }
}

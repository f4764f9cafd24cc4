//! Stray logs: logs whose topic is not in etcd. An operator can adopt or delete them.
//!
//! Every broker lists its stray logs in the read-only entry [`STRAYS_ENTRY`] of its configuration. A topic that is created with the
//! configuration [`TOPIC_ID_CONFIG`] adopts the logs of that topic id ([`Broker::adoption`]); a deletion of that topic id deletes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use crate::broker::Broker;
use crate::broker::admin::undelete;
use crate::broker::errors::ApiError;
use crate::client::reports::STRAYS_ENTRY;
use crate::log::{Extent, Stray};
use crate::metadata::image::ClusterImage;
use crate::types::{BrokerId, LeaderEpoch, Offset, TopicId, TopicName};

/// In the configuration of a CreateTopics request: the new topic gets this id and adopts the logs that brokers have of it. Not stored.
pub const TOPIC_ID_CONFIG: &str = "ketcd.topic.id";

/// A stray log, as brokers report it to each other and to the command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayLog {
    /// The topic's name when the log was written; `None` if the directory's name does not contain it.
    pub topic: Option<TopicName>,
    /// The topic's id; `None` if `partition.metadata` is missing or damaged: such a log cannot be adopted.
    pub topic_id: Option<TopicId>,
    pub partition: i32,
    pub directory: String,
    /// Total size of its files.
    pub size_bytes: u64,
    /// The newest leader epoch in it; -1 if there is none.
    pub leader_epoch: LeaderEpoch,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The broker opened the log when the topic still existed. It cannot be renamed before a restart.
    pub is_open: bool,
    /// Its topic was deleted, and can be undeleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_deleted_topic: bool,
}

impl StrayLog {
    pub(in crate::broker) const fn extent(&self) -> Extent {
        Extent { leader_epoch: self.leader_epoch, end: self.end_offset }
    }
}

/// The assignment of a topic that adopts logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoption {
    /// Brokers that have a copy of each partition, the most complete copy first.
    pub assignment: Vec<Vec<BrokerId>>,
    /// Newer than every epoch in the logs.
    pub leader_epoch: LeaderEpoch,
    /// The configuration of a deleted topic.
    pub configs: BTreeMap<String, String>,
    /// See [`NewTopic::replaces_revision`](crate::metadata::NewTopic::replaces_revision).
    pub replaces_revision: i64,
}

/// The logs of this broker whose topic is not in etcd.
pub fn strays(broker: &Broker) -> Vec<Stray> {
    let (mut strays, image) = (including_deleted(broker), broker.image());
    // A log with the id of a topic in use waits for an election ([`crate::broker::election::after_restore`]). A deletion of that id would delete the topic.
    strays.retain(|stray| stray.topic_id.is_none_or(|id| !image.topics.contains_key(&id)));
    strays
}

fn is_of_deleted_topic(image: &ClusterImage, stray: &Stray) -> bool {
    stray.topic_id.and_then(|id| image.topics.get(&id)).is_some_and(|topic| topic.deleting)
}

/// [`strays`], and the logs that are kept so that a deletion can be undone.
pub(in crate::broker) fn including_deleted(broker: &Broker) -> Vec<Stray> {
    let image = broker.image();
    let unused = broker.unused_logs.lock().clone();
    broker.log_dirs().strays(&unused, |partition, id| {
        let by_name = || image.topic_names.get(&partition.topic).copied();
        let topic = id.or_else(by_name).and_then(|id| image.topics.get(&id));
        topic.is_some_and(|topic| topic.deleting || topic.partition(partition.partition).is_some())
    })
}

/// The stray logs of a cluster.
#[derive(Debug, Default)]
struct ClusterStrays {
    logs: Vec<(BrokerId, StrayLog)>,
    /// Why the logs of a broker are missing in `logs`.
    incomplete: Option<String>,
}

/// A search for stray logs that runs at most once: a request with many unknown topic ids needs only one search.
#[derive(Debug, Default)]
pub struct StraySearch(OnceCell<ClusterStrays>);

impl StraySearch {
    /// Finds the stray logs of a topic id. Returns the name of the topic and the brokers that have the logs; `None` if no broker that
    /// responded has any.
    pub(in crate::broker) async fn find(
        &self,
        broker: &Arc<Broker>,
        id: TopicId,
    ) -> Option<(TopicName, BTreeSet<BrokerId>)> {
        let search = async || {
            let found = broker.find_strays().await;
            if let Some(why) = &found.incomplete {
                tracing::warn!(why, "stray logs may have been missed");
            }
            found
        };
        let found = self.0.get_or_init(search).await;
        let strays = of_topic(&found.logs, id);
        let name = strays.iter().find_map(|(_, stray)| stray.topic.clone())?;
        Some((name, strays.iter().map(|(holder, _)| *holder).collect()))
    }
}

impl Broker {
    /// The stray logs of this broker and their end offsets. Blocks on the disk: reads the batch headers of each log's last segment.
    pub fn stray_logs(&self) -> Vec<StrayLog> {
        let image = self.image();
        let describe = |stray: Stray| {
            let is_open = self.log_dirs().open_stray(&stray).is_some();
            let extent = self.log_dirs().extent(&stray);
            let extent = extent.inspect_err(|error| {
                tracing::warn!(directory = %stray.directory.display(), %error, "a stray log cannot be read");
            });
            let Extent { leader_epoch, end } = extent.ok()?;
            Some(StrayLog {
                partition: stray.index?,
                topic: stray.partition.as_ref().map(|partition| partition.topic.clone()),
                topic_id: stray.topic_id,
                directory: stray.directory.display().to_string(),
                size_bytes: stray.size_bytes,
                leader_epoch,
                end_offset: end,
                is_open,
                is_of_deleted_topic: is_of_deleted_topic(&image, &stray),
            })
        };
        let is_of_topic_in_use =
            |stray: &Stray| stray.topic_id.is_some_and(|id| image.topic_by_id(id).is_some());
        including_deleted(self)
            .into_iter()
            .filter(|stray| !is_of_topic_in_use(stray))
            .filter_map(describe)
            .collect()
    }

    /// The stray logs of all registered brokers. Only one search runs at a time: every broker reads its directories for it.
    async fn find_strays(self: &Arc<Self>) -> ClusterStrays {
        let _turn = self.stray_search.lock().await;
        let here = Arc::clone(self);
        let own = self.log_dirs().on_storage_thread(move || here.stray_logs()).await;
        let mut found = ClusterStrays::default();
        found.logs.extend(own.into_iter().map(|stray| (self.id(), stray)));
        for (id, strays) in self.lists_of_others::<StrayLog>(STRAYS_ENTRY).await {
            match strays {
                Ok(strays) => found.logs.extend(strays.into_iter().map(|stray| (id, stray))),
                Err(why) => found.incomplete = Some(why),
            }
        }
        found
    }

    /// The assignment of the new topic `name` if it adopts all logs of this id.
    pub(in crate::broker) async fn adoption(
        self: &Arc<Self>,
        topic_id: &str,
        name: &TopicName,
    ) -> Result<(TopicId, Adoption), ApiError> {
        let id: TopicId =
            topic_id.parse().map_err(|_| ApiError::invalid(format!("{topic_id:?} is not a topic id")))?;
        let deleted = match self.image().topics.get(&id) {
            Some(topic) if topic.deleting => Some(self.when_kept_by_all(id).await?),
            Some(_) => {
                return Err(ApiError::invalid(format!("topic {id} exists in etcd: its logs are in use")));
            }
            None => None,
        };
        let strays = self.find_strays().await;
        if let Some(why) = strays.incomplete {
            // That broker may have the most complete copy.
            return Err(ApiError::invalid(why));
        }
        let strays = of_topic(&strays.logs, id);
        if let Some(deleted) = deleted {
            return Ok((id, undelete::adoption(&deleted, id, &strays)?));
        }
        let keeps_name = |stray: &StrayLog| !stray.is_open || stray.topic.as_ref() == Some(name);
        if let Some((broker, stray)) = strays.iter().find(|(_, stray)| !keeps_name(stray)) {
            let old = stray.topic.as_ref().map_or("", |name| name.as_str());
            return Err(ApiError::invalid(format!(
                "broker {broker} has the logs open as {old:?}: restart it, or adopt them under that name"
            )));
        }
        Ok((id, adopt(&strays)?))
    }
}

fn of_topic(strays: &[(BrokerId, StrayLog)], id: TopicId) -> Vec<&(BrokerId, StrayLog)> {
    strays.iter().filter(|(_, stray)| stray.topic_id == Some(id)).collect()
}

/// Places each partition on the brokers that have a copy of it.
fn adopt(strays: &[&(BrokerId, StrayLog)]) -> Result<Adoption, ApiError> {
    let mut copies: BTreeMap<i32, BTreeMap<BrokerId, Extent>> = BTreeMap::new();
    for (broker, stray) in strays {
        let extent =
            copies.entry(stray.partition).or_default().entry(*broker).or_insert_with(|| stray.extent());
        *extent = stray.extent().max(*extent);
    }
    if copies.is_empty() {
        return Err(ApiError::invalid("no registered broker has logs of this topic id"));
    }
    if let Some(missing) = (0..).zip(copies.keys()).find(|(expected, found)| expected != *found) {
        return Err(ApiError::invalid(format!(
            "no registered broker has a log of partition {}: start the broker that has it",
            missing.0
        )));
    }
    let newest = copies.values().flat_map(BTreeMap::values).map(|extent| extent.leader_epoch.get()).max();
    let assignment = copies.into_iter().map(|(partition, copies)| by_extent(partition, copies)).collect();
    let leader_epoch = LeaderEpoch(newest.unwrap_or(-1).saturating_add(1));
    Ok(Adoption { assignment, leader_epoch, configs: BTreeMap::new(), replaces_revision: 0 })
}

/// Sorts the brokers, the most complete copy first. Brokers with equal copies alternate as leader from partition to partition.
fn by_extent(partition: i32, copies: BTreeMap<BrokerId, Extent>) -> Vec<BrokerId> {
    let mut copies: Vec<(BrokerId, Extent)> = copies.into_iter().collect();
    copies.sort_by_key(|(_, extent)| std::cmp::Reverse(*extent));
    let best = copies.first().map(|(_, extent)| *extent);
    let equal = copies.iter().take_while(|(_, extent)| Some(*extent) == best).count();
    if let Some(equal) = copies.get_mut(..equal).filter(|equal| !equal.is_empty()) {
        let by = usize::try_from(partition).unwrap_or(0) % equal.len();
        equal.rotate_left(by);
    }
    copies.into_iter().map(|(broker, _)| broker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stray(broker: i32, partition: i32, epoch: i32, end: i64) -> (BrokerId, StrayLog) {
        let log = StrayLog {
            topic: None,
            topic_id: None,
            partition,
            directory: String::new(),
            size_bytes: 0,
            leader_epoch: LeaderEpoch(epoch),
            end_offset: Offset::new(end).unwrap(),
            is_open: false,
            is_of_deleted_topic: false,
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
        let adoption = adopt(&all(&strays)).unwrap();
        assert_eq!(assignment(&adoption), [[3, 2, 1]]);
        assert_eq!(adoption.leader_epoch, LeaderEpoch(6));
    }

    #[test]
    fn brokers_with_equal_copies_share_leaderships() {
        let strays: Vec<_> =
            (0..4).flat_map(|partition| [1, 2].map(|broker| stray(broker, partition, 0, 5))).collect();
        assert_eq!(assignment(&adopt(&all(&strays)).unwrap()), [[1, 2], [2, 1], [1, 2], [2, 1]]);
    }

    #[test]
    fn topic_with_missing_partition_is_not_adopted() {
        assert!(adopt(&[]).is_err());
        let refused = adopt(&all(&[stray(1, 0, 0, 1), stray(1, 2, 0, 1)])).unwrap_err();
        assert!(refused.to_string().contains("partition 1"), "{refused}");
    }
}

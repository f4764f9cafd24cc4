//! Chooses the replicas of a topic's partitions for another replication factor or other brokers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::Location;
use serde::de::DeserializeOwned;

use super::configs::Resource;
use super::reports::ReportError;
use super::{AdminError, topic_name};
use crate::BrokerConn;
use crate::messages::metadata_request::MetadataRequestTopic;
use crate::messages::{DescribeConfigsRequest, MetadataRequest, MetadataResponse};
use crate::reports::{DAMAGED, NODES, OFFLINE_BROKERS, Report};

pub const MIN_IN_SYNC: &str = "min.insync.replicas";

/// A broker that may get replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub id: i32,
    pub location: Location,
}

impl Candidate {
    /// The brokers of `metadata`, with the nodes that `peer` knows. If it is Apache Kafka or refuses the
    /// user, they have none.
    pub async fn all_in(metadata: &MetadataResponse, peer: &mut BrokerConn) -> Vec<Self> {
        let running = metadata.brokers.iter().map(|broker| broker.node_id.0).collect();
        let mut nodes = ask(peer, running, NODES).await.unwrap_or_default();

        let brokers = metadata.brokers.iter().map(|broker| {
            let id = broker.node_id.0;
            let rack = broker.rack.as_ref().map(ToString::to_string);
            Self { id, location: Location { rack, node: nodes.remove(&id) } }
        });
        brokers.collect()
    }

    /// The brokers for a topic with the `current` replicas that is to have `factor` of them. If the `running`
    /// brokers are too few, offline brokers are added, and the reassignment waits until they return.
    pub async fn enough_for(
        factor: usize,
        running: &[Self],
        current: &BTreeMap<i32, Vec<i32>>,
        peer: &mut BrokerConn,
    ) -> Vec<Self> {
        let missing = factor.saturating_sub(running.len());
        if missing == 0 {
            return running.to_vec();
        }

        let ids: Vec<_> = running.iter().map(|broker| broker.id).collect();
        let mut offline = ask(peer, ids.clone(), OFFLINE_BROKERS).await.unwrap_or_default();
        offline.retain(|id| !ids.contains(id));
        // A broker that has replicas already keeps them, which saves their copies.
        offline.sort_by_key(|id| Reverse(current.values().filter(|replicas| replicas.contains(id)).count()));

        // Each partition needs all of these brokers, so their locations decide nothing.
        let added = offline.into_iter().take(missing).map(|id| Self { id, location: Location::default() });
        running.iter().cloned().chain(added).collect()
    }
}

/// Reads a report of `peer`, which is one of the `running` brokers. `None` if it is Apache Kafka, or
/// refuses the user.
async fn ask<T: DeserializeOwned>(peer: &mut BrokerConn, running: Vec<i32>, report: Report<T>) -> Option<T> {
    // A broker reports only under its own id, which a connection does not tell.
    let all = running.into_iter().map(|id| Resource::Broker(id).query(Some(&[report.name])));
    let request = DescribeConfigsRequest::default().with_resources(all.collect());
    let response = peer.call(&request).await.ok()?;

    let entries = response.results.iter().flat_map(|result| &result.configs);
    entries.flat_map(|entry| &entry.value).find_map(|value| report.decode(value).ok())
}

/// The replicas of a topic that a lower replication factor removes first. Each is a partition index with a
/// broker id.
#[derive(Debug, Default)]
pub struct Unhealthy {
    out_of_sync: BTreeSet<(i32, i32)>,
    damaged: BTreeSet<(i32, i32)>,
}

impl Unhealthy {
    /// Asks `peer` about a topic. If it is Apache Kafka, or the user may not read the topic's
    /// configuration, no damage is known.
    pub async fn of(topic: &str, peer: &mut BrokerConn) -> Result<Self, AdminError> {
        let asked = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request =
            MetadataRequest::default().with_allow_auto_topic_creation(false).with_topics(Some(vec![asked]));
        let metadata = peer.call(&request).await?;

        let mut unhealthy = Self::default();
        for partition in metadata.topics.iter().flat_map(|topic| &topic.partitions) {
            let behind = partition.replica_nodes.iter().filter(|id| !partition.isr_nodes.contains(id));
            unhealthy.out_of_sync.extend(behind.map(|id| (partition.partition_index, id.0)));
        }

        let report = peer.report(&Resource::Topic(topic.to_owned()), &DAMAGED, &()).await;
        let damaged = ReportError::unless_unanswered(report)?.ok();
        unhealthy.damaged.extend(damaged.into_iter().flatten().map(|it| (it.partition, it.broker.get())));
        Ok(unhealthy)
    }

    /// The `wanted` healthiest of `replicas`, in their order. A damaged replica comes before one that is out
    /// of sync, because it has the newest records.
    fn healthiest(&self, partition: i32, mut replicas: Vec<i32>, wanted: usize) -> Vec<i32> {
        let mut best = replicas.clone();
        best.sort_by_key(|id| {
            (self.out_of_sync.contains(&(partition, *id)), self.damaged.contains(&(partition, *id)))
        });
        best.truncate(wanted);

        replicas.retain(|id| best.contains(id));
        replicas
    }
}

/// Returns the new replicas of each partition. Replicas on one of `brokers` stay, as far as `factor` allows.
/// The others are placed on the brokers with the fewest replicas of the topic, in racks and on nodes without
/// a replica first. Without `factor` each partition keeps its number.
pub fn place(
    current: &BTreeMap<i32, Vec<i32>>,
    brokers: &[Candidate],
    factor: Option<usize>,
) -> Result<BTreeMap<i32, Vec<i32>>, String> {
    place_keeping_healthy(current, brokers, factor, &Unhealthy::default())
}

/// Returns the new replicas of each partition, by the rules of [`place`]. A partition that gets fewer
/// replicas loses its `unhealthy` replicas first.
pub fn place_keeping_healthy(
    current: &BTreeMap<i32, Vec<i32>>,
    brokers: &[Candidate],
    factor: Option<usize>,
    unhealthy: &Unhealthy,
) -> Result<BTreeMap<i32, Vec<i32>>, String> {
    let is_candidate = |id: &i32| brokers.iter().any(|broker| broker.id == *id);
    let mut placed: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for (partition, replicas) in current {
        let wanted = factor.unwrap_or(replicas.len());
        if wanted > brokers.len() {
            return Err(format!("{wanted} replicas need {wanted} brokers, and there are {}", brokers.len()));
        }
        let on_candidates = replicas.iter().copied().filter(is_candidate).collect();
        placed.insert(*partition, unhealthy.healthiest(*partition, on_candidates, wanted));
    }
    let partitions: Vec<i32> = placed.keys().copied().collect();
    for partition in partitions {
        let before = current.get(&partition).map_or(&[][..], Vec::as_slice);
        let wanted = factor.unwrap_or(before.len());
        let mut replicas = placed.remove(&partition).unwrap_or_default();
        while replicas.len() < wanted {
            let Some(next) = next_replica(&placed, &replicas, brokers) else { break };
            replicas.push(next);
        }
        if replicas.first() != before.first() {
            // The preferred leader is new: choose the broker that leads the fewest partitions.
            let leads = |id: &i32| placed.values().filter(|replicas| replicas.first() == Some(id)).count();
            if let Some((position, _)) = replicas.iter().enumerate().min_by_key(|(_, id)| leads(id)) {
                replicas.swap(0, position);
            }
        }
        placed.insert(partition, replicas);
    }
    Ok(placed)
}

/// Returns a warning if a partition with this many replicas needs all of them for a write. There is no
/// warning unless `min.insync.replicas` is above 1: a user who chooses one replica knows that there is no
/// redundancy.
pub fn min_isr_warning(replicas: usize, min_in_sync: usize) -> Option<String> {
    (min_in_sync > 1 && replicas <= min_in_sync).then(|| {
        format!(
            "with replication factor {replicas} and {MIN_IN_SYNC}={min_in_sync}, writes with acks=all fail \
             while one of its brokers is down or restarts; give it {} replicas, or lower {MIN_IN_SYNC}",
            min_in_sync + 1
        )
    })
}

/// The best broker for one more replica of a partition that has `replicas`.
fn next_replica(placed: &BTreeMap<i32, Vec<i32>>, replicas: &[i32], brokers: &[Candidate]) -> Option<i32> {
    let used =
        || brokers.iter().filter(|broker| replicas.contains(&broker.id)).map(|broker| &broker.location);
    let load = |id: i32| placed.values().flatten().filter(|replica| **replica == id).count();
    let free = brokers.iter().filter(|broker| !replicas.contains(&broker.id));
    free.min_by_key(|Candidate { id, location }| {
        let same_rack = location.rack.is_some() && used().any(|other| other.rack == location.rack);
        (same_rack, location.on_same_node(used()), load(*id), *id)
    })
    .map(|broker| broker.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(racks: &[Option<&str>]) -> Vec<Candidate> {
        (1..)
            .zip(racks)
            .map(|(id, rack)| Candidate { id, location: Location::of(rack.unwrap_or(""), "") })
            .collect()
    }

    fn replicas(lists: &[&[i32]]) -> BTreeMap<i32, Vec<i32>> {
        (0..).zip(lists).map(|(partition, ids)| (partition, ids.to_vec())).collect()
    }

    #[test]
    fn added_replicas_go_to_other_racks_and_to_brokers_with_the_fewest() {
        let current = replicas(&[&[1], &[2], &[3]]);
        let after =
            place(&current, &brokers(&[Some("a"), Some("a"), Some("b"), Some("b")]), Some(2)).unwrap();
        assert_eq!(after, replicas(&[&[1, 4], &[2, 3], &[3, 1]]));
        let all = place(&current, &brokers(&[None; 4]), Some(4)).unwrap();
        assert!(all.values().all(|replicas| replicas.len() == 4));
        assert!(all.iter().all(|(partition, replicas)| replicas[0] == current[partition][0]));
    }

    #[test]
    fn removed_brokers_are_replaced_and_leaderships_are_spread() {
        let current = replicas(&[&[9, 1], &[9, 2], &[1, 9], &[9, 8]]);
        let after = place(&current, &brokers(&[None; 3]), None).unwrap();
        assert!(after.values().all(|replicas| replicas.len() == 2 && replicas.iter().all(|id| *id <= 3)));
        assert!(after[&0].contains(&1) && after[&1].contains(&2) && after[&2][0] == 1);
        let leads = |id: i32| after.values().filter(|replicas| replicas[0] == id).count();
        assert!((1..=3).all(|id| leads(id) <= 2), "{after:?}");
    }

    #[test]
    fn fewer_replicas_lose_those_that_are_out_of_sync_and_then_the_damaged_ones() {
        let current = replicas(&[&[1, 2, 3]]);
        let unhealthy = Unhealthy { out_of_sync: [(0, 2)].into(), damaged: [(0, 1)].into() };
        let kept =
            |factor| place_keeping_healthy(&current, &brokers(&[None; 3]), Some(factor), &unhealthy).unwrap();
        assert_eq!(kept(2), replicas(&[&[1, 3]]));
        assert_eq!(kept(1), replicas(&[&[3]]));
    }

    #[test]
    fn fewer_replicas_keep_the_first_and_too_many_are_refused() {
        let current = replicas(&[&[3, 2, 1]]);
        assert_eq!(place(&current, &brokers(&[None; 3]), Some(1)).unwrap(), replicas(&[&[3]]));
        assert!(place(&current, &brokers(&[None; 3]), Some(4)).unwrap_err().contains("there are 3"));
    }
}

//! Tracks brokers that died recently or may be dead, and decides whether a response that names leaders waits for an election. Pure.
//!
//! A client that loses its connection to a leader requests the new leader from another broker within milliseconds. If the response names
//! the old leader again, the client retries only after its own pause: `topic.metadata.refresh.fast.interval.ms` and up to a second in
//! librdkafka, `retry.backoff.ms` in Java. The response is therefore delayed until the election is over, normally about 10 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};
use crate::types::{BrokerId, TopicId};

/// Longest delay of a response.
pub const HOLD_MAX: Duration = Duration::from_millis(100);

/// Brokers that died recently, and registrations of brokers that may be dead.
#[derive(Debug, Clone, Default)]
pub struct AbsentBrokers {
    image: Arc<ClusterImage>,
    /// Registrations whose connection closed and that have not responded since.
    suspected: BTreeSet<ReplicaEntry>,
    /// Brokers whose registration ended without a controlled shutdown: the time, and the last registration.
    died: BTreeMap<BrokerId, (Duration, Arc<BrokerImage>)>,
}

impl AbsentBrokers {
    /// Applies a newer image. Forgets brokers that died more than `kept` ago.
    pub fn observe(&mut self, image: &Arc<ClusterImage>, now: Duration, kept: Duration) {
        self.died.retain(|_, (at, _)| now.saturating_sub(*at) < kept);
        if Arc::ptr_eq(&self.image, image) {
            return;
        }
        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        let ended = |broker: &&Arc<BrokerImage>| {
            let stopped = broker.stopping || image.stopped.get(&broker.id) == Some(&broker.epoch);
            !stopped && !image.is_registered(ReplicaEntry { id: broker.id, epoch: broker.epoch })
        };
        self.died.extend(before.brokers.values().filter(ended).map(|one| (one.id, (now, Arc::clone(one)))));
        self.suspected.retain(|entry| image.is_registered(*entry));
    }

    /// Records that the connection to this broker closed. Whether its process is dead is known within milliseconds.
    pub fn suspect(&mut self, entry: ReplicaEntry) {
        self.suspected.insert(entry);
    }

    /// Records that the broker responds, or that its state is unknown.
    pub fn clear(&mut self, entry: ReplicaEntry) {
        self.suspected.remove(&entry);
    }

    /// Brokers that died recently and did not return. They stay in the list of brokers that clients get: librdkafka ends its thread for a
    /// broker that is missing there, and moves that broker's partitions only at its next metadata refresh.
    pub fn died(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        let away = |(_, broker): &&(Duration, Arc<BrokerImage>)| !self.image.brokers.contains_key(&broker.id);
        self.died.values().filter(away).map(|(_, broker)| broker)
    }

    /// Returns the leaders, except `me`, of partitions in `topics` (`None`: all topics) that another replica can take over.
    pub fn replaceable_leaders(&self, topics: Option<&[TopicId]>, me: BrokerId) -> BTreeSet<ReplicaEntry> {
        let mut leaders = BTreeSet::new();
        for state in self.partitions(topics) {
            if let Some(leader) = state.leader.filter(|leader| leader.id != me && !leaders.contains(leader))
                && self.has_successor(state, leader)
            {
                leaders.insert(leader);
                if leaders.len() + 1 >= self.image.brokers.len() && self.died.is_empty() {
                    break;
                }
            }
        }
        leaders
    }

    /// Whether a response about `topics` (`None`: all topics) is still delayed `waited` after the request: a leader is dead or may be, and
    /// another replica can take over. Without etcd no replica can.
    pub fn is_held(&self, topics: Option<&[TopicId]>, waited: Duration, etcd_reachable: bool) -> bool {
        let is_undecided = |state: &Arc<PartitionImage>| {
            state.leader.is_some_and(|leader| self.is_absent(leader) && self.has_successor(state, leader))
        };
        waited < HOLD_MAX
            && etcd_reachable
            && !(self.suspected.is_empty() && self.died.is_empty())
            && self.partitions(topics).any(is_undecided)
    }

    fn partitions(&self, topics: Option<&[TopicId]>) -> impl Iterator<Item = &Arc<PartitionImage>> {
        self.image.topics_or_all(topics).filter(|topic| !topic.deleting).flat_map(|topic| &topic.partitions)
    }

    fn is_absent(&self, leader: ReplicaEntry) -> bool {
        let died = self.died.get(&leader.id);
        self.suspected.contains(&leader) || died.is_some_and(|(_, broker)| broker.epoch == leader.epoch)
    }

    /// Whether another replica from the ISR or ELR is registered and can take over.
    fn has_successor(&self, state: &PartitionImage, leader: ReplicaEntry) -> bool {
        state.isr.iter().chain(&state.elr).any(|entry| {
            let live = self.image.brokers.get(&entry.id);
            entry.id != leader.id
                && state.replicas.contains(&entry.id)
                && self.image.replica_data(*entry) == ReplicaData::Intact
                && live.is_some_and(|live| !live.stopping)
                && !self.suspected.contains(entry)
        })
    }
}

#[cfg(test)]
#[path = "absent_tests.rs"]
mod tests;

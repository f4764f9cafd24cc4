//! Tracks brokers that died recently or may be dead, and decides whether a response that names leaders waits
//! for an election. This module does no I/O.
//!
//! A client that loses its connection to a leader requests the new leader from another broker within
//! milliseconds. If the response names the old leader again, the client retries only after its own pause:
//! `topic.metadata.refresh.fast.interval.ms` and up to a second in librdkafka, `retry.backoff.ms` in Java.
//! The response is therefore delayed until the election is over, normally about 10 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerId, Moment, TopicId};
use ketcd_metadata::image::{BrokerImage, ClusterImage, PartitionImage, ReplicaData, ReplicaEntry};

/// Longest delay of a response.
pub const HOLD_MAX: Duration = Duration::from_millis(100);

/// Brokers that died recently, and registrations of brokers that may be dead.
#[derive(Debug, Clone, Default)]
pub struct AbsentBrokers {
    image: Arc<ClusterImage>,
    /// Registrations whose connection closed and that have not responded since.
    suspected: BTreeSet<ReplicaEntry>,
    /// Brokers whose registration ended without a controlled shutdown.
    died: BTreeMap<BrokerId, Death>,
}

#[derive(Debug, Clone)]
struct Death {
    at: Moment,
    last_registration: Arc<BrokerImage>,
}

impl AbsentBrokers {
    /// Applies a newer image. Forgets brokers that died more than `kept` ago.
    pub fn observe(&mut self, image: &Arc<ClusterImage>, now: Moment, kept: Duration) {
        self.died.retain(|_, death| now - death.at < kept);
        if Arc::ptr_eq(&self.image, image) {
            return;
        }

        let before = std::mem::replace(&mut self.image, Arc::clone(image));
        for broker in before.brokers.values() {
            let has_stopped = broker.stopping || image.stopped.get(&broker.id) == Some(&broker.epoch);
            if !has_stopped && !image.is_registered(ReplicaEntry { id: broker.id, epoch: broker.epoch }) {
                self.died.insert(broker.id, Death { at: now, last_registration: Arc::clone(broker) });
            }
        }
        self.suspected.retain(|entry| image.is_registered(*entry));
    }

    /// Records that the connection to this broker closed. Whether its process is dead is known within
    /// milliseconds.
    pub fn suspect(&mut self, entry: ReplicaEntry) {
        self.suspected.insert(entry);
    }

    /// Records that the broker responds, or that its state is unknown.
    pub fn clear(&mut self, entry: ReplicaEntry) {
        self.suspected.remove(&entry);
    }

    /// Brokers that died recently and did not return. They stay in the list of brokers that clients get:
    /// librdkafka ends its thread for a broker that is missing there, and moves that broker's partitions only
    /// at its next metadata refresh.
    pub fn died(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        let dead = self.died.values().map(|death| &death.last_registration);
        dead.filter(|broker| !self.image.brokers.contains_key(&broker.id))
    }

    /// Returns the leaders, except `me`, of partitions in `topics` (`None`: all topics) that another replica
    /// can take over.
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

    /// Whether a response about `topics` (`None`: all topics) is still delayed `waited` after the request: a
    /// leader is dead or may be, and another replica can take over. Without etcd no replica can.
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
        self.suspected.contains(&leader)
            || died.is_some_and(|death| death.last_registration.epoch == leader.epoch)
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
mod tests {
    use std::time::Duration;

    use ketcd_base::types::{BrokerEpoch, LeaderEpoch};
    use uuid::Uuid;

    use super::*;

    const TOPIC: u128 = 1;
    const KEPT: Duration = Duration::from_secs(5);
    const ME: BrokerId = BrokerId(3);

    /// Broker n has broker epoch 10 n.
    fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(i64::from(id) * 10) }
    }

    fn topic() -> TopicId {
        TopicId::new(Uuid::from_u128(TOPIC)).unwrap()
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// One topic whose partitions have these replicas: the first one leads, all are in sync.
    fn image(live: &[i32], partitions: &[&[i32]]) -> Arc<ClusterImage> {
        let mut image = ClusterImage::default();
        live.iter().for_each(|id| image.put_broker(entry(*id)));
        let assigned = |ids: &&[i32]| PartitionImage::assigned(ids.iter().map(|id| entry(*id)).collect());
        image.put_topic(topic(), 1, partitions.iter().map(assigned).collect());
        Arc::new(image)
    }

    fn after(images: &[Arc<ClusterImage>]) -> AbsentBrokers {
        let mut absent = AbsentBrokers::default();
        for image in images {
            absent.observe(image, Moment::from_millis(0), KEPT);
        }
        absent
    }

    fn is_held(absent: &AbsentBrokers) -> bool {
        let about_all = absent.is_held(None, ms(0), true);
        assert_eq!(absent.is_held(Some(&[topic()]), ms(0), true), about_all);
        about_all
    }

    #[test]
    fn response_is_delayed_from_closed_connection_until_new_leader_is_elected() {
        let partitions: &[&[i32]] = &[&[1, 2, 3]];
        let mut absent = after(&[image(&[1, 2, 3], partitions)]);
        assert!(!is_held(&absent), "no broker is suspected");
        absent.suspect(entry(1));
        assert!(is_held(&absent), "its connection closed");
        absent.observe(&image(&[2, 3], partitions), Moment::from_millis(1), KEPT);
        assert!(is_held(&absent), "its session ended, and no new leader is elected yet");
        let mut elected = ClusterImage::clone(&image(&[2, 3], partitions));
        let assigned = PartitionImage::assigned(vec![entry(1), entry(2), entry(3)]);
        let state = PartitionImage { leader: Some(entry(2)), leader_epoch: LeaderEpoch(1), ..assigned };
        elected.put_topic(topic(), 1, vec![state]);
        absent.observe(&Arc::new(elected), Moment::from_millis(2), KEPT);
        assert!(!is_held(&absent));
    }

    #[test]
    fn response_delay_is_limited_and_requires_etcd() {
        let mut absent = after(&[image(&[1, 2], &[&[1, 2]])]);
        absent.suspect(entry(1));
        assert!(absent.is_held(None, HOLD_MAX - ms(1), true));
        assert!(!absent.is_held(None, HOLD_MAX, true));
        assert!(!absent.is_held(None, ms(0), false));
        assert!(!absent.is_held(Some(&[]), ms(0), true), "no topic was asked for");
    }

    #[test]
    fn response_is_not_delayed_if_no_other_replica_can_take_over() {
        for partitions in [&[[1].as_slice()], &[[1, 4].as_slice()]] {
            let mut absent = after(&[image(&[1, 2, 3], partitions)]);
            absent.suspect(entry(1));
            assert!(!is_held(&absent), "{partitions:?}");
            absent.observe(&image(&[2, 3], partitions), Moment::from_millis(1), KEPT);
            assert!(!is_held(&absent), "{partitions:?}");
        }
        let mut absent = after(&[image(&[1, 2, 3], &[&[1, 2]])]);
        absent.suspect(entry(1));
        absent.suspect(entry(2));
        assert!(!is_held(&absent), "both may be dead");
    }

    #[test]
    fn response_is_not_delayed_if_suspected_leader_responds_again() {
        let mut absent = after(&[image(&[1, 2], &[&[1, 2]])]);
        absent.suspect(entry(1));
        absent.clear(entry(1));
        assert!(!is_held(&absent));
    }

    #[test]
    fn response_is_not_delayed_once_leader_has_been_dead_for_long() {
        let partitions: &[&[i32]] = &[&[1, 2]];
        let mut absent = after(&[image(&[1, 2], partitions), image(&[2], partitions)]);
        assert!(is_held(&absent));
        absent.observe(&image(&[2], partitions), Moment::after_boot(KEPT), KEPT);
        assert!(!is_held(&absent), "no quick election is expected any more");
    }

    #[test]
    fn recently_dead_broker_stays_listed_unless_it_shut_down_in_order() {
        let ids = |absent: &AbsentBrokers| absent.died().map(|broker| broker.id.get()).collect::<Vec<_>>();
        let mut first = ClusterImage::clone(&image(&[1, 2, 3], &[]));
        let stopping = BrokerImage { stopping: true, ..BrokerImage::of(BrokerId(2), entry(2).epoch) };
        first.brokers.insert(BrokerId(2), Arc::new(stopping));
        let mut absent = after(&[Arc::new(first), image(&[3], &[])]);
        assert_eq!(ids(&absent), [1]);
        absent.observe(&image(&[3], &[]), Moment::after_boot(KEPT - ms(1)), KEPT);
        assert_eq!(ids(&absent), [1]);
        absent.observe(&image(&[3], &[]), Moment::after_boot(KEPT), KEPT);
        assert_eq!(ids(&absent), [0; 0]);
        let absent = after(&[image(&[1], &[]), image(&[], &[]), image(&[1], &[])]);
        assert_eq!(ids(&absent), [0; 0], "it came back");
    }

    #[test]
    fn broker_that_shut_down_between_two_images_is_not_listed() {
        let mut last = ClusterImage::clone(&image(&[1], &[]));
        last.stopped.insert(BrokerId(2), entry(2).epoch);
        let absent = after(&[image(&[1, 2, 3], &[]), Arc::new(last)]);
        assert_eq!(absent.died().map(|broker| broker.id.get()).collect::<Vec<_>>(), [3]);
    }

    #[test]
    fn only_leaders_that_another_replica_can_replace_are_returned() {
        let absent = after(&[image(&[1, 2, 3], &[&[1, 2], &[2], &[3, 1], &[1, 3]])]);
        assert_eq!(absent.replaceable_leaders(None, ME), BTreeSet::from([entry(1)]));
        assert!(absent.replaceable_leaders(Some(&[]), ME).is_empty());
    }
}

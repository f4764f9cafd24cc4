//! Spreads the replicas of each topic, so that one busy topic does not load one broker.
//!
//! A broker's *share* of a topic is the topic's replicas divided by the brokers, rounded up. A broker that
//! has more than its share exchanges one of them for a replica of another topic, so the totals stay as they
//! are. The moves that even out the disks never go beyond a share, so plans do not move replicas back and
//! forth.

use std::collections::BTreeSet;

use ketcd_base::types::{BrokerId, TopicId};

use super::Draft;

impl Draft<'_> {
    pub(super) fn topic_of(&self, index: usize) -> TopicId {
        self.partitions.get(index).map_or(TopicId::ZERO, |placed| placed.topic)
    }

    fn share_of(&self, topic: TopicId) -> usize {
        let replicas: usize = self.takers().map(|id| self.topic_count(topic, id)).sum();
        replicas.div_ceil(self.takers().count().max(1))
    }

    /// Whether the broker `to` can take a replica of the partition at `index` within its share of that topic.
    pub(super) fn is_within_share(&self, index: usize, to: BrokerId) -> bool {
        let topic = self.topic_of(index);
        self.topic_count(topic, to) < self.share_of(topic)
    }

    /// Exchanges the replicas that brokers have beyond their share of a topic.
    pub(super) fn exchange_between_topics(&mut self) {
        let mut exhausted = BTreeSet::new();
        for index in 0..self.partitions.len() {
            let topic = self.topic_of(index);
            for from in self.replicas_of(index).to_vec() {
                let has_too_many = self.takers().any(|id| id == from)
                    && self.topic_count(topic, from) > self.share_of(topic);
                if has_too_many && let Some((to, returned)) = self.exchange_for(index, from, &mut exhausted) {
                    self.replace(index, from, to);
                    self.replace(returned, to, from);
                }
            }
        }
    }

    /// Finds a broker that takes the replica of the partition at `index` on `from`, and the partition that it
    /// gives in return. `exhausted` has the pairs of brokers of which the second has nothing to give.
    fn exchange_for(
        &self,
        index: usize,
        from: BrokerId,
        exhausted: &mut BTreeSet<(BrokerId, BrokerId)>,
    ) -> Option<(BrokerId, usize)> {
        let mut takers: Vec<_> = self
            .takers()
            .filter(|to| self.is_within_share(index, *to) && self.may_move(index, from, *to))
            .collect();
        takers.sort_by_key(|to| self.topic_count(self.topic_of(index), *to));

        takers.into_iter().find_map(|to| {
            if exhausted.contains(&(from, to)) {
                return None;
            }
            // A replica of a similar size keeps the disks as even as they are.
            let may_return = |other| self.is_within_share(other, from) && self.may_move(other, to, from);
            let returned = self.nearest_in_size(to, self.size_of(index), u64::MAX, may_return);
            if returned.is_none() {
                exhausted.insert((from, to));
            }
            Some((to, returned?))
        })
    }
}

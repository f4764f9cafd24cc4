//! Evens out the number of replicas per broker, in total and as far as possible for each topic.

use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};

use ketcd_base::types::{BrokerId, TopicId};

use super::Draft;

/// The move of one replica of the partition at `index`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub index: usize,
    pub from: BrokerId,
    pub to: BrokerId,
}

/// For a pair of brokers and a topic: how many more replicas of the topic the first broker has, and the
/// partitions that may move to the second. The last partition moves first.
type TopicImbalance = (isize, TopicId, Vec<usize>);
type Movable = BTreeMap<(BrokerId, BrokerId), BinaryHeap<TopicImbalance>>;

impl Draft<'_> {
    /// Moves replicas from brokers with many to brokers with few, as long as that makes them more even.
    pub(super) fn even_replicas(&mut self) {
        // A move may make others possible, so this repeats until a round finds none.
        while !self.even_round().is_empty() {}
    }

    pub(super) fn even_round(&mut self) -> Vec<Step> {
        let mut movable = Movable::new();
        let mut steps = Vec::new();
        while let Some(step) = self.next_even(&mut movable) {
            self.replace(step.index, step.from, step.to);
            steps.push(step);
        }
        steps
    }

    fn next_even(&self, movable: &mut Movable) -> Option<Step> {
        let mut brokers: Vec<(usize, BrokerId)> = self.takers().map(|id| (self.count_of(id), id)).collect();
        brokers.sort_unstable();
        let pairs = brokers.iter().rev().flat_map(|from| brokers.iter().map(move |to| (*from, *to)));
        let mut uneven = pairs.filter(|((many, _), (few, _))| *many >= few + 2);
        uneven.find_map(|((_, from), (_, to))| {
            let movable = movable.entry((from, to)).or_insert_with(|| self.movable(from, to));
            Some(Step { index: self.best_to_move(movable, from, to)?, from, to })
        })
    }

    fn movable(&self, from: BrokerId, to: BrokerId) -> BinaryHeap<TopicImbalance> {
        let mut topics: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (index, placed) in self.partitions.iter().enumerate().rev() {
            if self.may_move(index, from, to) {
                topics.entry(placed.topic).or_default().push(index);
            }
        }
        topics.into_iter().map(|(topic, indexes)| (self.excess(topic, from, to), topic, indexes)).collect()
    }

    /// The best partition to move: from the topic with the largest excess of replicas on `from` over `to`.
    fn best_to_move(
        &self,
        movable: &mut BinaryHeap<TopicImbalance>,
        from: BrokerId,
        to: BrokerId,
    ) -> Option<usize> {
        while let Some(mut best) = movable.peek_mut() {
            let (noted, topic, indexes) = &mut *best;
            let excess = self.excess(*topic, from, to);
            if excess < *noted {
                // Partitions of this topic have moved since: update its position in the heap.
                *noted = excess;
                continue;
            }
            match indexes.pop() {
                Some(index) if self.may_move(index, from, to) => return Some(index),
                Some(_) => {}
                None => drop(PeekMut::pop(best)),
            }
        }
        None
    }

    /// How many more replicas of a topic one broker has than another.
    fn excess(&self, topic: TopicId, from: BrokerId, to: BrokerId) -> isize {
        self.topic_count(topic, from).cast_signed() - self.topic_count(topic, to).cast_signed()
    }
}

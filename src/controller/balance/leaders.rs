//! Balances preferred leaders by changing the order of replicas. Nothing is copied.
//!
//! Even totals are not enough, because one topic may have most of the traffic. So each topic is evened out on
//! its own first. The totals are then evened out with the leaderships that keep their topic as even as it is,
//! and only at last with any others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ketcd_base::types::{BrokerId, TopicId};

type Replicas = Vec<Vec<BrokerId>>;

/// Reorders the replicas so that the brokers in `takers` are preferred leaders of equally many partitions, in
/// total and as far as possible in each topic. `topics` has the topic of each partition, or `None` for one
/// that is neither changed nor counted.
///
/// The order stays as it is unless the new one is better, so that a rebalance ends.
pub(super) fn even(takers: &BTreeSet<BrokerId>, mut best: Replicas, topics: &[Option<TopicId>]) -> Replicas {
    let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (index, topic) in topics.iter().enumerate() {
        if let Some(topic) = topic {
            by_topic.entry(*topic).or_default().push(index);
        }
    }
    let all: Vec<usize> = by_topic.values().flatten().copied().collect::<BTreeSet<_>>().into_iter().collect();

    let unevenness = |replicas: &mut Replicas| Order::new(takers, replicas, topics, &all).unevenness();
    loop {
        let mut next = best.clone();
        for of_topic in by_topic.values().filter(|of_topic| of_topic.len() > 1) {
            Order::new(takers, &mut next, topics, of_topic).even_out();
        }
        while (Order { keeps_topics_even: true, ..Order::new(takers, &mut next, topics, &all) }).even_out() {}
        Order::new(takers, &mut next, topics, &all).even_out();

        if unevenness(&mut next) >= unevenness(&mut best) {
            return best;
        }
        best = next;
    }
}

/// The leaders of some partitions, while they are evened out.
struct Order<'a> {
    takers: &'a BTreeSet<BrokerId>,
    replicas: &'a mut [Vec<BrokerId>],
    topics: &'a [Option<TopicId>],
    /// A leadership goes only to a broker that leads less of its topic.
    keeps_topics_even: bool,
    /// The number of partitions that each broker leads, in total and by topic.
    counts: BTreeMap<BrokerId, usize>,
    topic_counts: BTreeMap<(Option<TopicId>, BrokerId), usize>,
    /// For each pair of brokers, the partitions that the first leads and the second could lead. Outdated
    /// entries are removed when they are read.
    next: BTreeMap<(BrokerId, BrokerId), Vec<usize>>,
}

impl<'a> Order<'a> {
    /// Counts the partitions at `indexes`, which are the only ones that may change.
    fn new(
        takers: &'a BTreeSet<BrokerId>,
        replicas: &'a mut [Vec<BrokerId>],
        topics: &'a [Option<TopicId>],
        indexes: &[usize],
    ) -> Self {
        let counts = takers.iter().map(|id| (*id, 0)).collect();
        let (topic_counts, next) = Default::default();
        let mut order =
            Self { takers, replicas, topics, keeps_topics_even: false, counts, topic_counts, next };
        // `next` is used from its end, so the lowest index changes first.
        indexes.iter().rev().for_each(|index| order.note(*index));
        order
    }

    /// Passes on leaderships as long as that makes the totals more even. Returns whether it has passed on
    /// any.
    fn even_out(mut self) -> bool {
        let mut has_changed = false;
        while let Some(path) = self.path() {
            path.into_iter().for_each(|(index, to)| self.pass_on(index, to));
            has_changed = true;
        }
        has_changed
    }

    /// Returns the sums of the squares of the totals and of the counts by topic. Less is more even.
    fn unevenness(&self) -> (usize, usize) {
        let square = |count: &usize| count * count;
        (self.counts.values().map(square).sum(), self.topic_counts.values().map(square).sum())
    }

    /// Returns the key under which a broker's leaderships of the topic of the partition at `index` are
    /// counted.
    fn topic_key(&self, index: usize, id: BrokerId) -> (Option<TopicId>, BrokerId) {
        (self.topics.get(index).copied().flatten(), id)
    }

    fn count(&self, id: BrokerId) -> usize {
        self.counts.get(&id).copied().unwrap_or(0)
    }

    fn leader(&self, index: usize) -> Option<BrokerId> {
        self.replicas.get(index).and_then(|replicas| replicas.first()).copied()
    }

    /// Counts a partition for its leader.
    fn note(&mut self, index: usize) {
        let Some([leader, others @ ..]) = self.replicas.get(index).map(Vec::as_slice) else { return };
        let Some(count) = self.counts.get_mut(leader) else { return };
        *count += 1;
        *self.topic_counts.entry(self.topic_key(index, *leader)).or_default() += 1;
        for other in others.iter().filter(|id| self.takers.contains(id)) {
            self.next.entry((*leader, *other)).or_default().push(index);
        }
    }

    fn pass_on(&mut self, index: usize, to: BrokerId) {
        if let Some(leader) = self.leader(index) {
            self.counts.entry(leader).and_modify(|count| *count -= 1);
            self.topic_counts.entry(self.topic_key(index, leader)).and_modify(|count| *count -= 1);
        }
        if let Some(replicas) = self.replicas.get_mut(index)
            && let Some(place) = replicas.iter().position(|id| *id == to)
        {
            replicas.swap(0, place);
        }
        self.note(index);
    }

    /// A partition that `from` leads and `to` could lead.
    fn one_between(&mut self, from: BrokerId, to: BrokerId) -> Option<usize> {
        loop {
            let index = *self.next.get(&(from, to))?.last()?;
            let of_topic = |id| self.topic_counts.get(&self.topic_key(index, id)).copied().unwrap_or(0);
            if self.leader(index) == Some(from) && (!self.keeps_topics_even || of_topic(from) > of_topic(to))
            {
                return Some(index);
            }
            self.next.get_mut(&(from, to))?.pop();
        }
    }

    /// Finds a chain of leader changes that moves one leadership from a broker with many to a broker with
    /// few. Brokers within the chain get one and give one.
    fn path(&mut self) -> Option<Vec<(usize, BrokerId)>> {
        let mut brokers: Vec<(usize, BrokerId)> =
            self.counts.iter().map(|(id, count)| (*count, *id)).collect();
        brokers.sort_unstable_by(|a, b| b.cmp(a));
        brokers.iter().find_map(|(many, from)| {
            // For each reached broker: the previous broker and the partition between them.
            let mut reached: BTreeMap<BrokerId, (BrokerId, usize)> = BTreeMap::new();
            let mut next = VecDeque::from([*from]);
            while let Some(at) = next.pop_front() {
                for (_, to) in &brokers {
                    if to != from
                        && !reached.contains_key(to)
                        && let Some(index) = self.one_between(at, *to)
                    {
                        reached.insert(*to, (at, index));
                        next.push_back(*to);
                    }
                }
            }
            let to = reached.keys().copied().min_by_key(|id| (self.count(*id), *id))?;
            if self.count(to) + 2 > *many {
                return None;
            }
            let mut path = Vec::new();
            let mut at = to;
            while let Some((by, index)) = reached.get(&at) {
                path.push((*index, at));
                at = *by;
            }
            Some(path)
        })
    }
}

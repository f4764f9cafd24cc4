//! Balances preferred leaders by changing the order of replicas. Nothing is copied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ketcd_base::types::BrokerId;

/// Reorders the replicas so that the brokers in `takers` are preferred leaders of equally many partitions.
/// Partitions for which `stays` returns true are not changed or counted.
pub(super) fn even(
    takers: &BTreeSet<BrokerId>,
    replicas: Vec<Vec<BrokerId>>,
    stays: impl Fn(usize) -> bool,
) -> Vec<Vec<BrokerId>> {
    let mut order =
        Order { takers, replicas, counts: takers.iter().map(|id| (*id, 0)).collect(), next: BTreeMap::new() };
    // `next` is used from its end, so the lowest index changes first.
    for index in (0..order.replicas.len()).rev().filter(|index| !stays(*index)) {
        order.note(index);
    }
    while let Some(path) = order.path() {
        for (index, to) in path {
            order.pass_on(index, to);
        }
    }
    order.replicas
}

struct Order<'a> {
    takers: &'a BTreeSet<BrokerId>,
    replicas: Vec<Vec<BrokerId>>,
    /// The number of partitions that each broker leads.
    counts: BTreeMap<BrokerId, usize>,
    /// For each pair of brokers, the partitions that the first leads and the second could lead. Outdated
    /// entries are removed when they are read.
    next: BTreeMap<(BrokerId, BrokerId), Vec<usize>>,
}

impl Order<'_> {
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
        for other in others.iter().filter(|id| self.takers.contains(id)) {
            self.next.entry((*leader, *other)).or_default().push(index);
        }
    }

    fn pass_on(&mut self, index: usize, to: BrokerId) {
        if let Some(count) = self.leader(index).and_then(|leader| self.counts.get_mut(&leader)) {
            *count = count.saturating_sub(1);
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
            if self.leader(index) == Some(from) {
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

//! Moves the followers of newly placed partitions until the brokers have equal shares of the topic, as far as
//! racks and nodes allow. The leaders stay where they are.
//!
//! One move is not always enough. For example, broker 1 has four replicas, broker 2 has three, and broker 3
//! has two, but broker 3 already has each partition that broker 1 follows. Broker 1 then passes a follower to
//! broker 2, and broker 2 passes a follower of another partition to broker 3. Such moves are a *chain*.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ketcd_base::types::BrokerId;

use super::{Candidate, Seat};

/// Only the followers of this many partitions at the end move, which bounds the work for a large topic. The
/// differences that earlier partitions leave are made up for by the partitions after them.
const MOVABLE_MAX: usize = 256;

/// The move of one follower of the partition at `index`.
#[derive(Clone, Copy)]
struct Move {
    index: usize,
    from: BrokerId,
    to: BrokerId,
}

struct Shares<'a, 'c> {
    seats: BTreeMap<BrokerId, Seat<'c>>,
    /// The order of the brokers that breaks ties.
    order: Vec<BrokerId>,
    partitions: &'a mut [Vec<BrokerId>],
}

/// Evens out the new `partitions`, whose replicas the `seats` have counted. Ties are broken from the seat
/// `start` on, so that the topics of a cluster do not all favour the same brokers.
pub(super) fn even_out(seats: Vec<Seat<'_>>, partitions: &mut [Vec<BrokerId>], start: usize) {
    let mut order: Vec<_> = seats.iter().map(|seat| seat.broker.id).collect();
    order.rotate_left(start.checked_rem(seats.len()).unwrap_or(0));
    let seats = seats.into_iter().map(|seat| (seat.broker.id, seat)).collect();
    let Some(partitions) = partitions.rchunks_mut(MOVABLE_MAX).next() else { return };

    // Each chain lowers the sum of the squares of the shares, so the loop ends.
    let mut shares = Shares { seats, order, partitions };
    while let Some(chain) = shares.next_chain() {
        for step in chain {
            shares.apply(step);
        }
    }
}

impl Shares<'_, '_> {
    fn share_of(&self, broker: BrokerId) -> usize {
        self.seats.get(&broker).map_or(0, |seat| seat.replicas)
    }

    /// Finds a chain from a broker to one that has at least two replicas fewer.
    fn next_chain(&self) -> Option<Vec<Move>> {
        let fewest = self.seats.values().map(|seat| seat.replicas).min()?;
        let mut givers = self.order.clone();
        givers.retain(|broker| self.share_of(*broker) >= fewest + 2);
        givers.sort_by_key(|broker| Reverse(self.share_of(*broker)));

        // A broker that was a dead end for one giver is a dead end for the givers with fewer replicas too.
        let mut visited = BTreeSet::new();
        givers.into_iter().find_map(|giver| self.chain_from(giver, &mut visited))
    }

    /// Searches breadth-first for a chain that begins at `giver`, and leads only to brokers that were not
    /// `visited` before.
    fn chain_from(&self, giver: BrokerId, visited: &mut BTreeSet<BrokerId>) -> Option<Vec<Move>> {
        if !visited.insert(giver) {
            return None;
        }

        let mut chains = VecDeque::from([(giver, Vec::new())]);
        while let Some((from, chain)) = chains.pop_front() {
            for step in self.moves_from(from) {
                // Two moves in one partition could each be allowed, and together put two replicas in a rack.
                let repeats_partition = chain.iter().any(|earlier: &Move| earlier.index == step.index);
                if repeats_partition || !visited.insert(step.to) {
                    continue;
                }

                let longer = [chain.as_slice(), &[step]].concat();
                if self.share_of(step.to) + 2 <= self.share_of(giver) {
                    return Some(longer);
                }
                chains.push_back((step.to, longer));
            }
        }
        None
    }

    /// The allowed moves of the followers on the broker `from`.
    fn moves_from(&self, from: BrokerId) -> impl Iterator<Item = Move> {
        let partitions = self.partitions.iter().enumerate();
        let followed = partitions.filter(move |(_, replicas)| replicas.iter().skip(1).any(|id| *id == from));
        followed.flat_map(move |(index, replicas)| {
            self.replacements(from, replicas).map(move |to| Move { index, from, to })
        })
    }

    /// The brokers that suit a partition with these `replicas` at least as well as its `follower` does.
    fn replacements(&self, follower: BrokerId, replicas: &[BrokerId]) -> impl Iterator<Item = BrokerId> {
        let staying = replicas.iter().filter(|id| **id != follower).filter_map(|id| self.seats.get(id));
        let staying: Vec<&Candidate> = staying.map(|seat| seat.broker).collect();
        let drawbacks = move |id: &BrokerId| self.seats.get(id).map(|seat| seat.drawbacks_beside(&staying));

        let present = drawbacks(&follower);
        self.order.iter().copied().filter(move |id| !replicas.contains(id) && drawbacks(id) <= present)
    }

    fn apply(&mut self, Move { index, from, to }: Move) {
        let mut replicas = self.partitions.get_mut(index).into_iter().flatten();
        if let Some(replica) = replicas.find(|id| **id == from) {
            *replica = to;
        }
        self.seats.entry(from).and_modify(|seat| seat.replicas -= 1);
        self.seats.entry(to).and_modify(|seat| seat.replicas += 1);
    }
}

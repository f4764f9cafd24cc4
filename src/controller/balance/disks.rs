//! Among assignments with even numbers of replicas, finds one with even disks.
//!
//! The load of a broker is the size of its assigned replicas as a part of its disks. Unlike the used space,
//! that does not depend on copies and removals under way. Each exchange brings two loads closer together, so
//! plans do not move replicas back and forth.

use std::collections::BTreeSet;

use ketcd_base::types::BrokerId;

use super::Draft;
use super::counts::Step;

/// A replica that must move anyway is chosen by its size, not by its topic, if two loads would differ by this
/// part of the larger one.
const CHOICE_TOLERANCE: f64 = 0.04;
/// Additional copies are worth their cost if two loads differ by this part of a disk.
const EXCHANGE_TOLERANCE: f64 = 0.05;

/// Replicas of one broker.
#[derive(Clone, Default)]
pub(super) struct Contents {
    pub bytes: u64,
    /// The size and the index of each partition.
    pub by_size: BTreeSet<(u64, usize)>,
}

impl Contents {
    pub fn add(&mut self, index: usize, size_bytes: u64) {
        self.bytes += size_bytes;
        self.by_size.insert((size_bytes, index));
    }

    pub fn remove(&mut self, index: usize, size_bytes: u64) {
        self.bytes -= size_bytes;
        self.by_size.remove(&(size_bytes, index));
    }
}

impl Draft<'_> {
    /// Evens out the number of replicas per broker, and chooses the replicas to move by their size. It needs
    /// as many copies as [`Draft::even_replicas`]. Which replicas should move depends on where all moves
    /// lead, so it plans ahead.
    pub(super) fn even_replicas_by_size(&mut self) {
        let mut ahead = Self { most: usize::MAX, ..self.clone() };
        let mut steps = Vec::new();
        // Smaller replicas may leave room for more moves.
        loop {
            let mut round = ahead.even_round();
            if round.is_empty() {
                break;
            }
            round.iter_mut().for_each(|step| ahead.choose_by_size(step));
            steps.append(&mut round);
        }

        for Step { index, from, to } in steps {
            if self.count_of(from) >= self.count_of(to) + 2 && self.may_move(index, from, to) {
                self.replace(index, from, to);
            }
        }
        self.even_replicas();
    }

    /// Makes a step again with another partition, if that leaves its two brokers with more even loads.
    fn choose_by_size(&mut self, step: &mut Step) {
        let Step { index, from, to } = *step;
        let Some((giver, taker)) = self.load(from).zip(self.load(to)) else { return };
        let replicas = self.replicas_of(index);
        let can_be_undone = replicas.contains(&to) && !replicas.contains(&from);
        if !can_be_undone || (giver - taker).abs() <= CHOICE_TOLERANCE * giver.max(taker) {
            return;
        }

        self.replace(index, to, from);
        let ideal = self.excess_bytes(from, to);
        let may_move = |other| self.is_within_share(other, to) && self.may_move(other, from, to);
        step.index =
            self.nearest_in_size(from, ideal, self.size_of(index).abs_diff(ideal), may_move).unwrap_or(index);
        self.replace(step.index, from, to);
    }

    /// Exchanges large replicas of full brokers for small ones of empty brokers.
    pub(super) fn exchange_between_disks(&mut self) {
        let mut exhausted = BTreeSet::new();
        while !self.is_full()
            && let Some((full, empty)) = self.most_uneven(&exhausted)
        {
            if let Some((large, small)) = self.best_exchange(full, empty) {
                self.replace(large, full, empty);
                // Otherwise a later plan evens the numbers out, when the large replica is gone.
                if self.has_room(full, self.size_of(small)) {
                    self.replace(small, empty, full);
                }
            } else {
                exhausted.insert((full, empty));
            }
        }
    }

    fn most_uneven(&self, exhausted: &BTreeSet<(BrokerId, BrokerId)>) -> Option<(BrokerId, BrokerId)> {
        let loads: Vec<_> = self.takers().filter_map(|id| Some((id, self.load(id)?))).collect();
        let pairs = loads
            .iter()
            .flat_map(|(full, high)| loads.iter().map(move |(empty, low)| ((*full, *empty), high - low)));
        let uneven = pairs.filter(|(pair, gap)| *gap > EXCHANGE_TOLERANCE && !exhausted.contains(pair));
        uneven.max_by(|(_, one), (_, other)| one.total_cmp(other)).map(|(pair, _)| pair)
    }

    fn best_exchange(&self, full: BrokerId, empty: BrokerId) -> Option<(usize, usize)> {
        // Other files may be deleted soon, so they can prevent an exchange, but never cause one.
        if self.used_part(full)? - self.used_part(empty)? <= EXCHANGE_TOLERANCE {
            return None;
        }

        // The smallest replica that `full` may take is the best. Beyond its share of that topic, it can still
        // exchange it for another replica of the same topic.
        let of_empty = self.contents.get(&empty)?.by_size.iter().map(|(_, index)| *index);
        let mut returnable = of_empty.filter(|index| self.is_valid_move(*index, empty, full));
        let smallest = returnable.next()?;
        self.exchange_for_small(full, empty, smallest).or_else(|| {
            let next = returnable.find(|index| self.is_within_share(*index, full))?;
            self.exchange_for_small(full, empty, next).filter(|_| !self.is_within_share(smallest, full))
        })
    }

    /// Finds the replica that `full` gives to `empty` in exchange for the partition at `small`.
    fn exchange_for_small(&self, full: BrokerId, empty: BrokerId, small: usize) -> Option<(usize, usize)> {
        let small_bytes = self.size_of(small);
        let is_beyond_limit = self.members.get(&full)?.room_bytes == 0;
        // A disk beyond its limit may give without taking. For any other one, the next plan could move the
        // same replica back.
        if !self.has_room(full, small_bytes) && !is_beyond_limit {
            return None;
        }

        let excess = self.excess_bytes(full, empty);
        let keeps_shares = |large| {
            self.topic_of(large) == self.topic_of(small)
                || (self.is_within_share(large, empty) && self.is_within_share(small, full))
        };
        let may_move = |large| (is_beyond_limit || keeps_shares(large)) && self.may_move(large, full, empty);
        let large = self.nearest_in_size(full, small_bytes + excess, excess, may_move)?;

        // Neither a copy that gains little for its size is worth it, nor one that the disks would not notice.
        let large_bytes = self.size_of(large);
        let gain = excess.saturating_sub(large_bytes.abs_diff(small_bytes + excess));
        (gain > large_bytes / 5 && gain > excess / 10_000).then_some((large, small))
    }

    /// Returns the partition on the broker `from` that `is_candidate` accepts and whose size is nearest to
    /// `ideal`, if it differs from that by less than `distance`.
    pub(super) fn nearest_in_size(
        &self,
        from: BrokerId,
        ideal: u64,
        distance: u64,
        is_candidate: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let by_size = &self.contents.get(&from)?.by_size;
        let is_closer = |(size, _): &&(u64, usize)| size.abs_diff(ideal) < distance;
        let may_move = |(_, index): &&(u64, usize)| is_candidate(*index);

        let smaller = by_size.range(..(ideal, 0)).rev().take_while(is_closer).find(may_move);
        let larger = by_size.range((ideal, 0)..).take_while(is_closer).find(may_move);
        smaller
            .into_iter()
            .chain(larger)
            .min_by_key(|(size, _)| size.abs_diff(ideal))
            .map(|(_, index)| *index)
    }

    /// The bytes that must move for equal loads; 0 if `from` has the lower one.
    fn excess_bytes(&self, from: BrokerId, to: BrokerId) -> u64 {
        let bytes = u128::from(self.bytes_of(from) + self.bytes_of(to));
        let own = u128::from(self.capacity_of(from));
        let share = bytes * own / (own + u128::from(self.capacity_of(to))).max(1);
        self.bytes_of(from).saturating_sub(u64::try_from(share).unwrap_or(u64::MAX))
    }

    fn load(&self, id: BrokerId) -> Option<f64> {
        let capacity = self.capacity_of(id);
        (capacity > 0).then(|| self.bytes_of(id) as f64 / capacity as f64)
    }

    fn used_part(&self, id: BrokerId) -> Option<f64> {
        Some(self.load(id)? + self.members.get(&id)?.other_bytes as f64 / self.capacity_of(id) as f64)
    }

    fn bytes_of(&self, id: BrokerId) -> u64 {
        self.contents.get(&id).map_or(0, |contents| contents.bytes)
    }

    fn capacity_of(&self, id: BrokerId) -> u64 {
        self.members.get(&id).map_or(0, |member| member.capacity_bytes)
    }
}

//! The assignor `uniform` for members with different subscriptions.
//!
//! A *place* is the position of a partition in the [`Layout`], which numbers the partitions of all topics. A
//! *kind* is a set of members with the same subscription. A member's *load* is the number of its partitions.
#![allow(clippy::indexing_slicing, reason = "places and members are numbered here, and not by a client")]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

use super::super::layout::{Layout, MemberIndex, PartitionPos};
use super::super::racks::Racks;
use super::super::subscriptions::Subscriptions;
use super::super::{Assignment, GroupSpec};
use super::Kept;

/// Maximum number of rounds of balancing. Each round balances every topic; only long chains of overlapping
/// subscriptions need many.
const ROUNDS_MAX: usize = 64;

/// Gives free partitions to their least loaded subscribers, starting with topics that have few subscribers.
/// Then moves partitions of a topic from its most to its least loaded subscriber while that reduces the
/// difference.
pub(super) fn assign(spec: &GroupSpec<'_>, subscriptions: &Subscriptions) -> Assignment {
    let layout = Layout::new(spec, |topic| subscriptions.reads(topic));
    let mut state = State::new(spec, &layout);
    for (members, topics) in subscriptions.kinds() {
        state.fill(topics.iter().flat_map(|topic| layout.topic(*topic)), &members);
    }
    for _ in 0..ROUNDS_MAX {
        let mut moved = 0;
        for (members, topics) in subscriptions.kinds().filter(|(members, _)| members.len() > 1) {
            for topic in topics {
                moved += state.level(layout.topic(*topic), &members);
            }
        }
        if moved == 0 {
            break;
        }
    }
    if let Some(racks) = Racks::new(spec, &layout) {
        layout.topics.iter().for_each(|topic| state.exchange(topic.places(), &racks));
    }
    let mut owned = vec![Vec::new(); spec.members.len()];
    for (place, owner) in state.owners.iter().enumerate() {
        if let Some(owner) = owner {
            owned[*owner].push(place);
        }
    }
    layout.assignment(spec, owned)
}

/// The assignment so far.
struct State {
    /// The owner of each place.
    owners: Vec<Option<MemberIndex>>,
    /// The owner that each place has kept from the previous assignment.
    before: Vec<Option<MemberIndex>>,
    /// The load of each member.
    loads: Vec<usize>,
}

impl State {
    fn new(spec: &GroupSpec<'_>, layout: &Layout<'_>) -> Self {
        let members: Vec<_> = spec.members.values().collect();
        let topic_of: Vec<_> = layout.topics.iter().flat_map(|t| t.places().map(|_| t.id)).collect();
        let kept = Kept::new(spec, layout, |member, place| {
            let topic = topic_of.get(place);
            topic.is_some_and(|topic| members.get(member).is_some_and(|m| m.subscribed.contains(topic)))
        });
        let mut owners = vec![None; layout.len()];
        for (member, places) in kept.owned.iter().enumerate() {
            for place in places {
                owners[*place] = Some(member);
            }
        }
        let loads = kept.owned.iter().map(Vec::len).collect();
        Self { before: owners.clone(), owners, loads }
    }

    /// Makes `to` the owner of a partition.
    fn give(&mut self, place: PartitionPos, to: MemberIndex) {
        if let Some(from) = self.owners[place].replace(to) {
            self.loads[from] -= 1;
        }
        self.loads[to] += 1;
    }

    /// Gives the free partitions among `places` to their least loaded subscribers.
    fn fill(&mut self, places: impl Iterator<Item = PartitionPos>, subscribers: &[MemberIndex]) {
        let free: Vec<_> = places.filter(|place| self.owners[*place].is_none()).collect();
        if free.is_empty() {
            return;
        }
        let mut least: BinaryHeap<_> = subscribers.iter().map(|m| Reverse((self.loads[*m], *m))).collect();
        for place in free {
            let Some(mut top) = least.peek_mut() else { return };
            let Reverse((load, member)) = &mut *top;
            *load += 1;
            self.give(place, *member);
        }
    }

    /// Moves partitions of a topic from its most to its least loaded subscriber until their counts differ by
    /// less than two. Returns the number of moves.
    fn level(&mut self, topic: Range<PartitionPos>, subscribers: &[MemberIndex]) -> usize {
        let least = subscribers.iter().map(|m| self.loads[*m]).min().unwrap_or_default();
        let most = topic.clone().filter_map(|place| self.owners[place]).map(|m| self.loads[m]).max();
        if most.unwrap_or_default() < least + 2 {
            return 0;
        }
        let mut owned: BTreeMap<MemberIndex, Vec<PartitionPos>> = BTreeMap::new();
        for place in topic {
            if let Some(owner) = self.owners[place] {
                owned.entry(owner).or_default().push(place);
            }
        }
        let mut takers: BTreeSet<_> = subscribers.iter().map(|m| (self.loads[*m], *m)).collect();
        let mut givers: BTreeSet<_> = owned.keys().map(|m| (self.loads[*m], *m)).collect();
        let mut moved = 0;
        while let Some(&(most, giver)) = givers.last()
            && let Some(&(least, taker)) = takers.first()
        {
            if most < least + 2 {
                break;
            }
            let places = owned.get_mut(&giver);
            let Some(place) = places.and_then(Vec::pop) else {
                givers.remove(&(most, giver));
                continue;
            };
            self.give(place, taker);
            moved += 1;
            takers.remove(&(most, giver));
            takers.insert((most - 1, giver));
            takers.remove(&(least, taker));
            takers.insert((least + 1, taker));
            givers.remove(&(most, giver));
            givers.insert((most - 1, giver));
            if givers.remove(&(least, taker)) {
                givers.insert((least + 1, taker));
            }
        }
        moved
    }

    /// Swaps the new owners of moved partitions of a topic so that more of them are in the rack of a replica.
    fn exchange(&mut self, topic: Range<PartitionPos>, racks: &Racks<'_>) {
        let changed = topic.filter(|p| self.before[*p] != self.owners[*p]);
        let (places, owners): (Vec<_>, Vec<_>) =
            changed.filter_map(|place| Some((place, self.owners[place]?))).unzip();
        for (place, member) in racks.seat(&places, &owners) {
            self.give(place, member);
        }
    }
}

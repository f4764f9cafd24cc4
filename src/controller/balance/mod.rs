//! Computes reassignments that balance replicas and leaders over the brokers. This module does no I/O.
//!
//! The steps, in order: move replicas away from brokers that leave, spread partitions over as many racks and
//! then nodes as possible, even out the number of replicas, then spread each topic, then even out the bytes,
//! and then the preferred leaders, in total and of each topic. Each step uses only the current assignment, so
//! a plan can be applied a few moves at a time and computed again in between. This terminates, because no
//! move undoes what an earlier step has gained.
//!
//! No step gives a broker more than it has room for. A replica that leaves makes no room, because it is
//! removed last (rule U4).

mod counts;
mod disks;
mod leaders;
#[cfg(test)]
mod tests;
mod topics;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{BrokerId, Location, TopicId};
use ketcd_metadata::keys::Substitute;

use self::disks::Contents;
use super::locations::Locations;

/// What a plan may do with the replicas of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerPolicy {
    /// It may get and lose replicas.
    Takes,
    /// It keeps its replicas: it is not registered, drains, or its disks are full.
    Keeps,
    /// It leaves the cluster: all its replicas move away.
    Leaves,
}

/// A broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: BrokerId,
    pub location: Location,
    /// What the plan may do with its replicas.
    pub part: BrokerPolicy,
    /// It takes replicas while their bytes stay below this.
    pub room_bytes: u64,
    /// It takes at most this many. The next one could go to a log directory with less room.
    pub room_replicas: usize,
    /// The size of its disks; 0 if that is unknown.
    pub capacity_bytes: u64,
    /// What other files than its logs take of them.
    pub other_bytes: u64,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionAssignment {
    pub topic: TopicId,
    /// Its index.
    pub partition: i32,
    /// Its replicas in preference order; during a reassignment, the target.
    pub replicas: Vec<BrokerId>,
    /// The replicas of this partition that the controller has moved automatically.
    pub substitutes: Vec<Substitute>,
    /// It is being reassigned: its replicas count, and the plan does not change them.
    pub is_moving: bool,
    /// Size of one replica; 0 if it does not matter.
    pub size_bytes: u64,
}

impl PartitionAssignment {
    pub const fn move_to(&self, replicas: Vec<BrokerId>, copies: usize) -> Move {
        Move { topic: self.topic, partition: self.partition, replicas, copies }
    }
}

/// New replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub topic: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// Its new replicas, in preference order.
    pub replicas: Vec<BrokerId>,
    /// The number of replicas that must be copied.
    pub copies: usize,
}

/// The computed changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Partitions whose replicas change.
    pub moves: Vec<Move>,
    /// Partitions whose preferred leader changes without a copy. Empty while [`Plan::moves`] is limited by
    /// `most`.
    pub leaders: Vec<Move>,
    /// Partitions with a replica on a leaving broker that no other broker can take.
    pub stuck: Vec<(TopicId, i32)>,
}

impl Plan {
    /// Whether there is nothing to change.
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.leaders.is_empty()
    }

    /// The number of replicas that must be copied.
    pub fn copies(&self) -> usize {
        self.moves.iter().map(|one| one.copies).sum()
    }
}

/// The goal of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Only move replicas away from leaving brokers.
    Leave,
    /// Only move replicas away from brokers that are gone. If only the rack of another replica has room, the
    /// replica moves there, because that is better than a missing replica.
    Replace,
    /// Also balance all brokers. No replica moves only because it shares a node.
    Even,
    /// Also spread the replicas of each partition over the nodes and those of each topic over the brokers,
    /// and exchange replicas between uneven disks.
    Spread,
    /// Only move the replicas of substitutes back.
    Back,
}

/// Computes the next moves, in the order of topics and partitions. They change at most `most` partitions, or
/// one more to complete an exchange. Deterministic.
///
/// # Cost
/// A rebalance plans all of its moves to choose the next ones, so it must not run on a thread that serves
/// requests.
pub fn plan(members: &[Member], partitions: &[PartitionAssignment], goal: Goal, most: usize) -> Plan {
    let locations = Locations::new(members);
    let mut draft = Draft::new(members, &locations, partitions, most);
    match goal {
        Goal::Leave | Goal::Replace => draft.empty_leaving(goal),
        Goal::Back => draft.move_back(),
        Goal::Even | Goal::Spread => {
            draft.balance_replicas(goal);
            if !draft.is_full() {
                return draft.with_even_leaders();
            }
        }
    }
    draft.into_plan()
}

/// The moves that a plan would make if all brokers had room.
pub fn without_limits(members: &[Member], partitions: &[PartitionAssignment], goal: Goal) -> Vec<Move> {
    let unlimited = |member: &Member| Member {
        room_bytes: u64::MAX,
        room_replicas: usize::MAX,
        capacity_bytes: 0,
        ..member.clone()
    };
    plan(&members.iter().map(unlimited).collect::<Vec<_>>(), partitions, goal, usize::MAX).moves
}

#[derive(Clone)]
struct Draft<'a> {
    members: BTreeMap<BrokerId, &'a Member>,
    locations: &'a Locations,
    partitions: &'a [PartitionAssignment],
    /// The current replicas of each partition.
    replicas: Vec<Vec<BrokerId>>,
    /// The number of replicas per broker, in total and per topic.
    counts: BTreeMap<BrokerId, usize>,
    topic_counts: BTreeMap<(TopicId, BrokerId), usize>,
    /// What this plan gives to each broker.
    given: BTreeMap<BrokerId, Contents>,
    contents: BTreeMap<BrokerId, Contents>,
    changed: BTreeSet<usize>,
    most: usize,
    stuck: Vec<(TopicId, i32)>,
}

impl<'a> Draft<'a> {
    fn new(
        members: &'a [Member],
        locations: &'a Locations,
        partitions: &'a [PartitionAssignment],
        most: usize,
    ) -> Self {
        let mut draft = Self {
            members: members.iter().map(|member| (member.id, member)).collect(),
            locations,
            partitions,
            replicas: partitions.iter().map(|placed| placed.replicas.clone()).collect(),
            counts: members.iter().map(|member| (member.id, 0)).collect(),
            topic_counts: BTreeMap::new(),
            given: BTreeMap::new(),
            contents: BTreeMap::new(),
            changed: BTreeSet::new(),
            most,
            stuck: Vec::new(),
        };
        for (index, placed) in partitions.iter().enumerate() {
            for id in &placed.replicas {
                draft.contents.entry(*id).or_default().add(index, placed.size_bytes);
                draft.count(placed.topic, *id, 1);
            }
        }
        draft
    }

    fn count(&mut self, topic: TopicId, id: BrokerId, change: isize) {
        for count in [self.counts.entry(id).or_default(), self.topic_counts.entry((topic, id)).or_default()] {
            *count = count.saturating_add_signed(change);
        }
    }

    fn count_of(&self, id: BrokerId) -> usize {
        self.counts.get(&id).copied().unwrap_or(0)
    }

    fn topic_count(&self, topic: TopicId, id: BrokerId) -> usize {
        self.topic_counts.get(&(topic, id)).copied().unwrap_or(0)
    }

    fn part(&self, id: BrokerId) -> BrokerPolicy {
        // An unknown broker is not registered.
        self.members.get(&id).map_or(BrokerPolicy::Keeps, |member| member.part)
    }

    fn takers(&self) -> impl Iterator<Item = BrokerId> {
        self.members.values().filter(|member| member.part == BrokerPolicy::Takes).map(|member| member.id)
    }

    fn racks(&self, replicas: impl IntoIterator<Item = BrokerId>) -> BTreeSet<Option<&'a str>> {
        replicas.into_iter().map(|id| self.members.get(&id)?.location.rack.as_deref()).collect()
    }

    fn is_full(&self) -> bool {
        self.changed.len() >= self.most
    }

    /// Whether this plan may still change the partition.
    fn is_open(&self, index: usize) -> bool {
        let is_moving = self.partitions.get(index).is_none_or(|placed| placed.is_moving);
        !is_moving && (!self.is_full() || self.changed.contains(&index))
    }

    fn replicas_of(&self, index: usize) -> &[BrokerId] {
        self.replicas.get(index).map_or(&[], Vec::as_slice)
    }

    fn size_of(&self, index: usize) -> u64 {
        self.partitions.get(index).map_or(0, |placed| placed.size_bytes)
    }

    /// Replaces the replica on `from` by one on `to`.
    fn replace(&mut self, index: usize, from: BrokerId, to: BrokerId) {
        let Some(placed) = self.partitions.get(index) else { return };
        let Some(replicas) = self.replicas.get_mut(index) else { return };
        if let Some(replica) = replicas.iter_mut().find(|id| **id == from) {
            *replica = to;
            self.changed.insert(index);
            if !placed.replicas.contains(&to) {
                self.given.entry(to).or_default().add(index, placed.size_bytes);
            }
            if !placed.replicas.contains(&from) {
                self.given.entry(from).or_default().remove(index, placed.size_bytes);
            }

            self.contents.entry(from).or_default().remove(index, placed.size_bytes);
            self.contents.entry(to).or_default().add(index, placed.size_bytes);
            self.count(placed.topic, from, -1);
            self.count(placed.topic, to, 1);
        }
    }

    /// The best broker to replace `from`: in a rack without another replica of the partition if possible,
    /// then on the node with the fewest of them, then with the fewest replicas in total, then of the topic.
    fn taker(&self, index: usize, from: BrokerId) -> Option<BrokerId> {
        let PartitionAssignment { topic, size_bytes, .. } = *self.partitions.get(index)?;
        let replicas = self.replicas_of(index);
        let others = self.takers().filter(|id| !replicas.contains(id) && self.has_room(*id, size_bytes));
        others.min_by_key(|id| {
            let shared = self.shared_places(replicas, from, *id);
            (shared, self.count_of(*id), self.topic_count(topic, *id), *id)
        })
    }

    /// Whether the partition would be spread worse than now, and than with a broker that lacks room or cannot
    /// take it at the moment.
    fn loses_spread(&self, index: usize, from: BrokerId, to: BrokerId) -> bool {
        let replicas = self.replicas_of(index);
        let shared = |id| self.shared_places(replicas, from, id);
        let mut staying = self.members.keys().copied().filter(|id| self.part(*id) != BrokerPolicy::Leaves);
        shared(from) < shared(to) && staying.any(|id| !replicas.contains(&id) && shared(id) < shared(to))
    }

    /// Whether a replica other than that on `from` is in the rack of the broker `id`, and how many are on its
    /// node.
    fn shared_places(&self, replicas: &[BrokerId], from: BrokerId, id: BrokerId) -> (bool, usize) {
        let shares_rack = replicas
            .iter()
            .any(|other| *other != from && self.locations.rack(*other) == self.locations.rack(id));
        (shares_rack, self.locations.others_on_node(replicas, from, id))
    }

    fn has_room(&self, id: BrokerId, size_bytes: u64) -> bool {
        let (replicas, bytes) =
            self.given.get(&id).map_or((0, 0), |given| (given.by_size.len(), given.bytes));
        let has_room = |member: &&Member| {
            replicas < member.room_replicas && bytes.saturating_add(size_bytes) < member.room_bytes
        };
        self.members.get(&id).is_some_and(has_room)
    }

    fn balance_replicas(&mut self, goal: Goal) {
        // A replica that leaves a rack or a node may make way for one that an earlier step could not move.
        while !self.is_full() {
            let before = self.replicas.clone();
            self.empty_leaving(goal);
            self.spread_over_racks();
            if goal == Goal::Spread {
                self.spread_over_nodes();
            }
            self.even_replicas_by_size();
            // An exchange costs two copies, so it waits until no other move can spread the topic.
            if goal == Goal::Spread && self.replicas == before {
                self.exchange_between_topics();
            }
            if self.replicas == before {
                break;
            }
        }

        if goal == Goal::Spread {
            self.exchange_between_disks();
        }
    }

    fn empty_leaving(&mut self, goal: Goal) {
        self.stuck.clear();

        // Small partitions fit between large ones, but could leave no room for those.
        let mut largest_first: Vec<_> = self.partitions.iter().enumerate().collect();
        largest_first.sort_by_key(|(_, placed)| Reverse(placed.size_bytes));

        for (index, placed) in largest_first {
            let mut leaving = self.replicas_of(index).to_vec();
            leaving.retain(|id| self.part(*id) == BrokerPolicy::Leaves);
            for from in leaving {
                if !self.is_open(index) {
                    continue;
                }
                match self.taker(index, from) {
                    Some(to) if goal == Goal::Replace || !self.loses_spread(index, from, to) => {
                        self.replace(index, from, to);
                    }
                    _ => self.stuck.push((placed.topic, placed.partition)),
                }
            }
        }
    }

    fn move_back(&mut self) {
        for (index, placed) in self.partitions.iter().enumerate() {
            for substitute in &placed.substitutes {
                let replicas = self.replicas_of(index);
                let ways = self.locations.return_targets(replicas, *substitute);
                let ways = ways.filter(|id| !replicas.contains(id) && self.has_room(*id, placed.size_bytes));
                let best = ways.min_by_key(|id| (*id != substitute.replaces, self.count_of(*id), *id));
                if let Some(to) = best
                    && self.is_open(index)
                {
                    self.replace(index, substitute.id, to);
                }
            }
        }
    }

    /// Moves replicas that are in the same rack to racks that the partition does not use.
    fn spread_over_racks(&mut self) {
        let all = self.racks(self.takers());
        for index in 0..self.partitions.len() {
            while self.is_open(index) {
                let replicas = self.replicas_of(index);
                let used = self.racks(replicas.iter().copied());
                if used.len() >= replicas.len() || all.is_subset(&used) {
                    break;
                }
                let shares = |id: &BrokerId| {
                    // A broker that is offline for a moment keeps its replicas.
                    self.part(*id) != BrokerPolicy::Keeps
                        && replicas.iter().any(|other| {
                            other != id && self.locations.rack(*other) == self.locations.rack(*id)
                        })
                };
                let from = replicas.iter().copied().filter(shares).max_by_key(|id| (self.count_of(*id), *id));
                let Some((from, to)) = from.and_then(|from| Some((from, self.taker(index, from)?))) else {
                    break;
                };
                // The brokers of the unused racks have no room.
                if used.contains(&self.locations.rack(to)) {
                    break;
                }
                self.replace(index, from, to);
            }
        }
    }

    /// Moves replicas that are on the same node to nodes that the partition uses less: from the broker with
    /// the most replicas to that with the fewest.
    fn spread_over_nodes(&mut self) {
        for index in 0..self.partitions.len() {
            while self.is_open(index) {
                let replicas = self.replicas_of(index);
                let moves = self.locations.moves_to_other_nodes(replicas);
                let best = moves.filter(|(_, to)| self.has_room(*to, self.size_of(index))).min_by_key(
                    |&(from, to)| {
                        (
                            self.locations.others_on_node(replicas, from, to),
                            Reverse(self.count_of(from)),
                            self.count_of(to),
                        )
                    },
                );
                let Some((from, to)) = best else { break };
                self.replace(index, from, to);
            }
        }
    }

    fn may_move(&self, index: usize, from: BrokerId, to: BrokerId) -> bool {
        self.has_room(to, self.size_of(index)) && self.is_valid_move(index, from, to)
    }

    /// Whether a replica may move from `from` to `to`: `to` has no replica of the partition, and the
    /// partition is spread no worse.
    fn is_valid_move(&self, index: usize, from: BrokerId, to: BrokerId) -> bool {
        let replicas = self.replicas_of(index);
        replicas.contains(&from)
            && !replicas.contains(&to)
            && self.is_open(index)
            && self.locations.keeps_spread(replicas, from, to)
    }

    fn with_even_leaders(self) -> Plan {
        let takers: BTreeSet<BrokerId> = self.takers().collect();
        let open: Vec<_> =
            self.partitions.iter().map(|placed| (!placed.is_moving).then_some(placed.topic)).collect();
        let after = leaders::even(&takers, self.replicas.clone(), &open);
        let other_order = |(index, replicas): (usize, Vec<BrokerId>)| {
            let placed = self.partitions.get(index)?;
            (self.replicas_of(index) != replicas).then(|| placed.move_to(replicas, 0))
        };
        let leaders = after.into_iter().enumerate().filter_map(other_order).collect();
        Plan { leaders, ..self.into_plan() }
    }

    fn into_plan(self) -> Plan {
        let changed = self.changed.iter().filter_map(|index| {
            let placed = self.partitions.get(*index)?;
            let replicas = self.replicas_of(*index);
            let copies = replicas.iter().filter(|id| !placed.replicas.contains(id)).count();
            (replicas != placed.replicas).then(|| placed.move_to(replicas.to_vec(), copies))
        });
        Plan { moves: changed.collect(), leaders: Vec::new(), stuck: self.stuck }
    }
}

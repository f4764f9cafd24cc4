//! Chooses the brokers for the replicas of new partitions. It does no I/O.
//!
//! The preferred leaders are chosen first, round-robin. Each follower then goes, if possible, to a rack and a
//! *node* (the machine of a broker) that its partition does not use yet. If several brokers qualify, the
//! broker with the fewest replicas of the topic wins. The caller chooses the first leader, so that topics
//! with one partition do not all use the same broker.
//!
//! These choices do not look ahead, so the last partitions may be unable to use the brokers that still lack
//! replicas. The module `shares` then moves followers until the brokers have equal shares of the topic.
//!
//! For example, six partitions with three replicas give each of six brokers one leadership and three
//! replicas.

mod shares;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ketcd_base::types::{BrokerId, Location};
use ketcd_metadata::image::BrokerImage;

/// A broker that may take replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub id: BrokerId,
    pub location: Location,
}

impl Candidate {
    pub fn of(broker: &BrokerImage) -> Self {
        Self { id: broker.id, location: broker.location() }
    }
}

/// Why partitions cannot be placed. Clients get these messages, so the wording is Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The request asks for fewer than one partition.
    #[error("Number of partitions was set to an invalid non-positive value.")]
    InvalidPartitions {
        /// The requested number of partitions.
        partitions: i32,
    },
    /// The request asks for a replication factor below one.
    #[error("Replication factor must be larger than 0, or -1 to use the default value.")]
    InvalidReplicationFactor {
        /// The requested replication factor.
        replication_factor: i32,
    },
    /// The request asks for more replicas than there are brokers.
    #[error(
        "Unable to replicate the partition {replication_factor} time(s): The target replication factor of \
         {replication_factor} cannot be reached because only {brokers} broker(s) are registered or some \
         brokers have all their log directories cordoned."
    )]
    NotEnoughBrokers {
        /// The requested replication factor.
        replication_factor: i32,
        /// The number of brokers that may take replicas.
        brokers: usize,
    },
}

/// Places the partitions of a new topic on brokers that are equally suitable: see [`Round::place`].
pub fn place(
    candidates: &[Candidate],
    partitions: i32,
    replication_factor: i32,
    start: usize,
) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
    Round::new(candidates).place(partitions, replication_factor, start)
}

/// The brokers that take turns in getting the replicas of one topic, and what each of them has got so far.
pub struct Round<'c> {
    /// One seat for each broker, ordered by rank. Within a rank, neighbouring seats are in different racks
    /// and on different nodes, as far as the numbers of brokers in the racks and on the nodes allow.
    seats: Vec<Seat<'c>>,
}

/// One broker, and what it has got of this topic so far.
struct Seat<'c> {
    broker: &'c Candidate,
    /// 0 for the brokers that were added first, and one more for each later [`Round::or_else`]. A partition
    /// uses a broker only if it already has all brokers of a lower rank.
    rank: usize,
    replicas: usize,
    leaderships: usize,
    /// The number of new partitions that this broker leads, and whose followers are not chosen yet.
    unfilled: usize,
}

impl<'c> Round<'c> {
    pub fn new(candidates: &'c [Candidate]) -> Self {
        Self { seats: Vec::new() }.or_else(candidates)
    }

    /// Adds `reserves`, which get replicas only if the brokers that were added before are too few. A reserve
    /// leads only if no broker was added before.
    pub fn or_else(mut self, reserves: &'c [Candidate]) -> Self {
        let rank = self.seats.last().map_or(0, |last| last.rank + 1);
        let by_node = alternating(reserves, |location| &location.node);
        let by_rack = alternating(by_node, |location| &location.rack);

        let seat = |broker| Seat { broker, rank, replicas: 0, leaderships: 0, unfilled: 0 };
        self.seats.extend(by_rack.into_iter().map(seat));
        self
    }

    /// Counts the replicas of the topic's existing `partitions`, so that new replicas go to the brokers with
    /// the fewest.
    pub fn beside<'p>(mut self, partitions: impl IntoIterator<Item = &'p [BrokerId]>) -> Self {
        for replicas in partitions {
            for seat in self.seats.iter_mut().filter(|seat| replicas.contains(&seat.broker.id)) {
                seat.replicas += 1;
                seat.leaderships += usize::from(replicas.first() == Some(&seat.broker.id));
            }
        }
        self
    }

    /// Returns the replicas of each new partition, with the preferred leader first. `start` may be any
    /// number, and chooses among brokers that are equally suitable as leaders. It is an index into the
    /// round's own order of the brokers that may lead, modulo their number.
    ///
    /// Errors: [`PlacementError`] if a number is invalid or there are too few brokers.
    pub fn place(
        mut self,
        partitions: i32,
        replication_factor: i32,
        start: usize,
    ) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
        let count = usize::try_from(partitions)
            .ok()
            .filter(|count| *count > 0)
            .ok_or(PlacementError::InvalidPartitions { partitions })?;
        let replicas = usize::try_from(replication_factor)
            .ok()
            .filter(|replicas| *replicas > 0)
            .ok_or(PlacementError::InvalidReplicationFactor { replication_factor })?;
        if replicas > self.seats.len() {
            return Err(PlacementError::NotEnoughBrokers { replication_factor, brokers: self.seats.len() });
        }

        let leaders: Vec<_> = (0..count).filter_map(|_| self.next_leader(start)).collect();

        // The turns begin with a full round. Otherwise the order of the followers would change after a leader
        // at the last seat, and many topics together would favour some brokers.
        let turns = (start - start % self.seats.len()..).zip(leaders);
        let mut placed: Vec<_> =
            turns.map(|(turn, leader)| self.fill(std::slice::from_ref(leader), replicas, turn)).collect();

        shares::even_out(self.seats, &mut placed, start);
        Ok(placed)
    }

    /// Chooses the leader of the next partition: the broker of rank 0 with the fewest leaderships, and then
    /// with the fewest replicas. Ties are broken from the seat `start` on.
    fn next_leader(&mut self, start: usize) -> Option<&'c Candidate> {
        let first = start.checked_rem(self.seats.iter().filter(|seat| seat.rank == 0).count())?;
        let (before, from_first) = self.seats.split_at_mut(first);
        let seats = from_first.iter_mut().chain(before);
        let seat = seats.min_by_key(|seat| (seat.rank, seat.leaderships, seat.replicas))?;

        seat.leaderships += 1;
        seat.replicas += 1;
        seat.unfilled += 1;
        Some(seat.broker)
    }

    /// Adds followers to the `current` replicas of a partition, until the partition has `replicas` replicas
    /// or no broker is left. `turn` should grow by one with each partition, because it varies the choice
    /// among equally suitable brokers.
    pub fn fill(&mut self, current: &[Candidate], replicas: usize, turn: usize) -> Vec<BrokerId> {
        let mut free = self.followers_of(current.first(), turn);
        free.retain(|seat| current.iter().all(|replica| replica.id != seat.broker.id));

        let mut used: Vec<&Candidate> = current.iter().collect();
        while used.len() < replicas {
            let unused = free.iter_mut().filter(|seat| !used.contains(&seat.broker));
            let Some(seat) = unused.min_by_key(|seat| seat.cost_beside(&used)) else { break };
            seat.replicas += 1;
            used.push(seat.broker);
        }

        // List the new followers by rank and then in the rotated order of `followers_of`, not in the order in
        // which they were chosen. The second replica takes over when the leader fails, and should not always
        // be the same broker.
        free.sort_by_key(|seat| seat.rank);
        let added = free.iter().map(|seat| seat.broker).filter(|broker| used.contains(broker));
        current.iter().chain(added).map(|broker| broker.id).collect()
    }

    /// Returns the seats of all brokers but `leader`, beginning after the leader's seat, and rotated by one
    /// more place for every `seats.len()` turns. Also decrements the leader's `unfilled`.
    fn followers_of(&mut self, leader: Option<&Candidate>, turn: usize) -> Vec<&mut Seat<'c>> {
        let rounds = turn / self.seats.len().max(1);
        let mut seats: Vec<_> = self.seats.iter_mut().collect();
        let is_leader = |seat: &&mut Seat<'_>| leader.is_some_and(|leader| leader.id == seat.broker.id);
        if let Some(position) = seats.iter().position(is_leader) {
            seats.rotate_left(position);
            let leader = seats.remove(0);
            leader.unfilled = leader.unfilled.saturating_sub(1);
        }

        let shift = rounds.checked_rem(seats.len()).unwrap_or(0);
        seats.rotate_left(shift);
        seats
    }
}

impl Seat<'_> {
    /// Returns the cost of this broker as a follower of a partition that has the replicas `used`. The broker
    /// with the lowest cost is chosen.
    fn cost_beside(&self, used: &[&Candidate]) -> impl Ord + use<> {
        // The broker that leads the most partitions that still lack followers cannot follow those partitions,
        // so it has the fewest chances left to get its share of replicas. The brokers with the fewest
        // leaderships will lead the partitions that are added later, so they keep room for those replicas.
        (self.drawbacks_beside(used), self.replicas, Reverse(self.unfilled), Reverse(self.leaderships))
    }

    /// Returns what speaks against this broker as a follower beside the replicas `used`, with the gravest
    /// reason first. Each of these reasons counts more than equal shares.
    fn drawbacks_beside(&self, used: &[&Candidate]) -> (usize, bool, usize) {
        let location = &self.broker.location;
        let others = || used.iter().map(|replica| &replica.location);
        let shares_rack = others().any(|other| other.rack == location.rack);
        (self.rank, shares_rack, location.on_same_node(others()))
    }
}

/// Groups the candidates by rack or by node, as `group` says. Returns the first broker of each group, then
/// the second broker of each group, and so on.
fn alternating<'c>(
    candidates: impl IntoIterator<Item = &'c Candidate>,
    group: fn(&Location) -> &Option<String>,
) -> Vec<&'c Candidate> {
    let mut groups: BTreeMap<_, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        groups.entry(group(&candidate.location)).or_default().push(candidate);
    }
    let longest = groups.values().map(Vec::len).max().unwrap_or(0);
    (0..longest)
        .flat_map(|number| groups.values().filter_map(move |group| group.get(number).copied()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn brokers(racks: &[(i32, Option<&str>)]) -> Vec<Candidate> {
        racks
            .iter()
            .map(|(id, rack)| Candidate { id: BrokerId(*id), location: Location::of(rack.unwrap_or(""), "") })
            .collect()
    }

    #[test]
    fn leaders_are_round_robin_and_replicas_are_distinct() {
        let placed = place(&brokers(&[(0, None), (1, None), (2, None)]), 6, 2, 1).unwrap();
        let leaders: Vec<i32> = placed.iter().map(|replicas| replicas[0].get()).collect();
        assert_eq!(leaders, [1, 2, 0, 1, 2, 0]);
        for replicas in placed {
            assert_eq!(replicas.len(), 2);
            assert_ne!(replicas[0], replicas[1]);
        }
    }

    /// Counts how often each of the brokers `0..brokers` occurs in `ids`. Returns the highest count minus the
    /// lowest.
    fn spread<'i>(ids: impl Iterator<Item = &'i BrokerId>, brokers: i32) -> usize {
        let mut counts = vec![0; usize::try_from(brokers).unwrap()];
        ids.for_each(|id| counts[usize::try_from(id.get()).unwrap()] += 1);
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    fn without_racks(ids: std::ops::Range<i32>) -> Vec<Candidate> {
        brokers(&ids.map(|id| (id, None)).collect::<Vec<_>>())
    }

    #[test]
    fn replicas_and_leaderships_of_any_two_brokers_differ_by_at_most_one() {
        for brokers in 1..=8 {
            let candidates = without_racks(0..brokers);
            for (factor, partitions) in (1..=brokers.min(4)).flat_map(|it| (1..=20).map(move |n| (it, n))) {
                for start in 0..16 {
                    let placed = place(&candidates, partitions, factor, start).unwrap();
                    assert!(spread(placed.iter().flatten(), brokers) <= 1, "{placed:?}");
                    assert!(spread(placed.iter().map(|replicas| &replicas[0]), brokers) <= 1, "{placed:?}");
                }
            }
        }
    }

    #[test]
    fn three_racks_of_two_brokers_get_three_replicas_evenly() {
        let candidates = on_nodes(&["a", "a", "b", "b", "c", "c"].map(|rack| (rack, "")));
        for (partitions, start) in (1..=20).flat_map(|it| (0..12).map(move |start| (it, start))) {
            let placed = place(&candidates, partitions, 3, start).unwrap();
            assert!(spread(placed.iter().flatten(), 6) <= 1, "{placed:?}");
        }
    }

    /// Brokers in `racks` racks of equal size.
    fn in_racks(racks: i32, per_rack: i32) -> Vec<Candidate> {
        let location = |id: i32| Location::of(&format!("rack-{}", id / per_rack), "");
        (0..racks * per_rack).map(|id| Candidate { id: BrokerId(id), location: location(id) }).collect()
    }

    /// The placement repeats itself when `start` has grown by this number.
    fn starts(brokers: i32) -> usize {
        usize::try_from(brokers * (brokers - 1)).unwrap()
    }

    #[test]
    fn shares_of_a_topic_are_equal_from_every_start_and_partitions_use_all_racks_that_they_can() {
        for (racks, per_rack) in [(1, 4), (1, 5), (1, 6), (1, 7), (2, 2), (2, 3), (3, 2), (3, 3), (4, 2)] {
            let brokers = racks * per_rack;
            let candidates = in_racks(racks, per_rack);
            for (factor, partitions) in (2..=4).flat_map(|it| (1..=20).map(move |count| (it, count))) {
                for start in 0..starts(brokers) {
                    let placed = place(&candidates, partitions, factor, start).unwrap();

                    assert!(spread(placed.iter().flatten(), brokers) <= 1, "{racks} racks: {placed:?}");
                    assert!(spread(placed.iter().map(|replicas| &replicas[0]), brokers) <= 1, "{placed:?}");
                    for replicas in &placed {
                        let distinct =
                            |size| replicas.iter().map(|id| id.get() / size).collect::<BTreeSet<_>>();
                        assert_eq!(distinct(1).len(), usize::try_from(factor).unwrap(), "{placed:?}");
                        assert_eq!(distinct(per_rack).len(), usize::try_from(factor.min(racks)).unwrap());
                    }
                }
            }
        }
    }

    #[test]
    fn shares_are_equal_again_when_partitions_are_added_up_to_a_multiple_of_the_brokers() {
        for candidates in [in_racks(1, 6), in_racks(3, 2)] {
            for (before, start) in (1..=18).flat_map(|it| (0..starts(6)).map(move |start| (it, start))) {
                let mut placed = place(&candidates, before, 3, start).unwrap();
                let round = Round::new(&candidates).beside(placed.iter().map(Vec::as_slice));
                placed.extend(round.place(24 - before, 3, placed.len()).unwrap());

                assert_eq!(spread(placed.iter().flatten(), 6), 0, "{placed:?}");
                assert_eq!(spread(placed.iter().map(|replicas| &replicas[0]), 6), 0, "{placed:?}");
            }
        }
    }

    #[test]
    fn shares_stay_equal_while_partitions_are_added_in_small_steps() {
        let candidates = without_racks(0..6);
        for (before, start) in (1..=12).flat_map(|it| (0..starts(6)).map(move |start| (it, start))) {
            let mut placed = place(&candidates, before, 3, start).unwrap();
            for added in [1, 2, 5] {
                let round = Round::new(&candidates).beside(placed.iter().map(Vec::as_slice));
                placed.extend(round.place(added, 3, placed.len()).unwrap());

                assert!(spread(placed.iter().flatten(), 6) <= 1, "{placed:?}");
            }
        }
    }

    #[test]
    fn topics_from_all_starts_together_favour_no_broker() {
        for candidates in [in_racks(1, 6), in_racks(3, 2)] {
            for (factor, partitions) in (1..=4).flat_map(|it| (1..=20).map(move |count| (it, count))) {
                let topics =
                    (0..starts(6)).map(|start| place(&candidates, partitions, factor, start).unwrap());
                let placed: Vec<_> = topics.flatten().collect();

                assert_eq!(spread(placed.iter().flatten(), 6), 0, "{partitions} partitions, factor {factor}");
                assert_eq!(spread(placed.iter().map(|replicas| &replicas[0]), 6), 0);
            }
        }
    }

    #[test]
    fn only_broker_of_a_rack_gets_more_than_its_share_so_that_each_partition_has_two_racks() {
        let candidates = on_nodes(&["a", "b", "b", "b"].map(|rack| (rack, "")));
        for start in 0..starts(4) {
            let placed = place(&candidates, 12, 2, start).unwrap();
            assert!(placed.iter().all(|replicas| replicas.contains(&BrokerId(0))), "{placed:?}");
        }
    }

    #[test]
    fn added_partitions_go_to_the_brokers_with_the_fewest_replicas_of_the_topic() {
        let candidates = without_racks(0..6);
        for start in 0..6 {
            let mut placed = place(&candidates, 3, 3, start).unwrap();
            let round = Round::new(&candidates).beside(placed.iter().map(Vec::as_slice));
            placed.extend(round.place(3, 3, 0).unwrap());

            assert_eq!(spread(placed.iter().flatten(), 6), 0, "{placed:?}");
        }
    }

    #[test]
    fn leaderships_of_a_failed_broker_go_to_several_others() {
        let placed = place(&without_racks(0..6), 60, 3, 1).unwrap();
        for leader in (0..6).map(BrokerId) {
            let led = placed.iter().filter(|replicas| replicas[0] == leader);
            assert!(led.map(|replicas| replicas[1]).collect::<BTreeSet<_>>().len() > 1, "{placed:?}");
        }
    }

    #[test]
    fn reserves_get_only_the_replicas_for_which_the_others_are_too_few_and_come_last() {
        let running = without_racks(0..2);
        let offline = without_racks(2..4);
        let placed = |factor| Round::new(&running).or_else(&offline).place(8, factor, 3).unwrap();

        assert!(placed(2).iter().flatten().all(|id| id.get() < 2));
        assert!(placed(3).iter().all(|replicas| replicas[..2].iter().all(|id| id.get() < 2)));
        assert_eq!(placed(3).iter().filter(|replicas| replicas[2] == BrokerId(2)).count(), 4);
    }

    #[test]
    fn replicas_spread_over_racks() {
        let candidates = brokers(&[(0, Some("a")), (1, Some("a")), (2, Some("b")), (3, Some("b"))]);
        for start in 0..8 {
            for replicas in place(&candidates, 4, 2, start).unwrap() {
                let racks: BTreeSet<_> = replicas.iter().map(|id| id.get() / 2).collect();
                assert_eq!(racks.len(), 2, "{replicas:?} from {start}");
            }
        }
    }

    fn on_nodes(locations: &[(&str, &str)]) -> Vec<Candidate> {
        let candidate = |(id, (rack, node)): (i32, &(&str, &str))| Candidate {
            id: BrokerId(id),
            location: Location::of(rack, node),
        };
        (0..).zip(locations).map(candidate).collect()
    }

    #[test]
    fn five_brokers_on_three_nodes_get_no_two_replicas_on_one_node() {
        let candidates = on_nodes(&["a", "b", "c", "a", "b"].map(|node| ("", node)));
        for replicas in place(&candidates, 20, 3, 0).unwrap() {
            assert_eq!(
                replicas.iter().map(|id| id.get() % 3).collect::<BTreeSet<_>>().len(),
                3,
                "{replicas:?}"
            );
        }
    }

    #[test]
    fn brokers_of_equal_nodes_get_equal_numbers_of_replicas() {
        let placed =
            place(&on_nodes(&["a", "a", "b", "b", "c", "c"].map(|node| ("", node))), 30, 3, 0).unwrap();
        for id in (0..6).map(BrokerId) {
            assert_eq!(placed.iter().filter(|replicas| replicas.contains(&id)).count(), 15, "{id}");
        }
    }

    #[test]
    fn second_replica_in_a_rack_is_on_another_node() {
        let candidates = on_nodes(&[("east", "a"), ("east", "a"), ("east", "b"), ("west", "c")]);
        for mut replicas in place(&candidates, 12, 3, 0).unwrap() {
            replicas.sort_unstable();
            assert_eq!(replicas[1..], [BrokerId(2), BrokerId(3)]);
        }
    }

    #[test]
    fn added_replicas_avoid_the_nodes_of_the_current_ones() {
        let candidates = on_nodes(&["a", "a", "b", "b"].map(|node| ("", node)));
        for place in 0..12 {
            let replicas = Round::new(&candidates).fill(&candidates[..1], 2, place);
            assert!(replicas[0] == BrokerId(0) && replicas[1] >= BrokerId(2), "{replicas:?}");
        }
    }

    #[test]
    fn invalid_numbers_are_rejected() {
        let one = brokers(&[(0, None)]);
        assert_eq!(place(&one, 0, 1, 0), Err(PlacementError::InvalidPartitions { partitions: 0 }));
        assert_eq!(
            place(&one, 1, 0, 0),
            Err(PlacementError::InvalidReplicationFactor { replication_factor: 0 })
        );
        assert_eq!(
            place(&one, 1, 3, 0),
            Err(PlacementError::NotEnoughBrokers { replication_factor: 3, brokers: 1 })
        );
    }
}

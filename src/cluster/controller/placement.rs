//! Placement of the replicas of new partitions. Pure.
//!
//! As `StripedReplicaPlacer` of Apache Kafka: leaders are assigned round-robin, and the followers of a partition go to other brokers,
//! in other racks first, and then on other nodes. The caller chooses the first broker, so that topics with one partition do not all
//! use the same one.

use std::collections::BTreeMap;

use crate::metadata::image::BrokerImage;
use crate::types::{BrokerId, Location};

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

/// Why partitions cannot be placed. Clients get these messages, so they are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// Fewer than one partition requested.
    #[error("Number of partitions was set to an invalid non-positive value.")]
    InvalidPartitions {
        /// The requested number.
        partitions: i32,
    },
    /// A replication factor below one.
    #[error("Replication factor must be larger than 0, or -1 to use the default value.")]
    InvalidReplicationFactor {
        /// The requested number.
        replication_factor: i32,
    },
    /// More replicas than brokers requested.
    #[error(
        "Unable to replicate the partition {replication_factor} time(s): The target replication factor of {replication_factor} cannot be reached \
         because only {brokers} broker(s) are registered or some brokers have all their log directories cordoned."
    )]
    NotEnoughBrokers {
        /// The requested number.
        replication_factor: i32,
        /// Brokers that may take replicas.
        brokers: usize,
    },
}

/// Places `partitions` partitions with `replication_factor` replicas each; the first leader is the broker at position `start` of the
/// round-robin order.
///
/// Returns one list of distinct brokers per partition in preference order: the first is the preferred leader.
///
/// Errors: [`PlacementError`] if a number is invalid or there are too few brokers.
pub fn place(
    candidates: &[Candidate],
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
    if replicas > candidates.len() {
        return Err(PlacementError::NotEnoughBrokers { replication_factor, brokers: candidates.len() });
    }
    let round = Round::new(candidates);
    Ok((0..count).map(|partition| round.fill(&[], replicas, start + partition)).collect())
}

/// The round-robin order: neighbours are in different racks and on different nodes, as far as their sizes allow.
pub struct Round<'c>(Vec<&'c Candidate>);

impl<'c> Round<'c> {
    pub fn new(candidates: &'c [Candidate]) -> Self {
        let by_node = alternating(candidates, |location| &location.node);
        Self(alternating(by_node, |location| &location.rack))
    }

    /// Adds brokers to `current` until there are `replicas` or none is left. It begins at position `place`, and prefers brokers of unused
    /// racks, then those of the least used nodes.
    pub fn fill(&self, current: &[Candidate], replicas: usize, place: usize) -> Vec<BrokerId> {
        let order = self.order_from(place);
        let mut chosen = current.iter().collect::<Vec<_>>();
        while chosen.len() < replicas {
            let used = || chosen.iter().map(|one| &one.location);
            let free = order.iter().filter(|candidate| chosen.iter().all(|one| one.id != candidate.id));
            let best = free.min_by_key(|Candidate { location, .. }| {
                (used().any(|other| other.rack == location.rack), location.on_same_node(used()))
            });
            let Some(best) = best else { break };
            chosen.push(best);
        }
        chosen.iter().map(|one| one.id).collect()
    }

    fn order_from(&self, place: usize) -> Vec<&'c Candidate> {
        let mut order = self.0.clone();
        let brokers = self.0.len();
        order.rotate_left(place.checked_rem(brokers).unwrap_or(0));
        // After each round the followers shift by one, so that the partitions led by one broker do not all have the same follower.
        if let [_, followers @ ..] = order.as_mut_slice()
            && !followers.is_empty()
        {
            followers.rotate_left(place / brokers % followers.len());
        }
        order
    }
}

/// The first broker of each group, then the second of each, and so on.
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

//! Placement of the replicas of new partitions. Pure.
//!
//! As `StripedReplicaPlacer` of Apache Kafka: leaders are assigned round-robin, and the followers of a partition go to other brokers,
//! in other racks first. The caller chooses the first broker, so that topics with one partition do not all use the same one.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::BrokerId;

/// A broker that may take replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub id: BrokerId,
    /// Its rack, if it has one.
    pub rack: Option<String>,
}

/// Why partitions cannot be placed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// Fewer than one partition requested.
    #[error("number of partitions was {partitions}, it must be 1 or more")]
    InvalidPartitions {
        /// The requested number.
        partitions: i32,
    },
    /// A replication factor below one.
    #[error(
        "replication factor was {replication_factor}, it must be 1 or more, or -1 for the broker's default"
    )]
    InvalidReplicationFactor {
        /// The requested number.
        replication_factor: i32,
    },
    /// More replicas than brokers requested.
    #[error(
        "replication factor {replication_factor} is larger than the number of online brokers ({brokers})"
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
    let round = round_of_racks(candidates);
    Ok((0..count).map(|partition| place_one(&round, replicas, start + partition)).collect())
}

/// The round-robin order: neighbours are in different racks as far as the sizes of the racks allow.
fn round_of_racks(candidates: &[Candidate]) -> Vec<&Candidate> {
    let mut racks: BTreeMap<Option<&str>, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        racks.entry(candidate.rack.as_deref()).or_default().push(candidate);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    (0..longest).flat_map(|number| racks.values().filter_map(move |rack| rack.get(number).copied())).collect()
}

/// Places one partition: the leader at position `place`, then brokers of unused racks, then any others.
fn place_one(round: &[&Candidate], replicas: usize, place: usize) -> Vec<BrokerId> {
    let mut order = round.to_vec();
    order.rotate_left(place % round.len());
    // After each round the followers shift by one, so that the partitions led by one broker do not all have the same follower.
    if let [_, followers @ ..] = order.as_mut_slice()
        && !followers.is_empty()
    {
        followers.rotate_left(place / round.len() % followers.len());
    }
    let mut chosen: Vec<BrokerId> = Vec::with_capacity(replicas);
    let mut racks = BTreeSet::new();
    for fresh_rack_only in [true, false] {
        for candidate in &order {
            let fresh = !racks.contains(&candidate.rack.as_deref());
            if chosen.len() < replicas && !chosen.contains(&candidate.id) && (fresh || !fresh_rack_only) {
                chosen.push(candidate.id);
                racks.insert(candidate.rack.as_deref());
            }
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(racks: &[(i32, Option<&str>)]) -> Vec<Candidate> {
        racks
            .iter()
            .map(|(id, rack)| Candidate { id: BrokerId(*id), rack: rack.map(str::to_owned) })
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

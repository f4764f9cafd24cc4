//! Describes the racks and nodes of the brokers, and the moves of replicas that they allow. This module does
//! no I/O.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::{BrokerId, Location};
use ketcd_metadata::keys::Substitute;

use super::balance::{BrokerPolicy, Member};

/// The locations of all known brokers. A broker without a rack conflicts with no other broker, and does not
/// count as a further rack. The same holds for nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Locations {
    locations: BTreeMap<BrokerId, Location>,
    /// The brokers that take replicas.
    takers: BTreeSet<BrokerId>,
}

impl Locations {
    pub fn new<'m>(members: impl IntoIterator<Item = &'m Member>) -> Self {
        let mut all = Self::default();
        for member in members {
            all.locations.insert(member.id, member.location.clone());
            all.takers.extend((member.part == BrokerPolicy::Takes).then_some(member.id));
        }
        all
    }

    pub fn rack(&self, id: BrokerId) -> Option<&str> {
        self.locations.get(&id)?.rack.as_deref()
    }

    /// Whether two of the replicas are in the same rack although another rack could take one of them.
    pub fn share_rack_needlessly(&self, replicas: &[BrokerId]) -> bool {
        replicas.iter().any(|id| self.has_other_in_rack(replicas, *id, *id))
            && self.in_unused_racks(replicas).next().is_some()
    }

    /// The moves, from one broker to another, after which fewer of the replicas share a node and no fewer
    /// racks are used.
    pub fn moves_to_other_nodes(&self, replicas: &[BrokerId]) -> impl Iterator<Item = (BrokerId, BrokerId)> {
        let shares = move |from: &BrokerId| {
            self.takers.contains(from) && self.others_on_node(replicas, *from, *from) > 0
        };
        let has_node = |to: &BrokerId| self.locations.get(to).is_some_and(|location| location.node.is_some());
        let targets =
            move || self.takers.iter().copied().filter(has_node).filter(|to| !replicas.contains(to));
        let moves =
            replicas.iter().copied().filter(shares).flat_map(move |from| targets().map(move |to| (from, to)));
        moves.filter(|&(from, to)| {
            self.others_on_node(replicas, from, to) < self.others_on_node(replicas, from, from)
                && self.keeps_racks(replicas, from, to)
        })
    }

    /// Whether the replicas are in no fewer racks and share no more nodes after the one on `from` has moved
    /// to `to`.
    pub fn keeps_spread(&self, replicas: &[BrokerId], from: BrokerId, to: BrokerId) -> bool {
        self.keeps_racks(replicas, from, to) && self.keeps_nodes(replicas, from, to)
    }

    /// The brokers to which the replica of a substitute may move: the one that it replaces, unless fewer
    /// racks or nodes would be used then. If the substitute is in the rack of another replica, also those in
    /// unused racks, because a rack may come back with other brokers.
    pub fn return_targets(
        &self,
        replicas: &[BrokerId],
        substitute: Substitute,
    ) -> impl Iterator<Item = BrokerId> {
        let Substitute { id, replaces } = substitute;
        let shares = self.has_other_in_rack(replicas, id, id);
        let may_return = self.takers.contains(&replaces)
            && (shares || !self.has_other_in_rack(replicas, id, replaces))
            && self.keeps_nodes(replicas, id, replaces);
        may_return
            .then_some(replaces)
            .into_iter()
            .chain(self.in_unused_racks(replicas).filter(move |_| shares))
    }

    /// How many of the replicas other than `except` are on the node of `broker`.
    pub fn others_on_node(&self, replicas: &[BrokerId], except: BrokerId, broker: BrokerId) -> usize {
        let others = replicas.iter().filter(|id| **id != except).filter_map(|id| self.locations.get(id));
        self.locations.get(&broker).map_or(0, |location| location.on_same_node(others))
    }

    fn keeps_nodes(&self, replicas: &[BrokerId], from: BrokerId, to: BrokerId) -> bool {
        self.others_on_node(replicas, from, to) <= self.others_on_node(replicas, from, from)
    }

    /// Here the brokers without a rack count as one rack, as they do for new partitions.
    fn keeps_racks(&self, replicas: &[BrokerId], from: BrokerId, to: BrokerId) -> bool {
        let is_used = |rack| replicas.iter().any(|id| *id != from && self.rack(*id) == rack);
        !is_used(self.rack(to)) || is_used(self.rack(from))
    }

    /// Whether one of the replicas other than `except` is in the rack of `broker`.
    fn has_other_in_rack(&self, replicas: &[BrokerId], except: BrokerId, broker: BrokerId) -> bool {
        let Some(rack) = self.rack(broker) else { return false };
        replicas.iter().any(|id| *id != except && self.rack(*id) == Some(rack))
    }

    fn in_unused_racks(&self, replicas: &[BrokerId]) -> impl Iterator<Item = BrokerId> {
        let is_unused = |rack: &str| replicas.iter().all(|id| self.rack(*id) != Some(rack));
        self.takers.iter().copied().filter(move |id| self.rack(*id).is_some_and(is_unused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// The brokers 1 and 2 are in one rack, 3 and 4 in the next, 5 and 6 in the third. 7 has none.
    fn without(away: &[i32]) -> Locations {
        let member = |id| Member {
            id: BrokerId(id),
            location: Location { rack: (id < 7).then(|| ((id + 1) / 2).to_string()), node: None },
            part: if away.contains(&id) { BrokerPolicy::Keeps } else { BrokerPolicy::Takes },
            room_bytes: u64::MAX,
            room_replicas: usize::MAX,
            capacity_bytes: 0,
            other_bytes: 0,
        };
        Locations::new(&(1..=7).map(member).collect::<Vec<_>>())
    }

    #[test]
    fn rack_share_rack_needlessly_only_if_another_one_takes_replicas() {
        assert!(without(&[5]).share_rack_needlessly(&ids(&[1, 2, 3])));
        assert!(!without(&[5, 6]).share_rack_needlessly(&ids(&[1, 2, 3])));
        for spread in [&[1, 3][..], &[1, 3, 7], &[1, 2, 3, 5]] {
            assert!(!without(&[]).share_rack_needlessly(&ids(spread)), "{spread:?}");
        }
    }

    #[test]
    fn replica_moves_back_to_its_broker_or_to_an_unused_rack() {
        let ways = |away: &[i32], replicas: &[i32], id, replaces| {
            let substitute = Substitute { id: BrokerId(id), replaces: BrokerId(replaces) };
            without(away).return_targets(&ids(replicas), substitute).next().map(BrokerId::get)
        };
        assert_eq!(ways(&[], &[1, 3, 2], 2, 6), Some(6));
        assert_eq!(ways(&[6], &[1, 3, 2], 2, 6), Some(5));
        assert_eq!(ways(&[5, 6], &[1, 3, 2], 2, 6), None);
        assert_eq!(ways(&[6], &[1, 4], 4, 6), None, "it shares no rack");
        assert_eq!(ways(&[], &[1, 3], 3, 2), None, "it would share a rack");
        assert_eq!(ways(&[], &[1, 3], 3, 7), Some(7));
    }

    /// The brokers 1, 2 and so on, with these racks and nodes.
    fn on_nodes(locations: &[(&str, &str)]) -> Locations {
        let member = |(id, (rack, node)): (i32, &(&str, &str))| Member {
            id: BrokerId(id),
            location: Location::of(rack, node),
            part: BrokerPolicy::Takes,
            room_bytes: u64::MAX,
            room_replicas: usize::MAX,
            capacity_bytes: 0,
            other_bytes: 0,
        };
        Locations::new(&(1..).zip(locations).map(member).collect::<Vec<_>>())
    }

    #[test]
    fn replica_leaves_a_shared_node_only_for_a_known_node_that_is_used_less() {
        let locations = on_nodes(&["a", "a", "b", "b", "c", ""].map(|node| ("", node)));
        let moves = |replicas: &[i32]| -> Vec<_> {
            locations.moves_to_other_nodes(&ids(replicas)).map(|(from, to)| (from.get(), to.get())).collect()
        };
        assert_eq!(moves(&[1, 2, 3]), [(1, 5), (2, 5)]);
        assert_eq!(moves(&[1, 2, 3, 5]), []);
        assert_eq!(moves(&[1, 3, 6]), []);
    }

    #[test]
    fn replica_does_not_move_back_to_the_node_of_another_replica() {
        let substitute = Substitute { id: BrokerId(2), replaces: BrokerId(3) };
        let returns = |node| {
            on_nodes(&[("", "a"), ("", "b"), ("", node)]).return_targets(&ids(&[1, 2]), substitute).count()
        };
        assert_eq!((returns("a"), returns("c")), (0, 1));
    }
}

//! The racks of the brokers, and the moves of replicas that they allow. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::balance::{BrokerPolicy, Member};
use crate::metadata::keys::Substitute;
use crate::types::BrokerId;

/// The racks of all known brokers. A broker without a rack conflicts with no other broker, and does not count as a further rack.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Racks {
    racks: BTreeMap<BrokerId, String>,
    /// The brokers that take replicas.
    takers: BTreeSet<BrokerId>,
}

impl Racks {
    pub fn new<'m>(members: impl IntoIterator<Item = &'m Member>) -> Self {
        let mut all = Self::default();
        for member in members {
            all.racks.extend(member.rack.clone().map(|rack| (member.id, rack)));
            all.takers.extend((member.part == BrokerPolicy::Takes).then_some(member.id));
        }
        all
    }

    /// Whether two of the replicas are in the same rack although another rack could take one of them.
    pub fn is_shared_needlessly(&self, replicas: &[BrokerId]) -> bool {
        replicas.iter().any(|id| self.has_other_in_rack(replicas, *id, *id))
            && self.in_unused_racks(replicas).next().is_some()
    }

    /// The brokers to which the replica of a substitute may move: the one that it replaces, unless fewer racks would be used then. If
    /// the substitute is in the rack of another replica, also those in unused racks, because a rack may come back with other brokers.
    pub fn return_targets(
        &self,
        replicas: &[BrokerId],
        substitute: Substitute,
    ) -> impl Iterator<Item = BrokerId> {
        let Substitute { id, replaces } = substitute;
        let shares = self.has_other_in_rack(replicas, id, id);
        let may_return =
            self.takers.contains(&replaces) && (shares || !self.has_other_in_rack(replicas, id, replaces));
        may_return
            .then_some(replaces)
            .into_iter()
            .chain(self.in_unused_racks(replicas).filter(move |_| shares))
    }

    /// Whether one of the replicas other than `except` is in the rack of `broker`.
    fn has_other_in_rack(&self, replicas: &[BrokerId], except: BrokerId, broker: BrokerId) -> bool {
        let Some(rack) = self.racks.get(&broker) else { return false };
        replicas.iter().any(|id| *id != except && self.racks.get(id) == Some(rack))
    }

    fn in_unused_racks(&self, replicas: &[BrokerId]) -> impl Iterator<Item = BrokerId> {
        let is_unused = |rack: &String| replicas.iter().all(|id| self.racks.get(id) != Some(rack));
        self.takers.iter().copied().filter(move |id| self.racks.get(id).is_some_and(is_unused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// The brokers 1 and 2 are in one rack, 3 and 4 in the next, 5 and 6 in the third. 7 has none.
    fn without(away: &[i32]) -> Racks {
        let member = |id| Member {
            id: BrokerId(id),
            rack: (id < 7).then(|| ((id + 1) / 2).to_string()),
            part: if away.contains(&id) { BrokerPolicy::Keeps } else { BrokerPolicy::Takes },
            room_bytes: u64::MAX,
        };
        Racks::new(&(1..=7).map(member).collect::<Vec<_>>())
    }

    #[test]
    fn rack_is_shared_needlessly_only_if_another_one_takes_replicas() {
        assert!(without(&[5]).is_shared_needlessly(&ids(&[1, 2, 3])));
        assert!(!without(&[5, 6]).is_shared_needlessly(&ids(&[1, 2, 3])));
        for spread in [&[1, 3][..], &[1, 3, 7], &[1, 2, 3, 5]] {
            assert!(!without(&[]).is_shared_needlessly(&ids(spread)), "{spread:?}");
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
}

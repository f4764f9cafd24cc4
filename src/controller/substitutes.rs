//! Records which replicas of a partition the controller has moved without being asked, so that any later
//! controller can move them back. This file does no I/O.
//!
//! A *substitute* is a broker that has a replica in place of a broker that was gone. For example, a partition
//! is on brokers 1, 3 and 5, and broker 5 stays away. The controller moves the partition to 1, 3 and 2, and
//! stores "2 replaces 5" in the partition's record in etcd. If broker 2 is later drained to broker 4, the
//! entry "4 replaces 5" is added. When broker 5 returns, the controller knows which replica to move back.

use std::collections::BTreeSet;

use ketcd_base::types::BrokerId;
use ketcd_metadata::image::PartitionImage;
use ketcd_metadata::keys::{OriginalAssignment, Substitute};

/// Returns the replicas that a partition will have after its running reassignment, or all its replicas if no
/// reassignment is running.
pub fn target_replicas(state: &PartitionImage) -> Vec<BrokerId> {
    state.replicas.iter().copied().filter(|id| !state.removing.contains(id)).collect()
}

/// Returns the substitutes to store in the partition record when the controller moves the partition `before`
/// to the replicas `target`. A `target` of `None` cancels the running move. The result is `None` if there are
/// no substitutes.
///
/// `is_unasked` tells whether a broker's replicas are moved although no operator has asked for that. Only
/// such a broker gets a new substitute. The earlier substitutes stay in the result, because the move may be
/// cancelled.
pub fn displaced(
    before: &PartitionImage,
    target: Option<&[BrokerId]>,
    is_unasked: impl Fn(BrokerId) -> bool,
) -> Option<Box<OriginalAssignment>> {
    let original = before.original_replicas();
    let present = target_replicas(before);
    let mut substitutes: BTreeSet<_> =
        before.substitutes(&original).chain(before.substitutes(&present)).collect();
    let target = target.unwrap_or(&present);
    // The controller's plan puts a new replica at the position of the replica that it replaces, so the
    // removed and the added replicas pair up in order.
    let removed = present.iter().filter(|id| !target.contains(id));
    for (&from, &id) in removed.zip(target.iter().filter(|id| !present.contains(id))) {
        let earlier = before.substitutes(&present).find(|one| one.id == from).map(|one| one.replaces);
        let replaces =
            earlier.or_else(|| is_unasked(from).then_some(from)).filter(|replaces| *replaces != id);
        substitutes.extend(replaces.map(|replaces| Substitute { id, replaces }));
    }
    // A replica that an earlier move has added may stay until this move is complete.
    let replicas: BTreeSet<_> = before.replicas.iter().chain(target).copied().collect();
    (!substitutes.is_empty())
        .then(|| Box::new(OriginalAssignment { substitutes, replicas: Vec::from_iter(replicas) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn on(replicas: &[i32]) -> PartitionImage {
        PartitionImage { replicas: ids(replicas), ..PartitionImage::default() }
    }

    /// Returns the partition after the controller has completed a move to `target`, while the brokers in
    /// `gone` are away.
    fn moved(before: &PartitionImage, target: &[i32], gone: &[i32]) -> PartitionImage {
        let displaced = displaced(before, Some(&ids(target)), |id| gone.contains(&id.get()));
        PartitionImage { displaced, ..on(target) }
    }

    fn pairs(state: &PartitionImage) -> Vec<(i32, i32)> {
        state.substitutes(&state.replicas).map(|one| (one.id.get(), one.replaces.get())).collect()
    }

    #[test]
    fn only_replicas_of_brokers_that_are_gone_get_substitutes() {
        assert_eq!(pairs(&moved(&on(&[5, 3, 6]), &[2, 4, 1], &[5, 6])), [(1, 6), (2, 5)]);
        assert_eq!(moved(&on(&[1, 3, 5]), &[1, 3, 2], &[]).displaced, None);
    }

    #[test]
    fn substitute_is_remembered_through_other_moves_until_its_replica_is_back() {
        let replaced = moved(&on(&[1, 3, 5]), &[1, 3, 2], &[5]);
        assert_eq!(pairs(&moved(&replaced, &[2, 1, 3], &[])), [(2, 5)], "another leader");
        assert_eq!(pairs(&moved(&replaced, &[1, 4, 2], &[])), [(2, 5)], "another replica is drained");
        assert_eq!(pairs(&moved(&replaced, &[1, 3, 4], &[])), [(4, 5)], "the substitute is drained");
        assert_eq!(pairs(&moved(&replaced, &[1, 3, 4], &[2])), [(4, 5)], "the substitute is gone too");
        let back = moved(&replaced, &[1, 3, 5], &[]);
        assert!(pairs(&back).is_empty());
        assert!(pairs(&moved(&back, &[1, 3, 2], &[])).is_empty(), "a drain to the former substitute");
    }

    #[test]
    fn substitute_is_remembered_if_the_controller_cancels_the_move_back() {
        let back = moved(&moved(&on(&[1, 5]), &[1, 2], &[5]), &[1, 5], &[]);
        let moving =
            PartitionImage { replicas: ids(&[1, 5, 2]), adding: ids(&[5]), removing: ids(&[2]), ..back };
        let cancelled = PartitionImage { displaced: displaced(&moving, None, |_| true), ..on(&[1, 2]) };
        assert_eq!(pairs(&cancelled), [(2, 5)]);
    }

    #[test]
    fn substitute_is_remembered_while_a_redirected_move_keeps_an_added_replica() {
        let before = PartitionImage { adding: ids(&[4]), removing: ids(&[4]), ..on(&[1, 5, 4]) };
        let displaced = displaced(&before, Some(&ids(&[1, 2])), |_| true);
        let moving = PartitionImage { displaced, ..on(&[1, 2, 5, 4]) };
        assert_eq!(moving.substitutes(&ids(&[1, 2])).count(), 1);
    }

    #[test]
    fn substitutes_of_another_assignment_do_not_count() {
        let replaced = moved(&on(&[1, 3, 5]), &[1, 3, 2], &[5]);
        assert!(pairs(&PartitionImage { replicas: ids(&[1, 4, 2]), ..replaced }).is_empty());
    }
}

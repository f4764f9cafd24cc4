//! Decides whether a follower with a full disk empties its log to make room (rule B5).
//!
//! Such a follower first deletes the records that its leader has deleted. If its remaining records are in the
//! same segment as deleted ones, that frees no space. It may then give up the remaining records too, provided
//! that the partition can do without this copy.

use std::ops::Range;

use ketcd_base::types::{BrokerId, Offset};
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};

use crate::election::ElectionRules;

/// How a full follower may free space next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freeing {
    /// The follower deletes the records that its leader has deleted.
    Trim,
    /// The follower has deleted those records, and [`decide`] says whether it gives up the others too.
    ConsiderEmptying,
    Nothing,
}

/// Returns the next step for a full follower with the offsets `log`, whose leader's local log begins at
/// `leader_start`.
pub fn next_step(log: &Range<Offset>, leader_start: Offset) -> Freeing {
    if log.start < leader_start.min(log.end) {
        Freeing::Trim
    } else if Offset::ZERO < leader_start && log.start == leader_start && leader_start < log.end {
        Freeing::ConsiderEmptying
    } else {
        Freeing::Nothing
    }
}

/// Returns whether the replica `me` could be elected, so that a trim must wait for it: it is in the ISR or
/// the ELR, or its topic allows unclean elections.
pub fn could_lead(state: &PartitionImage, me: BrokerId, rules: ElectionRules) -> bool {
    rules.unclean || state.isr.iter().chain(&state.elr).any(|entry| entry.id == me)
}

/// What a follower knows of its log, which begins where the leader's log does.
#[derive(Debug, Clone, Copy)]
pub struct FullLog {
    /// Whether the first segment has more offsets before the log start offset than the log has after it.
    pub is_mostly_deleted: bool,
    /// Whether the first segment has any records before the log start offset.
    pub begins_inside_segment: bool,
    /// Whether the topic has records in a bucket.
    pub is_tiered: bool,
}

/// Whether a full follower empties its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Emptying {
    No,
    /// The log is emptied only if it has no committed records. No election needs the other records.
    IfUncommitted,
    Yes,
}

/// Decides about the log of the follower `me`.
pub fn decide(image: &ClusterImage, state: &PartitionImage, me: BrokerId, log: FullLog) -> Emptying {
    let has_me = |entries: &[ReplicaEntry]| entries.iter().any(|entry| entry.id == me);
    // The local log of a tiered partition is short. Any other log may take hours to copy again, so it stays
    // unless it is mostly deleted.
    if has_me(&state.isr) || !(log.is_mostly_deleted || log.is_tiered) {
        return Emptying::No;
    }

    // If the partition has an ELR, too few replicas are in sync to accept writes or to end an open
    // transaction.
    let unblocks_writes = !state.elr.is_empty() && log.begins_inside_segment;
    let has_two_other_copies = state.isr.len() >= 2 && log.is_mostly_deleted;
    // With min.insync.replicas=1 there is no ELR. Only one follower empties its log first, so that any other
    // follower keeps its copy until two replicas are in sync.
    let goes_first = state.elr.is_empty() && log.is_mostly_deleted && last_follower(image, state) == Some(me);

    let is_dispensable = !has_me(&state.elr) && (unblocks_writes || has_two_other_copies || goes_first);
    if is_dispensable { Emptying::Yes } else { Emptying::IfUncommitted }
}

/// Returns the follower that comes last in the assignment among those whose brokers are registered.
fn last_follower(image: &ClusterImage, state: &PartitionImage) -> Option<BrokerId> {
    let leader = state.leader?.id;
    state.replicas.iter().copied().rfind(|id| *id != leader && image.brokers.contains_key(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, id};

    #[test]
    fn follower_considers_emptying_only_after_it_has_followed_a_trim_of_its_leader() {
        let at = |offset| Offset::new(offset).unwrap();
        for (start, end, leader_start, step) in [
            (0, 10, 0, Freeing::Nothing),
            (0, 10, 5, Freeing::Trim),
            (0, 10, 20, Freeing::Trim),
            (5, 10, 5, Freeing::ConsiderEmptying),
            (7, 10, 5, Freeing::Nothing),
            (10, 10, 10, Freeing::Nothing),
            (10, 10, 20, Freeing::Nothing),
        ] {
            assert_eq!(next_step(&(at(start)..at(end)), at(leader_start)), step, "{start} {leader_start}");
        }
    }

    #[test]
    fn follower_empties_its_log_only_if_the_partition_can_do_without_it() {
        use Emptying::{IfUncommitted, No, Yes};

        let trimmed = FullLog { is_mostly_deleted: true, begins_inside_segment: true, is_tiered: false };
        let large = FullLog { is_mostly_deleted: false, ..trimmed };
        let tiered = FullLog { is_tiered: true, ..large };
        // The first replicas are in the ISR, and the next ones in the ELR.
        for (in_sync, eligible, log, of_2_and_3) in [
            (3, 0, trimmed, [No, No]),
            (2, 0, trimmed, [No, Yes]),
            (2, 0, large, [No, No]),
            (2, 0, tiered, [No, IfUncommitted]),
            (1, 0, trimmed, [IfUncommitted, Yes]),
            (1, 1, tiered, [IfUncommitted, Yes]),
            (1, 2, trimmed, [IfUncommitted, IfUncommitted]),
        ] {
            let world = World::with(&[1, 2, 3], |state| {
                state.elr = state.isr.split_off(in_sync);
                state.elr.truncate(eligible);
            });
            let decided = [2, 3].map(|me| decide(&world.image, world.state(), id(me), log));
            assert_eq!(decided, of_2_and_3, "{in_sync} {eligible} {log:?}");
        }
    }
}

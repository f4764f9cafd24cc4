//! Decides each step in the repair of a replica whose log is damaged or must be copied again (rules S9, F9).
//!
//! A *hole* is a range of offsets whose records are missing or damaged in a log. A replica is repaired by
//! *cutting* its log: it removes everything from the damage on, and fetches it again from the leader. The
//! *partition record* is the partition's state in etcd.
//!
//! # Example
//!
//! A follower has the offsets 0 to 99, and finds a flipped bit at offset 5.
//!
//! 1. It asks the leader to check the leader's own records from offset 5 on ([`Step::AskLeader`]), and keeps
//!    serving in the meantime.
//! 2. When the leader has confirmed that it can serve them, the follower goes offline ([`Step::GoOffline`]).
//! 3. It waits until the partition record no longer relies on this replica ([`Step::Wait`]).
//! 4. Only then does it cut its log at offset 5, and come back online to fetch the offsets 5 to 99
//!    ([`Step::Cut`]).
//!
//! If the leader changes before the cut, the follower comes back with its log unchanged ([`Step::Rejoin`]),
//! because it may now have the only copy of the offsets 6 to 99.

use ketcd_base::types::Offset;
use ketcd_base::types::mutation::{Mutation, mutated};

use crate::offline::Stage;

/// Why a replica needs a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// An open log has missing or damaged records. It still serves its other records.
    Hole,
    /// The follower may have missed a tombstone or a transaction marker that compaction has removed from the
    /// leader's log.
    MissedRemovals,
    /// Recovery has found missing or damaged records before intact ones, and keeps the log closed.
    HoleInClosedLog,
    /// Recovery has found that the end of the log, or the whole log, is missing, and keeps the log closed.
    /// The log is known to have reached the offset `known`.
    MissingEnd { known: Offset },
}

impl Cause {
    /// Returns whether the replica can serve clients until its log is cut.
    pub const fn leaves_log_open(self) -> bool {
        matches!(self, Self::Hole | Self::MissedRemovals)
    }
}

/// What the broker does next for a replica that needs a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Do nothing until the state of the replica changes.
    Wait,
    /// Ask the leader whether it can serve all records that the cut would remove.
    AskLeader,
    /// Take the replica offline, so that it is removed from the partition record.
    GoOffline,
    /// Cut the log before its damage, and come back online to fetch the rest.
    Cut,
    /// Record that no replica has the missing end up to `known`, and come back online without it.
    GiveUpEnd { known: Offset },
    /// Come back online with the log as it is.
    Rejoin,
}

/// Returns the next step in the repair of a replica.
///
/// `stage` says whether the partition record still relies on this replica (see [`Stage`]). It is `None` until
/// the replica has gone offline for its repair. `leader_agrees` says whether the current leader has shown
/// that it can serve all records that the cut would remove.
pub fn next_step(cause: Cause, stage: Option<Stage>, leader_agrees: bool) -> Step {
    use Cause::{Hole, HoleInClosedLog, MissedRemovals, MissingEnd};
    use Stage::{LastCopy, Pending, Replaceable};

    match (cause, stage, leader_agrees) {
        (Hole, None, _) if mutated(Mutation::S9CutInService) => Step::Cut,

        (Hole | MissedRemovals, None, false) => Step::AskLeader,
        (Hole | MissedRemovals, None, true) => Step::GoOffline,
        (Hole | MissedRemovals, Some(Pending), true) => Step::Wait,
        (Hole | MissedRemovals, Some(Replaceable), true) => Step::Cut,
        (Hole | MissedRemovals, Some(LastCopy), _) | (Hole | MissedRemovals, Some(_), false) => Step::Rejoin,

        (HoleInClosedLog | MissingEnd { .. }, None, _) => Step::GoOffline,
        (HoleInClosedLog | MissingEnd { .. }, Some(Pending), _) => Step::Wait,

        (HoleInClosedLog, Some(Replaceable), false) => Step::AskLeader,
        (HoleInClosedLog, Some(Replaceable), true) => Step::Cut,
        // Only an operator may give up records in the middle of the last copy.
        (HoleInClosedLog, Some(LastCopy), _) => Step::Wait,

        // No intact record follows a missing end, so the leader need not check anything.
        (MissingEnd { .. }, Some(Replaceable), _) => Step::Cut,
        (MissingEnd { known }, Some(LastCopy), _) => Step::GiveUpEnd { known },
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::mutation::guarded;

    use super::*;

    const MISSING_END: Cause = Cause::MissingEnd { known: Offset::ZERO };

    /// Returns all inputs for which the next step is `step`.
    fn inputs_of(step: Step) -> Vec<(Cause, Option<Stage>, bool)> {
        let mut inputs = Vec::new();
        for cause in [Cause::Hole, Cause::MissedRemovals, Cause::HoleInClosedLog, MISSING_END] {
            for stage in [None, Some(Stage::Pending), Some(Stage::Replaceable), Some(Stage::LastCopy)] {
                inputs.extend([false, true].map(|leader_agrees| (cause, stage, leader_agrees)));
            }
        }
        inputs.retain(|&(cause, stage, leader_agrees)| next_step(cause, stage, leader_agrees) == step);
        inputs
    }

    #[test]
    fn log_is_cut_only_if_another_replica_leads_and_has_checked_the_intact_records() {
        guarded(&[Mutation::S9CutInService], || {
            let inputs = inputs_of(Step::Cut);
            assert_eq!(inputs.len(), 5);
            for (cause, stage, leader_agrees) in inputs {
                assert_eq!(stage, Some(Stage::Replaceable));
                assert!(leader_agrees || cause == MISSING_END);
            }
        });
    }

    #[test]
    fn only_the_missing_end_of_the_last_copy_is_given_up() {
        let expected = [false, true].map(|agrees| (MISSING_END, Some(Stage::LastCopy), agrees));
        assert_eq!(inputs_of(Step::GiveUpEnd { known: Offset::ZERO }), expected);
    }

    #[test]
    fn replica_that_can_serve_is_offline_only_while_the_leader_agrees() {
        for step in [Step::GoOffline, Step::Wait] {
            assert!(inputs_of(step).iter().all(|(cause, _, agrees)| *agrees || !cause.leaves_log_open()));
        }
        assert!(inputs_of(Step::Rejoin).iter().all(|(cause, ..)| cause.leaves_log_open()));
    }
}

//! Decides each step of the repair of a bad replica (rules S9, F9). Pure.
//!
//! For example, a follower finds a flipped bit at offset 5. It asks the leader to check its own records from offset 5 on. When the leader has
//! agreed, the follower goes offline, and waits until the partition's record in etcd no longer counts on it. Only then does it cut its log at
//! offset 5, and come back online to fetch the rest. If the leader changes before the cut, the follower comes back with its log as it is,
//! because it may now have the only copy of the records after the hole.

use ketcd_base::types::mutation::{Mutation, mutated};

use super::Stage;

/// Why a replica needs a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// An open log has a hole. It serves its other records.
    Hole,
    /// The follower may have missed a tombstone or a transaction marker that compaction has removed from the leader's log.
    MissedRemovals,
    /// Recovery has found a hole before intact records, and keeps the log closed.
    HoleInClosedLog,
    /// Recovery has found that the end of the log is missing, or the whole log. It keeps the log closed.
    MissingEnd,
}

impl Cause {
    /// Whether the replica can serve clients until its log is cut.
    pub const fn leaves_log_open(self) -> bool {
        matches!(self, Self::Hole | Self::MissedRemovals)
    }
}

/// What the broker does next for a bad replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// Ask the leader whether it can serve all records that the cut would remove.
    AskLeader,
    GoOffline,
    /// Cut the log before its damage, and come back online to fetch the rest.
    Cut,
    /// Record that no replica has the missing end, and come back online without it.
    GiveUpEnd,
    /// Come back online with the log as it is.
    Rejoin,
}

/// `stage` is `None` until the replica has gone offline for its repair. `leader_agrees` says whether the present leader has shown that it can
/// serve all records that the cut would remove.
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

        (HoleInClosedLog | MissingEnd, None, _) => Step::GoOffline,
        (HoleInClosedLog | MissingEnd, Some(Pending), _) => Step::Wait,

        (HoleInClosedLog, Some(Replaceable), false) => Step::AskLeader,
        (HoleInClosedLog, Some(Replaceable), true) => Step::Cut,
        // Only an operator may give up records in the middle of the last copy.
        (HoleInClosedLog, Some(LastCopy), _) => Step::Wait,

        // No intact record follows a missing end, so the leader need not check anything.
        (MissingEnd, Some(Replaceable), _) => Step::Cut,
        (MissingEnd, Some(LastCopy), _) => Step::GiveUpEnd,
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::mutation::guarded;

    use super::*;

    /// All inputs for which the next step is `step`.
    fn inputs_of(step: Step) -> Vec<(Cause, Option<Stage>, bool)> {
        let mut inputs = Vec::new();
        for cause in [Cause::Hole, Cause::MissedRemovals, Cause::HoleInClosedLog, Cause::MissingEnd] {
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
                assert!(leader_agrees || cause == Cause::MissingEnd);
            }
        });
    }

    #[test]
    fn only_the_missing_end_of_the_last_copy_is_given_up() {
        let expected = [false, true].map(|agrees| (Cause::MissingEnd, Some(Stage::LastCopy), agrees));
        assert_eq!(inputs_of(Step::GiveUpEnd), expected);
    }

    #[test]
    fn replica_that_can_serve_is_offline_only_while_the_leader_agrees() {
        for step in [Step::GoOffline, Step::Wait] {
            assert!(inputs_of(step).iter().all(|(cause, _, agrees)| *agrees || !cause.leaves_log_open()));
        }
        assert!(inputs_of(Step::Rejoin).iter().all(|(cause, ..)| cause.leaves_log_open()));
    }
}

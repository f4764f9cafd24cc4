//! Decides what a leader does about its holes, which are the damaged or missing ranges of its log (rule S9).
//!
//! A leader cannot fetch records again, so it hands the leadership over to a better replica if there is any.
//! If no replica has the files of the oldest segments, the leader moves the log start offset past them. Other
//! records that no replica has are given up only when an operator asks for that.

use ketcd_base::types::Offset;
use ketcd_client::reports::ReplicaHoles;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::{Condition, Job};
use crate::election::{self, LeaderTransfer};
use crate::holes::{self, Others};

/// Returns the next job of a leader with the holes `own`, given the holes of the other replicas.
pub(super) fn decide(condition: &Condition<'_>, own: &ReplicaHoles, others: &Others) -> Option<Job> {
    if let Some(change) = hand_over(condition, own, others) {
        return Some(Job::HandOver(Box::new(change)));
    }

    // An operator has probably deleted the oldest files to free space. A topic that is only compacted still
    // needs its old records, and a tiered topic may have its old records in the bucket.
    let may_skip = condition.leads && condition.config.cleanup_delete && !condition.is_tiered;
    let first = holes::first_with_file(own, others)?;
    let lacks_oldest_files = own.holes.first().is_some_and(|hole| hole.start < first);
    (may_skip && lacks_oldest_files).then_some(Job::SkipMissingFiles { first: Offset::new(first)? })
}

/// Returns the change that gives the leadership to the best replica that can take it. A draining broker takes
/// it only if no other broker can.
fn hand_over(condition: &Condition<'_>, own: &ReplicaHoles, others: &Others) -> Option<PartitionChange> {
    let Condition { at, me, rules, .. } = *condition;
    at.found().filter(|(_, state)| state.leader == Some(me))?;

    let sender = Precondition::BrokerEpochCurrent(me);
    let min_insync_replicas = rules.min_insync_replicas;
    let why = &format!("broker {} has damaged records", me.id);
    let better = holes::better_leaders(own, others).into_iter();
    let mut transfers =
        better.map(|to| LeaderTransfer { to, sender, leaving: None, min_insync_replicas, why });
    let usual = transfers.clone().find_map(|transfer| election::hand_over(at, transfer));
    usual.or_else(|| transfers.find_map(|transfer| election::hand_over_to_draining(at, transfer)))
}

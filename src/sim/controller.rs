//! The controller's work, by the real plan and the real cores, fenced by its candidate key (rules E2, U4);
//! and the reassignments that any broker carries out for an operator.

use ketcd_base::types::BrokerId;
use ketcd_controller::plan::{self, TaskKind};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_replication::reassignment::{self, LogCheck, ReassignmentError};

use super::process::{Context, Process, Purpose};
use super::topic_id;

/// A request of an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminRequest {
    /// Elects the preferred leaders.
    Balance,
    /// Moves a partition to exactly these replicas.
    Reassign(i32, Vec<BrokerId>),
    /// Cancels the reassignment of a partition.
    Cancel(i32),
}

/// Returns the changes that are due.
pub fn decide(
    process: &mut Process,
    me: ReplicaEntry,
    context: &mut Context<'_>,
) -> Vec<(PartitionChange, Purpose)> {
    let image = std::sync::Arc::clone(&process.image);
    let min = context.topic.min_isr;
    let mut changes = Vec::new();
    let mut balance = false;
    for wish in std::mem::take(&mut process.wishes) {
        let change = match wish {
            AdminRequest::Balance => {
                balance = true;
                continue;
            }
            AdminRequest::Reassign(partition, target) => {
                reassignment::begin(image.at(topic_id(), partition), &target, min)
            }
            AdminRequest::Cancel(partition) => reassignment::cancel(image.at(topic_id(), partition), min),
        };
        changes.extend(change.ok().flatten().map(|change| (change, Purpose::Asked)));
    }
    process.log_checks.retain(|partition, check| {
        image.partition(topic_id(), *partition).is_some_and(|state| check.is_for(state))
    });
    let acts = process.held().is_some() && !process.is_fenced(context.now);
    if !acts {
        return changes;
    }
    let Some(precondition) = plan::precondition(&image, me) else { return changes };
    let Precondition::ControllerCurrent { lease, epoch } = precondition else { return changes };
    for task in plan::plan(&image, image.topics.values(), balance) {
        let partition = task.partition;
        if process.errands.get(&partition).is_some_and(|not_before| *not_before > context.now) {
            continue;
        }
        let at = image.at(topic_id(), partition);
        let Some((_, state)) = at.found() else { continue };
        let holes = context.holes.get(&partition);
        let change = match task.kind {
            TaskKind::CompleteReassignment => match reassignment::complete(at, min, precondition) {
                Err(ReassignmentError::NotChecked) => {
                    let check = process.log_checks.entry(partition).or_insert_with(|| LogCheck::new(state));
                    check.complete(at, min, precondition)
                }
                outcome => outcome.ok().flatten(),
            },
            TaskKind::PreferLeader
                if holes.is_some_and(|holes| reassignment::is_preferred_damaged(state, holes)) =>
            {
                None
            }
            TaskKind::PreferLeader => reassignment::prefer(at, min, precondition),
            TaskKind::TidyElr => reassignment::tidy_elr(at, min, precondition),
        };
        if let Some(change) = change {
            process.errands.insert(partition, u64::MAX);
            changes.push((change, Purpose::Controller { lease, epoch: epoch.get() }));
        }
    }
    changes
}

//! A member of a streams group, which is one thread of an application.

use ketcd_protocol::messages::streams_group::{StreamsGroupHeartbeat, TaskOffset};

use super::tasks::{Owned, Role, Roles, Task, owned_from, roles_from, stored_lists_of};
use crate::group::epochs::{self, MemberState};
use crate::group::records::{StreamsAssignmentValue, StreamsMemberValue};

/// The number of [`MemberState::Stable`] in the records of streams groups.
const FIRST_STATE: i8 = 1;

/// The tasks that a member owns, and its epoch. An active task that becomes a standby is in both lists until
/// the member has reported that change.
pub(super) type Current = epochs::Current<Owned>;

impl Current {
    pub(super) fn from_value(value: &StreamsAssignmentValue) -> Self {
        let epoch = value.epoch;
        Self {
            epoch,
            previous_epoch: value.previous_epoch,
            state: MemberState::from_code(value.state, FIRST_STATE),
            assigned: owned_from(&value.active, &value.standby, &value.warmup, epoch),
            pending: owned_from(&value.pending_active, &value.pending_standby, &value.pending_warmup, epoch),
        }
    }

    pub(super) fn value(&self) -> StreamsAssignmentValue {
        let (active, standby) = stored_lists_of(&self.assigned);
        let (pending_active, pending_standby) = stored_lists_of(&self.pending);
        StreamsAssignmentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state.code(FIRST_STATE),
            active,
            standby,
            pending_active,
            pending_standby,
            ..StreamsAssignmentValue::default()
        }
    }

    /// The tasks that the member owns, some of them twice.
    pub(super) fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.assigned.keys().chain(self.pending.keys())
    }

    /// The role in which the member may still run a task.
    pub(super) fn role_of(&self, task: &Task) -> Option<Role> {
        self.pending.get(task).or_else(|| self.assigned.get(task)).map(|held| held.role)
    }
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) metadata: StreamsMemberValue,
    pub(super) current: Current,

    // The log does not have the following fields.
    /// Those of its tasks that it has last reported as running. `None` if it has not reported to this
    /// coordinator: a client reports only when its tasks have changed, and after an error.
    pub(super) reported: Option<Roles>,
    /// Whether `reported` is its assignment.
    pub(super) has_acknowledged: bool,
    pub(super) task_offsets: Vec<TaskOffset>,
    pub(super) task_end_offsets: Vec<TaskOffset>,
}

impl Member {
    /// Remembers what a heartbeat reports about the member's tasks.
    pub(super) fn note_reports(&mut self, request: &StreamsGroupHeartbeat) {
        if let Some(mut reported) = reported_tasks(request) {
            reported.retain(|task, _| self.current.role_of(task).is_some());
            self.reported = Some(reported);
            self.check_acknowledgement();
        }
        if let Some(offsets) = &request.task_offsets {
            self.task_offsets.clone_from(offsets);
        }
        if let Some(offsets) = &request.task_end_offsets {
            self.task_end_offsets.clone_from(offsets);
        }
    }

    /// Sets `has_acknowledged` after a new report or a new assignment.
    pub(super) fn check_acknowledgement(&mut self) {
        let assigned = self.current.assigned.iter().map(|(task, held)| (task, &held.role));
        self.has_acknowledged = self.reported.as_ref().is_some_and(|reported| reported.iter().eq(assigned));
    }
}

/// The tasks that a member runs, if its heartbeat names them.
pub(super) fn reported_tasks(request: &StreamsGroupHeartbeat) -> Option<Roles> {
    Some(roles_from(request.active.as_ref()?, request.standby.as_ref()?, request.warmup.as_ref()?))
}

//! Moves one member towards its target, through the states of [`crate::group::epochs`].
//!
//! A member first gives up the tasks that its target lacks. It gets a task when no other member has it as an
//! active one, and no other thread of its process has it at all (rule G5).
//!
//! A task that only changes its role is in every assignment on the way, because the client would otherwise
//! close it and lose the state that it has in memory.
//!
//! A client reports its tasks only when they have changed. So a task is taken back only after the member has
//! reported it. Until then, a report without that task would not prove that the member is not starting it,
//! and a member that never started it would send no report at all.

use super::member::Current;
use super::tasks::{Held, Owned, Role, Roles, Task};
use crate::group::epochs::MemberState;

/// The input of a reconciliation step.
pub(super) struct Reconciliation<'a> {
    pub(super) target_epoch: i32,
    /// The member's part of the target.
    pub(super) target: &'a Roles,
    /// The tasks that the member has last reported, if this coordinator knows them.
    pub(super) reported: Option<&'a Roles>,
    /// A member that joins runs no tasks, and is not about to start any.
    pub(super) joins: bool,
    /// Whether other members keep this member from holding a task in a role.
    pub(super) is_taken: &'a dyn Fn(&Task, Role) -> bool,
}

/// How an assignment differs from its target.
#[derive(Default)]
struct Changes {
    kept: Owned,
    revoked: Owned,
    gained: Owned,
    /// Whether a task of the target is taken.
    waits: bool,
}

impl Reconciliation<'_> {
    /// Returns the member's assignment after this heartbeat, or `None` if the member must report its tasks
    /// before it can go on. It costs O(tasks of the member and of its target).
    pub(super) fn step(&self, current: &Current) -> Option<Current> {
        if !self.joins && current.pending.iter().any(|(task, held)| self.may_run(task, held.role)) {
            return None;
        }

        let Changes { mut kept, revoked, mut gained, waits } = self.changes(&current.assigned);
        if !self.joins && !revoked.is_empty() {
            let are_reported = revoked.iter().all(|(task, held)| self.may_run(task, held.role));
            return are_reported.then(|| current.next(current.epoch, MemberState::Unrevoked, kept, revoked));
        }
        kept.append(&mut gained);
        let state = if waits { MemberState::Unreleased } else { MemberState::Stable };
        Some(current.next(self.target_epoch, state, kept, Owned::new()))
    }

    /// Whether the last report has `task` in `role`, or there is no report.
    fn may_run(&self, task: &Task, role: Role) -> bool {
        self.reported.is_none_or(|reported| reported.get(task) == Some(&role))
    }

    fn changes(&self, assigned: &Owned) -> Changes {
        let mut changes = Changes::default();
        // A static member may return in a process that has some of its tasks already.
        let assigned =
            assigned.iter().filter(|(task, held)| !(self.joins && (self.is_taken)(task, held.role)));
        for (task, &held) in assigned {
            match (held.role, self.target.get(task)) {
                (_, None) => drop(changes.revoked.insert(task.clone(), held)),
                (Role::Active, Some(Role::Standby)) => {
                    changes.revoked.insert(task.clone(), held);
                    changes.kept.insert(task.clone(), Held::STANDBY);
                }
                (_, Some(_)) => drop(changes.kept.insert(task.clone(), held)),
            }
        }

        for (task, &role) in self.target {
            if changes.kept.get(task).is_some_and(|held| held.role == role) {
                continue;
            }
            if (self.is_taken)(task, role) {
                changes.waits = true;
            } else {
                let held = if role == Role::Active {
                    Held { role, since: self.target_epoch }
                } else {
                    Held::STANDBY
                };
                changes.gained.insert(task.clone(), held);
            }
        }
        changes
    }
}

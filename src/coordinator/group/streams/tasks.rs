//! Tasks, the roles in which members hold them, and their forms in messages and records.

use std::collections::BTreeMap;

use ketcd_protocol::messages::streams_group::{TaskAssignment, Tasks};

use crate::group::command::Name;
use crate::group::records::ActiveTasks;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub(super) subtopology: Name,
    /// The partition that it reads of each input topic.
    pub(super) partition: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Active,
    /// Kafka's warm-up tasks count as standby tasks, as they do for clients.
    Standby,
}

/// The tasks of one member.
pub(super) type Roles = BTreeMap<Task, Role>;

/// How a member owns a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) role: Role,
    /// The member epoch at which an active task was assigned: commits with older epochs are refused.
    pub(super) since: i32,
}

impl Held {
    pub(super) const STANDBY: Self = Self { role: Role::Standby, since: 0 };
}

/// The tasks that one member owns.
pub(super) type Owned = BTreeMap<Task, Held>;

/// Reads the three lists of a message. A task that is in several lists is active.
pub(super) fn roles_from(active: &Tasks, standby: &Tasks, warmup: &Tasks) -> Roles {
    let standby = each(standby).chain(each(warmup)).map(|task| (task, Role::Standby));
    standby.chain(each(active).map(|task| (task, Role::Active))).collect()
}

/// Reads the three lists of a record. Active tasks without an epoch of their own get `member_epoch`.
pub(super) fn owned_from(
    active: &[ActiveTasks],
    standby: &Tasks,
    warmup: &Tasks,
    member_epoch: i32,
) -> Owned {
    let mut owned: Owned = each(standby).chain(each(warmup)).map(|task| (task, Held::STANDBY)).collect();
    for ActiveTasks { subtopology, partitions, assignment_epochs } in active {
        let epochs = assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(member_epoch));
        for (&partition, since) in partitions.iter().zip(epochs) {
            let task = Task { subtopology: subtopology.clone(), partition };
            owned.insert(task, Held { role: Role::Active, since });
        }
    }
    owned
}

pub(super) fn without_epochs(owned: &Owned) -> Roles {
    owned.iter().map(|(task, held)| (task.clone(), held.role)).collect()
}

/// Writes the lists of a message.
pub(super) fn lists_of(roles: &Roles) -> TaskAssignment {
    let mut lists = TaskAssignment::default();
    for (task, role) in roles {
        let list = if *role == Role::Active { &mut lists.active } else { &mut lists.standby };
        list.entry(task.subtopology.clone()).or_default().insert(task.partition);
    }
    lists
}

/// Writes the lists of the active and the standby tasks of a record.
pub(super) fn stored_lists_of(owned: &Owned) -> (Vec<ActiveTasks>, Tasks) {
    let TaskAssignment { active, standby, .. } = lists_of(&without_epochs(owned));
    let mut epochs = owned.values().filter(|held| held.role == Role::Active).map(|held| held.since);
    let active = active.into_iter().map(|(subtopology, partitions)| ActiveTasks {
        subtopology,
        assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
        partitions: partitions.into_iter().collect(),
    });
    (active.collect(), standby)
}

fn each(tasks: &Tasks) -> impl Iterator<Item = Task> {
    tasks.iter().flat_map(|(subtopology, partitions)| {
        partitions.iter().map(|&partition| Task { subtopology: subtopology.clone(), partition })
    })
}

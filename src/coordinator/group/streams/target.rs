//! The group epoch, the target assignment of that epoch, and the way of a member to its target.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::info;
use ketcd_base::types::Millis;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::messages::streams_group::status;

use super::StreamsGroup;
use super::assignor::{Candidate, assign};
use super::member::Current;
use super::reconcile::Reconciliation;
use super::tasks::{Role, Roles, Task, lists_of};
use super::topology::Layout;
use crate::group::command::Name;
use crate::group::context::Context;
use crate::group::epochs::MemberState;
use crate::group::heartbeats::assignment_wait_ms;
use crate::group::rebalances::Reason;
use crate::group::records::{StreamsGroupValue, StreamsRecord, TargetAssignmentEpochValue};
use crate::group::regex::metadata_hash;
use crate::group::timers::TimerKey;

/// Kafka's key for the number of standbys in [`StreamsGroupValue::assignment_configs`].
const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// The target of a member that has none yet.
pub(super) static NO_TASKS: Roles = Roles::new();

impl StreamsGroup {
    /// Begins a rebalance if there is a reason for that in `change`, or if the topics or the number of
    /// standbys have changed.
    pub(super) fn follow(&mut self, context: &mut Context<'_>, change: Option<Reason<'_>>) {
        let standbys = self.configured(context, context.settings.streams.standby_replicas);
        let is_current = self.knows_topics && standbys == self.standbys;
        if is_current && change.is_none() {
            return;
        }

        let mut version = self.version.clone();
        if !is_current {
            (self.knows_topics, self.standbys) = (true, standbys);
            self.update_layout(context.image);
            version = self.present_version(context.image);
        }
        let reason = if version.assignment_configs == self.version.assignment_configs {
            self.reason_in_topics()
        } else {
            Reason::of("the number of standby replicas has changed")
        };
        if change.is_some() || version != self.version {
            self.rebalances.begin(&self.group, version.epoch, &change.unwrap_or(reason), context.now.wall_ms);
            version.epoch = version.epoch.saturating_add(1);
            self.write(context, StreamsRecord::Group(Some(version)));
        }
    }

    /// The reason for a rebalance after a change of topics. It names no topic, because a client may be
    /// allowed to see only the group.
    fn reason_in_topics(&self) -> Reason<'static> {
        Reason::of(match self.layout.problem.as_ref().map(|problem| problem.code) {
            Some(status::MISSING_SOURCE_TOPICS) => "a source topic is missing",
            Some(status::MISSING_INTERNAL_TOPICS) => "an internal topic is missing",
            Some(_) => "a topic has the wrong number of partitions",
            None => "the topics of the topology have changed",
        })
    }

    pub(super) fn layout_in(&self, image: &ClusterImage) -> Layout {
        Layout::new(&self.topology, &|name| i32::try_from(image.topic(name)?.partitions.len()).ok())
    }

    fn update_layout(&mut self, image: &ClusterImage) {
        let layout = self.layout_in(image);
        if layout != self.layout {
            if let Some(problem) = &layout.problem {
                info!(group = %self.group, why = problem.detail, "streams group is not ready");
            }
            self.layout = layout;
            self.endpoints = None;
        }
    }

    /// What the group epoch would stand for if it began now.
    fn present_version(&self, image: &ClusterImage) -> StreamsGroupValue {
        let topics: BTreeSet<&str> = self.topology.topics().map(AsRef::as_ref).collect();
        StreamsGroupValue {
            epoch: self.version.epoch,
            metadata_hash: metadata_hash(image, topics),
            validated_topology_epoch: if self.layout.problem.is_none() { self.topology.epoch } else { -1 },
            assignment_configs: Some(vec![(STANDBY_REPLICAS.into(), self.standbys.to_string().into())]),
        }
    }

    /// Computes the target of the group epoch if it is missing and need not wait. Otherwise sets a deadline
    /// for it. [`StreamsGroup::follow`] must have run in this step.
    pub(super) fn maybe_assign(&mut self, context: &mut Context<'_>) {
        if self.needs_target() && self.assignment_wait_ms(context) == 0 {
            self.write_target(context);
        }
        self.arm_assignment(context);
    }

    /// Sets the deadline at which a missing target may be computed, or cancels it.
    pub(super) fn arm_assignment(&self, context: &mut Context<'_>) {
        let key = TimerKey::Assignment(self.group.clone());
        if self.needs_target() {
            context.timers.set(key, context.now.moment.plus_ms(self.assignment_wait_ms(context)));
        } else {
            context.timers.cancel(&key);
        }
    }

    fn assignment_wait_ms(&self, context: &Context<'_>) -> Millis {
        // A group without tasks has nothing that an early assignment would disturb.
        if !self.has_tasks() {
            return self.initial_delay_ms(context);
        }
        let interval_ms = self.configured(context, context.settings.streams.assignment_interval_ms);
        assignment_wait_ms(context.now.wall_ms, self.assignment.timestamp, interval_ms)
    }

    /// What is left of the time in which the first members wait for more.
    pub(super) fn initial_delay_ms(&self, context: &Context<'_>) -> Millis {
        let ends = self.initial_delay_ends.unwrap_or(context.now.moment);
        (ends.ms_since_boot() - context.now.moment.ms_since_boot()).max(0)
    }

    /// Writes the changed parts of a new target, then its epoch.
    fn write_target(&mut self, context: &mut Context<'_>) {
        let candidates = self.members.iter().map(|(id, member)| Candidate {
            process: &member.metadata.process,
            previous: self.targets.get(id).unwrap_or(&NO_TASKS),
            offsets: &member.task_offsets,
        });
        let targets = assign(&Vec::from_iter(candidates), &self.tasks_with_standbys());
        for (id, target) in Vec::from_iter(self.members.keys().cloned()).into_iter().zip(targets) {
            if self.targets.get(&id) != Some(&target) {
                self.write(context, StreamsRecord::Target(id, Some(lists_of(&target))));
            }
        }

        let value = TargetAssignmentEpochValue { epoch: self.version.epoch, timestamp: context.now.wall_ms };
        self.write(context, StreamsRecord::TargetEpoch(Some(value)));
    }

    /// Returns each task with the number of its standbys. A task without changelogs has no state to copy.
    fn tasks_with_standbys(&self) -> BTreeMap<Task, usize> {
        let tasks = self.topology.subtopologies.iter().flat_map(|part| {
            let standbys =
                if part.changelogs.is_empty() { 0 } else { usize::try_from(self.standbys).unwrap_or(0) };
            let task = |partition| Task { subtopology: part.id.clone(), partition };
            (0..self.layout.tasks(part)).map(move |partition| (task(partition), standbys))
        });
        tasks.collect()
    }

    /// Moves a member as close to its target as possible. A member that keeps others waiting has its
    /// rebalance timeout to go on.
    pub(super) fn reconcile(&mut self, context: &mut Context<'_>, id: &Name, joins: bool) {
        let Some(member) = self.members.get(id) else { return };
        if !joins && member.current.is_reconciled_to(self.assignment.epoch) {
            return;
        }

        let reconciliation = Reconciliation {
            target_epoch: self.assignment.epoch,
            target: self.targets.get(id).unwrap_or(&NO_TASKS),
            reported: member.reported.as_ref(),
            joins,
            is_taken: &|task, role| self.is_taken(task, role, id, &member.metadata.process),
        };
        let Some(next) = reconciliation.step(&member.current) else { return self.arm_rebalance(context, id) };
        let must_revoke = next.state == MemberState::Unrevoked;
        let next = next_if_changed(next, &member.current);

        context.timers.cancel(&TimerKey::StreamsRebalance(self.group.clone(), id.clone()));
        if let Some(next) = next {
            self.write(context, StreamsRecord::Current(id.clone(), Some(next.value())));
        }
        if must_revoke {
            self.arm_rebalance(context, id);
        }
    }

    /// Whether other members keep the member `id` of `process` from holding `task` in `role` (rule G5).
    fn is_taken(&self, task: &Task, role: Role, id: &Name, process: &Name) -> bool {
        let others = self.index.holders.get(task).into_iter().flatten().filter(|holder| *holder != id);
        others.filter_map(|holder| self.members.get(holder)).any(|other| {
            other.metadata.process == *process
                || (role == Role::Active && other.current.role_of(task) == Some(Role::Active))
        })
    }
}

/// A step that changes nothing else keeps the previous epoch, which the member may still need.
fn next_if_changed(next: Current, current: &Current) -> Option<Current> {
    let is_same = (next.epoch, next.state) == (current.epoch, current.state)
        && (&next.assigned, &next.pending) == (&current.assigned, &current.pending);
    (!is_same).then_some(next)
}

//! Validates a heartbeat. All checks run before any state changes.

use ketcd_config::GroupConfig;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::{StreamsGroupHeartbeat, Topology};

use super::member::{Member, reported_tasks};
use super::tasks::Role;
use super::{StreamsGroup, topology};
use crate::group::command::GroupKind;
use crate::group::context::Context;
use crate::group::epochs::{JOIN, LEAVE_STATIC};
use crate::group::heartbeats::{Refused, check_names, group_is_full, unknown_member};
use crate::group::static_members::unreleased;
use crate::schema::flexible;

/// Checks that do not depend on the group.
pub fn validate(settings: &GroupConfig, request: &StreamsGroupHeartbeat) -> Result<(), Refused> {
    check_names(&request.group, request.instance.as_deref(), request.rack.as_deref())?;
    if let Some(message) = malformed(request) {
        return Err(Refused::new(ErrorCode::InvalidRequest, message));
    }
    request.topology.iter().try_for_each(topology::validate)?;
    // A member and a topology are one record each, which must fit into the log.
    if flexible(0, request).len() > settings.group_bytes_max {
        return Err(Refused::new(ErrorCode::GroupMaxSizeReached, "The heartbeat is too large."));
    }
    Ok(())
}

/// Finds a field that does not fit the epoch of the heartbeat.
fn malformed(request: &StreamsGroupHeartbeat) -> Option<&'static str> {
    let joins = request.epoch == JOIN;
    let lists = [&request.active, &request.standby, &request.warmup];
    Some(if request.member.trim().is_empty() {
        "MemberId can't be empty."
    } else if request.epoch < LEAVE_STATIC {
        "MemberEpoch must be greater than or equal to -2."
    } else if request.epoch == LEAVE_STATIC && request.instance.is_none() {
        "InstanceId can't be null."
    } else if joins && request.rebalance_timeout_ms == -1 {
        "RebalanceTimeoutMs must be provided in first request."
    } else if joins && !lists.iter().all(|list| list.as_ref().is_some_and(|list| list.is_empty())) {
        "ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining."
    } else if lists.iter().any(|list| list.is_some() != request.active.is_some()) {
        "If one task-type is non-null, all must be non-null."
    } else if joins && request.topology.is_none() {
        "Topology must be non-null when (re-)joining."
    } else if !joins && request.topology.is_some() {
        "Topology can only be provided when (re-)joining."
    } else {
        return None;
    })
}

impl StreamsGroup {
    /// Checks a valid heartbeat against the group.
    pub(super) fn admit(
        &self,
        context: &Context<'_>,
        request: &StreamsGroupHeartbeat,
    ) -> Result<(), Refused> {
        if let Some(topology) = &request.topology {
            self.check_place(context, request)?;
            return self.check_topology(topology);
        }

        let StreamsGroupHeartbeat { member: id, instance, epoch, .. } = request;
        instance.iter().try_for_each(|instance| self.index.statics.check(id, instance))?;
        let member = self.members.get(id).ok_or_else(|| unknown_member(id, &self.group))?;
        if *epoch < JOIN {
            return Ok(());
        }
        member.current.check_epoch(GroupKind::Streams, *epoch, || reports_only_assigned(member, request))
    }

    /// Checks that the group has a place for a member that joins.
    fn check_place(&self, context: &Context<'_>, request: &StreamsGroupHeartbeat) -> Result<(), Refused> {
        let id = &request.member;
        if let Some(instance) = &request.instance
            && let Some(owner) = self.index.statics.owner(instance)
        {
            let has_left = self.members.get(owner).is_some_and(|it| it.current.epoch == LEAVE_STATIC);
            // The owner itself joins again if it was fenced, or has lost the response to its first join.
            return if has_left || owner == id { Ok(()) } else { Err(unreleased(id, instance, owner)) };
        }

        let max = context.settings.streams.max_size;
        if self.members.len() >= max && !self.members.contains_key(id) {
            return Err(group_is_full(GroupKind::Streams, max));
        }
        Ok(())
    }

    /// All members must have the same topology: its tasks mean something else in another one.
    fn check_topology(&self, topology: &Topology) -> Result<(), Refused> {
        if self.members.is_empty() || topology::is_same(topology, &self.topology) {
            return Ok(());
        }

        let is_older = topology.epoch < self.topology.epoch;
        let error = if is_older { ErrorCode::StreamsTopologyFenced } else { ErrorCode::InvalidRequest };
        let message = format!(
            "The members of group {} have another topology, or other settings for its internal topics. Stop \
             all instances of the application, wait until the group is empty, and start the new version.",
            self.group
        );
        Err(Refused::new(error, message))
    }
}

/// Whether the heartbeat names the member's tasks, and all of them are still assigned to it. A standby may
/// have become active meanwhile.
fn reports_only_assigned(member: &Member, request: &StreamsGroupHeartbeat) -> bool {
    reported_tasks(request).is_some_and(|reported| {
        reported.iter().all(|(task, role)| {
            member.current.assigned.get(task).is_some_and(|it| it.role == *role || it.role == Role::Active)
        })
    })
}

//! Validates a heartbeat. All checks run before any state changes.

use ketcd_config::GroupConfig;
use ketcd_protocol::error::ErrorCode;

use super::ConsumerGroup;
use super::member::{Member, Owned};
use crate::group::command::{ConsumerGroupHeartbeat, ConsumerHeartbeat, GroupKind, Name, Partitions};
use crate::group::context::Context;
use crate::group::epochs::{LEAVE, LEAVE_STATIC};
use crate::group::heartbeats::{Refused, check_names, group_is_full, unknown_member};
use crate::group::regex::TopicPattern;
use crate::group::static_members::unreleased;

/// An accepted heartbeat.
#[derive(Debug)]
pub(super) struct Admitted {
    /// The member's id.
    pub(super) member: Name,
    /// The topics that match the request's pattern, if the group does not have that pattern yet.
    pub(super) matched: Option<Vec<Name>>,
}

/// Checks that do not depend on the group (Kafka's `throwIfConsumerGroupHeartbeatRequestIsInvalid`).
pub fn validate(settings: &GroupConfig, request: &ConsumerGroupHeartbeat) -> Result<(), Refused> {
    let invalid = |message: &str| Err(Refused::new(ErrorCode::InvalidRequest, message));
    if !settings.consumer_protocol_enabled {
        let error = ErrorCode::UnsupportedVersion;
        return Err(Refused::new(error, error.message()));
    }
    // With version 0 the coordinator may assign the id; for later versions the caller generates no fresh id.
    let must_have_id = request.epoch > 0 || request.epoch == LEAVE || request.fresh_member.is_empty();
    if request.member.trim().is_empty() && must_have_id {
        return invalid("MemberId can't be empty.");
    }
    check_names(&request.group, request.instance.as_deref(), request.rack.as_deref())?;
    if request.epoch == 0 {
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        if request.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if request.topic_names.is_none() && request.topic_regex.is_none() {
            return invalid(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            );
        }
    } else if request.epoch == LEAVE_STATIC && request.instance.is_none() {
        return invalid("InstanceId can't be null.");
    } else if request.epoch < LEAVE_STATIC {
        return invalid("MemberEpoch is invalid.");
    }
    if let Some(assignor) = &request.server_assignor
        && !settings.consumer_assignors.contains(assignor)
    {
        let supported = settings.consumer_assignors.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(",");
        let message =
            format!("ServerAssignor {assignor} is not supported. Supported assignors: {supported}.");
        return Err(Refused::new(ErrorCode::UnsupportedAssignor, message));
    }
    Ok(())
}

impl ConsumerGroup {
    /// Checks a valid join or heartbeat against the group.
    pub(super) fn admit(
        &self,
        context: &Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<Admitted, Refused> {
        let request = &heartbeat.request;
        self.check_size(context, &request.member, request.instance.as_deref())?;
        let joins = request.epoch == 0;
        let id = if request.member.is_empty() { &request.fresh_member } else { &request.member };
        let known = match &request.instance {
            None => match self.members.get(id) {
                None if !joins => return Err(unknown_member(id, &self.group)),
                known => known,
            },
            Some(instance) => match self.static_member(instance) {
                None if joins => None,
                Some(owner) if joins => {
                    // The owner itself joins again if it lost the response to its first join.
                    let is_free = owner.is_classic() || owner.current.epoch == LEAVE_STATIC;
                    if !is_free && owner.id != *id {
                        return Err(unreleased(id, instance, &owner.id));
                    }
                    Some(owner)
                }
                _ => Some(self.known_member(id, Some(instance))?),
            },
        };
        if let Some(Member { current, .. }) = known {
            let reports_only_assigned = || is_subset(request.owned.as_ref(), &current.assigned);
            current.check_epoch(GroupKind::Consumer, request.epoch, reports_only_assigned)?;
        }
        let matched = self.new_matches(context, heartbeat, known)?;
        Ok(Admitted { member: id.clone(), matched })
    }

    /// A full group accepts only its members. A static member that has restarted has a new `member` id.
    pub(super) fn check_size(
        &self,
        context: &Context<'_>,
        member: &str,
        instance: Option<&str>,
    ) -> Result<(), Refused> {
        let max = context.settings.consumer_max_size;
        let is_static_member = instance.is_some_and(|instance| self.static_member(instance).is_some());
        if self.members.len() < max || self.members.contains_key(member) || is_static_member {
            return Ok(());
        }
        Err(group_is_full(GroupKind::Consumer, max))
    }

    pub(super) fn static_member(&self, instance: &str) -> Option<&Member> {
        self.members.get(self.index.statics.owner(instance)?)
    }

    /// The member of a request, found by its instance id if it has one.
    pub(super) fn known_member(&self, member: &str, instance: Option<&str>) -> Result<&Member, Refused> {
        instance.map_or(Ok(()), |instance| self.index.statics.check(member, instance))?;
        self.members.get(member).ok_or_else(|| unknown_member(member, &self.group))
    }

    /// Resolves the request's pattern if no member subscribes to it yet.
    fn new_matches(
        &self,
        context: &Context<'_>,
        heartbeat: &ConsumerHeartbeat,
        known: Option<&Member>,
    ) -> Result<Option<Vec<Name>>, Refused> {
        let pattern = heartbeat.request.topic_regex.as_ref().filter(|pattern| !pattern.is_empty());
        let Some(pattern) = pattern else { return Ok(None) };
        if known.and_then(Member::pattern) == Some(pattern) || self.matches.contains_key(pattern) {
            return Ok(None);
        }
        let invalid = |message: String| Refused::new(ErrorCode::InvalidRegularExpression, message);
        let compiled = TopicPattern::new(pattern).map_err(invalid)?;
        let matched = compiled.resolve(context.image, &heartbeat.visible);
        matched.map(Some).map_err(|error| invalid(error.to_string()))
    }
}

/// Whether all of `owned` is assigned; false if the member did not send its partitions.
fn is_subset(owned: Option<&Partitions>, assigned: &Owned) -> bool {
    owned.is_some_and(|owned| {
        owned.iter().all(|(topic, partitions)| {
            assigned.get(topic).is_some_and(|assigned| partitions.iter().all(|p| assigned.contains_key(p)))
        })
    })
}

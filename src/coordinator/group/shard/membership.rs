//! Requests of members: find the group, create it, or convert it to the other kind.

use ketcd_protocol::error::ErrorCode;

use super::{Group, GroupShard};
use crate::group::classic::{ClassicGroup, join_error, names_protocols, protocols_bytes};
use crate::group::command::{
    ConsumerGroupHeartbeatResponse, ConsumerHeartbeat, GroupState, JoinGroup, JoinGroupResponse, LeaveGroup,
    LeaveGroupResponse, MemberResponse, Name, Response,
};
use crate::group::consumer::{ConsumerGroup, validate};
use crate::group::context::{Context, Ticket};
use crate::group::heartbeats::{Refused, unknown_member};
use crate::schema::NAME_BYTES_MAX;

impl GroupShard {
    pub(super) fn join(&mut self, context: &mut Context<'_>, request: JoinGroup, ticket: Ticket) {
        let name = request.group.clone();
        let refused = if cannot_be_written(&request.fresh_member) {
            ErrorCode::InvalidRequest
        } else {
            join_error(context.settings, &request)
        };
        let max_bytes = context.settings.group_bytes_max;
        let (error, member) = match self.groups.get_mut(&name) {
            _ if refused != ErrorCode::None => (refused, Name::default()),
            Some(Group::Classic(group)) => return group.join(context, request, ticket),
            Some(Group::Consumer(_)) if protocols_bytes(&request.protocols) > max_bytes => {
                (ErrorCode::GroupMaxSizeReached, Name::default())
            }
            Some(Group::Consumer(group)) => {
                group.join(context, request, ticket);
                return self.settle(context, &name);
            }
            Some(Group::Streams(group))
                if group.state() == GroupState::Empty && !request.member.is_empty() =>
            {
                (ErrorCode::UnknownMemberId, request.member)
            }
            Some(Group::Streams(group))
                if group.state() == GroupState::Empty && names_protocols(&request) =>
            {
                group.write_tombstones(context);
                let mut classic = ClassicGroup::new(name.clone(), context.now);
                classic.rebalances = std::mem::take(&mut group.rebalances);
                classic.join(context, request, ticket);
                self.groups.insert(name, Group::Classic(classic));
                return;
            }
            Some(Group::Share(_) | Group::Streams(_)) => {
                (ErrorCode::InconsistentGroupProtocol, request.member)
            }
            None if request.member.is_empty() => {
                let mut new = ClassicGroup::new(name.clone(), context.now);
                new.join(context, request, ticket);
                if !new.is_discardable() {
                    self.groups.insert(name, Group::Classic(new));
                }
                return;
            }
            None => (ErrorCode::UnknownMemberId, request.member),
        };
        context.respond(ticket, Response::Join(JoinGroupResponse::refused(error, member)));
    }

    pub(super) fn leave(&mut self, context: &mut Context<'_>, request: &LeaveGroup) -> LeaveGroupResponse {
        let errors = match self.groups.get_mut(&request.group) {
            Some(Group::Classic(group)) => group.leave(context, &request.members),
            Some(Group::Consumer(group)) => group.leave(context, &request.members),
            Some(Group::Share(_) | Group::Streams(_)) | None => {
                vec![ErrorCode::UnknownMemberId; request.members.len()]
            }
        };
        self.settle(context, &request.group);
        let members = request.members.iter().zip(errors).map(|(leaver, error)| MemberResponse {
            member: leaver.member.clone(),
            instance: leaver.instance.clone(),
            error,
        });
        LeaveGroupResponse { members: members.collect(), ..LeaveGroupResponse::default() }
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> ConsumerGroupHeartbeatResponse {
        let request = &heartbeat.request;
        let subscription: usize = request.topic_names.iter().flatten().map(|topic| topic.len()).sum();
        if cannot_be_written(&request.member) || cannot_be_written(&request.fresh_member) {
            ConsumerGroupHeartbeatResponse::with_error(ErrorCode::InvalidRequest)
        } else if subscription > context.settings.group_bytes_max {
            // A member is one record, which must fit into the log.
            ConsumerGroupHeartbeatResponse::with_error(ErrorCode::GroupMaxSizeReached)
        } else {
            let response = self.accept_heartbeat(context, heartbeat);
            self.settle(context, &request.group);
            response.unwrap_or_else(Refused::into_response)
        }
    }

    fn accept_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        let request = &heartbeat.request;
        validate(context.settings, request)?;
        let name = &request.group;
        let leaves = request.epoch < 0;
        let not_found = |message| Err(Refused::new(ErrorCode::GroupIdNotFound, message));
        let (group, response) = match self.groups.get_mut(name) {
            Some(Group::Consumer(group)) if leaves => return group.leave_heartbeat(context, request),
            Some(Group::Consumer(group)) => return group.heartbeat(context, heartbeat),
            Some(Group::Share(_) | Group::Streams(_)) => {
                return not_found(format!("Group {name} is not a consumer group."));
            }
            Some(Group::Classic(_)) if leaves => {
                return not_found(format!("Group {name} is not a consumer group."));
            }
            None if leaves => return not_found(format!("Consumer group {name} not found.")),
            // The group was deleted or downgraded after the member's session ended. GROUP_ID_NOT_FOUND,
            // Kafka's response, is fatal for its clients; with this one the member joins again.
            _ if request.epoch != 0 => return Err(unknown_member(&request.member, name)),
            Some(Group::Classic(classic)) => {
                let (mut group, response) = ConsumerGroup::upgraded(context, classic, heartbeat)?;
                group.rebalances.follow(std::mem::take(&mut classic.rebalances));
                (group, response)
            }
            None => ConsumerGroup::created(context, heartbeat)?,
        };
        self.groups.insert(name.clone(), Group::Consumer(group));
        Ok(response)
    }

    /// If the last members of a consumer group all use the classic protocol, converts it to a classic group.
    pub(super) fn settle(&mut self, context: &mut Context<'_>, name: &Name) {
        if let Some(Group::Consumer(group)) = self.groups.get_mut(name)
            && let Some(mut classic) = group.downgraded(context)
        {
            classic.rebalances.follow(std::mem::take(&mut group.rebalances));
            self.groups.insert(name.clone(), Group::Classic(classic));
        }
    }
}

/// Whether a member id is too long for the key of a record. `protocol::guard` refuses such strings, but an id
/// built from a client id may still be too long.
fn cannot_be_written(member: &Name) -> bool {
    member.len() > NAME_BYTES_MAX
}

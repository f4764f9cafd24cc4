//! JoinGroup: validates a join, assigns the member id and starts a rebalance if needed (Kafka's
//! `classicGroupJoinToClassicGroup`).

use ketcd_base::info;
use ketcd_config::GroupConfig;
use ketcd_protocol::error::ErrorCode;

use super::member::{Member, Waiting};
use super::{ClassicGroup, Phase};
use crate::group::command::{JoinGroup, JoinGroupResponse, JoinedMember, Name, Protocol, Response};
use crate::group::context::{Context, Ticket};
use crate::group::rebalances::Reason;
use crate::group::timers::TimerKey;

/// Checks that do not depend on the group. They run before the group lookup, for both kinds of group.
pub fn join_error(settings: &GroupConfig, request: &JoinGroup) -> ErrorCode {
    let allowed = settings.min_session_timeout_ms..=settings.max_session_timeout_ms;
    match request.session_timeout_ms {
        _ if request.group.is_empty() => ErrorCode::InvalidGroupId,
        timeout_ms if allowed.contains(&timeout_ms) => ErrorCode::None,
        _ => ErrorCode::InvalidSessionTimeout,
    }
}

/// Whether the response only returns a member id, with which the client must join again (KIP-394). Static
/// members are identified by their instance id.
fn needs_an_id(request: &JoinGroup) -> bool {
    request.must_know_member && request.member.is_empty() && request.instance.is_none()
}

impl ClassicGroup {
    /// JoinGroup. Answers immediately or when the join phase ends. A group that this creates is written to
    /// the log, as in Kafka, unless the join is refused.
    pub fn join(&mut self, context: &mut Context<'_>, request: JoinGroup, ticket: Ticket) {
        if let Err((error, member)) = self.try_join(context, request, ticket) {
            context.respond(ticket, Response::Join(JoinGroupResponse::refused(error, member)));
        }
    }

    fn try_join(
        &mut self,
        context: &mut Context<'_>,
        request: JoinGroup,
        ticket: Ticket,
    ) -> Result<(), (ErrorCode, Name)> {
        if !self.is_within_max_size(&request, context.settings.max_size) {
            // The group filled up before this member joined again: it loses its place.
            self.remove(context, &request.member);
            self.complete_if_all_joined(context);
            return Err((ErrorCode::GroupMaxSizeReached, Name::default()));
        }
        if !self.has_room_for_join(&request, context.settings) {
            return Err((ErrorCode::GroupMaxSizeReached, Name::default()));
        }
        if !self.supports_protocols(&request) {
            return Err((ErrorCode::InconsistentGroupProtocol, request.member));
        }
        if request.member.is_empty() {
            self.join_new(context, request, ticket);
        } else if self.pending.contains(&request.member) && request.instance.is_none() {
            self.join_as(context, request.member.clone(), request, ticket);
        } else {
            let checked = self.check_member(&request.member, request.instance.as_deref());
            checked.map_err(|error| (error, request.member.clone()))?;
            self.join_again(context, request, ticket);
        }
        Ok(())
    }

    /// The member whose place a join takes, if any. A static member that has restarted has no member id.
    pub(super) fn rejoining(&self, request: &JoinGroup) -> Option<&Member> {
        match &request.instance {
            Some(instance) if request.member.is_empty() => {
                self.members.get(self.static_members.get(instance)?)
            }
            _ => self.members.get(&request.member),
        }
    }

    /// Whether `group.max.size` allows another member. During the join phase only members with a parked join
    /// count, so the last ones are refused if the limit was lowered. The same number bounds the unused member
    /// ids.
    fn is_within_max_size(&self, request: &JoinGroup, max_size: usize) -> bool {
        let known = self.rejoining(request);
        let pending_full = needs_an_id(request) && self.pending.len() >= max_size;
        match self.phase {
            Phase::Empty => !pending_full,
            Phase::Preparing { .. } => {
                known.is_some_and(Member::awaits_join) || (self.awaiting_join < max_size && !pending_full)
            }
            Phase::Completing { .. } | Phase::Stable { .. } => {
                known.is_some() || (self.members.len() < max_size && !pending_full)
            }
        }
    }

    /// Whether the group can choose a protocol if this member joins.
    fn supports_protocols(&self, request: &JoinGroup) -> bool {
        if self.phase == Phase::Empty {
            return names_protocols(request);
        }
        let member_count = self.members.len();
        let is_common = |protocol: &Protocol| {
            self.supported.get(&protocol.name).copied().unwrap_or_default() == member_count
        };
        self.protocol_type.as_ref() == Some(&request.protocol_type) && request.protocols.iter().any(is_common)
    }

    /// Checks that `member` is in the group and matches `instance` (KIP-345).
    ///
    /// Errors: UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID.
    pub(super) fn check_member(&self, member: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(known) if &**known != member => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    pub(super) fn check_generation(&self, generation: i32) -> Result<(), ErrorCode> {
        if generation == self.generation { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    /// Handles the join of a client without a member id.
    fn join_new(&mut self, context: &mut Context<'_>, request: JoinGroup, ticket: Ticket) {
        if self.unwritten {
            // Writes the new group, so that it is still listed after a change of coordinators.
            self.write(context);
        }
        let fresh = request.fresh_member.clone();
        let before =
            request.instance.as_ref().and_then(|instance| self.static_members.get(instance)).cloned();
        if let Some(before) = before {
            self.replace_static(context, before, request, ticket);
        } else if needs_an_id(&request) {
            // KIP-394: otherwise a client that loses the response would join repeatedly, each time as a new
            // member.
            self.pending.insert(fresh.clone());
            let key = TimerKey::PendingMember(self.group.clone(), fresh.clone());
            context.timers.set(key, context.now.moment.plus_ms(i64::from(request.session_timeout_ms)));
            self.extend_initial_delay(context);
            let response = JoinGroupResponse::refused(ErrorCode::MemberIdRequired, fresh);
            context.respond(ticket, Response::Join(response));
        } else {
            self.join_as(context, fresh, request, ticket);
        }
    }

    /// Adds a member and begins a rebalance, or joins the one under way.
    fn join_as(&mut self, context: &mut Context<'_>, id: Name, request: JoinGroup, ticket: Ticket) {
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        let reason = request.reason.clone();
        context.timers.cancel(&TimerKey::PendingMember(self.group.clone(), id.clone()));
        self.add(id.clone(), Member::joining(request, ticket));
        self.arm_session(context, &id);
        self.extend_initial_delay(context);
        self.rebalance(context, &Reason::by("a member joins", &id, reason.as_deref()));
    }

    /// Handles the join of a known member.
    fn join_again(&mut self, context: &mut Context<'_>, request: JoinGroup, ticket: Ticket) {
        let id = request.member.clone();
        let unchanged = self.members.get(&id).is_some_and(|member| member.protocols == request.protocols);
        let what = match self.phase {
            // The client repeats its join because it lost the response.
            Phase::Completing { .. } if unchanged => None,
            // A follower gets the present generation and continues with a sync.
            Phase::Stable { .. } if unchanged && !self.is_leader(&id) => None,
            // The leader may have seen changes that are not in its metadata, e.g. new partitions.
            Phase::Stable { .. } if self.is_leader(&id) => Some("the leader joins again"),
            Phase::Completing { .. } | Phase::Stable { .. } => Some("a member changes its metadata"),
            Phase::Preparing { .. } | Phase::Empty => Some("a member joins again"),
        };
        if let Some(what) = what {
            let reason = request.reason.clone();
            self.update(context, &id, request, ticket);
            self.rebalance(context, &Reason::by(what, &id, reason.as_deref()));
        } else {
            let with_members = self.is_leader(&id) && matches!(self.phase, Phase::Completing { .. });
            let response = self.joined(&id, with_members);
            context.respond(ticket, Response::Join(response));
        }
    }

    /// Updates a known member from the request and parks the join.
    fn update(&mut self, context: &mut Context<'_>, id: &Name, request: JoinGroup, ticket: Ticket) {
        // An earlier join of this member is still parked: the client timed out or sent two concurrently.
        self.release(context, id, ErrorCode::RebalanceInProgress);
        let Some(mut member) = self.members.remove(id) else { return };
        self.count_protocols(&member, false);
        member.protocols = request.protocols;
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        member.waiting = Waiting::Join(ticket);
        self.awaiting_join += 1;
        self.count_protocols(&member, true);
        self.members.insert(id.clone(), member);
    }

    /// A static member joins again without its member id (KIP-345). It gets a new id and takes over the state
    /// of the old one, whose parked requests are fenced. A stable generation continues without a rebalance if
    /// the chosen protocol stays the same.
    fn replace_static(
        &mut self,
        context: &mut Context<'_>,
        before: Name,
        request: JoinGroup,
        ticket: Ticket,
    ) {
        let id = request.fresh_member.clone();
        let reason = request.reason.clone();
        let can_skip_assignment = request.can_skip_assignment;
        let old_leader = self.leader.clone();
        info!(group = %self.group, %before, member = %id, "static member rejoins with a new id");
        self.release(context, &before, ErrorCode::FencedInstanceId);
        context.timers.cancel(&TimerKey::Session(self.group.clone(), before.clone()));
        let Some(mut member) = self.members.remove(&before) else { return };
        member.is_new = false;
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        self.members.insert(id.clone(), member);
        if self.is_leader(&before) {
            self.leader = Some(id.clone());
        }
        if let Phase::Completing { unsynced } | Phase::Stable { unsynced } = &mut self.phase {
            unsynced.remove(&before);
        }
        self.arm_session(context, &id);
        self.update(context, &id, request, ticket);
        let why = Reason::by("a static member comes back", &id, reason.as_deref());
        match self.phase {
            Phase::Stable { .. } if self.select_protocol() == self.protocol => {
                let is_leader = self.is_leader(&id);
                let mut response = self.joined(&id, is_leader && can_skip_assignment);
                response.skip_assignment = is_leader && can_skip_assignment;
                if !can_skip_assignment {
                    // KIP-814: the member must not see itself as leader, or it would assign although no other
                    // member joins.
                    response.leader = old_leader.unwrap_or_default();
                }
                if let Some(member) = self.members.get_mut(&id) {
                    member.waiting = Waiting::No;
                    self.awaiting_join -= 1;
                }
                self.topics = self.read_topics();
                self.write(context);
                context.respond(ticket, Response::Join(response));
            }
            // The leader may be assigning to the old member id, which would leave the new one without
            // partitions.
            Phase::Stable { .. } | Phase::Completing { .. } | Phase::Empty => {
                self.prepare_rebalance(context, &why);
            }
            Phase::Preparing { .. } => self.complete_if_all_joined(context),
        }
    }

    /// The response with the present generation for `id`.
    pub(super) fn joined(&self, id: &Name, with_members: bool) -> JoinGroupResponse {
        let protocol = self.protocol.as_deref();
        let seen = |(id, member): (&Name, &Member)| JoinedMember {
            member: id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(protocol),
        };
        JoinGroupResponse {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member: id.clone(),
            members: if with_members { self.members.iter().map(seen).collect() } else { Vec::new() },
            ..JoinGroupResponse::default()
        }
    }
}

/// Whether a join has the protocols that the first member of a group must bring.
pub fn names_protocols(request: &JoinGroup) -> bool {
    !request.protocol_type.is_empty() && !request.protocols.is_empty()
}

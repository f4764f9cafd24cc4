//! Classic members of a consumer group: during a migration they keep using JoinGroup, SyncGroup, Heartbeat
//! and LeaveGroup.
//!
//! Such a member sees a classic group with another leader. Its generation is its member epoch. When its
//! target changes, its heartbeats are answered with REBALANCE_IN_PROGRESS. It then joins again with its owned
//! partitions in the metadata, reconciles as on a heartbeat of a consumer member ([`super::reconcile`]), and
//! gets its assignment from its sync. No request waits for another member.

use std::collections::BTreeSet;

use ketcd_base::info;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::consumer_protocol::{self, Subscription};

use super::ConsumerGroup;
use super::member::Member;
use super::migrate::{PendingConversion, by_name, by_topic_id};
use crate::group::classic::{CONSUMER, ClassicGroup};
use crate::group::command::{
    Heartbeat, JoinGroup, JoinGroupResponse, MemberIdentity, Name, Response, SyncGroup, SyncGroupResponse,
};
use crate::group::context::{Context, Ticket};
use crate::group::epochs::MemberState;
use crate::group::heartbeats::{Refused, sorted_names};
use crate::group::rebalances::Reason;
use crate::group::records::{ClassicMemberValue, ConsumerMemberValue};

/// Maximum number of member ids that a group remembers until their first use. A client uses its id
/// immediately.
const UNUSED_IDS_MAX: usize = 100;

impl ConsumerGroup {
    /// JoinGroup of a classic member. An empty group becomes a classic one.
    pub fn join(&mut self, context: &mut Context<'_>, request: JoinGroup, ticket: Ticket) {
        if self.members.is_empty() {
            self.join_empty(context, request, ticket);
            return;
        }
        let response = self.try_join(context, request);
        let response = response.unwrap_or_else(|error| JoinGroupResponse::refused(error, Name::default()));
        context.respond(ticket, Response::Join(response));
    }

    fn join_empty(&mut self, context: &mut Context<'_>, request: JoinGroup, ticket: Ticket) {
        let error = if !request.member.is_empty() {
            ErrorCode::UnknownMemberId
        } else if request.protocol_type.is_empty() || request.protocols.is_empty() {
            ErrorCode::InconsistentGroupProtocol
        } else {
            self.write_tombstones(context);
            let mut classic = ClassicGroup::new(self.group.clone(), context.now);
            classic.join(context, request, ticket);
            self.conversion = Some(PendingConversion::Replaced(Box::new(classic)));
            return;
        };
        context.respond(ticket, Response::Join(JoinGroupResponse::refused(error, request.member)));
    }

    fn try_join(
        &mut self,
        context: &mut Context<'_>,
        request: JoinGroup,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let has_no_id = request.member.is_empty();
        let id = if has_no_id { request.fresh_member.clone() } else { request.member.clone() };
        self.check_join(context, &request, &id)?;
        if has_no_id && request.instance.is_none() && request.must_know_member {
            self.add_unused_id(id.clone());
            return Ok(JoinGroupResponse::refused(ErrorCode::MemberIdRequired, id));
        }
        let known = match &request.instance {
            Some(instance) if has_no_id => self.static_member(instance),
            Some(instance) => Some(self.known_member(&id, Some(instance))?),
            None => None,
        };
        let preferred = request.protocols.first().cloned().ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let subscription = consumer_protocol::subscription(&preferred.metadata);
        let subscription = subscription.map_err(|_| ErrorCode::UnknownServerError)?;
        // Kafka accepts any member id here. A removed member may still have partitions that now belong to
        // others, so it must drop them first. But franz-go drops only its id and keeps the partitions until
        // it has synced: it would be refused again and again. So a new id is accepted with any partitions.
        let is_new_id = has_no_id || self.unused_ids.contains(&id);
        if !is_new_id && !self.members.contains_key(&id) && !subscription.owned.is_empty() {
            return Err(ErrorCode::UnknownMemberId);
        }
        let downgrade = known.is_some_and(|known| self.can_downgrade_with(context, known));
        self.unused_ids.retain(|unused| *unused != id);

        if has_no_id && let Some(instance) = &request.instance {
            self.replace_static(context, instance, &id);
        }
        let owned = by_topic_id(context.image, &subscription.owned);
        let metadata = self.metadata_of(&id, request, subscription);
        let is_changed = self.members.get(&id).is_none_or(|known| known.metadata != metadata);
        let joins = !self.members.contains_key(&id);
        if joins {
            info!(group = %self.group, member = %id, "member joins with the classic protocol");
        }
        let changed = is_changed && self.set_metadata(context, &id, metadata, None);
        self.follow_topics(context, changed.then(|| Reason::of_subscription(&id, joins)));
        self.disarm_classic(context, &id);
        let generation = if downgrade {
            self.conversion = Some(PendingConversion::Classic { without: Vec::new() });
            self.epoch
        } else {
            self.maybe_assign(context);
            self.reconcile(context, &id, changed, Some(&owned));
            self.arm_session(context, &id);
            self.arm_classic(context, &id);
            self.members.get(&id).map_or(0, |member| member.current.epoch)
        };
        Ok(JoinGroupResponse {
            generation,
            protocol_type: Some(CONSUMER.into()),
            protocol: Some(preferred.name),
            member: id,
            ..JoinGroupResponse::default()
        })
    }

    /// Remembers an id that the client gets with MEMBER_ID_REQUIRED. Forgets the oldest one if there are too
    /// many.
    fn add_unused_id(&mut self, id: Name) {
        if self.unused_ids.len() >= UNUSED_IDS_MAX {
            self.unused_ids.pop_front();
        }
        self.unused_ids.push_back(id);
    }

    /// Whether a classic member may join this group.
    fn check_join(&self, context: &Context<'_>, request: &JoinGroup, id: &Name) -> Result<(), ErrorCode> {
        if !context.settings.consumer_upgrade && !context.settings.consumer_downgrade {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        self.check_size(context, id, request.instance.as_deref())?;
        let supported = |name: &Name| self.index.classic_protocols.get(name).copied().unwrap_or_default();
        let has_common = request.protocols.iter().any(|p| supported(&p.name) == self.index.classic);
        if &*request.protocol_type == CONSUMER && has_common {
            Ok(())
        } else {
            Err(ErrorCode::InconsistentGroupProtocol)
        }
    }

    fn metadata_of(&self, id: &Name, request: JoinGroup, subscription: Subscription) -> ConsumerMemberValue {
        let before = match self.members.get(id) {
            Some(known) => known.metadata.clone(),
            None => Member::new(id.clone()).metadata,
        };
        ConsumerMemberValue {
            instance: request.instance.or(before.instance),
            rack: subscription.rack.filter(|rack| !rack.is_empty()).or(before.rack),
            client_id: request.client_id,
            client_host: request.client_host,
            topic_names: sorted_names(subscription.topics),
            topic_regex: Some(Name::default()),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            server_assignor: before.server_assignor,
            classic: Some(ClassicMemberValue {
                session_timeout_ms: request.session_timeout_ms,
                protocols: request.protocols,
            }),
        }
    }

    /// SyncGroup of a classic member. Answers immediately with the present assignment of the member.
    pub fn sync(&mut self, context: &mut Context<'_>, request: SyncGroup) -> SyncGroupResponse {
        match self.try_sync(context, &request) {
            Ok(assignment) => SyncGroupResponse {
                protocol_type: request.protocol_type,
                protocol: request.protocol,
                assignment,
                ..SyncGroupResponse::default()
            },
            Err(error) => SyncGroupResponse::with_error(error),
        }
    }

    fn try_sync(&self, context: &mut Context<'_>, request: &SyncGroup) -> Result<bytes::Bytes, ErrorCode> {
        let member = self.classic_member(&request.member, request.instance.as_deref(), request.generation)?;
        let preferred = member.metadata.classic.as_ref().and_then(|classic| classic.protocols.first());
        let preferred = preferred.ok_or(ErrorCode::UnknownMemberId)?;
        let differs = |sent: &Option<Name>, known: &str| sent.as_deref().is_some_and(|sent| sent != known);
        if differs(&request.protocol_type, CONSUMER) || differs(&request.protocol, &preferred.name) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let current = &member.current;
        if self.assignment_epoch > current.epoch && current.state != MemberState::Unrevoked {
            self.arm_classic_once(context, &member.id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        self.disarm_classic(context, &member.id);
        self.arm_session(context, &member.id);
        let version = consumer_protocol::version(&preferred.metadata).unwrap_or(0);
        Ok(consumer_protocol::encode_assignment(version, &by_name(context.image, &current.assigned)))
    }

    /// Heartbeat of a classic member: REBALANCE_IN_PROGRESS if it can move closer to its target.
    pub fn heartbeat_classic(
        &mut self,
        context: &mut Context<'_>,
        request: &Heartbeat,
    ) -> Result<(), ErrorCode> {
        let instance = request.instance.as_deref();
        let id = self.classic_member(&request.member, instance, request.generation)?.id.clone();
        self.arm_session(context, &id);
        if self.is_stale {
            self.follow_topics(context, None);
            self.maybe_assign(context);
        }
        let Some(member) = self.members.get(&id) else { return Err(ErrorCode::UnknownMemberId) };
        let can_go_on = match member.current.state {
            _ if member.current.epoch < self.assignment_epoch => true,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !self.waits_for_others(member),
            MemberState::Stable | MemberState::Unknown => false,
        };
        if can_go_on {
            self.arm_classic_once(context, &id);
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// LeaveGroup, from classic members, or from an admin client for any member. Returns the result for each.
    pub fn leave(&mut self, context: &mut Context<'_>, leavers: &[MemberIdentity]) -> Vec<ErrorCode> {
        let found: Vec<_> = leavers.iter().map(|leaver| self.leaver(leaver).cloned()).collect();
        let gone: BTreeSet<Name> = found.iter().flatten().cloned().collect();
        self.remove_members(context, gone.into_iter().collect(), "a member leaves");
        found.into_iter().map(|found| found.err().map_or(ErrorCode::None, Into::into)).collect()
    }

    fn leaver(&self, leaver: &MemberIdentity) -> Result<&Name, Refused> {
        let instance = leaver.instance.as_deref();
        match instance.and_then(|instance| self.static_member(instance)) {
            Some(owner) if leaver.member.is_empty() => Ok(&owner.id),
            _ => Ok(&self.known_member(&leaver.member, instance)?.id),
        }
    }

    /// Finds the classic member of a request and checks its generation.
    fn classic_member(
        &self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<&Member, ErrorCode> {
        let member = self.known_member(id, instance)?;
        if !member.is_classic() {
            return Err(ErrorCode::UnknownMemberId);
        }
        if member.current.epoch != generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok(member)
    }
}

//! SyncGroup and Heartbeat of the classic protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use ketcd_base::info;
use ketcd_protocol::error::ErrorCode;

use super::member::Waiting;
use super::{ClassicGroup, Phase};
use crate::group::command::{Heartbeat, Name, Response, SyncGroup, SyncGroupResponse};
use crate::group::context::{Context, Ticket};
use crate::group::timers::TimerKey;

impl ClassicGroup {
    /// SyncGroup. Errors and syncs in a stable group are answered immediately; other members wait for the
    /// leader's sync. The leader's sync makes the group stable and is written. Members missing in its list
    /// get an empty assignment; unknown members are ignored.
    pub fn sync(&mut self, context: &mut Context<'_>, request: SyncGroup, ticket: Ticket) {
        if let Err(error) = self.check_sync(context, &request) {
            context.respond(ticket, Response::Sync(SyncGroupResponse::with_error(error)));
            return;
        }
        let member = &request.member;
        self.synced(context, member);
        if matches!(self.phase, Phase::Completing { .. }) {
            // The client timed out on an earlier sync or sent two concurrently.
            self.release(context, member, ErrorCode::RebalanceInProgress);
            if let Some(member) = self.members.get_mut(member) {
                member.waiting = Waiting::Sync(ticket);
            }
            if self.is_leader(member) {
                self.assign(context, request.assignments);
            }
        } else {
            let response = self.assignment_of(member);
            context.respond(ticket, Response::Sync(response));
        }
    }

    fn check_sync(&self, context: &Context<'_>, request: &SyncGroup) -> Result<(), ErrorCode> {
        let differs =
            |theirs: &Option<Name>, ours: &Option<Name>| theirs.is_some() && ours.is_some() && theirs != ours;
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        if differs(&request.protocol_type, &self.protocol_type) || differs(&request.protocol, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        self.check_not_preparing()?;
        if self.is_leader(&request.member) && !self.has_room_for_sync(&request.assignments, context.settings)
        {
            // Kafka returns this error if a group's record is too large for its log. The other members keep
            // waiting for a valid sync of the leader.
            return Err(ErrorCode::UnknownServerError);
        }
        Ok(())
    }

    fn check_not_preparing(&self) -> Result<(), ErrorCode> {
        if matches!(self.phase, Phase::Preparing { .. }) {
            Err(ErrorCode::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Marks `member` as synced.
    fn synced(&mut self, context: &mut Context<'_>, member: &Name) {
        if let Phase::Completing { unsynced } | Phase::Stable { unsynced } = &mut self.phase {
            unsynced.remove(member);
            if unsynced.is_empty() {
                context.timers.cancel(&TimerKey::Sync(self.group.clone()));
            }
        }
    }

    /// Stores the assignment of the leader.
    fn assign(&mut self, context: &mut Context<'_>, assignments: Vec<(Name, Bytes)>) {
        let Phase::Completing { unsynced } = &mut self.phase else { return };
        let unsynced = std::mem::take(unsynced);
        let mut assignments: BTreeMap<Name, Bytes> = assignments.into_iter().collect();
        for (id, member) in &mut self.members {
            member.assignment = assignments.remove(id).unwrap_or_default();
        }
        self.enter(Phase::Stable { unsynced }, context.now);
        info!(
            group = %self.group,
            generation = self.generation,
            members = self.members.len(),
            statics = self.static_members.len(),
            "generation is stable"
        );
        self.write(context);
        let ids: Vec<Name> = self.members.keys().cloned().collect();
        for id in &ids {
            let Some(member) = self.members.get_mut(id) else { continue };
            if let Waiting::Sync(ticket) = member.waiting {
                member.waiting = Waiting::No;
                let response = self.assignment_of(id);
                context.respond(ticket, Response::Sync(response));
                // The session may have expired while the member waited for the leader.
                self.arm_session(context, id);
            }
        }
    }

    fn assignment_of(&self, member: &Name) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: self.members.get(member).map(|member| member.assignment.clone()).unwrap_or_default(),
            ..SyncGroupResponse::default()
        }
    }

    pub fn heartbeat(&mut self, context: &mut Context<'_>, request: &Heartbeat) -> Result<(), ErrorCode> {
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        self.arm_session(context, &request.member);
        self.check_not_preparing()
    }
}

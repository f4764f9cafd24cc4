//! The requests of the members of a classic group: JoinGroup (key 11), v0-9; SyncGroup (key 14), v0-5;
//! Heartbeat (key 12), v0-4; LeaveGroup (key 13), v0-5. JoinGroup and SyncGroup wait for the other members.
//!
//! - JoinGroup v0: the rebalance timeout is the session timeout. v4+: a new dynamic member first gets its id
//!   (KIP-394). v8+: a reason (KIP-800). v9+: the leader may keep the assignment (KIP-814).
//! - SyncGroup: the leader of the generation sends the assignments of all members. v5+: the member must send
//!   the protocol type and the protocol name that it expects.
//! - LeaveGroup v0-2: one member, whose error is the top-level error. v3+: many, also by instance id. v5+:
//!   reasons (KIP-800).
//! - Static members (KIP-345): JoinGroup v5+, the others v3+.

use bytes::Bytes;
use ketcd_base::types::MaybeFuture;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::classic_group::{
    Heartbeat, HeartbeatResponse, JoinGroup, JoinGroupResponse, LeaveGroup, LeaveGroupResponse,
    MemberIdentity, SyncGroup, SyncGroupResponse,
};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::wire_groups::{ask_coordinator, client_host, client_id, fresh_member};

impl Api for JoinGroup {
    const VERSIONS: Versions = 0..=9;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let version = context.version;
        if version == 0 {
            self.rebalance_timeout_ms = self.session_timeout_ms;
        }
        self.protocols.iter_mut().for_each(|protocol| detach(&mut protocol.metadata));
        self.client_id = client_id(&context);
        self.client_host = client_host(&context);
        self.fresh_member = fresh_member(&context, self.instance.as_deref());
        self.must_know_member = version >= 4;
        self.can_skip_assignment = version >= 9;
        let group = self.group.clone();
        let member = self.member.clone();
        let allowed = access.group(Operation::Read, &group);
        let refused = |error| JoinGroupResponse::refused(error, member);
        let joined = ask_coordinator(&context, allowed, &group, self, refused);
        joined.map(move |mut response| {
            if version < 7 {
                response.protocol.get_or_insert_default();
            }
            response
        })
    }
}

/// Copies bytes that the group keeps. As a slice, they would keep the whole frame of their request in memory.
fn detach(bytes: &mut Bytes) {
    *bytes = Bytes::copy_from_slice(bytes);
}

impl Api for SyncGroup {
    const VERSIONS: Versions = 0..=5;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        if context.version >= 5 && (self.protocol_type.is_none() || self.protocol.is_none()) {
            return MaybeFuture::Ready(SyncGroupResponse::with_error(ErrorCode::InconsistentGroupProtocol));
        }
        if self.group.is_empty() {
            return MaybeFuture::Ready(SyncGroupResponse::with_error(ErrorCode::InvalidGroupId));
        }
        self.assignments.iter_mut().for_each(|(_, assignment)| detach(assignment));
        let allowed = access.group(Operation::Read, &self.group);
        ask_coordinator(&context, allowed, &self.group.clone(), self, |error| match error {
            // The Java client fails on this error code in this response. The substitute makes it join again.
            ErrorCode::CoordinatorLoadInProgress => {
                SyncGroupResponse::with_error(ErrorCode::RebalanceInProgress)
            }
            error => SyncGroupResponse::with_error(error),
        })
    }
}

impl Api for Heartbeat {
    const VERSIONS: Versions = 0..=4;

    fn handle(self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let allowed = access.group(Operation::Read, &self.group);
        let response = if self.group.is_empty() {
            MaybeFuture::Ready(ErrorCode::InvalidGroupId)
        } else {
            ask_coordinator(&context, allowed, &self.group.clone(), self, |error| match error {
                // Sessions start again when the group is loaded, so the member need not do anything (as in
                // Kafka).
                ErrorCode::CoordinatorLoadInProgress => ErrorCode::None,
                error => error,
            })
        };
        response.map(HeartbeatResponse::with_error)
    }
}

impl Api for LeaveGroup {
    const VERSIONS: Versions = 0..=5;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        let refused = LeaveGroupResponse::with_error;
        if self.group.is_empty() {
            return MaybeFuture::Ready(refused(ErrorCode::InvalidGroupId));
        }
        let has_one_member = context.version < 3;
        if has_one_member {
            self.members = vec![MemberIdentity { member: self.member.clone(), ..MemberIdentity::default() }];
        }
        let allowed = access.group(Operation::Read, &self.group);
        ask_coordinator(&context, allowed, &self.group.clone(), self, refused).map(move |response| {
            match response.members.first() {
                Some(member) if has_one_member => refused(member.error),
                _ => response,
            }
        })
    }
}

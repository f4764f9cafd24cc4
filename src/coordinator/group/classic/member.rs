//! A member of a classic group (Kafka's `ClassicGroupMember`).

use bytes::Bytes;

use crate::group::command::{JoinGroup, Name, Protocol};
use crate::group::context::Ticket;
use crate::group::records::GroupMemberValue;

/// The unanswered request of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Waiting {
    /// No request is parked.
    #[default]
    No,
    /// A JoinGroup: only while the group prepares a rebalance.
    Join(Ticket),
    /// A SyncGroup: only while the leader assigns.
    Sync(Ticket),
}

/// A member. Its id is its key in [`super::ClassicGroup::members`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Member {
    /// `group.instance.id` of a static member.
    pub instance: Option<Name>,
    pub client_id: Name,
    /// Its address.
    pub client_host: Name,
    /// How long a rebalance waits for it, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// Its session ends after this many milliseconds without a heartbeat.
    pub session_timeout_ms: i32,
    /// Its supported protocols, the preferred one first.
    pub protocols: Vec<Protocol>,
    /// Its assignment in the present generation, opaque.
    pub assignment: Bytes,
    /// Its parked request.
    pub waiting: Waiting,
    /// It has never received a generation. Its client cannot send heartbeats yet, so it is removed only after
    /// [`super::NEW_MEMBER_JOIN_TIMEOUT_MS`], even while its join is parked.
    pub is_new: bool,
}

impl Member {
    pub(super) fn joining(request: JoinGroup, ticket: Ticket) -> Self {
        Self {
            instance: request.instance,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols,
            assignment: Bytes::new(),
            waiting: Waiting::Join(ticket),
            is_new: true,
        }
    }

    /// A member from its log record, which contains only the chosen protocol.
    pub(super) fn replayed(value: GroupMemberValue, protocol: Option<&Name>) -> Self {
        let known = |name: &Name| Protocol { name: name.clone(), metadata: value.subscription.clone() };
        Self {
            protocols: protocol.map(known).into_iter().collect(),
            instance: value.instance,
            client_id: value.client_id,
            client_host: value.client_host,
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            session_timeout_ms: value.session_timeout_ms,
            assignment: value.assignment,
            ..Self::default()
        }
    }

    /// The value for the log record.
    pub(super) fn value(&self, member: &Name, protocol: Option<&str>) -> GroupMemberValue {
        GroupMemberValue {
            member: member.clone(),
            instance: self.instance.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            session_timeout_ms: self.session_timeout_ms,
            subscription: self.metadata(protocol),
            assignment: self.assignment.clone(),
        }
    }

    /// Whether it has an instance id (KIP-345).
    pub const fn is_static(&self) -> bool {
        self.instance.is_some()
    }

    /// Whether its JoinGroup is parked.
    pub const fn awaits_join(&self) -> bool {
        matches!(self.waiting, Waiting::Join(_))
    }

    /// Its metadata for `protocol`; empty if it does not support that protocol.
    pub fn metadata(&self, protocol: Option<&str>) -> Bytes {
        self.protocols
            .iter()
            .find(|known| Some(&*known.name) == protocol)
            .map(|known| known.metadata.clone())
            .unwrap_or_default()
    }

    /// Whether its session can expire: false while it waits for a response from the coordinator.
    pub(super) fn can_expire(&self) -> bool {
        self.is_new || self.waiting == Waiting::No
    }
}

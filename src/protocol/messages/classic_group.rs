//! The requests for classic groups: JoinGroup v0-9, SyncGroup v0-5, Heartbeat v0-4, LeaveGroup v0-5 and
//! DescribeGroups v0-6. The group coordinator handles them as they are declared here.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::message::{api, message, with_error};
use crate::error::ErrorCode;

message! {
    /// A member asks to join the next generation.
    pub struct JoinGroup {
        pub group: Arc<str>,
        /// Its session ends after this many milliseconds without a heartbeat.
        pub session_timeout_ms: i32,
        /// How long a rebalance waits for it to join again. In version 0 the session timeout is used.
        pub rebalance_timeout_ms: i32 [1+],
        /// Its id, empty if it has none yet.
        pub member: Arc<str>,
        /// `group.instance.id` of a static member (KIP-345).
        pub instance: Option<Arc<str>> [5+],
        /// `consumer`, `connect`, `sr` or any other; opaque.
        pub protocol_type: Arc<str>,
        /// The protocols that it supports, the preferred one first.
        pub protocols: Vec<Protocol>,
        /// Why it joins (KIP-800).
        pub reason: Option<Arc<str>> [8+],
        pub client_id: Arc<str> [none],
        /// Its address in Kafka's format: `/127.0.0.1`.
        pub client_host: Arc<str> [none],
        /// The id that the member gets if it needs one, because the coordinator has no randomness.
        pub fresh_member: Arc<str> [none],
        /// v4+: a dynamic member without an id first gets one and joins again with it (KIP-394).
        pub must_know_member: bool [none],
        /// v9+: the leader can be asked to skip the assignment (KIP-814).
        pub can_skip_assignment: bool [none],
    }

    pub struct Protocol {
        /// E.g. `range`, `cooperative-sticky`.
        pub name: Arc<str>,
        /// Opaque; for protocol type `consumer` a `ConsumerProtocolSubscription`.
        pub metadata: Bytes,
    }

    pub struct JoinGroupResponse {
        pub throttle_time_ms: i32 [2+],
        pub error: ErrorCode,
        pub generation: i32 = -1,
        pub protocol_type: Option<Arc<str>> [7+],
        /// The chosen protocol. Null only from version 7 on.
        pub protocol: Option<Arc<str>> = Some(Arc::default()),
        /// The member that computes the assignment.
        pub leader: Arc<str>,
        /// Whether the leader must not assign (KIP-814).
        pub skip_assignment: bool [9+],
        /// The id of the requesting member, also with MEMBER_ID_REQUIRED.
        pub member: Arc<str>,
        /// For the leader: all members.
        pub members: Vec<JoinedMember>,
    }

    pub struct JoinedMember {
        pub member: Arc<str>,
        pub instance: Option<Arc<str>> [5+],
        /// Its metadata for the chosen protocol.
        pub metadata: Bytes,
    }

    /// A member requests its assignment. The leader sends the assignments of all members.
    pub struct SyncGroup {
        pub group: Arc<str>,
        pub generation: i32,
        pub member: Arc<str>,
        pub instance: Option<Arc<str>> [3+],
        /// What the member expects.
        pub protocol_type: Option<Arc<str>> [5+],
        /// What the member expects.
        pub protocol: Option<Arc<str>> [5+],
        /// From the leader: member ids with opaque assignments.
        pub assignments: Vec<(Arc<str>, Bytes)>,
    }

    pub struct SyncGroupResponse {
        pub throttle_time_ms: i32 [1+],
        pub error: ErrorCode,
        pub protocol_type: Option<Arc<str>> [5+],
        pub protocol: Option<Arc<str>> [5+],
        pub assignment: Bytes,
    }

    /// A member renews its session.
    pub struct Heartbeat {
        pub group: Arc<str>,
        pub generation: i32,
        pub member: Arc<str>,
        pub instance: Option<Arc<str>> [3+],
    }

    pub struct HeartbeatResponse {
        pub throttle_time_ms: i32 [1+],
        pub error: ErrorCode,
    }

    /// Members leave, or an admin client removes them.
    pub struct LeaveGroup {
        pub group: Arc<str>,
        /// The only member of version 0 to 2, which the handler moves to `members`.
        pub member: Arc<str> [0-2],
        pub members: Vec<MemberIdentity> [3+],
    }

    /// A member that leaves.
    pub struct MemberIdentity {
        /// Its id; empty if only the instance id is known.
        pub member: Arc<str>,
        pub instance: Option<Arc<str>>,
        /// KIP-800.
        pub reason: Option<Arc<str>> [5+],
    }

    pub struct LeaveGroupResponse {
        pub throttle_time_ms: i32 [1+],
        /// An error that applies to all members.
        pub error: ErrorCode,
        /// The result for each member, in the order of the request.
        pub members: Vec<MemberResponse> [3+],
    }

    pub struct MemberResponse {
        pub member: Arc<str>,
        pub instance: Option<Arc<str>>,
        pub error: ErrorCode,
    }

    /// Deletes groups of any type.
    pub struct DeleteGroups {
        pub groups: Vec<Arc<str>>,
    }

    pub struct DeleteGroupsResponse {
        pub throttle_time_ms: i32,
        pub results: Vec<DeletedGroup>,
    }

    pub struct DeletedGroup {
        pub group: Arc<str>,
        pub error: ErrorCode,
        pub message: Option<String> [3+],
    }

    pub struct DescribeGroups {
        pub groups: Vec<Arc<str>>,
        pub include_authorized_operations: bool [3+],
    }

    pub struct DescribeGroupsResponse {
        pub throttle_time_ms: i32 [1+],
        pub groups: Vec<DescribedGroup>,
    }

    pub struct DescribedGroup {
        pub error: ErrorCode,
        pub message: Option<String> [6+],
        pub group: Arc<str>,
        pub state: Arc<str>,
        pub protocol_type: Arc<str>,
        /// The chosen protocol, empty unless stable.
        pub protocol: Arc<str>,
        pub members: Vec<DescribedMember>,
        /// A bit field; `i32::MIN` if they are not requested.
        pub authorized_operations: i32 [3+] = i32::MIN,
    }

    pub struct DescribedMember {
        pub member: Arc<str>,
        pub instance: Option<Arc<str>> [4+],
        pub client_id: Arc<str>,
        pub client_host: Arc<str>,
        /// Its metadata for the chosen protocol, empty unless stable.
        pub metadata: Bytes,
        /// Empty unless stable.
        pub assignment: Bytes,
    }
}

api!(11: JoinGroup -> JoinGroupResponse);
api!(12: Heartbeat -> HeartbeatResponse);
api!(13: LeaveGroup -> LeaveGroupResponse);
api!(14: SyncGroup -> SyncGroupResponse);
api!(42: DeleteGroups -> DeleteGroupsResponse);
api!(15: DescribeGroups -> DescribeGroupsResponse);
with_error! { HeartbeatResponse JoinGroupResponse LeaveGroupResponse SyncGroupResponse }

impl JoinGroupResponse {
    pub fn refused(error: ErrorCode, member: Arc<str>) -> Self {
        Self { member, protocol: None, ..Self::with_error(error) }
    }
}

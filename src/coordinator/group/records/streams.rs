//! The records of streams groups, and their encoding.

use bytes::Bytes;
use ketcd_protocol::codec::message::{Wire, message};
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::messages::streams_group::{Endpoint, Pairs, TaskAssignment, Tasks, Topology};

use super::TargetAssignmentEpochValue;
use super::codec::{only_version, record};
use crate::group::command::Name;
use crate::schema::decode_value;

/// Types of keys, as in Kafka's `CoordinatorRecordType`.
const GROUP: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// A part of a streams group. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum StreamsRecord {
    Group(Option<StreamsGroupValue>),
    Topology(Option<Topology>),
    Member(Name, Option<StreamsMemberValue>),
    TargetEpoch(Option<TargetAssignmentEpochValue>),
    Target(Name, Option<TaskAssignment>),
    Current(Name, Option<StreamsAssignmentValue>),
}

message! {
    /// The group epoch, and the inputs of the assignor at that epoch besides the members.
    pub struct StreamsGroupValue {
        pub epoch: i32,
        /// Hash of the metadata of the topology's topics (KIP-1101).
        pub metadata_hash: i64,
        /// The epoch of the topology if all its topics were in order, and otherwise -1.
        pub validated_topology_epoch: i32 [0+, tag 0] = -1,
        /// The settings of the assignor.
        pub assignment_configs: Option<Pairs> [0+, tag 1],
    }

    pub struct StreamsMemberValue {
        /// Its instance id.
        pub instance: Option<Name>,
        pub rack: Option<Name>,
        pub client_id: Name,
        /// Its address.
        pub client_host: Name,
        pub rebalance_timeout_ms: i32 = -1,
        pub topology_epoch: i32,
        /// The instance of the application that it is a thread of.
        pub process: Name,
        pub endpoint: Option<Endpoint>,
        pub tags: Pairs,
    }

    /// The current assignment of a member.
    pub struct StreamsAssignmentValue {
        pub epoch: i32,
        /// Its previous epoch, still accepted if the response with the new one was lost.
        pub previous_epoch: i32,
        /// 1 stable, 2 unrevoked tasks, 3 unreleased tasks, 127 unknown.
        pub state: i8,
        pub active: Vec<ActiveTasks>,
        pub standby: Tasks,
        pub warmup: Tasks,
        /// The tasks that it must give up first.
        pub pending_active: Vec<ActiveTasks>,
        pub pending_standby: Tasks,
        pub pending_warmup: Tasks,
    }

    /// The active tasks that a member has of one subtopology.
    pub struct ActiveTasks {
        pub subtopology: Name,
        pub partitions: Vec<i32>,
        /// The member epoch at which each task was assigned, which fences the commits of zombies.
        pub assignment_epochs: Option<Vec<i32>> [0+, tag 0],
    }
}

impl StreamsRecord {
    pub const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Topology(None)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
        )
    }

    pub(super) const fn has_kind(kind: i16) -> bool {
        matches!(kind, GROUP | MEMBER..=TOPOLOGY)
    }

    pub(super) fn encode(&self, group: &Name) -> (Bytes, Option<Bytes>) {
        match self {
            Self::Group(value) => record(GROUP, &[group], only_version(value)),
            Self::Topology(value) => record(TOPOLOGY, &[group], only_version(value)),
            Self::Member(member, value) => record(MEMBER, &[group, member], only_version(value)),
            Self::TargetEpoch(value) => record(TARGET_EPOCH, &[group], only_version(value)),
            Self::Target(member, value) => record(TARGET, &[group, member], only_version(value)),
            Self::Current(member, value) => record(CURRENT, &[group, member], only_version(value)),
        }
    }

    /// Decodes a record whose key is read up to the group.
    pub(super) fn decode(
        kind: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<Self>, DecodeError> {
        let has_member = matches!(kind, MEMBER | TARGET | CURRENT);
        let member = if has_member { Name::read(key, "member")? } else { Name::default() };
        Ok(match kind {
            GROUP => decode_value(value, 0, 0)?.map(Self::Group),
            TOPOLOGY => decode_value(value, 0, 0)?.map(Self::Topology),
            MEMBER => decode_value(value, 0, 0)?.map(|value| Self::Member(member, value)),
            TARGET_EPOCH => decode_value(value, 0, 0)?.map(Self::TargetEpoch),
            TARGET => decode_value(value, 0, 0)?.map(|value| Self::Target(member, value)),
            _ => decode_value(value, 0, 0)?.map(|value| Self::Current(member, value)),
        })
    }
}

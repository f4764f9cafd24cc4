//! The records of share groups, and their encoding.

use bytes::Bytes;
use ketcd_base::types::TopicId;
use ketcd_protocol::codec::message::{Wire, message};
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::messages::consumer_group::DescribedPartitions;

use super::TargetAssignmentEpochValue;
use super::codec::{only_version, record};
use crate::group::command::{MemberAssignment, Name, Partitions};
use crate::schema::decode_value;

/// Types of keys, as in Kafka's `CoordinatorRecordType`.
const MEMBER: i16 = 10;
const GROUP: i16 = 11;
const TARGET_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;
const STATES: i16 = 15;

/// A part of a share group. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareRecord {
    Group(Option<ShareGroupValue>),
    Member(Name, Option<ShareMemberValue>),
    TargetEpoch(Option<TargetAssignmentEpochValue>),
    Target(Name, Option<MemberAssignment>),
    Current(Name, Option<ShareAssignmentValue>),
    States(Option<ShareStatesValue>),
}

message! {
    #[derive(Copy)]
    pub struct ShareGroupValue {
        pub epoch: i32,
        /// Hash of the metadata of the subscribed topics (KIP-1101).
        pub metadata_hash: i64,
    }

    pub struct ShareMemberValue {
        pub rack: Option<Name>,
        pub client_id: Name,
        /// Its address.
        pub client_host: Name,
        pub topic_names: Vec<Name>,
    }

    /// The current assignment of a member.
    pub struct ShareAssignmentValue {
        pub epoch: i32,
        /// Its previous epoch, still accepted if the response with the new one was lost.
        pub previous_epoch: i32,
        /// Always 0, stable: no member waits for another.
        pub state: i8,
        pub assigned: Partitions,
    }

    /// The partitions for which the share coordinator stores state.
    pub struct ShareStatesValue {
        /// Partitions that may or may not have state. They are initialized before a member gets them.
        pub unsettled: Vec<DescribedPartitions>,
        pub initialized: Vec<DescribedPartitions>,
        /// Apache Kafka lists topics here while it deletes their state.
        pub deleting: Vec<(TopicId, Name)>,
        /// The topics whose start offsets are copies from the source of a mirror. Only ketcd has this field.
        pub copied: Vec<TopicId> [0+, tag 10000],
    }
}

impl ShareRecord {
    pub const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::States(None)
        )
    }

    pub(super) const fn has_kind(kind: i16) -> bool {
        matches!(kind, MEMBER..=STATES)
    }

    pub(super) fn encode(&self, group: &Name) -> (Bytes, Option<Bytes>) {
        match self {
            Self::Group(value) => record(GROUP, &[group], only_version(value)),
            Self::Member(member, value) => record(MEMBER, &[group, member], only_version(value)),
            Self::TargetEpoch(value) => record(TARGET_EPOCH, &[group], only_version(value)),
            Self::Target(member, value) => record(TARGET, &[group, member], only_version(value)),
            Self::Current(member, value) => record(CURRENT, &[group, member], only_version(value)),
            Self::States(value) => record(STATES, &[group], only_version(value)),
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
            MEMBER => decode_value(value, 0, 0)?.map(|value| Self::Member(member, value)),
            TARGET_EPOCH => decode_value(value, 0, 0)?.map(Self::TargetEpoch),
            TARGET => decode_value(value, 0, 0)?.map(|value| Self::Target(member, value)),
            CURRENT => decode_value(value, 0, 0)?.map(|value| Self::Current(member, value)),
            _ => decode_value(value, 0, 0)?.map(Self::States),
        })
    }
}

//! The encoding of records: a key is its type and fields in the non-compact format; a value is its version
//! and fields.
//!
//! Every version that Kafka 4.3 reads is read; the newest that it writes is written
//! (`GroupCoordinatorRecordHelpers`).

use bytes::Bytes;
use ketcd_protocol::codec::message::Wire;
use ketcd_protocol::codec::reader::{DecodeError, Reader};

use super::{ConsumerRecord, CurrentAssignmentValue, GroupValue, Record, ShareRecord, StreamsRecord};
use crate::group::command::{MemberAssignment, Name};
use crate::runtime::LogRecord;
use crate::schema::{decode_value, flexible, key, non_flexible};

/// Types of keys, as in Kafka's `CoordinatorRecordType`.
mod kind {
    pub(super) const LEGACY_OFFSET_COMMIT: i16 = 0;
    pub(super) const OFFSET_COMMIT: i16 = 1;
    pub(super) const GROUP: i16 = 2;
    pub(super) const CONSUMER_GROUP: i16 = 3;
    pub(super) const CONSUMER_PARTITION_METADATA: i16 = 4;
    pub(super) const CONSUMER_MEMBER: i16 = 5;
    pub(super) const TARGET_ASSIGNMENT_EPOCH: i16 = 6;
    pub(super) const TARGET_ASSIGNMENT_MEMBER: i16 = 7;
    pub(super) const CURRENT_ASSIGNMENT: i16 = 8;
    pub(super) const REGULAR_EXPRESSION: i16 = 16;
}

impl LogRecord for Record {
    fn encode(&self) -> (Bytes, Option<Bytes>) {
        match self {
            Self::OffsetCommit { group, topic, partition, value } => {
                let mut key = key(kind::OFFSET_COMMIT, &[group, topic]);
                partition.write(&mut key);
                (key.buffer.freeze(), value.as_ref().map(|value| flexible(4, value)))
            }
            Self::Group { group, value } => {
                record(kind::GROUP, &[group], value.as_ref().map(|value| non_flexible(3, value)))
            }
            Self::Consumer { group, record } => record.encode(group),
            Self::Share { group, record } => record.encode(group),
            Self::Streams { group, record } => record.encode(group),
        }
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let key = &mut Reader::new(key, 0, false);
        let kind = i16::read(key, "type")?;
        if ShareRecord::has_kind(kind) {
            let group = Name::read(key, "group")?;
            return Ok(ShareRecord::decode(kind, key, value)?.map(|record| Self::Share { group, record }));
        }
        if StreamsRecord::has_kind(kind) {
            let group = Name::read(key, "group")?;
            return Ok(StreamsRecord::decode(kind, key, value)?.map(|record| Self::Streams { group, record }));
        }
        if !matches!(kind, kind::LEGACY_OFFSET_COMMIT..=kind::CURRENT_ASSIGNMENT | kind::REGULAR_EXPRESSION) {
            return Ok(None);
        }
        let group = Name::read(key, "group")?;
        Ok(match kind {
            kind::LEGACY_OFFSET_COMMIT | kind::OFFSET_COMMIT => {
                let topic = Name::read(key, "topic")?;
                let partition = i32::read(key, "partition")?;
                let newest = if kind == kind::OFFSET_COMMIT { 4 } else { 0 };
                let value = decode_value(value, newest, 4)?;
                value.map(|value| Self::OffsetCommit { group, topic, partition, value })
            }
            kind::GROUP => {
                let value = decode_value(value, 4, 4)?;
                value.map(|value| Self::Group { group, value: value.map(with_rebalance_timeouts) })
            }
            _ => ConsumerRecord::decode(kind, key, value)?.map(|record| Self::Consumer { group, record }),
        })
    }
}

impl ConsumerRecord {
    fn encode(&self, group: &Name) -> (Bytes, Option<Bytes>) {
        match self {
            Self::Group(value) => record(kind::CONSUMER_GROUP, &[group], only_version(value)),
            Self::PartitionMetadata => record(kind::CONSUMER_PARTITION_METADATA, &[group], None),
            Self::Member(member, value) => {
                record(kind::CONSUMER_MEMBER, &[group, member], only_version(value))
            }
            Self::TargetEpoch(value) => record(kind::TARGET_ASSIGNMENT_EPOCH, &[group], only_version(value)),
            Self::Target(member, value) => {
                let value = value.clone().map(|partitions| MemberAssignment { partitions });
                record(kind::TARGET_ASSIGNMENT_MEMBER, &[group, member], only_version(&value))
            }
            Self::Current(member, value) => {
                record(kind::CURRENT_ASSIGNMENT, &[group, member], only_version(value))
            }
            Self::Pattern(pattern, value) => {
                record(kind::REGULAR_EXPRESSION, &[group, pattern], only_version(value))
            }
        }
    }

    /// Decodes a record whose key is read up to the group.
    fn decode(kind: i16, key: &mut Reader<'_>, value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        match kind {
            kind::CONSUMER_GROUP => return Ok(decode_value(value, 0, 0)?.map(Self::Group)),
            kind::CONSUMER_PARTITION_METADATA => {
                return Ok(value.is_none().then_some(Self::PartitionMetadata));
            }
            kind::TARGET_ASSIGNMENT_EPOCH => return Ok(decode_value(value, 0, 0)?.map(Self::TargetEpoch)),
            _ => {}
        }
        let name = Name::read(key, "member or pattern")?;
        Ok(match kind {
            kind::CONSUMER_MEMBER => decode_value(value, 0, 0)?.map(|value| Self::Member(name, value)),
            kind::TARGET_ASSIGNMENT_MEMBER => {
                let value = decode_value::<MemberAssignment>(value, 0, 0)?;
                value.map(|value| Self::Target(name, value.map(|value| value.partitions)))
            }
            kind::CURRENT_ASSIGNMENT => {
                let value = decode_value(value, 0, 0)?;
                if value.as_ref().and_then(Option::as_ref).is_some_and(|value| !has_all_epochs(value)) {
                    return Err(DecodeError::Malformed { field: "assignment_epochs" });
                }
                value.map(|value| Self::Current(name, value))
            }
            _ => decode_value(value, 0, 0)?.map(|value| Self::Pattern(name, value)),
        })
    }
}

pub(super) fn record(kind: i16, names: &[&Name], value: Option<Bytes>) -> (Bytes, Option<Bytes>) {
    (key(kind, names).buffer.freeze(), value)
}

/// The value of a record type that has only version 0.
pub(super) fn only_version(value: &Option<impl Wire>) -> Option<Bytes> {
    value.as_ref().map(|value| flexible(0, value))
}

/// Without a rebalance timeout the session timeout is used (`GroupMetadataManager.replay`).
fn with_rebalance_timeouts(mut group: GroupValue) -> GroupValue {
    for member in group.members.iter_mut().filter(|member| member.rebalance_timeout_ms == -1) {
        member.rebalance_timeout_ms = member.session_timeout_ms;
    }
    group
}

/// Whether each partition has an epoch, or none of its topic.
fn has_all_epochs(assignment: &CurrentAssignmentValue) -> bool {
    let mut owned = assignment.assigned.iter().chain(&assignment.pending_revocation);
    owned.all(|it| it.assignment_epochs.is_empty() || it.assignment_epochs.len() == it.partitions.len())
}

//! The records of `__consumer_offsets`, with the fields of Kafka's schemas (`kafka-group-coordinator`,
//! `common/message/*.json` of 4.3.1).
//!
//! A value of `None` is a tombstone. Records of kinds that this broker does not know are kept by compaction
//! and skipped by replay.
//!
//! Read first: this file; then `codec`, which handles the bytes. `share` and `streams` have both for their
//! kinds of groups.

mod codec;
mod share;
mod streams;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use ketcd_base::types::{Millis, TopicId};
use ketcd_protocol::codec::message::message;
use ketcd_protocol::messages::offsets::OffsetOrigin;

pub use self::share::*;
pub use self::streams::*;
use super::command::{Name, Partitions, Protocol};

/// One record: its key and its value.
#[derive(Debug, Clone, PartialEq)]
pub enum Record {
    /// Key type 1 (and 0, legacy): a committed offset.
    OffsetCommit {
        group: Name,
        topic: Name,
        partition: i32,
        /// The committed offset and its metadata.
        value: Option<OffsetCommitValue>,
    },
    /// Key type 2: a classic group.
    Group {
        group: Name,
        /// Its last generation.
        value: Option<GroupValue>,
    },
    /// Key types 3 to 8 and 16: a part of a consumer group.
    Consumer { group: Name, record: ConsumerRecord },
    /// Key types 10 to 15: a part of a share group.
    Share { group: Name, record: ShareRecord },
    /// Key types 17 and 19 to 23: a part of a streams group.
    Streams { group: Name, record: StreamsRecord },
}

/// A part of a consumer group. Without a value it is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum ConsumerRecord {
    /// Key type 3.
    Group(Option<ConsumerGroupValue>),
    /// Key type 4: the tombstone of records that releases before 4.1 wrote. The values are skipped, because
    /// they are unused (KIP-1101).
    PartitionMetadata,
    /// Key type 5: a member, with its subscription and client data.
    Member(Name, Option<ConsumerMemberValue>),
    /// Key type 6: the epoch of the target assignment.
    TargetEpoch(Option<TargetAssignmentEpochValue>),
    /// Key type 7: the target assignment of a member.
    Target(Name, Option<Partitions>),
    /// Key type 8: the current assignment of a member.
    Current(Name, Option<CurrentAssignmentValue>),
    /// Key type 16: the topics that a pattern matches.
    Pattern(Name, Option<RegularExpressionValue>),
}

impl ConsumerRecord {
    pub const fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) => value.is_none(),
            Self::PartitionMetadata => true,
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
            Self::Pattern(_, value) => value.is_none(),
        }
    }
}

message! {
    /// A committed offset, written as version 4. Apache Kafka writes those that expire as version 1, which
    /// has no leader epoch and topic id (`GroupCoordinatorRecordHelpers.newOffsetCommitRecord` of 4.3.1).
    pub struct OffsetCommitValue {
        /// The next offset to consume.
        pub offset: i64,
        /// Leader epoch of the last consumed record; -1 if not known.
        pub leader_epoch: i32 [3+] = -1,
        /// Metadata set by the client.
        pub metadata: Name,
        /// Time of the commit.
        pub commit_timestamp: Millis,
        /// Id of the topic; the zero id if not known: then it counts for each topic of that name.
        pub topic_id: TopicId [4+, tag 0],
        /// When it expires, if the client set a retention time; -1 if not. Only ketcd has the tag. Apache
        /// Kafka skips it, so there the offset expires by
        /// `offsets.retention.minutes`, like an offset without a retention time.
        pub expire_timestamp: Millis [1, 4+, tag 10000] = -1,
        /// Only ketcd has this tag too, and only in the offsets of mirrors.
        pub origin: OffsetOrigin [4+, tag 10001],
    }

    /// A classic group, written when a generation is stable or the group becomes empty. Version 3.
    pub struct GroupValue {
        pub protocol_type: Name,
        pub generation: i32,
        /// The chosen protocol.
        pub protocol: Option<Name>,
        pub leader: Option<Name>,
        /// When its state last changed; -1 if not known.
        pub current_state_timestamp: Millis [2+] = -1,
        pub members: Vec<GroupMemberValue>,
    }

    /// A member of a classic group.
    pub struct GroupMemberValue {
        /// Its id.
        pub member: Name,
        /// Its instance id.
        pub instance: Option<Name> [3+],
        pub client_id: Name,
        /// Its address.
        pub client_host: Name,
        pub rebalance_timeout_ms: i32 [1+] = -1,
        pub session_timeout_ms: i32,
        /// Its metadata of the chosen protocol.
        pub subscription: Bytes,
        pub assignment: Bytes,
    }

    #[derive(Copy)]
    pub struct ConsumerGroupValue {
        pub epoch: i32,
        /// Hash of the metadata of the subscribed topics (KIP-1101).
        pub metadata_hash: i64 [0+, tag 0],
    }

    pub struct ConsumerMemberValue {
        /// Its instance id.
        pub instance: Option<Name>,
        pub rack: Option<Name>,
        pub client_id: Name,
        /// Its address.
        pub client_host: Name,
        /// Topics subscribed by name.
        pub topic_names: Vec<Name>,
        /// Topics subscribed by pattern.
        pub topic_regex: Option<Name>,
        /// Its rebalance timeout; -1 if not known.
        pub rebalance_timeout_ms: i32,
        /// The assignor that it requests.
        pub server_assignor: Option<Name>,
        /// Set if it uses the classic protocol.
        pub classic: Option<ClassicMemberValue> [0+, tag 0],
    }

    /// The classic state of a member of a consumer group.
    pub struct ClassicMemberValue {
        pub session_timeout_ms: i32,
        /// The protocols that it supports.
        pub protocols: Vec<Protocol>,
    }

    #[derive(Copy)]
    pub struct TargetAssignmentEpochValue {
        /// The group epoch that it was computed for.
        pub epoch: i32,
        /// When it was computed (4.3); 0 if not known.
        pub timestamp: Millis [0+, tag 0],
    }

    /// The current assignment of a member of a consumer group.
    pub struct CurrentAssignmentValue {
        pub epoch: i32,
        /// Its previous epoch, still accepted if the response with the new one was lost.
        pub previous_epoch: i32,
        /// `org.apache.kafka.coordinator.group.modern.MemberState`: 0 stable, 1 unrevoked partitions, 2
        /// unreleased partitions, 127 unknown.
        pub state: i8,
        /// The partitions assigned to it, with the epoch of their assignment.
        pub assigned: Vec<OwnedPartitions>,
        /// The partitions that it must revoke first.
        pub pending_revocation: Vec<OwnedPartitions>,
    }

    /// Partitions of a topic that a member owns.
    pub struct OwnedPartitions {
        pub topic: TopicId,
        pub partitions: Vec<i32>,
        /// Member epoch at which each was assigned, as long as `partitions`; empty if not known. Used to
        /// fence commits of zombies.
        pub assignment_epochs: Vec<i32> [0+, tag 0],
    }

    /// The topics that a pattern matches.
    pub struct RegularExpressionValue {
        pub topics: Vec<Name>,
        /// Revision of the image that was used.
        pub version: i64,
        /// Time of the match.
        pub timestamp: Millis,
    }
}

//! The requests for committed offsets: OffsetCommit v2-10, OffsetFetch v1-10 and OffsetDelete v0 (KIP-496).
//! The group coordinator handles them as they are declared here, OffsetFetch group by group. From v10 on,
//! they contain topic ids instead of names.

use std::sync::Arc;

use ketcd_base::types::TopicId;

use super::partition_errors::{PartitionError, PartitionErrors};
use crate::codec::fields::Kind;
use crate::codec::message::{Wire, api, message, with_error};
use crate::codec::reader::{DecodeError, Reader};
use crate::codec::writer::Writer;
use crate::error::ErrorCode;

/// The tag of the fields that only ketcd has in these messages. They all serve mirrors.
pub const MIRROR_TAG: i32 = 10_000;
/// The value of [`CommitPartition::replaces`] in an ordinary commit.
pub const NO_COPY: i64 = -2;

/// Where a committed offset of a mirror comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(i8)]
pub enum OffsetOrigin {
    /// The topic was no mirror at the commit, or the offset comes from 0.7.0 or from a backup.
    #[default]
    Unknown = 0,
    /// A client of this cluster has committed it.
    Own = 1,
    /// `ketcd mirror` has copied it from the source.
    Copied = 2,
    /// It was copied, and should be copied again so that it does not expire. Only responses have this value.
    CopiedLongAgo = 3,
}

impl OffsetOrigin {
    pub fn of_code(code: i8) -> Self {
        [Self::Own, Self::Copied, Self::CopiedLongAgo]
            .into_iter()
            .find(|it| *it as i8 == code)
            .unwrap_or_default()
    }
}

impl Wire for OffsetOrigin {
    const KIND: Kind = i8::KIND;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        i8::read(reader, field).map(Self::of_code)
    }

    fn write(&self, writer: &mut Writer) {
        (*self as i8).write(writer);
    }
}

message! {
    pub struct OffsetCommit {
        /// The group; may be empty (old standalone consumers).
        pub group: Arc<str>,
        /// Generation (classic) or member epoch (KIP-848); -1 for a standalone consumer.
        pub generation: i32 = -1,
        /// The member; empty for a standalone consumer.
        pub member: Arc<str>,
        /// Its instance id.
        pub instance: Option<Arc<str>> [7+],
        /// How long the offsets are kept, in milliseconds; -1 for the time that the broker's configuration
        /// has.
        pub retention_ms: i64 [2-4] = -1,
        /// The topics. The coordinator gets only those that exist.
        pub topics: Vec<CommitTopic>,
        /// Whether the version has error codes for a stale member epoch and an unknown group.
        pub knows_stale_epoch: bool [none],
    }

    /// The partitions of one topic.
    pub struct CommitTopic {
        pub name: Arc<str> [0-9],
        pub id: TopicId [10+],
        pub partitions: Vec<CommitPartition>,
    }

    /// One offset to commit.
    pub struct CommitPartition {
        pub index: i32,
        /// The next offset to consume.
        pub offset: i64,
        /// Leader epoch of the last consumed record; -1 if not known (rule C5).
        pub leader_epoch: i32 [6+] = -1,
        /// The client's metadata.
        pub metadata: Option<Arc<str>>,
        /// If the offset is a copy from a mirror's source: the offset that it replaces, or -1 for none.
        pub replaces: i64 [8+, tag 10000] = NO_COPY,
    }

    pub struct OffsetCommitResponse {
        /// How long the client is throttled, in milliseconds.
        pub throttle_time_ms: i32 [3+],
        /// The topics of the request.
        pub topics: Vec<CommittedTopic>,
    }

    /// The results for one topic.
    pub struct CommittedTopic {
        pub name: Arc<str> [0-9],
        pub id: TopicId [10+],
        pub partitions: Vec<PartitionError>,
    }

    /// A request for the committed offsets of one group (v1-7) or of several.
    pub struct OffsetFetchRequest {
        pub group: Arc<str> [0-7],
        pub topics: Option<Vec<OffsetFetchTopic>> [0-7, null 2+],
        pub groups: Vec<OffsetFetch> [8+],
        pub require_stable: bool [7+],
    }

    /// The offsets of one group to return.
    pub struct OffsetFetch {
        pub group: Arc<str>,
        /// The requesting member, which is checked against the group.
        pub member: Option<Arc<str>> [9+],
        /// Its epoch; -1 without a member.
        pub epoch: i32 [9+] = -1,
        /// The requested partitions; `None` for all that have offsets.
        pub topics: Option<Vec<OffsetFetchTopic>>,
        /// Return UNSTABLE_OFFSET_COMMIT for offsets that a pending transaction may change.
        pub require_stable: bool [none],
        /// Whether the response should have the origins. Some clients fail at a tag that they do not know.
        pub wants_origins: bool [8+, tag 10000],
    }

    /// The requested partitions of one topic.
    pub struct OffsetFetchTopic {
        pub name: Arc<str> [0-9],
        /// Its id. The coordinator also gets it for a name, if the topic exists.
        pub id: TopicId [10+],
        /// Numbers of its partitions.
        pub partitions: Vec<i32>,
    }

    /// The response, with one group (v1-7) or several.
    pub struct OffsetFetchResponse {
        /// How long the client is throttled, in milliseconds.
        pub throttle_time_ms: i32 [3+],
        /// The topics of the group.
        pub topics: Vec<FetchedOffsets> [0-7],
        /// The error of the group.
        pub error: ErrorCode [2-7],
        pub groups: Vec<FetchedGroup> [8+],
    }

    /// The committed offsets of one group.
    pub struct FetchedGroup {
        pub group: Arc<str>,
        /// The requested partitions, or all.
        pub topics: Vec<FetchedOffsets>,
        /// An error that applies to the whole group.
        pub error: ErrorCode,
    }

    /// The committed offsets of one topic.
    pub struct FetchedOffsets {
        pub name: Arc<str> [0-9],
        /// Its id, the zero id if the topic does not exist.
        pub id: TopicId [10+],
        pub partitions: Vec<FetchedOffset>,
    }

    /// The committed offset of a partition.
    pub struct FetchedOffset {
        /// Number of the partition.
        pub index: i32,
        /// The committed offset, -1 if there is none.
        pub offset: i64 = -1,
        /// As committed, -1 if not known.
        pub leader_epoch: i32 [5+] = -1,
        /// As committed.
        pub metadata: Arc<str>,
        /// The error of the partition, such as UNSTABLE_OFFSET_COMMIT.
        pub error: ErrorCode,
        pub origin: OffsetOrigin [8+, tag 10000],
    }

    pub struct OffsetDelete {
        pub group: Arc<str>,
        /// Numbers of the partitions by topic. The coordinator gets only those that exist.
        pub topics: Vec<(Arc<str>, Vec<i32>)>,
    }

    pub struct OffsetDeleteResponse {
        /// An error that applies to the whole request.
        pub error: ErrorCode,
        pub throttle_time_ms: i32,
        /// The requested partitions, with GROUP_SUBSCRIBED_TO_TOPIC if a member still subscribes to the
        /// topic.
        pub topics: PartitionErrors,
    }
}

api!(8: OffsetCommit -> OffsetCommitResponse);
api!(9: OffsetFetchRequest -> OffsetFetchResponse);
api!(47: OffsetDelete -> OffsetDeleteResponse);
with_error! { OffsetDeleteResponse }

impl CommitPartition {
    pub const fn is_copy(&self) -> bool {
        self.replaces != NO_COPY
    }
}

impl OffsetFetchTopic {
    /// The response for a topic whose offsets are refused.
    pub fn refused(self, error: ErrorCode) -> FetchedOffsets {
        let refused = |index| FetchedOffset { index, error, ..FetchedOffset::default() };
        let partitions = self.partitions.into_iter().map(refused).collect();
        FetchedOffsets { name: self.name, id: self.id, partitions }
    }
}

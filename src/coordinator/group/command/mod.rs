//! The commands and responses of a group *shard*: the state machine for all groups in one partition of
//! `__consumer_offsets`. If a Kafka request contains all that the shard needs, the request itself is the
//! command, and the shard returns Kafka's response.
//!
//! Callers do not build a [`Command`] themselves. They pass a request, or a type such as [`DescribeClassic`],
//! to `ask`, which turns it into its command and returns the contents of the matching [`Response`]. The
//! `ask!` table in `group/shard/mod.rs` pairs the types.

pub(super) mod description;
mod visible_topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use description::{GroupKind, GroupState, ListedGroup};
use ketcd_base::types::{Producer, TopicId};
use ketcd_protocol::error::ErrorCode;
pub use ketcd_protocol::messages::classic_group::*;
pub use ketcd_protocol::messages::consumer_group::*;
pub use ketcd_protocol::messages::offsets::*;
pub use ketcd_protocol::messages::partition_errors::{PartitionError, PartitionErrors};
pub use ketcd_protocol::messages::share_group::{
    DescribedShareGroup, DescribedShareMember, ShareGroupHeartbeat,
};
use ketcd_protocol::messages::streams_group::{
    DescribedStreamsGroup, InternalTopic, StreamsGroupHeartbeat, StreamsGroupHeartbeatResponse,
};
use ketcd_protocol::records::marker::EndMarker;
use ketcd_protocol::state_id::StateId;
pub use visible_topics::VisibleTopics;

/// The name of a group, a member, a static instance or a topic, as a client has sent it. It is cheap to
/// clone.
pub type Name = Arc<str>;

/// Topic names, each with partition numbers of that topic.
pub type PartitionsByName = Vec<(Name, Vec<i32>)>;

/// A request to a shard, which is the state machine for the groups in one partition of `__consumer_offsets`.
#[derive(Debug, Clone)]
pub enum Command {
    Join(JoinGroup),
    Sync(SyncGroup),
    /// Heartbeat of the classic protocol.
    Heartbeat(Heartbeat),
    Leave(LeaveGroup),
    /// ConsumerGroupHeartbeat (KIP-848).
    ConsumerHeartbeat(ConsumerHeartbeat),
    CommitOffsets(OffsetCommit),
    /// TxnOffsetCommit.
    CommitInTransaction(TransactionOffsetCommit),
    /// WriteTxnMarkers for the partition of the shard.
    EndTransaction(EndTransaction),
    /// OffsetFetch of one group.
    FetchOffsets(OffsetFetch),
    DeleteOffsets(OffsetDelete),
    List(List),
    DescribeClassic(Name),
    DescribeConsumer(Name),
    DeleteGroup(Name),
    ShareHeartbeat(ShareGroupHeartbeat),
    DescribeShare(Name),
    InitializedPartitions(Name),
    AlterStartOffsets(AlterStartOffsets),
    DeleteStartOffsets(DeleteStartOffsets),
    StreamsHeartbeat(Box<StreamsGroupHeartbeat>),
    DescribeStreams(Name),
    /// Tells a share group that the share coordinators have carried out its [`StateChange`], or have failed
    /// to. This command has no response of its own.
    StatesChanged(Name, Result<(), ErrorCode>),
}

/// The response to the [`Command`] of the same name. [`Command::StatesChanged`] has no response.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(ErrorCode),
    Leave(LeaveGroupResponse),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    CommitOffsets(PartitionErrors),
    CommitInTransaction(TransactionOffsetCommitResult),
    /// A marker is refused if it does not belong to the open transaction, or if its coordinator was replaced.
    EndTransaction(Result<(), MarkerRefusal>),
    FetchOffsets(FetchedGroup),
    DeleteOffsets(OffsetDeleteResponse),
    List(Vec<ListedGroup>),
    DescribeClassic(DescribedGroup),
    DescribeConsumer(DescribedConsumerGroup),
    DeleteGroup(ErrorCode),
    ShareHeartbeat(ConsumerGroupHeartbeatResponse),
    DescribeShare(DescribedShareGroup),
    InitializedPartitions(StoredStates),
    AlterStartOffsets(Result<(), ErrorCode>),
    /// The topics that had start offsets before the deletion.
    DeleteStartOffsets(Result<BTreeSet<TopicId>, ErrorCode>),
    StreamsHeartbeat(Box<StreamsHeartbeatResult>),
    DescribeStreams(Box<DescribedStreamsGroup>),
}

/// Asks for every group of the shard (ListGroups). The caller applies the request's filters.
#[derive(Debug, Clone, Copy)]
pub struct List;

/// Asks for the description of one classic group (DescribeGroups).
pub struct DescribeClassic(pub Name);

/// Asks for the description of one consumer group (ConsumerGroupDescribe).
pub struct DescribeConsumer(pub Name);

/// Deletes one group (DeleteGroups). The response is an error code, such as NONE, GROUP_ID_NOT_FOUND or
/// NON_EMPTY_GROUP.
pub struct DeleteGroup(pub Name);

/// Asks for the description of one share group (ShareGroupDescribe).
pub struct DescribeShare(pub Name);

/// Asks for the description of one streams group (StreamsGroupDescribe).
pub struct DescribeStreams(pub Name);

/// The response to StreamsGroupHeartbeat, and what the caller must do before it sends that response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsHeartbeatResult {
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the group waits for. The caller creates them with the rights of the client.
    pub missing_topics: Arc<[InternalTopic]>,
}

/// Asks for the partitions for which a share group has state in the share coordinators.
pub struct InitializedPartitions(pub Name);

/// What the share coordinators store for a share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredStates {
    pub partitions: Partitions,
    /// The topics whose start offsets are copies from the source of a mirror.
    pub copied: BTreeSet<TopicId>,
}

/// The start offsets of a share group, by topic and partition.
pub type StartOffsets = BTreeMap<(TopicId, i32), i64>;

/// Resets the start offsets of a share group without members. Creates the group if it does not exist.
#[derive(Debug, Clone)]
pub struct AlterStartOffsets {
    pub group: Name,
    pub offsets: StartOffsets,
    /// Whether the offsets come from the source of mirrors.
    pub is_copy: bool,
}

/// Deletes the state that a share group without members has in these topics.
#[derive(Debug, Clone)]
pub struct DeleteStartOffsets {
    pub group: Name,
    pub topics: BTreeSet<TopicId>,
}

/// A request that a share group needs the broker to send to the share coordinators. The outcome comes back as
/// [`Command::StatesChanged`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateChange {
    Initialize { state_epoch: i32, offsets: StartOffsets },
    Delete(Partitions),
}

/// ConsumerGroupHeartbeat, with the topics that the client's patterns may match.
#[derive(Debug, Clone, Default)]
pub struct ConsumerHeartbeat {
    pub request: ConsumerGroupHeartbeat,
    pub visible: VisibleTopics,
}

/// Offsets to commit in a transaction (TxnOffsetCommit).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionOffsetCommit {
    /// The offsets, and the member that commits them.
    pub commit: OffsetCommit,
    pub producer: Producer,
    /// `None` in the first attempt. After the transaction coordinator has confirmed that the group's
    /// partition belongs to the transaction, this is the token from
    /// [`TransactionOffsetCommitResult::Unverified`].
    pub verification: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionOffsetCommitResult {
    /// Nothing was written. The caller must let the transaction coordinator confirm the transaction, and then
    /// repeat the request with this token as `verification`. If the transaction has ended meanwhile, the
    /// result is `Unverified` again, with a new token.
    Unverified(u64),
    Done(PartitionErrors),
}

/// The end of a transaction in a partition of `__consumer_offsets` (WriteTxnMarkers).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndTransaction {
    /// The producer, with the epoch of the marker.
    pub producer: Producer,
    /// The marker to write.
    pub marker: EndMarker,
    /// Whether the marker has a higher producer epoch than its transaction (KIP-890).
    pub has_new_epoch: bool,
    /// The only open transaction that the marker may end. With `None`, it ends any.
    pub may_end: Option<StateId>,
}

/// Why a marker was not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerRefusal {
    /// The producer has this open transaction, which the marker does not name.
    OtherTransaction(StateId),
    Code(ErrorCode),
}

impl MarkerRefusal {
    /// The error code for the sender of the marker.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::OtherTransaction(_) => ErrorCode::ConcurrentTransactions,
            Self::Code(code) => code,
        }
    }
}

//! The commands and responses of a group shard. If a Kafka request contains all that the shard needs, the
//! request itself is the command, and the shard returns Kafka's response.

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
use ketcd_protocol::records::marker::EndMarker;
pub use visible_topics::VisibleTopics;

/// A name sent by a client: of a group, a member, an instance or a topic. Cheap to clone.
pub type Name = Arc<str>;

/// Partitions of topics by name.
pub type PartitionsByName = Vec<(Name, Vec<i32>)>;

/// A request to a shard.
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
    /// The task of this share group has ended.
    StatesChanged(Name, Result<(), ErrorCode>),
}

/// The response to the [`Command`] of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(ErrorCode),
    Leave(LeaveGroupResponse),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    CommitOffsets(PartitionErrors),
    CommitInTransaction(TransactionOffsetCommitResult),
    /// NONE, INVALID_PRODUCER_EPOCH if the marker does not belong to the open transaction, or
    /// TRANSACTION_COORDINATOR_FENCED.
    EndTransaction(ErrorCode),
    FetchOffsets(FetchedGroup),
    DeleteOffsets(OffsetDeleteResponse),
    List(Vec<ListedGroup>),
    DescribeClassic(DescribedGroup),
    DescribeConsumer(DescribedConsumerGroup),
    DeleteGroup(ErrorCode),
    ShareHeartbeat(ConsumerGroupHeartbeatResponse),
    DescribeShare(DescribedShareGroup),
    InitializedPartitions(Partitions),
    AlterStartOffsets(Result<(), ErrorCode>),
    /// The topics that had start offsets.
    DeleteStartOffsets(Result<BTreeSet<TopicId>, ErrorCode>),
}

/// ListGroups: every group of the shard. The caller applies the filters.
#[derive(Debug, Clone, Copy)]
pub struct List;

/// DescribeGroups of one group.
pub struct DescribeClassic(pub Name);

/// ConsumerGroupDescribe of one group.
pub struct DescribeConsumer(pub Name);

/// DeleteGroups of one group: NONE, GROUP_ID_NOT_FOUND or NON_EMPTY_GROUP.
pub struct DeleteGroup(pub Name);

/// ShareGroupDescribe of one group.
pub struct DescribeShare(pub Name);

/// The partitions in which a share group has a state.
pub struct InitializedPartitions(pub Name);

/// Start offsets by topic and partition.
pub type StartOffsets = BTreeMap<(TopicId, i32), i64>;

/// Resets the start offsets of a share group without members. Creates the group if there is none.
#[derive(Debug, Clone)]
pub struct AlterStartOffsets {
    pub group: Name,
    pub offsets: StartOffsets,
}

/// Deletes the state that a share group without members has in these topics.
#[derive(Debug, Clone)]
pub struct DeleteStartOffsets {
    pub group: Name,
    pub topics: BTreeSet<TopicId>,
}

/// The task of a share group: a request to the share coordinators.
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
    /// The number from [`TransactionOffsetCommitResult::Unverified`], after the transaction coordinator has
    /// confirmed that the group's partition belongs to the transaction.
    pub verification: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionOffsetCommitResult {
    /// Nothing was written. The transaction coordinator must confirm the transaction; then the request can be
    /// repeated with this number. The response has another number if the transaction ended in between.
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
}

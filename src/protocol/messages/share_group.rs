//! The requests of share groups to the group coordinator (KIP-932): ShareGroupHeartbeat, ShareGroupDescribe,
//! and the three that describe, alter and delete start offsets.

use std::sync::Arc;

use ketcd_base::types::TopicId;

use super::consumer_group::{ConsumerGroupHeartbeatResponse, DescribedAssignment};
use crate::codec::message::{api, message};
use crate::error::ErrorCode;
use crate::state_id::StateId;

/// A partition, and its new start offset.
type NewStart = (i32, i64);

message! {
    /// A member joins, stays or leaves. `None` means unchanged.
    pub struct ShareGroupHeartbeat {
        pub group: Arc<str>,
        pub member: Arc<str>,
        /// Its epoch; 0 joins, -1 leaves.
        pub epoch: i32,
        pub rack: Option<Arc<str>>,
        pub topic_names: Option<Vec<Arc<str>>>,
        pub client_id: Arc<str> [none],
        /// Its address in Kafka's format: `/127.0.0.1`.
        pub client_host: Arc<str> [none],
    }

    pub struct ShareGroupDescribe {
        pub groups: Vec<Arc<str>>,
        pub include_authorized_operations: bool,
    }

    pub struct ShareGroupDescribeResponse {
        pub throttle_time_ms: i32,
        pub groups: Vec<DescribedShareGroup>,
    }

    pub struct DescribedShareGroup {
        pub error: ErrorCode,
        pub message: Option<String>,
        pub group: Arc<str>,
        pub state: Arc<str>,
        pub epoch: i32,
        /// The epoch of its target assignment.
        pub assignment_epoch: i32,
        pub assignor: Arc<str>,
        pub members: Vec<DescribedShareMember>,
        /// A bit field; `i32::MIN` if they are not requested.
        pub authorized_operations: i32 = i32::MIN,
    }

    pub struct DescribedShareMember {
        pub member: Arc<str>,
        pub rack: Option<Arc<str>>,
        pub epoch: i32,
        pub client_id: Arc<str>,
        pub client_host: Arc<str>,
        pub topic_names: Vec<Arc<str>>,
        pub assignment: DescribedAssignment,
    }

    pub struct DescribeShareGroupOffsets {
        pub groups: Vec<DescribeOffsetsOfGroup>,
    }

    pub struct DescribeOffsetsOfGroup {
        pub group: Arc<str>,
        /// Partitions by topic; `None`: all that have a state.
        pub topics: Option<Vec<(Arc<str>, Vec<i32>)>>,
    }

    pub struct DescribeShareGroupOffsetsResponse {
        pub throttle_time_ms: i32,
        pub groups: Vec<OffsetsOfGroup>,
    }

    pub struct OffsetsOfGroup {
        pub group: Arc<str>,
        pub topics: Vec<OffsetsOfTopic>,
        pub error: ErrorCode,
        pub message: Option<String>,
    }

    pub struct OffsetsOfTopic {
        pub name: Arc<str>,
        pub id: TopicId,
        pub partitions: Vec<StartOffset>,
        /// Whether the offsets are copies from the source of a mirror. Only ketcd has this field.
        pub is_copy: bool [0+, tag 10000],
    }

    pub struct StartOffset {
        pub index: i32,
        /// The oldest record that is not finished; -1 if the group has not read the partition.
        pub offset: i64 = -1,
        pub leader_epoch: i32,
        /// The number of records that are not finished (KIP-1226); -1 if it is not known.
        pub lag: i64 [1+] = -1,
        pub error: ErrorCode,
        pub message: Option<String>,
    }

    pub struct AlterShareGroupOffsets {
        pub group: Arc<str>,
        pub topics: Vec<(Arc<str>, Vec<NewStart>)>,
        /// Whether the offsets are copies from the source of mirrors. Only ketcd has this field.
        pub is_copy: bool [0+, tag 10000],
    }

    pub struct AlterShareGroupOffsetsResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub topics: Vec<AlteredTopic>,
    }

    pub struct AlteredTopic {
        pub name: Arc<str>,
        pub id: TopicId,
        pub partitions: Vec<PartitionOutcome>,
    }

    /// Whether a request for one partition was done.
    pub struct PartitionOutcome {
        pub index: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        /// A share coordinator's state after the request, if the request has named a state.
        pub state: Option<StateId> [0+, tag 10002],
    }

    pub struct DeleteShareGroupOffsets {
        pub group: Arc<str>,
        pub topics: Vec<NamedTopic>,
    }

    pub struct NamedTopic {
        pub name: Arc<str>,
    }

    pub struct DeleteShareGroupOffsetsResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub topics: Vec<DeletedTopic>,
    }

    pub struct DeletedTopic {
        pub name: Arc<str>,
        pub id: TopicId,
        pub error: ErrorCode,
        pub message: Option<String>,
    }
}

/// Its response has the same fields as that for a member of a consumer group.
impl kafka_protocol::protocol::Request for ShareGroupHeartbeat {
    const KEY: i16 = 76;
    type Response = ConsumerGroupHeartbeatResponse;
}

crate::codec::message::codec!(76, ShareGroupHeartbeat, 1);
api!(77: ShareGroupDescribe -> ShareGroupDescribeResponse);
api!(90: DescribeShareGroupOffsets -> DescribeShareGroupOffsetsResponse);
api!(91: AlterShareGroupOffsets -> AlterShareGroupOffsetsResponse);
api!(92: DeleteShareGroupOffsets -> DeleteShareGroupOffsetsResponse);

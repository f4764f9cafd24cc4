//! ConsumerGroupHeartbeat v0-1 and ConsumerGroupDescribe v0-1 (KIP-848). The group coordinator handles them
//! as they are declared here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::TopicId;

use crate::codec::message::{api, message, with_error};
use crate::error::ErrorCode;

/// Partitions by topic.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

message! {
    /// A member joins, stays, reconciles or leaves. `None` means unchanged.
    pub struct ConsumerGroupHeartbeat {
        pub group: Arc<str>,
        /// Its id; with v0 and epoch 0 empty.
        pub member: Arc<str>,
        /// Its epoch; 0 joins, -1 leaves, -2 leaves temporarily (static members).
        pub epoch: i32,
        /// `group.instance.id`.
        pub instance: Option<Arc<str>>,
        /// `client.rack`.
        pub rack: Option<Arc<str>>,
        /// `max.poll.interval.ms`; -1 means unchanged.
        pub rebalance_timeout_ms: i32,
        /// Topics subscribed by name.
        pub topic_names: Option<Vec<Arc<str>>>,
        /// Topics subscribed by pattern (RE2); empty unsubscribes.
        pub topic_regex: Option<Arc<str>> [1+],
        /// `group.remote.assignor`.
        pub server_assignor: Option<Arc<str>>,
        /// The partitions that it owns now.
        pub owned: Option<Partitions>,
        pub client_id: Arc<str> [none],
        /// Its address in Kafka's format: `/127.0.0.1`.
        pub client_host: Arc<str> [none],
        /// The id that the member gets if it sends none (v0).
        pub fresh_member: Arc<str> [none],
    }

    pub struct ConsumerGroupHeartbeatResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub member: Option<Arc<str>>,
        pub epoch: i32,
        /// Time until its next heartbeat.
        pub heartbeat_interval_ms: i32,
        /// Its assignment, if the member does not have it yet.
        pub assignment: Option<MemberAssignment>,
    }

    pub struct MemberAssignment {
        pub partitions: Partitions,
    }

    pub struct ConsumerGroupDescribe {
        pub groups: Vec<Arc<str>>,
        pub include_authorized_operations: bool,
    }

    pub struct ConsumerGroupDescribeResponse {
        pub throttle_time_ms: i32,
        pub groups: Vec<DescribedConsumerGroup>,
    }

    pub struct DescribedConsumerGroup {
        pub error: ErrorCode,
        pub message: Option<String>,
        pub group: Arc<str>,
        pub state: Arc<str>,
        pub epoch: i32,
        /// The epoch of its target assignment.
        pub assignment_epoch: i32,
        /// The assignor in use.
        pub assignor: Arc<str>,
        pub members: Vec<DescribedConsumer>,
        /// A bit field; `i32::MIN` if they are not requested.
        pub authorized_operations: i32 = i32::MIN,
    }

    /// A member of the group.
    pub struct DescribedConsumer {
        pub member: Arc<str>,
        pub instance: Option<Arc<str>>,
        pub rack: Option<Arc<str>>,
        pub epoch: i32,
        pub client_id: Arc<str>,
        pub client_host: Arc<str>,
        /// Topics subscribed by name.
        pub topic_names: Vec<Arc<str>>,
        /// The pattern subscribed.
        pub topic_regex: Option<Arc<str>>,
        pub assignment: DescribedAssignment,
        pub target: DescribedAssignment,
        /// Whether the member uses the classic protocol (0) or the consumer group protocol (1).
        pub member_type: i8 [1+] = -1,
    }

    pub struct DescribedAssignment {
        pub topics: Vec<DescribedPartitions>,
    }

    /// The partitions of one topic.
    pub struct DescribedPartitions {
        pub id: TopicId,
        pub name: Arc<str>,
        pub partitions: Vec<i32>,
    }
}

api!(68: ConsumerGroupHeartbeat -> ConsumerGroupHeartbeatResponse);
api!(69: ConsumerGroupDescribe -> ConsumerGroupDescribeResponse);
with_error! { ConsumerGroupHeartbeatResponse }

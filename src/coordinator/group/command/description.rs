//! Descriptions of groups, for the APIs that list and describe them.

use ketcd_base::types::enumeration;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::classic_group::DescribedGroup;
use ketcd_protocol::messages::consumer_group::DescribedConsumerGroup;
use ketcd_protocol::messages::share_group::DescribedShareGroup;

use super::Name;
use crate::group::heartbeats::Refused;

enumeration! {
    pub enum GroupKind {
        /// Clients assign: JoinGroup and SyncGroup. Groups that have only offsets are of this kind.
        Classic => "classic",
        /// The server assigns: KIP-848.
        Consumer => "consumer",
        /// Members share partitions: KIP-932.
        Share => "share",
        /// The server assigns the tasks of Kafka Streams: KIP-1071.
        Streams => "streams",
    }
}

enumeration! {
    /// State of a group of any kind.
    pub enum GroupState {
        /// No members.
        Empty,
        /// Classic: members are joining.
        PreparingRebalance,
        /// Classic: the leader is assigning.
        CompletingRebalance,
        /// All members have their target assignment.
        Stable,
        /// Consumer and streams: a new target assignment is due.
        Assigning,
        /// Consumer and streams: members are moving to the target assignment.
        Reconciling,
        /// Streams: topics are missing, or have the wrong number of partitions.
        NotReady,
        /// The group is deleted.
        Dead,
    }
}

/// An entry of ListGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    pub group: Name,
    /// Its protocol type, empty for a group that has only offsets.
    pub protocol_type: Name,
    pub state: GroupState,
    pub kind: GroupKind,
}

/// The response for a group that does not exist, or is not a classic one.
pub fn classic_group_not_found(group: &Name, message: String) -> DescribedGroup {
    let error = ErrorCode::GroupIdNotFound;
    let state = GroupState::Dead.name().into();
    DescribedGroup { error, message: Some(message), group: group.clone(), state, ..DescribedGroup::default() }
}

/// The response for a group that does not exist, or is not a consumer group.
pub fn consumer_group_not_found(group: &Name, message: String) -> DescribedConsumerGroup {
    let error = ErrorCode::GroupIdNotFound;
    let state = GroupState::Dead.name().into();
    DescribedConsumerGroup {
        error,
        message: Some(message),
        group: group.clone(),
        state,
        ..DescribedConsumerGroup::default()
    }
}

/// The response for a group that does not exist, or is not a share group.
pub fn share_group_refused(group: &Name, Refused { error, message }: Refused) -> DescribedShareGroup {
    DescribedShareGroup {
        error,
        message: Some(message),
        group: group.clone(),
        ..DescribedShareGroup::default()
    }
}

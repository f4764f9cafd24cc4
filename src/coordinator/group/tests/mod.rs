//! Tests of both kinds of groups together.

pub(super) mod transcripts;

use ketcd_protocol::error::ErrorCode;

use super::command::{ConsumerGroupHeartbeat, ConsumerHeartbeat, PartitionError, VisibleTopics};

/// From a client that may see all topics.
impl From<ConsumerGroupHeartbeat> for ConsumerHeartbeat {
    fn from(request: ConsumerGroupHeartbeat) -> Self {
        Self { request, visible: VisibleTopics::default() }
    }
}

/// The index and the error of each partition.
pub(super) fn errors_of(partitions: &[PartitionError]) -> Vec<(i32, ErrorCode)> {
    partitions.iter().map(|partition| (partition.index, partition.error)).collect()
}

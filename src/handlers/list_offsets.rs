//! ListOffsets (key 2), v1-11. Returns offsets by timestamp, and special ones such as the earliest and the latest.
//!
//! - timestamp -1 latest (the high watermark, or the last stable offset for `read_committed`), -2 earliest, -3 offset of the
//!   largest timestamp (v7+, KIP-734), -4 earliest local (v8+).
//! - Nothing is tiered: the latest tiered offset (-5, v9+) and the earliest that is still to be tiered (-6, v11+) are -1.
//! - v4+ leader epochs are checked.

use std::time::Duration;

use futures_util::future::join_all;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::{NONE, leader_epoch};
use crate::broker::Broker;
use crate::broker::errors::ApiError;
use crate::log::{FoundOffset, ReadError};
use crate::protocol::error::ErrorCode;
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListedOffset, ListedOffsets,
};
use crate::replication::{Partition, PartitionError};
use crate::types::{LeaderEpoch, MaybeFuture, Millis, Offset};

/// How long the response waits for partitions whose role has not begun, e.g. because the log is being recovered. Shared with
/// OffsetForLeaderEpoch and DeleteRecords.
pub const ROLE_TIMEOUT: Duration = Duration::from_secs(1);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const READ_COMMITTED: i8 = 1;

impl AsyncApi for ListOffsetsRequest {
    const VERSIONS: Versions = 1..=11;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let committed = self.isolation_level == READ_COMMITTED;
        let topics = self.topics.iter().map(|topic| async {
            let allowed = access.topic(Operation::Describe, &topic.name);
            let asked = topic.partitions.iter().map(|partition| async {
                let found = async {
                    allowed?;
                    look_up(&context.broker, context.version, &topic.name, partition, committed).await
                };
                let failed = |error: ApiError| ListedOffset::with_error(error.code);
                ListedOffset { index: partition.index, ..found.await.unwrap_or_else(failed) }
            });
            ListedOffsets { name: topic.name.clone(), partitions: join_all(asked).await }
        });
        ListOffsetsResponse { topics: join_all(topics).await, ..ListOffsetsResponse::default() }
    }
}

/// `timestamp` is -1 if there is none. `epoch`: in which the record was written.
fn listed(timestamp: Millis, offset: Offset, epoch: Option<LeaderEpoch>) -> ListedOffset {
    let leader_epoch = epoch.map_or(NONE, LeaderEpoch::get);
    ListedOffset { timestamp, offset: offset.get(), leader_epoch, ..ListedOffset::default() }
}

async fn look_up(
    broker: &Broker,
    version: i16,
    topic: &str,
    asked: &ListOffsetsPartition,
    read_committed: bool,
) -> Result<ListedOffset, ApiError> {
    let partition = broker.cx.replica(topic, asked.index)?;
    let epoch = partition.check_leader(leader_epoch(asked.current_leader_epoch))?;
    let begun = partition.ready_before(tokio::time::Instant::now() + ROLE_TIMEOUT).await;
    begun.map_err(|error| {
        // librdkafka retries a ListOffsets request only after this error code.
        let is_early = matches!(error, PartitionError::RoleNotReady { .. });
        let cause = ApiError::from(error);
        if is_early { ApiError { code: ErrorCode::LeaderNotAvailable, ..cause } } else { cause }
    })?;
    let log = partition.log();
    let end = if read_committed { log.last_stable_offset() } else { log.high_watermark() };
    // A later response could return a lower offset (rule C2, KIP-207).
    let is_early = partition.latest().is_none();
    let found = match asked.timestamp {
        LATEST if is_early => None,
        LATEST => Some(listed(-1, end, Some(epoch))),
        EARLIEST => Some(start_of(&partition)),
        EARLIEST_LOCAL if version >= 8 => Some(start_of(&partition)),
        LATEST_TIERED if version >= 9 => return Ok(ListedOffset::default()),
        EARLIEST_PENDING_UPLOAD if version >= 11 => return Ok(ListedOffset::default()),
        MAX_TIMESTAMP if version >= 7 => by_time(log.max_timestamp_offset(end)).await?,
        timestamp if timestamp >= 0 => by_time(log.offset_for_timestamp(timestamp, end)).await?,
        unknown => {
            let message = format!("timestamp {unknown} has no meaning in v{version}");
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
        }
    };
    if found.is_none() && is_early {
        // Clients before v5 do not support OFFSET_NOT_AVAILABLE (`ListOffsetsHandler`).
        let code = if version >= 5 { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable };
        return Err(ApiError::new(code, "the high watermark is behind the leader epoch's start"));
    }
    Ok(found.unwrap_or_default())
}

fn start_of(partition: &Partition) -> ListedOffset {
    let start = partition.log().log_start_offset();
    listed(-1, start, partition.log().epoch_of(start))
}

async fn by_time(
    found: MaybeFuture<Result<Option<FoundOffset>, ReadError>>,
) -> Result<Option<ListedOffset>, ApiError> {
    Ok(found.await?.map(|found| listed(found.timestamp, found.offset, found.leader_epoch)))
}

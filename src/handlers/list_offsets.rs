//! ListOffsets (key 2), v1-11. Returns offsets by timestamp, and special ones such as the earliest and the
//! latest.
//!
//! - timestamp -1 latest (the high watermark, or the last stable offset for `read_committed`), -2 earliest,
//!   -3 offset of the largest timestamp (v7+, KIP-734), -4 earliest local (v8+).
//! - -5 the last offset in the bucket (v9+), -6 the one after it (v11+); -1 if the bucket has no record.
//! - v4+ leader epochs are checked.
//! - With the replica id -2, which Kafka reserves for debugging, a follower answers too, and the latest
//!   offset is the end of the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::types::{LeaderEpoch, Millis, Offset};
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::each_partition;
use ketcd_log::FoundOffset;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListedOffset, ListedOffsets,
};
use ketcd_replication::{Partition, PartitionError};
use ketcd_tier::Manifest;
use tokio::time::{Instant, timeout, timeout_at};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::wire::{NONE, leader_epoch};

/// How long the response waits for partitions whose role has not begun, e.g. because the log is being
/// recovered. Shared with OffsetForLeaderEpoch and DeleteRecords.
pub const ROLE_TIMEOUT: Duration = Duration::from_secs(1);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
const READ_COMMITTED: i8 = 1;
const DEBUGGING_REPLICA: i32 = -2;

impl AsyncApi for ListOffsetsRequest {
    const VERSIONS: Versions = 1..=11;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let began = Instant::now();
        let results = each_partition(
            &self.topics,
            |topic| &topic.partitions,
            async |topic, partition| {
                let found = async {
                    access.topic(Operation::Describe, &topic.name)?;
                    look_up(&context.broker, context.version, &topic.name, partition, &self, began).await
                };
                let failed = |error: ApiError| ListedOffset::with_error(error.code);
                ListedOffset { index: partition.index, ..found.await.unwrap_or_else(failed) }
            },
        );
        let topics = results.await.into_iter().zip(&self.topics);
        let topics = topics.map(|(partitions, topic)| ListedOffsets { name: topic.name.clone(), partitions });
        ListOffsetsResponse { topics: topics.collect(), ..ListOffsetsResponse::default() }
    }
}

/// `timestamp` is -1 if there is none. `epoch`: in which the record was written.
fn listed(timestamp: Millis, offset: Offset, epoch: Option<LeaderEpoch>) -> ListedOffset {
    let leader_epoch = epoch.map_or(NONE, LeaderEpoch::get);
    ListedOffset { timestamp, offset: offset.get(), leader_epoch, ..ListedOffset::default() }
}

/// Each time limit counts from when the request `began`, so that the waits of its partitions do not add up.
async fn look_up(
    broker: &Broker,
    version: i16,
    topic: &str,
    asked: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
    began: Instant,
) -> Result<ListedOffset, ApiError> {
    let partition = broker.cx.replica(topic, asked.index)?;
    let known_epoch = leader_epoch(asked.current_leader_epoch);
    let is_debugging = request.replica_id == DEBUGGING_REPLICA;
    let epoch = if is_debugging {
        partition.check_source(known_epoch)?;
        partition.role().epoch()
    } else {
        partition.check_leader(known_epoch)?
    };

    let begun = partition.ready_before(began + ROLE_TIMEOUT).await;
    begun.map_err(|error| {
        // librdkafka retries a ListOffsets request only after this error code.
        let is_early = matches!(error, PartitionError::RoleNotReady { .. });
        let cause = ApiError::from(error);
        if is_early { ApiError { code: ErrorCode::LeaderNotAvailable, ..cause } } else { cause }
    })?;
    let log = partition.log();
    let end = if is_debugging {
        log.log_end_offset()
    } else if request.isolation_level == READ_COMMITTED {
        log.last_stable_offset()
    } else {
        log.high_watermark()
    };
    // A later response could return a lower offset (rule C2, KIP-207).
    let is_early = !is_debugging && partition.latest().is_none();
    let found = match asked.timestamp {
        LATEST if is_early => None,
        LATEST => Some(listed(-1, end, Some(epoch))),
        EARLIEST => Some(at(&partition, start_of(&partition, began).await?)),
        EARLIEST_LOCAL if version >= 8 => Some(at(&partition, log.log_start_offset())),
        LATEST_TIERED if version >= 9 => return after_last_copied(&partition, 0, began).await,
        EARLIEST_PENDING_UPLOAD if version >= 11 => return after_last_copied(&partition, 1, began).await,
        MAX_TIMESTAMP if version >= 7 => {
            by_time(broker, request, began, &partition, Box::pin(partition.max_timestamp_offset(end))).await?
        }
        timestamp if timestamp >= 0 => {
            by_time(
                broker,
                request,
                began,
                &partition,
                Box::pin(partition.offset_for_timestamp(timestamp, end)),
            )
            .await?
        }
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

fn at(partition: &Partition, offset: Offset) -> ListedOffset {
    listed(-1, offset, partition.epoch_of(offset))
}

async fn start_of(partition: &Partition, began: Instant) -> Result<Offset, ApiError> {
    if partition.start().is_none() {
        manifest_of(partition, began).await?;
    }
    Ok(partition.start().ok_or(ErrorCode::LeaderNotAvailable)?)
}

/// The last offset in the bucket, plus `records`.
async fn after_last_copied(
    partition: &Partition,
    records: u32,
    began: Instant,
) -> Result<ListedOffset, ApiError> {
    let last = manifest_of(partition, began).await?.and_then(|manifest| manifest.last_offset());
    Ok(last.map(|last| at(partition, last.advance(records))).unwrap_or_default())
}

/// `None` if the topic is not tiered. A new leader waits only briefly, because later requests of the
/// connection wait too (rule R5).
async fn manifest_of(partition: &Partition, began: Instant) -> Result<Option<Arc<Manifest>>, ApiError> {
    let Some(tier) = partition.tier_leader()? else { return Ok(None) };
    let loaded = timeout_at(began + ROLE_TIMEOUT, Box::pin(tier.loaded()))
        .await
        .map_err(|_| ErrorCode::LeaderNotAvailable)?;
    Ok(Some(loaded.map_err(PartitionError::from)?))
}

/// Waits for a `search`: in a tiered partition, for a limited time.
async fn by_time(
    broker: &Broker,
    request: &ListOffsetsRequest,
    began: Instant,
    partition: &Partition,
    search: BoxFuture<'_, Result<Option<FoundOffset>, PartitionError>>,
) -> Result<Option<ListedOffset>, ApiError> {
    let limit = match u64::try_from(request.timeout_ms) {
        _ if partition.tier().is_none() => Duration::MAX,
        Ok(ms @ 1..) => Duration::from_millis(ms),
        _ => broker.cx.config.remote_limits(&broker.cx.dynamic(&broker.image())).list_offsets_timeout,
    };
    let found = timeout(limit.saturating_sub(began.elapsed()), search)
        .await
        .map_err(|_| ErrorCode::RequestTimedOut)??;
    Ok(found.map(|found| listed(found.timestamp, found.offset, found.leader_epoch)))
}

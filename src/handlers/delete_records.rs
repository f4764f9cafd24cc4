//! DeleteRecords (key 21), v0-2. Moves the log start offset; -1 means up to the high watermark (KIP-107).
//! Responds when all running replicas that could be elected have moved theirs, and etcd names the offline
//! ones. Otherwise the records could return with a new leader.

use std::ops::Range;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ketcd_base::types::{Offset, words};
use ketcd_broker::Broker;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each_partition};
use ketcd_client::reports::{EMPTYING_TAG, UNREADABLE_OFFSET, UNREADABLE_TAG};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::PartitionError;
use ketcd_tier::TierError;
use tokio::time::Instant;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::timeout;
use super::dispatch::wire::is_internal;
use super::list_offsets::ROLE_TIMEOUT;

const TO_HIGH_WATERMARK: i64 = -1;

impl AsyncApi for DeleteRecordsRequest {
    const VERSIONS: Versions = 0..=2;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let deadline = Deadline::after(timeout(self.timeout_ms));
        let ready_by = Instant::now() + ROLE_TIMEOUT;
        let who = context.who();
        let results = each_partition(
            &self.topics,
            |topic| &topic.partitions,
            async |topic, asked| {
                let result =
                    DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
                match delete(&context.broker, &access, &topic.name, asked, deadline, ready_by, &who).await {
                    Ok(low_watermark) => result.with_low_watermark(low_watermark.get()),
                    Err(error) => refusal(result, asked, &error),
                }
            },
        );
        let topics = results.await.into_iter().zip(&self.topics).map(|(partitions, topic)| {
            note_emptied(&context.broker, &who, topic, &partitions);
            DeleteRecordsTopicResult::default().with_partitions(partitions).with_name(topic.name.clone())
        });
        DeleteRecordsResponse::default().with_topics(topics.collect())
    }
}

/// Adds to the history that a user has emptied partitions. Other trims are left out, because Kafka Streams
/// trims all the time.
fn note_emptied(
    broker: &Broker,
    who: &str,
    topic: &DeleteRecordsTopic,
    results: &[DeleteRecordsPartitionResult],
) {
    let may_be_done = [ErrorCode::None.code(), ErrorCode::RequestTimedOut.code()];
    let emptied = topic.partitions.iter().zip(results).filter(|(asked, result)| {
        asked.unknown_tagged_fields.contains_key(&EMPTYING_TAG) && may_be_done.contains(&result.error_code)
    });
    if let partitions @ 1.. = emptied.count() {
        let partitions = words::count(partitions, "partition");
        broker.cx.audit(
            who,
            format!("emptied topic {}: {partitions} that broker {} leads", topic.name.as_str(), broker.id()),
            0,
        );
    }
}

fn refusal(
    mut result: DeleteRecordsPartitionResult,
    asked: &DeleteRecordsPartition,
    error: &ApiError,
) -> DeleteRecordsPartitionResult {
    // Kafka's response has no field for a message.
    if asked.unknown_tagged_fields.contains_key(&UNREADABLE_TAG) {
        result.unknown_tagged_fields.extend(error.text().map(|text| (UNREADABLE_TAG, text.into_bytes())));
    }
    result.with_low_watermark(-1).with_error_code(error.code.code())
}

async fn delete(
    broker: &Broker,
    access: &Access,
    topic: &str,
    asked: &DeleteRecordsPartition,
    deadline: Deadline,
    ready_by: Instant,
    who: &str,
) -> Result<Offset, ApiError> {
    access.topic(Operation::Delete, topic)?;
    let timeout = deadline.start_element()?;
    if asked.offset == UNREADABLE_OFFSET
        && let Some(offsets) = asked.unknown_tagged_fields.get(&UNREADABLE_TAG)
    {
        let given_up = tokio::time::timeout(
            timeout,
            give_up_unreadable(broker, topic, asked.partition_index, offsets, who),
        )
        .await;
        return given_up.map_err(|_| ErrorCode::RequestTimedOut)?;
    }

    let partition = broker.cx.replica(topic, asked.partition_index)?;
    if is_internal(topic) {
        let message = "records of an internal topic cannot be deleted";
        return Err(ApiError::new(ErrorCode::InvalidTopicException, message));
    }
    partition.check_leader(None)?;

    let log = partition.log();
    log.check_writable().map_err(PartitionError::from)?;
    if !log.config().cleanup_delete && !asked.unknown_tagged_fields.contains_key(&EMPTYING_TAG) {
        let message = "records of a topic can be deleted only if its cleanup.policy has \"delete\"";
        return Err(ApiError::new(ErrorCode::PolicyViolation, message));
    }
    partition.ready_before(ready_by).await?;
    let high_watermark = log.high_watermark();
    let before =
        if asked.offset == TO_HIGH_WATERMARK { Some(high_watermark) } else { Offset::new(asked.offset) };
    let before = before.filter(|offset| *offset <= high_watermark).ok_or_else(|| {
        ApiError::new(ErrorCode::OffsetOutOfRange, format!("offset {} is outside of the log", asked.offset))
    })?;
    // ORDER: first the bucket. Otherwise the records would only seem evicted.
    if let Some(tier) = partition.tier_leader()? {
        let deleted = tokio::time::timeout(deadline.remaining(), tier.delete_before(before, who)).await;
        deleted.map_err(|_| ErrorCode::RequestTimedOut)?.map_err(PartitionError::from)?;
    }
    log.delete_records_before(before, who).await?;

    let image = broker.image();
    let unclean = image.topic(topic).is_some_and(|topic| broker.cx.election_rules(&image, topic).unclean);
    let timed_out =
        || ApiError::new(ErrorCode::RequestTimedOut, "not all replicas have deleted the records yet");
    let low_watermark =
        partition.deleted_everywhere(before, unclean, deadline.remaining()).await.ok_or_else(timed_out)?;
    let noted = broker.replicas.note_missed_trim(&partition, before);
    tokio::time::timeout(deadline.remaining(), noted).await.map_err(|_| timed_out())?;
    partition.check_leader(None)?;
    Ok(low_watermark.min(partition.start_or_zero()))
}

/// It does not wait for the role, which may itself wait for a manifest that is lost.
async fn give_up_unreadable(
    broker: &Broker,
    topic: &str,
    index: i32,
    offsets: &[u8],
    who: &str,
) -> Result<Offset, ApiError> {
    let offsets: Range<Offset> = serde_json::from_slice(offsets).map_err(|_| ErrorCode::InvalidRequest)?;
    let range = offsets.start.get()..offsets.end.get();
    // The replica may have moved to another broker since its loss.
    let partition = broker.cx.replica(topic, index);
    if broker.replicas.accept_loss(topic, index, &range).await {
        return Ok(partition.map(|partition| partition.start_or_zero()).unwrap_or_default());
    }

    let partition = partition?;
    if broker.replicas.give_up(&partition, &range, who).await? {
        return Ok(partition.start_or_zero());
    }

    let tier = partition.tier_leader()?.ok_or(ErrorCode::OffsetOutOfRange)?;
    match tier.give_up(offsets, who).await {
        Ok(()) => Ok(partition.start_or_zero()),
        Err(TierError::NothingToGiveUp) => Err(ErrorCode::OffsetOutOfRange.into()),
        Err(error) => Err(PartitionError::from(error).into()),
    }
}

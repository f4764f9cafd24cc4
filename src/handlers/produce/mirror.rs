//! The partitions of a Produce request that `ketcd mirror run` has copied from a mirror's source. Their
//! batches keep their offsets (rules M2 to M4).

use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{MaybeFuture, Offset};
use ketcd_broker::context::partitions::Topic;
use ketcd_broker::errors::{ApiError, of_append};
use ketcd_log::{AppendError, AppendInfo, AppendOptions, Origin};
use ketcd_metadata::MarkError;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::produce::CopiedFrom;
use ketcd_protocol::records::batch;
use ketcd_replication::{Acks, Appended, Partition};
use ketcd_security::authorizer::Operation;
use tokio::time::Instant;

use super::response::{error_response, partition_error_response};
use super::{AppendOutcome, Appender, count_produced};

impl Appender<'_> {
    /// Appends `records`, which may be empty, and then lets the partition follow the source's log start.
    #[cold]
    pub(super) fn copy_to_partition(
        &self,
        topic: &Topic,
        index: i32,
        records: Bytes,
        source: CopiedFrom,
        options: AppendOptions,
    ) -> MaybeFuture<AppendOutcome> {
        if let Err(refusal) = self.check_copy(topic, source) {
            return MaybeFuture::Ready(Err(error_response(&refusal)));
        }
        let Some(partition) = topic.partition(index).cloned() else {
            return self.refuse_without_partition(topic, index);
        };

        // The mirror sends the batches again later. Without batches, it still moves the log's start.
        if !records.is_empty()
            && let Some(refusal) = self.over_limit(topic, index)
        {
            return MaybeFuture::Ready(Err(error_response(&refusal)));
        }

        let acks = self.acks.for_partition(&self.context.broker.cx, &partition);
        let appended = if records.is_empty() {
            append_nothing(Arc::clone(&partition), acks)
        } else {
            let options = AppendOptions { origin: Origin::Source, ..options };
            partition.append_as_leader(records.clone(), acks, options)
        };

        MaybeFuture::Pending(Box::pin(async move {
            let info = appended.await.map_err(partition_error_response)?;
            count_produced(&partition, record_count(&records), info.size_bytes);

            partition.follow_source_start(Offset::new(source.log_start).unwrap_or_default()).await;
            Ok(AppendInfo { log_start_offset: partition.start_or_zero(), ..info })
        }))
    }

    /// The caller has checked that the client may write to the topic.
    fn check_copy(&self, topic: &Topic, source: CopiedFrom) -> Result<(), ApiError> {
        if let Some(permissions) = self.permissions
            && !permissions.topic(Operation::Alter, topic.name.as_str())
        {
            let message = "only a client that may alter this topic can send batches with their own offsets";
            return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, message));
        }
        if !self.acks.is_all() {
            return Err(ApiError::new(
                ErrorCode::InvalidRequiredAcks,
                "the batches of a mirror need acks=all",
            ));
        }

        let image = self.context.broker.cx.image();
        let Some(mark) = image.mirror(topic.id) else {
            let error = AppendError::NotMirror { topic: topic.name.clone() };
            return Err(ApiError::new(of_append(&error), error));
        };
        if image.is_paused_mirror(topic.id) {
            return Err(MarkError::Paused(topic.name.clone()).into());
        }
        if mark.source_topic_id != source.topic_id {
            let message = format!("topic {} is the mirror of a topic with another id", topic.name);
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        Ok(())
    }
}

/// Waits until this broker has begun to lead the partition. Both offsets of the result are the log's end.
fn append_nothing(partition: Arc<Partition>, acks: Acks) -> MaybeFuture<Appended> {
    let until = Instant::now() + acks.role_timeout;
    MaybeFuture::Pending(Box::pin(async move {
        partition.check_leader(None)?;
        partition.ready_before(until).await?;

        let log = partition.log();
        let end = log.log_end_offset();
        Ok(AppendInfo {
            first_offset: end,
            last_offset: end,
            log_append_time_ms: None,
            log_start_offset: log.log_start_offset(),
            size_bytes: 0,
            duplicate: false,
            waits_since: None,
        })
    }))
}

/// Counts the records that producers have written. Markers and the offsets of gaps do not count.
fn record_count(records: &Bytes) -> u64 {
    let headers = batch::split(records).flatten().map(|(header, _)| header);
    let counts = headers.filter(|header| !header.is_control()).map(|header| header.record_count);
    counts.map(|count| u64::from(count.unsigned_abs())).sum()
}

//! Builds the response to a Produce request from the outcomes of its appends.

use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::telemetry::metrics;
use ketcd_base::types::{BrokerId, Moment};
use ketcd_broker::errors::{self, ApiError};
use ketcd_log::{AppendError, AppendInfo, RefusedRecord};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::produce::{
    BatchRecordError, CurrentLeader, PRODUCE_KEY, PartitionResponse, ProduceResponse, TopicResponse,
};
use ketcd_replication::PartitionError;

use super::{ACKS_NONE, TopicAppend, TopicAppends};
use crate::dispatch::endpoint::RequestContext;
use crate::dispatch::leader_hints::node_endpoints;
use crate::dispatch::quotas;
use crate::dispatch::reply::{CloseReason, Response};
use crate::dispatch::wire::{NONE, text};

/// The client's quotas make it wait for `pause` before its next request.
#[inline]
pub(super) fn finish_request(
    context: &RequestContext,
    acks: i16,
    topics: TopicAppends,
    pause: Duration,
) -> Result<Response, CloseReason> {
    if acks == ACKS_NONE {
        finish_without_response(topics, pause)
    } else {
        Ok(respond(context, topics, pause))
    }
}

/// acks=0 has no response: closing the connection is the only way to report a failed append.
fn finish_without_response(topics: TopicAppends, pause: Duration) -> Result<Response, CloseReason> {
    let mut first_failure = None;
    for topic in topics {
        for (index, outcome) in TopicAppend::outcomes(topic.partitions) {
            if let Err(response) = outcome {
                metrics::request_error(PRODUCE_KEY, response.error.code());
                first_failure.get_or_insert_with(|| {
                    format!("{}-{index}: {}: {}", topic.name, response.error.name(), error_message(&response))
                });
            }
        }
    }

    match first_failure {
        None => Ok(Response { pause, ..Response::default() }),
        Some(cause) => Err(CloseReason::SilentProduceFailed(cause)),
    }
}

fn respond(context: &RequestContext, topics: TopicAppends, pause: Duration) -> Response {
    let mut leaders = Vec::new();
    let mut appended_at = None;
    let topics =
        topics.into_iter().map(|topic| topic_response(topic, &mut leaders, &mut appended_at)).collect();
    let response = ProduceResponse {
        topics,
        throttle_time_ms: quotas::millis(pause),
        node_endpoints: node_endpoints(context, &leaders),
    };

    let chunks = response.encode_frame(context.version, context.correlation_id);
    Response { chunks, pause, appended_at, ..Response::default() }
}

/// Adds the brokers that its errors name to `leaders`, and raises [`Response::appended_at`].
#[inline]
fn topic_response(
    topic: TopicAppend,
    leaders: &mut Vec<BrokerId>,
    appended_at: &mut Option<Moment>,
) -> TopicResponse {
    let partitions = TopicAppend::outcomes(topic.partitions).map(|(index, outcome)| match outcome {
        Ok(info) => {
            *appended_at = info.waits_since.max(*appended_at);
            success_response(index, &info)
        }
        Err(refusal) => {
            let code = refusal.error;
            debug!(
                topic = %topic.name, partition = index, code = code.name(), cause = error_message(&refusal),
                "produce refused"
            );
            metrics::request_error(PRODUCE_KEY, code.code());

            if matches!(code, ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend) {
                // The error does not say when its wait for the followers began, so all its time counts as
                // that.
                appended_at.get_or_insert(Moment::BOOT);
            }
            if refusal.current_leader.leader_id != NONE {
                leaders.push(BrokerId(refusal.current_leader.leader_id));
            }
            PartitionResponse { index, ..*refusal }
        }
    });
    TopicResponse { partitions: partitions.collect(), name: topic.name, id: topic.id }
}

fn success_response(index: i32, info: &AppendInfo) -> PartitionResponse {
    PartitionResponse {
        index,
        base_offset: info.first_offset.get(),
        log_append_time_ms: info.log_append_time_ms.unwrap_or(-1),
        log_start_offset: info.log_start_offset.get(),
        ..PartitionResponse::default()
    }
}

pub(super) fn error_response(error: &ApiError) -> Box<PartitionResponse> {
    Box::new(PartitionResponse {
        error: error.code,
        error_message: error.text(),
        ..PartitionResponse::default()
    })
}

/// Builds the response for a partition that failed, with what the client should know: the leader that it
/// should use (KIP-951), or the records that the log refused.
pub(super) fn partition_error_response(error: PartitionError) -> Box<PartitionResponse> {
    let mut response = match errors::of_partition(&error) {
        // Programs search for Kafka's sentences.
        code @ (ErrorCode::MessageTooLarge | ErrorCode::NotEnoughReplicas) => error_response(&code.into()),
        code => error_response(&ApiError::new(code, &error)),
    };

    match error {
        PartitionError::NotLeader { leader, epoch, .. } => {
            let leader_id = leader.map_or(NONE, BrokerId::get);
            response.current_leader = CurrentLeader { leader_id, leader_epoch: epoch.get() };
        }
        PartitionError::Append(AppendError::RefusedRecords(records)) => {
            let record_error = |record: &RefusedRecord| BatchRecordError {
                batch_index: record.index,
                message: Some(text(record.reason.to_string())),
            };
            response.record_errors = records.iter().map(record_error).collect();
        }
        PartitionError::Append(AppendError::NotAtMirrorEnd { log_end, .. }) => {
            response.base_offset = log_end.get();
        }
        _ => {}
    }
    response
}

fn error_message(response: &PartitionResponse) -> &str {
    response.error_message.as_ref().map_or("", |message| message.as_str())
}

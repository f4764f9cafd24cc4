//! Produce (key 0), v3-13 supported, advertised from 0 (KAFKA-18659: otherwise librdkafka does not compress).
//!
//! - v8 record errors and messages, v10 current leader hints (KIP-951), v13 topic ids.
//! - Exactly one v2 batch per partition.
//! - v12+ a transactional batch adds its partition to the transaction (KIP-890).
//! - acks=0 gets no response. If such an append fails, the connection is closed, as in Kafka: the client cannot notice it otherwise.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use ketcd_base::debug;
use smallvec::SmallVec;
use uuid::Uuid;

use super::dispatch::endpoint::{RawApi, RequestContext, Versions, malformed};
use super::dispatch::quotas;
use super::dispatch::refused_batches::{Destination, RefusedBatches, SequencedBatch};
use super::dispatch::reply::{CloseReason, Concurrency, Reply, Response};
use super::dispatch::thread_budget::ThreadBudget;
use super::dispatch::wire::{NONE, endpoint_of, is_internal, text};
use super::errors;
use super::transactions::known_abortable;
use crate::broker::Broker;
use crate::broker::auth::permissions::Permissions;
use crate::broker::context::partitions::Topic;
use crate::broker::errors::ApiError;
use crate::broker::transactions::append::{TransactionalAppendError, TransactionalProducer};
use crate::coordinator::transaction::state::TransactionalId;
use crate::log::{AppendError, AppendInfo, AppendOptions, RefusedRecord};
use crate::protocol::error::ErrorCode;
use crate::protocol::messages::produce::{
    BatchRecordError, CurrentLeader, NodeEndpoint, PRODUCE_KEY, PartitionResponse, ProduceRequest,
    ProduceResponse, ProducedTopic, TopicResponse,
};
use crate::protocol::records::batch::{BatchHeader, ProducedBatch};
use crate::replication::{Acks, Appended, Partition, PartitionError};
use crate::security::authorizer::Operation;
use crate::telemetry::metrics::{self, Flow};
use crate::types::quota::Quota;
use crate::types::{BrokerId, Clock, MaybeFuture, Offset, TopicId};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_THAT_ADDS_PARTITIONS: i16 = 12;
const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 11;
const ACKS_ALL: i16 = -1;
const ACKS_NONE: i16 = 0;
/// Clients without a timeout for acknowledgements send 0, but a replica still needs a moment to become leader.
const ROLE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// `AdminUtils.ADMIN_CLIENT_ID`.
const ADMIN_CLIENT: &str = "__admin_client";

impl RawApi for ProduceRequest {
    const KEY: i16 = PRODUCE_KEY;
    const VERSIONS: Versions = 3..=13;
    const ADVERTISED_MIN: i16 = 0;
    const CONCURRENCY: Concurrency = Concurrency::Append;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = Self::decode(&body, context.version);
        let request = request.map_err(|cause| malformed(PRODUCE_KEY, cause))?;
        let acks = request.acks;
        let time = context.begin_thread_time();
        let permissions = context.permissions();
        let refused = error(&request, permissions.as_ref());
        let how = acknowledgement(&context, acks, request.timeout_ms);
        let transactional_id = request.transactional_id.as_ref().map(|id| id.as_str().into());
        let mut budget = ThreadBudget::default();
        let mut topics: SmallVec<[TopicAppend; 1]> = request
            .topics
            .into_iter()
            .map(|topic| {
                let refused = refused.clone().or_else(|| topic_error(&topic, permissions.as_ref()?));
                append_topic(&context, topic, how, transactional_id.as_ref(), refused.as_ref(), &mut budget)
            })
            .collect();
        permissions.iter().for_each(|permissions| context.log_denied("Produce", permissions));
        let pause = context.end_thread_time(time).max(context.count_bytes(Quota::ProducerBytes, body.len()));
        if topics.iter().all(TopicAppend::is_ready) {
            let response =
                if acks == ACKS_NONE { silent(topics, pause)? } else { respond(&context, topics, pause) };
            return Ok(Reply::Ready(Ok(response)));
        }
        Ok(Reply::Pending(Box::pin(async move {
            finish_all(&mut topics, &context.connection.refused_batches).await;
            if acks == ACKS_NONE { silent(topics, pause) } else { Ok(respond(&context, topics, pause)) }
        })))
    }
}

/// Returns the error that makes the whole request invalid.
fn error(request: &ProduceRequest, permissions: Option<&Permissions>) -> Option<ApiError> {
    if !(ACKS_ALL..=1).contains(&request.acks) {
        let message = format!("acks={} is not one of -1, 0 and 1", request.acks);
        return Some(ApiError::new(ErrorCode::InvalidRequiredAcks, message));
    }
    let id = request.transactional_id.as_ref()?;
    (!permissions?.transactional_id(Operation::Write, id)).then(|| {
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        ApiError::new(code, "the client may not write with this transactional id")
    })
}

/// Returns the error for a topic to which the client may not write.
fn topic_error(topic: &ProducedTopic, permissions: &Permissions) -> Option<ApiError> {
    let is_allowed = match TopicId::new(topic.id) {
        Some(id) => permissions.topic_by_id(Operation::Write, id),
        None => permissions.topic(Operation::Write, &topic.name),
    };
    let refused =
        || ApiError::new(ErrorCode::TopicAuthorizationFailed, "the client may not write to this topic");
    (!is_allowed).then(refused)
}

/// Returns what the request waits for. After this broker's lease has expired, other brokers may already lead (rule L12).
fn acknowledgement(context: &RequestContext, acks: i16, timeout_ms: i32) -> Acks {
    let within = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    let serves_when_fenced = context.broker.broker_config().etcd.outage_acks1_serve;
    Acks {
        all_within: (acks == ACKS_ALL).then_some(within),
        role_timeout: within.clamp(ROLE_TIMEOUT_MIN, Acks::ROLE_TIMEOUT_MAX),
        lease_over: !serves_when_fenced && context.broker.cx.may_be_deposed(),
    }
}

/// What was appended to a partition, or the response if nothing was.
type Outcome = Result<AppendInfo, Box<PartitionResponse>>;

fn refused(cause: &ApiError) -> Box<PartitionResponse> {
    let error = cause.code;
    let error_message = cause.text();
    Box::new(PartitionResponse { error, error_message, ..PartitionResponse::default() })
}

/// As [`refused`], with what the client should know: the leader that it should use (KIP-951), or the records that the log refused.
fn refused_by_partition(error: PartitionError) -> Box<PartitionResponse> {
    let mut response = match errors::of_partition(&error) {
        // Programs search for Kafka's sentences.
        code @ (ErrorCode::MessageTooLarge | ErrorCode::NotEnoughReplicas) => refused(&code.into()),
        code => refused(&ApiError::new(code, &error)),
    };
    match error {
        PartitionError::NotLeader { leader, epoch, .. } => {
            let leader_id = leader.map_or(NONE, BrokerId::get);
            response.current_leader = CurrentLeader { leader_id, leader_epoch: epoch.get() };
        }
        PartitionError::Append(AppendError::RefusedRecords(records)) => {
            let error = |record: &RefusedRecord| BatchRecordError {
                batch_index: record.index,
                message: Some(text(record.reason.to_string())),
            };
            response.record_errors = records.iter().map(error).collect();
        }
        _ => {}
    }
    response
}

struct TopicAppend {
    name: StrBytes,
    id: Uuid,
    partitions: SmallVec<[PartitionAppend; 1]>,
}

struct PartitionAppend {
    index: i32,
    /// Set for an idempotent producer, whose outcome is remembered.
    batch: Option<SequencedBatch>,
    outcome: MaybeFuture<Outcome>,
}

impl TopicAppend {
    fn is_ready(&self) -> bool {
        self.partitions.iter().all(|partition| matches!(partition.outcome, MaybeFuture::Ready(_)))
    }

    /// The outcomes of the partitions, which are all ready.
    fn outcomes(partitions: SmallVec<[PartitionAppend; 1]>) -> impl Iterator<Item = (i32, Outcome)> {
        partitions.into_iter().filter_map(|partition| Some((partition.index, partition.outcome.ready()?)))
    }
}

/// Waits for the outcomes of all partitions. It does so concurrently: a partition that is committed now may have another leader by the time a
/// slower one is.
async fn finish_all(topics: &mut [TopicAppend], refused_batches: &RefusedBatches) {
    // librdkafka sends one partition in each request.
    if let [TopicAppend { name, id, partitions }] = topics
        && let [only] = partitions.as_mut_slice()
    {
        return only.finish(name, *id, refused_batches).await;
    }

    let mut appends = Vec::new();
    for TopicAppend { name, id, partitions } in topics {
        appends.extend(partitions.iter_mut().map(|append| append.finish(name, *id, refused_batches)));
    }
    join_all(appends).await;
}

impl PartitionAppend {
    async fn finish(&mut self, name: &str, id: Uuid, refused_batches: &RefusedBatches) {
        if let MaybeFuture::Pending(future) = &mut self.outcome {
            let outcome = future.await;
            if let Some(batch) = &self.batch {
                refused_batches.note(Destination { name, id, index: self.index }, batch, outcome.is_ok());
            }
            self.outcome = MaybeFuture::Ready(outcome);
        }
    }
}

fn append_topic(
    context: &RequestContext,
    data: ProducedTopic,
    acks: Acks,
    transactional_id: Option<&TransactionalId>,
    error: Option<&ApiError>,
    budget: &mut ThreadBudget,
) -> TopicAppend {
    let topic = find_topic(&context.broker, context.version, &data).and_then(|topic| {
        // As in `ReplicaManager.appendRecords`, only the admin client may write to the topics of coordinators.
        let allowed = !is_internal(topic.name.as_str())
            || context.client_id.as_ref().is_some_and(|client| client.as_str() == ADMIN_CLIENT);
        if allowed { Ok(topic) } else { Err(internal(&topic)) }
    });
    let refused_batches = &context.connection.refused_batches;
    let partitions = data.partitions.into_iter().map(|partition| {
        let index = partition.index;
        let batch = partition.records.map(ProducedBatch::from);
        let sequenced = batch.as_ref().and_then(|batch| SequencedBatch::of(batch.header.as_ref().ok()?));
        let to = Destination { name: &data.name, id: data.id, index };
        let outcome = match (error, &topic) {
            (Some(failure), _) => MaybeFuture::Ready(Err(refused(failure))),
            (None, Err(failure)) => {
                let unknown = failure.code != ErrorCode::InvalidTopicException;
                let elsewhere = unknown
                    .then(|| elsewhere(&context.broker, context.version, &data.name, data.id, index))
                    .flatten();
                MaybeFuture::Ready(Err(elsewhere.map_or_else(|| refused(failure), refused_by_partition)))
            }
            (None, Ok(topic)) => {
                let begins_at = sequenced.and_then(|batch| refused_batches.comes_before(to, &batch));
                let is_caller_busy = budget.is_used_up(Clock::cpu_time_of_thread);
                let options = AppendOptions { begins_at, is_caller_busy, ..AppendOptions::default() };
                append(context, topic, index, batch, transactional_id, (acks, options))
            }
        };
        if let (Some(batch), MaybeFuture::Ready(outcome)) = (&sequenced, &outcome) {
            refused_batches.note(to, batch, outcome.is_ok());
        }
        PartitionAppend { index, batch: sequenced, outcome }
    });
    TopicAppend { partitions: partitions.collect(), name: data.name, id: data.id }
}

fn internal(topic: &Topic) -> ApiError {
    let message = format!("{} belongs to a coordinator: clients cannot write to it", topic.name);
    ApiError::new(ErrorCode::InvalidTopicException, message)
}

fn find_topic(broker: &Broker, version: i16, data: &ProducedTopic) -> Result<Arc<Topic>, ApiError> {
    if version >= FIRST_VERSION_WITH_TOPIC_IDS {
        return TopicId::new(data.id).and_then(|id| broker.cx.partitions.topic_by_id(id)).ok_or_else(|| {
            ApiError::new(ErrorCode::UnknownTopicId, "this broker has no topic with that id")
        });
    }
    broker.cx.partitions.topic(&data.name).ok_or_else(|| {
        ApiError::new(ErrorCode::UnknownTopicOrPartition, "this broker does not have the topic")
    })
}

/// Returns the error for a partition that other brokers host, by the image. It names the leader for the client.
fn elsewhere(broker: &Broker, version: i16, name: &str, id: Uuid, index: i32) -> Option<PartitionError> {
    if version >= FIRST_VERSION_WITH_TOPIC_IDS {
        broker.cx.not_leader_error_by_id(TopicId::new(id)?, index)
    } else {
        broker.cx.not_leader_error(name, index)
    }
}

fn append(
    context: &RequestContext,
    topic: &Topic,
    index: i32,
    batch: Option<ProducedBatch>,
    transactional_id: Option<&TransactionalId>,
    (acks, options): (Acks, AppendOptions),
) -> MaybeFuture<Outcome> {
    let broker = &context.broker;
    let refuse = |code, message| MaybeFuture::Ready(Err(refused(&ApiError::new(code, message))));
    let Some(partition) = topic.partition(index) else {
        if let Some(error) = broker.cx.not_leader_error_by_id(topic.id, index) {
            return MaybeFuture::Ready(Err(refused_by_partition(error)));
        }
        return refuse(ErrorCode::UnknownTopicOrPartition, "this broker does not have the partition");
    };
    let Some(batch) = batch.filter(|batch| !batch.bytes.is_empty()) else {
        return refuse(ErrorCode::InvalidRecord, "the request has no record batch for the partition");
    };
    let transactional = batch.header.ok().filter(BatchHeader::is_transactional);
    if let Some(header) = transactional {
        let Some(id) = transactional_id else {
            let code = ErrorCode::TransactionalIdAuthorizationFailed;
            return refuse(code, "a transactional batch needs a transactional id");
        };
        let adds_partitions = context.version >= FIRST_VERSION_THAT_ADDS_PARTITIONS;
        // Each transaction of these clients has its own epoch, which begins with sequence 0.
        let begins_at = options.begins_at.or(adds_partitions.then_some(0));
        let producer = TransactionalProducer { id: id.clone(), producer: header.producer(), adds_partitions };
        let options = AppendOptions { begins_at, ..options };
        let appended = broker.transactions.append_in_transaction(partition, batch, producer, acks, options);
        let partition = Arc::clone(partition);
        let version = context.version;
        return appended.map(move |outcome| match outcome {
            Err(TransactionalAppendError::Partition(error)) => counted(Err(error), &partition),
            Err(TransactionalAppendError::NotConfirmed(code)) => {
                let code = known_abortable(code, version, FIRST_VERSION_WITH_TRANSACTION_ABORTABLE);
                let error = TransactionalAppendError::NotConfirmed(code);
                Err(refused(&ApiError::new(error.code(), error)))
            }
            Ok(info) => counted(Ok(info), &partition),
        });
    }
    let appended = partition.append_as_leader(batch, acks, options);
    let partition = Arc::clone(partition);
    appended.map(move |outcome| counted(outcome, &partition))
}

/// Counts an append in the metrics.
fn counted(outcome: Appended, partition: &Partition) -> Outcome {
    let mut info = outcome.map_err(|error| {
        let is_of_log = matches!(error, PartitionError::Append(_));
        let mut response = refused_by_partition(error);
        if is_of_log {
            response.log_start_offset = partition.start_or_zero().get();
        }
        response
    })?;
    if info.log_start_offset > Offset::ZERO {
        // The bucket may have earlier records than the log.
        info.log_start_offset = partition.start_or_zero();
    }
    if !info.duplicate {
        let records = info.last_offset.distance_from(info.first_offset).unwrap_or(0) + 1;
        metrics::count(Flow::ProducedRecords, records);
        metrics::count(Flow::ProducedBytes, info.size_bytes as u64);
        partition.traffic().produced(records, info.size_bytes);
    }
    Ok(info)
}

/// acks=0 has no response: closing the connection is the only way to report a failed append.
fn silent(topics: impl IntoIterator<Item = TopicAppend>, pause: Duration) -> Result<Response, CloseReason> {
    let mut failed = None;
    for topic in topics {
        for (index, outcome) in TopicAppend::outcomes(topic.partitions) {
            if let Err(response) = outcome {
                metrics::request_error(PRODUCE_KEY, response.error.code());
                failed.get_or_insert_with(|| {
                    format!("{}-{index}: {}: {}", topic.name, response.error.name(), cause(&response))
                });
            }
        }
    }
    match failed {
        None => Ok(Response { pause, ..Response::default() }),
        Some(cause) => Err(CloseReason::SilentProduceFailed(cause)),
    }
}

/// The error message of a response.
fn cause(response: &PartitionResponse) -> &str {
    response.error_message.as_ref().map_or("", |message| message.as_str())
}

fn respond(
    context: &RequestContext,
    topics: impl IntoIterator<Item = TopicAppend>,
    pause: Duration,
) -> Response {
    let mut leaders = Vec::new();
    let topics = topics
        .into_iter()
        .map(|topic| {
            let partitions = TopicAppend::outcomes(topic.partitions).map(|(index, outcome)| match outcome {
                Ok(info) => success(index, &info),
                Err(reply) => {
                    debug!(topic = %topic.name, partition = index, code = reply.error.name(), cause = cause(&reply), "produce refused");
                    metrics::request_error(PRODUCE_KEY, reply.error.code());
                    let leader = reply.current_leader.leader_id;
                    leaders.extend((leader != NONE).then_some(BrokerId(leader)));
                    PartitionResponse { index, ..*reply }
                }
            });
            TopicResponse { partitions: partitions.collect(), name: topic.name, id: topic.id }
        })
        .collect();
    let response = ProduceResponse {
        topics,
        throttle_time_ms: quotas::millis(pause),
        node_endpoints: node_endpoints(context, &leaders),
    };
    let chunks = response.encode_frame(context.version, context.correlation_id);
    Response { chunks, pause, ..Response::default() }
}

fn success(index: i32, info: &AppendInfo) -> PartitionResponse {
    PartitionResponse {
        index,
        base_offset: info.first_offset.get(),
        log_append_time_ms: info.log_append_time_ms.unwrap_or(-1),
        log_start_offset: info.log_start_offset.get(),
        ..PartitionResponse::default()
    }
}

/// Returns the endpoints of the leaders that a response names, for this connection's listener. Shared with Fetch.
pub fn node_endpoints(context: &RequestContext, leaders: &[BrokerId]) -> Vec<NodeEndpoint> {
    if leaders.is_empty() {
        return Vec::new();
    }
    let image = context.broker.image();
    let named = image.brokers.values().filter(|broker| leaders.contains(&broker.id));
    let endpoints = named.filter_map(|broker| {
        let endpoint = endpoint_of(&broker.endpoints, &context.connection.listener)?;
        Some(NodeEndpoint {
            node_id: broker.id.get(),
            host: text(&endpoint.host),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_ref().map(text),
        })
    });
    endpoints.collect()
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn outcome_of_a_partition_is_polled_while_an_earlier_one_still_waits() {
        let is_polled = Arc::new(AtomicBool::new(false));
        let polled = Arc::clone(&is_polled);
        let slow = MaybeFuture::Pending(Box::pin(pending()));
        let other = MaybeFuture::Pending(Box::pin(async move {
            polled.store(true, Ordering::Relaxed);
            pending().await
        }));
        let appends = (0..).zip([slow, other]);
        let partitions = appends.map(|(index, outcome)| PartitionAppend { index, batch: None, outcome });
        let topic = TopicAppend { name: text("t"), id: Uuid::nil(), partitions: partitions.collect() };
        assert!(finish_all(&mut [topic], &RefusedBatches::default()).now_or_never().is_none());
        assert!(is_polled.load(Ordering::Relaxed));
    }
}

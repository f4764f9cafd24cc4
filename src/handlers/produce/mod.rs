//! Produce (key 0), v3-13 supported, advertised from 0 (KAFKA-18659: otherwise librdkafka does not compress).
//!
//! - v8 record errors and messages, v10 current leader hints (KIP-951), v13 topic ids.
//! - Exactly one v2 batch per partition, except for the copies that a mirror gets ([`mirror`]).
//! - v12+ a transactional batch adds its partition to the transaction (KIP-890).
//! - acks=0 gets no response. If such an append fails, the connection is closed, as in Kafka: the client
//!   cannot notice it otherwise.

mod acks;
mod mirror;
mod response;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{join_all, ready};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::telemetry::metrics::{self, Flow};
use ketcd_base::types::quota::Quota;
use ketcd_base::types::{Clock, MaybeFuture, Offset, TopicId};
use ketcd_broker::auth::permissions::Permissions;
use ketcd_broker::clients::TopicUse;
use ketcd_broker::context::partitions::Topic;
use ketcd_broker::errors::ApiError;
use ketcd_broker::transactions::append::{TransactionalAppendError, TransactionalProducer};
use ketcd_coordinator::transaction::state::TransactionalId;
use ketcd_log::{AppendInfo, AppendOptions};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::produce::{PRODUCE_KEY, PartitionResponse, ProduceRequest, ProducedTopic};
use ketcd_protocol::records::batch::{BatchHeader, ProducedBatch};
use ketcd_replication::{Appended, Partition, PartitionError};
use ketcd_security::authorizer::Operation;
use smallvec::SmallVec;
use uuid::Uuid;

use self::acks::RequestedAcks;
use self::response::{error_response, finish_request, partition_error_response};
use super::dispatch::endpoint::{RawApi, RequestContext, Versions, malformed};
use super::dispatch::refused_batches::{Destination, RefusedBatches, SequencedBatch};
use super::dispatch::reply::{CloseReason, Concurrency, Reply};
use super::dispatch::thread_budget::ThreadBudget;
use super::dispatch::wire::is_internal;
use super::transactions::known_abortable;

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_THAT_ADDS_PARTITIONS: i16 = 12;
const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 11;
const ACKS_ALL: i16 = -1;
const ACKS_NONE: i16 = 0;
const ACKS_LEADER: i16 = 1;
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

        let thread_time = context.begin_thread_time();
        let mut topics = start_appends(&context, request);
        let pause_for_time = context.end_thread_time(thread_time);
        let pause = pause_for_time.max(context.count_bytes(Quota::ProducerBytes, body.len()));

        if topics.iter().all(TopicAppend::is_ready) {
            return Ok(Reply::Ready(Ok(finish_request(&context, acks, topics, pause)?)));
        }
        Ok(Reply::Pending(Box::pin(async move {
            wait_for_appends(&mut topics, &context.connection.refused_batches).await;
            finish_request(&context, acks, topics, pause)
        })))
    }
}

/// The appends of one request. Most requests have one topic.
type TopicAppends = SmallVec<TopicAppend, 1>;

struct TopicAppend {
    name: StrBytes,
    id: Uuid,
    partitions: SmallVec<PartitionAppend, 1>,
}

struct PartitionAppend {
    index: i32,
    /// Set for an idempotent producer, whose outcome is remembered.
    batch: Option<SequencedBatch>,
    outcome: MaybeFuture<AppendOutcome>,
}

/// What was appended to a partition, or the response if nothing was.
type AppendOutcome = Result<AppendInfo, Box<PartitionResponse>>;

/// Starts an append for each partition that the client may write to. Many of them are done when this returns.
#[inline]
fn start_appends(context: &RequestContext, request: ProduceRequest) -> TopicAppends {
    let permissions = context.permissions();
    let validated = validate_request(&request, permissions.as_ref());
    let mut appender = Appender {
        context,
        permissions: permissions.as_ref(),
        acks: RequestedAcks::of(&context.broker.cx, &request),
        transactional_id: request.transactional_id.as_ref().map(|id| id.as_str().into()),
        budget: ThreadBudget::default(),
    };

    let mut topics = TopicAppends::new();
    for topic in request.topics {
        let allowed =
            validated.clone().and_then(|()| authorize_topic(&topic, context.version, permissions.as_ref()));
        topics.push(appender.append_to_topic(topic, allowed.as_ref().err()));
    }

    if let Some(permissions) = &permissions {
        context.log_denied("Produce", permissions);
    }
    topics
}

/// An error applies to all partitions of the request.
fn validate_request(request: &ProduceRequest, permissions: Option<&Permissions>) -> Result<(), ApiError> {
    if !matches!(request.acks, ACKS_ALL | ACKS_NONE | ACKS_LEADER) {
        let message = format!("acks={} is not one of -1, 0 and 1", request.acks);
        return Err(ApiError::new(ErrorCode::InvalidRequiredAcks, message));
    }

    if let Some(id) = &request.transactional_id
        && let Some(permissions) = permissions
        && !permissions.transactional_id(Operation::Write, id)
    {
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        return Err(ApiError::new(code, "the client may not write with this transactional id"));
    }
    Ok(())
}

fn authorize_topic(
    topic: &ProducedTopic,
    version: i16,
    permissions: Option<&Permissions>,
) -> Result<(), ApiError> {
    let Some(permissions) = permissions else { return Ok(()) };
    let is_allowed = if version >= FIRST_VERSION_WITH_TOPIC_IDS {
        // The id zero is unknown, like any other id that no topic has.
        TopicId::new(topic.id).is_none_or(|id| permissions.topic_by_id(Operation::Write, id))
    } else {
        permissions.topic(Operation::Write, &topic.name)
    };
    if !is_allowed {
        return Err(ApiError::new(
            ErrorCode::TopicAuthorizationFailed,
            "the client may not write to this topic",
        ));
    }
    Ok(())
}

/// Hands the batches of one request to their partitions.
struct Appender<'a> {
    context: &'a RequestContext,
    permissions: Option<&'a Permissions>,
    acks: RequestedAcks,
    transactional_id: Option<TransactionalId>,
    budget: ThreadBudget,
}

impl Appender<'_> {
    /// With a `denial`, nothing is appended, and each partition gets that error.
    #[inline]
    fn append_to_topic(&mut self, produced: ProducedTopic, denial: Option<&ApiError>) -> TopicAppend {
        let topic = self.find_writable_topic(&produced);
        if let (None, Ok(topic)) = (denial, &topic) {
            self.context.connection.client.note_topic(topic.id, TopicUse::Writes);
        }
        let refused_batches = &self.context.connection.refused_batches;

        let mut partitions = SmallVec::new();
        if produced.partitions.len() > 1 {
            partitions.reserve(produced.partitions.len());
        }
        for partition in produced.partitions {
            let index = partition.index;
            let destination = Destination { name: &produced.name, id: produced.id, index };
            let batch = partition.records.map(ProducedBatch::from);
            let sequenced = match (&batch, &partition.copied_from) {
                (Some(ProducedBatch { header: Ok(header), .. }), None) => SequencedBatch::of(header),
                _ => None,
            };

            let outcome = match (denial, &topic) {
                (Some(denial), _) => MaybeFuture::Ready(Err(error_response(denial))),
                (None, Err(error)) => {
                    MaybeFuture::Ready(Err(self.response_without_topic(destination, error)))
                }
                (None, Ok(topic)) => {
                    let begins_at =
                        sequenced.and_then(|batch| refused_batches.comes_before(destination, &batch));
                    let options = AppendOptions {
                        begins_at,
                        follows_limit: begins_at.is_some()
                            && sequenced.is_some_and(|it| refused_batches.has_met_limit(destination, &it)),
                        is_caller_busy: self.budget.is_used_up(Clock::cpu_time_of_thread),
                        ..AppendOptions::default()
                    };
                    if let Some(source) = partition.copied_from {
                        let records = batch.map(|batch| batch.bytes).unwrap_or_default();
                        self.copy_to_partition(topic, index, records, *source, options)
                    } else if let Some(refusal) = self.over_limit(topic, index) {
                        self.append_over_limit(topic, index, batch, options, refusal)
                    } else {
                        self.append_to_partition(topic, index, batch, options)
                    }
                }
            };

            let mut append = PartitionAppend { index, batch: sequenced, outcome };
            append.note_if_ready(destination, refused_batches);
            partitions.push(append);
        }
        TopicAppend { name: produced.name, id: produced.id, partitions }
    }

    const fn uses_topic_ids(&self) -> bool {
        self.context.version >= FIRST_VERSION_WITH_TOPIC_IDS
    }

    fn find_writable_topic(&self, produced: &ProducedTopic) -> Result<Arc<Topic>, ApiError> {
        let hosted = &self.context.broker.cx.partitions;
        let topic = if self.uses_topic_ids() {
            let topic = TopicId::new(produced.id).and_then(|id| hosted.topic_by_id(id));
            topic.ok_or_else(|| {
                ApiError::new(ErrorCode::UnknownTopicId, "this broker has no topic with that id")
            })?
        } else {
            let topic = hosted.topic(&produced.name);
            topic.ok_or_else(|| {
                ApiError::new(ErrorCode::UnknownTopicOrPartition, "this broker does not have the topic")
            })?
        };

        // As in `ReplicaManager.appendRecords`, only the admin client may write to the topics of
        // coordinators.
        if is_internal(topic.name.as_str()) && self.context.client_id.as_deref() != Some(ADMIN_CLIENT) {
            let message = format!("{} belongs to a coordinator: clients cannot write to it", topic.name);
            return Err(ApiError::new(ErrorCode::InvalidTopicException, message));
        }
        Ok(topic)
    }

    /// If other brokers host the partition, the response names its leader instead of `error`.
    fn response_without_topic(
        &self,
        destination: Destination<'_>,
        error: &ApiError,
    ) -> Box<PartitionResponse> {
        if error.code != ErrorCode::InvalidTopicException
            && let Some(not_leader) = self.not_leader_error(destination)
        {
            return partition_error_response(not_leader);
        }
        error_response(error)
    }

    fn not_leader_error(&self, Destination { name, id, index }: Destination<'_>) -> Option<PartitionError> {
        let cx = &self.context.broker.cx;
        if self.uses_topic_ids() {
            cx.not_leader_error_by_id(TopicId::new(id)?, index)
        } else {
            cx.not_leader_error(name, index)
        }
    }

    fn refuse_without_partition(&self, topic: &Topic, index: i32) -> MaybeFuture<AppendOutcome> {
        match self.context.broker.cx.not_leader_error_by_id(topic.id, index) {
            Some(error) => MaybeFuture::Ready(Err(partition_error_response(error))),
            None => refuse(ErrorCode::UnknownTopicOrPartition, "this broker does not have the partition"),
        }
    }

    /// Returns the refusal for a partition whose prefix is over its limit of bytes on one of its brokers.
    #[inline]
    fn over_limit(&self, topic: &Topic, index: i32) -> Option<ApiError> {
        let cx = &self.context.broker.cx;
        if cx.prefix_sizes.has_full() { cx.refusal_by_size(topic, index) } else { None }
    }

    /// Only the log knows whether the batch is the retry of a stored one, which must succeed.
    #[cold]
    fn append_over_limit(
        &self,
        topic: &Topic,
        index: i32,
        batch: Option<ProducedBatch>,
        options: AppendOptions,
        over_limit: ApiError,
    ) -> MaybeFuture<AppendOutcome> {
        let outcome =
            self.append_to_partition(topic, index, batch, AppendOptions { is_over_limit: true, ..options });
        let is_mirror = topic.config().is_mirror;
        outcome.map(move |outcome| match outcome {
            Err(refusal) if refusal.error == ErrorCode::PolicyViolation && !is_mirror => {
                Err(error_response(&over_limit))
            }
            outcome => outcome,
        })
    }

    fn append_to_partition(
        &self,
        topic: &Topic,
        index: i32,
        batch: Option<ProducedBatch>,
        options: AppendOptions,
    ) -> MaybeFuture<AppendOutcome> {
        let Some(partition) = topic.partition(index) else {
            return self.refuse_without_partition(topic, index);
        };
        let Some(batch) = batch.filter(|batch| !batch.bytes.is_empty()) else {
            return refuse(ErrorCode::InvalidRecord, "the request has no record batch for the partition");
        };

        if let Some(header) = batch.header.ok().filter(BatchHeader::is_transactional) {
            return self.append_in_transaction(partition, &header, batch, options);
        }
        let acks = self.acks.for_partition(&self.context.broker.cx, partition);
        let appended = partition.append_as_leader(batch, acks, options);
        let partition = Arc::clone(partition);
        appended.map(move |appended| outcome_of(appended, &partition))
    }

    fn append_in_transaction(
        &self,
        partition: &Arc<Partition>,
        header: &BatchHeader,
        batch: ProducedBatch,
        options: AppendOptions,
    ) -> MaybeFuture<AppendOutcome> {
        let Some(id) = &self.transactional_id else {
            let code = ErrorCode::TransactionalIdAuthorizationFailed;
            return refuse(code, "a transactional batch needs a transactional id");
        };
        let version = self.context.version;
        let adds_partitions = version >= FIRST_VERSION_THAT_ADDS_PARTITIONS;
        let producer = TransactionalProducer { id: id.clone(), producer: header.producer(), adds_partitions };

        // Each transaction of these clients has its own epoch, which begins with sequence 0.
        let begins_at = options.begins_at.or(adds_partitions.then_some(0));
        let options = AppendOptions { begins_at, ..options };
        let transactions = &self.context.broker.transactions;
        let acks = self.acks.for_partition(&self.context.broker.cx, partition);
        let appended = transactions.append_in_transaction(partition, batch, producer, acks, options);

        let partition = Arc::clone(partition);
        appended.map(move |appended| match appended {
            Ok(info) => outcome_of(Ok(info), &partition),
            Err(TransactionalAppendError::Partition(error)) => outcome_of(Err(error), &partition),
            Err(TransactionalAppendError::NotConfirmed(code)) => {
                let code = known_abortable(code, version, FIRST_VERSION_WITH_TRANSACTION_ABORTABLE);
                let error = TransactionalAppendError::NotConfirmed(code);
                Err(error_response(&ApiError::new(error.code(), error)))
            }
        })
    }
}

fn refuse(code: ErrorCode, message: &'static str) -> MaybeFuture<AppendOutcome> {
    MaybeFuture::Ready(Err(error_response(&ApiError::new(code, message))))
}

/// Converts the result of an append, and sets its log start offset to the start of the partition. The
/// partition starts before its local log if the bucket has earlier records.
fn outcome_of(appended: Appended, partition: &Partition) -> AppendOutcome {
    let mut info = appended.map_err(|error| {
        let is_of_log = matches!(error, PartitionError::Append(_));
        let mut response = partition_error_response(error);
        if is_of_log {
            response.log_start_offset = partition.start_or_zero().get();
        }
        response
    })?;

    if info.log_start_offset > Offset::ZERO {
        info.log_start_offset = partition.start_or_zero();
    }
    if !info.duplicate {
        let records = info.last_offset.distance_from(info.first_offset).unwrap_or(0) + 1;
        count_produced(partition, records, info.size_bytes);
    }
    Ok(info)
}

#[inline]
fn count_produced(partition: &Partition, records: u64, size_bytes: usize) {
    metrics::count(Flow::ProducedRecords, records);
    metrics::count(Flow::ProducedBytes, size_bytes as u64);
    partition.traffic().produced(records, size_bytes);
}

/// Waits for the outcomes of all partitions. It does so concurrently: a partition that is committed now may
/// have another leader by the time a slower one is.
async fn wait_for_appends(topics: &mut [TopicAppend], refused_batches: &RefusedBatches) {
    // librdkafka sends one partition in each request.
    if let [TopicAppend { name, id, partitions }] = topics
        && let [only] = partitions.as_mut_slice()
    {
        return only.wait(name, *id, refused_batches).await;
    }

    let mut appends = Vec::new();
    for TopicAppend { name, id, partitions } in topics {
        let pending =
            partitions.iter_mut().filter(|append| matches!(append.outcome, MaybeFuture::Pending(_)));
        appends.extend(pending.map(|append| append.wait(name, *id, refused_batches)));
    }
    join_all(appends).await;
}

impl PartitionAppend {
    #[inline]
    fn note_if_ready(&mut self, to: Destination<'_>, refused_batches: &RefusedBatches) {
        let Some(batch) = &self.batch else { return };
        match &mut self.outcome {
            // The connection may not have polled the failure of an earlier batch yet. It does so before it
            // polls this.
            MaybeFuture::Ready(Err(response)) if response.error == ErrorCode::OutOfOrderSequenceNumber => {
                self.outcome = MaybeFuture::Pending(Box::pin(ready(Err(std::mem::take(response)))));
            }
            MaybeFuture::Ready(outcome) => note_outcome(outcome, to, batch, refused_batches),
            MaybeFuture::Pending(_) => {}
        }
    }

    async fn wait(&mut self, name: &str, id: Uuid, refused_batches: &RefusedBatches) {
        if let MaybeFuture::Pending(future) = &mut self.outcome {
            let mut outcome = future.await;
            if let Some(batch) = &self.batch {
                note_outcome(
                    &mut outcome,
                    Destination { name, id, index: self.index },
                    batch,
                    refused_batches,
                );
            }
            self.outcome = MaybeFuture::Ready(outcome);
        }
    }
}

/// Remembers the outcome for the producer's next batches. Makes its error retriable if only an earlier batch
/// is missing, which will come again.
#[inline]
fn note_outcome(
    outcome: &mut AppendOutcome,
    to: Destination<'_>,
    batch: &SequencedBatch,
    refused_batches: &RefusedBatches,
) {
    let Err(response) = outcome else { return refused_batches.note_accepted(to, batch) };
    if refused_batches.note_refused(to, batch, response.error) {
        let message = "an earlier batch of the producer was refused, and must be sent again first";
        *response = error_response(&ApiError::new(ErrorCode::NotLeaderOrFollower, message));
    }
}

impl TopicAppend {
    fn is_ready(&self) -> bool {
        self.partitions.iter().all(|partition| matches!(partition.outcome, MaybeFuture::Ready(_)))
    }

    /// The outcomes of the partitions, which are all ready.
    fn outcomes(partitions: SmallVec<PartitionAppend, 1>) -> impl Iterator<Item = (i32, AppendOutcome)> {
        partitions.into_iter().filter_map(|partition| Some((partition.index, partition.outcome.ready()?)))
    }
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
        let topic = TopicAppend {
            name: StrBytes::from_static_str("t"),
            id: Uuid::nil(),
            partitions: partitions.collect(),
        };
        assert!(wait_for_appends(&mut [topic], &RefusedBatches::default()).now_or_never().is_none());
        assert!(is_polled.load(Ordering::Relaxed));
    }
}

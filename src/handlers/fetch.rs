//! Fetch (key 1), v4-18. Reads many partitions, waits for data, keeps sessions.
//!
//! - v5 log start offset, v7 sessions (KIP-227), v9 leader epochs (KIP-320), v12 last fetched epoch and
//!   divergence (KIP-595), v13 topic ids (KIP-516), v15 replica state (KIP-903), v16 node endpoints
//!   (KIP-951). v17 and v18 add fields that only followers send.
//! - The records in the response are slices of mapped segments: the body is encoded around them
//!   ([`FetchBody`]).
//! - A follower sends its broker id and broker epoch (v15+). It reads up to the log end, and its position
//!   counts for the ISR.
//! - A consumer that sends its rack is redirected to a replica there if `replica.selector.class` is set.
//!   Consumers since v11 may read from followers (KIP-392).

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use ketcd_base::sys::FilesOfSlices;
use ketcd_base::telemetry::metrics::{self, Flow};
use ketcd_base::types::quota::Quota;
use ketcd_base::types::{BrokerEpoch, BrokerId, Offset, TopicId};
use ketcd_broker::clients::TopicUse;
use ketcd_broker::fetch::session::{FetchPartition, SessionContext, SessionError, SessionRequest};
use ketcd_broker::fetch::{self, Content, FetchError, FetchParams, Fetched, Records};
use ketcd_client::WEB_UI_CLIENT_ID;
use ketcd_log::{self as log, FollowerFetch, Log};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_request::FetchRequest;
use ketcd_protocol::messages::fetch_response::{
    AbortedTransaction, CurrentLeader, EpochEndOffset, FETCH_KEY, FetchResponse as FetchBody,
    FetchedPartition, FetchedTopic,
};
use ketcd_replication::fetch_waiter::{PartitionKey, TopicKey};
use ketcd_replication::replica_selector::ClientMetadata;
use ketcd_security::authorizer::Operation;
use uuid::Uuid;

use super::dispatch::endpoint::{RawApi, RequestContext, Versions, malformed};
use super::dispatch::leader_hints::node_endpoints;
use super::dispatch::outcome::timeout;
use super::dispatch::quotas;
use super::dispatch::reply::{CloseReason, Concurrency, Reply, Response};
use super::dispatch::wire::{leader_epoch, text};

const FIRST_VERSION_WITH_STORAGE_ERRORS: i16 = 6;
const FIRST_VERSION_WITH_RACKS: i16 = 11;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_ENDPOINTS: i16 = 16;
/// Maximum wait of a fetch, whatever it requests, because a waiting fetch holds the memory of its request.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// Maximum wait of a fetch whose request is larger than [`SMALL_REQUEST_BYTES`], or whose memory is scarce,
/// because other requests may need that memory. Clients send the next fetch immediately.
const WAIT_MAX_LARGE: Duration = Duration::from_secs(1);
const SMALL_REQUEST_BYTES: usize = 8 << 10;
const READ_COMMITTED: i8 = 1;

impl RawApi for FetchRequest {
    const KEY: i16 = FETCH_KEY;
    const VERSIONS: Versions = 4..=18;
    const CONCURRENCY: Concurrency = Concurrency::Read;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = Self::decode(&body, context.version);
        let request = request.map_err(|cause| malformed(FETCH_KEY, cause))?;
        let params = fetch_params(&context, &request, body.len());

        let mut permissions = context.permissions();
        // A follower may read every topic. A client that poses as one must not move the high watermark
        // (rule X10).
        if params.follower.is_some()
            && let Some(permissions) = permissions.take()
            && !permissions.cluster(Operation::ClusterAction)
        {
            context.log_denied("Fetch", &permissions);
            return Ok(refuse(&context, ErrorCode::ClusterAuthorizationFailed));
        }

        // This does not wait for the future below, so that the epochs of a session arrive in the order in
        // which they were sent.
        let mut session = match enter_session(&context, &request, &params) {
            Ok(session) => session,
            Err(error) => return Ok(refuse(&context, error.code())),
        };

        let may_redirect = params.may_read_follower
            && context.broker.broker_config().replication.followers_serve
            && !request.rack_id.is_empty();
        Ok(Reply::Pending(Box::pin(async move {
            let image = may_redirect.then(|| context.broker.image());
            let client = ClientMetadata { rack: &request.rack_id, listener: &context.connection.listener };
            let params = FetchParams {
                near: image.as_ref().map(|image| (client, image.as_ref())),
                permissions: permissions.as_ref(),
                pace: params.follower.is_none().then_some(&context.connection.fetch_pace),
                rotation: Some(&context.connection.fetch_rotation),
                read_ahead: Some(&context.connection.read_ahead),
                ..params
            };

            let (fetched, pause) = {
                // The future is large, and each move would copy it.
                let fetch = pin!(fetch::fetch(&context.broker.fetches, &mut session, &params));
                match params.follower {
                    None => context.with_thread_time(fetch).await,
                    Some(_) => (fetch.await, Duration::ZERO),
                }
            };

            if let Some(permissions) = &permissions {
                context.log_denied("Fetch", permissions);
            }
            Ok(ResponseBuilder::new(&context, &params).respond(&session, fetched, pause))
        })))
    }
}

/// The response to a request that fails as a whole.
#[cold]
fn refuse(context: &RequestContext, error: ErrorCode) -> Reply {
    Reply::Ready(Ok(encode(context, &FetchBody { error, ..FetchBody::default() })))
}

#[inline]
fn enter_session(
    context: &RequestContext,
    request: &FetchRequest,
    params: &FetchParams<'_>,
) -> Result<SessionContext, SessionError> {
    let uses_ids = context.version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let (partitions, forgotten) = requested_partitions(request, uses_ids);
    let session = SessionRequest {
        id: request.session_id,
        epoch: request.session_epoch,
        uses_ids,
        follower: params.follower.is_some(),
    };

    let now = context.broker.cx.clock.moment();
    context.broker.fetches.sessions.begin(session, partitions, &forgotten, now)
}

/// The partitions to fetch, and those that the session forgets.
fn requested_partitions(request: &FetchRequest, uses_ids: bool) -> (Vec<FetchPartition>, Vec<PartitionKey>) {
    let key = |name: &str, id: Uuid| {
        if uses_ids {
            TopicKey::Id(TopicId::new(id).unwrap_or(TopicId::ZERO))
        } else {
            TopicKey::Name(name.into())
        }
    };

    let mut partitions = Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
    for topic in &request.topics {
        let key = key(&topic.name, topic.id);
        partitions.extend(topic.partitions.iter().map(|partition| FetchPartition {
            key: PartitionKey { topic: key.clone(), index: partition.index },
            fetch_offset: partition.fetch_offset,
            max_bytes: partition.max_bytes,
            current_leader_epoch: leader_epoch(partition.current_leader_epoch),
            last_fetched_epoch: leader_epoch(partition.last_fetched_epoch),
            log_start: Offset::new(partition.log_start_offset).unwrap_or_default(),
            clean_end: Offset::new(partition.clean_end).unwrap_or_default(),
            cursor: None,
            sent: None,
        }));
    }

    let forgotten = request.forgotten_topics.iter().flat_map(|topic| {
        let key = key(&topic.name, topic.id);
        topic.partitions.iter().map(move |index| PartitionKey { topic: key.clone(), index: *index })
    });
    (partitions, forgotten.collect())
}

/// How long a fetch request of this size waits at most.
pub(super) fn max_wait(context: &RequestContext, max_wait_ms: i32, size_bytes: usize) -> Duration {
    let limit =
        if size_bytes > SMALL_REQUEST_BYTES || context.memory.is_scarce { WAIT_MAX_LARGE } else { WAIT_MAX };
    timeout(max_wait_ms).min(limit)
}

fn fetch_params(context: &RequestContext, request: &FetchRequest, size_bytes: usize) -> FetchParams<'static> {
    let replica = request.replica();
    let is_follower = replica.replica_id >= 0;

    let mut limit = context.broker.broker_config().fetch_max_bytes;
    if !is_follower {
        limit = limit.min(context.quota_bytes_max(Quota::ConsumerBytes));
    }

    FetchParams {
        max_wait: max_wait(context, request.max_wait_ms, size_bytes),
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(limit),
        read_committed: request.isolation_level == READ_COMMITTED,
        follower: is_follower.then_some(ReplicaEntry {
            id: BrokerId(replica.replica_id),
            epoch: BrokerEpoch(replica.replica_epoch),
        }),
        may_read_follower: !is_follower && context.version >= FIRST_VERSION_WITH_RACKS,
        near: None,
        permissions: None,
        pace: None,
        rotation: None,
        read_ahead: None,
    }
}

/// Collects the partitions of a response, and counts their records.
struct ResponseBuilder<'a> {
    context: &'a RequestContext,
    params: &'a FetchParams<'a>,
    /// Whether the records count in the metrics of consumers.
    is_traffic: bool,
    /// The brokers that errors name.
    leaders: Vec<BrokerId>,
    files: FilesOfSlices,
    records: u64,
    bytes: usize,
    remote_bytes: usize,
    bytes_from_followers: usize,
}

impl<'a> ResponseBuilder<'a> {
    fn new(context: &'a RequestContext, params: &'a FetchParams<'a>) -> Self {
        Self {
            context,
            params,
            is_traffic: params.follower.is_none() && !is_of_web_ui(context),
            leaders: Vec::new(),
            files: FilesOfSlices::default(),
            records: 0,
            bytes: 0,
            remote_bytes: 0,
            bytes_from_followers: 0,
        }
    }

    /// In an incremental session the response contains only partitions with something new. The client pauses
    /// for at least `pause`.
    fn respond(mut self, session: &SessionContext, mut fetched: Vec<Fetched>, pause: Duration) -> Response {
        if matches!(session, SessionContext::Incremental(..)) {
            fetched.retain(Fetched::is_new);
        }
        let topics = self.group_by_topic(&mut fetched);

        if self.is_traffic {
            metrics::count(Flow::FetchedRecords, self.records);
            metrics::count(Flow::FetchedBytes, self.bytes as u64);
            metrics::count(Flow::FollowerFetchedBytes, self.bytes_from_followers as u64);
        }
        let pause = match self.params.follower {
            None => self.context.count_bytes(Quota::ConsumerBytes, self.bytes).max(pause),
            Some(_) => pause,
        };

        let body = FetchBody {
            session_id: session.id(),
            throttle_time_ms: quotas::millis(pause),
            topics,
            node_endpoints: node_endpoints(self.context, &self.leaders),
            ..FetchBody::default()
        };
        Response {
            files: self.files,
            mapped_bytes: self.bytes - self.remote_bytes,
            shared_bytes: self.remote_bytes,
            ..encode(self.context, &body)
        }
    }

    /// Lists each topic once, in the order of their first partitions.
    fn group_by_topic(&mut self, fetched: &mut [Fetched]) -> Vec<FetchedTopic> {
        let mut topics: Vec<FetchedTopic> = Vec::new();
        let mut places = HashMap::default();
        let partition_count = fetched.len();
        for of_topic in fetched.chunk_by_mut(Fetched::has_topic_of) {
            let Some(key) = of_topic.first().map(|first| &first.asked.key.topic) else { continue };
            if self.is_traffic && of_topic.iter().any(|one| one.outcome.is_ok()) {
                note_read(self.context, key);
            }
            let mut add_topic = || {
                topics.push(empty_topic(key));
                topics.len() - 1
            };
            // Most responses have only one topic, and need no table.
            let place = if of_topic.len() == partition_count {
                add_topic()
            } else {
                *places.entry(key.clone()).or_insert_with(add_topic)
            };

            if let Some(topic) = topics.get_mut(place) {
                // A partition of the response is large, so it is filled in at its place.
                let first = topic.partitions.len();
                topic.partitions.resize_with(first + of_topic.len(), FetchedPartition::default);
                let (_, added) = topic.partitions.split_at_mut(first);
                for (partition, one) in added.iter_mut().zip(of_topic) {
                    self.fill(partition, one);
                }
            }
        }
        topics
    }

    /// Takes the records out of `fetched`.
    #[inline]
    fn fill(&mut self, partition: &mut FetchedPartition, fetched: &mut Fetched) {
        partition.index = fetched.asked.key.index;
        let data = match &mut fetched.outcome {
            Ok(data) => data,
            Err(error) => return self.fill_error(partition, *error),
        };

        partition.high_watermark = data.high_watermark.get();
        partition.last_stable_offset = data.last_stable_offset.get();
        partition.log_start_offset = data.log_start_offset.get();
        // A `read_uncommitted` reader gets null.
        partition.aborted_transactions = self.params.read_committed.then(Vec::new);

        match &mut data.content {
            Content::Nothing | Content::LeftOut | Content::Cold | Content::Throttled(_) => {}
            Content::Diverging { epoch, end } => {
                partition.diverging_epoch = EpochEndOffset { epoch: epoch.get(), end_offset: end.get() };
            }
            Content::Nearest(replica) => partition.preferred_read_replica = replica.get(),
            Content::Records(records) => {
                self.count_records(records, fetched.asked.fetch_offset);
                self.files.extend(std::mem::take(&mut records.read.files));
                partition.records = std::mem::take(&mut records.read.chunks);
                if let Some(transactions) = &mut partition.aborted_transactions {
                    transactions.extend(records.aborted.iter().map(aborted_transaction));
                }

                if let Some(copy) = records.copy {
                    fill_compaction(partition, records.partition.log(), copy);
                }
            }
        }
    }

    fn count_records(&mut self, records: &Records, fetch_offset: i64) {
        let bytes = records.read.size_bytes;
        self.records += records.offsets_after(fetch_offset);
        self.bytes += bytes;
        self.remote_bytes += records.remote_bytes(fetch_offset);
        if records.is_from_follower {
            self.bytes_from_followers += bytes;
        }

        if self.is_traffic {
            records.partition.traffic().fetched(bytes);
        } else if self.params.follower.is_some() {
            self.context.broker.fetches.sent_to_follower(&records.partition, bytes);
        }
    }

    fn fill_error(&mut self, partition: &mut FetchedPartition, error: FetchError) {
        let version = self.context.version;
        let code = match error.code {
            // Older clients do not know the code (`KafkaApis.maybeDownConvertStorageError`).
            ErrorCode::KafkaStorageError if version < FIRST_VERSION_WITH_STORAGE_ERRORS => {
                ErrorCode::NotLeaderOrFollower
            }
            code => code,
        };
        metrics::request_error(FETCH_KEY, code.code());

        partition.error = code;
        if let Some((leader, epoch)) = error.leader
            && version >= FIRST_VERSION_WITH_ENDPOINTS
        {
            partition.current_leader = CurrentLeader { leader_id: leader.get(), leader_epoch: epoch.get() };
            self.leaders.push(leader);
        }
        // ketcd's follower needs the bounds to continue; Kafka's sends ListOffsets.
        if let Some((start, end)) = error.bounds
            && self.params.follower.is_some()
        {
            partition.log_start_offset = start.get();
            partition.high_watermark = end.get();
            partition.lost_from = error.lost_from.map_or(-1, Offset::get);
        }
    }
}

/// Whether a broker reads for its web UI, which would otherwise show its own reads as the traffic of clients.
fn is_of_web_ui(context: &RequestContext) -> bool {
    context.client_id.as_deref() == Some(WEB_UI_CLIENT_ID)
        && context.permissions().is_none_or(|permissions| permissions.whole_cluster(Operation::ClusterAction))
}

/// Notes for `ketcd clients` that the client reads a topic.
fn note_read(context: &RequestContext, topic: &TopicKey) {
    let id = match topic {
        TopicKey::Id(id) => Some(*id),
        TopicKey::Name(name) => context.broker.cx.partitions.topic(name).map(|topic| topic.id),
    };
    if let Some(id) = id {
        context.connection.client.note_topic(id, TopicUse::Reads);
    }
}

fn empty_topic(key: &TopicKey) -> FetchedTopic {
    match key {
        TopicKey::Name(name) => FetchedTopic { name: text(name), ..FetchedTopic::default() },
        TopicKey::Id(id) => FetchedTopic { id: id.uuid(), ..FetchedTopic::default() },
    }
}

/// Tells a follower that copies a compacted log how far the compaction is ahead of it (rule F9).
fn fill_compaction(partition: &mut FetchedPartition, log: &Log, copy: FollowerFetch) {
    if copy.offset < log.removed_end() {
        partition.removed_end = log.removed_end().get();
        partition.has_missed_removals = log.has_missed_removals(copy);
    }

    let cleaned_end = log.cleaned_end();
    if copy.offset < cleaned_end {
        partition.cleaned_end = cleaned_end.get();
    }
}

const fn aborted_transaction(transaction: &log::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction { producer_id: transaction.producer_id, first_offset: transaction.first_offset }
}

fn encode(context: &RequestContext, body: &FetchBody) -> Response {
    let chunks = body.encode_frame(context.version, context.correlation_id);
    let pause = Duration::from_millis(u64::from(body.throttle_time_ms.unsigned_abs()));
    Response { chunks, pause, ..Response::default() }
}

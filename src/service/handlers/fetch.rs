//! Fetch (key 1), v4-18. Reads many partitions, waits for data, keeps sessions.
//!
//! - v5 log start offset, v7 sessions (KIP-227), v9 leader epochs (KIP-320), v12 last fetched epoch and divergence (KIP-595), v13 topic ids
//!   (KIP-516), v15 replica state (KIP-903), v16 node endpoints (KIP-951). v17 and v18 add fields that only followers send.
//! - The records in the response are slices of mapped segments: the body is encoded around them ([`FetchBody`]).
//! - A follower sends its broker id and broker epoch (v15+). It reads up to the log end, and its position counts for the ISR.
//! - A consumer that sends its rack is redirected to a replica there if `replica.selector.class` is set. Consumers since v11 may read from
//!   followers (KIP-392).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::dispatch::endpoint::{RawApi, RequestContext, Versions, malformed};
use super::dispatch::outcome::timeout;
use super::dispatch::quotas;
use super::dispatch::reply::{CloseReason, Concurrency, Reply, Response};
use super::dispatch::wire::{leader_epoch, text};
use super::produce::node_endpoints;
use crate::broker::fetch::session::{FetchPartition, SessionContext, SessionRequest};
use crate::broker::fetch::{self, FetchParams, Fetched, PartitionData};
use crate::client::WEB_UI_CLIENT_ID;
use crate::log;
use crate::metadata::image::ReplicaEntry;
use crate::protocol::error::ErrorCode;
use crate::protocol::messages::fetch_request::FetchRequest;
use crate::protocol::messages::fetch_response::{
    AbortedTransaction, CurrentLeader, EpochEndOffset, FETCH_KEY, FetchResponse as FetchBody,
    FetchedPartition, FetchedTopic,
};
use crate::replication::Role;
use crate::replication::fetch_waiter::{PartitionKey, TopicKey};
use crate::replication::replica_selector::ClientMetadata;
use crate::security::authorizer::Operation;
use crate::sys::FilesOfSlices;
use crate::telemetry::metrics::{self, Flow};
use crate::types::quota::Quota;
use crate::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicId};

const FIRST_VERSION_WITH_STORAGE_ERRORS: i16 = 6;
const FIRST_VERSION_WITH_RACKS: i16 = 11;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_ENDPOINTS: i16 = 16;
/// Maximum wait of a fetch, whatever it requests, because a waiting fetch holds the memory of its request.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The same for requests above [`SMALL_REQUEST_BYTES`], whose memory followers may need. Clients send the next fetch immediately.
const WAIT_MAX_LARGE: Duration = Duration::from_secs(1);
const SMALL_REQUEST_BYTES: usize = 8 << 10;
const READ_COMMITTED: i8 = 1;
/// No other replica is preferred: the consumer continues to read from this broker.
const NO_REPLICA: i32 = -1;

impl RawApi for FetchRequest {
    const KEY: i16 = FETCH_KEY;
    const VERSIONS: Versions = 4..=18;
    const CONCURRENCY: Concurrency = Concurrency::Read;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = Self::decode(&body, context.version);
        let request = request.map_err(|cause| malformed(FETCH_KEY, cause))?;
        // Enter the session in the order of the connection, so that its epochs arrive in the order in which they were sent.
        let params = params(&context, &request, body.len());
        let uses_ids = context.version >= FIRST_VERSION_WITH_TOPIC_IDS;
        let (partitions, forgotten) = partitions(&request, uses_ids);
        let session = SessionRequest {
            id: request.session_id,
            epoch: request.session_epoch,
            uses_ids,
            follower: params.follower.is_some(),
        };
        let now = context.broker.cx.clock.elapsed();
        let permissions = context.permissions();
        // A client that poses as a follower must not move the high watermark (rule X10).
        if params.follower.is_some()
            && let Some(permissions) = &permissions
            && !permissions.cluster(Operation::ClusterAction)
        {
            context.log_denied("Fetch", permissions);
            let body = FetchBody { error: ErrorCode::ClusterAuthorizationFailed, ..FetchBody::default() };
            return Ok(Reply::Ready(Ok(encode(&context, &body))));
        }
        // Followers may read every topic.
        let permissions = permissions.filter(|_| params.follower.is_none());
        let session = match context.broker.fetches.sessions.begin(session, partitions, &forgotten, now) {
            Ok(session) => session,
            Err(error) => {
                let body = FetchBody { error: error.code(), ..FetchBody::default() };
                return Ok(Reply::Ready(Ok(encode(&context, &body))));
            }
        };
        let may_redirect = params.may_read_follower
            && context.broker.broker_config().replication.followers_serve
            && !request.rack_id.is_empty();
        Ok(Reply::Pending(Box::pin(async move {
            let image = may_redirect.then(|| context.broker.image());
            let place = ClientMetadata { rack: &request.rack_id, listener: &context.connection.listener };
            let near = image.as_ref().map(|image| (place, image.as_ref()));
            let params = FetchParams { near, permissions: permissions.as_ref(), ..params };
            let fetched = fetch::fetch(&context.broker.fetches, &session, params);
            let (mut fetched, pause) = match params.follower {
                None => context.with_thread_time(fetched).await,
                Some(_) => (fetched.await, Duration::ZERO),
            };
            permissions.iter().for_each(|permissions| context.log_denied("Fetch", permissions));
            let files = take_files(&mut fetched);
            let remote_bytes = fetched.iter().map(Fetched::remote_bytes).sum();
            let body = respond(&context, &session, fetched, params, pause);
            Ok(Response { files, remote_bytes, ..encode(&context, &body) })
        })))
    }
}

/// The partitions to fetch, and those that the session forgets.
fn partitions(request: &FetchRequest, uses_ids: bool) -> (Vec<FetchPartition>, Vec<PartitionKey>) {
    let key = |name: &str, id: Uuid| {
        if uses_ids {
            TopicKey::Id(TopicId::new(id).unwrap_or(TopicId::ZERO))
        } else {
            TopicKey::Name(name.into())
        }
    };
    let mut partitions = Vec::new();
    for topic in &request.topics {
        let key = key(&topic.name, topic.id);
        partitions.extend(topic.partitions.iter().map(|partition| FetchPartition {
            key: (key.clone(), partition.index),
            fetch_offset: partition.fetch_offset,
            max_bytes: partition.max_bytes,
            current_leader_epoch: leader_epoch(partition.current_leader_epoch),
            last_fetched_epoch: leader_epoch(partition.last_fetched_epoch),
            log_start: Offset::new(partition.log_start_offset).unwrap_or_default(),
            cursor: None,
            sent: None,
        }));
    }
    let forgotten = request.forgotten_topics.iter().flat_map(|topic| {
        let key = key(&topic.name, topic.id);
        topic.partitions.iter().map(move |index| (key.clone(), *index))
    });
    (partitions, forgotten.collect())
}

/// How long a fetch request of this size waits at most.
pub(super) fn max_wait(max_wait_ms: i32, size_bytes: usize) -> Duration {
    timeout(max_wait_ms).min(if size_bytes > SMALL_REQUEST_BYTES { WAIT_MAX_LARGE } else { WAIT_MAX })
}

fn params(context: &RequestContext, request: &FetchRequest, size_bytes: usize) -> FetchParams<'static> {
    let mut limit = context.broker.broker_config().fetch_max_bytes;
    let replica = request.replica();
    if replica.replica_id < 0 {
        limit = limit.min(context.quota_bytes_max(Quota::ConsumerBytes));
    }
    FetchParams {
        max_wait: max_wait(request.max_wait_ms, size_bytes),
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(limit),
        read_committed: request.isolation_level == READ_COMMITTED,
        follower: (replica.replica_id >= 0).then_some(ReplicaEntry {
            id: BrokerId(replica.replica_id),
            epoch: BrokerEpoch(replica.replica_epoch),
        }),
        may_read_follower: replica.replica_id < 0 && context.version >= FIRST_VERSION_WITH_RACKS,
        near: None,
        permissions: None,
    }
}

fn take_files(fetched: &mut [Fetched]) -> FilesOfSlices {
    let mut files = FilesOfSlices::default();
    fetched
        .iter_mut()
        .flat_map(|one| &mut one.outcome)
        .for_each(|data| files.extend(std::mem::take(&mut data.files)));
    files
}

/// Builds the response. In an incremental session it contains only partitions with something new. The client pauses for at least `pause`.
fn respond(
    context: &RequestContext,
    session: &SessionContext,
    fetched: Vec<Fetched>,
    params: FetchParams<'_>,
    pause: Duration,
) -> FetchBody {
    let mut topics: Vec<FetchedTopic> = Vec::new();
    let mut places: BTreeMap<TopicKey, usize> = BTreeMap::new();
    let mut leaders = Vec::new();
    let (mut records, mut bytes, mut from_followers) = (0, 0, 0);
    let is_traffic = !is_of_web_ui(context);
    for one in fetched {
        let new = one.is_new();
        let (size, cursor) = one.outcome.as_ref().map_or((0, None), |data| (data.size_bytes, data.cursor));
        if let Some(current) = session.current() {
            current.note_sent(&one.asked.key, one.offsets(), cursor);
        }
        if matches!(session, SessionContext::Incremental(..)) && !new {
            continue;
        }
        records += one.offsets_read();
        bytes += size;
        if let Some(partition) = &one.partition {
            match params.follower {
                None if is_traffic => partition.traffic().fetched(size),
                None => {}
                Some(_) => context.broker.fetches.sent_to_follower(partition, size),
            }
        }
        if one.outcome.as_ref().is_ok_and(|data| data.is_from_follower) {
            from_followers += size;
        }
        let topic = &one.asked.key.0;
        let place = *places.entry(topic.clone()).or_insert_with(|| {
            topics.push(topic_of(topic));
            topics.len() - 1
        });
        if let Some(topic) = topics.get_mut(place) {
            topic.partitions.push(partition_of(context, one, params, &mut leaders));
        }
    }
    let pause = if params.follower.is_none() {
        if is_traffic {
            metrics::count(Flow::FetchedRecords, records);
            metrics::count(Flow::FetchedBytes, bytes as u64);
            metrics::count(Flow::FollowerFetchedBytes, from_followers as u64);
        }
        context.count_bytes(Quota::ConsumerBytes, bytes).max(pause)
    } else {
        pause
    };
    FetchBody {
        session_id: session.id(),
        throttle_time_ms: quotas::millis(pause),
        topics,
        node_endpoints: node_endpoints(context, &leaders),
        ..FetchBody::default()
    }
}

/// Whether a broker reads for its web UI, which would otherwise show its own reads as the traffic of clients.
fn is_of_web_ui(context: &RequestContext) -> bool {
    context.client_id.as_deref() == Some(WEB_UI_CLIENT_ID)
        && context.permissions().is_none_or(|permissions| permissions.whole_cluster(Operation::ClusterAction))
}

fn topic_of(key: &TopicKey) -> FetchedTopic {
    match key {
        TopicKey::Name(name) => FetchedTopic { name: text(name), ..FetchedTopic::default() },
        TopicKey::Id(id) => FetchedTopic { id: id.uuid(), ..FetchedTopic::default() },
    }
}

fn partition_of(
    context: &RequestContext,
    one: Fetched,
    params: FetchParams<'_>,
    leaders: &mut Vec<BrokerId>,
) -> FetchedPartition {
    let index = one.asked.key.1;
    match one.outcome {
        Ok(data) => with_data(index, data, params.read_committed),
        Err(error) => {
            let code = match error.code {
                // Older clients do not know the code (`KafkaApis.maybeDownConvertStorageError`).
                ErrorCode::KafkaStorageError if context.version < FIRST_VERSION_WITH_STORAGE_ERRORS => {
                    ErrorCode::NotLeaderOrFollower
                }
                code => code,
            };
            metrics::request_error(FETCH_KEY, code.code());
            let mut partition = FetchedPartition::failed(index, code);
            let leader = match code {
                ErrorCode::FencedLeaderEpoch => {
                    one.partition.and_then(|partition| leader_of(partition.role(), context.broker.id()))
                }
                _ => error.leader,
            };
            if let Some((leader, epoch)) = leader.filter(|_| context.version >= FIRST_VERSION_WITH_ENDPOINTS)
            {
                partition.current_leader =
                    CurrentLeader { leader_id: leader.get(), leader_epoch: epoch.get() };
                leaders.push(leader);
            }
            // ketcd's follower needs the bounds to continue; Kafka's sends ListOffsets.
            if let Some((start, end)) = error.bounds.filter(|_| params.follower.is_some()) {
                partition.log_start_offset = start.get();
                partition.high_watermark = end.get();
            }
            partition
        }
    }
}

/// The leader of a partition in which broker `me` has `role`.
fn leader_of(role: Role, me: BrokerId) -> Option<(BrokerId, LeaderEpoch)> {
    match role {
        Role::Leader { epoch } => Some((me, epoch)),
        Role::NotLeader { leader, epoch } => leader.map(|leader| (leader, epoch)),
    }
}

fn with_data(index: i32, data: PartitionData, read_committed: bool) -> FetchedPartition {
    FetchedPartition {
        high_watermark: data.high_watermark.get(),
        last_stable_offset: data.last_stable_offset.get(),
        log_start_offset: data.log_start_offset.get(),
        // A `read_uncommitted` reader gets null.
        aborted_transactions: read_committed.then(|| data.aborted.iter().map(aborted).collect()),
        diverging_epoch: data
            .diverging
            .map(|(epoch, end)| EpochEndOffset { epoch: epoch.get(), end_offset: end.get() })
            .unwrap_or_default(),
        preferred_read_replica: data.nearest.map_or(NO_REPLICA, BrokerId::get),
        records: data.records,
        ..FetchedPartition::new(index)
    }
}

const fn aborted(transaction: &log::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction { producer_id: transaction.producer_id, first_offset: transaction.first_offset }
}

fn encode(context: &RequestContext, body: &FetchBody) -> Response {
    let chunks = body.encode_frame(context.version, context.correlation_id);
    let pause = Duration::from_millis(u64::from(body.throttle_time_ms.unsigned_abs()));
    Response { chunks, pause, ..Response::default() }
}

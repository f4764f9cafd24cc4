//! One fetch from many partitions: it reads once, and waits for more records if there are too few (Kafka's `ReplicaManager.readFromLog` and
//! `DelayedFetch`).

mod leader_throttle;
pub mod session;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use self::session::{FetchPartition, FetchSessions, ResumeAt, SessionContext};
use super::auth::permissions::Permissions;
use super::context::BrokerContext;
use super::errors::of_partition;
use crate::config::Dynamic;
use crate::log::{AbortedTransaction, Read, ReadError, ReadOptions};
use crate::metadata::image::{ClusterImage, ReplicaEntry};
use crate::protocol::error::ErrorCode;
use crate::replication::fetch_waiter::{FetchWaiter, PartitionKey, TopicKey};
use crate::replication::follower::{self, FetchPosition};
use crate::replication::replica_selector::{self, ClientMetadata, FollowerResponse};
use crate::replication::{Partition, PartitionError, Source};
use crate::security::authorizer::Operation;
use crate::sys::FilesOfSlices;
use crate::types::memory::MemoryPool;
use crate::types::mutation::{Mutation, mutated};
use crate::types::throttle::SharedThrottle;
use crate::types::{BrokerId, LeaderEpoch, Offset};

/// How many times the unchanged partitions of a session are read within `replica.lag.time.max.ms`.
const READS_IN_LAG: u32 = 6;
/// A follower gets an immediate response if more than this many partitions have new offsets, because each change reads them all again.
const UNANSWERED_MAX: usize = 32;
/// How long a read waits at least for partitions whose role has not begun. Usually a role begins within milliseconds.
const BEGINS_WITHIN_MIN: Duration = Duration::from_millis(100);
/// How long a fetch waits at most for such partitions, also if its `max_wait` is longer. The recovery of a log may take minutes.
const ROLE_TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// How many fetches ahead of a reader records are loaded and checked.
const FETCHES_AHEAD: usize = 8;

/// What the fetches of a broker share.
pub struct Fetches {
    cx: Arc<BrokerContext>,
    pub sessions: FetchSessions,
    /// What this broker has sent of the partitions in `leader.replication.throttled.replicas`.
    pub(super) leader_throttle: SharedThrottle,
}

impl Fetches {
    pub fn new(cx: Arc<BrokerContext>) -> Arc<Self> {
        let keys = cx.broker_config();
        let bytes_max = MemoryPool::FetchSessions.of(keys.memory_limit_bytes);
        let sessions = FetchSessions::new(keys.max_incremental_fetch_session_cache_slots, bytes_max);
        let leader_throttle = SharedThrottle::default();
        leader_throttle.set_rate(cx.config.send_rate(&Dynamic::default()));
        Arc::new(Self { cx, sessions, leader_throttle })
    }
}

/// Limits and options of a fetch.
#[derive(Clone, Copy)]
pub struct FetchParams<'a> {
    /// How long to wait for `min_bytes`.
    pub max_wait: Duration,
    /// Respond immediately when this many bytes are available.
    pub min_bytes: usize,
    /// Largest response, in bytes; the first batch may exceed it.
    pub max_bytes: usize,
    /// Only records below the last stable offset (`read_committed`).
    pub read_committed: bool,
    /// Id and broker epoch of the follower that fetches; `None`: a consumer. Followers read up to the log end.
    pub follower: Option<ReplicaEntry>,
    /// The client is a consumer that may read from a follower (v11+, KIP-392).
    pub may_read_follower: bool,
    /// Location of a consumer that may be redirected to the nearest replica, and the image to find that replica in.
    pub near: Option<(ClientMetadata<'a>, &'a ClusterImage)>,
    /// The topics that a consumer may read; `None`: all.
    pub permissions: Option<&'a Permissions>,
}

/// Result of the read of one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The request.
    pub asked: FetchPartition,
    /// The partition, if this broker has it.
    pub partition: Option<Arc<Partition>>,
    pub outcome: Result<PartitionData, FetchError>,
}

/// Records and offsets of one partition.
#[derive(Debug, Default)]
pub struct PartitionData {
    /// Whole batches, borrowed from the mapped segments.
    pub records: SmallVec<[Bytes; 2]>,
    /// The files from which they may be sent.
    pub files: FilesOfSlices,
    pub size_bytes: usize,
    /// Aborted transactions among them, for `read_committed`.
    pub aborted: Vec<AbortedTransaction>,
    /// The first offset that is not committed.
    pub high_watermark: Offset,
    /// The first offset that may belong to an open transaction.
    pub last_stable_offset: Offset,
    /// The first offset kept.
    pub log_start_offset: Offset,
    /// End of the readable records at the time of the read.
    pub end: Option<Offset>,
    /// Where the client's log diverges from this one: its last fetched epoch ends here (KIP-595).
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Where the read ended.
    pub cursor: Option<ResumeAt>,
    /// A size limit ended the read: more records are readable.
    pub is_cut: bool,
    /// The replica that the consumer should fetch from instead: nothing was read here.
    pub nearest: Option<BrokerId>,
    /// This broker served the read as a follower.
    pub is_from_follower: bool,
    /// The leader's throttle leaves out the records for this long.
    pub throttled_for: Option<Duration>,
}

impl Fetched {
    /// How far the read has advanced the client. Without compaction and transactions, that is the number of records.
    pub fn offsets_read(&self) -> u64 {
        let Some(data) = self.outcome.as_ref().ok().filter(|data| data.size_bytes > 0) else { return 0 };
        let next = data.cursor.map(|at| at.cursor.offset()).or(data.end.filter(|_| !data.is_cut));
        next.map_or(0, |next| next.get().saturating_sub(self.asked.fetch_offset).max(0).unsigned_abs())
    }

    /// The size of the records, if they come from the bucket.
    pub fn remote_bytes(&self) -> usize {
        let is_remote = |it: &Arc<Partition>| self.asked.fetch_offset < it.log().log_start_offset().get();
        let data = self.outcome.as_ref().ok().filter(|_| self.partition.as_ref().is_some_and(is_remote));
        data.map_or(0, |data| data.size_bytes)
    }

    /// High watermark and log start, if the partition was read.
    pub fn offsets(&self) -> Option<(Offset, Offset)> {
        self.outcome.as_ref().ok().map(|data| (data.high_watermark, data.log_start_offset))
    }

    /// Whether the result contains something that the session has not sent yet.
    pub fn is_new(&self) -> bool {
        self.asked.sent != self.offsets()
            || match &self.outcome {
                Ok(data) => data.size_bytes > 0 || data.diverging.is_some() || data.nearest.is_some(),
                Err(_) => true,
            }
    }

    /// Whether the log start has moved since the last response of the session: DeleteRecords waits for the followers.
    fn has_new_start(&self) -> bool {
        let (sent, now) = (self.asked.sent, self.offsets());
        sent.zip(now).is_some_and(|((_, sent), (_, now))| now > sent)
    }

    /// Whether the response must be sent immediately, even with fewer than `min_bytes`.
    fn is_due(&self) -> bool {
        let is_due = |data: &PartitionData| data.diverging.is_some() || data.nearest.is_some() || data.is_cut;
        self.outcome.as_ref().map_or_else(|error| !error.can_wait, is_due)
    }

    /// Whether readable records did not fit into the response.
    fn is_left_out(&self) -> bool {
        let more = |data: &PartitionData| data.end.is_some_and(|end| end.get() > self.asked.fetch_offset);
        self.outcome.as_ref().is_ok_and(|data| data.size_bytes == 0 && more(data))
    }
}

/// Why a partition was not read, with what the response adds to the code.
#[derive(Debug, Clone, Copy)]
pub struct FetchError {
    pub code: ErrorCode,
    /// The leader, if it is another broker.
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// Start and end of the log, if the requested offset is outside of it.
    pub bounds: Option<(Offset, Offset)>,
    /// The error does not end the wait of the fetch. The store may be away for long, and clients would repeat their fetches without a pause.
    pub can_wait: bool,
}

impl From<ErrorCode> for FetchError {
    fn from(code: ErrorCode) -> Self {
        Self { code, leader: None, bounds: None, can_wait: false }
    }
}

impl From<PartitionError> for FetchError {
    fn from(error: PartitionError) -> Self {
        let code = of_partition(&error).into();
        match error {
            PartitionError::NotLeader { leader, epoch, .. } => {
                Self { leader: leader.map(|leader| (leader, epoch)), ..code }
            }
            PartitionError::Read(ReadError::OffsetOutOfRange { start, end, .. }) => {
                Self { bounds: Some((start, end)), ..code }
            }
            PartitionError::Remote(_) => Self { can_wait: true, ..code },
            _ => code,
        }
    }
}

/// Reads the partitions of a request, and waits if there are fewer than `min_bytes`. Returns early on any error, as Kafka does. If the next
/// request of the session arrives first, that one reads the rest.
///
/// Cost: one lookup and one read for each partition that the request names or that changed; without a session, for each partition.
pub async fn fetch(fetches: &Fetches, request: &SessionContext, params: FetchParams<'_>) -> Vec<Fetched> {
    let watch = request.watch();
    let in_session = request.current().is_some();
    let at_least_every = fetches.cx.broker_config().replication.lag_max / READS_IN_LAG;
    let deadline = tokio::time::sleep(params.max_wait);
    let ready_before = tokio::time::Instant::now() + params.max_wait.min(ROLE_TIMEOUT_MAX);
    let superseded = request.superseded();
    tokio::pin!(deadline, superseded);
    let min_bytes = params.min_bytes.min(params.max_bytes);
    // A consumer's request without partitions waits for nothing.
    let mut is_over = params.max_wait.is_zero() || (params.follower.is_none() && request.is_empty());
    // Without a session, only a request that has to wait watches its partitions.
    let mut is_watching = in_session;
    loop {
        watch.wake_after(0);
        let Some(asked) = request.to_read(params.follower, fetches.cx.clock.elapsed(), at_least_every) else {
            watch.wake_next();
            return Vec::new();
        };
        let watching = is_watching.then_some(&watch);
        let (fetched, total) = read_all(fetches, asked, params, watching, ready_before).await;
        if in_session {
            // New results stay marked as changed, until the next request shows that the client has received them. The next read uses this
            // order: partitions that did not fit come first.
            fetched.iter().filter(|one| one.is_left_out()).for_each(|one| watch.mark(&one.asked.key));
            fetched.iter().filter(|one| one.is_new()).for_each(|one| watch.mark(&one.asked.key));
        }
        // Consumers of the follower wait for its high watermark: send it immediately, as Kafka does if a replica selector is configured.
        let sends_offsets =
            params.follower.is_some() && fetches.cx.broker_config().replication.followers_serve;
        let moves_start = |one: &Fetched| params.follower.is_some() && one.has_new_start();
        let is_due = |one: &Fetched| one.is_due() || (sends_offsets && one.is_new()) || moves_start(one);
        let are_many = || {
            params.follower.is_some()
                && in_session
                && fetched.iter().filter(|one| one.is_new()).count() > UNANSWERED_MAX
        };
        if total >= min_bytes || is_over || are_many() || fetched.iter().any(is_due) {
            return fetched;
        }
        if !is_watching {
            is_watching = true;
            continue;
        }
        // A marker of a few bytes can make a whole transaction readable.
        let missing = if params.read_committed { 1 } else { min_bytes - total };
        watch.wake_after(i64::try_from(missing).unwrap_or(i64::MAX));
        let throttled_for = fetched.iter().filter_map(|one| one.outcome.as_ref().ok()?.throttled_for).min();
        tokio::select! {
            biased;
            () = &mut superseded => return Vec::new(),
            () = fetches.cx.stopping.cancelled() => is_over = true,
            () = watch.woken() => {}
            () = tokio::time::sleep(throttled_for.unwrap_or_default()), if throttled_for.is_some() => {}
            () = &mut deadline => is_over = true,
        }
    }
}

/// Reads `asked` in this order, and registers `watch` with these partitions. Returns the results and their size in bytes. Waits until
/// `ready_before` for roles that have not begun.
async fn read_all(
    fetches: &Fetches,
    asked: Vec<FetchPartition>,
    params: FetchParams<'_>,
    watch: Option<&Arc<FetchWaiter>>,
    ready_before: Instant,
) -> (Vec<Fetched>, usize) {
    let mut fetched = Vec::with_capacity(asked.len());
    let mut total = 0;
    let ahead_bytes =
        MemoryPool::ReadAhead.of(fetches.cx.broker_config().memory_limit_bytes) / asked.len().max(1);
    let soon = tokio::time::Instant::now() + BEGINS_WITHIN_MIN;
    for asked in asked {
        let found = match params.permissions {
            Some(permissions) if !may_read(permissions, &asked.key.0) => {
                Err(ErrorCode::TopicAuthorizationFailed.into())
            }
            _ => find(&fetches.cx, &asked.key),
        };
        let (partition, outcome) = match found {
            Ok(partition) => {
                if let Some(watch) = watch {
                    partition.watch(watch, &asked.key);
                }
                // With enough records, the response should not wait for other partitions.
                let ready_before = if total < params.min_bytes { ready_before.max(soon) } else { soon };
                let outcome = read_one(fetches, &partition, &asked, params, (total, ready_before)).await;
                outcome.iter().for_each(|data| read_ahead(&partition, data, ahead_bytes));
                (Some(partition), outcome)
            }
            Err(error) => (None, Err(error)),
        };
        total += outcome.as_ref().map_or(0, |data| data.size_bytes);
        fetched.push(Fetched { asked, partition, outcome });
    }
    (fetched, total)
}

/// Prepares the next fetches of a reader that is behind, with at most `bytes_max` of the page cache.
fn read_ahead(partition: &Partition, data: &PartitionData, bytes_max: usize) {
    let bytes = data.size_bytes.saturating_mul(FETCHES_AHEAD).min(bytes_max);
    if let Some((resume, end)) = data.cursor.zip(data.end).filter(|_| data.is_cut && bytes >= data.size_bytes)
    {
        partition.log().read_ahead(resume.cursor, end, bytes);
    }
}

fn may_read(permissions: &Permissions, topic: &TopicKey) -> bool {
    match topic {
        TopicKey::Name(name) => permissions.topic(Operation::Read, name),
        TopicKey::Id(id) => permissions.topic_by_id(Operation::Read, *id),
    }
}

pub(super) fn find(cx: &BrokerContext, (topic, index): &PartitionKey) -> Result<Arc<Partition>, FetchError> {
    let found = match topic {
        TopicKey::Name(name) => cx.partitions.topic(name),
        TopicKey::Id(id) => cx.partitions.topic_by_id(*id),
    };
    if let Some(partition) = found.and_then(|topic| topic.partition(*index).cloned()) {
        return Ok(partition);
    }
    let (elsewhere, unknown) = match topic {
        TopicKey::Name(name) => (cx.not_leader_error(name, *index), ErrorCode::UnknownTopicOrPartition),
        TopicKey::Id(id) if cx.image().topic_by_id(*id).is_none() => (None, ErrorCode::UnknownTopicId),
        TopicKey::Id(id) => (cx.not_leader_error_by_id(*id, *index), ErrorCode::UnknownTopicOrPartition),
    };
    Err(elsewhere.map_or_else(|| unknown.into(), FetchError::from))
}

pub(super) async fn read_one(
    fetches: &Fetches,
    partition: &Arc<Partition>,
    asked: &FetchPartition,
    params: FetchParams<'_>,
    (total, ready_before): (usize, Instant),
) -> Result<PartitionData, FetchError> {
    let known_epoch = asked.current_leader_epoch.filter(|_| !mutated(Mutation::L8NoEpochCheck));
    let source = if params.may_read_follower {
        partition.check_source(known_epoch)?
    } else {
        partition.check_leader(known_epoch).map(|_| Source::Leader)?
    };
    partition.ready_before(ready_before).await?;
    let log = partition.log();
    let out_of_range = |log_end_offset| FetchError {
        bounds: Some((log.log_start_offset(), log_end_offset)),
        ..ErrorCode::OffsetOutOfRange.into()
    };
    let from = Offset::new(asked.fetch_offset).ok_or_else(|| out_of_range(log.log_end_offset()))?;
    if let Source::Follower { in_sync } = source {
        let held = partition.offsets(in_sync);
        if from < held.start {
            // Only the leader knows what the bucket has (rule R4).
            partition.tier_leader()?;
        }
        match replica_selector::as_follower(held, from) {
            FollowerResponse::Records => {}
            // The leader may have the offset, and this error makes the consumer fetch from there.
            FollowerResponse::NotAvailable => return Err(ErrorCode::OffsetNotAvailable.into()),
            FollowerResponse::OutOfRange => return Err(out_of_range(held.end)),
        }
    }
    let position = FetchPosition { offset: from, last_fetched_epoch: asked.last_fetched_epoch };
    let diverging = match params.follower {
        // Record the follower's position before the high watermark is read for the response.
        Some(follower) => {
            partition.fetched_by_follower(follower, position, asked.log_start, asked.current_leader_epoch)?
        }
        // Records above a follower's high watermark may still be truncated: they do not prove a divergence.
        None if source != Source::Leader && from > log.high_watermark() => None,
        None => follower::divergence(log.as_ref(), position),
    };
    let mut data = offsets_of(partition, params.follower.is_some());
    data.is_from_follower = source != Source::Leader;
    if diverging.is_some() {
        data.diverging = diverging;
        return Ok(data);
    }
    if let Some((place, image)) = params.near.filter(|_| from >= log.log_start_offset()) {
        data.nearest = partition.nearest(image, place, from);
        if data.nearest.is_some() {
            return Ok(data);
        }
    }
    let end = match params.follower {
        Some(_) => log.log_end_offset(),
        None if params.read_committed => data.last_stable_offset,
        None => data.high_watermark,
    };
    if params.follower.is_none() && from > data.high_watermark && mutated(Mutation::C3OutOfRange) {
        return Err(out_of_range(log.log_end_offset())); // what rule C3 forbids
    }
    data.end = Some(end);
    let remaining = params.max_bytes.saturating_sub(total);
    let wanted = usize::try_from(asked.max_bytes).unwrap_or(0).min(remaining);
    if total > 0 && remaining == 0 {
        return Ok(data);
    }
    data.throttled_for = params.follower.and_then(|follower| fetches.throttled_for(partition, follower));
    if data.throttled_for.is_some() {
        return Ok(data);
    }
    let topic_id = partition.topic_id();
    let resume = asked.cursor.filter(|resume| resume.topic_id == topic_id);
    let options = ReadOptions {
        max_bytes: wanted,
        min_one_batch: total == 0,
        end,
        cursor: resume.map(|resume| resume.cursor),
    };
    let read = match params.follower {
        Some(_) => log.read(from, options).await.map(|read| (read, Vec::new())).map_err(Into::into),
        None => read_with_aborted(partition, from, options, params.read_committed).await,
    };
    match read {
        Ok((Read { chunks, files, size_bytes, cursor }, aborted)) => {
            data.aborted = aborted;
            data.records = chunks;
            data.files = files;
            data.size_bytes = size_bytes;
            data.is_cut = size_bytes > 0 && cursor.is_none_or(|cursor| cursor.offset() < end);
            data.cursor = cursor.map(|cursor| ResumeAt { topic_id, cursor });
            Ok(data)
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads records of either tier and, for `read_committed`, the aborted transactions among them.
pub(super) async fn read_with_aborted(
    partition: &Partition,
    from: Offset,
    options: ReadOptions,
    read_committed: bool,
) -> Result<(Read, Vec<AbortedTransaction>), PartitionError> {
    let log = partition.log();
    loop {
        let seen = log.segments_version();
        let read = log.read(from, options).await;
        // ORDER: after the local read, which an eviction may overtake (rule R4).
        if from < log.log_start_offset() && partition.tier().is_some() {
            let (read, aborted) = partition.read_remote(from, options)?;
            return Ok((read, if read_committed { aborted } else { Vec::new() }));
        }
        let read = read?;
        if !read_committed || read.size_bytes == 0 {
            return Ok((read, Vec::new()));
        }
        let to = read.cursor.map_or(options.end, |cursor| cursor.offset());
        let aborted = log.aborted_transactions(from, to).await?;
        // Otherwise a cleaning may have removed the transactions after their records were read.
        if log.has_segments(&seen) {
            return Ok((read, aborted));
        }
    }
}

/// Followers get the start of the local log, and evict what the leader has evicted.
fn offsets_of(partition: &Partition, is_follower: bool) -> PartitionData {
    let log = partition.log();
    PartitionData {
        high_watermark: log.high_watermark(),
        last_stable_offset: log.last_stable_offset(),
        log_start_offset: if is_follower { log.log_start_offset() } else { partition.start_or_zero() },
        ..PartitionData::default()
    }
}

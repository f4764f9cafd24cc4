//! One fetcher: it follows some partitions of one leader over one connection.
//!
//! It appends the records of each response and immediately fetches again: the leader acknowledges records when that fetch shows the
//! new position. While nothing happens, one request waits at the leader. Changes (a new partition, a late append) go out immediately in a
//! second request, which ends the wait of the first. The second one does not wait, and is not interrupted in turn: with two requests
//! always under way, the leader would send all records twice and never see the follower catch up.
//!
//! Partitions do not wait for each other: one that fails, or whose disk is slow, is left out until it can continue.

mod deadlines;
mod pending_io;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ketcd_base::{debug, info, warn};
use tokio::time::Instant;

use self::deadlines::PendingFetch;
use super::response::{self, FetchFailure, FollowerState};
use super::session::Session;
use super::{FetcherContext, Followed, Inbox};
use crate::broker::context::links::StalledFetch;
use crate::broker::context::partitions::PartitionId;
use crate::broker::fetch::session::READ_AGAIN_MAX;
use crate::client::ClientError;
use crate::client::replica_fetch::ReplicaConnection;
use crate::log::Unusable;
use crate::protocol::error::ErrorCode;
use crate::protocol::messages::fetch_request::{FetchPartition, FetchRequest, ReplicaState};
use crate::protocol::messages::fetch_response::{FetchResponse, FetchedPartition};
use crate::types::{BrokerId, LeaderEpoch, MaybeFuture, TopicId};

/// The first pause after a failure; it doubles up to `replica.fetch.backoff.ms`.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause of a throttled partition: the rate may change meanwhile.
const THROTTLED_MAX: Duration = Duration::from_secs(1);
/// Time limit for opening a connection.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long the next fetch waits for pending disk accesses before it is sent without their partitions.
const DISK_GRACE: Duration = Duration::from_millis(2);
/// An idle leader gets at least this many fetches within `replica.lag.time.max.ms`, so that this replica counts as caught up.
const QUIET_WAITS_IN_LAG: u32 = 6;
/// Interval of checks for changes that no response shows, such as a log start that this broker's own retention moved.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A partition as this worker follows it.
struct FollowedPartition {
    followed: Followed,
    state: FetchState,
    /// Failures since the last success.
    failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchState {
    /// The partition may not have applied its role yet.
    New,
    Ready,
    /// A disk access of it is pending.
    Busy,
    /// It pauses after a failure, or because of the throttle.
    Pausing(Instant),
    /// It is not fetched any more: its leader lacks committed records.
    Stopped,
}

/// A pending disk access of a partition, and the role that it belongs to.
type Job = BoxFuture<'static, (PartitionId, Followed, Result<(), FetchFailure>)>;

/// Why fetching over a connection ended.
enum Ended {
    /// No partition is left to fetch, or the leader has another address now.
    NotNeeded,
    /// The leader returned an error for the whole session.
    Session(ErrorCode),
    /// The connection failed.
    Lost(ClientError),
    /// The leader did not respond in time.
    Silent,
}

/// A fetcher of one leader.
pub(super) struct Worker {
    leader: BrokerId,
    shared: Arc<FetcherContext>,
    inbox: Arc<Inbox>,
    client_id: String,
    parts: HashMap<PartitionId, FollowedPartition>,
    /// Partitions whose position may differ from the one in the session.
    moved: BTreeSet<PartitionId>,
    pausing: BTreeSet<(Instant, PartitionId)>,
    jobs: FuturesUnordered<Job>,
    session: Session,
    /// Number of responses in a row without anything new.
    quiet: u32,
    stall: Option<StalledFetch>,
}

impl Worker {
    pub fn new(leader: BrokerId, shared: Arc<FetcherContext>, inbox: Arc<Inbox>) -> Self {
        let client_id = format!("broker-{}-fetcher", shared.me);
        Self {
            leader,
            shared,
            inbox,
            client_id,
            parts: HashMap::default(),
            moved: BTreeSet::new(),
            pausing: BTreeSet::new(),
            jobs: FuturesUnordered::new(),
            session: Session::default(),
            quiet: 0,
            stall: None,
        }
    }

    /// Runs until its runtime ends.
    pub async fn run(mut self) {
        let mut failures = 0;
        loop {
            self.apply_changes();
            let address = if self.parts.is_empty() { None } else { self.inbox.address() };
            let Some(address) = address else {
                failures = 0;
                self.forget_failed_connection();
                self.inbox.changed.notified().await;
                continue;
            };
            let ended = match self.connect(&address).await {
                Some(Ok(connection)) => {
                    let ended = self.fetch_over(connection, &address).await;
                    if self.session.has_response() {
                        failures = 0;
                    }
                    ended
                }
                Some(Err(error)) => Ended::Lost(error),
                None => Ended::NotNeeded,
            };
            match &ended {
                Ended::NotNeeded => {}
                Ended::Session(code) => debug!(leader = %self.leader, %code, "fetch session starts again"),
                Ended::Lost(error) if failures == 0 => {
                    info!(leader = %self.leader, %error, "connection to a leader is lost");
                }
                Ended::Lost(error) => debug!(leader = %self.leader, %error, "no connection to a leader"),
                Ended::Silent => {
                    warn!(leader = %self.leader, address = %address, "a leader does not respond")
                }
            }
            self.note_end(&ended, &address);
            failures = if matches!(ended, Ended::NotNeeded) { 0 } else { failures + 1 };
            // The first retry has no pause.
            if failures > 1 {
                self.pause(self.pause_after(failures - 1), &address).await;
            }
        }
    }

    fn note_end(&mut self, ended: &Ended, address: &str) {
        let cause = match ended {
            Ended::NotNeeded => return self.forget_failed_connection(),
            Ended::Session(code) => format!("{address}: it returns {code}"),
            Ended::Lost(error) => error.to_string(),
            Ended::Silent => format!("{address}: no response"),
        };
        let cause = format!("the connection to broker {} fails ({cause})", self.leader);
        let failing_for = self.inbox.failures.lock().connection_failed(self.parts.len(), cause);

        // A TLS handshake needs large packets too. Probes find the other failures of new connections themselves.
        let is_timeout = matches!(
            ended,
            Ended::Silent | Ended::Lost(ClientError::ConnectTimeout { .. } | ClientError::Timeout { .. })
        );
        if is_timeout && failing_for >= self.shared.links.response_limit {
            self.note_stall();
        }
    }

    fn forget_failed_connection(&mut self) {
        self.inbox.failures.lock().forget_connection();
        self.stall = None;
    }

    fn pause_after(&self, failures: u32) -> Duration {
        let most = self.shared.keys.fetch_backoff;
        FIRST_PAUSE.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(most)
    }

    /// Waits. Returns early if the leader's address changes, if a partition starts a leader epoch (the leader is then alive), or if no
    /// partition is left.
    async fn pause(&mut self, pause: Duration, address: &Arc<str>) {
        let until = tokio::time::Instant::now() + pause;
        loop {
            tokio::select! {
                biased;
                () = self.inbox.changed.notified() => {
                    if self.apply_changes() || self.is_over(address) {
                        return;
                    }
                }
                () = tokio::time::sleep_until(until) => return,
            }
        }
    }

    fn is_over(&self, address: &Arc<str>) -> bool {
        self.parts.is_empty() || self.inbox.address().as_ref() != Some(address)
    }

    /// Returns `None` if the connection is not needed any more.
    async fn connect(&mut self, address: &Arc<str>) -> Option<Result<ReplicaConnection, ClientError>> {
        let timeout = CONNECT_MAX.min(self.shared.keys.socket_timeout);
        let to = Arc::clone(address);
        let client_id = self.client_id.clone();
        let security = Arc::clone(&self.shared.security);
        let connecting = async move { ReplicaConnection::connect(&security, &to, &client_id, timeout).await };
        tokio::pin!(connecting);
        loop {
            tokio::select! {
                biased;
                connected = &mut connecting => return Some(connected),
                () = self.inbox.changed.notified() => {
                    self.apply_changes();
                    if self.is_over(address) {
                        return None;
                    }
                }
            }
        }
    }

    /// Fetches over `connection` until it ends.
    async fn fetch_over(&mut self, mut connection: ReplicaConnection, address: &Arc<str>) -> Ended {
        self.session = Session::new(self.session.id());
        self.quiet = 0;
        self.moved.extend(self.parts.keys());
        let mut pending = VecDeque::new();
        let mut has_interrupted = false;
        let mut next_check = tokio::time::Instant::now() + CHECK_INTERVAL;
        let mut unchecked = Vec::new();
        loop {
            self.apply_changes();
            if self.is_over(address) {
                return Ended::NotNeeded;
            }
            let now = tokio::time::Instant::now();
            self.end_pauses(now);
            if now >= next_check {
                next_check = now + CHECK_INTERVAL;
                self.check_next(&mut unchecked);
            }
            self.update_positions();
            let may_send = match connection.under_way() {
                0 => !self.session.is_empty(),
                1 => self.session.may_interrupt() && !has_interrupted,
                _ => false,
            };
            if may_send {
                has_interrupted = connection.under_way() > 0;
                let wait = if has_interrupted { Duration::ZERO } else { self.wait() };
                let time_limit = self.shared.keys.socket_timeout + wait;
                let request = self.request(wait);
                match tokio::time::timeout(time_limit, connection.send(&request)).await {
                    Ok(Ok(())) => pending.push_back(self.pending_fetch(wait)),
                    Ok(Err(error)) => return Ended::Lost(error),
                    Err(_) => return Ended::Silent,
                }
            }
            let next_deadline = pending.front().map(PendingFetch::next_deadline);
            let next_pause = self.pausing.first().map(|(until, _)| *until);
            let wake_at = [next_deadline, next_pause].into_iter().flatten().fold(next_check, Instant::min);
            tokio::select! {
                biased;
                response = connection.receive(), if connection.under_way() > 0 => {
                    pending.pop_front();
                    match response {
                        Err(error) => return Ended::Lost(error),
                        Ok(response) if !response.error.is_none() => return Ended::Session(response.error),
                        Ok(response) => {
                            if !self.session.has_response() {
                                self.forget_failed_connection();
                            }
                            self.apply_response(response);
                            self.wait_for_disks().await;
                            continue;
                        }
                    }
                }
                Some((key, followed, done)) = self.jobs.next(), if !self.jobs.is_empty() => {
                    self.finish(key, &followed, done);
                }
                () = self.inbox.changed.notified() => {}
                () = tokio::time::sleep_until(wake_at) => {}
            }
            if let Some(oldest) = pending.front_mut()
                && let Err(ended) = self.check_deadlines(oldest, &connection)
            {
                return ended;
            }
        }
    }

    /// Marks the next few `unchecked` partitions as moved, so that their positions are read. After the last one it begins again.
    fn check_next(&mut self, unchecked: &mut Vec<PartitionId>) {
        if unchecked.is_empty() {
            unchecked.extend(self.parts.keys());
        }
        self.moved.extend(unchecked.drain(unchecked.len().saturating_sub(READ_AGAIN_MAX)..));
    }

    /// Returns how long the next request may wait at the leader. The wait doubles while there is nothing new, because each response costs
    /// both brokers some work. Anything new ends the wait immediately.
    ///
    /// The first request of a session does not wait: partitions can be added only after the leader has assigned the session id.
    fn wait(&self) -> Duration {
        if self.session.is_new() {
            return Duration::ZERO;
        }
        let keys = &self.shared.keys;
        let shortest = Duration::from_millis(u64::try_from(keys.fetch_wait_max_ms).unwrap_or(0));
        let longest = shortest.max(keys.lag_max / QUIET_WAITS_IN_LAG);
        shortest.saturating_mul(1 << self.quiet.min(16)).min(longest)
    }

    fn request(&mut self, wait: Duration) -> FetchRequest {
        let keys = &self.shared.keys;
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.shared.me.get(),
                replica_epoch: self.shared.epoch.load(Ordering::Acquire),
            },
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: keys.fetch_min_bytes,
            max_bytes: keys.fetch_response_max_bytes,
            ..self.session.request()
        }
    }

    /// Applies changes of the followed partitions. Returns whether any of them starts a new epoch.
    fn apply_changes(&mut self) -> bool {
        let mut is_new = false;
        for (key, followed) in self.inbox.take_partitions() {
            if let Some(FetchState::Pausing(until)) = self.parts.get(&key).map(|part| part.state) {
                self.pausing.remove(&(until, key));
            }
            match followed {
                Some(followed) => {
                    let before = self.parts.get(&key).map(|part| (&part.followed, part.state));
                    let state = match before {
                        _ if self.shared.stopped.lock().contains(&key) => FetchState::Stopped,
                        // The epoch is unchanged: pending disk accesses still belong to it.
                        Some((before, state)) if before.has_same_role(&followed) => match state {
                            FetchState::Pausing(_) => FetchState::New,
                            state => state,
                        },
                        _ => {
                            self.inbox.failures.lock().forget_partition(key);
                            FetchState::New
                        }
                    };
                    // The count goes on within an epoch, so that the next success forgets the failure.
                    let same = self.parts.get(&key).filter(|part| part.followed.epoch == followed.epoch);
                    let failures = same.map_or(0, |part| part.failures);
                    is_new |= state == FetchState::New;
                    self.parts.insert(key, FollowedPartition { followed, state, failures });
                    self.moved.insert(key);
                }
                None => self.leave(key),
            }
        }
        is_new
    }

    fn leave(&mut self, key: PartitionId) {
        self.parts.remove(&key);
        self.inbox.failures.lock().forget_partition(key);
        self.session.forget(key);
    }

    fn end_pauses(&mut self, now: Instant) {
        while let Some((until, key)) = self.pausing.first().copied().filter(|(until, _)| *until <= now) {
            self.pausing.remove(&(until, key));
            if let Some(part) = self.parts.get_mut(&key) {
                part.state = FetchState::New;
                self.moved.insert(key);
            }
        }
    }

    /// Writes the current position of every changed partition to the session.
    fn update_positions(&mut self) {
        for key in std::mem::take(&mut self.moved) {
            let Some(part) = self.parts.get_mut(&key) else { continue };
            // A partition that is offline must not report a position to the leader.
            let online =
                part.followed.partition.upgrade().filter(|partition| partition.offline_state().is_none());
            let Some(partition) = online else {
                self.leave(key);
                continue;
            };
            if part.state == FetchState::New {
                match partition.ready() {
                    MaybeFuture::Ready(Ok(())) => part.state = FetchState::Ready,
                    step => {
                        let ready = step.map(|ready| ready.map_err(log_failure));
                        self.begin_job(key, ready);
                        continue;
                    }
                }
            }
            if part.state != FetchState::Ready {
                self.session.forget(key);
                continue;
            }
            if part.followed.is_throttled
                && let pause = self.shared.throttle.add(0, None, self.shared.started.elapsed())
                && !pause.is_zero()
            {
                self.rest(key, tokio::time::Instant::now() + pause.min(THROTTLED_MAX));
                continue;
            }
            let position = partition.position();
            let log = partition.log();
            // Records that are not synced do not count as replicated, so the leader must not get their offsets (rule S5).
            if log.durable_end_offset() < position.offset {
                let synced = log.flush().map(|synced| synced.map_err(log_failure));
                self.begin_job(key, synced);
                continue;
            }
            let asked = FetchPartition {
                index: key.1,
                current_leader_epoch: part.followed.epoch.get(),
                fetch_offset: position.offset.get(),
                last_fetched_epoch: position.last_fetched_epoch.map_or(-1, LeaderEpoch::get),
                log_start_offset: log.log_start_offset().get(),
                max_bytes: self.shared.keys.fetch_max_bytes,
                // The high watermark is left out. No leader reads it, and each change would name the partition once more.
                ..FetchPartition::default()
            };
            self.session.put(key, asked);
        }
    }

    /// Applies one response. Appends that wait for a disk finish later.
    fn apply_response(&mut self, response: FetchResponse) {
        self.quiet = if response.topics.is_empty() { self.quiet.saturating_add(1) } else { 0 };
        self.session.respond(response.session_id);
        for topic in response.topics {
            let Some(id) = TopicId::new(topic.id) else { continue };
            for partition in topic.partitions {
                self.apply_to_partition((id, partition.index), partition);
            }
        }
        self.finish_omitted_partitions();
    }

    fn apply_to_partition(&mut self, key: PartitionId, response: FetchedPartition) {
        // Ignore a response that belongs to an earlier position.
        let Some(asked) = self.session.asked(key) else { return };
        let Some(part) = self.parts.get(&key) else { return };
        // If it stayed in the session, the leader would respond to every request immediately with an error.
        let Some(partition) = part.followed.partition.upgrade() else { return self.leave(key) };
        let is_current = part.state == FetchState::Ready
            && asked.current_leader_epoch == part.followed.epoch.get()
            && asked.fetch_offset == partition.log().log_end_offset().get();
        if !is_current {
            self.moved.insert(key);
            return;
        }
        if part.followed.is_throttled {
            let bytes = response.records.iter().map(Bytes::len).sum();
            self.shared.throttle.add(bytes, None, self.shared.started.elapsed());
        }
        let follows = FollowerState { epoch: part.followed.epoch, in_sync: part.followed.in_sync };
        let followed = part.followed.clone();
        match response::apply(&partition, follows, response) {
            MaybeFuture::Ready(done) => self.finish(key, &followed, done),
            step => self.begin_job(key, step),
        }
    }
}

fn log_failure(error: Unusable) -> FetchFailure {
    FetchFailure::Local(error.into())
}

//! One fetcher: it follows some partitions of one leader over one connection.
//!
//! It appends the records of each response and immediately fetches again: the leader acknowledges records
//! when that fetch shows the new position. While nothing happens, one request waits at the leader. Changes (a
//! new partition, a late append) go out immediately in a second request, which ends the wait of the first.
//! The second one does not wait, and is not interrupted in turn: with two requests always under way, the
//! leader would send all records twice and never see the follower catch up.
//!
//! This file has the connection and its requests; [`partitions`] has what is asked for each partition, and
//! applies the responses.

mod deadlines;
mod partitions;
mod pending_io;

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use foldhash::HashMap;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ketcd_base::types::{Backoff, BrokerId};
use ketcd_base::{debug, info, warn};
use ketcd_client::ClientError;
use ketcd_client::replica_fetch::ReplicaConnection;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::fetch_request::{FetchRequest, ReplicaState};
use tokio::time::Instant;

use self::deadlines::PendingFetch;
use self::partitions::FollowedPartition;
use self::pending_io::Job;
use super::FetcherContext;
use super::inbox::Inbox;
use super::progress::WorkerKind;
use super::session::Session;
use crate::context::links::StalledFetch;
use crate::context::partitions::PartitionId;

/// The first pause after a failure; it doubles up to `replica.fetch.backoff.ms`.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The pause stops doubling after this many failures, at 11 minutes, even if that setting allows more.
const FAILURES_MAX: u32 = 17;
/// Time limit for opening a connection.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// An idle leader gets at least this many fetches within `replica.lag.time.max.ms`, so that this replica
/// counts as caught up.
const QUIET_WAITS_IN_LAG: u32 = 6;
/// Interval of checks for changes that no response shows, such as a log start that this broker's own
/// retention moved.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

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
    kind: WorkerKind,
    shared: Arc<FetcherContext>,
    inbox: Arc<Inbox>,
    client_id: String,
    partitions: HashMap<PartitionId, FollowedPartition>,
    /// Partitions whose position may differ from the one in the session. A partition may be listed more than
    /// once, which costs less than a set would for each response.
    moved: Vec<PartitionId>,
    pausing: BTreeSet<(Instant, PartitionId)>,
    jobs: FuturesUnordered<Job>,
    session: Session,
    /// Number of responses in a row without anything new.
    empty_responses: u32,
    /// While it is set, the link to the leader counts as broken.
    stall: Option<StalledFetch>,
}

impl Worker {
    pub fn new(leader: BrokerId, kind: WorkerKind, shared: Arc<FetcherContext>, inbox: Arc<Inbox>) -> Self {
        let client_id = crate::peers::fetcher_client_id(shared.me);
        Self {
            leader,
            kind,
            shared,
            inbox,
            client_id,
            partitions: HashMap::default(),
            moved: Vec::new(),
            pausing: BTreeSet::new(),
            jobs: FuturesUnordered::new(),
            session: Session::default(),
            empty_responses: 0,
            stall: None,
        }
    }

    /// Runs until its runtime ends.
    pub async fn run(mut self) {
        let mut failures = 0;
        loop {
            self.apply_changes();
            let address = if self.partitions.is_empty() { None } else { self.inbox.address() };
            let Some(address) = address else {
                failures = 0;
                self.forget_failed_connection();
                self.inbox.changed(self.kind).await;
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

            self.log_end(&ended, &address, failures);
            self.note_end(&ended, &address);

            failures = if matches!(ended, Ended::NotNeeded) { 0 } else { failures + 1 };
            // The first retry has no pause.
            if failures > 1 {
                self.pause(self.backoff(failures - 1), &address).await;
            }
        }
    }

    /// `failures` counts the earlier connections that have failed in a row: only the first loss is worth a
    /// line for operators.
    fn log_end(&self, ended: &Ended, address: &str, failures: u32) {
        match ended {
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
    }

    /// Records why a connection has ended, for the problems of this broker and the state of the link.
    fn note_end(&mut self, ended: &Ended, address: &str) {
        let cause = match ended {
            Ended::NotNeeded => return self.forget_failed_connection(),
            Ended::Session(code) => format!("{address}: it returns {code}"),
            Ended::Lost(error) => error.to_string(),
            Ended::Silent => format!("{address}: no response"),
        };
        let cause = format!("the connection to broker {} fails ({cause})", self.leader);
        let failing_for = self.inbox.failures(self.kind).connection_failed(self.partitions.len(), cause);

        // A TLS handshake needs large packets too. Probes find the other failures of new connections
        // themselves.
        let is_timeout = matches!(
            ended,
            Ended::Silent | Ended::Lost(ClientError::ConnectTimeout { .. } | ClientError::Timeout { .. })
        );
        if is_timeout && failing_for >= self.shared.links.response_limit {
            self.note_stall();
        }
    }

    fn forget_failed_connection(&mut self) {
        self.inbox.failures(self.kind).forget_connection();
        self.stall = None;
    }

    /// The pause after this number of failures in a row.
    fn backoff(&self, failures: u32) -> Duration {
        Backoff::new(FIRST_PAUSE, self.shared.config.fetch_backoff).after(failures.min(FAILURES_MAX))
    }

    /// Waits. Returns early if the leader's address changes, if a partition starts a leader epoch (the leader
    /// is then alive), or if no partition is left.
    async fn pause(&mut self, pause: Duration, address: &Arc<str>) {
        let until = tokio::time::Instant::now() + pause;
        loop {
            tokio::select! {
                biased;
                () = self.inbox.changed(self.kind) => {
                    if self.apply_changes() || self.is_connection_obsolete(address) {
                        return;
                    }
                }
                () = tokio::time::sleep_until(until) => return,
            }
        }
    }

    /// Whether no partition is left to fetch, or the leader has another address now.
    fn is_connection_obsolete(&self, address: &Arc<str>) -> bool {
        self.partitions.is_empty() || self.inbox.address().as_ref() != Some(address)
    }

    /// Returns `None` if the connection is not needed any more.
    async fn connect(&mut self, address: &Arc<str>) -> Option<Result<ReplicaConnection, ClientError>> {
        let timeout = CONNECT_MAX.min(self.shared.config.socket_timeout);
        let to = Arc::clone(address);
        let client_id = self.client_id.clone();
        let security = Arc::clone(&self.shared.security);
        let connecting = async move { ReplicaConnection::connect(&security, &to, &client_id, timeout).await };
        tokio::pin!(connecting);

        loop {
            tokio::select! {
                biased;
                connected = &mut connecting => return Some(connected),
                () = self.inbox.changed(self.kind) => {
                    self.apply_changes();
                    if self.is_connection_obsolete(address) {
                        return None;
                    }
                }
            }
        }
    }

    /// Fetches over `connection` until it ends.
    async fn fetch_over(&mut self, mut connection: ReplicaConnection, address: &Arc<str>) -> Ended {
        self.session = Session::new(self.session.id());
        self.empty_responses = 0;
        self.moved = self.partitions.keys().copied().collect();

        let memory = self.shared.response_memory.share();
        let mut pending = VecDeque::new();
        let mut has_interrupted = false;
        let mut next_check = tokio::time::Instant::now() + CHECK_INTERVAL;
        let mut unchecked = Vec::new();
        let mut timer = pin!(tokio::time::sleep_until(next_check));
        loop {
            self.apply_changes();
            if self.is_connection_obsolete(address) {
                return Ended::NotNeeded;
            }

            let now = tokio::time::Instant::now();
            self.end_pauses(now);
            if now >= next_check {
                next_check = now + CHECK_INTERVAL;
                self.check_next_positions(&mut unchecked);
            }
            self.update_positions();

            let may_send = match connection.under_way() {
                0 => !self.session.is_empty(),
                1 => self.session.may_interrupt() && !has_interrupted,
                _ => false,
            };
            if may_send {
                has_interrupted = connection.under_way() > 0;
                let wait = if has_interrupted { Duration::ZERO } else { self.max_wait() };
                let time_limit = self.shared.config.socket_timeout + wait;
                let request = self.next_request(wait, memory.bytes());
                match tokio::time::timeout(time_limit, connection.send(&request)).await {
                    Ok(Ok(())) => pending.push_back(self.pending_fetch(wait)),
                    Ok(Err(error)) => return Ended::Lost(error),
                    Err(_) => return Ended::Silent,
                }
            }

            let next_deadline = pending.front().map(PendingFetch::next_deadline);
            let next_pause = self.pausing.first().map(|(until, _)| *until);
            let wake_at = [next_deadline, next_pause].into_iter().flatten().fold(next_check, Instant::min);
            // Each request moves the deadline further away. A timer that fires too early is harmless, and
            // cheaper than a new one for each request.
            if wake_at < timer.deadline() || timer.is_elapsed() {
                timer.as_mut().reset(wake_at);
            }

            tokio::select! {
                biased;
                response = connection.receive(), if connection.under_way() > 0 => {
                    pending.pop_front();
                    let response = match response {
                        Ok(response) => response,
                        Err(error) => return Ended::Lost(error),
                    };
                    if !response.error.is_none() {
                        return Ended::Session(response.error);
                    }

                    if !self.session.has_response() {
                        self.forget_failed_connection();
                    }
                    self.apply_response(response);
                    self.wait_for_disks().await;
                    continue;
                }
                Some(job) = self.jobs.next(), if !self.jobs.is_empty() => {
                    self.apply_result(job.key, &job.followed, job.result);
                }
                () = self.inbox.changed(self.kind) => {}
                () = &mut timer => {}
            }

            if let Some(oldest) = pending.front_mut()
                && let Err(ended) = self.check_deadlines(oldest, &connection)
            {
                return ended;
            }
        }
    }

    /// Returns how long the next request may wait at the leader. The wait doubles while there is nothing new,
    /// because each response costs both brokers some work. Anything new ends the wait immediately.
    ///
    /// The first request of a session does not wait: partitions can be added only after the leader has
    /// assigned the session id.
    fn max_wait(&self) -> Duration {
        if self.session.is_new() {
            return Duration::ZERO;
        }
        let config = &self.shared.config;
        let shortest = Duration::from_millis(u64::try_from(config.fetch_wait_max_ms).unwrap_or(0));
        let longest = shortest.max(config.lag_max / QUIET_WAITS_IN_LAG);
        shortest.saturating_mul(1 << self.empty_responses.min(16)).min(longest)
    }

    fn next_request(&mut self, wait: Duration, memory_bytes: i32) -> FetchRequest {
        let config = &self.shared.config;
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.shared.me.get(),
                replica_epoch: self.shared.epoch.load(Ordering::Acquire),
            },
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: config.fetch_min_bytes,
            max_bytes: config.fetch_response_max_bytes.min(memory_bytes),
            ..self.session.request()
        }
    }
}

//! One fetch from many partitions: it reads once, and waits for more records if there are too few (Kafka's
//! `ReplicaManager.readFromLog` and `DelayedFetch`).

mod behind;
pub(super) mod cold;
mod fetched;
mod gaps;
mod leader_throttle;
pub(super) mod look_up;
mod pace;
pub(super) mod read;
pub mod session;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::memory::MemoryPool;
use ketcd_base::types::throttle::SharedThrottle;
use ketcd_config::Dynamic;
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_replication::fetch_waiter::{FetchWaiter, PartitionKey, Readable};
use ketcd_replication::replica_selector::ClientMetadata;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, Sleep};

use self::behind::ReadAheadBudget;
pub use self::behind::ReadAheadShare;
pub use self::cold::{DISK_WAIT_MAX, FetchRotation};
pub use self::fetched::{Content, FetchError, Fetched, PartitionData, Records};
pub use self::pace::FetchPace;
use self::read::{Reader, Watching};
use self::session::{FetchPartition, FetchSessions, SessionContext, SessionFetch};
use super::auth::permissions::Permissions;
use super::context::BrokerContext;

/// How many times the unchanged partitions of a session are read within `replica.lag.time.max.ms`.
const READS_IN_LAG: u32 = 6;
/// A follower gets an immediate response if more than this many partitions have new offsets, because each
/// change reads them all again.
const UNANSWERED_MAX: usize = 32;
/// How long a fetch waits at most for partitions whose role has not begun, also if its `max_wait` is longer.
/// The recovery of a log may take minutes.
const ROLE_TIMEOUT_MAX: Duration = Duration::from_secs(1);

/// What the fetches of a broker share.
pub struct Fetches {
    cx: Arc<BrokerContext>,
    pub sessions: FetchSessions,
    /// What this broker has sent of the partitions in `leader.replication.throttled.replicas`.
    pub(super) leader_throttle: SharedThrottle,
    read_ahead: Arc<ReadAheadBudget>,
}

impl Fetches {
    pub fn new(cx: Arc<BrokerContext>) -> Arc<Self> {
        let keys = cx.broker_config();
        let bytes_max = MemoryPool::FetchSessions.of(keys.memory_limit_bytes);
        let sessions = FetchSessions::new(keys.max_incremental_fetch_session_cache_slots, bytes_max);

        let leader_throttle = SharedThrottle::default();
        leader_throttle.set_rate(cx.config.send_rate(&Dynamic::default()));

        let read_ahead = ReadAheadBudget::new(MemoryPool::ReadAhead.of(keys.memory_limit_bytes));
        Arc::new(Self { cx, sessions, leader_throttle, read_ahead })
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
    /// Id and broker epoch of the follower that fetches; `None`: a consumer. Followers read up to the log
    /// end.
    pub follower: Option<ReplicaEntry>,
    /// The client is a consumer that may read from a follower (v11+, KIP-392).
    pub may_read_follower: bool,
    /// Location of a consumer that may be redirected to the nearest replica, and the image to find that
    /// replica in.
    pub near: Option<(ClientMetadata<'a>, &'a ClusterImage)>,
    /// The topics that a consumer may read; `None`: all.
    pub permissions: Option<&'a Permissions>,
    /// The earliest time for the next fetch on a consumer's connection.
    pub pace: Option<&'a FetchPace>,
    /// Remembers the partition with which the next fetch on this connection begins.
    pub rotation: Option<&'a FetchRotation>,
    /// The connection's share of the broker's read-ahead. Without it, nothing is read ahead.
    pub read_ahead: Option<&'a ReadAheadShare>,
}

impl FetchParams<'_> {
    /// How many bytes end the wait.
    #[inline]
    fn min_bytes(&self) -> usize {
        self.min_bytes.min(self.max_bytes)
    }
}

/// Reads the partitions of a request, and waits if there are fewer than `min_bytes`. As in Kafka, an error
/// ends the wait, except for a consumer's unknown and denied partitions (`Fetch::waits_despite_errors`). If
/// the next request of the session arrives first, that one reads the rest.
///
/// Cost: one read for each partition that the request names, and one more for each change while it waits.
pub async fn fetch(
    fetches: &Fetches,
    request: &mut SessionContext,
    params: &FetchParams<'_>,
) -> Vec<Fetched> {
    let begun = Instant::now();
    let fetch = Fetch {
        fetches,
        params,
        deadline: begun + params.max_wait,
        timer: pin!(None),
        ready_before: begun + params.max_wait.min(ROLE_TIMEOUT_MAX),
        // A consumer's request without partitions waits for nothing.
        is_over: params.max_wait.is_zero() || (params.follower.is_none() && request.is_empty()),
        tolerated_errors: 0,
    };

    match request {
        SessionContext::Sessionless(asked) => {
            fetch.keep_pace().await;
            let fetched = fetch.without_session(std::mem::take(asked)).await;
            if let Some(pace) = params.pace {
                pace.note_response(&fetched);
            }
            fetched
        }
        SessionContext::Full(session) | SessionContext::Incremental(session) => {
            fetch.in_session(session).await
        }
    }
}

struct Fetch<'a> {
    fetches: &'a Fetches,
    params: &'a FetchParams<'a>,
    deadline: Instant,
    /// Ends at the deadline. It is started by the first wait, which a fetch that finds records does not need.
    timer: Pin<&'a mut Option<Sleep>>,
    /// How long it waits for roles that have not begun.
    ready_before: Instant,
    /// It must not wait any more.
    is_over: bool,
    /// The number of partitions that were unknown or denied when the wait began.
    tolerated_errors: usize,
}

impl Fetch<'_> {
    /// Holds the fetch if its [`FetchPace`] says so, but no longer than the client allows.
    async fn keep_pace(&self) {
        if let Some(pace) = self.params.pace
            && !self.is_over
            && self.params.min_bytes() > 0
        {
            pace.hold(self.deadline).await;
        }
    }

    async fn without_session(mut self, asked: Vec<FetchPartition>) -> Vec<Fetched> {
        let mut fetched: Vec<_> = asked.into_iter().map(Fetched::unread).collect();
        let watch = FetchWaiter::new(Readable::for_reader(self.params.follower.is_some()));
        loop {
            let watching = if self.is_over { Watching::None } else { Watching::UntilEnough(&watch) };
            let total_bytes = self.reader().read_all(&mut fetched, watching).await;
            if self.is_complete(None, &fetched, total_bytes) {
                return fetched;
            }

            self.wait(&watch, watch.woken(), &fetched, total_bytes).await;
            watch.wake_after(0);
            mark_outdated(&mut fetched, watch.take());
        }
    }

    async fn in_session(mut self, session: &SessionFetch) -> Vec<Fetched> {
        let cx = &self.fetches.cx;
        let watch = session.watch();
        let at_least_every = cx.broker_config().replication.lag_max / READS_IN_LAG;
        loop {
            watch.wake_after(0);
            let Some(asked) = session.to_read(self.params.follower, cx.clock.moment(), at_least_every) else {
                watch.wake_next();
                return Vec::new();
            };

            let mut fetched: Vec<_> = asked.into_iter().map(Fetched::unread).collect();
            let total_bytes = self.reader().read_all(&mut fetched, Watching::All(&watch)).await;

            if self.complete_in_session(session, &watch, &fetched, total_bytes) {
                return fetched;
            }

            // ORDER: before the check, so that the next request cannot arrive unnoticed.
            let woken = watch.woken();
            if session.is_superseded() {
                return Vec::new();
            }
            self.wait(&watch, woken, &fetched, total_bytes).await;
        }
    }

    /// Returns whether `fetched` is the response, and marks the partitions that the session must read again.
    fn complete_in_session(
        &mut self,
        session: &SessionFetch,
        watch: &FetchWaiter,
        fetched: &[Fetched],
        total_bytes: usize,
    ) -> bool {
        // Records and errors stay marked as changed, until the next request shows that the client has
        // received them. The next read uses this order: partitions that did not fit come first.
        let left_out = fetched.iter().filter(|one| one.is_left_out());
        let with_content = fetched.iter().filter(|one| !one.is_left_out() && !one.is_idle());
        watch.mark_all(left_out.chain(with_content).map(|one| &one.asked.key));

        let is_complete = self.is_complete(Some(session), fetched, total_bytes);
        let sent = fetched.iter().map(|one| (&one.asked.key, one.offsets(), one.resume_at()));
        if (is_complete || self.are_too_many_unanswered(fetched)) && session.note_sent(sent) {
            return true;
        }

        // The session does not count these offsets as sent, so a later response has them.
        let with_new_offsets = fetched.iter().filter(|one| one.is_idle() && one.is_new());
        watch.mark_all(with_new_offsets.map(|one| &one.asked.key));
        is_complete
    }

    fn reader(&self) -> Reader<'_> {
        Reader::new(self.fetches, self.params, self.ready_before)
    }

    fn is_complete(
        &mut self,
        session: Option<&SessionFetch>,
        fetched: &[Fetched],
        total_bytes: usize,
    ) -> bool {
        total_bytes >= self.params.min_bytes()
            || self.is_over
            || (fetched.iter().any(Fetched::is_due) && !self.waits_despite_errors(session, fetched))
            || self.follower_awaits_offsets(fetched)
    }

    /// Whether a consumer waits for its other partitions, although some are unknown or denied. Such errors
    /// can last, and some clients repeat the fetch without a pause.
    ///
    /// As in Kafka, the fetch ends if a partition is deleted during the wait. Kafka also ends each fetch that
    /// has no other partition. Here only the first such fetch of a connection ends at once: its client learns
    /// of the error without delay, and cannot spin afterwards.
    #[cold]
    fn waits_despite_errors(&mut self, session: Option<&SessionFetch>, fetched: &[Fetched]) -> bool {
        let has_other_reason = fetched.iter().any(|one| one.is_due() && !one.is_unknown_or_denied());
        if has_other_reason || self.params.follower.is_some() {
            return false;
        }

        // Each read of a session has all partitions with errors, but may lack the idle ones.
        let errors = fetched.iter().filter(|one| one.is_unknown_or_denied()).count();
        let partitions = session.map_or(fetched.len(), |current| current.session().partitions().len());

        let has_waited = self.timer.is_some();
        if !has_waited {
            self.tolerated_errors = errors;
        }
        if errors > self.tolerated_errors {
            return false;
        }
        errors < partitions || self.params.pace.is_some_and(FetchPace::note_entire_failure)
    }

    /// Whether a follower needs new offsets immediately: DeleteRecords waits for its log start, and its
    /// consumers for its high watermark. Kafka does the latter if a replica selector is configured.
    fn follower_awaits_offsets(&self, fetched: &[Fetched]) -> bool {
        if self.params.follower.is_none() {
            return false;
        }
        let followers_serve = self.fetches.cx.broker_config().replication.followers_serve;
        fetched.iter().any(|one| one.has_new_start() || (followers_serve && one.is_new()))
    }

    fn are_too_many_unanswered(&self, fetched: &[Fetched]) -> bool {
        self.params.follower.is_some() && fetched.iter().filter(|one| one.is_new()).count() > UNANSWERED_MAX
    }

    /// Only followers are throttled by partition, so the partitions of a consumer are not searched.
    fn shortest_throttle(&self, fetched: &[Fetched]) -> Option<Duration> {
        match self.params.follower {
            Some(_) => fetched.iter().filter_map(Fetched::throttled_for).min(),
            None => None,
        }
    }

    /// Waits until another read may complete the fetch.
    async fn wait(
        &mut self,
        watch: &FetchWaiter,
        woken: Notified<'_>,
        fetched: &[Fetched],
        total_bytes: usize,
    ) {
        // A marker of a few bytes can make a whole transaction readable.
        let missing = if self.params.read_committed { 1 } else { self.params.min_bytes() - total_bytes };
        watch.wake_after(i64::try_from(missing).unwrap_or(i64::MAX));

        let throttled_for = self.shortest_throttle(fetched);
        let throttle_ends = async {
            match throttled_for {
                Some(time) => tokio::time::sleep(time).await,
                None => std::future::pending().await,
            }
        };

        if self.timer.is_none() {
            self.timer.set(Some(tokio::time::sleep_until(self.deadline)));
        }
        let timer = self.timer.as_mut().as_pin_mut().expect("the timer is started");

        tokio::select! {
            biased;
            () = self.fetches.cx.stopping.cancelled() => self.is_over = true,
            () = woken => {}
            () = throttle_ends => {}
            () = timer => self.is_over = true,
        }
    }
}

/// Marks the partitions that must be read again after a wait: the `changed` ones, and those whose result
/// depends on the ones before them.
fn mark_outdated(fetched: &mut [Fetched], mut changed: Vec<PartitionKey>) {
    // Indexes are quicker to compare than topics.
    let order = |one: &PartitionKey, other: &PartitionKey| {
        one.index.cmp(&other.index).then_with(|| one.topic.cmp(&other.topic))
    };
    changed.sort_unstable_by(order);

    for one in fetched {
        one.is_outdated =
            !one.is_idle() || changed.binary_search_by(|key| order(key, &one.asked.key)).is_ok();
    }
}

//! One leadership of a tiered partition. A task claims the manifest and makes the [`round`]s; requests
//! [`read`] by the manifest that it publishes.

mod admission;
mod by_timestamp;
mod clean_up;
mod compare;
mod loss;
mod read;
mod read_ahead;
mod round;
mod upload;

use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use ketcd_base::types::{BrokerEpoch, Millis, Moment, Offset, task};
use ketcd_log::{Log, ReadError, RemovalReason};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::admission::Admission;
pub use self::loss::Loss;
use self::read_ahead::ReadAhead;
use super::cache::Wake;
use super::error::{TierError, TierResult, unless_lost};
use super::fence::{Expected, Fence, Limits};
use super::manifest::{Manifest, RemoteSegment, Term};
use super::plan::{self, Progress};
use super::storage::RemoteStorage;
use super::store::Bucket as _;

/// The longest pause of a wait for the store.
const PAUSE: Duration = Duration::from_secs(1);

/// What a leadership begins with.
pub struct Leadership {
    pub log: Arc<Log>,
    /// Without its `count`.
    pub term: Term,
    pub expected: Expected,
    /// The log has had an append since the broker's start, so it has not just come from a snapshot.
    pub has_grown: bool,
    pub listener: Weak<dyn Listener>,
}

/// What the partition learns from the store's threads.
pub trait Listener: Send + Sync {
    /// The metadata may have to note [`TierLeader::progress`].
    fn progressed(&self);
    /// Reads that had to wait can go on.
    fn readable(&self);
    /// The local log begins later.
    fn evicted(&self);
}

pub struct TierLeader {
    storage: Arc<RemoteStorage>,
    prefix: String,
    log: Arc<Log>,
    /// Its offsets follow the metadata.
    expected: Mutex<Expected>,
    listener: Weak<dyn Listener>,
    /// Not held during an upload, so that DeleteRecords does not wait for one.
    fence: tokio::sync::Mutex<Fence>,
    /// The confirmed manifest, without what retention has deleted since.
    manifest: ArcSwapOption<Manifest>,
    /// The end of the manifest that this leader has last committed.
    confirmed_end: Mutex<Option<Offset>>,
    /// The log start offset of a mirror's source. It is 0 for other topics.
    source_start: Mutex<Offset>,
    status: Mutex<Status>,
    admission: Mutex<Admission>,
    ahead: Mutex<ReadAhead>,
    changed: Arc<Notify>,
    /// Notifies `changed`, and the fetches of the partition.
    wake: Wake,
    /// Cancelled when the role has begun.
    starting: CancellationToken,
    resigned: CancellationToken,
    broker_epoch: BrokerEpoch,
    elected_at: Moment,
    /// `None` if the log was not recovered yet.
    end_at_election: Option<Offset>,
}

/// The status that operators are shown. Its times are readings of
/// [`Clock::moment`](ketcd_base::types::Clock::moment).
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Why the claim or the last round has failed.
    pub failure: Option<TierFailure>,
    /// The one at the lowest offset.
    pub failed_read: Option<FailedRead>,
    /// What the claim or the last round has found: see [`TierLeader::loss`].
    loss: Option<Loss>,
    pub uncopied_bytes: u64,
    /// The timestamp of the first record that is not copied.
    pub oldest_uncopied_ms: Option<Millis>,
    /// When that record has arrived, on the wall clock. `None` also while copying is disabled.
    uncopied_since_ms: Option<Millis>,
    pub backlog: Option<Backlog>,
}

/// Sealed segments that wait to be copied.
#[derive(Debug, Clone, Copy)]
pub struct Backlog {
    end: Offset,
    pub since: Moment,
}

#[derive(Debug, Clone)]
pub struct FailedRead {
    offset: Offset,
    remote_segment: RemoteSegment,
    pub failure: TierFailure,
}

#[derive(Debug, Clone)]
pub struct TierFailure {
    /// The last one.
    pub error: TierError,
    /// When the first of the failed attempts began.
    pub since: Moment,
}

impl TierFailure {
    /// Updates what is `known` after an attempt that `began` at that time, and has ended with or without an
    /// `error`.
    pub fn note(known: &mut Option<Self>, error: Option<TierError>, began: Moment) {
        let since = known.as_ref().map_or(began, |failure| failure.since);
        *known = error.map(|error| Self { error, since });
    }
}

impl TierLeader {
    pub(super) fn start(storage: Arc<RemoteStorage>, prefix: String, leadership: Leadership) -> Arc<Self> {
        let Leadership { log, term, expected, has_grown, listener } = leadership;
        let admission =
            if has_grown || !expected.had_manifest { Admission::Open } else { Admission::Waiting };
        let term = Term { count: storage.count_leadership(), ..term };
        let changed = Arc::new(Notify::new());
        let leader = Arc::new(Self {
            fence: Fence::new(prefix.clone(), term, Limits::default()).into(),
            manifest: ArcSwapOption::empty(),
            confirmed_end: Mutex::default(),
            source_start: Mutex::default(),
            status: Mutex::default(),
            admission: Mutex::new(admission),
            ahead: Mutex::default(),
            changed: Arc::clone(&changed),
            expected: Mutex::new(expected),
            listener: Weak::clone(&listener),
            wake: Arc::new(move || {
                changed.notify_waiters();
                listener.upgrade().inspect(|listener| listener.readable());
            }),
            starting: CancellationToken::new(),
            resigned: CancellationToken::new(),
            broker_epoch: term.broker_epoch,
            elected_at: storage.clock.moment(),
            end_at_election: log.is_recovered().then(|| log.log_end_offset()),
            storage,
            prefix,
            log,
        });

        task::spawn_on(&leader.storage.runtime, round::run(Arc::clone(&leader)));
        leader
    }

    /// The registration in which this leadership has begun.
    pub const fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch
    }

    pub fn age(&self) -> Duration {
        self.storage.clock.moment() - self.elected_at
    }

    /// Lets the rounds begin: the log is the leader's now.
    pub fn begin(&self) {
        self.starting.cancel();
    }

    pub fn has_begun(&self) -> bool {
        self.starting.is_cancelled()
    }

    pub(super) fn resign(&self) {
        self.resigned.cancel();
    }

    pub fn has_resigned(&self) -> bool {
        self.resigned.is_cancelled()
    }

    pub fn manifest(&self) -> Option<Arc<Manifest>> {
        self.manifest.load_full()
    }

    /// `None` before the first commit, and so in a rehearsal.
    pub fn progress(&self) -> Option<Progress> {
        // ORDER: records that are copied and expire in between must not look like a gap.
        let start = self.manifest()?.start;
        let confirmed_end = (*self.confirmed_end.lock())?;
        Some(Progress { confirmed_end, start })
    }

    fn report_progress(&self) {
        self.listener.upgrade().inspect(|listener| listener.progressed());
    }

    fn expected(&self) -> Expected {
        *self.expected.lock()
    }

    /// To be called when the metadata has new values for these offsets of [`Expected`].
    pub fn set_noted_offsets(&self, copied_end: Offset, expired_end: Offset) {
        let mut expected = self.expected.lock();
        expected.copied_end = copied_end;
        expected.expired_end = expired_end;
    }

    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// How long the oldest record that is not copied has waited.
    pub fn copy_lag(&self) -> Duration {
        let now = self.storage.clock.earliest_ms();
        plan::age(self.status.lock().uncopied_since_ms.unwrap_or(now), now)
    }

    pub fn copy_lag_max(&self) -> Duration {
        plan::copy_lag_max(self.storage.store.config(), &self.log.config())
    }

    /// Waits for the manifest, until an attempt to claim it has failed.
    pub async fn loaded(&self) -> TierResult<Arc<Manifest>> {
        let failure = || self.status.lock().failure.as_ref().map(|failure| Err(failure.error.clone()));
        self.wait(|| self.manifest().map(Ok).or_else(failure).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Waits for the manifest as long as this broker leads.
    pub async fn claimed(self: &Arc<Self>) -> Option<Arc<Manifest>> {
        let leader = Arc::clone(self);
        let claimed =
            async move { leader.wait(|| leader.manifest().map(Ok).map_or(Poll::Pending, Poll::Ready)).await };
        // Requests on several runtimes share this wait, and a timer must not belong to one that stops first.
        self.storage.run(claimed).await.ok()
    }

    /// Repeats `poll` after each download and each attempt to claim.
    pub async fn wait<T>(&self, poll: impl Fn() -> Poll<TierResult<T>>) -> TierResult<T> {
        loop {
            let changed = self.changed.notified();
            if let Poll::Ready(result) = poll() {
                return result;
            }
            // A download that an earlier leadership has started does not wake this one.
            let changed = tokio::time::timeout(PAUSE, changed);
            self.resigned.run_until_cancelled(changed).await.ok_or(TierError::ManifestUnknown)?.ok();
        }
    }

    /// Deletes the copied records before `before`. The next round deletes their objects.
    pub async fn delete_before(self: &Arc<Self>, before: Offset, who: &str) -> TierResult {
        self.storage.store.check_writable()?;
        match self.loaded().await {
            // All that a lost manifest could list is deleted, or in the log.
            Err(error) if error.is_loss() && before >= self.log.log_start_offset() => {}
            loaded => drop(loaded?),
        }
        let leader = Arc::clone(self);
        let reason = RemovalReason::DeleteRecords { who: who.to_owned() };
        let delete = async move {
            // Most requests that fail should have no effect.
            leader.storage.store.check().await?;
            let mut fence = leader.fence.lock().await;
            unless_lost(fence.claim(&leader.storage.store).await)?;
            leader.trim(&mut fence, before, reason)?;
            leader.commit(&mut fence).await?;
            leader.note_loss(&fence);
            Ok(())
        };
        self.storage.run(delete).await
    }

    /// Notes the log start offset of a mirror's source, which must not be above the high watermark. The next
    /// round gives up the earlier records.
    pub fn note_source_start(&self, start: Offset) {
        let mut known = self.source_start.lock();
        *known = start.max(*known);
    }

    /// Gives up the records before `start`, in both tiers.
    fn trim(&self, fence: &mut Fence, start: Offset, reason: RemovalReason) -> Result<(), ReadError> {
        let permit = self.log.permit(reason, fence.wanted().start.get()..start.get())?;
        fence.trim(&permit, start);
        Ok(())
    }

    async fn commit(&self, fence: &mut Fence) -> TierResult {
        // If the store does not take what retention has deleted, the metadata has to.
        fence.commit(&self.storage.store).await.inspect_err(|_| self.report_progress())?;

        let end = fence.wanted().end;
        let end_before = self.confirmed_end.lock().replace(end);
        self.publish(fence.wanted());
        if end_before != Some(end) {
            self.report_progress();
        }
        Ok(())
    }

    fn publish(&self, manifest: &Arc<Manifest>) {
        // Storing a new value is expensive, because it visits every thread.
        if self.manifest.load().as_ref().is_none_or(|known| !Arc::ptr_eq(known, manifest)) {
            let is_first = self.manifest.swap(Some(Arc::clone(manifest))).is_none();
            if is_first {
                (self.wake)();
            }
        }
    }
}

//! The task of a leader: it claims the manifest, then carries out the [plan](crate::plan) in rounds. A round
//! without work touches neither the store nor the disk.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::debug;
use ketcd_base::types::{Moment, Offset};
use ketcd_config::TopicConfig;
use ketcd_log::{ReadError, RemovalReason};

use super::clean_up::CleanUp;
use super::{TierFailure, TierLeader};
use crate::error::{TierError, TierResult};
use crate::fence::{Fence, newest_manifest};
use crate::manifest::Manifest;
use crate::plan::Arrivals;
use crate::plan::{Comparison, Local, Planner};
use crate::remote_segment_writer::RemoteSegmentWriter;
use crate::store::Bucket as _;

/// The pause after a failure is as long as the failure has lasted, within these limits.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// A round begins no further upload after this time, so that a long backlog leaves the disk step by step.
const COMMIT_AFTER: Duration = Duration::from_secs(2);

/// Runs until the leader resigns.
pub(super) async fn run(leader: Arc<TierLeader>) {
    let rounds = Rounds {
        leader: &leader,
        config: leader.log.config(),
        local: Local::default(),
        summarized: None,
        compared: None,
        interrupted: None,
        clean_up: CleanUp::new(&leader),
    };
    let timers = async {
        leader.limit_wait_of_appends().await;
        leader.retry_failed_read().await;
    };
    tokio::join!(rounds.run(), leader.resigned.run_until_cancelled(timers));
}

/// When the next round is due.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Next {
    Now,
    AfterInterval,
}

struct Rounds<'a> {
    leader: &'a TierLeader,
    config: Arc<TopicConfig>,
    local: Local,
    /// The offsets that `local.uncopied` is about.
    summarized: Option<Range<Offset>>,
    /// How the log relates to the manifest. Decided once: a log that was too short would grow past the
    /// manifest's end.
    compared: Option<Comparison>,
    /// An upload that the next round continues.
    interrupted: Option<Box<RemoteSegmentWriter>>,
    clean_up: CleanUp<'a>,
}

impl Rounds<'_> {
    async fn run(mut self) {
        let leader = self.leader;
        while !leader.has_resigned() {
            let began = leader.storage.clock.moment();
            // On the heap, because an idle partition should not hold the memory of an upload.
            let outcome = Box::pin(self.next()).await;
            let pause = leader.note_outcome(outcome, began);
            leader.resigned.run_until_cancelled(self.clean_up.during(pause)).await;
        }

        if let Some(writer) = self.interrupted {
            Box::pin(leader.abandon_upload(writer)).await;
        }
    }

    async fn next(&mut self) -> TierResult<Next> {
        let leader = self.leader;
        let Some(manifest) = leader.manifest() else { return self.load_manifest().await };
        let has_begun = leader.resigned.run_until_cancelled(leader.starting.cancelled()).await.is_some();
        if !has_begun || leader.storage.store.is_read_only() {
            leader.end_wait_of_appends();
            return Ok(Next::AfterInterval);
        }

        if self.compared.is_none() {
            let comparison = leader.compare_with_manifest(&manifest, leader.log.log_end_offset()).await;
            self.compared = Some(comparison.map_err(ReadError::from)?);
        }
        if self.compared != Some(Comparison::Continues) {
            return Err(TierError::Diverged(manifest.end));
        }
        leader.end_wait_of_appends();

        self.apply_retention().await?;
        leader.fence.lock().await.check_not_replaced()?;

        // A step that fails does not keep the later ones from finishing what is there.
        let copied = self.copy().await;
        let committed = leader.commit(&mut *leader.fence.lock().await).await;
        leader.remove_expired().await;
        let evicted = self.evict().await;
        let cleaned = self.clean_up.in_round().await;

        let after_copy = copied?;
        committed?;
        match (after_copy.min(evicted?), cleaned) {
            // Objects that cannot be deleted do not slow down the work on a backlog.
            (Next::Now, Err(TierError::NotDeleted(_))) if leader.status.lock().backlog.is_some() => {
                Ok(Next::Now)
            }
            (next, cleaned) => cleaned.map(|()| next),
        }
    }

    async fn load_manifest(&mut self) -> TierResult<Next> {
        let leader = self.leader;
        let store = &leader.storage.store;
        if store.is_read_only() {
            store.check().await?;
            leader.publish(&Arc::new(newest_manifest(store, &leader.prefix).await?.unwrap_or_default()));
            return Ok(Next::Now);
        }

        let mut fence = leader.fence.lock().await;
        let claimed = self.claim(&mut fence).await;
        match &claimed {
            Ok(()) => leader.note_loss(&fence),
            Err(error) => {
                // Until the manifest is known, health counts all local records as not copied.
                self.observe(Offset::ZERO).await?;
                leader.note_failed_claim(&fence, error);
            }
        }

        // The log may still be replaced before the role begins.
        if !leader.has_begun() {
            self.summarized = None;
        }
        claimed.map(|()| Next::Now)
    }

    async fn claim(&mut self, fence: &mut Fence) -> TierResult {
        let leader = self.leader;
        let has_manifest = fence.claim(&leader.storage.store).await?;
        fence.keep_unlisted_if_outdated(leader.expected());
        leader.log.ready().await.map_err(ReadError::from)?;

        let start = leader.log.log_start_offset();
        if has_manifest && leader.expected().has_expired_gap(fence.wanted(), start) {
            leader.trim(fence, start, RemovalReason::BeforeStart { start })?;
        }

        let planner = self.planner(fence.wanted()).await?;
        fence.check_claim(&leader.storage.store, has_manifest, leader.expected(), planner).await?;
        leader.commit(fence).await
    }

    /// Needs no store, so the disk does not fill up with expired records during an outage.
    async fn apply_retention(&mut self) -> TierResult {
        let leader = self.leader;
        let wanted = Arc::clone(leader.fence.lock().await.wanted());
        let is_due = self.planner(&wanted).await?.retained_from() > wanted.start;
        // Rule S16.
        if is_due
            && leader.resigned.run_until_cancelled(leader.log.has_current_settings()).await == Some(true)
        {
            self.trim_expired().await?;
        }
        leader.trim_before_source_start().await?;

        leader.remove_expired().await;
        Ok(())
    }

    async fn trim_expired(&mut self) -> TierResult {
        let mut fence = self.leader.fence.lock().await;
        let planner = self.planner(fence.wanted()).await?;
        let start = planner.retained_from();
        let reason = planner.retention_reason();

        if start > fence.wanted().start {
            self.leader.trim(&mut fence, start, reason)?;
            self.leader.publish(fence.wanted());
        }
        Ok(())
    }

    async fn copy(&mut self) -> TierResult<Next> {
        let leader = self.leader;
        let store = &leader.storage.store;
        let wanted = Arc::clone(leader.fence.lock().await.wanted());
        if self.planner(&wanted).await?.should_roll(store.config()) {
            leader.log.roll().await.map_err(ReadError::from)?;
            self.summarized = None;
        }

        let Some(mut offsets) = self.next_remote_segment().await? else { return Ok(Next::AfterInterval) };
        store.check().await?;
        let until = leader.storage.clock.moment() + COMMIT_AFTER;
        loop {
            self.upload(offsets).await?;
            match self.next_remote_segment().await? {
                Some(next) if self.interrupted.is_none() && leader.storage.clock.moment() < until => {
                    offsets = next
                }
                Some(_) => return Ok(Next::Now),
                None => return Ok(Next::AfterInterval),
            }
        }
    }

    /// The offsets to upload. An interrupted upload of other ones ends, for example because its records have
    /// expired.
    async fn next_remote_segment(&mut self) -> TierResult<Option<Range<Offset>>> {
        let store = self.leader.storage.store.config();
        let fence = self.leader.fence.lock().await;
        let next = self
            .planner(fence.wanted())
            .await?
            .next_remote_segment(store, fence.missing().map(|(remote_segment, _)| remote_segment));
        drop(fence);

        if let Some(writer) = self.interrupted.take_if(|writer| Some(&writer.offsets) != next.as_ref()) {
            self.leader.abandon_upload(writer).await;
        }
        Ok(next)
    }

    /// An attempt in which the store has taken more parts is no failure.
    async fn upload(&mut self, offsets: Range<Offset>) -> TierResult {
        let leader = self.leader;
        let mut writer = match self.interrupted.take() {
            Some(writer) => writer,
            None => leader.begin_upload(offsets).await?,
        };

        let sent_before = writer.upload.sent_parts();
        let uploaded =
            leader.storage.uploads.run(&leader.storage.store, leader.continue_upload(&mut writer)).await;
        match uploaded {
            Ok(()) => Ok(()),
            Err(error @ TierError::Store(_)) if writer.upload.can_continue() => {
                let has_progress = writer.upload.sent_parts() > sent_before;
                self.interrupted = Some(writer);
                if has_progress { Ok(()) } else { Err(error) }
            }
            Err(error) => {
                leader.abandon_upload(writer).await;
                Err(error)
            }
        }
    }

    async fn evict(&mut self) -> TierResult<Next> {
        let leader = self.leader;
        let mut fence = leader.fence.lock().await;
        let Some(confirmed) = fence.confirmed().cloned() else { return Ok(Next::AfterInterval) };
        let due_end = self.planner(&confirmed).await?.local_from();
        let start = self.local.start;
        if start < due_end && !leader.expected().has_copy() {
            // Rule R2. Otherwise the next leader could take an outdated manifest for the newest one.
            leader.report_progress();
            return Ok(Next::AfterInterval);
        }

        let copied_end = fence.verify(&leader.storage.store, start..due_end).await?;
        drop(fence);
        leader.raise_local_start(copied_end, RemovalReason::Eviction { copied_end }).await;

        let has_more = start < leader.log.log_start_offset() && copied_end < due_end;
        Ok(if has_more { Next::Now } else { Next::AfterInterval })
    }

    /// Decides by `manifest` and the present state of the log.
    async fn planner<'p>(&'p mut self, manifest: &'p Manifest) -> TierResult<Planner<'p>> {
        self.observe(manifest.end).await?;
        let now = self.leader.storage.clock.earliest_ms();
        Ok(Planner { manifest, local: &self.local, config: &self.config, now })
    }

    /// Updates `local`, and the status, for a manifest that ends at `copied_end`.
    async fn observe(&mut self, copied_end: Offset) -> TierResult {
        let log = &self.leader.log;
        self.local.start = log.log_start_offset();
        self.local.last_stable_offset = log.last_stable_offset();
        self.local.high_watermark = log.high_watermark();

        let uncopied = copied_end.max(self.local.start)..log.log_end_offset();
        if self.summarized.as_ref() != Some(&uncopied) {
            self.summarize(uncopied.clone()).await?;
        }
        self.config = log.config();
        self.update_status(uncopied.start);
        Ok(())
    }

    async fn summarize(&mut self, uncopied: Range<Offset>) -> TierResult {
        let leader = self.leader;
        let (segments, oldest_ms) = if uncopied.is_empty() {
            Default::default()
        } else {
            leader.log.summarize(uncopied.start).await?
        };
        leader.status.lock().oldest_uncopied_ms = oldest_ms;

        // The earliest time jumps forward when the brokers' clocks are compared, which would make these
        // records look old.
        let now = leader.storage.clock.latest_ms();
        let arrived_ms = match oldest_ms {
            Some(oldest_ms) if self.compared.is_none() && leader.is_inherited(uncopied.start) => {
                Arrivals::of_inherited(oldest_ms, now, leader.copy_lag_max())
            }
            _ => now,
        };
        self.local.arrivals.update(uncopied.start, &segments, arrived_ms);
        self.local.uncopied = segments;

        if self.summarized.as_ref().is_none_or(|before| before.end != uncopied.end) {
            self.local.idle_since_ms = now;
        }
        self.summarized = Some(uncopied);
        Ok(())
    }

    fn update_status(&self, uncopied_from: Offset) {
        let mut status = self.leader.status.lock();
        status.uncopied_bytes = self.local.uncopied_bytes();
        if self.config.remote_copy_disable {
            status.uncopied_since_ms = None;
            status.backlog = None;
            return;
        }

        status.uncopied_since_ms = self.local.arrivals.oldest_ms();
        let sealed = self.local.uncopied.iter().rfind(|segment| segment.is_sealed);
        let earlier = status.backlog.filter(|backlog| backlog.end > uncopied_from);
        status.backlog = sealed.map(|sealed| {
            earlier.unwrap_or(super::Backlog { end: sealed.end, since: self.leader.storage.clock.moment() })
        });
    }
}

impl TierLeader {
    /// Whether the record at `offset` may be older than this leadership.
    fn is_inherited(&self, offset: Offset) -> bool {
        self.end_at_election.is_none_or(|end| offset < end)
    }

    /// Gives up the records that a mirror's source has deleted (rule M4).
    async fn trim_before_source_start(&self) -> TierResult {
        let mut fence = self.fence.lock().await;
        let start = *self.source_start.lock();
        if start > fence.wanted().start {
            self.trim(&mut fence, start, RemovalReason::SourceStart { start })?;
            self.publish(fence.wanted());
        }
        Ok(())
    }

    /// Removes the records before the manifest's start from the log, as far as the bucket or the metadata
    /// accounts for them.
    async fn remove_expired(&self) {
        let Some(progress) = self.progress() else { return };
        let start = progress.allowed_start(self.expected().expired_end);
        self.raise_local_start(start, RemovalReason::BeforeStart { start }).await;
    }

    async fn raise_local_start(&self, to: Offset, reason: RemovalReason) {
        // Tiering may have been disabled during the round.
        if to > self.log.log_start_offset() && !self.has_resigned() {
            self.log.raise_log_start(to, reason).await;
            self.listener.upgrade().inspect(|listener| listener.evicted());
        }
    }

    /// Keeps the outcome of a round for health. Returns the pause before the next one.
    fn note_outcome(&self, outcome: TierResult<Next>, began: Moment) -> Duration {
        let interval = self.storage.store.config().task_interval;
        let mut status = self.status.lock();
        TierFailure::note(&mut status.failure, outcome.as_ref().err().cloned(), began);
        let Some(TierFailure { error, since }) = &status.failure else {
            return if matches!(outcome, Ok(Next::Now)) { Duration::ZERO } else { interval };
        };

        debug!(partition = %self.log.partition(), %error, "a round of tiering has failed");
        self.admit_after(error);
        self.changed.notify_waiters();
        (began - *since).min(interval).clamp(RETRY_MIN, RETRY_MAX)
    }
}

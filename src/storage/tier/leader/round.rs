//! The task of a leader: it claims the manifest, then carries out the [plan](crate::tier::plan) in rounds. A round without work touches
//! neither the store nor the disk.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::debug;

use super::{Failure, TierLeader};
use crate::log::{ReadError, RemovalReason};
use crate::tier::error::{TierError, TierResult};
use crate::tier::fence::newest_manifest;
use crate::tier::manifest::Manifest;
use crate::tier::plan::{Comparison, Local, Planner, first_gap};
use crate::tier::store::Bucket as _;
use crate::types::Offset;

/// The shortest and the longest pause after a failure. In between, it is as long as the failure has lasted.
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// A round begins no further upload after this time, so that a long backlog leaves the disk step by step.
const COMMIT_AFTER: Duration = Duration::from_secs(2);

/// Runs until the leader resigns.
pub(super) async fn run(leader: Arc<TierLeader>) {
    let mut rounds = Rounds { leader: &leader, local: Local::default(), summarized: None, compared: None };
    let rounds = async {
        while !leader.has_resigned() {
            let began = leader.storage.clock.elapsed();
            // On the heap, because an idle partition should not hold the memory of an upload.
            let outcome = Box::pin(rounds.next()).await;
            let pause = leader.note_outcome(outcome, began);
            leader.resigned.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    };
    tokio::join!(rounds, leader.resigned.run_until_cancelled(leader.retry_unreadable()));
}

/// When the next round is due.
enum Next {
    Now,
    AfterInterval,
}

struct Rounds<'a> {
    leader: &'a TierLeader,
    local: Local,
    /// The offsets that `local.uncopied` is about.
    summarized: Option<(Offset, Offset)>,
    /// How the log relates to the manifest. Decided once: a log that was too short would grow past the manifest's end.
    compared: Option<Comparison>,
}

impl Rounds<'_> {
    async fn next(&mut self) -> TierResult<Next> {
        let (leader, store) = (self.leader, &self.leader.storage.store);
        let Some(manifest) = leader.manifest() else { return self.load_manifest().await };
        if leader.resigned.run_until_cancelled(leader.starting.cancelled()).await.is_none()
            || store.is_read_only()
        {
            return Ok(Next::AfterInterval);
        }
        if self.compared.is_none() {
            let comparison = leader.compare_log(&manifest, leader.log.log_end_offset()).await;
            self.compared = Some(comparison.map_err(ReadError::from)?);
        }
        if self.compared != Some(Comparison::Continues) {
            return Err(TierError::Diverged(manifest.end));
        }
        self.apply_retention().await?;
        leader.fence.lock().await.check_not_replaced()?;
        // A step that fails does not keep the later ones from finishing what is there.
        let copied = self.copy().await;
        let committed = leader.commit(&mut *leader.fence.lock().await).await;
        let evicted = self.evict().await;
        let deleted = leader.delete_garbage().await;
        copied.and_then(|next| committed.and(evicted).and(deleted).map(|()| next))
    }

    async fn load_manifest(&mut self) -> TierResult<Next> {
        let (leader, store) = (self.leader, &self.leader.storage.store);
        if store.is_read_only() {
            store.check().await?;
            leader.publish(&Arc::new(newest_manifest(store, &leader.prefix).await?.unwrap_or_default()));
        } else if let Err(error) = self.claim().await {
            // Until the manifest is known, health counts all local records as not copied.
            self.observe(Offset::ZERO).await?;
            // The log may still be replaced before the role begins.
            self.summarized.take_if(|_| !leader.has_begun());
            return Err(error);
        }
        Ok(Next::Now)
    }

    /// Commits nothing if evicted records are missing: the bucket may be an unfinished copy, whose newer manifest would then lose (rule R7).
    async fn claim(&mut self) -> TierResult {
        let (leader, mut fence) = (self.leader, self.leader.fence.lock().await);
        let has_manifest = fence.claim(&leader.storage.store).await?;
        leader.log.ready().await.map_err(ReadError::from)?;
        let (manifest, local_start) = (fence.wanted(), leader.log.log_start_offset());
        if !has_manifest && leader.had_manifest && local_start > Offset::ZERO {
            return Err(TierError::NoManifest(leader.prefix.clone()));
        }
        // Retention during an outage leaves a gap too, but only after pieces that have expired.
        let has_gap = manifest.end < local_start && !leader.is_restored;
        if has_gap && self.plan(manifest, |it| it.retained_from()).await? < manifest.end {
            return Err(TierError::Gap(local_start));
        }
        leader.commit(&mut fence).await
    }

    /// Needs no store, so the disk does not fill up with expired records during an outage.
    async fn apply_retention(&mut self) -> TierResult {
        let leader = self.leader;
        let wanted = Arc::clone(leader.fence.lock().await.wanted());
        let is_due = self.plan(&wanted, |planner| planner.retained_from()).await? > wanted.start;
        // Rule S16.
        if is_due
            && leader.resigned.run_until_cancelled(leader.log.has_current_settings()).await == Some(true)
        {
            self.trim_expired().await?;
        }

        let start = leader.manifest().map_or(Offset::ZERO, |manifest| manifest.start);
        leader.raise_local_start(start, RemovalReason::BeforeStart { start }).await;
        Ok(())
    }

    async fn trim_expired(&mut self) -> TierResult {
        let mut fence = self.leader.fence.lock().await;
        let (start, reason) = self
            .plan(fence.wanted(), |planner| (planner.retained_from(), planner.retention_reason()))
            .await?;
        if start > fence.wanted().start {
            self.leader.trim(&mut fence, start, reason)?;
            self.leader.publish(fence.wanted());
        }
        Ok(())
    }

    async fn copy(&mut self) -> TierResult<Next> {
        let (leader, clock) = (self.leader, &self.leader.storage.clock);
        let wanted = async || Arc::clone(leader.fence.lock().await.wanted());
        if self.plan(&*wanted().await, |planner| planner.should_roll()).await? {
            leader.log.roll().await.map_err(ReadError::from)?;
            self.summarized = None;
        }
        let mut until = None;
        loop {
            let Some(offsets) = self.plan(&*wanted().await, |planner| planner.next_piece()).await? else {
                return Ok(Next::AfterInterval);
            };
            match until {
                None => leader.storage.store.check().await?,
                Some(until) if clock.elapsed() > until => return Ok(Next::Now),
                Some(_) => {}
            }
            until.get_or_insert(clock.elapsed() + COMMIT_AFTER);
            let version = leader.fence.lock().await.next_version();
            let uploaded =
                leader.storage.uploads.run(&leader.storage.store, leader.upload(offsets, version)).await;
            let mut fence = leader.fence.lock().await;
            let (piece, epochs, last_crc) = uploaded.inspect_err(|_| fence.note_orphans())?;
            fence.add(piece, &epochs, last_crc);
        }
    }

    async fn evict(&mut self) -> TierResult {
        let Some(confirmed) = self.leader.fence.lock().await.confirmed().cloned() else { return Ok(()) };
        let start = self.plan(&confirmed, |planner| planner.local_from()).await?;
        self.leader.raise_local_start(start, RemovalReason::Eviction { copied_end: confirmed.end }).await;
        Ok(())
    }

    /// Decides by `manifest` and the present state of the log.
    async fn plan<T>(&mut self, manifest: &Manifest, decide: fn(Planner<'_>) -> T) -> TierResult<T> {
        self.observe(manifest.end).await?;
        let (config, now) = (self.leader.log.config(), self.leader.storage.clock.earliest_ms());
        Ok(decide(Planner { manifest, local: &self.local, config: &config, now }))
    }

    /// Updates `local`, and the status, for a manifest that ends at `copied_end`.
    async fn observe(&mut self, copied_end: Offset) -> TierResult {
        let (log, clock, local) = (&self.leader.log, &self.leader.storage.clock, &mut self.local);
        local.start = log.log_start_offset();
        (local.last_stable_offset, local.high_watermark) = (log.last_stable_offset(), log.high_watermark());
        let (from, end) = (copied_end.max(local.start), log.log_end_offset());
        if self.summarized != Some((from, end)) {
            let (uncopied, oldest_ms) =
                if from < end { log.summarize(from).await? } else { Default::default() };
            local.uncopied = uncopied;
            self.leader.status.lock().oldest_uncopied_ms = oldest_ms;
            if self.summarized.replace((from, end)).is_none_or(|(_, before)| before != end) {
                local.idle_since_ms = clock.earliest_ms();
            }
        }
        let sealed = local.uncopied.iter().rfind(|it| it.is_sealed && !log.config().remote_copy_disable);
        let mut status = self.leader.status.lock();
        let earlier = status.backlog.filter(|(end, _)| *end > from);
        status.backlog = sealed.map(|sealed| earlier.unwrap_or((sealed.end, clock.elapsed())));
        status.uncopied_bytes = local.uncopied_bytes();
        Ok(())
    }
}

impl TierLeader {
    async fn raise_local_start(&self, to: Offset, reason: RemovalReason) {
        // Tiering may have been disabled during the round.
        if to > self.log.log_start_offset() && !self.has_resigned() {
            self.log.raise_log_start(to, reason).await;
            self.listener.upgrade().inspect(|listener| listener.evicted());
        }
    }

    async fn delete_garbage(&self) -> TierResult {
        let mut fence = self.fence.lock().await;
        let gap = first_gap(fence.wanted(), self.log.log_start_offset());
        if gap.is_some() {
            fence.keep_orphans();
        }
        self.status.lock().gap = gap;
        fence.delete_garbage(&self.storage.store).await
    }

    /// Keeps the outcome of a round for health. Returns the pause before the next one.
    fn note_outcome(&self, outcome: TierResult<Next>, began: Duration) -> Duration {
        let (interval, mut status) = (self.storage.store.config().task_interval, self.status.lock());
        let since = status.failure.take().map_or(began, |failure| failure.since);
        match outcome {
            Ok(Next::Now) => Duration::ZERO,
            Ok(Next::AfterInterval) => interval,
            Err(error) => {
                debug!(partition = %self.log.partition(), %error, "a round of tiering has failed");
                status.failure = Some(Failure { error, since });
                self.changed.notify_waiters();
                (began - since).min(interval).clamp(RETRY.0, RETRY.1)
            }
        }
    }
}

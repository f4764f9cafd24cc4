//! The leader's cache entry for a share partition, and the task that loads it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use ketcd_base::types::{LeaderEpoch, Moment, task};
use ketcd_base::warn;
use ketcd_config::OffsetReset;
use ketcd_coordinator::share::ShareKey;
use ketcd_coordinator::share::progress::Progress;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_state::{NO_START, ReadState, StateSummary, SummarizeState};
use ketcd_protocol::state_id::StateId;
use ketcd_replication::fetch_waiter::{GroupWaiter as _, PartitionKey, TopicKey};
use ketcd_replication::{Acks, Partition};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ShareGroups;
use super::failures::Failures;
use super::loaded::{LeaderPartition, Loaded};
use super::request::RequestTimes;
use super::sessions::CachedPartition;
use super::state::{StateRequest, checked};
use super::turns::Queue;
use crate::errors::ApiError;
use crate::fetch::FetchError;
use crate::fetch::look_up::find;

/// How often a share partition in use is compared with its stored state. The leader is not told when a group
/// is deleted.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before asking again for a partition in which the group has no state.
const NO_STATE_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Slot {
    pub key: ShareKey,
    pub loaded: ArcSwapOption<Loaded>,
    is_loading: AtomicBool,
    /// The last load or comparison has failed, perhaps because the group has no state here.
    load_has_failed: AtomicBool,
    /// When the last load or comparison began that has succeeded.
    checked_at: Mutex<Moment>,
    /// The state that the share coordinator has named last.
    stored_state: Mutex<StateId>,
    /// Sessions that wait for records to become available.
    pub queue: Arc<Queue>,
    /// Wakes requests that wait for a load or a write.
    pub changed: Notify,
    pub state_failures: Failures,
    pub letter_failures: Failures,
}

impl Slot {
    pub fn new(key: ShareKey) -> Self {
        let queue = Queue::new(PartitionKey { topic: TopicKey::Id(key.topic), index: key.index });
        Self {
            key,
            loaded: ArcSwapOption::empty(),
            is_loading: AtomicBool::new(false),
            load_has_failed: AtomicBool::new(false),
            checked_at: Mutex::default(),
            stored_state: Mutex::default(),
            queue,
            changed: Notify::new(),
            state_failures: Failures::default(),
            letter_failures: Failures::default(),
        }
    }

    /// The share partition, if it was loaded in this leader epoch and is not dropped.
    fn usable(&self, epoch: LeaderEpoch) -> Option<Arc<Loaded>> {
        self.loaded.load_full().filter(|loaded| loaded.leader_epoch == epoch && !loaded.is_dropped())
    }

    pub fn load_has_failed(&self) -> bool {
        self.load_has_failed.load(Ordering::SeqCst)
    }

    /// Whether the state cannot be loaded, or is stored late.
    pub fn is_failing(&self) -> bool {
        self.load_has_failed() || self.loaded.load().as_ref().is_some_and(|loaded| loaded.is_late())
    }

    /// Wakes all requests that wait for this share partition.
    pub fn wake(&self) {
        self.changed.notify_waiters();
        self.queue.wake_all();
    }

    /// Repeats `check` after each load and write, until it returns a value or the request may not wait any
    /// longer.
    pub async fn until<T>(
        &self,
        time: RequestTimes,
        check: impl Fn() -> Option<T>,
        has_failed: impl Fn() -> bool,
    ) -> Option<T> {
        loop {
            let changed = self.changed.notified();
            if let Some(value) = check() {
                return Some(value);
            }
            tokio::time::timeout_at(time.until(has_failed()), changed).await.ok()?;
        }
    }
}

impl ShareGroups {
    /// The partition, if this broker leads it, and its share partition. `None` until that is loaded, which
    /// this call starts.
    pub(super) fn share_source(&self, held: &CachedPartition) -> Result<Option<LeaderPartition>, FetchError> {
        let slot = &held.slot;
        let partition = find(&self.cx, &held.watch_key())?;
        let checked_at = *slot.checked_at.lock();
        let usable = slot.usable(partition.check_leader(None)?);
        let loaded = if checked_at > held.since { usable } else { None };

        // ORDER: before the look at `is_loading`, so that a load which is about to end wakes this request.
        if loaded.is_none() {
            held.place.await_load();
        }
        self.load_if_due(slot, &partition, loaded.is_none());
        Ok(loaded.map(|loaded| LeaderPartition { partition, slot: Arc::clone(slot), loaded }))
    }

    /// Starts to load a share partition that `is_missing`, or else to compare it with its stored state if
    /// that was not done recently.
    pub(super) fn load_if_due(&self, slot: &Arc<Slot>, partition: &Arc<Partition>, is_missing: bool) {
        let is_due = is_missing || self.cx.clock.moment() > *slot.checked_at.lock() + CHECK_INTERVAL / 2;
        if is_due
            && let Some(share_groups) = self.me.upgrade()
            && !slot.is_loading.swap(true, Ordering::SeqCst)
        {
            task::spawn_on(&self.runtime, share_groups.try_to_load(Arc::clone(slot), Arc::clone(partition)));
        }
    }

    /// Makes one attempt. After a failure, the requests that it wakes start the next one.
    async fn try_to_load(self: Arc<Self>, slot: Arc<Slot>, partition: Arc<Partition>) {
        let began = self.cx.clock.moment();
        let loaded = self.load(&slot, &partition).await;
        slot.load_has_failed.store(loaded.is_err(), Ordering::SeqCst);

        match loaded {
            Ok(()) => *slot.checked_at.lock() = began,
            Err(error) => {
                slot.wake();
                tokio::time::sleep(self.note_not_loaded(&slot, error)).await;
            }
        }

        slot.is_loading.store(false, Ordering::SeqCst);
        slot.changed.notify_waiters();
        slot.queue.wake_after_load();
    }

    /// Returns the pause before the next attempt.
    fn note_not_loaded(&self, slot: &Slot, ApiError { code, message }: ApiError) -> Duration {
        // Clients can ask for any partition: that must neither flood the log (rule X13) nor fail health.
        let now = self.cx.clock.moment();
        let has_no_state = code == ErrorCode::InvalidRequest;
        if (has_no_state || slot.state_failures.are_any())
            && let Some(kept_back) = self.lines.admit("not loaded", now)
        {
            let cause = if has_no_state {
                "the group has no state there; `ketcd group seek` sets one"
            } else {
                &message
            };
            warn!(
                partition = self.share_partition_name(&slot.key),
                cause, kept_back, "a share partition cannot be loaded"
            );
        }

        if has_no_state { NO_STATE_PAUSE } else { slot.state_failures.add(now, message) }
    }

    /// Loads the share partition, unless the one in memory is current.
    async fn load(&self, slot: &Arc<Slot>, partition: &Arc<Partition>) -> Result<(), ApiError> {
        partition.ready_before(tokio::time::Instant::now() + Acks::ROLE_TIMEOUT_MAX).await?;
        let epoch = partition.check_leader(None)?;
        let index = slot.key.index;
        let stored = self.ask_about(slot, SummarizeState { index, ..SummarizeState::default() }).await?;
        if let Some(loaded) = slot.usable(epoch)
            && (stored.state_epoch, stored.leader_epoch) == (loaded.state_epoch, epoch.get())
        {
            if !loaded.is_late() {
                slot.state_failures.end();
            }
            return Ok(());
        }

        // ORDER: the old one confirms no write that the new one has not read.
        if let Some(old) = slot.loaded.swap(None) {
            old.set_dropped(slot);
        }

        let valid_end = self.valid_end(slot, partition, epoch, &stored).await?;
        let read = ReadState {
            index,
            leader_epoch: epoch.get(),
            checked_epoch: stored.leader_epoch,
            valid_end,
            state: None,
        };
        let state = self.ask_about(slot, read).await?;
        let mut progress = Progress::of(state.start_offset, &state.batches);
        let is_first_read = progress.start() == NO_START;
        if is_first_read {
            let reset = self.delivery_rules(&slot.key.group).offset_reset;
            progress.skip_to(self.first_offset(partition, reset).await?);
        }

        let loaded = Arc::new(Loaded::new(epoch, state.state_epoch, progress));
        if is_first_read {
            // Otherwise the next leader would begin at a later end of the log.
            let (_, write) = loaded.to_write(index);
            self.ask_about(slot, write).await?;
        }

        slot.loaded.store(Some(Arc::clone(&loaded)));
        slot.state_failures.end();
        let source = LeaderPartition { partition: Arc::clone(partition), slot: Arc::clone(slot), loaded };
        self.start_tasks(&source);
        Ok(())
    }

    /// The offset up to which the log has the records that the stored state is about. It lacks some after an
    /// unclean election, a restore or an undelete, and may have others of later leader epochs in their place.
    async fn valid_end(
        &self,
        slot: &Slot,
        partition: &Partition,
        epoch: LeaderEpoch,
        stored: &StateSummary,
    ) -> Result<i64, ApiError> {
        let log = partition.log();
        let has_gone_back = stored.leader_epoch > epoch.get();
        let delivered_in = if has_gone_back { epoch.get() - 1 } else { stored.leader_epoch };
        let epoch_end = if stored.leader_epoch >= 0 {
            partition.end_offset_for_epoch(LeaderEpoch(delivered_in))
        } else {
            None
        };
        let end = epoch_end.map_or(log.log_end_offset(), |(_, end)| end).get();

        if has_gone_back || stored.start_offset > end {
            // A leader that does not know of its successor would find the same.
            self.cx.metadata.catch_up().await?;
            let image = self.cx.image();
            if image.partition(slot.key.topic, slot.key.index).is_none_or(|now| now.leader_epoch != epoch) {
                return Err(ErrorCode::FencedLeaderEpoch.into());
            }
        }

        if stored.start_offset > end {
            let partition = self.share_partition_name(&slot.key);
            let from = stored.start_offset;
            warn!(
                partition,
                from,
                to = end,
                "the start offset of a share group goes back, because the log lacks those records"
            );
        }
        Ok(end)
    }

    /// Where a group begins in a partition that it has not read.
    async fn first_offset(&self, partition: &Partition, reset: OffsetReset) -> Result<i64, ApiError> {
        let latest = partition.latest().ok_or(ErrorCode::OffsetNotAvailable);
        let offset = match reset {
            OffsetReset::Earliest => partition.start_or_zero(),
            OffsetReset::Latest => latest?,
            OffsetReset::Age(age_ms) => {
                let latest = latest?;
                let since_ms = self.cx.clock.earliest_ms().saturating_sub(age_ms).max(0);
                let found = partition.offset_for_timestamp(since_ms, latest).await?;
                found.map_or(latest, |found| found.offset)
            }
        };
        Ok(offset.get())
    }

    /// Asks the coordinator of a share partition once.
    pub(super) async fn ask_about<Q: StateRequest>(
        &self,
        slot: &Slot,
        request: Q,
    ) -> Result<Q::Response, ErrorCode> {
        let mut state = *slot.stored_state.lock();
        let response = self.ask_once(&slot.key, request, &mut state, slot.state_failures.are_any()).await;
        *slot.stored_state.lock() = state;
        checked::<Q>(response)
    }
}

//! A share partition in the memory of its leader: how it is loaded, changed and stored.
//!
//! Memory is ahead of the share coordinator while writes are under way; their order does not matter. If one fails, the share partition is
//! dropped with all its locks, and the next request loads it again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::read::Source;
use super::sessions::{Held, Session};
use super::state::StateQuestion;
use crate::broker::Broker;
use crate::broker::fetch::{FetchError, find};
use crate::broker::partitions::PartitionId;
use crate::config::{DeliveryRules, OffsetReset};
use crate::coordinator::share::ShareKey;
use crate::coordinator::share::partition::{Acquisition, SharePartition, Step};
use crate::coordinator::share::progress::Progress;
use crate::protocol::error::ErrorCode;
use crate::protocol::share_state::{NO_START, ReadState, SummarizeState, WriteState};
use crate::replication::watch::{Readable, TopicKey, Watches};
use crate::replication::{Partition, PartitionError};
use crate::telemetry::events;
use crate::types::{LeaderEpoch, shortened};

/// How long a request waits for a share partition. Its other partitions wait too.
const LOADS_WITHIN: Duration = Duration::from_secs(2);

/// Most characters of a key in a log line.
const KEY_CHARS_MAX: usize = 200;

/// The error for a share partition whose state cannot be loaded or stored. Clients try again after it; Kafka's Java client throws an
/// exception at COORDINATOR_NOT_AVAILABLE.
pub(super) const NO_STATE: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// The place of a share partition.
#[derive(Default)]
pub(super) struct Slot {
    pub loaded: ArcSwapOption<Loaded>,
    /// Held by the request that loads it.
    loading: tokio::sync::Mutex<()>,
}

pub(super) struct Loaded {
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    state_epoch: i32,
    core: Mutex<SharePartition>,
    is_dropped: AtomicBool,
    /// Fetches that wait for records to become available again.
    pub watches: Watches,
}

/// Steps of one session at one time. They are stored together, before the request is answered.
pub(super) struct Steps {
    pub step: Step,
    /// The share partitions that they have changed.
    changed: BTreeMap<PartitionId, Arc<Loaded>>,
}

impl Steps {
    /// Lets the locks of a share partition expire, and takes a step in it.
    pub fn take<T>(&mut self, loaded: &Arc<Loaded>, take: impl FnOnce(&mut SharePartition, &Step) -> T) -> T {
        let step = &self.step;
        let next = |core: &SharePartition| core.next_to_read(step, &Acquisition::ANY_RECORD);
        let mut core = loaded.core.lock();
        let (version, next_before) = (core.version(), next(&core));
        if let expired @ 1.. = core.expire(step) {
            events::SHARE_RECORDS_EXPIRED.add(expired as f64);
        }
        let taken = take(&mut core, step);
        if core.version() != version {
            self.changed.insert((loaded.key.topic, loaded.key.index), Arc::clone(loaded));
            if next(&core) != next_before {
                loaded.watches.grew(Readable::Committed, 1);
            }
        }
        taken
    }
}

impl Slot {
    /// The share partition, if it was loaded in this leader epoch and is not dropped.
    fn usable(&self, epoch: LeaderEpoch) -> Option<Arc<Loaded>> {
        self.loaded.load_full().filter(|loaded| loaded.leader_epoch == epoch && !loaded.is_dropped())
    }
}

impl Loaded {
    pub fn look<T>(&self, look: impl FnOnce(&SharePartition) -> T) -> T {
        look(&self.core.lock())
    }

    fn is_dropped(&self) -> bool {
        self.is_dropped.load(Ordering::SeqCst)
    }

    fn set_dropped(&self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        self.watches.role_changed();
    }

    /// The request that stores the present state.
    fn to_write(&self) -> WriteState {
        let core = self.core.lock();
        WriteState {
            index: self.key.index,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch.get(),
            start_offset: core.progress().start(),
            batches: core.progress().batches(),
            ..WriteState::default()
        }
    }
}

impl Broker {
    /// The rules of a group, now.
    pub(super) fn delivery_rules(&self, group: &str) -> DeliveryRules {
        self.broker_config().groups.share.delivery_rules(self.image().group_config(group))
    }

    /// Begins steps of a session, now.
    pub(super) fn steps_of(&self, session: &Session) -> Steps {
        let (now_ms, rules) = (self.clock.elapsed_ms(), self.delivery_rules(&session.group));
        Steps { step: Step { holder: session.holder, now_ms, rules }, changed: BTreeMap::new() }
    }

    /// The partition, if this broker leads it, and its share partition.
    pub(super) async fn share_source(&self, held: &Held) -> Result<Source, FetchError> {
        let partition = find(self, &(TopicKey::Id(held.key.topic), held.key.index))?;
        let loaded = match held.slot.usable(partition.check_leader(None)?) {
            Some(loaded) if held.is_checked() => loaded,
            _ => {
                let load = tokio::time::timeout(LOADS_WITHIN, Box::pin(self.load(held, &partition)));
                load.await.unwrap_or_else(|_| Err(NO_STATE.into())).inspect(|_| held.set_checked())?
            }
        };
        Ok(Source { partition, loaded })
    }

    /// Loads the share partition, unless the one in memory is current.
    async fn load(&self, held: &Held, partition: &Arc<Partition>) -> Result<Arc<Loaded>, FetchError> {
        partition.ready_before(tokio::time::Instant::now() + LOADS_WITHIN).await?;
        let _loading = held.slot.loading.lock().await;
        let epoch = partition.check_leader(None)?;
        if let Some(loaded) = held.slot.usable(epoch)
            && (held.is_checked() || self.is_current(&loaded).await?)
        {
            return Ok(loaded);
        }
        // ORDER: the old one confirms no write that the new one has not read.
        if let Some(old) = held.slot.loaded.swap(None) {
            old.set_dropped();
        }
        let loaded = self.read_share_state(&held.key, partition, epoch).await?;
        held.slot.loaded.store(Some(Arc::clone(&loaded)));
        Ok(loaded)
    }

    /// Stores what the steps have changed, and returns the partitions for which that has failed (rule G4).
    pub(super) async fn store_steps(&self, steps: Steps) -> Vec<PartitionId> {
        let Some(first) = steps.changed.values().next() else { return Vec::new() };
        let writes: Vec<_> =
            steps.changed.values().map(|loaded| (loaded.key.topic, loaded.to_write())).collect();
        let outcomes = self.ask_share_coordinators(&first.key.group, &writes).await;
        for (loaded, outcome) in steps.changed.values().zip(outcomes) {
            if !outcome.error.is_none() && !loaded.is_dropped() {
                info!(key = %loaded.key, cause = outcome.error.name(), "share partition dropped: its state was not stored");
                events::SHARE_PARTITIONS_DROPPED.count();
                loaded.set_dropped();
            }
        }
        // Also if the write has succeeded: the successor of a dropped one may have been loaded before it.
        steps
            .changed
            .iter()
            .filter(|(_, loaded)| loaded.is_dropped())
            .map(|(partition, _)| *partition)
            .collect()
    }

    /// Whether the group has not begun again since the share partition was loaded: its offsets may have been altered or deleted.
    async fn is_current(&self, loaded: &Loaded) -> Result<bool, ErrorCode> {
        let summary =
            self.ask_about(&loaded.key, SummarizeState { index: loaded.key.index, leader_epoch: 0 }).await?;
        Ok((summary.state_epoch, summary.leader_epoch) == (loaded.state_epoch, loaded.leader_epoch.get()))
    }

    async fn read_share_state(
        &self,
        key: &ShareKey,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
    ) -> Result<Arc<Loaded>, FetchError> {
        let state =
            self.ask_about(key, ReadState { index: key.index, leader_epoch: leader_epoch.get() }).await?;
        let mut progress = Progress::of(state.start_offset, &state.batches);
        let begins = progress.start() == NO_START;
        if begins {
            progress
                .skip_to(self.first_offset(partition, self.delivery_rules(&key.group).offset_reset).await?);
        }
        let loaded = Loaded {
            key: key.clone(),
            leader_epoch,
            state_epoch: state.state_epoch,
            core: Mutex::new(SharePartition::new(progress)),
            is_dropped: AtomicBool::new(false),
            watches: Watches::default(),
        };
        if begins {
            // Otherwise the next leader would begin at a later end of the log.
            self.ask_about(key, loaded.to_write()).await?;
        }
        Ok(Arc::new(loaded))
    }

    /// Where a group begins in a partition that it has not read.
    async fn first_offset(&self, partition: &Partition, reset: OffsetReset) -> Result<i64, FetchError> {
        let latest = partition.latest().ok_or(ErrorCode::OffsetNotAvailable);
        let offset = match reset {
            OffsetReset::Earliest => partition.log().log_start_offset(),
            OffsetReset::Latest => latest?,
            OffsetReset::Age(age_ms) => {
                let (since_ms, latest) = (self.clock.now_ms().saturating_sub(age_ms).max(0), latest?);
                let found = partition.log().offset_for_timestamp(since_ms, latest).await;
                found.map_err(PartitionError::from)?.map_or(latest, |found| found.offset)
            }
        };
        Ok(offset.get())
    }

    async fn ask_about<Q: StateQuestion>(&self, key: &ShareKey, question: Q) -> Result<Q::Answer, ErrorCode> {
        let answer =
            self.ask_share_coordinators(&key.group, &[(key.topic, question)]).await.pop().ok_or(NO_STATE)?;
        match Q::error(&answer) {
            ErrorCode::None => Ok(answer),
            error => {
                // Clients can ask for any partition (rule X13).
                if let Some(kept_back) = self.share_sessions.refusals.admit((), self.clock.elapsed()) {
                    let has_none = error == ErrorCode::InvalidRequest;
                    let cause = if has_none {
                        "the group has no state there; `ketcd group seek` sets one"
                    } else {
                        error.name()
                    };
                    warn!(key = %shortened(&key.to_string(), KEY_CHARS_MAX), cause, kept_back, "a share partition cannot be loaded");
                }
                Err(NO_STATE)
            }
        }
    }
}

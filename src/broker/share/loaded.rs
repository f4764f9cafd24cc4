//! A share partition in the memory of its leader: how it is changed and stored.
//!
//! Memory is ahead of the share coordinator. One task writes the newest state until that has succeeded, so
//! acknowledgements of many members share a write. If the coordinator refuses it, the share partition is
//! dropped with all its locks, and the next request loads it again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use ketcd_base::telemetry::events;
use ketcd_base::types::{AtomicMoment, LeaderEpoch, Moment, task};
use ketcd_base::{info, warn};
use ketcd_config::DeliveryRules;
use ketcd_coordinator::share::partition::{Acquisition, LockOwner, SharePartition, Step};
use ketcd_coordinator::share::progress::Progress;
use ketcd_coordinator::share::shard::OTHER_STATE;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_state::WriteState;
use ketcd_replication::Partition;
use ketcd_replication::fetch_waiter::GroupWaiter as _;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ShareGroups;
use super::request::RequestTimes;
use super::sessions::Session;
use super::slot::{CHECK_INTERVAL, Slot};
use super::state::is_retriable;
use crate::context::partitions::PartitionId;

/// The error for a share partition whose state is not loaded or not stored. Clients try again after it;
/// Kafka's Java client throws an exception at COORDINATOR_NOT_AVAILABLE.
pub(super) const NO_STATE: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// A partition that this broker leads, with its share partition.
#[derive(Clone)]
pub(super) struct LeaderPartition {
    pub partition: Arc<Partition>,
    pub slot: Arc<Slot>,
    pub loaded: Arc<Loaded>,
}

pub(super) struct Loaded {
    pub leader_epoch: LeaderEpoch,
    pub state_epoch: i32,
    core: Mutex<SharePartition>,
    /// The version that the coordinator has.
    stored: AtomicU64,
    /// The last version whose write has failed or taken too long. Until it is stored, the partition
    /// delivers few records or none ([`fetch`](super::fetch)).
    late: AtomicU64,
    is_dropped: AtomicBool,
    /// No lock or pause ends before this time. It changes only while `core` is locked.
    expiry: AtomicMoment,
    expires_sooner: Notify,
    /// The tasks that run. Lock order: this one, then `core`.
    running: Mutex<Vec<Task>>,
}

/// Work in the background. It keeps the share partition in memory, also without a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    Store,
    WriteDeadLetters,
    /// Ends locks and pauses.
    Expire,
}

impl Loaded {
    pub fn new(leader_epoch: LeaderEpoch, state_epoch: i32, progress: Progress) -> Self {
        Self {
            leader_epoch,
            state_epoch,
            core: Mutex::new(SharePartition::new(progress)),
            stored: AtomicU64::new(0),
            late: AtomicU64::new(0),
            is_dropped: AtomicBool::new(false),
            expiry: AtomicMoment::new(Moment::NEVER),
            expires_sooner: Notify::new(),
            running: Mutex::default(),
        }
    }

    pub fn inspect<T>(&self, inspect: impl FnOnce(&SharePartition) -> T) -> T {
        inspect(&self.core.lock())
    }

    pub fn is_late(&self) -> bool {
        self.stored.load(SeqCst) < self.late.load(SeqCst)
    }

    pub fn is_dropped(&self) -> bool {
        self.is_dropped.load(SeqCst)
    }

    pub fn set_dropped(&self, slot: &Slot) {
        self.is_dropped.store(true, SeqCst);
        slot.letter_failures.end();
        slot.wake();
    }

    /// The present version, and the request that stores it.
    pub fn to_write(&self, index: i32) -> (u64, WriteState) {
        let core = self.core.lock();
        let start_offset = core.progress().start();
        let batches = core.progress().batches();
        let state_epoch = self.state_epoch;
        let leader_epoch = self.leader_epoch.get();
        (
            core.version(),
            WriteState { index, state_epoch, leader_epoch, start_offset, batches, ..WriteState::default() },
        )
    }
}

impl LeaderPartition {
    /// Whether this broker still leads in the epoch of the load.
    pub fn leads(&self) -> bool {
        self.partition.check_leader(Some(self.loaded.leader_epoch)).is_ok()
    }
}

/// Steps of one session at one time.
pub(super) struct PendingWrites<'a> {
    share_groups: &'a ShareGroups,
    pub step: Step,
    /// The share partitions that they have changed, and their versions afterwards.
    changed: BTreeMap<PartitionId, (LeaderPartition, u64)>,
}

impl PendingWrites<'_> {
    /// Lets the locks of a share partition expire, and takes a step in it.
    pub fn apply<T>(
        &mut self,
        source: &LeaderPartition,
        change: impl FnOnce(&mut SharePartition, &Step) -> T,
    ) -> T {
        let (result, new_version) = self.share_groups.change(source, &self.step, change);
        if let Some(version) = new_version {
            self.changed.insert((source.slot.key.topic, source.slot.key.index), (source.clone(), version));
        }
        result
    }

    /// Waits until the changes are stored (rule G4), as long as the request may. Returns the partitions whose
    /// changes are not.
    pub async fn wait_until_stored(self, time: RequestTimes) -> Vec<PartitionId> {
        let mut not_stored = Vec::new();
        for (id, (LeaderPartition { slot, loaded, .. }, version)) in self.changed {
            let has_ended = || (loaded.stored.load(SeqCst) >= version || loaded.is_dropped()).then_some(());
            slot.until(time, has_ended, || loaded.is_late()).await;

            loaded.late.fetch_max(version, SeqCst);
            // A dropped one counts even if the write has succeeded: its successor may have been loaded before
            // that.
            if loaded.stored.load(SeqCst) < version || loaded.is_dropped() {
                not_stored.push(id);
            }
        }
        not_stored
    }
}

impl ShareGroups {
    /// The rules of a group, now.
    pub(super) fn delivery_rules(&self, group: &str) -> DeliveryRules {
        let image = self.cx.image();
        let mut rules = self.cx.broker_config().groups.share.delivery_rules(image.group_config(group));
        rules.has_dead_letter_topic &= image.has_dead_letters();
        rules
    }

    pub(super) fn step(&self, group: &str, holder: LockOwner) -> Step {
        Step { holder, now: self.cx.clock.moment(), rules: self.delivery_rules(group) }
    }

    /// Begins steps of a session, now.
    pub(super) fn steps_of(&self, session: &Session) -> PendingWrites<'_> {
        let step = self.step(&session.group, session.holder);
        PendingWrites { share_groups: self, step, changed: BTreeMap::new() }
    }

    /// Lets the locks expire and takes a step. Also returns the version if it is new: that is then being
    /// stored.
    pub(super) fn change<T>(
        &self,
        source: &LeaderPartition,
        step: &Step,
        change: impl FnOnce(&mut SharePartition, &Step) -> T,
    ) -> (T, Option<u64>) {
        let next = |core: &SharePartition| core.next_to_read(step, &Acquisition::ANY_RECORD);
        let loaded = &source.loaded;
        let mut core = source.loaded.core.lock();
        let before = core.version();
        let next_before = next(&core);

        let may_expire = loaded.expiry.get() <= step.now;
        if may_expire {
            events::SHARE_RECORDS_EXPIRED.add(core.expire(step) as f64);
        }
        let result = change(&mut core, step);

        let version = (core.version() != before).then(|| core.version());
        let is_sooner = core.next_expiry().is_some_and(|at| loaded.expiry.set_if_earlier(at));
        let wakes = (may_expire || version.is_some()) && next(&core) != next_before;
        let given_up = core.take_discarded();
        drop(core);

        if wakes {
            Arc::clone(&source.slot.queue).wake_one();
        }
        if is_sooner {
            loaded.expires_sooner.notify_one();
        }
        if is_sooner || version.is_some() {
            self.report_given_up(&source.slot, &given_up);
            self.start_tasks(source);
        }
        (result, version)
    }

    fn report_given_up(&self, slot: &Slot, given_up: &[std::ops::Range<i64>]) {
        let Some(first) = given_up.first() else { return };
        let records: i64 = given_up.iter().map(|offsets| offsets.end - offsets.start).sum();
        events::SHARE_RECORDS_GIVEN_UP.add(records as f64);

        if let Some(kept_back) = self.lines.admit("given up", self.cx.clock.moment()) {
            warn!(
                partition = self.share_partition_name(&slot.key),
                first_offset = first.start,
                records,
                kept_back,
                "records were rejected or reached the limit of deliveries, and are given up: the group has \
                 no dead-letter topic"
            );
        }
    }

    /// Starts the tasks that have work and do not run.
    pub(super) fn start_tasks(&self, source: &LeaderPartition) {
        let Some(share_groups) = self.me.upgrade() else { return };
        let mut running = source.loaded.running.lock();
        for task in [Task::Store, Task::WriteDeadLetters, Task::Expire] {
            if !running.contains(&task) && self.has_work(&source.loaded, task) {
                running.push(task);
                task::spawn_on(&self.runtime, Arc::clone(&share_groups).run_task(source.clone(), task));
            }
        }
    }

    fn has_work(&self, loaded: &Loaded, task: Task) -> bool {
        let core = loaded.core.lock();
        match task {
            _ if loaded.is_dropped() => false,
            Task::Store => loaded.stored.load(SeqCst) < core.version(),
            _ if self.cx.stopping.is_cancelled() => false,
            Task::WriteDeadLetters => core.progress().has_dead_letters(),
            Task::Expire => loaded.expiry.get() < Moment::NEVER,
        }
    }

    async fn run_task(self: Arc<Self>, source: LeaderPartition, task: Task) {
        loop {
            let pause = match task {
                Task::Store => self.store(&source).await,
                Task::WriteDeadLetters => self.write_dead_letters(&source).await,
                Task::Expire => self.expire(&source).await,
            };

            if let Some(pause) = pause {
                let stops = self.cx.stopping.run_until_cancelled(tokio::time::sleep(pause)).await.is_none();
                if (stops && task == Task::Store) || !source.leads() {
                    source.loaded.set_dropped(&source.slot);
                } else if !stops {
                    self.load_if_due(&source.slot, &source.partition, false);
                }
            }

            let mut running = source.loaded.running.lock();
            if !self.has_work(&source.loaded, task) {
                return running.retain(|other| *other != task);
            }
        }
    }

    /// Waits until a lock or a pause may have ended, and ends those that have.
    async fn expire(&self, source: &LeaderPartition) -> Option<Duration> {
        let loaded = &source.loaded;
        let wait = (loaded.expiry.get() - self.cx.clock.moment()).min(CHECK_INTERVAL);
        let wait = tokio::time::timeout(wait, loaded.expires_sooner.notified());
        let _ = self.cx.stopping.run_until_cancelled(wait).await?;

        self.change(source, &self.step(&source.slot.key.group, LockOwner::NONE), |core, _| {
            loaded.expiry.set(core.next_expiry().unwrap_or(Moment::NEVER));
        });
        Some(Duration::ZERO)
    }

    /// Writes the present state once. Returns the pause before the next attempt, if one is needed.
    async fn store(&self, LeaderPartition { slot, loaded, .. }: &LeaderPartition) -> Option<Duration> {
        let (version, write) = loaded.to_write(slot.key.index);
        let mut pause = None;
        match self.ask_about(slot, write).await {
            Ok(_) => {
                slot.state_failures.end();
                if loaded.stored.swap(version, SeqCst) < loaded.late.load(SeqCst) {
                    slot.wake();
                }
            }
            // The coordinator has changed, or has replaced the state. The next attempt finds out which.
            Err(OTHER_STATE) => {}
            Err(error) if is_retriable(error) => {
                loaded.late.fetch_max(version, SeqCst);
                pause = Some(slot.state_failures.add(self.cx.clock.moment(), error.name().to_owned()));
            }
            Err(error) => {
                let partition = self.share_partition_name(&slot.key);
                info!(partition, cause = error.name(), "share partition dropped: its state was not stored");
                events::SHARE_PARTITIONS_DROPPED.count();
                loaded.set_dropped(slot);
            }
        }

        slot.changed.notify_waiters();
        pause
    }
}

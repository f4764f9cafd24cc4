//! One partition of this broker: its log, its role, and the code that connects them. [`leading`] has the leader's part, [`following`]
//! the follower's.

mod backup;
mod error;
mod following;
mod full;
mod invariants;
mod leading;
mod losses;
mod offline;
mod producer_queue;
mod reading;
mod roles;
#[cfg(test)]
mod tests;
mod tiered;
mod transition;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
pub use error::PartitionError;
use futures_util::future::{BoxFuture, Shared};
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, Clock, LeaderEpoch, Offset, PartitionEpoch, TopicId, TopicPartition};
use ketcd_log::{AppendInfo, Log};
use ketcd_tier::log_backup::LogRestore;
use ketcd_tier::{Tier, TierLeader};
pub use losses::{Losses, LossesSnapshot};
use parking_lot::{Mutex, RwLock};
pub use reading::Source;
pub use roles::Applied;
use tokio::sync::Notify;

use super::events::PartitionEvents;
use super::fetch_waiter::{FetchWaiter, FetchWaiters, PartitionKey};
use super::follower::EpochLog;
use super::leader::{HandOver, Leader, UnsettledChange};
use super::traffic::Traffic;

/// The role of this broker for the partition, from the metadata image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// This broker leads the partition.
    Leader {
        /// The leader epoch, which is stamped on every append (rule L2).
        epoch: LeaderEpoch,
    },
    /// Another broker leads it, or none does.
    NotLeader {
        /// The leader, if there is one.
        leader: Option<BrokerId>,
        /// The epoch known here.
        epoch: LeaderEpoch,
    },
}

impl Role {
    /// The leader epoch that the role belongs to.
    pub const fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Leader { epoch, .. } | Self::NotLeader { epoch, .. } => *epoch,
        }
    }
}

pub type Appended = Result<AppendInfo, PartitionError>;

/// When an append is acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct Acks {
    /// acks=all: when all in-sync replicas have the records, within this time. `None`: when the leader has them.
    pub all_within: Option<Duration>,
    /// How long the append may wait for the role to begin, e.g. while the log is recovered.
    pub role_timeout: Duration,
    /// The deadline of this broker's lease has passed: another leader may have been elected.
    pub lease_over: bool,
}

impl Acks {
    /// The longest wait for the role to begin. Kafka's clients have given up by then (`request.timeout.ms`).
    pub const ROLE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
    /// acks=1 on a broker whose session has not expired.
    pub const LEADER: Self =
        Self { all_within: None, role_timeout: Self::ROLE_TIMEOUT_MAX, lease_over: false };

    /// Makes acks=1 safe without a lease: the high watermark of a deposed leader does not move (rule L12).
    pub fn at_high_watermark(self, within: Duration) -> Self {
        if mutated(Mutation::L12BeforeHighWatermark) {
            return Self { lease_over: false, ..self };
        }
        Self { all_within: Some(within), ..self }
    }
}

/// One partition that this broker holds a replica of.
pub struct Partition {
    name: TopicPartition,
    topic_id: TopicId,
    log: Arc<Log>,
    tier: ArcSwapOption<Tier>,
    /// Each fetch asks each partition for its start, and this is cheaper to load than `tier`.
    has_had_tier: AtomicBool,
    log_restore: ArcSwapOption<LogRestore>,
    clock: Clock,
    /// Lock order: this one, then the log's locks, then `active`, then those of the waiting requests.
    assigned: RwLock<Assigned>,
    active: Mutex<ActiveRole>,
    /// Wakes requests that wait for a higher high watermark.
    committed: Notify,
    /// Fetches that read this partition.
    watches: FetchWaiters,
    /// Appended bytes that are not committed yet.
    uncommitted_bytes: AtomicI64,
    /// Whether it has appended as leader since the last [`Partition::begin_check_interval`].
    has_appends: AtomicBool,
    /// Whether it has ever taken acks=0 or 1 as the leader of a replicated partition.
    has_unreplicated_writes: AtomicBool,
    /// See [`Partition::has_missed`].
    compared_epoch: AtomicI32,
    waiting_appends: Arc<producer_queue::WaitingAppends>,
    partition_events: Arc<PartitionEvents>,
    traffic: Traffic,
    /// The losses of all replicas of this broker.
    losses: Arc<Losses>,
    /// See [`Partition::set_least_end`].
    least_end: Mutex<Option<Shared<BoxFuture<'static, Offset>>>>,
    /// The leader's last response has said that this follower may have missed a tombstone or marker.
    has_missed_removals: AtomicBool,
    me: Weak<Self>,
}

/// What the metadata image says about this replica.
struct Assigned {
    role: Role,
    partition_epoch: PartitionEpoch,
    /// This broker is in the ISR.
    in_sync: bool,
    /// As in the applied record.
    unclean_epoch: Option<LeaderEpoch>,
    reelected_epoch: Option<LeaderEpoch>,
    /// The newest epoch in which it led or followed since the start of this process; -1 if there is none.
    last_begun: LeaderEpoch,
    /// Set while the replica is offline: it then neither leads nor follows, whatever the image contains.
    offline_state: Option<offline::OfflineReplica>,
    /// An ISR change with an unknown outcome from the last leadership. It still counts if this broker leads again in the same epoch.
    unsettled: Option<Box<UnsettledChange>>,
    /// The last hand-over because of broken links (rule L15).
    hand_over: Option<Box<HandOver>>,
}

/// What this replica does in the epoch of [`Assigned::role`]. The leader's state is boxed because it is large and most replicas follow.
enum ActiveRole {
    /// Nothing yet: the log is not recovered, or an append of the previous role is in progress.
    Starting(Start),
    /// It leads as the only replica: a record is committed as soon as it is appended (rule L3 with one replica).
    Single,
    /// It leads a replicated partition.
    Leader(Box<Leader>),
    /// It follows the leader, if there is one.
    Follower {
        /// The leader's log start; `None` until its first response.
        leader_start: Option<Offset>,
    },
}

/// The role that begins next.
#[derive(Default)]
struct Start {
    /// The wait for the log. Its address also distinguishes this start from later ones.
    id: Arc<transition::RoleTransition>,
    /// `None`: it follows.
    leads: Option<Box<Applied>>,
    /// The role begins only when the log continues the manifest of this one (rule R6).
    waits_for: Option<Arc<TierLeader>>,
    /// The role begins only when the log has the records of this backup.
    restores: Option<Arc<LogRestore>>,
}

impl Partition {
    /// Creates a partition with its opened log; it has no role until [`Partition::apply`]. `partition_events` queues it when a change of its
    /// ISR is due.
    pub fn new(
        name: TopicPartition,
        topic_id: TopicId,
        log: Arc<Log>,
        clock: Clock,
        partition_events: Arc<PartitionEvents>,
        losses: Arc<Losses>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| {
            let partition = Weak::clone(me);
            // The log calls this in the order of its appends, also for those on a storage thread.
            log.on_append(move |log_end_offset, size_bytes| {
                if let Some(partition) = partition.upgrade() {
                    partition.appended(log_end_offset, size_bytes);
                }
            });
            let partition = Weak::clone(me);
            log.on_damage(move || {
                if let Some(partition) = partition.upgrade() {
                    // The broker task that takes the replica offline also repairs the log.
                    drop(partition.take_offline(partition.kind_of_damage()));
                }
            });
            Self {
                name,
                topic_id,
                log,
                tier: ArcSwapOption::empty(),
                has_had_tier: AtomicBool::new(false),
                log_restore: ArcSwapOption::empty(),
                clock,
                assigned: RwLock::new(Assigned {
                    role: Role::NotLeader { leader: None, epoch: LeaderEpoch(-1) },
                    partition_epoch: PartitionEpoch(-1),
                    in_sync: false,
                    unclean_epoch: None,
                    reelected_epoch: None,
                    last_begun: LeaderEpoch(-1),
                    offline_state: None,
                    unsettled: None,
                    hand_over: None,
                }),
                active: Mutex::new(ActiveRole::Starting(Start::default())),
                committed: Notify::new(),
                watches: FetchWaiters::default(),
                uncommitted_bytes: AtomicI64::new(0),
                has_appends: AtomicBool::new(false),
                has_unreplicated_writes: AtomicBool::new(false),
                compared_epoch: AtomicI32::new(-1),
                waiting_appends: Arc::default(),
                partition_events,
                traffic: Traffic::default(),
                losses,
                least_end: Mutex::default(),
                has_missed_removals: AtomicBool::new(false),
                me: Weak::clone(me),
            }
        })
    }

    pub(super) fn downgrade(&self) -> Weak<Self> {
        Weak::clone(&self.me)
    }

    /// Its topic and index.
    pub const fn name(&self) -> &TopicPartition {
        &self.name
    }

    pub const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// Its topic id and index.
    pub const fn id(&self) -> (TopicId, i32) {
        (self.topic_id, self.name.partition)
    }

    /// Counters of produced and fetched data.
    pub const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub const fn log(&self) -> &Arc<Log> {
        &self.log
    }

    pub fn role(&self) -> Role {
        self.assigned.read().role
    }

    /// The newest epoch of the log and the epoch of the image, if the log's is newer: every epoch was in etcd before it was in a log,
    /// so etcd was restored to an earlier state. `None` while the log is not recovered.
    pub fn rolled_back(&self) -> Option<(LeaderEpoch, LeaderEpoch)> {
        self.rolled_back_to(self.role().epoch())
    }

    fn rolled_back_to(&self, now: LeaderEpoch) -> Option<(LeaderEpoch, LeaderEpoch)> {
        if !self.log.is_recovered() {
            return None;
        }
        let seen = self.log.latest_epoch()?;
        (LeaderEpoch(0) <= now && now < seen && !mutated(Mutation::E13Believes)).then_some((seen, now))
    }

    /// The leader and its epoch, if another broker leads.
    pub fn following(&self) -> Option<(BrokerId, LeaderEpoch)> {
        match self.role() {
            Role::NotLeader { leader: Some(leader), epoch } => Some((leader, epoch)),
            _ => None,
        }
    }

    /// The partition epoch of the applied record; -1 before the first.
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.assigned.read().partition_epoch
    }

    /// Checks that this broker leads, and that `current_leader_epoch` of a request is the current one.
    pub fn check_leader(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, PartitionError> {
        self.check_leader_in(&self.assigned.read(), current_leader_epoch)
    }

    fn check_leader_in(
        &self,
        assigned: &Assigned,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, PartitionError> {
        check_epoch(current_leader_epoch, assigned.role.epoch())?;
        match assigned.role {
            Role::Leader { epoch } => Ok(epoch),
            Role::NotLeader { .. } => Err(self.not_leader(&assigned.role)),
        }
    }

    fn not_leader(&self, role: &Role) -> PartitionError {
        let (leader, epoch) = match role {
            Role::NotLeader { leader, epoch } => (*leader, *epoch),
            Role::Leader { epoch } => (None, *epoch),
        };
        PartitionError::NotLeader { partition: self.name.clone(), leader, epoch }
    }

    /// Calls `look` with the leader's core, if this broker leads a replicated partition.
    pub fn with_leader<T>(&self, read: impl FnOnce(&Leader) -> T) -> Option<T> {
        match &*self.active.lock() {
            ActiveRole::Leader(leader) => Some(read(leader)),
            _ => None,
        }
    }

    /// Adds this partition to the changes of `watch`, under the name `key`, after every change that concerns it: new records, a new high
    /// watermark, and a change of the role or the image.
    #[inline]
    pub fn watch(&self, watch: &Arc<FetchWaiter>, key: &PartitionKey) {
        self.watches.add(watch, key);
    }

    /// Wakes all fetches and acknowledgements that wait for this partition.
    fn end_waits(&self) {
        self.committed.notify_waiters();
        self.watches.role_changed();
    }

    /// Ends the role permanently: the topic is deleted or the broker stops.
    pub fn close(&self) {
        self.end_role(self.assigned.write());
    }
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partition")
            .field("name", &self.name)
            .field("role", &self.role())
            .finish_non_exhaustive()
    }
}

impl EpochLog for Log {
    fn log_end(&self) -> Offset {
        self.log_end_offset()
    }

    fn latest_epoch(&self) -> Option<LeaderEpoch> {
        Self::latest_epoch(self)
    }

    fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.end_offset_for_epoch(epoch)
    }
}

/// Checks that a request has the current leader epoch (rule L8); `None`: the request has no epoch.
#[inline]
fn check_epoch(got: Option<LeaderEpoch>, current: LeaderEpoch) -> Result<(), PartitionError> {
    match got {
        Some(got) if got < current => Err(PartitionError::FencedLeaderEpoch { got, current }),
        Some(got) if got > current => Err(PartitionError::UnknownLeaderEpoch { got, current }),
        _ => Ok(()),
    }
}

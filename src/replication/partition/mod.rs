//! This broker's replica of one partition: its log, its role, and the code that connects the two.
//!
//! The role comes from the *partition record*, which is the partition's state in etcd: its leader, leader
//! epoch, ISR and eligible leader replicas (ELR). The broker reads that record from its *image*, the copy of
//! the metadata in its memory. A role is first *assigned*, which ends the previous role at once. The role
//! *begins* when the log is ready for it, and only then does the replica append records.
//!
//! For example, this broker leads in epoch 4, and a storage thread is still writing offset 99. A new image
//! makes the broker the leader of epoch 5. [`Partition::apply`] assigns that role, so requests that wait for
//! an acknowledgement in epoch 4 fail, and new appends wait. When offset 99 is written, [`Partition::ready`]
//! begins the role, and epoch 5 starts at offset 100.
//!
//! | files | subject |
//! |---|---|
//! | `roles.rs`, `invariants.rs` | assigning and beginning roles; the checks of debug builds |
//! | `transition.rs`, `producer_queue.rs` | requests that wait for a role to begin |
//! | `leading.rs`, `following.rs`, `reading.rs` | the work of a leader and of a follower; consumers' reads |
//! | `offline.rs`, `full.rs`, `losses.rs` | replicas with a failed disk, a full disk or lost records |
//! | `compared.rs` | the report for an election that compares logs |
//! | `tiered.rs`, `backup.rs` | partitions that have records in the bucket of tiered storage |
//! | `mirror.rs` | the log start offset of a mirror |

mod backup;
mod compared;
mod error;
mod following;
mod full;
mod invariants;
mod leading;
mod losses;
mod mirror;
mod offline;
mod producer_queue;
mod reading;
mod roles;
#[cfg(test)]
mod tests;
mod tiered;
mod transition;
mod trims;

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
use ketcd_tier::{RemoteStorage, Tier, TierLeader};
pub use losses::{Losses, LossesSnapshot};
use parking_lot::{Mutex, RwLock};
pub use reading::Source;
pub use roles::Applied;
use tokio::sync::Notify;

use super::events::PartitionEvents;
use super::fetch_waiter::{FetchWaiter, FetchWaiters, GroupWaiter, PartitionKey};
use super::follower::EpochLog;
use super::leader::{HandOver, Leader, UnsettledChange};
use super::traffic::Traffic;

/// The role that the metadata image assigns to this broker for a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// This broker leads the partition.
    Leader {
        /// The leader epoch, which is stamped on every append (rule L2).
        epoch: LeaderEpoch,
    },
    /// Another broker leads the partition, or no broker does.
    NotLeader {
        /// The broker to fetch from. It is `None` if the partition has no leader, and also while this replica
        /// must not follow, for example because it is offline.
        leader: Option<BrokerId>,
        /// The leader epoch of the applied partition record, or -1 if no record is applied.
        epoch: LeaderEpoch,
    },
}

impl Role {
    /// Returns the leader epoch that the role belongs to.
    pub const fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Leader { epoch, .. } | Self::NotLeader { epoch, .. } => *epoch,
        }
    }
}

/// The result of an append to a partition that this broker leads.
pub type Appended = Result<AppendInfo, PartitionError>;

/// The conditions under which an append is acknowledged, and its time limits.
#[derive(Debug, Clone, Copy)]
pub struct Acks {
    /// With acks=all, the time within which all in-sync replicas must have the records. With `None`, the
    /// append is acknowledged as soon as the leader has the records.
    pub all_within: Option<Duration>,
    /// How long the append may wait for the role to begin, for example while the log is recovered.
    pub role_timeout: Duration,
    /// Whether the deadline of this broker's lease in etcd has passed, so that another leader may have been
    /// elected.
    pub lease_over: bool,
}

impl Acks {
    /// The longest time that an append waits for the role to begin. Kafka's clients have given up by then
    /// (`request.timeout.ms`).
    pub const ROLE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
    /// The conditions of acks=1 on a broker whose session in etcd has not expired.
    pub const LEADER: Self =
        Self { all_within: None, role_timeout: Self::ROLE_TIMEOUT_MAX, lease_over: false };

    /// Makes an append with acks=1 wait for the high watermark, for at most `within`. That is safe without a
    /// lease: if another broker has taken over, the followers fetch there, and the high watermark of this
    /// leader does not move (rule L12).
    pub fn at_high_watermark(self, within: Duration) -> Self {
        if mutated(Mutation::L12BeforeHighWatermark) {
            return Self { lease_over: false, ..self };
        }
        Self { all_within: Some(within), ..self }
    }
}

/// This broker's replica of one partition, with its log and its role.
pub struct Partition {
    name: TopicPartition,
    topic_id: TopicId,
    log: Arc<Log>,
    /// The part of the partition that is in the bucket, if the topic is tiered.
    tier: ArcSwapOption<Tier>,
    /// Whether `tier` has ever been set. Each fetch asks each of its partitions for the start offset, and
    /// this flag is cheaper to load than `tier`.
    has_had_tier: AtomicBool,
    /// Whether the log has had an append in this process, in any role.
    has_grown: AtomicBool,
    /// The backup in the bucket from which a new leader may have to complete its log.
    log_restore: ArcSwapOption<LogRestore>,
    /// See [`Partition::note_records_in_bucket`].
    bucket_with_records: ArcSwapOption<RemoteStorage>,
    clock: Clock,
    /// The assigned role. Its lock is called the *role lock*.
    ///
    /// A leader or follower holds the lock for reading from its check of the role until the log has queued
    /// its append or truncation. A change of the role holds the lock for writing. So no append of an old
    /// epoch is queued after the role has changed (rules L11, F7). An append that was queued earlier may
    /// still be running, and the next role begins only when that append is done.
    ///
    /// Lock order: first this lock, then the locks of the log, then `active`, then the locks of the waiting
    /// requests.
    assigned: RwLock<Assigned>,
    /// What the replica does in its assigned role.
    ///
    /// The variant changes only while the role lock is held for writing. A thread that holds both locks can
    /// rely on these invariants, which debug builds check after each change of the role and each applied
    /// image:
    ///
    /// - The assigned role is [`Role::Leader`] if and only if this is `Single`, `Leader`, or `Starting` with
    ///   [`Start::leads`] set.
    /// - The state in `Leader`, and the partition record in [`Start::leads`], have the leader epoch of the
    ///   assigned role.
    ///
    /// Without the role lock, the two fields may belong to different roles. A replica of the variant
    /// `Follower` need not have a leader: an offline or closed replica has that variant too.
    ///
    /// A leader advances the high watermark under this lock. The high watermark in `Leader` begins at or
    /// below the log end offset, and never goes back (rule L3). Debug builds check both. The log's own high
    /// watermark can differ from it: that value also rises with the log start offset, and it falls when the
    /// log is truncated or loses its end, which happens without this lock.
    active: Mutex<ActiveRole>,
    /// Wakes the requests that wait for a change of the high watermark, the role or a follower's log start
    /// offset.
    committed: Notify,
    /// The fetches that wait for changes of this partition.
    watches: FetchWaiters,
    /// An estimate of the appended bytes that are not committed yet. Waiting fetches use it to decide whether
    /// enough bytes have arrived.
    uncommitted_bytes: AtomicI64,
    /// Whether the replica has appended as the leader of a replicated partition since the last call of
    /// [`Partition::begin_check_interval`].
    has_appends: AtomicBool,
    /// Whether this process has ever accepted a write with acks=0 or acks=1 as the leader of this partition
    /// while it was replicated (rule L15).
    has_unreplicated_writes: AtomicBool,
    /// The last epoch in which this process led the partition, or found that the leader has all records of
    /// this log. It is -1 before that, and after a restore of etcd. [`Partition::has_missed`] reads it.
    compared_epoch: AtomicI32,
    waiting_appends: Arc<producer_queue::WaitingAppends>,
    partition_events: Arc<PartitionEvents>,
    traffic: Traffic,
    /// The lost records of all replicas of this broker. All partitions share this value.
    losses: Arc<Losses>,
    /// The offset that the log must reach before the next leadership begins. [`Partition::set_least_end`]
    /// sets it, and the beginning of a leadership clears it.
    least_end: Mutex<Option<Shared<BoxFuture<'static, Offset>>>>,
    /// Whether the leader's last response said that this follower may have missed a tombstone or a
    /// transaction marker (rule F9).
    has_missed_removals: AtomicBool,
    me: Weak<Self>,
}

/// What the metadata image says about this replica, and the state that has to outlast a role.
struct Assigned {
    /// The assigned role, which may not have begun yet.
    ///
    /// Invariant: the pair of its leader epoch and `partition_epoch` never goes back, because older partition
    /// records are ignored (rules E14, F7). The exception is a restore of etcd, after which
    /// [`Partition::note_restore`] sets both to -1.
    ///
    /// The role need not be the one that the record names. A replica neither leads nor follows while it is
    /// offline or closed, or if its log has a newer leader epoch than the record (rule E13).
    role: Role,
    /// The partition epoch of the applied partition record, or -1 if no record is applied.
    partition_epoch: PartitionEpoch,
    /// Whether the applied partition record has this broker in the ISR.
    in_sync: bool,
    /// The epoch of the last election whose winner may have lacked acknowledged records, according to the
    /// applied partition record.
    unclean_epoch: Option<LeaderEpoch>,
    /// The last epoch in which a leader succeeded itself with a new registration, according to the applied
    /// partition record.
    reelected_epoch: Option<LeaderEpoch>,
    /// The epoch of the last role that has begun in this process, or -1 if none has. It is at most the epoch
    /// of `role`, except between a restore of etcd and the beginning of the next role.
    last_begun: LeaderEpoch,
    /// The reason and the progress of a replica that is offline.
    ///
    /// Invariant: while this is set, `role` is [`Role::NotLeader`] without a leader, whatever the image says.
    /// Debug builds check that.
    offline_state: Option<offline::OfflineReplica>,
    /// An ISR change of the last leadership whose outcome is unknown. It still counts if this broker leads
    /// again in the same epoch.
    unsettled: Option<Box<UnsettledChange>>,
    /// The last time that this replica handed its leadership over because its links to the followers were
    /// broken (rule L15).
    hand_over: Option<Box<HandOver>>,
}

/// What this replica does in the epoch of [`Assigned::role`]. The leader's state is boxed because it is large
/// and most replicas follow.
enum ActiveRole {
    /// The role has not begun, for example because the log is not recovered, or because an append of the
    /// previous role is in progress.
    Starting(Start),
    /// The replica leads and is the only replica, so a record is committed as soon as it is appended (rule L3
    /// with one replica).
    Single,
    /// The replica leads a partition that has other replicas.
    Leader(Box<Leader>),
    /// The replica does not lead. It follows the leader if the assigned role names a leader.
    Follower {
        /// The leader's log start offset, or `None` until the leader's first response.
        leader_start: Option<Offset>,
    },
}

/// A role that is assigned and has not begun yet.
///
/// Invariant: `waits_for` and `restores` are set only if `leads` is set. Debug builds check that.
#[derive(Default)]
struct Start {
    /// The wait for the log, which all requests share. Its address also distinguishes this start from later
    /// starts.
    id: Arc<transition::RoleTransition>,
    /// The metadata with which the replica will lead, or `None` if it will not lead.
    leads: Option<Box<Applied>>,
    /// If this is set, the role begins only when the log continues the records that this tier leader's
    /// manifest lists (rule R6).
    waits_for: Option<Arc<TierLeader>>,
    /// If this is set, the role begins only when the log has been compared with this backup, and has got the
    /// records that it lacked.
    restores: Option<Arc<LogRestore>>,
}

impl Partition {
    /// Creates a partition for an opened log. The partition has no role until [`Partition::apply`] is called.
    /// It adds itself to `partition_events` when it needs work from the broker, such as a change of its ISR.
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
            // The log calls this listener in the order of its appends, also for appends that run on a storage
            // thread.
            log.on_append(move |log_end_offset, size_bytes| {
                if let Some(partition) = partition.upgrade() {
                    partition.appended(log_end_offset, size_bytes);
                }
            });
            let partition = Weak::clone(me);
            log.on_damage(move |missing| {
                if let Some(partition) = partition.upgrade() {
                    // The receiver is not needed: the replica's life observes it, and repairs its log.
                    drop(partition.take_offline(crate::OfflineReason::of_damage(missing)));
                }
            });
            Self {
                name,
                topic_id,
                log,
                tier: ArcSwapOption::empty(),
                has_had_tier: AtomicBool::new(false),
                has_grown: AtomicBool::new(false),
                log_restore: ArcSwapOption::empty(),
                bucket_with_records: ArcSwapOption::empty(),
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

    /// Returns the topic name and the partition index.
    pub const fn name(&self) -> &TopicPartition {
        &self.name
    }

    pub const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// Returns the topic id and the partition index.
    pub const fn id(&self) -> (TopicId, i32) {
        (self.topic_id, self.name.partition)
    }

    /// Returns the counters of the data that was produced to this partition and fetched from it.
    pub const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub const fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Returns the assigned role, which may not have begun yet. [`Partition::ready`] waits for its beginning.
    pub fn role(&self) -> Role {
        self.assigned.read().role
    }

    /// Returns the newest leader epoch of the log and the leader epoch of the applied partition record, if
    /// the log's epoch is newer. Every epoch is in etcd before it is in a log, so this shows that etcd was
    /// restored to an earlier state (rule E13). Returns `None` while the log is not recovered.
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

    /// Returns the leader and its epoch, if this replica's role is to follow another broker.
    pub fn following(&self) -> Option<(BrokerId, LeaderEpoch)> {
        match self.role() {
            Role::NotLeader { leader: Some(leader), epoch } => Some((leader, epoch)),
            _ => None,
        }
    }

    /// Returns the partition epoch of the applied partition record, or -1 if no record is applied.
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.assigned.read().partition_epoch
    }

    /// Checks that this broker leads, and that a request's `current_leader_epoch`, if it has one, is the
    /// current leader epoch (rule L8). Returns the current leader epoch.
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

    /// Calls `read` with the leader's state, if this broker has begun to lead a replicated partition. Appends
    /// wait for `read`, so it must be short.
    pub fn with_leader<T>(&self, read: impl FnOnce(&Leader) -> T) -> Option<T> {
        match &*self.active.lock() {
            ActiveRole::Leader(leader) => Some(read(leader)),
            _ => None,
        }
    }

    /// Subscribes the fetch `watch` to this partition. The partition then adds `key` to the fetch's list of
    /// changed partitions after every change that concerns the fetch: new records, a new high watermark, or a
    /// change of the role or the image.
    #[inline]
    pub fn watch(&self, watch: &Arc<FetchWaiter>, key: &PartitionKey) {
        self.watches.add(watch, key);
    }

    /// Subscribes the fetches of a share group to this partition, until `group` is dropped.
    pub fn watch_as_group(&self, group: &Arc<impl GroupWaiter + 'static>) {
        self.watches.add_group(group);
    }

    /// Wakes all fetches and acknowledgements that wait for this partition.
    fn end_waits(&self) {
        self.committed.notify_waiters();
        self.watches.role_changed();
    }

    /// Ends the role, because the topic is deleted, the replica has moved away or the broker stops. The
    /// replica neither leads nor follows unless [`Partition::apply`] is called again.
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

/// Checks that a request has the current leader epoch (rule L8). A request without an epoch passes.
#[inline]
fn check_epoch(got: Option<LeaderEpoch>, current: LeaderEpoch) -> Result<(), PartitionError> {
    match got {
        Some(got) if got < current => Err(PartitionError::FencedLeaderEpoch { got, current }),
        Some(got) if got > current => Err(PartitionError::UnknownLeaderEpoch { got, current }),
        _ => Ok(()),
    }
}

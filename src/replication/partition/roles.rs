//! Assigns the role that the metadata image gives to a replica, and begins and ends roles.
//!
//! A change of the role has two steps. `take_role` ends the old role and assigns the new role at once.
//! `begin` lets the new role work when the log is ready: the log is recovered, no append of the old role is
//! in progress, and a leader's log has caught up with the bucket. If there is nothing to wait for, the second
//! step follows immediately. Otherwise a caller of [`Partition::ready`] takes it.
//!
//! For example, a leader of epoch 4 is still writing offset 99 when it becomes a follower in epoch 5. If it
//! fetched at once, it would ask for offset 99 and then find its own record at that offset. So it begins to
//! follow only when its log ends at 100.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ketcd_base::error;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, MaybeFuture, PartitionEpoch};
use ketcd_log::Unusable;
use ketcd_metadata::image::{ClusterImage, PartitionImage, ReplicaEntry};
use parking_lot::RwLockWriteGuard;

use super::transition::RoleTransition;
use super::{ActiveRole, Assigned, Partition, Role, Start};
use crate::leader::{Leader, Rules};
use crate::members;

/// The message that is logged when a log has a newer leader epoch than etcd ([`Partition::rolled_back`]).
const ROLLED_BACK: &str = "etcd knows an older leader epoch than this log: it was restored from a backup. \
    The replica neither leads nor follows before a new leader epoch begins: `ketcd meta restore` brings \
    the newer metadata back, or accepts the older";

/// The metadata and the settings from which [`Partition::apply`] derives the role of one replica.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The partition record: the leader, the epochs, the replicas and the ISR.
    pub state: Arc<PartitionImage>,
    /// The metadata image that contains `state`.
    pub image: Arc<ClusterImage>,
    /// This broker and its broker epoch.
    pub me: ReplicaEntry,
    /// The settings that apply if this broker leads.
    pub rules: Rules,
}

impl Applied {
    /// Returns whether this broker has the only replica. Any registration of this broker may lead then.
    fn is_single(&self) -> bool {
        self.state.replicas.as_slice() == [self.me.id]
    }

    /// Returns whether this broker is registered, and the leader in the partition record is not.
    fn could_be_elected(&self) -> bool {
        self.image.is_registered(self.me)
            && !self.state.leader.is_some_and(|leader| self.image.is_registered(leader))
    }
}

impl ActiveRole {
    /// Returns whether the replica leads as the only replica, or will do so when its role begins.
    fn is_single(&self) -> bool {
        match self {
            Self::Starting(Start { leads: Some(applied), .. }) => applied.is_single(),
            active => matches!(active, Self::Single),
        }
    }

    /// Returns the registration with which this broker leads a replicated partition, or will lead it when the
    /// role begins.
    fn leads_as(&self) -> Option<ReplicaEntry> {
        match self {
            Self::Leader(leader) => Some(leader.me),
            Self::Starting(Start { leads, .. }) => {
                leads.as_ref().filter(|applied| !applied.is_single()).map(|applied| applied.me)
            }
            _ => None,
        }
    }
}

impl Partition {
    /// Assigns the role that this broker has in the image, and returns whether the role has changed. A
    /// partition record that is older than the applied record is ignored (rules E14, F7). A new role serves
    /// requests when [`Partition::ready`] has returned.
    ///
    /// A process leads only if the record names its own registration (rule E3), so [`Applied::me`] includes
    /// the broker epoch. If the partition has a single replica, no other broker can have led in between, so
    /// any registration of this broker may lead.
    pub fn apply(&self, applied: &Applied) -> bool {
        let partition = &applied.state;
        let me = applied.me;
        let single = applied.is_single();
        let leads = partition.leader.is_some_and(|leader| {
            leader.id == me.id && (leader.epoch == me.epoch || single || mutated(Mutation::E3LeadsOn))
        });
        // Only the partition record makes a leader. A valid lease does not, and neither does a ballot, the
        // transaction with which a broker tries to elect itself (rule E5).
        let leads = leads || (mutated(Mutation::E5LeaseIsProof) && applied.could_be_elected());
        // A log that may be behind the bucket must be compared with the manifest first (rule R6). That is
        // impossible while the tier's metadata cannot be read.
        let leads = leads
            && !(self.tier.load().is_some()
                && self.is_tier_unknown(applied)
                && self.may_be_behind_bucket(applied));

        let epoch = partition.leader_epoch;
        let role = if leads {
            Role::Leader { epoch }
        } else {
            let topic = applied.image.topics.get(&self.topic_id);
            let waits = topic.is_some_and(|topic| members::waits_for_logs(&applied.image, topic, partition));
            // An earlier registration of this broker is not a leader to fetch from.
            let leader = partition.leader.map(|leader| leader.id).filter(|leader| *leader != me.id && !waits);
            Role::NotLeader { leader, epoch }
        };

        let mut assigned = self.assigned.write();
        let is_older = (epoch, partition.partition_epoch) < (assigned.role.epoch(), assigned.partition_epoch);
        if is_older && !mutated(Mutation::F7OldEpoch) {
            return self.ends_with_registration(assigned, me);
        }

        let role = match &mut assigned.offline_state {
            Some(offline_state) => {
                offline_state.applied = true;
                self.partition_events.busy.add(self);
                Role::NotLeader { leader: None, epoch }
            }
            None => role,
        };
        assigned.partition_epoch = partition.partition_epoch;
        assigned.unclean_epoch = partition.unclean_epoch;
        assigned.reelected_epoch = partition.reelected_epoch;
        assigned.in_sync = partition.isr.iter().any(|entry| entry.id == me.id);
        if let Some(election) = partition.unclean_epoch
            && assigned.in_sync
            && partition
                .leader
                .is_some_and(|leader| leader.id != me.id && applied.image.is_registered(leader))
        {
            self.report_unrepaired_loss(election);
        }

        let leads_alone = single && matches!(role, Role::Leader { .. });
        let is_same_role = assigned.role == role && self.active.lock().is_single() == leads_alone;
        if is_same_role && !self.must_compare_again(applied) {
            // The role stays, but tiering may have been enabled for the topic.
            if matches!(role, Role::Leader { .. })
                && let Some(leader) = self.lead_tier(applied)
                && self.starting().is_none()
            {
                leader.begin();
            }
            self.observe_tier_offsets(applied);
            self.observe(applied);
            self.debug_assert_invariants(&assigned);
            return false;
        }

        let leads = matches!(role, Role::Leader { .. }).then(|| applied.clone());
        self.take_role(assigned, role, leads);
        true
    }

    /// Ends a leadership that belongs to an earlier registration of this broker (rule E3), and returns
    /// whether there was such a leadership. After etcd was restored from a backup, its partition record is
    /// older than the applied record and is ignored, so nothing else would end the leadership.
    fn ends_with_registration(&self, assigned: RwLockWriteGuard<'_, Assigned>, me: ReplicaEntry) -> bool {
        let leads_as = self.active.lock().leads_as();
        if leads_as.is_none_or(|leads_as| leads_as == me) || mutated(Mutation::E3LeadsOn) {
            return false;
        }
        self.end_role(assigned);
        true
    }

    /// Ends the role after a restore of etcd, and forgets the applied epochs. The next partition record is
    /// then accepted even if it comes from a backup and is older than the last record.
    pub fn note_restore(&self) {
        self.compared_epoch.store(-1, Ordering::Relaxed);
        let mut assigned = self.assigned.write();
        assigned.partition_epoch = PartitionEpoch(-1);
        self.take_role(assigned, Role::NotLeader { leader: None, epoch: LeaderEpoch(-1) }, None);
    }

    /// Ends the role and keeps its epoch. The replica neither leads nor follows until it gets the next role.
    pub(super) fn end_role(&self, assigned: RwLockWriteGuard<'_, Assigned>) {
        let role = Role::NotLeader { leader: None, epoch: assigned.role.epoch() };
        self.take_role(assigned, role, None);
    }

    /// Ends the current role and assigns `role`. The new role begins now if the log is ready, and otherwise
    /// in [`Partition::ready`]. `leads` must be set if and only if `role` is [`Role::Leader`].
    fn take_role(&self, mut assigned: RwLockWriteGuard<'_, Assigned>, role: Role, leads: Option<Applied>) {
        // The old role ends first, so that its waiting requests fail from here on (rule L11).
        self.tier().inspect(|tier| tier.resign());

        let waits_for = leads.as_ref().and_then(|applied| {
            let tier = self.lead_tier(applied)?;
            self.may_be_behind_bucket(applied).then_some(tier)
        });
        let restores = leads.as_ref().and_then(|applied| self.due_restore(applied));
        let must_trim = leads.as_ref().is_some_and(|applied| self.due_trim(applied).is_some());
        let is_ready =
            waits_for.is_none() && restores.is_none() && !must_trim && self.least_end.lock().is_none();

        let start = Start { id: Arc::default(), leads: leads.map(Box::new), waits_for, restores };
        let id = Arc::clone(&start.id);
        let before = std::mem::replace(&mut *self.active.lock(), ActiveRole::Starting(start));
        if let ActiveRole::Leader(leader) = before {
            assigned.unsettled = leader.unsettled().map(Box::new);
            if let Some(hand_over) = leader.hand_over() {
                assigned.hand_over = Some(Box::new(hand_over));
            }
        }
        assigned.role = role;
        self.debug_assert_invariants(&assigned);
        drop(assigned);

        if is_ready && self.log.is_recovered() && self.is_settled() {
            self.begin(&id);
        }
        self.end_waits();
    }

    /// Passes a newer image to a role that has not changed.
    fn observe(&self, applied: &Applied) {
        let mut active = self.active.lock();
        match &mut *active {
            ActiveRole::Starting(Start { leads: Some(leads), .. }) => **leads = applied.clone(),
            ActiveRole::Leader(leader) => {
                let awaits_fetch =
                    leader.observe(&applied.state, &applied.image, applied.rules, self.clock.moment());
                self.advance(leader);
                drop(active);
                // DeleteRecords may be waiting for a follower that has just left the ISR or stopped.
                self.committed.notify_waiters();
                self.request_isr_check();
                if awaits_fetch {
                    self.watches.offsets_changed(true);
                }
            }
            ActiveRole::Single if self.tier().is_some() => self.request_isr_check(),
            _ => {}
        }
    }

    /// Queues this partition for a check of its ISR.
    pub fn request_isr_check(&self) {
        let is_busy = self.log.is_open() || self.has_appends.load(Ordering::Relaxed);
        if is_busy { &self.partition_events.busy } else { &self.partition_events.idle }.add(self);
    }

    /// Waits until the role has begun: the log is recovered after an unclean shutdown (rule B3), all appends
    /// of an earlier role are done, and the log continues the records in the bucket (rule R6). Usually
    /// returns immediately.
    pub fn ready(self: &Arc<Self>) -> MaybeFuture<Result<(), Unusable>> {
        let Some(mut id) = self.starting() else { return MaybeFuture::Ready(Ok(())) };
        let mut settled = match self.settle(&id) {
            MaybeFuture::Ready(settled) => return MaybeFuture::Ready(settled.map(|()| self.begin(&id))),
            MaybeFuture::Pending(settled) => settled,
        };
        let this = Arc::clone(self);
        MaybeFuture::Pending(Box::pin(async move {
            loop {
                settled.await?;
                this.begin(&id);
                // The role may have changed meanwhile.
                let Some(next) = this.starting() else { return Ok(()) };
                id = next;
                settled = Box::pin(this.settle(&id).into_future());
            }
        }))
    }

    /// Returns whether the assigned role has not begun yet, so that a request must call [`Partition::ready`]
    /// first.
    #[inline]
    pub fn is_role_starting(&self) -> bool {
        matches!(*self.active.lock(), ActiveRole::Starting(_))
    }

    /// Returns the id of the start that is in progress, or `None` if the role has begun.
    pub(super) fn starting(&self) -> Option<Arc<RoleTransition>> {
        match &*self.active.lock() {
            ActiveRole::Starting(start) => Some(Arc::clone(&start.id)),
            _ => None,
        }
    }

    /// Waits until the log is ready for the role that the start `id` will begin.
    fn settle(self: &Arc<Self>, id: &Arc<RoleTransition>) -> MaybeFuture<Result<(), Unusable>> {
        let waits_for = match &*self.active.lock() {
            ActiveRole::Starting(start) if Arc::ptr_eq(&start.id, id) => {
                let trim = start.leads.as_ref().and_then(|applied| self.due_trim(applied));
                (start.waits_for.clone(), start.restores.clone(), trim)
            }
            _ => (None, None, None),
        };
        // Until the role has begun, every caller waits for the appends of the earlier role: no caller may
        // begin the role while others still wait.
        let settle_log = || match waits_for {
            (Some(leader), ..) => {
                MaybeFuture::Pending(Box::pin(Arc::clone(self).catch_up_with_bucket(leader)))
            }
            (_, Some(restore), _) => {
                MaybeFuture::Pending(Box::pin(Arc::clone(self).append_backup(restore, Arc::downgrade(id))))
            }
            (.., Some(before)) => {
                MaybeFuture::Pending(Box::pin(Arc::clone(self).repeat_trim(before, Arc::downgrade(id))))
            }
            _ if self.is_settled() => self.log.ready(),
            _ => self.log.settled(),
        };
        id.join(|| self.then_skip_to_least_end(settle_log(), id))
    }

    /// Returns whether all appends of earlier roles are done. They were queued under the role lock, but a
    /// storage thread may still be writing them.
    fn is_settled(&self) -> bool {
        self.log.is_settled() || mutated(Mutation::L1Unsettled)
    }

    /// Begins the assigned role, if the start `id` is still in progress. The log must be ready for the role.
    fn begin(&self, id: &Arc<RoleTransition>) {
        let mut assigned = self.assigned.write();
        let mut leads = match &*self.active.lock() {
            ActiveRole::Starting(start) if Arc::ptr_eq(&start.id, id) => start.leads.as_deref().cloned(),
            _ => return,
        };

        let epoch = assigned.role.epoch();
        if let Some((seen, now)) = self.rolled_back_to(epoch) {
            // As leader, the replica would use an epoch twice. As follower, it would truncate acknowledged
            // records (rule E13).
            error!(partition = %self.name, %seen, %now, "{ROLLED_BACK}");
            self.partition_events.troubled.add(self);
            assigned.role = Role::NotLeader { leader: None, epoch };
            self.tier().inspect(|tier| tier.resign());
            leads = None;
        }

        if leads.is_some() {
            self.log.begin_epoch(epoch); // rule L1
            self.compared_epoch.store(epoch.get(), Ordering::Relaxed);
            *self.least_end.lock() = None;
            self.report_loss();
        }
        assigned.last_begun = epoch;

        // Requests see the new role only after its offsets are set, because the latest offset of ListOffsets
        // must not go back (rule C2).
        let log_end = self.log.log_end_offset();
        let mut active = self.active.lock();
        *active = match leads {
            None => ActiveRole::Follower { leader_start: None },
            Some(applied) if applied.is_single() => {
                self.log.update_high_watermark(log_end);
                ActiveRole::Single
            }
            Some(Applied { state, image, me, rules }) => {
                let high_watermark = self.log.high_watermark();
                let now = self.clock.moment();
                let mut leader = Leader::new(me, &state, &image, rules, log_end, high_watermark, now);
                if let Some(unsettled) = assigned.unsettled.take() {
                    leader.resume(*unsettled);
                }
                self.advance(&mut leader);
                debug_assert!(leader.high_watermark() <= log_end, "a new leader commits beyond its log");
                ActiveRole::Leader(Box::new(leader))
            }
        };

        let tier_leader = self.tier().and_then(|tier| tier.leader()).inspect(|leader| leader.begin());
        if matches!(*active, ActiveRole::Leader(_)) || tier_leader.is_some() {
            self.request_isr_check();
        }

        drop(active);
        self.debug_assert_invariants(&assigned);
    }
}

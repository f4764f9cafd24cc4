//! Applies the role from the image to a partition, and begins and ends roles.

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

/// The log message for [`Partition::rolled_back`].
const ROLLED_BACK: &str = "etcd knows an older leader epoch than this log: it was restored from a backup. The replica neither leads nor \
follows before a new leader epoch begins: `ketcd meta restore` brings the newer metadata back, or accepts the older";

/// The part of an image that one partition needs.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The partition's state.
    pub state: Arc<PartitionImage>,
    /// The image that contains it.
    pub image: Arc<ClusterImage>,
    /// This broker and its broker epoch.
    pub me: ReplicaEntry,
    /// The configuration of the leader.
    pub rules: Rules,
}

impl Applied {
    /// Whether this broker has the only replica: any registration of it may lead then.
    fn is_single(&self) -> bool {
        self.state.replicas.as_slice() == [self.me.id]
    }

    /// Whether this broker is registered, and the recorded leader is not.
    fn could_be_elected(&self) -> bool {
        self.image.is_registered(self.me)
            && !self.state.leader.is_some_and(|leader| self.image.is_registered(leader))
    }
}

impl ActiveRole {
    /// Whether it leads as the only replica, or will.
    fn is_single(&self) -> bool {
        match self {
            Self::Starting(Start { leads: Some(applied), .. }) => applied.is_single(),
            active => matches!(active, Self::Single),
        }
    }

    /// The registration of a leader of a replicated partition.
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
    /// Applies the role that this broker has in the image. A state that is older than the applied one is ignored (rules E14, F7). Returns
    /// whether the role changed. A new role serves requests when [`Partition::ready`] has returned.
    ///
    /// A process leads only if the record names one of its own registrations (rule E3), so `me` contains the broker epoch. With a
    /// single replica no other broker can have led since, so any registration of this broker may lead.
    pub fn apply(&self, applied: &Applied) -> bool {
        let partition = &applied.state;
        let me = applied.me;
        let single = applied.is_single();
        let leads = partition.leader.is_some_and(|leader| {
            leader.id == me.id && (leader.epoch == me.epoch || single || mutated(Mutation::E3LeadsOn))
        });
        // Rule E5: only the record makes a leader, not a valid lease or a ballot that was sent.
        let leads = leads || (mutated(Mutation::E5LeaseIsProof) && applied.could_be_elected());
        // Rule R6 needs the manifest.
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
            // Tiering may have been enabled.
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

    /// Ends a leadership whose registration has ended (rule E3). Needed if etcd was restored from a backup and the record that made
    /// this broker the leader is gone.
    fn ends_with_registration(&self, assigned: RwLockWriteGuard<'_, Assigned>, me: ReplicaEntry) -> bool {
        let leads_as = self.active.lock().leads_as();
        if leads_as.is_none_or(|leads_as| leads_as == me) || mutated(Mutation::E3LeadsOn) {
            return false;
        }
        self.end_role(assigned);
        true
    }

    /// Ends the role after a restore of etcd, and lets any record follow: that of a backup may be older than the applied one.
    pub fn note_restore(&self) {
        self.compared_epoch.store(-1, Ordering::Relaxed);
        let mut assigned = self.assigned.write();
        assigned.partition_epoch = PartitionEpoch(-1);
        self.take_role(assigned, Role::NotLeader { leader: None, epoch: LeaderEpoch(-1) }, None);
    }

    /// The replica neither leads nor follows until the next role.
    pub(super) fn end_role(&self, assigned: RwLockWriteGuard<'_, Assigned>) {
        let role = Role::NotLeader { leader: None, epoch: assigned.role.epoch() };
        self.take_role(assigned, role, None);
    }

    /// Replaces the role by `role`, which begins now, or when all appends of the earlier role are done. `leads` is set for a leader.
    fn take_role(&self, mut assigned: RwLockWriteGuard<'_, Assigned>, role: Role, leads: Option<Applied>) {
        // The old epoch ends first: its waiting requests fail from here on (rule L11).
        self.tier().inspect(|tier| tier.resign());

        let waits_for = leads.as_ref().and_then(|applied| {
            let tier = self.lead_tier(applied)?;
            self.may_be_behind_bucket(applied).then_some(tier)
        });
        let restores = leads.as_ref().and_then(|applied| self.due_restore(applied));
        let is_ready = waits_for.is_none() && restores.is_none() && self.least_end.lock().is_none();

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

    /// Applies a newer image without a change of the role.
    fn observe(&self, applied: &Applied) {
        let mut active = self.active.lock();
        match &mut *active {
            ActiveRole::Starting(Start { leads: Some(leads), .. }) => **leads = applied.clone(),
            ActiveRole::Leader(leader) => {
                let awaits_fetch =
                    leader.observe(&applied.state, &applied.image, applied.rules, self.clock.elapsed());
                self.advance(leader);
                drop(active);
                // DeleteRecords may be waiting for a follower that has just left.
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

    /// Waits until the role has begun: the log is recovered after an unclean shutdown (rule B3), all appends of an earlier role
    /// are done, and the log continues the records in the bucket (rule R6). Usually returns immediately.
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

    /// Whether [`Partition::ready`] has something to do.
    #[inline]
    pub fn is_role_starting(&self) -> bool {
        matches!(*self.active.lock(), ActiveRole::Starting(_))
    }

    /// The id of the start that is in progress.
    pub(super) fn starting(&self) -> Option<Arc<RoleTransition>> {
        match &*self.active.lock() {
            ActiveRole::Starting(start) => Some(Arc::clone(&start.id)),
            _ => None,
        }
    }

    fn settle(self: &Arc<Self>, id: &Arc<RoleTransition>) -> MaybeFuture<Result<(), Unusable>> {
        let waits_for = match &*self.active.lock() {
            ActiveRole::Starting(start) if Arc::ptr_eq(&start.id, id) => {
                (start.waits_for.clone(), start.restores.clone())
            }
            _ => (None, None),
        };
        // Until the role has begun, every caller waits for the appends of the earlier role: no caller may begin the role while others
        // still wait.
        let settle_log = || match waits_for {
            (Some(leader), _) => {
                MaybeFuture::Pending(Box::pin(Arc::clone(self).catch_up_with_bucket(leader)))
            }
            (_, Some(restore)) => {
                MaybeFuture::Pending(Box::pin(Arc::clone(self).append_backup(restore, Arc::downgrade(id))))
            }
            _ if self.is_settled() => self.log.ready(),
            _ => self.log.settled(),
        };
        id.join(|| self.then_skip_to_least_end(settle_log(), id))
    }

    /// Whether all appends of earlier roles are done. The log queued them under the lock of their role, and a storage thread may
    /// still be writing them.
    fn is_settled(&self) -> bool {
        self.log.is_settled() || mutated(Mutation::L1Unsettled)
    }

    /// Completes the start `id`, if it is still in progress.
    fn begin(&self, id: &Arc<RoleTransition>) {
        let mut assigned = self.assigned.write();
        let mut leads = match &*self.active.lock() {
            ActiveRole::Starting(start) if Arc::ptr_eq(&start.id, id) => start.leads.as_deref().cloned(),
            _ => return,
        };

        let epoch = assigned.role.epoch();
        if let Some((seen, now)) = self.rolled_back_to(epoch) {
            // Rule E13: as leader it would use an epoch twice, as follower it would truncate acknowledged records.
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

        // Requests see the new role when the offsets are set: "latest" must not go back (rule C2).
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
                let now = self.clock.elapsed();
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

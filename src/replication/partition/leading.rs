//! The work of a partition as leader: appends and their acknowledgement, the positions of followers, and
//! changes of the ISR. [`Leader`] makes the decisions, and this file connects it to the log and to the
//! waiting requests.
//!
//! For example, brokers 1, 2 and 3 are in sync, and broker 1 leads. It appends offsets 10 to 14 with
//! acks=all, which wakes the followers' fetches. Broker 2 then fetches from offset 15, but the high watermark
//! stays at 10. When broker 3 has fetched from offset 15 too, the high watermark moves to 15, and the
//! producer gets its acknowledgement.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::ready;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch, MaybeFuture, Offset, PartitionEpoch};
use ketcd_log::{AppendInfo, AppendOptions, Origin, ReadError};
use ketcd_metadata::PartitionOutcome;
use ketcd_metadata::image::{ClusterImage, ReplicaEntry};
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_protocol::records::batch::ProducedBatch;

use super::producer_queue::producer_of;
use super::{Acks, ActiveRole, Appended, Partition, PartitionError, Role};
use crate::fetch_waiter::Readable;
use crate::follower::{self, FetchPosition};
use crate::leader::{Leader, LeaderHistory};
use crate::links::LinkTable;

impl Partition {
    /// Reacts to an append that has moved the end of the log to `log_end`. The log calls this in every role.
    pub(super) fn appended(&self, log_end: Offset, size_bytes: usize) {
        debug_assert!(i64::try_from(size_bytes).is_ok(), "no append has {size_bytes} bytes");
        let bytes = i64::try_from(size_bytes).unwrap_or(i64::MAX);
        self.uncommitted_bytes.fetch_add(bytes, Ordering::AcqRel);
        self.has_grown.store(true, Ordering::Relaxed);

        let mut active = self.active.lock();
        match &mut *active {
            ActiveRole::Single => self.commit(log_end),
            ActiveRole::Leader(leader) => {
                if !self.has_appends.load(Ordering::Relaxed) {
                    self.has_appends.store(true, Ordering::Relaxed);
                    leader.end_idle(self.clock.moment());
                    self.request_isr_check();
                }
                leader.appended(log_end);
                self.advance(leader);
                drop(active);
                self.watches.grew(Readable::Appended, bytes);
            }
            ActiveRole::Starting(_) | ActiveRole::Follower { .. } => {}
        }
    }

    /// Advances the high watermark to the offset that the ISR has replicated (rule L3). The caller holds the
    /// lock of [`Partition::active`], so that concurrent calls cannot move the high watermark back.
    pub(super) fn advance(&self, leader: &mut Leader) {
        let before = leader.high_watermark();
        let after = leader.advance(self.clock.moment());
        debug_assert!(before <= after, "the high watermark of a leader goes back from {before} to {after}");
        if after == before {
            return;
        }

        self.commit(after);
        // A waiting follower gets the new high watermark with its next response, or immediately if followers
        // serve consumers.
        self.watches.offsets_changed(leader.rules.followers_serve);
    }

    /// Sets the log's high watermark and wakes requests that wait for committed records.
    pub(super) fn commit(&self, high_watermark: Offset) {
        self.log.update_high_watermark(high_watermark);
        let bytes = if high_watermark >= self.log.log_end_offset() {
            self.uncommitted_bytes.swap(0, Ordering::AcqRel)
        } else {
            // This may count too many bytes, which is harmless: a request that wakes too early checks again
            // and waits.
            self.uncommitted_bytes.load(Ordering::Acquire)
        };
        self.committed.notify_waiters();
        self.watches.grew(Readable::Committed, bytes.max(1));
    }

    /// Returns the in-sync followers that lack records which were appended at least `time` ago. The list is
    /// empty unless this broker leads a replicated partition.
    pub fn waits_for(&self, time: Duration) -> Vec<BrokerId> {
        self.with_leader(|leader| leader.waits_for(time, self.clock.moment())).unwrap_or_default()
    }

    /// Returns whether enough replicas are in sync for acks=all (rule L7). Returns true unless this broker
    /// leads a replicated partition.
    pub fn has_min_isr(&self) -> bool {
        self.with_leader(Leader::has_min_isr).unwrap_or(true)
    }

    /// Returns the followers in the maximal ISR, for which the high watermark waits (rule L4). The list is
    /// empty unless this broker leads a replicated partition.
    pub fn in_sync_followers(&self) -> Vec<BrokerId> {
        self.with_leader(|leader| leader.in_sync_followers().collect()).unwrap_or_default()
    }

    /// Appends record batches as leader, and waits for the acknowledgement that `acks` requires. `batch` is
    /// the records field of one partition in a Produce request.
    ///
    /// # Errors
    ///
    /// - [`PartitionError::NotLeader`] if this broker does not lead, or its leadership ends during the wait.
    /// - [`PartitionError::RoleNotReady`] if the role does not begin in time.
    /// - [`PartitionError::Append`] if the log refuses the records.
    /// - With acks=all, [`PartitionError::NotEnoughReplicas`] before the append, and
    ///   [`PartitionError::TimedOut`] or [`PartitionError::NotEnoughReplicasAfterAppend`] after it.
    pub fn append_as_leader(
        self: &Arc<Self>,
        batch: impl Into<ProducedBatch>,
        acks: Acks,
        options: AppendOptions,
    ) -> MaybeFuture<Appended> {
        let batch = batch.into();

        if !self.has_waiting(producer_of(&batch))
            && let Some((appended, epoch)) = self.append_in(None, batch.clone(), acks, options)
        {
            return self.wait_for_acks(appended, epoch, acks);
        }
        self.append_in_order(batch, acks, move || Box::pin(ready(Ok(options))))
    }

    /// Waits for the acknowledgement of records that were appended in `epoch`.
    pub(super) fn wait_for_acks(
        self: &Arc<Self>,
        appended: MaybeFuture<Appended>,
        epoch: LeaderEpoch,
        acks: Acks,
    ) -> MaybeFuture<Appended> {
        let Some(within) = acks.all_within else { return appended };
        if matches!(appended, MaybeFuture::Ready(Err(_))) || matches!(*self.active.lock(), ActiveRole::Single)
        {
            return appended;
        }

        let this = Arc::clone(self);
        // The caller may poll the results of several partitions one after the other, but their timeouts must
        // run concurrently.
        let since = self.clock.moment();
        MaybeFuture::Pending(Box::pin(async move {
            let info = match appended {
                MaybeFuture::Ready(appended) => appended?,
                MaybeFuture::Pending(appended) => tokio::select! {
                    biased;
                    appended = appended => appended?,
                    // An append to a disk that hangs never ends. The wait ends with the leadership, so that
                    // the producer can send its records to the new leader.
                    error = this.wait_until(|| this.check_leader(Some(epoch)).err()) => {
                        return Err(this.producer_error(error));
                    }
                },
            };

            let end = info.last_offset.advance(1);
            let committed = this.wait_until(|| this.check_committed(end, epoch, true));
            let appended_at = this.clock.moment();
            let info = AppendInfo { waits_since: Some(appended_at), ..info };
            let left = within.saturating_sub(appended_at - since);
            match tokio::time::timeout(left, committed).await {
                Ok(committed) => committed.map(|()| info).map_err(|error| this.producer_error(error)),
                Err(_) => Err(PartitionError::TimedOut { partition: this.name.clone(), waited: within }),
            }
        }))
    }

    /// Replaces an error about the leader epoch by [`PartitionError::NotLeader`] with the current leader
    /// (rule L11). A Produce request has no leader epoch, and not every client retries after
    /// FENCED_LEADER_EPOCH.
    fn producer_error(&self, error: PartitionError) -> PartitionError {
        match error {
            PartitionError::FencedLeaderEpoch { .. } | PartitionError::UnknownLeaderEpoch { .. } => {
                self.not_leader(&self.role())
            }
            other => other,
        }
    }

    /// Appends a coordinator's batch, if this broker leads in exactly `epoch` (rule G2). The result does not
    /// wait for the followers. The records count only when they are below the high watermark, for which
    /// [`Partition::committed`] waits.
    ///
    /// # Errors
    ///
    /// - [`PartitionError::FencedLeaderEpoch`] or [`PartitionError::UnknownLeaderEpoch`] if the current
    ///   leader epoch is not `epoch`.
    /// - [`PartitionError::NotLeader`] if this broker does not lead.
    /// - [`PartitionError::NotEnoughReplicas`] if too few replicas are in sync for acks=all.
    /// - [`PartitionError::Append`] if the log refuses the records.
    pub fn append_as_coordinator(
        self: &Arc<Self>,
        batch: Bytes,
        epoch: LeaderEpoch,
    ) -> MaybeFuture<Appended> {
        let batch = ProducedBatch::from(batch);
        let acks = Acks { all_within: Some(Duration::MAX), ..Acks::LEADER };
        let options = AppendOptions { origin: Origin::Coordinator, ..AppendOptions::default() };
        let attempt = move |this: &Self| Some(this.append_in(Some(epoch), batch.clone(), acks, options)?.0);
        if let Some(appended) = attempt(self) {
            return appended;
        }

        // The role has not begun. That can also happen in the middle of an epoch, when the partition gets its
        // second replica.
        let this = Arc::clone(self);
        MaybeFuture::Pending(Box::pin(async move {
            loop {
                this.ready().await?;
                if let Some(appended) = attempt(&this) {
                    return appended.await;
                }
            }
        }))
    }

    /// Appends a batch in the current leader epoch, which must be `expected` if that is given. Returns the
    /// result of the append and the epoch. Returns `None` if the role has not begun or appends wait for the
    /// bucket, and the caller then tries again later.
    pub(super) fn append_in(
        &self,
        expected: Option<LeaderEpoch>,
        batch: ProducedBatch,
        acks: Acks,
        options: AppendOptions,
    ) -> Option<(MaybeFuture<Appended>, LeaderEpoch)> {
        let assigned = self.assigned.read();
        let epoch = assigned.role.epoch();
        let allowed = self.check_leader_in(&assigned, expected).and_then(|_| match &*self.active.lock() {
            ActiveRole::Single => Ok(true),
            ActiveRole::Leader(leader) => self.check_replicas(leader, acks).map(|()| true),
            ActiveRole::Starting(_) | ActiveRole::Follower { .. } => Ok(false),
        });
        let allowed = allowed.and_then(|has_begun| Ok(has_begun && self.is_admitted_by_bucket()?));

        let appended = match allowed {
            // The role lock is held until the log has queued the records, so that no append of an old epoch
            // can follow the end of the leadership (rule L11).
            Ok(true) => self
                .log
                .append_and_unlock(batch, epoch, options, assigned)
                .map(|result| result.map_err(Into::into)),
            Ok(false) => return None,
            Err(error) => MaybeFuture::Ready(Err(error)),
        };
        Some((appended, epoch))
    }

    /// Refuses an append to a replicated partition if too few replicas are in sync (rule L7), or if the next
    /// leader would not have its records (rules L12, L15).
    fn check_replicas(&self, leader: &Leader, acks: Acks) -> Result<(), PartitionError> {
        if acks.lease_over && !mutated(Mutation::E6NoDeadline) {
            // Another broker may lead already. Records that need all in-sync replicas in this epoch are still
            // safe, unless this broker is the only in-sync replica and another one may be elected uncleanly.
            let alone = leader.is_alone() && self.log.config().unclean_leader_election_enable;
            if acks.all_within.is_none() || alone {
                return Err(self.not_leader(&Role::Leader { epoch: leader.epoch }));
            }
        }

        if acks.all_within.is_none() {
            if leader.refuses_unreplicated_writes() {
                return Err(self.not_leader(&Role::Leader { epoch: leader.epoch }));
            }
            self.has_unreplicated_writes.store(true, Ordering::Relaxed);
        }

        if acks.all_within.is_some() && !leader.has_min_isr() {
            return Err(PartitionError::NotEnoughReplicas {
                partition: self.name.clone(),
                isr_size: leader.isr_size(),
                required: leader.min_isr(),
            });
        }
        Ok(())
    }

    /// Waits until the high watermark reaches `end` while this broker leads in `epoch`.
    ///
    /// Fails as soon as this broker does not lead in `epoch`, even if the high watermark has reached `end`
    /// (rule G1). The error is [`PartitionError::NotLeader`], [`PartitionError::FencedLeaderEpoch`] or
    /// [`PartitionError::UnknownLeaderEpoch`].
    pub fn committed(
        self: &Arc<Self>,
        end: Offset,
        epoch: LeaderEpoch,
    ) -> MaybeFuture<Result<(), PartitionError>> {
        if let Some(done) = self.check_committed(end, epoch, false) {
            return MaybeFuture::Ready(done);
        }

        let partition = Arc::clone(self);
        MaybeFuture::Pending(Box::pin(async move {
            partition.wait_until(|| partition.check_committed(end, epoch, false)).await
        }))
    }

    /// Repeats `check` after each change of the high watermark, the role or a follower's log start, until it
    /// returns a value.
    pub(super) async fn wait_until<T>(&self, check: impl Fn() -> Option<T>) -> T {
        loop {
            // ORDER: this future is created before the check. Every later `notify_waiters` completes it, so
            // no change is missed.
            let changed = self.committed.notified();
            if let Some(value) = check() {
                return value;
            }
            changed.await;
        }
    }

    /// Returns the outcome of a wait for the high watermark to reach `end` in `epoch`, or `None` if the wait
    /// has to go on.
    fn check_committed(
        &self,
        end: Offset,
        epoch: LeaderEpoch,
        needs_min_isr: bool,
    ) -> Option<Result<(), PartitionError>> {
        // The high watermark is read under the role lock, because in another epoch a different record may
        // have the same offset (rule L11).
        let assigned = self.assigned.read();
        if let Err(error) = self.check_leader_in(&assigned, Some(epoch))
            && !mutated(Mutation::L11LateAck)
        {
            return Some(Err(error));
        }

        if self.log.high_watermark() < end {
            return None;
        }
        if needs_min_isr && !self.has_min_isr() {
            return Some(Err(PartitionError::NotEnoughReplicasAfterAppend { partition: self.name.clone() }));
        }
        Some(Ok(()))
    }

    /// Waits until all running replicas that could be elected have deleted the records before `before`.
    /// Returns their lowest log start offset, or `None` if `timeout` passes first. `unclean` says that the
    /// topic allows unclean elections, in which any replica could be elected.
    pub async fn deleted_everywhere(
        &self,
        before: Offset,
        unclean: bool,
        timeout: Duration,
    ) -> Option<Offset> {
        let deleted = self.wait_until(|| {
            let own = self.log.log_start_offset();
            let low_watermark = match &mut *self.active.lock() {
                ActiveRole::Leader(leader) => {
                    leader.deleted(before);
                    leader.low_watermark(own, unclean)
                }
                _ => own,
            };

            // Wake the followers' fetches, so that their responses tell them the new log start offset.
            self.watches.offsets_changed(true);
            (low_watermark >= before).then_some(low_watermark)
        });
        tokio::time::timeout(timeout, deleted).await.ok()
    }

    /// Returns the offset with which ListOffsets answers "latest", which is the high watermark. A new leader
    /// returns `None` until its high watermark has reached the start of its epoch, because the previous
    /// leader may have answered with a higher offset (rule C2).
    pub fn latest(&self) -> Option<Offset> {
        let high_watermark = self.log.high_watermark();
        let early = self.with_leader(|leader| high_watermark < leader.epoch_start).unwrap_or(false);
        (!early || mutated(Mutation::C2Early)).then_some(high_watermark)
    }

    /// Handles a follower's fetch from `position`. If the two logs agree up to there, the follower has all
    /// earlier records, which may advance the high watermark (rule L3). If the logs diverge, this returns the
    /// epoch and the offset at which they do, and the position does not count (rule L10).
    ///
    /// # Errors
    ///
    /// - [`PartitionError::FencedLeaderEpoch`] or [`PartitionError::UnknownLeaderEpoch`] if the request has
    ///   another leader epoch (rule L8).
    /// - [`PartitionError::NotLeader`] unless this broker has begun to lead a replicated partition.
    /// - [`PartitionError::Follower`] if the sender is not a replica, or has an old broker epoch.
    /// - [`PartitionError::Read`] if the position is outside the log, or if a follower outside the ISR and
    ///   the ELR lacks the beginning of the log (rule F8).
    pub fn fetched_by_follower(
        &self,
        from: ReplicaEntry,
        position: FetchPosition,
        log_start: Offset,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<(LeaderEpoch, Offset)>, PartitionError> {
        let assigned = self.assigned.read();
        let checked_epoch = if mutated(Mutation::L8NoEpochCheck) { None } else { current_leader_epoch };
        self.check_leader_in(&assigned, checked_epoch)?;

        if let Some(diverging) = follower::divergence(self.log.as_ref(), position) {
            return Ok(Some(diverging));
        }

        let start = self.log.log_start_offset();
        let end = self.log.log_end_offset();
        if position.offset < start || position.offset > end {
            if current_leader_epoch.is_some() {
                self.note_log_start_of(from.id, log_start);
            }
            return Err(ReadError::OffsetOutOfRange { offset: position.offset.get(), start, end }.into());
        }

        let mut active = self.active.lock();
        let ActiveRole::Leader(leader) = &mut *active else {
            // A single replica has no followers, and a role that has not begun accepts none.
            return Err(self.not_leader(&assigned.role));
        };
        if follower::begins_too_late(position, start) && !leader.is_electable(from.id) {
            return Err(ReadError::OffsetOutOfRange { offset: position.offset.get(), start, end }.into());
        }
        if follower::ends_at_leader_start(log_start..position.offset, start) && !leader.has_in_isr(from.id) {
            // The response makes the follower begin again. Its position counts after that (rule F8).
            return Ok(None);
        }
        if current_leader_epoch.is_none() && !mutated(Mutation::L8NoEpochCheck) {
            // A request without a leader epoch may belong to another epoch (rule L3). It gets records, but
            // its position does not count.
            return Ok(None);
        }

        if leader.fetched(from, position.offset, self.clock.moment())? {
            if leader.begins_at(from.id, log_start) {
                self.committed.notify_waiters();
            }
            self.advance(leader);
            let may_change = leader.may_grow(from.id) || leader.waits_to_remove_predecessor();
            drop(active);
            if may_change {
                self.request_isr_check();
            }
        }
        Ok(None)
    }

    /// Notes the log start offset of a follower whose fetch is out of range. A follower with a full disk
    /// sends such a fetch to report which records it has deleted.
    #[cold]
    fn note_log_start_of(&self, follower: BrokerId, log_start: Offset) {
        if let ActiveRole::Leader(leader) = &mut *self.active.lock()
            && leader.begins_at(follower, log_start)
        {
            self.committed.notify_waiters();
        }
    }

    /// Begins a new interval between the periodic checks of the ISR. The first append in the interval
    /// requests a check again.
    pub fn begin_check_interval(&self) {
        let _no_append = self.active.lock();
        self.has_appends.store(false, Ordering::Relaxed);
    }

    /// Returns whether the partition needs no periodic check, because no change of its partition record can
    /// become due merely through the passing of time.
    pub fn is_idle(&self) -> bool {
        let is_leader_at_rest = self.with_leader(Leader::is_idle).unwrap_or(true);
        is_leader_at_rest && !self.has_appends.load(Ordering::Relaxed) && self.offline_state().is_none()
    }

    /// Tells the leader which of this broker's links to other brokers work (rules L14, L15). Call this before
    /// [`Partition::take_isr_change`].
    pub fn observe_links(&self, links: &Arc<LinkTable>, image: &ClusterImage) {
        let assigned = self.assigned.read();
        if let ActiveRole::Leader(leader) = &mut *self.active.lock() {
            let history = LeaderHistory {
                last_hand_over: assigned.hand_over.as_deref().copied(),
                has_unreplicated_writes: self.has_unreplicated_writes.load(Ordering::Relaxed),
            };
            leader.observe_links(links, history, image, self.clock.moment());
            // A follower that was about to join may have held the high watermark back.
            self.advance(leader);
        }
    }

    /// Returns the next change of the partition record that this leader needs, with the leader epoch, and
    /// marks the change as sent. The caller sends it to etcd, and passes the outcome to
    /// [`Partition::isr_outcome`].
    pub fn take_isr_change(&self, image: &ClusterImage) -> Option<(PartitionChange, LeaderEpoch)> {
        let mut active = self.active.lock();
        let ActiveRole::Leader(leader) = &mut *active else { return None };
        let change = leader.propose(image.at(self.topic_id, self.name.partition), self.clock.moment())?;
        leader.sent(&change);
        // A proposed member belongs to the maximal ISR immediately (rule L4).
        self.advance(leader);
        Some((change, leader.epoch))
    }

    /// Applies the outcome of a change that [`Partition::take_isr_change`] returned in `epoch`. `read` is the
    /// partition epoch that the change's transaction compared. The outcome is ignored if this broker no
    /// longer leads in `epoch`.
    pub fn isr_outcome(&self, epoch: LeaderEpoch, read: PartitionEpoch, outcome: &PartitionOutcome) {
        let mut active = self.active.lock();
        if let ActiveRole::Leader(leader) = &mut *active
            && leader.epoch == epoch
        {
            leader.outcome(read, outcome);
            self.advance(leader);
            drop(active);
            if matches!(outcome, PartitionOutcome::Written(_)) {
                // The image with this change may have arrived before the outcome. The check that the image
                // requested could then not propose the next change.
                self.request_isr_check();
            }
        }
    }
}

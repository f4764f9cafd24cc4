//! A partition as leader: appends and their acknowledgement, positions of followers, changes of the ISR.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::ready;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerId, LeaderEpoch, MaybeFuture, Offset, PartitionEpoch};
use ketcd_log::{AppendOptions, Origin, ReadError};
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
    /// Handles growth of the log, as leader or follower.
    pub(super) fn appended(&self, log_end: Offset, size_bytes: usize) {
        debug_assert!(i64::try_from(size_bytes).is_ok(), "no append has {size_bytes} bytes");
        let bytes = i64::try_from(size_bytes).unwrap_or(i64::MAX);
        self.uncommitted_bytes.fetch_add(bytes, Ordering::AcqRel);

        let mut active = self.active.lock();
        match &mut *active {
            ActiveRole::Single => self.commit(log_end),
            ActiveRole::Leader(leader) => {
                if !self.has_appends.load(Ordering::Relaxed) {
                    self.has_appends.store(true, Ordering::Relaxed);
                    leader.end_idle(self.clock.elapsed());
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

    /// Advances the high watermark to what the ISR has replicated (rule L3). The caller holds the role's lock, so that it never goes back.
    pub(super) fn advance(&self, leader: &mut Leader) {
        let before = leader.high_watermark();
        let after = leader.advance(self.clock.elapsed());
        debug_assert!(before <= after, "the high watermark of a leader goes back from {before} to {after}");
        if after == before {
            return;
        }

        self.commit(after);
        // A waiting follower gets it with its next response, or immediately if it serves consumers.
        self.watches.offsets_changed(leader.rules.followers_serve);
    }

    /// Sets the log's high watermark and wakes requests that wait for committed records.
    pub(super) fn commit(&self, high_watermark: Offset) {
        self.log.update_high_watermark(high_watermark);
        let bytes = if high_watermark >= self.log.log_end_offset() {
            self.uncommitted_bytes.swap(0, Ordering::AcqRel)
        } else {
            // This may count too many bytes, which is harmless: a request that wakes too early checks again and waits.
            self.uncommitted_bytes.load(Ordering::Acquire)
        };
        self.committed.notify_waiters();
        self.watches.grew(Readable::Committed, bytes.max(1));
    }

    /// The followers for which appended records have been waiting for at least `time`.
    pub fn waits_for(&self, time: Duration) -> Vec<BrokerId> {
        self.with_leader(|leader| leader.waits_for(time, self.clock.elapsed())).unwrap_or_default()
    }

    /// Whether enough replicas are in sync for acks=all (rule L7). True if this replica is not the leader.
    pub fn has_min_isr(&self) -> bool {
        self.with_leader(Leader::has_min_isr).unwrap_or(true)
    }

    /// The followers that the high watermark waits for.
    pub fn in_sync_followers(&self) -> Vec<BrokerId> {
        self.with_leader(|leader| leader.in_sync_followers().collect()).unwrap_or_default()
    }

    /// Appends record batches as leader, and waits for the acknowledgement that `acks` requires.
    ///
    /// `batch` is the records field of one partition of a Produce request.
    ///
    /// Errors: [`PartitionError::NotLeader`], [`PartitionError::RoleNotReady`], [`PartitionError::NotEnoughReplicas`], with acks=all
    /// [`PartitionError::TimedOut`] and [`PartitionError::NotEnoughReplicasAfterAppend`], and [`PartitionError::Append`] if the log refuses
    /// the records.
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
        // The caller may poll the results of several partitions one after the other, but their timeouts must run concurrently.
        let since = self.clock.elapsed();
        MaybeFuture::Pending(Box::pin(async move {
            let info = match appended {
                MaybeFuture::Ready(appended) => appended?,
                MaybeFuture::Pending(appended) => tokio::select! {
                    biased;
                    appended = appended => appended?,
                    // An append to a disk that hangs does not end, but the new leader can take the records.
                    error = this.wait_until(|| this.check_leader(Some(epoch)).err()) => return Err(this.producer_error(error)),
                },
            };

            let end = info.last_offset.advance(1);
            let committed = this.wait_until(|| this.check_committed(end, epoch, true));
            let left = within.saturating_sub(this.clock.elapsed().saturating_sub(since));
            match tokio::time::timeout(left, committed).await {
                Ok(committed) => committed.map(|()| info).map_err(|error| this.producer_error(error)),
                Err(_) => Err(PartitionError::TimedOut { partition: this.name.clone(), waited: within }),
            }
        }))
    }

    /// Replaces epoch errors by [`PartitionError::NotLeader`] with the current leader (rule L11): a Produce request has no epoch, and
    /// not every client retries after FENCED_LEADER_EPOCH.
    fn producer_error(&self, error: PartitionError) -> PartitionError {
        match error {
            PartitionError::FencedLeaderEpoch { .. } | PartitionError::UnknownLeaderEpoch { .. } => {
                self.not_leader(&self.role())
            }
            other => other,
        }
    }

    /// Appends a coordinator's batch, if this broker leads in exactly `epoch` (rule G2). As with acks=all, the records count only
    /// below the high watermark: [`Partition::committed`].
    ///
    /// Fails as [`Partition::append_as_leader`]; in another epoch [`PartitionError::FencedLeaderEpoch`] or
    /// [`PartitionError::UnknownLeaderEpoch`].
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

        // The role also begins again within an epoch, when the partition gets its second replica.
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

    /// Appends a batch in the present epoch, which must be `expected` if that is given. Returns that epoch too; `None` if the role has not
    /// begun: retry when it has.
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

        let appended = match allowed {
            // The lock of the role is held until the log has queued the records: no append of an old epoch can follow the end of the
            // leadership (rule L11).
            Ok(true) => self
                .log
                .append_and_unlock(batch, epoch, options, assigned)
                .map(|result| result.map_err(Into::into)),
            Ok(false) => return None,
            Err(error) => MaybeFuture::Ready(Err(error)),
        };
        Some((appended, epoch))
    }

    /// Refuses an append to a replicated partition if too few replicas are in sync (rule L7), or if the next leader would not have
    /// its records (rules L12, L15).
    fn check_replicas(&self, leader: &Leader, acks: Acks) -> Result<(), PartitionError> {
        if acks.lease_over && !mutated(Mutation::E6NoDeadline) {
            // Another broker may lead already. Records that need all in-sync replicas in this epoch are still safe, unless this
            // broker is the only in-sync replica and another one may be elected uncleanly.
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

    /// Waits until the high watermark reaches `end`, while this broker leads in `epoch`.
    ///
    /// Errors: [`PartitionError::NotLeader`] or one of the epoch errors, as soon as this broker does not lead in `epoch`, even if the high
    /// watermark has reached `end` (rule G1).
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

    /// Repeats `check` after each change of the high watermark, the role or a follower's log start, until it returns a value.
    pub(super) async fn wait_until<T>(&self, check: impl Fn() -> Option<T>) -> T {
        loop {
            // ORDER: before the check. It completes after every `notify_waiters` from here on, so no change is missed.
            let changed = self.committed.notified();
            if let Some(value) = check() {
                return value;
            }
            changed.await;
        }
    }

    fn check_committed(
        &self,
        end: Offset,
        epoch: LeaderEpoch,
        needs_min_isr: bool,
    ) -> Option<Result<(), PartitionError>> {
        // Role and high watermark must belong together: in another epoch, another record may have the same offset (rule L11).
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

    /// Waits until all running replicas that could be elected have deleted the records before `before`, at most for `timeout`. Returns their
    /// lowest log start; `None` after the timeout. `unclean`: the topic allows unclean elections.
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

            // The followers' next responses contain the new log start.
            self.watches.offsets_changed(true);
            (low_watermark >= before).then_some(low_watermark)
        });
        tokio::time::timeout(timeout, deleted).await.ok()
    }

    /// The offset for ListOffsets "latest": `None` until the high watermark has reached the start of this epoch (rule C2).
    pub fn latest(&self) -> Option<Offset> {
        let high_watermark = self.log.high_watermark();
        let early = self.with_leader(|leader| high_watermark < leader.epoch_start).unwrap_or(false);
        (!early || mutated(Mutation::C2Early)).then_some(high_watermark)
    }

    /// Handles a follower's fetch from `position`: the follower has all records below it (rule L3), if both logs agree up to there.
    /// `Ok(Some)`: they diverge at the returned epoch and offset (rule L10), and the position is not counted.
    ///
    /// Errors: those of rule L8, [`PartitionError::Follower`], and [`PartitionError::Read`] if the position is outside of the log.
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
        if !leader.has_in_isr(from.id) && follower::begins_too_late(position, start) {
            return Err(ReadError::OffsetOutOfRange { offset: position.offset.get(), start, end }.into());
        }
        if current_leader_epoch.is_none() && !mutated(Mutation::L8NoEpochCheck) {
            // Without an epoch the request may belong to another one (rule L3): it gets records, but its position is not counted.
            return Ok(None);
        }

        if leader.fetched(from, position.offset, self.clock.elapsed())? {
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

    /// Notes the log start of a follower whose fetch has no valid position. A follower with a full disk reports it in this way.
    #[cold]
    fn note_log_start_of(&self, follower: BrokerId, log_start: Offset) {
        if let ActiveRole::Leader(leader) = &mut *self.active.lock()
            && leader.begins_at(follower, log_start)
        {
            self.committed.notify_waiters();
        }
    }

    /// From now on, the first append requests a check of the ISR again.
    pub fn begin_check_interval(&self) {
        let _no_append = self.active.lock();
        self.has_appends.store(false, Ordering::Relaxed);
    }

    /// Whether no change of the record can become due merely because time passes.
    pub fn is_idle(&self) -> bool {
        let is_leader_at_rest = self.with_leader(Leader::is_idle).unwrap_or(true);
        is_leader_at_rest && !self.has_appends.load(Ordering::Relaxed) && self.offline_state().is_none()
    }

    /// Passes the state of this broker's links to the leader, before [`Partition::take_isr_change`].
    pub fn observe_links(&self, links: &Arc<LinkTable>, image: &ClusterImage) {
        let assigned = self.assigned.read();
        if let ActiveRole::Leader(leader) = &mut *self.active.lock() {
            let history = LeaderHistory {
                last_hand_over: assigned.hand_over.as_deref().copied(),
                has_unreplicated_writes: self.has_unreplicated_writes.load(Ordering::Relaxed),
            };
            leader.observe_links(links, history, image, self.clock.elapsed());
            // A follower that was about to join may have held the high watermark back.
            self.advance(leader);
        }
    }

    /// Returns the next change of the record that this leader needs, if any, and marks it as sent.
    pub fn take_isr_change(&self, image: &ClusterImage) -> Option<(PartitionChange, LeaderEpoch)> {
        let mut active = self.active.lock();
        let ActiveRole::Leader(leader) = &mut *active else { return None };
        let change = leader.propose(image.at(self.topic_id, self.name.partition), self.clock.elapsed())?;
        leader.sent(&change);
        // A proposed member belongs to the maximal ISR immediately (rule L4).
        self.advance(leader);
        Some((change, leader.epoch))
    }

    /// Applies the outcome of a change that was taken in `epoch` and compares the partition epoch `read`.
    pub fn isr_outcome(&self, epoch: LeaderEpoch, read: PartitionEpoch, outcome: &PartitionOutcome) {
        let mut active = self.active.lock();
        if let ActiveRole::Leader(leader) = &mut *active
            && leader.epoch == epoch
        {
            leader.outcome(read, outcome);
            self.advance(leader);
            drop(active);
            if matches!(outcome, PartitionOutcome::Written(_)) {
                // The image with this change may have arrived before its outcome. The next change had to wait for the outcome.
                self.request_isr_check();
            }
        }
    }
}

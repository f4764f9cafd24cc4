//! The work of a partition as a follower. A follower accepts data only from the leader of its current epoch
//! (rules F1, F7).
//!
//! A follower may have acknowledged records that the winner of an unclean election lacks. This file therefore
//! also tracks whether the log has been compared with a leader's log since such an election (rule F3).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_log::{Log, RemovalReason, Unusable};
use parking_lot::RwLockReadGuard;

use super::{ActiveRole, Assigned, Partition, PartitionError, Role};
use crate::follower::{self, FetchPosition};
use crate::lifecycle::Fault;
use crate::lifecycle::repair_steps::Cause;

impl Partition {
    /// Runs `change` on the log, if this broker still follows the leader of `epoch` (rules F1, F7). The role
    /// cannot change until the log has queued the change.
    ///
    /// Fails with [`PartitionError::NotFollowing`] if the epoch has ended, the role has not begun, or the
    /// replica is offline.
    pub fn follow<T: Send + 'static, E: Into<PartitionError> + Send + 'static>(
        &self,
        epoch: LeaderEpoch,
        change: impl FnOnce(&Arc<Log>) -> MaybeFuture<Result<T, E>>,
    ) -> MaybeFuture<Result<T, PartitionError>> {
        match self.lock_as_follower(epoch) {
            Ok(_assigned) => change(&self.log).map(|done| done.map_err(Into::into)),
            Err(error) => MaybeFuture::Ready(Err(error)),
        }
    }

    /// Appends records that the leader of `epoch` has sent. Fails with [`PartitionError::NotFollowing`]
    /// unless this broker still follows that leader (rules F1, F7).
    pub fn append_as_follower(
        &self,
        records: Bytes,
        epoch: LeaderEpoch,
    ) -> MaybeFuture<Result<(), PartitionError>> {
        match self.lock_as_follower(epoch) {
            Ok(assigned) => self
                .log
                .append_as_follower_and_unlock(records, epoch, assigned)
                .map(|done| done.map_err(Into::into)),
            Err(error) => MaybeFuture::Ready(Err(error)),
        }
    }

    fn lock_as_follower(&self, epoch: LeaderEpoch) -> Result<RwLockReadGuard<'_, Assigned>, PartitionError> {
        let assigned = self.assigned.read();
        let follows =
            matches!(assigned.role, Role::NotLeader { leader: Some(_), epoch: current } if current == epoch);
        let in_service = assigned.offline_state.is_none() && self.starting().is_none();
        if (!follows && !mutated(Mutation::F1OtherEpoch)) || !in_service {
            return Err(PartitionError::NotFollowing { partition: self.name.clone(), epoch });
        }
        Ok(assigned)
    }

    /// Applies the high watermark and the log start offset that the leader of `epoch` has sent (rule F6),
    /// unless that epoch has ended. A lower high watermark is ignored, because committed records stay
    /// committed.
    ///
    /// The result completes when the log start offset has been raised.
    pub fn update_from_leader(
        &self,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        log_start: Offset,
    ) -> MaybeFuture<()> {
        let assigned = self.assigned.read();
        if matches!(assigned.role, Role::NotLeader { epoch: current, .. } if current == epoch) {
            let old = self.log.high_watermark();
            let new = follower::high_watermark(high_watermark, self.log.log_end_offset());
            if new > old {
                self.commit(new);
            }
            if let ActiveRole::Follower { leader_start } = &mut *self.active.lock() {
                *leader_start = Some(log_start);
            }
            self.compared_epoch.store(epoch.get(), Ordering::Relaxed);
            self.has_missed_removals.store(false, Ordering::Relaxed);
            self.forget_repaired_loss(assigned.unclean_epoch);
            self.note_lost_start_before(log_start);
            return self
                .log
                .raise_log_start(log_start, RemovalReason::LeaderStart { epoch, start: log_start });
        }
        MaybeFuture::Ready(())
    }

    /// Returns whether this replica has missed the election that began the epoch `election`. That is the case
    /// if, since then, this process has neither led the partition nor found that a leader has all records of
    /// this log.
    pub fn has_missed(&self, election: LeaderEpoch) -> bool {
        self.compared_epoch.load(Ordering::Relaxed) < election.get()
    }

    /// Returns the epoch of the last unclean election, if the records of this log have not been compared with
    /// a leader's log since then. Returns `None` for an empty log.
    pub fn missed_election(&self) -> Option<LeaderEpoch> {
        let election = self.unclean_epoch()?;
        let has_records = self.log.log_start_offset() < self.log.log_end_offset();
        (has_records && self.has_missed(election) && self.log.latest_epoch() < Some(election))
            .then_some(election)
    }

    /// Returns the epoch of the last election whose winner may have lacked acknowledged records.
    pub fn unclean_epoch(&self) -> Option<LeaderEpoch> {
        self.assigned.read().unclean_epoch
    }

    /// Returns the last epoch that began with an unclean election, or with a leader that succeeded itself in
    /// a new registration. That leader may lack acknowledged records, so a follower sets earlier records
    /// aside before it truncates them (rule F3).
    pub fn doubtful_epoch(&self) -> Option<LeaderEpoch> {
        let assigned = self.assigned.read();
        assigned.unclean_epoch.max(assigned.reelected_epoch)
    }

    /// Notes that this follower may have missed a tombstone or transaction marker that compaction has removed
    /// from the leader's log. Asks the broker for a repair, which copies the affected records again
    /// (rule F9).
    pub fn note_missed_removals(&self) {
        self.has_missed_removals.store(true, Ordering::Relaxed);
        self.partition_events.to_observe.add(self);
    }

    /// Returns whether the leader's last response said that this follower may have missed a tombstone or a
    /// transaction marker.
    pub fn has_missed_removals(&self) -> bool {
        self.has_missed_removals.load(Ordering::Relaxed)
    }

    /// Returns what the log knows of missing or damaged records, or of removals that this follower has
    /// missed.
    pub fn fault(&self) -> Option<Fault> {
        match self.log.damage() {
            Some(Unusable::EndMissing { end, known, .. }) => {
                Some(Fault { cause: Cause::MissingEnd { known }, from: end })
            }
            Some(Unusable::Corrupt(hole)) => {
                let from = Offset::new(hole.offsets.start).unwrap_or_default();
                Some(Fault { cause: Cause::HoleInClosedLog, from })
            }
            _ => {
                let cause = if self.has_missed_removals() { Cause::MissedRemovals } else { Cause::Hole };
                self.start_of_repair().map(|from| Fault { cause, from })
            }
        }
    }

    /// Returns the offset from which this follower must fetch its records again, because they are damaged or
    /// may lack a tombstone or marker. Returns `None` if the log needs no repair.
    fn start_of_repair(&self) -> Option<Offset> {
        if self.has_missed_removals() {
            let start = self.log.start_of_new_copy();
            if start < self.log.log_end_offset() {
                return Some(start);
            }
        }
        self.log.start_of_repair()
    }

    /// Copies the segments that a repair is about to cut to a stray log, which no partition uses, if this
    /// replica has missed an unclean election. The winner of that election may lack their intact records
    /// (rule F3).
    pub async fn set_damaged_records_aside(&self) -> Result<(), Unusable> {
        match self.unclean_epoch() {
            Some(election) if self.has_missed(election) => self.log.copy_damaged_to_stray(election).await,
            _ => Ok(()),
        }
    }

    /// Returns the offset and the last epoch for this follower's next fetch. The role must have begun, or an
    /// append of the previous role could still move the position.
    pub fn position(&self) -> FetchPosition {
        follower::position(self.log.as_ref())
    }
}

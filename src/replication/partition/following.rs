//! A partition as follower: it accepts data only from the leader of its current epoch (rules F1, F7).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_log::{Log, RemovalReason, Unusable};
use parking_lot::RwLockReadGuard;

use super::{ActiveRole, Assigned, Partition, PartitionError, Role};
use crate::follower::{self, FetchPosition};

impl Partition {
    /// Runs one change of the log as follower of the leader of `epoch`, if this broker still follows it (rules F1, F7). The lock of the role
    /// is held until the log has queued the change.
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

    /// Appends the records of the leader of `epoch`, as a change of [`Partition::follow`].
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

    /// Applies the high watermark and the log start of the leader of `epoch` (rule F6). The high watermark never goes back: committed
    /// records stay committed.
    ///
    /// Completes when the records before the log start are deleted.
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

    /// Whether this process has neither led the partition since the `election`, nor found that a leader has all of its records.
    pub fn has_missed(&self, election: LeaderEpoch) -> bool {
        self.compared_epoch.load(Ordering::Relaxed) < election.get()
    }

    /// The unclean election since which the records of this log have not been compared with a leader's. `None` for an empty log.
    pub fn missed_election(&self) -> Option<LeaderEpoch> {
        let election = self.unclean_epoch()?;
        let has_records = self.log.log_start_offset() < self.log.log_end_offset();
        (has_records && self.has_missed(election) && self.log.latest_epoch() < Some(election))
            .then_some(election)
    }

    /// The last election whose winner may have lacked acknowledged records.
    pub fn unclean_epoch(&self) -> Option<LeaderEpoch> {
        self.assigned.read().unclean_epoch
    }

    /// The last epoch that began with an unclean election, or with the reelection of a leader. Earlier records are not simply truncated.
    pub fn doubtful_epoch(&self) -> Option<LeaderEpoch> {
        let assigned = self.assigned.read();
        assigned.unclean_epoch.max(assigned.reelected_epoch)
    }

    /// Requests a new copy of the records that may lack their tombstone or marker (rule F9).
    pub fn note_missed_removals(&self) {
        self.has_missed_removals.store(true, Ordering::Relaxed);
        self.partition_events.to_repair.add(self);
    }

    /// Whether the leader's last response has said that this follower may have missed a tombstone or marker.
    pub fn has_missed_removals(&self) -> bool {
        self.has_missed_removals.load(Ordering::Relaxed)
    }

    /// The offset from which on this follower must fetch its records again, if there is one.
    pub fn start_of_repair(&self) -> Option<Offset> {
        if self.has_missed_removals() {
            let start = self.log.start_of_new_copy();
            if start < self.log.log_end_offset() {
                return Some(start);
            }
        }
        self.log.start_of_repair()
    }

    /// Keeps what the repair of a damaged log is going to cut, if this replica has missed an unclean election (rule F3).
    pub async fn set_damaged_records_aside(&self) -> Result<(), Unusable> {
        match self.unclean_epoch() {
            Some(election) if self.has_missed(election) => self.log.copy_damaged_to_stray(election).await,
            _ => Ok(()),
        }
    }

    /// The position of a follower's next fetch. The replica must be ready for its role.
    pub fn position(&self) -> FetchPosition {
        follower::position(self.log.as_ref())
    }
}

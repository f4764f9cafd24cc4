//! Removes records from a follower that is offline because its disk is full.
//!
//! Such a follower does not fetch, so it does not learn which records its leader has removed. The broker asks
//! the leader instead, and frees the space with the functions of this file.

use ketcd_base::types::{LeaderEpoch, MaybeFuture, Offset};
use ketcd_log::{RemovalReason, Unusable};

use super::Partition;

impl Partition {
    /// Deletes the records before `start`, where the local log of the leader of `epoch` begins. Does nothing
    /// unless the replica is still offline in `epoch`, or if it has missed an unclean election.
    pub async fn trim_while_offline(&self, epoch: LeaderEpoch, start: Offset) -> Result<(), Unusable> {
        let trim = || {
            // The log start offset never passes the high watermark, which only a fetch would raise. Raising
            // it here is safe, because the leader has removed only committed records.
            self.log.update_high_watermark(start);
            self.log.raise_log_start(start, RemovalReason::LeaderStart { epoch, start }).map(Ok)
        };
        self.while_offline(epoch, self.log.log_end_offset(), trim).await
    }

    /// Deletes all records of an offline replica whose log still ends at `log_end`. The caller must know that
    /// no election needs these records. The replica later copies them again from `start`, where the local log
    /// of the leader of `epoch` begins.
    pub async fn empty_while_offline(
        &self,
        epoch: LeaderEpoch,
        start: Offset,
        log_end: Offset,
    ) -> Result<(), Unusable> {
        let restart = || self.log.restart_at(start, RemovalReason::FullFollower { start });
        let Some(tier) = self.tier() else { return self.while_offline(epoch, log_end, restart).await };

        let snapshot = tier.producer_snapshot(start).await;
        self.while_offline(epoch, log_end, restart).await?;
        self.log.restore_producers(start, snapshot).await
    }

    /// Runs `change` if the replica is still offline in `epoch`, and its log still ends at `log_end`. A
    /// replica that has missed an unclean election may have the only copy of some records, so its log is left
    /// as it is (rule F3).
    fn while_offline(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
        change: impl FnOnce() -> MaybeFuture<Result<(), Unusable>>,
    ) -> MaybeFuture<Result<(), Unusable>> {
        // ORDER: the epoch is read first. If it matches, the partition record that names the last unclean
        // election is already applied.
        if self.role().epoch() != epoch || self.missed_election().is_some() {
            return MaybeFuture::Ready(Ok(()));
        }

        let assigned = self.assigned.read();
        let is_unchanged = assigned.role.epoch() == epoch && self.log.log_end_offset() == log_end;
        if assigned.offline_state.is_some() && is_unchanged { change() } else { MaybeFuture::Ready(Ok(())) }
    }
}

//! Looks for missing objects, and deletes those that are not needed.
//!
//! A listing or a long deletion needs one of the broker's few turns. After a failover, the last partition may
//! get its turn only after many minutes. So a round never waits for a turn: the partition waits in the pause
//! between its rounds, and goes on copying, evicting and serving DeleteRecords.

use std::pin::pin;
use std::time::Duration;

use ketcd_base::warn;

use super::TierLeader;
use crate::error::{TierError, TierResult};
use crate::fence::Fence;

pub(super) struct CleanUp<'a> {
    leader: &'a TierLeader,
    /// The last round has left work that needs a turn.
    awaits_turn: bool,
    /// Why the work of the last turn has failed. Health shows it until the next turn.
    failure: Option<TierError>,
    /// How many remote segments were missing at the end of the last round or listing.
    missing: usize,
}

impl<'a> CleanUp<'a> {
    pub const fn new(leader: &'a TierLeader) -> Self {
        Self { leader, awaits_turn: false, failure: None, missing: 0 }
    }

    /// Does what is possible without waiting for a turn.
    pub async fn in_round(&mut self) -> TierResult {
        let leader = self.leader;
        let mut fence = leader.fence.lock().await;
        if leader.damaged_remote_segment().is_some_and(|(_, it)| matches!(it.error, TierError::Missing(_))) {
            fence.request_listing();
        }

        if !fence.is_listing_due() && !fence.has_deletion_backlog() {
            self.failure = None;
        } else if let Ok(_turn) = leader.storage.clean_ups.try_acquire() {
            return self.in_turn(&mut fence, true).await;
        } else {
            self.awaits_turn = true;
        }

        self.report_missing(&fence);
        if !fence.has_deletion_backlog() {
            fence.delete_garbage(&leader.storage.store).await?;
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Lets the `pause` after a round pass, and uses the turns that the partition gets meanwhile.
    pub async fn during(&mut self, pause: Duration) {
        let leader = self.leader;
        let mut pause = pin!(tokio::time::sleep(pause));
        let mut may_list = true;
        while std::mem::take(&mut self.awaits_turn) {
            let _turn = tokio::select! {
                biased;
                () = &mut pause => return,
                turn = leader.storage.clean_ups.acquire() => turn,
            };
            // Other partitions wait for the turn, so this one does not wait for a request that has the fence.
            let Ok(mut fence) = leader.fence.try_lock() else { break };
            // The next round reports a failure.
            let _ = Box::pin(self.in_turn(&mut fence, std::mem::take(&mut may_list))).await;
        }
        pause.await;
    }

    async fn in_turn(&mut self, fence: &mut Fence, may_list: bool) -> TierResult {
        let mut outcome = if may_list { self.list(fence).await } else { Ok(()) };
        if outcome.is_ok() {
            outcome = fence.delete_garbage(&self.leader.storage.store).await;
        }

        self.awaits_turn = outcome.is_ok() && fence.has_deletion_backlog();
        self.failure = outcome.clone().err();
        outcome
    }

    async fn list(&mut self, fence: &mut Fence) -> TierResult {
        let leader = self.leader;
        let listed = fence.compare_with_listing(&leader.storage.store, leader.log.log_start_offset()).await;
        self.report_missing(fence);
        listed
    }

    fn report_missing(&mut self, fence: &Fence) {
        let remote_segments = fence.missing().count();
        if remote_segments > std::mem::replace(&mut self.missing, remote_segments) {
            warn!(
                partition = %self.leader.log.partition(), remote_segments,
                "remote segments are missing in the bucket: those that the log has are uploaded again"
            );
        }
        self.leader.note_loss(fence);
    }
}

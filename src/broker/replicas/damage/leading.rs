//! What a leader does about its holes, which are the damaged or missing ranges of its log (rule S9).
//!
//! A leader cannot fetch records again, so it hands the leadership over to a better replica if there is any.
//! If no replica has the files of the oldest segments, the leader moves the log start offset past them. Other
//! records that no replica has are given up only when an operator asks for that.

use std::ops::Range;

use ketcd_base::types::Offset;
use ketcd_base::{debug, warn};
use ketcd_client::reports::ReplicaHoles;
use ketcd_log::{Hole, Missing};
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::Partition;
use ketcd_replication::election::{self, LeaderTransfer};
use ketcd_replication::holes::{self, Others};

use super::checks::known_holes;
use crate::errors::ApiError;
use crate::replicas::Replicas;

/// The author that `ketcd why` shows for the removal of the oldest segments whose files are missing.
const WITHOUT_FILES: &str = "the leader, since no replica has the files,";

impl Replicas {
    /// Makes one attempt to hand a partition with holes over to a better replica, or else to skip its missing
    /// oldest segments.
    pub(super) async fn lead_with_holes(&self, partition: &Partition) {
        if partition.log().retry_bad_files().await.is_err() || !self.cx.is_etcd_reachable() {
            return;
        }

        let own = known_holes(partition.log());
        let Some(last) = own.holes.last() else { return };
        let others = self.holes_of_others(partition, last).await;

        if let Some(change) = self.hand_over(partition, &own, &others) {
            let outcomes = self.cx.metadata.change_partitions(vec![change]).await;
            debug!(partition = %partition.name(), ?outcomes, "a leader with damaged records hands over");
        } else if let Some(first) = holes::first_with_file(&own, &others).and_then(Offset::new) {
            self.skip_missing_files(partition, first).await;
        }
    }

    fn hand_over(
        &self,
        partition: &Partition,
        own: &ReplicaHoles,
        others: &Others,
    ) -> Option<PartitionChange> {
        let image = self.cx.image();
        let me = self.cx.replica_entry();
        let at = image.at(partition.topic_id(), partition.name().partition);
        let (topic, _) = at.found().filter(|(_, state)| state.leader == Some(me))?;

        let sender = Precondition::BrokerEpochCurrent(me);
        let min_insync_replicas = self.cx.election_rules(&image, topic).min_insync_replicas;
        let why = &format!("broker {} has damaged records", me.id);
        let better = holes::better_leaders(own, others).into_iter();
        let mut transfers =
            better.map(|to| LeaderTransfer { to, sender, leaving: None, min_insync_replicas, why });
        let usual = transfers.clone().find_map(|transfer| election::hand_over(at, transfer));
        usual.or_else(|| transfers.find_map(|transfer| election::hand_over_to_draining(at, transfer)))
    }

    /// Raises the log start offset past the oldest segments, whose files no replica has. An operator has
    /// probably deleted them to free space. This does nothing for a topic that is only compacted, because its
    /// old records are still needed, or for a tiered topic, because the bucket may have the records.
    async fn skip_missing_files(&self, partition: &Partition, first: Offset) {
        let log = partition.log();
        let missing = Missing { from: log.log_start_offset(), to: first };
        let may_skip = log.config().cleanup_delete && partition.tier().is_none();
        if missing.is_empty()
            || !may_skip
            || partition.check_leader(None).is_err()
            || !log.has_current_settings().await
        {
            return;
        }

        // ORDER: the loss is stored first, because the log no longer shows it once the log start offset has
        // moved.
        self.losses.report_lost_start(partition.id(), missing);
        self.losses.store().await;

        match log.delete_records_before(first, WITHOUT_FILES).await {
            Ok(_) => {
                warn!(
                    partition = %partition.name(), from = %missing.from, to = %first,
                    "no replica has the oldest segments: the log begins after them"
                )
            }
            Err(error) => {
                debug!(
                    partition = %partition.name(), %error,
                    "the log cannot begin after its missing segments yet"
                )
            }
        }
    }

    /// Gives up the damaged records within `offsets` at the request of the operator `who`, so that consumers
    /// can read past them. Returns whether there were any such records. Fails if this broker does not lead,
    /// or if another replica has or may have the records.
    pub async fn give_up(
        &self,
        partition: &Partition,
        offsets: &Range<i64>,
        who: &str,
    ) -> Result<bool, ApiError> {
        partition.check_leader(None)?;
        let mut holes = self.holes_to_give_up(partition);
        holes.retain(|hole| offsets.start <= hole.offsets.start && hole.offsets.end <= offsets.end);
        if holes.is_empty() {
            return Ok(false);
        }

        for hole in &holes {
            let others = self.holes_of_others(partition, &hole.offsets).await;
            if let Some(objection) = holes::objection(&hole.offsets, &others) {
                return Err(ApiError::new(ErrorCode::PolicyViolation, objection.to_string()));
            }
        }

        let patches = partition.log().give_up(holes).await;
        let patches =
            patches.map_err(|error| ApiError::new(ErrorCode::KafkaStorageError, error.to_string()))?;
        for patch in &patches {
            let lost = patch.hole.lost_offsets();
            warn!(
                partition = %partition.name(),
                from = lost.start,
                to = lost.end,
                who,
                may_lose_marker = patch.may_lose_marker,
                "damaged records are given up"
            );
        }
        self.store_reported().await;
        Ok(!patches.is_empty())
    }

    /// Returns the holes of a leader that an operator may give up. Holes whose records the bucket has are
    /// left out, because the empty batches that fill a hole would hide those records.
    pub(super) fn holes_to_give_up(&self, partition: &Partition) -> Vec<Hole> {
        let image = self.cx.image();
        let state = image.partition(partition.topic_id(), partition.name().partition);
        let copied = partition
            .tier()
            .zip(state)
            .map(|(tier, state)| state.tier_offsets_in(tier.generation()).copied_end);

        let mut holes = partition.log().holes();
        holes.retain(|hole| copied.is_none_or(|copied| hole.offsets.end > copied.get()));
        holes
    }
}

//! Runs the jobs of a leader with holes, which are the damaged or missing ranges of its log, and gives such
//! records up when an operator asks for that (rule S9).

use std::ops::Range;

use ketcd_base::types::Offset;
use ketcd_base::{debug, warn};
use ketcd_log::{Hole, Missing};
use ketcd_metadata::txn::partitions::PartitionChange;
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::lifecycle::Outcome;
use ketcd_replication::{Partition, holes};

use super::checks::known_holes;
use crate::errors::ApiError;
use crate::replicas::Replicas;

/// The author that `ketcd why` shows for the removal of the oldest segments whose files are missing.
const WITHOUT_FILES: &str = "the leader, since no replica has the files,";

impl Replicas {
    /// Asks the other replicas for their holes, unless this one has none after its unreadable files were
    /// tried again. Without etcd, a leader could do nothing with their answers.
    pub(super) async fn compare_holes(&self, partition: &Partition) -> Outcome {
        if partition.log().retry_bad_files().await.is_err() || !self.cx.is_etcd_reachable() {
            return Outcome::LookAgain;
        }

        let own = known_holes(partition.log());
        let Some(last) = own.holes.last() else { return Outcome::LookAgain };
        let others = self.holes_of_others(partition, last).await;
        Outcome::Compared { own, others }
    }

    pub(super) async fn hand_over(&self, partition: &Partition, change: PartitionChange) -> Outcome {
        let outcomes = self.cx.metadata.change_partitions(vec![change]).await;
        debug!(partition = %partition.name(), ?outcomes, "a leader with damaged records hands over");
        Outcome::LookAgain
    }

    /// Raises the log start offset past the oldest segments, whose files no replica has.
    pub(super) async fn skip_missing_files(&self, partition: &Partition, first: Offset) -> Outcome {
        let log = partition.log();
        let missing = Missing { from: log.log_start_offset(), to: first };
        if missing.is_empty() || !log.has_current_settings().await {
            return Outcome::LookAgain;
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
        Outcome::LookAgain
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

    /// Returns the holes of a leader that an operator may give up.
    pub(super) fn holes_to_give_up(&self, partition: &Partition) -> Vec<Hole> {
        let image = self.cx.image();
        let state = image.partition(partition.topic_id(), partition.name().partition);
        let copied = partition
            .tier()
            .zip(state)
            .map(|(tier, state)| state.tier_offsets_in(tier.generation()).copied_end);

        partition.log().holes().into_iter().filter(|hole| !holes::is_in_bucket(hole, copied)).collect()
    }
}

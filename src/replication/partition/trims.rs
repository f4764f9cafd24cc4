//! Keeps trimmed records from returning with a replica that was offline during the trim (rule L18).
//!
//! A trim, which is a DeleteRecords request, waits only for the replicas that are running. For example,
//! broker 1 is in the ELR and offline while broker 2 deletes the records before offset 8. Broker 2 notes that
//! in the partition record. If broker 1 is elected later, it deletes those records before it begins to lead.

use std::sync::{Arc, Weak};

use ketcd_base::types::Offset;
use ketcd_log::{RemovalReason, Unusable};
use ketcd_metadata::image::{ClusterImage, ReplicaData};
use ketcd_metadata::keys::MissedTrim;
use ketcd_metadata::txn::partitions::{PartitionChange, Precondition};

use super::transition::RoleTransition;
use super::{Applied, Partition};

/// The author that `ketcd why` shows for a trim that a new leader repeats.
const EARLIER_CLIENT: &str = "a client of an earlier leader";

impl Partition {
    /// Returns the change by which this leader notes that electable replicas still have records before
    /// `before`. Returns `None` if there are no such replicas, or if this broker no longer leads.
    pub fn note_missed_trim(&self, image: &ClusterImage, before: Offset) -> Option<PartitionChange> {
        let (me, trim) = self.with_leader(|leader| {
            (
                leader.me,
                MissedTrim { before, leader_epoch: leader.epoch, by: leader.electable_before(before) },
            )
        })?;
        let at = image.at(self.topic_id, self.name.partition);
        let (_, state) = at.found()?;

        let is_noted = state.missed_trim.as_ref().is_some_and(|noted| noted.covers(&trim));
        if trim.by.is_empty() || is_noted || state.leader_epoch != trim.leader_epoch {
            return None;
        }
        at.change(vec![Precondition::BrokerEpochCurrent(me)], |value| {
            value.missed_trim = Some(Box::new(trim))
        })
    }

    /// Returns the offset before which this replica must delete its records before it leads with `applied`.
    pub(super) fn due_trim(&self, applied: &Applied) -> Option<Offset> {
        let Applied { state, image, me, .. } = applied;
        let trim = state.missed_trim.as_ref()?;

        // After an unclean election or a loss of data, other records may have those offsets.
        let has_same_records = state.unclean_epoch <= Some(trim.leader_epoch)
            && trim.by.iter().any(|it| it.id == me.id && image.replica_data(*it) != ReplicaData::MaybeLost);
        (has_same_records && self.log.log_start_offset() < trim.before).then_some(trim.before)
    }

    /// Deletes the records before `before`, if the role that `start` belongs to is still starting.
    pub(super) async fn repeat_trim(
        self: Arc<Self>,
        before: Offset,
        start: Weak<RoleTransition>,
    ) -> Result<(), Unusable> {
        self.log.settled().await?;
        self.log.ready().await?;

        let trim = |_| {
            // Only committed records can be trimmed, but this replica may not have learned of their commit.
            self.log.update_high_watermark(before);
            let reason = RemovalReason::DeleteRecords { who: EARLIER_CLIENT.to_owned() };
            self.log.raise_log_start(before, reason).map(Ok)
        };
        self.while_starting(&start, trim).await
    }
}

//! Decides which replica serves a consumer: the leader, or a follower that the leader has recommended
//! (KIP-392).

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::image::ClusterImage;

use super::{ActiveRole, Partition, PartitionError, Role, check_epoch};
use crate::replica_selector::{self, ClientMetadata, ReplicaOffsets};

/// The role in which this broker serves a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// This broker leads the partition.
    Leader,
    /// This broker follows a leader.
    Follower {
        /// Whether this broker is in the ISR.
        in_sync: bool,
    },
}

impl Partition {
    /// Checks that a consumer with `current_leader_epoch` may read here. A follower serves consumers while it
    /// has a leader.
    #[inline]
    pub fn check_source(&self, current_leader_epoch: Option<LeaderEpoch>) -> Result<Source, PartitionError> {
        let assigned = self.assigned.read();
        check_epoch(current_leader_epoch, assigned.role.epoch())?;
        match assigned.role {
            Role::Leader { .. } => Ok(Source::Leader),
            Role::NotLeader { leader: Some(_), .. } if assigned.offline_state.is_none() => {
                Ok(Source::Follower { in_sync: assigned.in_sync })
            }
            Role::NotLeader { .. } => Err(self.not_leader(&assigned.role)),
        }
    }

    /// Returns the offsets of this replica that decide how a follower answers a consumer's fetch.
    pub fn offsets(&self, in_sync: bool) -> ReplicaOffsets {
        let leader_start = match &*self.active.lock() {
            ActiveRole::Follower { leader_start } => *leader_start,
            _ => None,
        };
        ReplicaOffsets {
            start: self.log.log_start_offset(),
            high_watermark: self.log.high_watermark(),
            end: self.log.log_end_offset(),
            leader_start,
            in_sync,
        }
    }

    /// Returns the follower from which a consumer at `place` should read the records from `offset` on.
    /// Returns `None` if the consumer should stay here, or if this broker does not lead a replicated
    /// partition.
    pub fn nearest(
        &self,
        image: &ClusterImage,
        place: ClientMetadata<'_>,
        offset: Offset,
    ) -> Option<BrokerId> {
        self.with_leader(|leader| {
            replica_selector::nearest(image, leader.me.id, place, leader.holders_of(offset))
        })?
    }
}

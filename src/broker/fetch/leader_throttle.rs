//! Limits how fast this broker, as a leader, sends partitions to followers that are not in sync (KIP-73,
//! Kafka's `ReplicationQuotaManager` and `ReplicaManager.shouldLeaderThrottle`).
//!
//! As in Kafka, the bytes that followers in sync get of these partitions count too, but are not limited.

use std::time::Duration;

use ketcd_metadata::image::ReplicaEntry;
use ketcd_replication::Partition;

use super::Fetches;

impl Fetches {
    fn is_throttled(&self, partition: &Partition) -> bool {
        let replicas = &partition.log().config().throttled_leaders;
        replicas.include(partition.name().partition, self.cx.metadata.broker_id())
    }

    fn count_sent(&self, bytes: usize) -> Duration {
        let burst = self.cx.broker_config().quotas.replication_burst();
        self.leader_throttle.add(bytes, Some(burst), self.cx.clock.moment())
    }

    /// How long `follower` gets no records of a partition; `None`: it gets them now.
    pub(super) fn throttled_for(&self, partition: &Partition, follower: ReplicaEntry) -> Option<Duration> {
        if !self.is_throttled(partition) {
            return None;
        }
        let is_in_sync = |isr: &[ReplicaEntry]| isr.iter().any(|entry| entry.id == follower.id);
        if partition.with_leader(|leader| is_in_sync(&leader.committed.isr)).unwrap_or(false) {
            return None;
        }
        Some(self.count_sent(0)).filter(|pause| !pause.is_zero())
    }

    /// Counts what a follower gets of a partition.
    pub fn sent_to_follower(&self, partition: &Partition, bytes: usize) {
        if bytes > 0 && self.is_throttled(partition) {
            self.count_sent(bytes);
        }
    }
}

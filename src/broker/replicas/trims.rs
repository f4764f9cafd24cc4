//! Notes in etcd that an offline replica has missed a trim (rule L18).

use ketcd_base::types::Offset;
use ketcd_metadata::PartitionOutcome;
use ketcd_replication::Partition;

use super::Replicas;
use super::offline::RETRY_AFTER;

impl Replicas {
    /// Waits until the partition record names the electable replicas that still have records before `before`.
    /// It also returns if this broker no longer leads the partition.
    pub async fn note_missed_trim(&self, partition: &Partition, before: Offset) {
        while let Some(change) = partition.note_missed_trim(&self.cx.image(), before) {
            let outcomes = self.cx.metadata.change_partitions(vec![change]).await;
            if matches!(outcomes[..], [PartitionOutcome::Written(_)]) {
                return;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

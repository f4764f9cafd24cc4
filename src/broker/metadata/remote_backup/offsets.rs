//! The coordinators' backups of committed offsets, and of the start offsets of share groups.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use ketcd_base::debug;
use ketcd_base::types::LeaderEpoch;
use ketcd_coordinator::group::OFFSETS_TOPIC;
use ketcd_coordinator::group::offsets::backup::encode;
use ketcd_coordinator::restored;
use ketcd_coordinator::share::STATE_TOPIC;
use ketcd_coordinator::share::shard::ShareShard;
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::restored_offsets::SavedOffset;
use ketcd_replication::Partition;
use ketcd_tier::{TierResult, backup};

use super::Writer;

impl Writer {
    pub(super) async fn back_up_offsets(&mut self, image: &ClusterImage) -> TierResult {
        for name in [OFFSETS_TOPIC, STATE_TOPIC] {
            let Some(topic) = self.cx.partitions.topic(name) else { continue };
            for partition in topic.partitions().cloned().collect::<Vec<_>>() {
                let Some((epoch, saved)) = self.offsets_in(image, &partition) else { continue };
                // ORDER: until the bucket has the restored offsets, the backup of the metadata must have
                // them.
                self.write_offsets(image, &partition, epoch, &saved).await?;
                self.remove_restored_offsets(image, &partition).await;
            }
        }
        Ok(())
    }

    /// `None` unless this broker has loaded the shard of `partition`.
    fn offsets_in(
        &self,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Option<(LeaderEpoch, Vec<SavedOffset>)> {
        let index = partition.name().partition;
        if partition.name().topic.as_str() == OFFSETS_TOPIC {
            self.groups.inspect_partition(index, |shard| shard.offsets().saved(image))
        } else {
            self.share_states.inspect_partition(index, |shard| start_offsets(image, shard))
        }
    }

    async fn write_offsets(
        &mut self,
        image: &ClusterImage,
        partition: &Partition,
        epoch: LeaderEpoch,
        saved: &[SavedOffset],
    ) -> TierResult {
        // A log without records may have been lost: it does not prove that offsets were deleted.
        if partition.log().log_end_offset().get() == 0 {
            return Ok(());
        }

        let folder =
            backup::offsets_folder(&image.cluster_id, partition.topic_id(), partition.name().partition);
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(saved);
        let Some(state) = self.changed_state(image, &folder, epoch, hash) else { return Ok(()) };
        self.write_partition(folder, state, encode(saved)).await
    }

    /// Removes the restored offsets of a shard from etcd when their records are committed.
    async fn remove_restored_offsets(&self, image: &ClusterImage, partition: &Partition) {
        let name = partition.name();
        let Some(restored) = restored::offsets_of(image, name.topic.as_str(), name.partition) else { return };
        let committed = usize::try_from(partition.log().high_watermark().get()).unwrap_or(usize::MAX);
        if committed < restored.records().count() {
            return;
        }

        for entity in restored.entities() {
            if let Err(error) = self.cx.edit_config(entity, BTreeMap::clear).await {
                return debug!(%error, "restored offsets are not removed from etcd yet");
            }
        }
    }
}

fn start_offsets(image: &ClusterImage, shard: &ShareShard) -> Vec<SavedOffset> {
    let saved = shard.start_offsets().filter_map(|(key, offset)| {
        let topic = image.topics.get(&key.topic)?.name.as_str().into();
        Some(SavedOffset {
            group: key.group.clone(),
            topic,
            topic_id: key.topic,
            partition: key.index,
            offset,
            metadata: "".into(),
        })
    });
    saved.collect()
}

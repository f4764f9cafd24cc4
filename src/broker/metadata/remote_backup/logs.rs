//! The leaders' backups of the partitions of `remote.storage.backup.topics`.

use std::sync::Arc;

use ketcd_base::debug;
use ketcd_base::types::Offset;
use ketcd_base::types::words::count_with_first;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use ketcd_metadata::tiers;
use ketcd_replication::Partition;
use ketcd_tier::log_backup::LogBackup;
use ketcd_tier::{Bucket as _, TierResult, backup};

use super::{Writer, pause_after};

impl Writer {
    /// A partition that is large or fails does not hold back the others.
    pub(super) async fn back_up_logs(&mut self, image: &ClusterImage) -> TierResult {
        self.end_restores_of_logs(image).await;

        let max_bytes = self.cx.broker_config().store.backup_max_bytes;
        let mut partitions = self.led_partitions();
        let large: Vec<_> =
            partitions.extract_if(.., |partition| partition.log().size_bytes() > max_bytes).collect();
        let mut warning = too_large(&large, max_bytes);

        let mut outcome = Ok(());
        for partition in partitions {
            match self.is_behind_backup(image, &partition).await {
                Ok(true) => warning = warning.or_else(|| Some(behind_backup(&partition))),
                Ok(false) => outcome = outcome.and(self.write_log(image, &partition).await),
                Err(error) => outcome = Err(error),
            }
            // The other partitions would each wait for an unreachable store.
            if outcome.is_err() {
                self.storage.store.check().await?;
            }
        }

        self.cx.health.set(ProblemKind::RemoteBackupIncomplete, warning);
        outcome
    }

    /// Whether the log has lost records that its backup has. Each leader asks the store once.
    async fn is_behind_backup(&mut self, image: &ClusterImage, partition: &Partition) -> TierResult<bool> {
        let Some((epoch, _)) = partition.stable_end() else { return Ok(false) };
        if image.is_store_read_only() {
            return Ok(false);
        }

        let folder = backup::log_folder(&image.cluster_id, partition.topic_id(), partition.name().partition);
        let backup_end = match self.written.found_ends.get(&folder) {
            Some((found_in, end)) if *found_in == epoch => *end,
            _ => {
                let newest = LogBackup::newest(&self.storage.store, &folder, &mut Vec::new()).await?;
                // A wrong bucket would lack the backup, which a shorter log could then replace.
                self.storage.store.check().await?;
                newest.unwrap_or_default().end()
            }
        };
        self.written.found_ends.insert(folder, (epoch, backup_end));
        Ok(partition.log().log_end_offset() < backup_end)
    }

    fn led_partitions(&self) -> Vec<Arc<Partition>> {
        let mut led = Vec::new();
        for topic in self
            .cx
            .broker_config()
            .store
            .backup_topics
            .iter()
            .filter_map(|name| self.cx.partitions.topic(name))
        {
            let needs_backup =
                |partition: &&Arc<Partition>| partition.tier().is_none() && partition.stable_end().is_some();
            led.extend(topic.partitions().filter(needs_backup).cloned());
        }
        led
    }

    async fn write_log(&mut self, image: &ClusterImage, partition: &Partition) -> TierResult {
        // A log without records may have been lost: it does not prove that records were deleted.
        let Some((epoch, end)) = partition.stable_end().filter(|(_, end)| *end > Offset::ZERO) else {
            return Ok(());
        };
        let folder = backup::log_folder(&image.cluster_id, partition.topic_id(), partition.name().partition);
        if self.written.logs_due.get(&folder).is_some_and(|due| self.cx.clock.moment() < *due) {
            return Ok(());
        }

        // Both offsets only grow within an epoch.
        let offsets = end.get().unsigned_abs() + partition.log().log_start_offset().get().unsigned_abs();
        let Some(state) = self.changed_state(image, &folder, epoch, offsets) else { return Ok(()) };

        let file = LogBackup::of_log(partition.log(), end).await?.encode();
        let pause = pause_after(file.len());
        self.write_partition(folder.clone(), state, file).await?;
        self.written.logs_due.insert(folder, self.cx.clock.moment() + pause);
        Ok(())
    }

    /// Removes the entries of the restored logs whose records are committed.
    async fn end_restores_of_logs(&self, image: &ClusterImage) {
        let mut ended = Vec::new();
        for (topic, index, end) in image.restored_logs() {
            let stable =
                self.cx.partitions.topic_by_id(topic).and_then(|held| held.partition(index)?.stable_end());
            if stable.is_some_and(|(_, stable_end)| stable_end >= end) || image.is_gone(topic) {
                ended.push((topic, index));
            }
        }
        if ended.is_empty() {
            return;
        }

        let removed = self.cx.edit_config(ConfigEntity::RemoteStore, move |entries| {
            tiers::remove_restored_logs(entries, &ended);
        });
        if let Err(error) = removed.await {
            debug!(%error, "the end of the restore of logs is not stored yet");
        }
    }
}

fn too_large(partitions: &[Arc<Partition>], max_bytes: u64) -> Option<Problem> {
    let named = count_with_first(partitions.len(), "partition", partitions.first()?.name());
    let problem = Message {
        fact: &format!("remote.storage.backup.topics has {named} with more than {max_bytes} bytes"),
        consequence: "a restore would lack the later records",
        repair: "raise remote.storage.backup.max.bytes. Or lower the topic's segment.bytes, so that its next \
             record lets it be compacted",
    }
    .of(ProblemKind::RemoteBackupIncomplete, partitions.len());
    Some(problem)
}

fn behind_backup(partition: &Partition) -> Problem {
    Message {
        fact: &format!("{} has lost records that its backup in the bucket has", partition.name()),
        consequence: "that backup will be overwritten when the log has grown to the same length again",
        repair: &format!(
            "stop its producers and the brokers, and run `ketcd meta restore URL --replace --take-over`. \
             That appends the backup from offset {} on. The backup's records at offsets that the log has \
             used again do not come back",
            partition.log().log_end_offset()
        ),
    }
    .of(ProblemKind::RemoteBackupIncomplete, 1)
}

//! Keeps the backups in the bucket ([`crate::tier::backup`]): the controller writes the metadata, and each group coordinator its committed
//! offsets. Only changes cause calls to the store.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ketcd_base::debug;
use tokio_util::sync::CancellationToken;

use crate::broker::context::BrokerContext;
use crate::broker::context::health::LASTING;
use crate::client::reports::ProblemKind;
use crate::coordinator::group::offsets::backup::{self as offsets, RestoredOffsets};
use crate::coordinator::group::{GroupCoordinator, OFFSETS_TOPIC};
use crate::metadata::backup::Backup;
use crate::metadata::image::ClusterImage;
use crate::metadata::keys::{ConfigEntity, Position, UNFINISHED};
use crate::metadata::tiers::{LOGS_LOST, note_backup};
use crate::replication::Partition;
use crate::tier::backup::{self, Version};
use crate::tier::{Bucket as _, RemoteStorage, TierResult};
use crate::types::task;

/// Pause between two looks for changes.
const PACE: Duration = Duration::from_secs(1);
/// The pause after a backup of the metadata, for each of its kilobytes: large clusters upload at most 100 KB a second.
const PAUSE_PER_KB: Duration = Duration::from_millis(10);

/// Runs until `stop`.
pub async fn run(
    cx: Arc<BrokerContext>,
    groups: Arc<GroupCoordinator>,
    storage: Arc<RemoteStorage>,
    stop: CancellationToken,
) {
    let writer = Writer { cx, groups, storage, written: Written::default() };
    stop.run_until_cancelled(writer.run()).await;
}

struct Writer {
    cx: Arc<BrokerContext>,
    groups: Arc<GroupCoordinator>,
    storage: Arc<RemoteStorage>,
    written: Written,
}

/// What this process has written, and when it may write again.
#[derive(Default)]
struct Written {
    /// The metadata after the last [`note_backup`], and the noted position until its backup is written.
    noted: Position,
    unwritten: Option<Position>,
    metadata_due: Duration,
    /// A hash of the epochs and the offsets of each shard.
    offsets: BTreeMap<i32, u64>,
    offsets_due: Duration,
    /// Counts the attempts, so that a write that arrives late sorts before its repetition.
    attempts: i64,
}

impl Writer {
    async fn run(mut self) {
        let interval = self.cx.broker_config().store.backup_interval;
        let mut failing_since = None;
        loop {
            let begun = self.cx.clock.elapsed();
            let error = self.round(interval).await.err();
            failing_since = error.as_ref().and(failing_since.or(Some(begun)));
            let is_lasting = failing_since.is_some_and(|since| self.cx.clock.elapsed() >= since + LASTING);
            let problem = error.filter(|_| is_lasting).map(|error| {
                let what = "the backup in the bucket lacks the last changes of metadata or committed offsets";
                (1, format!("{what}: {error}; {}", error.repair()))
            });
            self.cx.health.set_problem(ProblemKind::RemoteBackupFailing, problem);
            tokio::time::sleep(if failing_since.is_some() { PACE } else { PACE.min(interval) }).await;
        }
    }

    async fn round(&mut self, interval: Duration) -> TierResult {
        let (image, now) = (self.cx.image(), self.cx.clock.elapsed());
        if image.store_id().is_none() || image.restored_revision == UNFINISHED {
            return Ok(());
        }
        if self.storage.store.was_wrong.swap(false, Ordering::Relaxed) {
            self.written = Written { attempts: self.written.attempts, ..Written::default() };
        }
        if now >= self.written.metadata_due && self.cx.is_acting_controller() {
            // ORDER: etcd must have `last.backup` before `logs.lost` is removed, or backups from before the restore could count as later ones.
            self.note_backup(&image).await?;
            self.end_restore(&image).await;
            self.write_metadata().await?;
        }
        if now >= self.written.offsets_due {
            let topic = self.cx.partitions.topic(OFFSETS_TOPIC);
            let partitions: Vec<_> = topic.iter().flat_map(|topic| topic.partitions()).cloned().collect();
            for partition in partitions {
                // ORDER: until the bucket has the restored offsets, the backup of the metadata must have them.
                if self.write_offsets(&image, &partition).await? {
                    self.remove_restored_offsets(&image, &partition).await;
                }
            }
            self.written.offsets_due = now.saturating_add(interval);
        }
        Ok(())
    }

    /// Notes the next backup in etcd, if the metadata has changed.
    async fn note_backup(&mut self, image: &ClusterImage) -> TierResult {
        let last_change = |it: &ClusterImage| Position { revision: it.events_revision, ..it.position() };
        let at = last_change(image);
        if at == self.written.noted || image.is_store_read_only() {
            return Ok(());
        }
        // ORDER: the entry would hide that the metadata is outdated, also that of a machine that was resumed from a snapshot.
        self.storage.store.is_current.store(false, Ordering::Relaxed);
        self.storage.store.check().await?;
        // If the write to etcd fails, the next round tries again.
        if self.cx.edit_config(ConfigEntity::RemoteStore, move |it| note_backup(it, at)).await.is_ok() {
            (self.written.noted, self.written.unwritten) = (last_change(&self.cx.image()), Some(at));
        }
        Ok(())
    }

    async fn write_metadata(&mut self) -> TierResult {
        let Some(at) = self.written.unwritten else { return Ok(()) };
        let (image, now) = (self.cx.image(), self.cx.clock.now_ms());
        let folder = backup::metadata_folder(&image.cluster_id);
        let encoded = task::spawn_blocking(move || Backup::encode_image(&image, now));
        // The blocking task returns an error only after a panic.
        let Ok(file) = encoded.await else { return Ok(()) };
        let pause = PAUSE_PER_KB * u32::try_from(file.len() / 1_000).unwrap_or(u32::MAX);
        self.write(&folder, at.generation, (at.restored_revision, at.revision), file).await?;
        (self.written.unwritten, self.written.metadata_due) = (None, self.cx.clock.elapsed() + pause);
        Ok(())
    }

    /// Returns whether this broker has loaded the shard of `partition`.
    async fn write_offsets(&mut self, image: &ClusterImage, partition: &Partition) -> TierResult<bool> {
        let index = partition.name().partition;
        let loaded = self.groups.inspect_partition(index, |shard| shard.offsets().saved(image));
        let Some((epoch, saved)) = loaded else { return Ok(false) };
        // A single replica keeps its leader epoch when its broker starts again.
        let epochs = (i64::from(epoch.get()), self.cx.replica_entry().epoch.get());
        let state = (image.restore_generation, partition.topic_id(), epochs, &saved);
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(state);
        // A log without records may have been lost: it does not prove that offsets were deleted.
        let was_used = partition.log().log_end_offset().get() > 0;
        if was_used && !image.is_store_read_only() && self.written.offsets.get(&index) != Some(&hash) {
            // A write that fails may still arrive.
            self.written.offsets.remove(&index);
            let folder = backup::offsets_folder(&image.cluster_id, partition.topic_id(), index);
            self.write(&folder, image.restore_generation, epochs, offsets::encode(&saved)).await?;
            self.written.offsets.insert(index, hash);
        }
        Ok(true)
    }

    async fn write(&mut self, folder: &str, generation: u32, at: (i64, i64), file: Vec<u8>) -> TierResult {
        self.written.attempts += 1;
        let version = Version(generation, [at.0, at.1, self.written.attempts]);
        backup::write(&self.storage.store, folder, version, file.into()).await
    }

    /// Removes [`LOGS_LOST`] when all partitions have had a leader, so that it does not apply to a later restore of etcd.
    async fn end_restore(&self, image: &ClusterImage) {
        if image.are_logs_lost()
            && !image.partitions().any(|(topic, _, state)| image.is_from_backup(topic, state))
            && let Err(error) =
                self.cx.edit_config(ConfigEntity::RemoteStore, |store| drop(store.remove(LOGS_LOST))).await
        {
            debug!(%error, "the end of the restore is not stored yet");
        }
    }

    /// Removes the restored offsets of a shard from etcd when their records are committed.
    async fn remove_restored_offsets(&self, image: &ClusterImage, partition: &Partition) {
        let committed = usize::try_from(partition.log().high_watermark().get()).unwrap_or(usize::MAX);
        let restored = RestoredOffsets::of(image, partition.name().partition);
        let Some(restored) = restored.filter(|restored| restored.offsets().len() <= committed) else {
            return;
        };
        for (entity, _) in restored.0 {
            if let Err(error) = self.cx.edit_config(entity, BTreeMap::clear).await {
                return debug!(%error, "restored offsets are not removed from etcd yet");
            }
        }
    }
}

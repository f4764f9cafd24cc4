//! The controller's backup of the metadata.

use ketcd_base::debug;
use ketcd_base::types::task;
use ketcd_metadata::backup::Backup;
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::keys::{ConfigEntity, Position};
use ketcd_metadata::tiers::{self, note_backup};
use ketcd_tier::backup::Origin;
use ketcd_tier::{Bucket as _, TierResult, backup};

use super::Writer;

impl Writer {
    /// Returns how many bytes it has written.
    pub(super) async fn back_up_metadata(&mut self, image: &ClusterImage) -> TierResult<usize> {
        if !self.cx.is_acting_controller() {
            return Ok(0);
        }

        // ORDER: etcd must have `last.backup` before `logs.lost` is removed, or backups from before the
        // restore could count as later ones.
        self.note_backup(image).await?;
        self.end_restore(image).await;
        self.write_metadata().await
    }

    /// Notes the next backup in etcd, if the metadata has changed.
    async fn note_backup(&mut self, image: &ClusterImage) -> TierResult {
        let last_change = |it: &ClusterImage| Position { revision: it.events_revision, ..it.position() };
        let at = last_change(image);
        if at == self.written.noted || image.is_store_read_only() {
            return Ok(());
        }

        // When a whole cluster stops, no other broker may get this entry. Their copies would then count as
        // older than the bucket.
        if image.brokers.get(&self.cx.id()).is_some_and(|me| me.stopping) {
            return Ok(());
        }

        // ORDER: the check comes first, because the new entry would hide that the metadata is outdated. The
        // metadata can also be outdated because the machine was resumed from a snapshot.
        self.storage.store.doubt_metadata();
        self.storage.store.check().await?;

        // If the write to etcd fails, the next round tries again.
        if self.cx.edit_config(ConfigEntity::RemoteStore, move |it| note_backup(it, at)).await.is_ok() {
            self.written.noted = last_change(&self.cx.image());
            self.written.unwritten = Some(at);
        }
        Ok(())
    }

    /// Ends a restore from the bucket when all partitions have had a leader, so that it does not apply to a
    /// later restore of etcd.
    async fn end_restore(&self, image: &ClusterImage) {
        if image.is_restored_from_bucket()
            && !image.partitions().any(|(topic, _, state)| image.is_from_backup(topic, state))
            && let Err(error) = self.cx.edit_config(ConfigEntity::RemoteStore, tiers::end_restore).await
        {
            debug!(
                target: "ketcd::broker::metadata::remote_backup::metadata",
                %error,
                "the end of the restore is not stored yet"
            );
        }
    }

    async fn write_metadata(&mut self) -> TierResult<usize> {
        let Some(at) = self.written.unwritten else { return Ok(0) };
        let image = self.cx.image();
        let folder = backup::metadata_folder(&image.cluster_id);

        let now = self.cx.clock.now_ms();
        let encoded = task::spawn_blocking(move || Backup::encode_image(&image, now));
        // The blocking task returns an error only after a panic.
        let Ok(file) = encoded.await else { return Ok(0) };

        let size_bytes = file.len();
        let origin = Origin::Metadata { restored_revision: at.restored_revision, revision: at.revision };
        self.write(&folder, at.generation, origin, file).await?;
        self.written.unwritten = None;
        Ok(size_bytes)
    }
}

//! Compares the log of a new leader with the bucket (rule R6).
//!
//! A single replica keeps its leader epoch when it loses its disk. If that disk returns, only the batches
//! show that the bucket has other records at its offsets.

use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::Offset;
use ketcd_log::Unusable;
use ketcd_protocol::records::batch::{self, BatchHeader};

use super::read::transfer;
use super::{PAUSE, TierFailure, TierLeader};
use crate::error::{TierResult, unless_lost};
use crate::manifest::Manifest;
use crate::plan::{self, Comparison};
use crate::remote_segment::RemoteSegmentMeta;

impl TierLeader {
    /// Compares the log before `end` with `manifest`, without a call to the store.
    pub(super) async fn compare_with_manifest(
        &self,
        manifest: &Manifest,
        end: Offset,
    ) -> Result<Comparison, Unusable> {
        let last = self.log.batch_before(end.min(manifest.end)).await?;
        let offsets = self.log.log_start_offset()..end;
        Ok(plan::compare(manifest, offsets, last, self.expected().is_restored, |offset| {
            self.log.epoch_of(offset)
        }))
    }

    /// Compares the log before `end` with `manifest`, and with the last copied batch if the manifest has no
    /// checksum of it.
    pub async fn compare_with_bucket(
        self: &Arc<Self>,
        manifest: &Manifest,
        end: Offset,
    ) -> Result<Comparison, Unusable> {
        let comparison = self.compare_with_manifest(manifest, end).await?;
        if comparison != Comparison::Continues || manifest.last_crc.is_some() {
            return Ok(comparison);
        }

        let local = self.log.batch_before(manifest.end).await?;
        if local.is_none_or(|local| local.record_count == 0) {
            return Ok(comparison);
        }

        let copied = self.copied_batch_before(manifest.end).await;
        let was_skipped_as_lost = copied.is_some_and(|copied| copied.may_stand_for_lost_offsets());
        Ok(if was_skipped_as_lost { Comparison::Diverges } else { comparison })
    }

    /// Whether the log may delete its records at `offsets`: the bucket has them, or has deleted these offsets
    /// too (rule R2).
    pub async fn has_copies(
        self: &Arc<Self>,
        manifest: &Manifest,
        offsets: Range<Offset>,
    ) -> Result<bool, Unusable> {
        // Retention and trims delete from the start, so they also apply to what an older disk has at these
        // offsets.
        if offsets.is_empty() || offsets.end <= manifest.start {
            return Ok(true);
        }

        // Two histories that differ at one offset differ at all later ones, so the last batch decides.
        let local = self.log.batch_before(offsets.end).await?;
        let copied = self.copied_batch_before(offsets.end).await;
        let is_same = local.zip(copied).is_some_and(|(local, copied)| local.crc == copied.crc);
        Ok(is_same && self.has_objects(offsets).await)
    }

    async fn has_objects(self: &Arc<Self>, Range { start, end }: Range<Offset>) -> bool {
        let ask = move |leader: Arc<Self>| async move {
            leader.fence.lock().await.has_objects(&leader.storage.store, start..end).await
        };
        self.until_store_responds(ask).await.unwrap_or(false)
    }

    /// The header of the bucket's batch with the offset before `end`. `None` if it is missing or damaged.
    async fn copied_batch_before(self: &Arc<Self>, end: Offset) -> Option<BatchHeader> {
        let offset = Offset::new(end.get() - 1)?;
        let ask = move |leader: Arc<Self>| async move { unless_lost(leader.download_batch(offset).await) };
        self.until_store_responds(ask).await.flatten().flatten()
    }

    async fn download_batch(&self, offset: Offset) -> TierResult<Option<BatchHeader>> {
        let store = &self.storage.store;
        let manifest = self.manifest().unwrap_or_default();
        let Some(remote_segment) = manifest.remote_segments_from(offset).next() else { return Ok(None) };

        let download = async {
            let meta = RemoteSegmentMeta::download(store, &remote_segment.meta_name(&self.prefix)).await?;
            let Some(block) = meta.blocks_from(offset).first() else { return Ok(None) };
            let batches = block.download(store, &remote_segment.log_name(&self.prefix)).await?;

            let mut headers = batch::split(&batches).map_while(Result::ok).map(|(header, _)| header);
            Ok(headers.find(|header| (header.base_offset..header.next_offset()).contains(&offset.get())))
        };
        // After a restore, all partitions may do this at the same time.
        transfer(&self.storage, download).await
    }

    /// Repeats `ask` on the store's threads, and shows its failures in health. `None` if this broker resigns
    /// first.
    async fn until_store_responds<T, F>(
        self: &Arc<Self>,
        ask: impl Fn(Arc<Self>) -> F + Send + 'static,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = TierResult<T>> + Send,
    {
        let leader = Arc::clone(self);
        let repeat = async move {
            while !leader.has_resigned() {
                let began = leader.storage.clock.moment();
                let response = ask(Arc::clone(&leader));
                match response.await {
                    Ok(response) => return Some(response),
                    Err(error) => TierFailure::note(&mut leader.status.lock().failure, Some(error), began),
                };
                tokio::time::sleep(PAUSE).await;
            }
            None
        };
        self.storage.run(repeat).await
    }
}

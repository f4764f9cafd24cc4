//! Finds offsets by timestamp in the bucket. The manifest and the index of a remote segment lead to one
//! block.

use std::sync::Arc;

use ketcd_base::types::{Millis, Offset, task};
use ketcd_log::{FoundOffset, find_in_batch};
use ketcd_protocol::records::batch;

use super::TierLeader;
use super::read::Loaded;
use crate::cache::Need;
use crate::error::{TierError, TierResult};
use crate::manifest::{Iter, Manifest, RemoteSegment};
use crate::remote_segment::RemoteSegmentMeta;

impl TierLeader {
    /// The first record with at least `timestamp` in the remote segments that begin before `local_start`.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Millis,
        local_start: Offset,
    ) -> TierResult<Option<FoundOffset>> {
        self.search(|manifest| self.first_at(manifest, timestamp, local_start)).await
    }

    /// The first record with the largest timestamp in those remote segments, if that is `at_least`.
    pub async fn max_timestamp_offset(
        &self,
        at_least: Millis,
        local_start: Offset,
    ) -> TierResult<Option<FoundOffset>> {
        self.search(|manifest| self.first_of_largest(manifest, at_least, local_start)).await
    }

    /// Repeats a search if retention or DeleteRecords has removed the remote segment that it was reading.
    async fn search<T, F: Future<Output = TierResult<T>>>(
        &self,
        search_in: impl Fn(Arc<Manifest>) -> F,
    ) -> TierResult<T> {
        loop {
            let manifest = self.loaded().await?;
            let start = manifest.start;
            match search_in(manifest).await {
                Err(_) if self.manifest().is_some_and(|later| later.start > start) => {}
                found => return found,
            }
        }
    }

    async fn first_at(
        &self,
        manifest: Arc<Manifest>,
        timestamp: Millis,
        local_start: Offset,
    ) -> TierResult<Option<FoundOffset>> {
        let mut candidates = evicted(&manifest, local_start);
        while let Some(remote_segment) = candidates.next_reaching(timestamp) {
            let mut from = remote_segment.start.max(manifest.start);
            let meta = self.index_of(&remote_segment, from).await?;
            for block in meta.blocks_from(from) {
                if block.largest_timestamp >= timestamp
                    && let Some(found) = self.find_in_block(from, timestamp).await?
                    && found.timestamp >= timestamp
                {
                    return Ok(Some(found));
                }
                from = block.end;
            }
        }
        Ok(None)
    }

    async fn first_of_largest(
        &self,
        manifest: Arc<Manifest>,
        at_least: Millis,
        local_start: Offset,
    ) -> TierResult<Option<FoundOffset>> {
        let mut whole = evicted(&manifest, local_start);
        let partly_deleted = whole.clone().next().filter(|first| first.start < manifest.start);
        if partly_deleted.is_some() {
            whole.next();
        }

        let mut largest = whole.largest_timestamp().map_or(at_least, |largest| largest.max(at_least));
        if let Some(first) = partly_deleted.filter(|first| first.largest_timestamp > largest) {
            largest = largest.max(self.largest_from(&first, manifest.start).await?);
        }
        self.first_at(manifest, largest, local_start).await
    }

    /// The largest timestamp of a remote segment whose records before `from` are deleted.
    async fn largest_from(&self, remote_segment: &RemoteSegment, from: Offset) -> TierResult<Millis> {
        let meta = self.index_of(remote_segment, from).await?;
        let first = self.find_in_block(from, Millis::MAX).await?.map_or(-1, |found| found.timestamp);
        let later = meta.blocks_from(from).iter().skip(1);
        Ok(later.map(|block| block.largest_timestamp).fold(first, Millis::max))
    }

    async fn index_of(
        &self,
        remote_segment: &RemoteSegment,
        from: Offset,
    ) -> TierResult<Arc<RemoteSegmentMeta>> {
        self.wait(|| self.meta(remote_segment, Need::Now))
            .await
            .map_err(|error| self.unreadable(from, remote_segment, error))
    }

    /// Searches the block that contains the offset `from` for the first record, at or after `from`, whose
    /// timestamp is at least `timestamp`. It calls [`find_in_batch`] for each batch that may have the record.
    async fn find_in_block(&self, from: Offset, timestamp: Millis) -> TierResult<Option<FoundOffset>> {
        let Loaded { key, batches, .. } = self.wait(|| self.load(from)).await?;
        let config = self.log.config();
        // The records may be compressed.
        let search = task::spawn_blocking_on(&self.storage.runtime, move || {
            let mut best: Option<FoundOffset> = None;
            for (header, bytes) in batch::split(&batches).map_while(Result::ok) {
                let wanted =
                    if timestamp == Millis::MAX { best.map_or(0, |it| it.timestamp) } else { timestamp };
                if header.last_offset() >= from.get() && header.max_timestamp >= wanted {
                    let found = find_in_batch(&header, &bytes, timestamp, from.get(), &config).ok()?;
                    best = found.into_iter().chain(best).max_by_key(|found| found.timestamp);
                }
                if best.is_some_and(|best| best.timestamp >= timestamp) {
                    break;
                }
            }
            Some(best)
        });
        let found = search.await.ok().flatten();
        self.storage.blocks.finish(&key);
        found.ok_or(TierError::Damaged(key.name))
    }
}

/// The remote segments with records that only the bucket has.
fn evicted(manifest: &Manifest, local_start: Offset) -> Iter<'_> {
    let all = &manifest.remote_segments;
    all.range(
        0..all.partition_point(|remote_segment| manifest.offsets_of(&remote_segment).start < local_start),
    )
}

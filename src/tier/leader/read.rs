//! Reads records from the bucket, through the [cache](crate::cache). Nothing here waits (rule R5).

use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use ketcd_base::types::Offset;
use ketcd_log::{AbortedTransaction, Read, ReadCursor, ReadError, ReadOptions};
use ketcd_protocol::records::batch;

use super::{FailedRead, TierFailure, TierLeader};
use crate::cache::{Key, Need};
use crate::error::{TierError, TierResult};
use crate::manifest::{Manifest, RemoteSegment};
use crate::plan;
use crate::remote_segment::{Block, RemoteSegmentMeta};
use crate::storage::RemoteStorage;
use crate::store::Bucket as _;

/// A block in memory.
pub(super) struct Loaded {
    pub key: Key,
    pub batches: Bytes,
    meta: Arc<RemoteSegmentMeta>,
    offsets: Range<Offset>,
}

impl TierLeader {
    /// Reads records at an offset before the local log, and returns them with the aborted transactions among
    /// them. It reads from one block. While that block is downloaded the result is pending, and afterwards
    /// the fetches of the partition are woken.
    pub fn read(
        &self,
        from: Offset,
        options: ReadOptions,
    ) -> Poll<TierResult<(Read, Vec<AbortedTransaction>)>> {
        let loaded = self.load(from)?;
        self.read_ahead(from);
        let Loaded { key, batches, meta, offsets } = ready!(loaded);
        let (bytes, next) = select(&batches, from, options);

        let mut read = Read::default();
        let mut aborted = Vec::new();
        if let Some(records) = batches.get(bytes).filter(|records| !records.is_empty()) {
            // With a slice, a client that does not read its response would hold the whole block outside of
            // the cache's budget.
            read.chunks.push(Bytes::copy_from_slice(records));
            read.size_bytes = records.len();
            read.cursor = Some(ReadCursor::at(next));
            let overlaps =
                |it: &&AbortedTransaction| it.last_offset >= from.get() && it.first_offset < next.get();
            aborted.extend(meta.aborted.iter().filter(overlaps));
        }

        if next == offsets.end {
            self.storage.blocks.finish(&key);
            self.ahead.lock().finish(offsets, self.storage.clock.moment());
        }
        Poll::Ready(Ok((read, aborted)))
    }

    /// The block with `offset`.
    pub(super) fn load(&self, offset: Offset) -> Poll<TierResult<Loaded>> {
        // ORDER: the manifest has all that was evicted before.
        let local_start = self.log.log_start_offset();
        let manifest = self.manifest().ok_or(TierError::ManifestUnknown)?;
        let remote_segment = &self.remote_segment_with(&manifest, offset, local_start)?;
        let meta = ready!(self.meta(remote_segment, Need::Now))
            .map_err(|error| self.unreadable(offset, remote_segment, error))?;

        let block = meta.blocks_from(offset).first().copied();
        let block = block.ok_or_else(|| TierError::Damaged(remote_segment.meta_name(&self.prefix)))?;
        let key = Key { name: remote_segment.log_name(&self.prefix), position: block.position };
        let batches = ready!(self.block(key.clone(), block, Need::Now))
            .map_err(|error| self.unreadable(offset, remote_segment, error))?;

        let start = meta
            .blocks
            .iter()
            .map(|earlier| earlier.end)
            .rfind(|end| *end <= offset)
            .unwrap_or(remote_segment.start);
        Poll::Ready(Ok(Loaded { key, batches, meta, offsets: start..block.end }))
    }

    fn remote_segment_with(
        &self,
        manifest: &Manifest,
        offset: Offset,
        local_start: Offset,
    ) -> TierResult<RemoteSegment> {
        if let Some(start) = plan::start(Some(manifest), local_start).filter(|start| offset < *start) {
            let end = self.log.log_end_offset();
            return Err(ReadError::OffsetOutOfRange { offset: offset.get(), start, end }.into());
        }
        match manifest.remote_segments_from(offset).next() {
            Some(remote_segment) if remote_segment.start <= offset => Ok(remote_segment),
            next => Err(TierError::Gap(next.map_or(local_start, |next| next.start))),
        }
    }

    /// Starts the next downloads for a reader at `from`.
    fn read_ahead(&self, from: Offset) {
        let Some(manifest) = self.manifest() else { return };
        let mut left = 1 + self.ahead.lock().blocks_after(from);
        let local_start = self.log.log_start_offset();
        for remote_segment in manifest
            .remote_segments_from(from)
            .take_while(|remote_segment| remote_segment.start < local_start)
        {
            if let Poll::Ready(Ok(meta)) = self.meta(&remote_segment, Need::Ahead) {
                for block in meta.blocks_from(from).iter().take(left) {
                    let key = Key { name: remote_segment.log_name(&self.prefix), position: block.position };
                    let _ = self.block(key, *block, Need::Ahead);
                    left -= 1;
                }
            } else {
                left -= 1;
            }
            if left == 0 {
                break;
            }
        }
    }

    pub(super) fn meta(
        &self,
        remote_segment: &RemoteSegment,
        need: Need,
    ) -> Poll<TierResult<Arc<RemoteSegmentMeta>>> {
        let name = remote_segment.meta_name(&self.prefix);
        let key = Key { name: name.clone(), position: 0 };
        self.storage.metas.get(key, remote_segment.meta_bytes, need, &self.wake, || {
            let storage = Arc::clone(&self.storage);
            Box::pin(async move {
                transfer(&storage, RemoteSegmentMeta::download(&storage.store, &name)).await.map(Arc::new)
            })
        })
    }

    fn block(&self, key: Key, block: Block, need: Need) -> Poll<TierResult<Bytes>> {
        let name = key.name.clone();
        self.storage.blocks.get(key, block.size_bytes, need, &self.wake, || {
            Box::pin(download(Arc::clone(&self.storage), name, block))
        })
    }

    /// Keeps the first offset that cannot be read for health.
    pub(super) fn unreadable(
        &self,
        offset: Offset,
        remote_segment: &RemoteSegment,
        error: TierError,
    ) -> TierError {
        let known = &mut self.status.lock().failed_read;
        if known.as_ref().is_none_or(|first| offset <= first.offset) {
            let since = known.as_ref().map_or(self.storage.clock.moment(), |first| first.failure.since);
            *known = Some(FailedRead {
                offset,
                remote_segment: *remote_segment,
                failure: TierFailure { error: error.clone(), since },
            });
        }
        error
    }

    /// Repeats a failed read, so that health shows its end also if the reader has given up.
    pub(super) async fn retry_failed_read(&self) {
        loop {
            tokio::time::sleep(self.storage.store.config().task_interval).await;
            let Some(offset) = self.status().failed_read.map(|read| read.offset) else { continue };
            if let Ok(_) | Err(TierError::Log(_)) = self.wait(|| self.load(offset)).await {
                self.status.lock().failed_read = None;
            }
        }
    }
}

async fn download(storage: Arc<RemoteStorage>, name: String, block: Block) -> TierResult<Bytes> {
    storage.downloads.pace(block.size_bytes, &storage.clock).await;
    transfer(&storage, block.download(&storage.store, &name)).await
}

/// Makes a download in its turn. An object counts as missing only in the right bucket, because an operator
/// may give up its records.
pub(super) async fn transfer<T>(
    storage: &RemoteStorage,
    download: impl Future<Output = TierResult<T>>,
) -> TierResult<T> {
    let result = storage.downloads.run(&storage.store, download).await;
    if let Err(TierError::Missing(_)) = result {
        storage.store.check().await?;
    }
    result
}

/// The bytes of a block that a read at `from` returns, and the offset after them.
fn select(batches: &Bytes, from: Offset, options: ReadOptions) -> (Range<usize>, Offset) {
    let mut bytes = 0..0;
    let mut next = from;
    for (header, batch) in batch::split(batches).map_while(Result::ok) {
        let fits =
            bytes.len() + batch.len() <= options.max_bytes || (bytes.is_empty() && options.min_one_batch);
        if header.last_offset() < from.get() {
            bytes.start += batch.len();
        } else if fits && header.base_offset < options.end.get() {
            next = Offset::new(header.next_offset()).unwrap_or(next);
        } else {
            break;
        }
        bytes.end += batch.len();
    }
    (bytes, next)
}

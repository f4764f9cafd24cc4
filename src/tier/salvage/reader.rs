//! Downloads a `.log` object that may be damaged, and returns the batches that can be saved from it.
//!
//! It reads block by block if the `.meta` object describes the blocks. If that object is lost, or the `.log`
//! object has another size than it should, it reads *windows*: each begins after the last batch that was
//! returned, and grows until it has two batches.

use bytes::Bytes;
use ketcd_log::format::leader_epochs::Epochs;

use super::find::Batch;
use super::place::Stretch;
use crate::error::TierResult;
use crate::manifest::RemoteSegment;
use crate::remote_segment::{BLOCK_BYTES, Block, RemoteSegmentMeta};
use crate::store::{Bucket as _, Store};

pub(super) struct Reader<'a> {
    store: &'a Store,
    name: String,
    epochs: &'a Epochs,
    remote_segment: RemoteSegment,
    /// The size that the object has now. It is 0 if the object is missing.
    size_bytes: u64,
    /// The blocks that are not read yet. `None` if the object is read in windows.
    blocks: Option<std::vec::IntoIter<Block>>,
    /// The position of the next read.
    position: u64,
    /// The offset at `position`.
    offset: i64,
}

impl<'a> Reader<'a> {
    pub async fn open(
        store: &'a Store,
        prefix: &str,
        epochs: &'a Epochs,
        remote_segment: RemoteSegment,
        meta: Option<RemoteSegmentMeta>,
    ) -> TierResult<Self> {
        let name = remote_segment.log_name(prefix);
        let size_bytes = store.size_of(&name).await?.unwrap_or(0);
        if size_bytes == 0 {
            // A wrong bucket would lack everything.
            store.check().await?;
        }

        let has_its_size = size_bytes == remote_segment.size_bytes;
        let blocks = if has_its_size { meta.map(|it| it.blocks.into_iter()) } else { None };
        let offset = remote_segment.start.get();
        Ok(Self { store, name, epochs, remote_segment, size_bytes, blocks, position: 0, offset })
    }

    /// Returns the next batches, or `None` at the end of the object.
    pub async fn next(&mut self) -> TierResult<Option<Vec<Batch>>> {
        let batches = match self.blocks.as_mut().map(Iterator::next) {
            Some(Some(block)) => self.read_block(block).await?,
            None if self.position < self.size_bytes => self.read_window().await?,
            _ => return Ok(None),
        };
        Ok(Some(batches.into_iter().map(|(batch, _)| batch).collect()))
    }

    async fn read_block(&mut self, block: Block) -> TierResult<Vec<(Batch, usize)>> {
        let stretch = Stretch {
            bytes: self.download(block.size_bytes as u64).await?,
            offsets: self.offset..block.end.get(),
            is_first: self.position == 0,
            has_exact_end: true,
            crc32c: Some(block.crc32c),
        };
        self.position += block.size_bytes as u64;
        self.offset = block.end.get();
        Ok(stretch.batches(self.epochs))
    }

    async fn read_window(&mut self) -> TierResult<Vec<(Batch, usize)>> {
        let mut window_bytes = BLOCK_BYTES as u64;
        loop {
            let is_last = self.position + window_bytes >= self.size_bytes;
            let stretch = Stretch {
                bytes: self.download(window_bytes).await?,
                offsets: self.offset..self.remote_segment.end.get(),
                is_first: self.position == 0,
                has_exact_end: is_last && self.size_bytes == self.remote_segment.size_bytes,
                crc32c: None,
            };
            let mut batches = stretch.batches(self.epochs);
            if is_last {
                self.position = self.size_bytes;
                return Ok(batches);
            }

            // The last batch is read again, together with the batches that can confirm its offset.
            batches.pop();
            if let Some((batch, end)) = batches.last() {
                self.position += *end as u64;
                self.offset = batch.header.next_offset();
                return Ok(batches);
            }
            window_bytes *= 2;
        }
    }

    async fn download(&self, size_bytes: u64) -> TierResult<Bytes> {
        self.store.get_range(&self.name, self.position..self.position + size_bytes).await
    }
}

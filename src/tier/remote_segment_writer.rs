//! Writes the two objects of a remote segment, block by block.

use std::ops::Range;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ketcd_base::telemetry::events;
use ketcd_base::types::Offset;
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_log::{AbortedTransaction, ReadError};
use ketcd_protocol::records::batch::{self, BatchError};

use super::error::TierResult;
use super::manifest::{RemoteSegment, Version, fingerprint};
use super::remote_segment::{Block, RemoteSegmentMeta};
use super::store::{Bucket as _, Store};
use super::upload::Upload;

#[derive(Debug, thiserror::Error)]
enum BlockError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("its offsets are out of order")]
    OutOfOrder,
    #[error("it has no batches")]
    Empty,
}

pub(super) struct RemoteSegmentWriter {
    pub offsets: Range<Offset>,
    /// As far as blocks were added.
    pub remote_segment: RemoteSegment,
    pub epochs: Epochs,
    /// The fingerprint of the last batch.
    pub last_crc: Option<u32>,
    /// The object with the batches.
    pub upload: Upload,
    meta: RemoteSegmentMeta,
    meta_name: String,
}

impl RemoteSegmentWriter {
    pub fn new(
        prefix: &str,
        offsets: Range<Offset>,
        version: Version,
        aborted: Vec<AbortedTransaction>,
        snapshot: Option<Vec<u8>>,
    ) -> Self {
        let remote_segment = RemoteSegment {
            start: offsets.start,
            end: offsets.start,
            version,
            largest_timestamp: -1,
            ..RemoteSegment::default()
        };
        Self {
            offsets,
            remote_segment,
            epochs: Epochs::default(),
            last_crc: None,
            upload: Upload::new(remote_segment.log_name(prefix)),
            meta: RemoteSegmentMeta::new(Vec::new(), aborted, snapshot),
            meta_name: remote_segment.meta_name(prefix),
        }
    }

    pub fn add_block(&mut self, chunks: &[Bytes]) -> Result<(), ReadError> {
        let block = self.check(chunks).map_err(|reason| ReadError::Damaged {
            segment: self.remote_segment.start,
            position: u32::try_from(self.remote_segment.size_bytes).unwrap_or(u32::MAX),
            reason: reason.to_string().into(),
        })?;

        self.remote_segment.end = block.end;
        self.remote_segment.size_bytes += block.size_bytes as u64;
        self.remote_segment.largest_timestamp =
            self.remote_segment.largest_timestamp.max(block.largest_timestamp);
        self.meta.blocks.push(block);
        for chunk in chunks {
            self.upload.push(chunk.clone());
        }
        Ok(())
    }

    /// Describes the next block. The log trusts batches that it has checked a short time ago, but these are
    /// about to become the only copy.
    fn check(&mut self, chunks: &[Bytes]) -> Result<Block, BlockError> {
        let mut block = Block {
            end: self.remote_segment.end,
            position: self.remote_segment.size_bytes,
            largest_timestamp: -1,
            ..Block::default()
        };
        let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);

        for batch in chunks.iter().flat_map(batch::split) {
            let (header, bytes) = batch?;
            header.verify_crc(&bytes)?;
            checksum.update(&bytes);

            let next = Offset::new(header.next_offset())
                .filter(|next| block.end < *next && *next <= self.offsets.end);
            block.end = next.ok_or(BlockError::OutOfOrder)?;
            block.size_bytes += bytes.len();
            block.largest_timestamp = block.largest_timestamp.max(header.max_timestamp);
            self.last_crc = fingerprint(&header);
            self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        }

        block.crc32c = u32::try_from(checksum.finalize()).unwrap_or_default();
        if block.size_bytes > 0 { Ok(block) } else { Err(BlockError::Empty) }
    }

    /// Completes both objects. The remote segment still lacks the time of its upload.
    pub async fn finish(&mut self, store: &Store) -> TierResult<RemoteSegment> {
        self.upload.finish(store).await?;

        let meta = self.meta.encode();
        self.remote_segment.meta_bytes = meta.len();
        store.put(&self.meta_name, meta.into()).await?;
        events::REMOTE_COPIED_BYTES.add(self.remote_segment.size_bytes as f64);
        Ok(self.remote_segment)
    }
}

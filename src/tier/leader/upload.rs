//! Copies records of the log into a remote segment. They are sent from the mapped segment, so an upload needs
//! little memory.

use std::ops::Range;

use ketcd_base::types::Offset;
use ketcd_log::ReadOptions;

use super::TierLeader;
use crate::error::{TierError, TierResult};
use crate::manifest::RemoteSegment;
use crate::remote_segment::BLOCK_BYTES;
use crate::remote_segment_writer::RemoteSegmentWriter;

impl TierLeader {
    pub(super) async fn begin_upload(&self, offsets: Range<Offset>) -> TierResult<Box<RemoteSegmentWriter>> {
        // ORDER: if segments are deleted meanwhile, and their transactions with them, the read of the records
        // fails.
        let aborted = self.log.aborted_transactions(offsets.start, offsets.end).await?;
        let snapshot = self.log.producer_snapshot_at(offsets.end).await?;

        let version = self.fence.lock().await.begin_upload();
        Ok(Box::new(RemoteSegmentWriter::new(&self.prefix, offsets, version, aborted, Some(snapshot))))
    }

    /// Writes what the store lacks of a remote segment, and adds that to the next manifest.
    pub(super) async fn continue_upload(&self, writer: &mut RemoteSegmentWriter) -> TierResult {
        let store = &self.storage.store;
        writer.upload.flush(store).await?;
        while writer.remote_segment.end < writer.offsets.end {
            let has_added = self.add_next_block(writer).await?;
            if !has_added {
                break;
            }
            writer.upload.flush(store).await?;
        }
        let remote_segment = writer.finish(store).await?;

        let remote_segment = RemoteSegment { uploaded_ms: self.storage.clock.latest_ms(), ..remote_segment };
        self.fence.lock().await.add(remote_segment, &writer.epochs, writer.last_crc);
        Ok(())
    }

    pub(super) async fn abandon_upload(&self, writer: Box<RemoteSegmentWriter>) {
        self.fence.lock().await.abandon_upload();
        writer.upload.abort(&self.storage.store).await;
    }

    /// Reads the next block from the log into `writer`. Returns false if compaction has removed the last
    /// offsets before the topic was tiered.
    async fn add_next_block(&self, writer: &mut RemoteSegmentWriter) -> TierResult<bool> {
        let options = ReadOptions {
            max_bytes: BLOCK_BYTES,
            min_one_batch: true,
            end: writer.offsets.end,
            cursor: None,
        };
        let read = self.log.read(writer.remote_segment.end, options).await?;
        if read.size_bytes == 0 && writer.remote_segment.size_bytes > 0 {
            return Ok(false);
        }

        let paced = self.storage.uploads.pace(read.size_bytes, &self.storage.clock);
        self.resigned.run_until_cancelled(paced).await.ok_or(TierError::ManifestUnknown)?;
        writer.add_block(&read.chunks)?;
        Ok(true)
    }
}

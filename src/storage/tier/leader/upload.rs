//! Copies records of the log into a piece. They are sent from the mapped segment, so an upload needs little memory.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use futures_util::{StreamExt as _, stream};
use object_store::{PutPayload, PutPayloadMut};

use super::TierLeader;
use crate::log::format::leader_epochs::Epochs;
use crate::log::{ReadError, ReadOptions};
use crate::protocol::records::batch;
use crate::telemetry::events;
use crate::tier::error::{TierError, TierResult};
use crate::tier::manifest::{Piece, Version, fingerprint};
use crate::tier::piece::{Block, PieceMeta};
use crate::tier::store::Bucket as _;
use crate::types::Offset;

/// The size of a block, unless one batch is larger.
const BLOCK_BYTES: usize = 4 << 20;
/// The size of a part of a multipart upload. S3 needs at least 5 MiB.
const PART_BYTES: usize = 8 << 20;

/// A piece, the leader epochs of its records, and the fingerprint of its last batch.
type Uploaded = (Piece, Epochs, Option<u32>);

impl TierLeader {
    /// Writes both objects of a piece.
    pub(super) async fn upload(&self, offsets: Range<Offset>, version: Version) -> TierResult<Uploaded> {
        let (store, Range { start, end }) = (&self.storage.store, offsets);
        // ORDER: if segments are deleted meanwhile, and their transactions with them, the read of the records fails.
        let aborted = self.log.aborted_transactions(start, end).await?;
        let snapshot = self.log.producer_snapshot_at(end).await?;
        let piece = Piece { start, end: start, version, largest_timestamp: -1, ..Piece::default() };
        let (blocks, epochs, last_crc, unsent) = Default::default();
        let mut reader = PieceReader { leader: self, end, piece, blocks, epochs, last_crc, unsent };
        let parts = stream::try_unfold(&mut reader, |reader| async {
            Ok(reader.next_part().await?.map(|part| (part, reader)))
        })
        .boxed();
        store.put_parts(&piece.log_name(&self.prefix), parts).await?;
        let meta = PieceMeta::new(reader.blocks, aborted, snapshot).encode();
        let piece =
            Piece { meta_bytes: meta.len(), uploaded_ms: self.storage.clock.latest_ms(), ..reader.piece };
        store.put(&piece.meta_name(&self.prefix), meta.into()).await?;
        events::REMOTE_COPIED_BYTES.add(piece.size_bytes as f64);
        Ok((piece, reader.epochs, reader.last_crc))
    }
}

/// Reads the log in blocks, and cuts them into parts.
struct PieceReader<'a> {
    leader: &'a TierLeader,
    end: Offset,
    /// As far as it is read.
    piece: Piece,
    blocks: Vec<Block>,
    epochs: Epochs,
    last_crc: Option<u32>,
    unsent: VecDeque<Bytes>,
}

impl PieceReader<'_> {
    async fn next_part(&mut self) -> TierResult<Option<PutPayload>> {
        let mut part = PutPayloadMut::new();
        while let room @ 1.. = PART_BYTES - part.content_length() {
            if self.unsent.is_empty() && self.piece.end < self.end {
                self.read_block().await?;
            }
            let Some(mut chunk) = self.unsent.pop_front() else { break };
            if chunk.len() > room {
                self.unsent.push_front(chunk.split_off(room));
            }
            part.push(chunk);
        }
        Ok((!part.is_empty()).then(|| part.freeze()))
    }

    async fn read_block(&mut self) -> TierResult {
        let TierLeader { log, storage, resigned, .. } = self.leader;
        let options =
            ReadOptions { max_bytes: BLOCK_BYTES, min_one_batch: true, end: self.end, cursor: None };
        let read = log.read(self.piece.end, options).await?;
        if read.size_bytes == 0 && !self.blocks.is_empty() {
            // Compaction has removed the last offsets before the topic was tiered.
            return Ok(());
        }
        let paced = resigned.run_until_cancelled(storage.uploads.pace(read.size_bytes, &storage.clock));
        paced.await.ok_or(TierError::ManifestUnknown)?;
        let block = self.check(&read.chunks).map_err(|reason| ReadError::Damaged {
            segment: self.piece.start,
            position: u32::try_from(self.piece.size_bytes).unwrap_or(u32::MAX),
            reason: reason.into(),
        })?;
        self.piece.end = block.end;
        self.piece.size_bytes += block.size_bytes as u64;
        self.piece.largest_timestamp = self.piece.largest_timestamp.max(block.largest_timestamp);
        self.blocks.push(block);
        self.unsent.extend(read.chunks);
        Ok(())
    }

    /// Describes the next block. The log trusts batches that it has checked a short time ago, but these are about to become the only copy.
    fn check(&mut self, chunks: &[Bytes]) -> Result<Block, String> {
        let (mut end, mut size_bytes, mut largest_timestamp) = (self.piece.end, 0, -1);
        let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);
        for batch in chunks.iter().flat_map(batch::split) {
            let (header, bytes) = batch.map_err(|error| error.to_string())?;
            header.verify_crc(&bytes).map_err(|error| error.to_string())?;
            checksum.update(&bytes);
            let next = Offset::new(header.next_offset()).filter(|next| end < *next && *next <= self.end);
            end = next.ok_or("its offsets are out of order")?;
            size_bytes += bytes.len();
            self.last_crc = fingerprint(&header);
            largest_timestamp = header.max_timestamp.max(largest_timestamp);
            self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        }
        let crc32c = u32::try_from(checksum.finalize()).unwrap_or_default();
        let block = Block { end, position: self.piece.size_bytes, size_bytes, largest_timestamp, crc32c };
        if size_bytes > 0 { Ok(block) } else { Err("it has no batches".to_owned()) }
    }
}

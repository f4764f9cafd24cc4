//! The `.meta` of a piece. With it, a read needs no other piece.
//!
//! Format: see [`checksum`]. The contents are one JSON object.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::error::{TierError, TierResult};
use super::store::Bucket;
use crate::log::AbortedTransaction;
use crate::types::{Millis, Offset, checksum};

const TITLE: &str = "ketcd-piece 1";

/// Whole batches that are downloaded and checked together.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Block {
    /// The offset after its last batch.
    pub end: Offset,
    pub position: u64,
    pub size_bytes: usize,
    pub largest_timestamp: Millis,
    /// Unlike those of the batches, it also covers their offsets, lengths and epochs.
    pub crc32c: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PieceMeta {
    pub blocks: Vec<Block>,
    /// Every aborted transaction that overlaps the piece, also if its marker comes later.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer snapshot at the piece's end in base64, if the leader had one.
    producers: Option<String>,
}

impl PieceMeta {
    pub fn new(blocks: Vec<Block>, aborted: Vec<AbortedTransaction>, snapshot: Option<Vec<u8>>) -> Self {
        Self { blocks, aborted, producers: snapshot.map(|snapshot| STANDARD.encode(snapshot)) }
    }

    pub fn encode(&self) -> Vec<u8> {
        checksum::add_to_json(TITLE, self)
    }

    pub async fn download(bucket: &impl Bucket, name: &str) -> TierResult<Self> {
        let object = bucket.get(name).await?;
        let meta = checksum::strip(TITLE, &object).and_then(|json| serde_json::from_slice(json).ok());
        meta.ok_or_else(|| TierError::Damaged(name.to_owned()))
    }

    pub fn producer_snapshot(&self) -> Option<Vec<u8>> {
        STANDARD.decode(self.producers.as_ref()?).ok()
    }

    /// The blocks that have `offset` or later ones.
    pub fn blocks_from(&self, offset: Offset) -> &[Block] {
        self.blocks.split_at(self.blocks.partition_point(|block| block.end <= offset)).1
    }
}

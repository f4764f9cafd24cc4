//! The `.meta` of a remote segment. With it, a read needs no other remote segment.
//!
//! Format: see [`checksum`]. The contents are one JSON object.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ketcd_base::telemetry::events;
use ketcd_base::types::{Millis, Offset, checksum};
use ketcd_log::AbortedTransaction;
use serde::{Deserialize, Serialize};

use super::error::{TierError, TierResult};
use super::store::{Bucket, Store};

const TITLE: &str = "ketcd-piece 1";

/// The size of a block, unless one batch is larger.
pub(super) const BLOCK_BYTES: usize = 4 << 20;

/// Whole batches that are downloaded and checked together.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Block {
    /// The offset after its last batch.
    pub end: Offset,
    pub position: u64,
    pub size_bytes: usize,
    pub largest_timestamp: Millis,
    /// The checksum of the block. Unlike the checksums in the batches, it also covers the batches' offsets,
    /// lengths and epochs.
    pub crc32c: u32,
}

impl Block {
    /// Returns its batches from the object `name`, if they are intact (rule R8).
    pub(super) async fn download(&self, store: &Store, name: &str) -> TierResult<Bytes> {
        let batches = store.get_range(name, self.position..self.position + self.size_bytes as u64).await?;
        events::REMOTE_FETCHED_BYTES.add(batches.len() as f64);

        let is_intact = batches.len() == self.size_bytes && checksum::crc32c(&batches) == self.crc32c;
        if is_intact { Ok(batches) } else { Err(TierError::Damaged(name.to_owned())) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RemoteSegmentMeta {
    pub blocks: Vec<Block>,
    /// Every aborted transaction that overlaps the remote segment, also if its marker comes later.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer snapshot at the remote segment's end in base64, if the leader had one.
    producers: Option<String>,
}

impl RemoteSegmentMeta {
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

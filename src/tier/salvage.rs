//! Gives up records that cannot be read, and no others. A new remote segment gets what is intact of the old
//! one, and empty batches for the rest. Readers skip those, and the bucket's format needs no gaps.

use std::ops::Range;

use bytes::Bytes;
use ketcd_base::types::{Millis, Offset, Producer, ProducerEpoch, ProducerId};
use ketcd_log::format::empty::empty_batches;
use ketcd_log::{Permit, ReadError, RemovalReason};
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use super::error::{TierResult, unless_lost};
use super::fence::Fence;
use super::manifest::RemoteSegment;
use super::remote_segment::{BLOCK_BYTES, Block, RemoteSegmentMeta};
use super::remote_segment_writer::RemoteSegmentWriter;
use super::store::Store;

/// Gives up what is missing of the partition at `prefix`, which has no leader, in the name of `who`. Without
/// a manifest that is everything.
pub async fn give_up_missing(store: &Store, prefix: &str, who: &str, now: Millis) -> TierResult {
    let mut fence = Fence::after_last_leader(store, prefix).await?;
    unless_lost(fence.claim(store).await)?;
    fence.find_missing(store).await?;

    let missing: Vec<RemoteSegment> = fence.missing().map(|(remote_segment, _)| *remote_segment).collect();
    for remote_segment in missing {
        let reason = RemovalReason::DeleteRecords { who: who.to_owned() };
        let permit = Permit::new(&prefix, &reason, &(remote_segment.start.get()..remote_segment.end.get()))
            .map_err(ReadError::from)?;
        replace(store, &mut fence, &permit, remote_segment, now).await?;
    }
    fence.commit(store).await
}

/// Replaces the `old` remote segment, or fills a gap with its offsets.
pub(super) async fn replace(
    store: &Store,
    fence: &mut Fence,
    _: &Permit,
    old: RemoteSegment,
    now: Millis,
) -> TierResult {
    let meta = unless_lost(RemoteSegmentMeta::download(store, &old.meta_name(fence.prefix())).await)?;
    let aborted = meta.as_ref().map(|meta| meta.aborted.clone()).unwrap_or_default();
    let snapshot = meta.as_ref().and_then(RemoteSegmentMeta::producer_snapshot);

    let version = fence.next_version();
    let mut salvage = Salvage {
        store,
        name: old.log_name(fence.prefix()),
        epoch: fence.wanted().epochs.epoch_of(old.end.get() - 1).unwrap_or(-1),
        writer: RemoteSegmentWriter::new(fence.prefix(), old.start..old.end, version, aborted, snapshot),
    };
    // A failure leaves objects that no manifest lists.
    fence.request_listing();
    match meta {
        Some(meta) => salvage.copy_blocks(&meta.blocks).await?,
        None => salvage.copy_batches(old.size_bytes).await?,
    }
    salvage.skip_to(old.end)?;

    let remote_segment = salvage.writer.finish(store).await?;
    fence.replace(RemoteSegment { uploaded_ms: old.ages_from().min(now), ..remote_segment });
    Ok(())
}

struct Salvage<'a> {
    store: &'a Store,
    /// The object with the batches of the old remote segment.
    name: String,
    /// The leader epoch of empty batches.
    epoch: i32,
    writer: RemoteSegmentWriter,
}

impl Salvage<'_> {
    /// The offsets that the new remote segment still lacks.
    const fn rest(&self) -> Range<i64> {
        self.writer.remote_segment.end.get()..self.writer.offsets.end.get()
    }

    fn skip_to(&mut self, end: Offset) -> Result<(), ReadError> {
        let empty = skipping_batches(self.rest().start..end.get(), self.epoch);
        if empty.is_empty() { Ok(()) } else { self.writer.add_block(&empty) }
    }

    async fn copy_blocks(&mut self, blocks: &[Block]) -> TierResult {
        for block in blocks {
            if block.end > self.writer.offsets.end {
                break;
            }
            match unless_lost(block.download(self.store, &self.name).await)? {
                Some(batches) => self.writer.add_block(&[batches])?,
                None => self.skip_to(block.end)?,
            }
            self.writer.upload.flush(self.store).await?;
        }
        Ok(())
    }

    /// Copies the batches of a remote segment without an index, up to the first damaged one.
    async fn copy_batches(&mut self, size_bytes: u64) -> TierResult {
        let mut position = 0;
        while position < size_bytes {
            let Some(bytes) = unless_lost(read_batches(self.store, &self.name, position).await)? else {
                break;
            };

            let mut block = Vec::new();
            let mut rest = self.rest();
            for (header, batch) in batch::split(&bytes).map_while(Result::ok) {
                if header.verify_crc(&batch).is_err() || !rest.contains(&header.last_offset()) {
                    break;
                }
                position += batch.len() as u64;
                rest.start = header.next_offset();

                if header.is_transactional() {
                    // Only the index knew whether its transaction was aborted.
                    block.extend(skipping_batches(
                        header.base_offset..rest.start,
                        header.partition_leader_epoch,
                    ));
                } else {
                    block.push(batch);
                }
            }
            if block.is_empty() {
                break;
            }

            self.writer.add_block(&block)?;
            self.writer.upload.flush(self.store).await?;
        }
        Ok(())
    }
}

/// Batches that make consumers skip these offsets. The last one is the marker of no transaction, because
/// KafkaJS does not get past a response with only empty batches.
fn skipping_batches(offsets: Range<i64>, epoch: i32) -> Vec<Bytes> {
    let Some(last) = offsets.clone().next_back() else { return Vec::new() };
    let no_producer = Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) };
    let marker = EndMarker { commits: true, coordinator_epoch: 0 }.batch(no_producer, -1);
    let header = BatchHeader::parse(&marker).expect("a marker is a valid batch");
    let mut header = BatchHeader { base_offset: last, partition_leader_epoch: epoch, ..header };

    let mut batches = empty_batches(offsets.start..last, epoch);
    batches.push(header.write(&marker.slice(BATCH_HEADER_BYTES..)).into());
    batches
}

/// Reads the size of a block at `position`, or the whole batch there if that is larger.
async fn read_batches(store: &Store, name: &str, position: u64) -> TierResult<Bytes> {
    let bytes = store.get_range(name, position..position + BLOCK_BYTES as u64).await?;
    match BatchHeader::parse(&bytes) {
        Ok(first) if first.size_bytes() > BLOCK_BYTES => {
            store.get_range(name, position..position + first.size_bytes() as u64).await
        }
        _ => Ok(bytes),
    }
}

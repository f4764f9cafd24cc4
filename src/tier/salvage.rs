//! Replaces a damaged or missing remote segment by a new remote segment with the same offsets, after an
//! operator has agreed to give up records. The offsets that are given up get empty batches, which consumers
//! skip, so the manifest needs no gaps.
//!
//! The *manifest* lists the remote segments of a partition. A remote segment consists of a `.log` object with
//! its batches, and a `.meta` object ([`RemoteSegmentMeta`]). The `.meta` object lists the aborted
//! transactions, and divides the batches into *blocks* of about 4 MiB, each with one checksum.
//!
//! **Intact records can be given up too:**
//!
//! - If the `.meta` object is intact, each damaged block is given up as a whole.
//! - If the `.meta` object is lost, all transactional batches are given up, even committed batches.
//!   Everything from the first damaged batch on is given up as well.
//!
//! # Example
//!
//! A remote segment has three blocks, with the offsets 0 to 99, 100 to 199 and 200 to 299. A bit has flipped
//! in the batch that begins at offset 150. The new remote segment gets the first and the third block, and
//! consumers skip the offsets 100 to 199. If the `.meta` object is lost too, the new remote segment gets only
//! the non-transactional batches before offset 150.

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

/// Replaces each remote segment of the partition at `prefix` that lacks an object, so that consumers skip the
/// lost offsets. If the partition's manifest is lost, this commits an empty manifest, and so gives up all of
/// the partition's records in the bucket.
///
/// `ketcd meta restore` calls this while the partition has no leader. `who` is logged as the author of the
/// removal.
pub async fn give_up_missing(store: &Store, prefix: &str, who: &str, now: Millis) -> TierResult {
    // Act as the successor of the last leader, so that no earlier leader can change the manifest any more.
    let mut fence = Fence::after_last_leader(store, prefix).await?;
    unless_lost(fence.claim(store).await)?;
    fence.find_missing(store).await?;

    let missing: Vec<RemoteSegment> = fence.missing().map(|(remote_segment, _)| remote_segment).collect();
    for remote_segment in missing {
        let reason = RemovalReason::DeleteRecords { who: who.to_owned() };
        let permit = Permit::new(&prefix, &reason, &(remote_segment.start.get()..remote_segment.end.get()))
            .map_err(ReadError::from)?;
        replace(store, &mut fence, &permit, remote_segment, now).await?;
    }
    fence.commit(store).await
}

/// Uploads a new remote segment with the offsets of `old` and the batches that can be saved from it. Puts the
/// new remote segment into the manifest that `fence` commits next. `old` may also stand for a gap in the
/// manifest, and then has no objects.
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
    // If the upload fails, it leaves objects that no manifest lists. Ask for a listing of the partition's
    // objects, which finds them.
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

/// The copying of one old remote segment into its replacement.
struct Salvage<'a> {
    store: &'a Store,
    /// The name of the old remote segment's `.log` object.
    name: String,
    /// The leader epoch at the end of the old remote segment. The batches that replace unreadable records get
    /// this epoch.
    epoch: i32,
    writer: RemoteSegmentWriter,
}

impl Salvage<'_> {
    /// The offsets that the new remote segment still lacks.
    const fn rest(&self) -> Range<i64> {
        self.writer.remote_segment.end.get()..self.writer.offsets.end.get()
    }

    /// Gives up the offsets before `end` that the new remote segment still lacks.
    fn skip_to(&mut self, end: Offset) -> Result<(), ReadError> {
        let empty = skipping_batches(self.rest().start..end.get(), self.epoch);
        if empty.is_empty() { Ok(()) } else { self.writer.add_block(&empty) }
    }

    /// Copies the intact `blocks`, and gives up all offsets of each damaged or missing block.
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

    /// Copies the non-transactional batches of a remote segment whose `.meta` object is lost. Stops at the
    /// first damaged batch.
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
                    // The list of aborted transactions was lost with the `.meta` object. This batch may be
                    // aborted, so give it up.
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

/// Returns batches that make consumers skip `offsets`: empty batches, and at the last offset a commit marker
/// with producer id -1. KafkaJS needs the marker, because it does not get past a response with only empty
/// batches.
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

/// Reads up to [`BLOCK_BYTES`] bytes of the object `name` from `position` on, or the whole batch at
/// `position` if that batch is larger.
async fn read_batches(store: &Store, name: &str, position: u64) -> TierResult<Bytes> {
    let bytes = store.get_range(name, position..position + BLOCK_BYTES as u64).await?;
    match BatchHeader::parse(&bytes) {
        Ok(first) if first.size_bytes() > BLOCK_BYTES => {
            store.get_range(name, position..position + first.size_bytes() as u64).await
        }
        _ => Ok(bytes),
    }
}

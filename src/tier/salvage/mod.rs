//! Replaces a damaged or missing remote segment by a new remote segment with the same offsets, after an
//! operator has agreed to give up records. The offsets that are given up get empty batches, which consumers
//! skip, so the manifest needs no gaps.
//!
//! The *manifest* lists the remote segments of a partition. A remote segment consists of a `.log` object with
//! its batches, and a `.meta` object ([`RemoteSegmentMeta`]). The `.meta` object lists the aborted
//! transactions, and divides the batches into *blocks* of about 4 MiB, each with one checksum.
//!
//! A batch is given up only if it fails its own checksum, or if the damage hides its place, its offsets or
//! the outcome of its transaction. What is left of the old objects stays in the bucket as *damaged copies*,
//! until retention removes the new remote segment.
//!
//! | module | subject |
//! |---|---|
//! | [`find`] | finding the batches with a correct checksum among damaged bytes |
//! | [`place`] | deciding their offsets, which that checksum does not cover |
//! | [`reader`] | downloading the old `.log` object piece by piece |
//! | [`outcomes`] | deciding transactions by their markers, if the `.meta` object is lost |
//!
//! # Example
//!
//! A remote segment has the offsets 0 to 299, in batches of ten records. A bit has flipped in a record of the
//! batch that begins at offset 150, and another bit in the length of the batch at 200. Consumers of the new
//! remote segment skip the offsets 150 to 159, and get all others.

mod find;
mod outcomes;
mod place;
mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::types::{Millis, Offset, Producer, ProducerEpoch, ProducerId};
use ketcd_base::warn;
use ketcd_log::format::empty::empty_batches;
use ketcd_log::format::leader_epochs::Epochs;
use ketcd_log::{AbortedTransaction, Log, Permit, ReadError, RemovalReason};
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use self::find::Batch;
use self::outcomes::Outcomes;
use self::reader::Reader;
use super::error::{TierResult, unless_lost};
use super::fence::Fence;
use super::manifest::{DAMAGED_SUFFIX, RemoteSegment};
use super::remote_segment::{BLOCK_BYTES, RemoteSegmentMeta};
use super::remote_segment_writer::RemoteSegmentWriter;
use super::store::{Bucket as _, Store};
use super::upload::{PART_BYTES, Upload};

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
        replace(store, &mut fence, None, &permit, remote_segment, now).await?;
    }
    fence.commit(store).await
}

/// Uploads a new remote segment with the offsets of `old` and the batches that can be saved from it. Puts the
/// new remote segment into the manifest that `fence` commits next. `old` may be the first part of a remote
/// segment. It may also stand for a gap in the manifest, and then has no objects.
///
/// `log` is the leader's log, which may have the markers of the transactions in `old`.
pub(super) async fn replace(
    store: &Store,
    fence: &mut Fence,
    log: Option<&Arc<Log>>,
    _: &Permit,
    old: RemoteSegment,
    now: Millis,
) -> TierResult {
    // If an upload fails, it leaves objects that no manifest lists. Ask for a listing of the partition's
    // objects, which finds them.
    fence.request_listing();
    let version = fence.next_version();
    let prefix = fence.prefix();
    let manifest = fence.wanted();
    let listed = manifest.remote_segments_from(old.start).next();
    let whole = listed.filter(|listed| listed.version == old.version).unwrap_or(old);

    let meta = unless_lost(RemoteSegmentMeta::download(store, &old.meta_name(prefix)).await)?;
    keep_damaged_copy(store, &old.log_name(prefix)).await?;
    let outcomes = match &meta {
        Some(meta) => Outcomes { aborted: meta.aborted.clone(), ..Outcomes::default() },
        None => {
            keep_damaged_copy(store, &old.meta_name(prefix)).await?;
            outcomes::read_markers(store, prefix, manifest, log, whole).await?
        }
    };

    let snapshot = meta.as_ref().and_then(RemoteSegmentMeta::producer_snapshot);
    let writer =
        RemoteSegmentWriter::new(prefix, old.start..old.end, version, outcomes.aborted.clone(), snapshot);
    let mut salvage = Salvage { epochs: &manifest.epochs, outcomes, writer, given_up: 0 };
    let reader = Reader::open(store, prefix, &manifest.epochs, whole, meta).await?;
    let remote_segment = match salvage.copy(store, reader).await {
        Ok(remote_segment) => remote_segment,
        Err(error) => {
            salvage.writer.upload.abort(store).await;
            return Err(error);
        }
    };

    warn!(
        object = old.log_name(prefix),
        offsets_given_up = salvage.given_up,
        "an unreadable remote segment is replaced"
    );
    fence.replace(RemoteSegment { uploaded_ms: old.ages_from().min(now), ..remote_segment });
    Ok(())
}

/// Copies the object `name`, if it exists, to the name under which it stays. The object itself becomes an
/// orphan when the manifest no longer lists it.
async fn keep_damaged_copy(store: &Store, name: &str) -> TierResult {
    let Some(size_bytes) = store.size_of(name).await?.filter(|size_bytes| *size_bytes > 0) else {
        // A wrong bucket would lack everything.
        return store.check().await;
    };

    let mut upload = Upload::new(format!("{name}{DAMAGED_SUFFIX}"));
    let copy = async {
        for position in (0..size_bytes).step_by(PART_BYTES) {
            upload.push(store.get_range(name, position..position + PART_BYTES as u64).await?);
            upload.flush(store).await?;
        }
        upload.finish(store).await
    };
    let copied: TierResult = copy.await;
    upload.abort(store).await;
    copied
}

/// The copying of one old remote segment into its replacement.
struct Salvage<'a> {
    epochs: &'a Epochs,
    outcomes: Outcomes,
    writer: RemoteSegmentWriter,
    /// The number of offsets that consumers will skip.
    given_up: i64,
}

impl Salvage<'_> {
    async fn copy(&mut self, store: &Store, mut reader: Reader<'_>) -> TierResult<RemoteSegment> {
        let end = self.writer.offsets.end.get();
        while let Some(mut batches) = reader.next().await? {
            batches.retain(|it| it.header.next_offset() <= end && !self.outcomes.is_undecided(&it.header));
            self.add(&batches, Offset::ZERO)?;
            self.writer.upload.flush(store).await?;
        }
        self.add(&[], self.writer.offsets.end)?;
        self.writer.finish(store).await
    }

    /// Adds `batches` to the new remote segment, and gives up all other offsets before them and before `end`.
    fn add(&mut self, batches: &[Batch], end: Offset) -> Result<(), ReadError> {
        let mut next = self.writer.remote_segment.end.get();
        let mut chunks = Vec::new();
        for batch in batches {
            chunks.extend(self.give_up(next..batch.header.base_offset));
            chunks.push(batch.to_bytes());
            next = batch.header.next_offset();
        }
        chunks.extend(self.give_up(next..end.get()));

        let mut block_bytes = chunks.first().map_or(0, Bytes::len);
        let fits_into_block = |_: &Bytes, chunk: &Bytes| {
            let fits = block_bytes + chunk.len() <= BLOCK_BYTES;
            block_bytes = chunk.len() + if fits { block_bytes } else { 0 };
            fits
        };
        chunks.chunk_by(fits_into_block).try_for_each(|block| self.writer.add_block(block))
    }

    fn give_up(&mut self, offsets: Range<i64>) -> Vec<Bytes> {
        if offsets.is_empty() {
            return Vec::new();
        }
        self.given_up += offsets.end - offsets.start;
        skipping_batches(offsets, &self.outcomes.aborted, self.epochs)
    }
}

/// Returns batches that make consumers skip `offsets`, which must not be empty: empty batches and markers.
///
/// The markers of `aborted` transactions are written again. Without them, a consumer would take the next
/// transactions of their producers for aborted too. The last offset always gets a marker, if need be with
/// producer id -1, because KafkaJS does not get past a response with only empty batches.
fn skipping_batches(offsets: Range<i64>, aborted: &[AbortedTransaction], epochs: &Epochs) -> Vec<Bytes> {
    let aborts = aborted.iter().filter(|transaction| offsets.contains(&transaction.last_offset));
    let mut markers = BTreeMap::from([(offsets.end - 1, None)]);
    markers.extend(aborts.map(|transaction| (transaction.last_offset, Some(transaction.producer_id))));

    let mut batches = Vec::new();
    let mut next = offsets.start;
    for (base_offset, aborting) in markers {
        let producer = match aborting {
            Some(id) => Producer { id: ProducerId(id), epoch: ProducerEpoch(0) },
            None => Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) },
        };
        let marker = EndMarker { commits: aborting.is_none(), coordinator_epoch: 0 }.batch(producer, -1);
        let header = BatchHeader::parse(&marker).expect("a marker is a valid batch");
        let partition_leader_epoch = epochs.epoch_of(base_offset).unwrap_or(-1);
        let mut header = BatchHeader { base_offset, partition_leader_epoch, ..header };

        batches.extend(empty_batches(next..base_offset, partition_leader_epoch));
        batches.push(header.write(&marker.slice(BATCH_HEADER_BYTES..)).into());
        next = base_offset + 1;
    }
    batches
}

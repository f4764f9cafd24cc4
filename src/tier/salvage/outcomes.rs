//! Decides the transactions of a remote segment whose `.meta` object is lost, by following each of them to
//! its marker. The marker may be in a later remote segment, or in the leader's log.
//!
//! A transaction stays *undecided* if offsets are lost before its marker is found. Its abort marker may have
//! been among them, and the next marker would then belong to a later transaction of the same producer. The
//! batches of an undecided transaction are given up, so that no aborted record becomes visible.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::types::Offset;
use ketcd_log::{AbortedTransaction, Log, ReadError, ReadOptions};
use ketcd_protocol::records::batch::{self, BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use super::find::Batch;
use super::reader::Reader;
use crate::error::{TierResult, unless_lost};
use crate::manifest::{Manifest, RemoteSegment};
use crate::remote_segment::{BLOCK_BYTES, RemoteSegmentMeta};
use crate::store::Store;

/// The transactions of a remote segment that are not known to be committed.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    pub aborted: Vec<AbortedTransaction>,
    /// For each producer id, the offsets within which its transactional batches are undecided.
    pub undecided: BTreeMap<i64, Vec<Range<i64>>>,
}

impl Outcomes {
    pub fn is_undecided(&self, header: &BatchHeader) -> bool {
        let mut ranges = self.undecided.get(&header.producer_id).into_iter().flatten();
        header.is_transactional() && ranges.any(|offsets| offsets.contains(&header.base_offset))
    }
}

/// Follows the transactions of one remote segment through the batches of its partition. It does no I/O.
pub(super) struct Walk {
    /// The walk has seen the batches before this offset.
    next: i64,
    /// The end of the remote segment. Transactions that begin later are ignored.
    end: i64,
    /// For each producer whose marker is still to come, the offset of its first batch in the walk.
    open: BTreeMap<i64, i64>,
    outcomes: Outcomes,
}

impl Walk {
    pub fn new(offsets: Range<i64>) -> Self {
        Self { next: offsets.start, end: offsets.end, open: BTreeMap::new(), outcomes: Outcomes::default() }
    }

    pub fn add(&mut self, Batch { header, records }: &Batch) {
        if header.next_offset() <= self.next {
            return;
        }
        let stands_for_lost_marker = header.is_control() && !header.has_producer_id();
        if header.base_offset > self.next || header.may_stand_for_lost_offsets() || stands_for_lost_marker {
            self.leave_undecided();
        }
        self.next = header.next_offset();

        let producer_id = header.producer_id;
        if !header.is_control() {
            if header.is_transactional() && header.record_count > 0 && header.base_offset < self.end {
                self.open.entry(producer_id).or_insert(header.base_offset);
            }
        } else if let Some(first_offset) = self.open.remove(&producer_id) {
            let last_offset = header.base_offset;
            match EndMarker::read(header, records) {
                Some(EndMarker { commits: true, .. }) => {}
                Some(EndMarker { commits: false, .. }) => self.outcomes.aborted.push(AbortedTransaction {
                    producer_id,
                    first_offset,
                    last_offset,
                    last_stable_offset: self.open.values().copied().fold(self.next, i64::min),
                }),
                None => {
                    self.outcomes.undecided.entry(producer_id).or_default().push(first_offset..last_offset)
                }
            }
        }
    }

    fn leave_undecided(&mut self) {
        for (producer_id, first_offset) in std::mem::take(&mut self.open) {
            self.outcomes.undecided.entry(producer_id).or_default().push(first_offset..self.next);
        }
    }

    /// The offset at which the walk has to go on, if it lacks markers.
    fn wanted_offset(&self) -> Option<Offset> {
        if self.open.is_empty() { None } else { Offset::new(self.next) }
    }

    pub fn finish(mut self) -> Outcomes {
        self.leave_undecided();
        self.outcomes
    }
}

/// Decides the transactions of `remote_segment`, which `manifest` lists for the partition at `prefix`.
pub(super) async fn read_markers(
    store: &Store,
    prefix: &str,
    manifest: &Manifest,
    log: Option<&Arc<Log>>,
    remote_segment: RemoteSegment,
) -> TierResult<Outcomes> {
    let mut walk = Walk::new(remote_segment.start.get()..remote_segment.end.get());
    let mut reader = Reader::open(store, prefix, &manifest.epochs, remote_segment, None).await?;
    while let Some(batches) = reader.next().await? {
        batches.iter().for_each(|batch| walk.add(batch));
    }

    for later in manifest.remote_segments_from(remote_segment.end) {
        if walk.wanted_offset().is_none_or(|next| log.is_some_and(|log| log.log_start_offset() <= next)) {
            break;
        }
        let meta = unless_lost(RemoteSegmentMeta::download(store, &later.meta_name(prefix)).await)?;
        let mut reader = Reader::open(store, prefix, &manifest.epochs, later, meta).await?;
        while walk.wanted_offset().is_some()
            && let Some(batches) = reader.next().await?
        {
            batches.iter().for_each(|batch| walk.add(batch));
        }
    }

    if let Some(log) = log {
        continue_in_log(&mut walk, log).await?;
    }
    Ok(walk.finish())
}

/// Adds the committed batches of `log` to `walk`, for as long as it lacks markers.
async fn continue_in_log(walk: &mut Walk, log: &Arc<Log>) -> Result<(), ReadError> {
    let end = log.high_watermark();
    while let Some(from) = walk.wanted_offset().filter(|from| (log.log_start_offset()..end).contains(from)) {
        let options = ReadOptions { max_bytes: BLOCK_BYTES, min_one_batch: true, end, cursor: None };
        let read = log.read(from, options).await?;
        for (header, bytes) in read.chunks.iter().flat_map(batch::split).map_while(Result::ok) {
            if header.verify_crc(&bytes).is_ok() {
                walk.add(&Batch { header, records: bytes.slice(BATCH_HEADER_BYTES..) });
            }
        }
        if walk.next <= from.get() {
            break;
        }
    }
    Ok(())
}

//! Finds aborted transactions that are missing from a `.txnindex` for which the log has no checksum
//! (rule S6). The functions here wait for the disk.
//!
//! A segment without aborted transactions has no `.txnindex`. Kafka and ketcd 0.5.0 stored no checksum of
//! that file, so if their segment loses the file, only the batches can show the loss. Reading all such
//! segments would take time in proportion to the size of the log. Instead, a reader *walks* over the batches:
//! it follows the transactions in the records that it has asked for to their markers.
//!
//! For example, a consumer reads the offsets 100 to 200, and producer 7 has a transactional batch at 150. The
//! walk over the batch headers begins at 100 and ends at that producer's marker, at 230. If that is an abort
//! marker and its segment does not list the transaction, the segment's `.txnindex` is rebuilt. Without a
//! transactional batch, the walk ends at 200.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use ketcd_base::sys::Map;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use ketcd_protocol::records::marker::EndMarker;

use crate::error::ReadError;
use crate::partition_log::Log;
use crate::partition_log::recovery::replay::rebuild_aborted;
use crate::producers::transactions::AbortedTransaction;
use crate::segment::scan::{ScanOptions, next_position, scan_from};
use crate::segment::{BlockingIo, Segment};

/// The number of bytes that a walk to the transaction markers reads before it checks whether it may end.
const STRIDE_BYTES: u32 = 256 << 10;

/// Follows transactions through the batches of a log.
struct Walk<'a> {
    log: &'a Log,
    /// The walk has seen the batches before this offset.
    next: i64,
    /// For each producer whose marker is still to come, the offset of its first batch in this walk.
    open: HashMap<i64, i64>,
}

impl Walk<'_> {
    /// Returns the offset before which the walk has seen the marker of each transactional record.
    fn decided_end(&self) -> i64 {
        self.open.values().copied().fold(self.next, i64::min)
    }

    /// Adds the next batch to the walk. Returns whether it is a marker that aborts records which the walk has
    /// seen.
    fn add(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        self.next = self.next.max(header.next_offset());
        if !header.is_control() {
            // An empty batch opens no transaction. Compaction empties only the batches of decided
            // transactions, and may have removed their marker.
            if header.is_transactional() && header.record_count > 0 {
                self.open.entry(header.producer_id).or_insert(header.base_offset);
            }
            return false;
        }

        let has_records = self.open.remove(&header.producer_id).is_some();
        let marker = batch.get(BATCH_HEADER_BYTES..).and_then(|body| EndMarker::read(header, body));
        has_records && marker.is_some_and(|marker| !marker.commits) && header.verify_crc(batch).is_ok()
    }

    /// Follows the transactions with records before `end` to their markers, and rebuilds each `.txnindex`
    /// that lacks one of them. Returns the offset up to which no further walk is needed.
    fn follow(mut self, end: i64) -> Result<i64, ReadError> {
        while self.decided_end() < end {
            let from = self.next;
            let Some(segment) = self.next_segment()? else { return Ok(i64::MAX) };

            // A long walk must not let the log be closed as idle.
            self.log.touch();
            let walked = self.stride(&segment);
            match walked.and_then(|markers| self.rebuild_unless_listed(&segment, &markers)) {
                // Damage stops only the readers that reach it.
                Ok(()) | Err(ReadError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }

            if self.next == from && self.log.has_segment(&segment) {
                let after_hole = segment.hole_ahead_of(from).map(|hole| hole.offsets.end);
                self.next = after_hole.filter(|after| *after > from).unwrap_or_else(|| segment.end_offset());
            }
        }
        Ok(self.decided_end())
    }

    /// Returns the segment in which the walk continues. Returns `None` if no `.txnindex` can lack an abort
    /// marker from there on, so that no walk is needed.
    fn next_segment(&self) -> Result<Option<Arc<Segment>>, ReadError> {
        let offset = self.next;
        let segments = self.log.segments().ok_or_else(|| self.log.why_closed())?;
        let first = segments.partition_point(|segment| segment.end_offset() <= offset);

        let ahead = segments.get(first..).expect("a search ends within the segments");
        let is_unconfirmed = ahead.iter().any(|segment| segment.aborts.unconfirmed_before() > offset);
        Ok(if is_unconfirmed { ahead.first().cloned() } else { None })
    }

    /// Continues the walk for [`STRIDE_BYTES`], or for one batch if that batch is larger. Returns the offsets
    /// of the markers that abort records which the walk has seen.
    fn stride(&mut self, segment: &Arc<Segment>) -> Result<Vec<i64>, ReadError> {
        let mut markers = Vec::new();
        let Some((map, position)) = self.log.retry(|| self.map_stride(segment, self.next))? else {
            return Ok(markers);
        };

        let options =
            ScanOptions { end_offset: segment.end_offset(), ..ScanOptions::known(segment.base_offset()) };
        let scanned = scan_from(&map, position, options, |header, batch| {
            if self.add(header, batch) {
                markers.push(header.last_offset());
            }
        });
        scanned.map_err(|error| self.log.read_failed(segment, error))?;
        Ok(markers)
    }

    /// Returns a map of the segment that ends [`STRIDE_BYTES`] after the batch with the offset `from` begins,
    /// and the position of that batch. The map includes at least that whole batch. Returns `None` if the
    /// segment has no such batch, or has left the log.
    fn map_stride(&self, segment: &Arc<Segment>, from: i64) -> Result<Option<(Map, u32)>, BlockingIo> {
        let size = segment.size_bytes();
        if size == 0 || !self.log.has_segment(segment) {
            return Ok(None);
        }

        let map = segment.map(size, self.log.config_ref().segment_bytes)?;
        let position = segment.position_of(&map, from)?;
        if position >= size {
            return Ok(None);
        }

        let first = segment.header_at(&map, position, size)?;
        let end = position.saturating_add(STRIDE_BYTES).min(size).max(next_position(position, &first));
        Ok(Some((map.first(end as usize), position)))
    }

    /// Rebuilds the `.txnindex` of a segment if it lacks the transaction of one of the abort markers at the
    /// offsets `markers`.
    fn rebuild_unless_listed(&self, segment: &Arc<Segment>, markers: &[i64]) -> Result<(), ReadError> {
        if markers.is_empty() || segment.aborts.unconfirmed_before() == 0 || segment.aborts.are_lost() {
            return Ok(());
        }

        let has_all = |listed: &[AbortedTransaction]| {
            markers.iter().all(|marker| listed.binary_search_by_key(marker, |one| one.last_offset).is_ok())
        };
        let must_rebuild = self.log.retry(|| match segment.aborts.with_loaded(has_all) {
            _ if !self.log.has_segment(segment) => Ok(false),
            Some(has_all) => Ok(!has_all),
            None => Err(BlockingIo::Segment(Arc::clone(segment))),
        })?;
        if !must_rebuild {
            return Ok(());
        }

        self.log.load(segment, || rebuild_aborted(self.log, &self.log.segments_to_replay()?, segment))
    }
}

impl Log {
    /// Rebuilds each `.txnindex` that lacks an aborted transaction with records at these `offsets`.
    pub(super) fn restore_missing_aborts(&self, offsets: Range<i64>) -> Result<(), ReadError> {
        let walk = Walk { log: self, next: offsets.start, open: HashMap::new() };
        let Some(first) = walk.next_segment()? else { return Ok(()) };
        if first.aborts.are_compared(&offsets) {
            return Ok(());
        }

        let end = walk.follow(offsets.end)?;
        // Remember the result, or each fetch within a long transaction would walk to its marker again.
        first.aborts.note_compared(offsets.start..end);
        Ok(())
    }
}

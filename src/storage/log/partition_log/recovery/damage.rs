//! Finds records that were in the log and that recovery cannot read (rules S7, S9).
//!
//! A process that dies leaves at most a torn last batch, which was never acknowledged: its beginning up to the end of a page, or any of its
//! bytes without [`STORED_LAST`]. If the log ends before its high watermark or its recovery point, if good batches follow a bad one, or if the
//! last batch is bad but not torn, then committed records are lost. Such a log is not served, and its files stay unchanged, until its owner has
//! made sure that no other replica truncates to it ([`Log::accept_damage`]).

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::open;
use crate::log::background::io_threads::Work;
use crate::log::error::{AppendError, Unusable};
use crate::log::format::empty::empty_batches;
use crate::log::format::file_names::SegmentFile;
use crate::log::format::offset;
use crate::log::partition_log::Log;
use crate::log::partition_log::list_file::read_header;
use crate::log::partition_log::writer_queue::{Closed, WriterState};
use crate::log::segment::scan::{Scan, read_ahead};
use crate::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader, LOG_OVERHEAD_BYTES, MAGIC};
use crate::sys::Map;
use crate::types::{LeaderEpoch, MaybeFuture, Offset};

/// Position of the magic byte in a batch.
const MAGIC_AT: usize = 16;
/// The part of a small batch that is stored last: its magic byte, its leader epoch and most of its length. Never all zeros in a complete batch.
pub(in crate::log) const STORED_LAST: Range<usize> = 9..MAGIC_AT + 1;
/// The last bytes of a complete batch: hardly ever all zeros.
const TAIL_BYTES: usize = 8;
/// The smallest size of a page.
const PAGE_BYTES: usize = 4096;

/// The offsets that [`Log::accept_damage`] left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missing {
    /// The log's new end: the first offset without its record.
    pub from: Offset,
    /// The end of the records that were in the log.
    pub to: Offset,
}

impl Missing {
    /// Whether no record is known to be missing.
    pub const fn is_empty(&self) -> bool {
        self.to.get() <= self.from.get()
    }
}

impl Log {
    /// Recovers a log that is [`Unusable::EndMissing`] or [`Unusable::Corrupt`] up to its first bad batch, and drops the rest. Only for a
    /// log whose missing records are on another replica, or on none.
    ///
    /// `skip_to`: for the only replica. The missing offsets, at least up to `skip_to`, are not reused: an empty batch covers them.
    ///
    /// Returns the missing offsets; `None` if the log was not damaged.
    pub fn accept_damage(
        self: &Arc<Self>,
        skip_to: Option<Offset>,
    ) -> MaybeFuture<Result<Option<Missing>, Unusable>> {
        self.submit_as(Work::Rewrite, move |log, state| {
            let known = match state {
                WriterState::Damaged(error) => match **error {
                    Unusable::EndMissing { known, .. } => log.known_end().max(known.get()),
                    _ => log.known_end(),
                },
                _ => return log.writer(state).map(|_| None),
            };
            // The log may have had readers before the damage was found.
            let writer = open::open(log, &Closed::Unfinished, true)?;
            let end = writer.end.offset;
            log.opened(state, writer);
            let to = known.max(end).max(skip_to.unwrap_or_default().get());
            if skip_to.is_some()
                && let Err(error) = log.skip(state, end, to)
            {
                // The next attempt must skip the same offsets.
                log.close_unfinished(state);
                let missing = Unusable::EndMissing { end: offset(end), known: offset(to) };
                *state = WriterState::Damaged(Box::new(missing));
                return Err(error);
            }
            Ok(Some(Missing { from: offset(end), to: offset(to) }))
        })
    }

    /// Skips the offsets before `to` again, in `epoch`, after the log was restarted.
    pub fn skip_to(self: &Arc<Self>, to: Offset, epoch: LeaderEpoch) -> MaybeFuture<Result<(), Unusable>> {
        self.submit_as(Work::Rewrite, move |log, state| {
            let end = log.writer(state)?.end.offset;
            log.begin_epoch(epoch);
            log.skip(state, end, to.get())
        })
    }

    /// Appends empty batches so that the next record gets the offset `to`.
    fn skip(self: &Arc<Self>, state: &mut WriterState, from: i64, to: i64) -> Result<(), Unusable> {
        let epoch = self.latest_epoch().unwrap_or(LeaderEpoch(0));
        for empty in empty_batches(from..to, epoch.get()) {
            self.append_here(state, empty, epoch).map_err(|error| match error {
                AppendError::Unusable(unusable) => unusable,
                other => Unusable::Io(Arc::new(io::Error::other(other.to_string()))),
            })?;
        }
        Ok(())
    }

    /// Marks a log without files as [`Unusable::EndMissing`]: it had files. Returns false if it has some.
    pub(in crate::log) fn misses_files(&self) -> bool {
        let mut queue = self.writes.queue.lock();
        let is_new = matches!(queue.state, WriterState::Closed(Closed::New));
        if is_new {
            self.recovered.store(false, Ordering::Release);
            let start = self.log_start_offset();
            queue.state = WriterState::Damaged(Box::new(Unusable::EndMissing { end: start, known: start }));
        }
        is_new
    }

    /// Whether the log has no files yet.
    pub(in crate::log) fn is_new(&self) -> bool {
        matches!(self.writes.queue.lock().state, WriterState::Closed(Closed::New))
    }

    /// Why the log is not served, if records are missing or damaged.
    pub fn damage(&self) -> Option<Unusable> {
        match &self.writes.queue.lock().state {
            WriterState::Damaged(error) => Some(Unusable::clone(error)),
            _ => None,
        }
    }

    /// The end of the records that were committed or synced.
    fn known_end(&self) -> i64 {
        self.high_watermark().max(self.recovery_point()).get()
    }

    /// Lowers the ends of the synced and the committed records, before records are removed. If the removal is interrupted, they do not
    /// count as lost.
    pub(in crate::log) fn lower_known_end(&self, synced: i64, committed: i64) {
        self.recovery_point.fetch_min(synced, Ordering::AcqRel);
        self.high_watermark.fetch_min(committed, Ordering::AcqRel);
        self.activate();
    }

    /// Fails if the log ends at `end`, before records that it had. Records before the log start offset do not count.
    pub(super) fn check_end(&self, end: i64) -> Result<(), Unusable> {
        let end = end.max(self.log_start_offset().get());
        let known = self.known_end();
        if end < known {
            return Err(Unusable::EndMissing { end: offset(end), known: offset(known) });
        }
        Ok(())
    }

    /// Fails if the good batches of segment `base` end as `found` describes, and this is more than a torn end. `later`: the segments after
    /// it.
    pub(super) fn check_damage(
        &self,
        map: &Map,
        base: i64,
        found: &Scan,
        later: &[i64],
    ) -> io::Result<Result<(), Unusable>> {
        let was_synced = found.end.offset < self.recovery_point().get();
        let end_check = self.check_end(found.end.offset);
        // Zeros are the normal end of a log, unless it is known to have had more records.
        let is_at_bad_batch = found.stopped_by.is_some() || end_check.is_err();
        // A power failure may lose any page that was not synced. A process that dies loses none, so a bad batch that is not the last one
        // was damaged later.
        let is_damage = was_synced || (is_at_bad_batch && !self.log_dir().lost.pages);
        if is_damage && (has_batches_after(map, found)? || self.has_batches(later)?) {
            return Ok(Err(Unusable::Corrupt {
                segment: offset(base),
                position: found.end.position,
                reason: found.stopped_by.as_deref().unwrap_or("batches are missing").into(),
            }));
        }

        let end = offset(found.end.offset);
        if found.stopped_by.is_some()
            && !self.log_dir().lost.pages
            && let Some(known) = end_of_complete_batch(map, found)
        {
            return Ok(Err(Unusable::EndMissing { end, known: offset(known) }));
        }
        Ok(end_check)
    }

    fn has_batches(&self, bases: &[i64]) -> io::Result<bool> {
        for base in bases {
            let file = self.log_dir().volume.open_file(&SegmentFile::Log.path(&self.directory(), *base))?;
            if read_header(&file, 0)?.is_some_and(|header| header.base_offset >= *base) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a good batch with later offsets follows the position where a scan stopped.
fn has_batches_after(map: &Map, found: &Scan) -> io::Result<bool> {
    let least = found.end.offset;
    let Some((next, _)) = next_good_batch(map, found.end.position as usize, least)? else { return Ok(false) };
    let Some((range, header)) = bad_batch(map, found) else { return Ok(true) };
    if next >= range.end {
        return Ok(true);
    }

    // The records of the bad batch may contain batches. They count only if its checksum shows that it ends before them.
    let has_wrong_length = has_checksum_of(map, range.start..next, &header)?;
    Ok(has_wrong_length || next_good_batch(map, range.end, least)?.is_some())
}

/// Whether `range` is a batch with the checksum in `header`, whatever length that has.
pub(super) fn has_checksum_of(map: &Map, range: Range<usize>, header: &BatchHeader) -> io::Result<bool> {
    if range.len() < BATCH_HEADER_BYTES {
        return Ok(false);
    }

    map.populate(range.clone())?;
    let batch_length = i32::try_from(range.len() - LOG_OVERHEAD_BYTES).unwrap_or(i32::MAX);
    Ok(BatchHeader { batch_length, ..*header }.verify_crc(map.get(range).unwrap_or_default()).is_ok())
}

/// The first good batch at or after the byte `at` whose base offset is at least `least`: its position and its header. Reads all bytes in
/// between.
pub(super) fn next_good_batch(
    map: &Map,
    mut at: usize,
    least: i64,
) -> io::Result<Option<(usize, BatchHeader)>> {
    let mut present = at;
    while at + BATCH_HEADER_BYTES <= map.len() {
        present = read_ahead(map, present, at + BATCH_HEADER_BYTES)?;
        // Most bytes are zeros: a batch can only begin where the magic byte is right.
        let magics = map.get(at + MAGIC_AT..present).unwrap_or_default();
        let Some(next) = magics.iter().position(|byte| *byte == MAGIC.cast_unsigned()) else {
            at = present - MAGIC_AT;
            continue;
        };
        at += next;
        if at + BATCH_HEADER_BYTES > map.len() {
            return Ok(None);
        }
        if let Some(header) = good_batch(map, &mut present, at, least)? {
            return Ok(Some((at, header)));
        }
        at += 1;
    }
    Ok(None)
}

/// The header of the batch at `at`, if it is good and its base offset is at least `least`.
pub(super) fn good_batch(
    map: &Map,
    present: &mut usize,
    at: usize,
    least: i64,
) -> io::Result<Option<BatchHeader>> {
    *present = read_ahead(map, *present, (at + BATCH_HEADER_BYTES).min(map.len()))?;
    let Some(header) = header_at(map, at) else { return Ok(None) };
    let whole = at..at + header.size_bytes();
    if header.base_offset < least || whole.end > map.len() {
        return Ok(None);
    }
    *present = read_ahead(map, *present, whole.end)?;
    Ok(header.verify_crc(map.get(whole).unwrap_or_default()).is_ok().then_some(header))
}

/// The header at `at`, if it can be parsed. Its batch may be damaged.
pub(super) fn header_at(map: &Map, at: usize) -> Option<BatchHeader> {
    BatchHeader::parse(map.get(at..at + BATCH_HEADER_BYTES)?).ok()
}

/// The byte range and the header of the batch at which a scan stopped; `None` if its header is not plausible.
fn bad_batch(map: &Map, found: &Scan) -> Option<(Range<usize>, BatchHeader)> {
    let start = found.end.position as usize;
    let header = header_at(map, start)?;
    let end = start + header.size_bytes();
    (header.base_offset == found.end.offset && end <= map.len()).then_some((start..end, header))
}

/// The offset after the last batch, if that batch was written completely and is bad.
fn end_of_complete_batch(map: &Map, found: &Scan) -> Option<i64> {
    let start = found.end.position as usize;
    let head = map.get(start..start + BATCH_HEADER_BYTES)?;
    if head.get(STORED_LAST)?.iter().all(|byte| *byte == 0) {
        return None;
    }
    let (range, next) = match bad_batch(map, found) {
        Some((range, header)) => (range, header.next_offset()),
        // The file may end within the batch.
        None if BatchHeader::parse(head).is_ok_and(|header| header.base_offset == found.end.offset) => {
            return None;
        }
        None => (start..start + BATCH_HEADER_BYTES, found.end.offset + 1),
    };
    // The very last byte of most batches is a zero, because the last record has no headers.
    let last_page = (range.end - 1) / PAGE_BYTES * PAGE_BYTES;
    let tail = map.get(range.end.saturating_sub(TAIL_BYTES).max(range.start).max(last_page)..range.end)?;
    tail.iter().any(|byte| *byte != 0).then_some(next)
}

//! Reads ahead for a reader that is behind. While the reader's last records are being sent, a storage thread
//! loads and checks its next records, so that its next read does not wait for the disk.
//!
//! The caller says how much it wants for each partition ([`ReadAhead`]), and so limits the memory. The
//! reader's [`ReadAheadCredit`] limits the disk reads that may turn out to be useless.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ketcd_base::sys::Map;
use ketcd_base::sys::files::pages::count_disk_reads;
use ketcd_base::types::Offset;

use super::{Populate, ReadCursor, ReadOptions, segment_of};
use crate::background::io_threads::Work;
use crate::format::file_names::SegmentFile;
use crate::log_dir::offset_checkpoints::Checkpoint;
use crate::partition_log::Log;
use crate::segment::index::NotLoaded;
use crate::segment::{BlockingIo, Segment};

/// The number of bytes that a read-ahead loads and checks in one step, unless the reader's fetches are
/// larger. A reader that has caught up with the read-ahead waits for one step.
const STEP_BYTES: usize = 2 << 20;
/// For this many bytes that a reader is served, one more byte may be read from the disk.
const SERVED_PER_SPARE_BYTE: usize = 16;

/// The bytes that may be loaded for one reader before it asks for them. Each byte that the reader is served
/// adds 17/16 bytes, and each byte that is read from a disk for it takes one.
///
/// For example, a new reader has no credit. After 16 fetches of 1 MiB it has 1 MiB, which is spent on its
/// next fetch, and returns with that fetch. If the reader seeks, leaves, or pauses until those records are
/// evicted, the credit is lost. So a reader wastes at most a sixteenth of what it is served.
#[derive(Debug, Default)]
pub struct ReadAheadCredit(AtomicUsize);

impl ReadAheadCredit {
    /// Accounts for a response with `served_bytes` of records, whose reads have loaded `disk_bytes`. The
    /// credit does not grow beyond `bytes_max`.
    pub fn note_response(&self, served_bytes: usize, disk_bytes: usize, bytes_max: usize) {
        let earned = served_bytes.saturating_add(served_bytes / SERVED_PER_SPARE_BYTE);
        self.update(|bytes| Some(bytes.saturating_add(earned).saturating_sub(disk_bytes).min(bytes_max)));
    }

    /// The credit that is not spent.
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Takes as many of the `wanted` bytes as there are. Takes nothing if there are too few.
    fn take(&self, wanted: RangeInclusive<usize>) -> Option<usize> {
        let (least, most) = wanted.into_inner();
        let before = self.update(|bytes| (bytes >= least).then(|| bytes.saturating_sub(most)))?;
        Some(before.min(most))
    }

    /// Ends a read-ahead for which `taken_bytes` were taken, and which has loaded `disk_bytes`.
    fn settle(&self, taken_bytes: usize, disk_bytes: usize) {
        self.update(|bytes| Some(bytes.saturating_add(taken_bytes).saturating_sub(disk_bytes)));
    }

    /// Returns the credit before the change, or `None` if `change` has refused.
    fn update(&self, change: impl FnMut(usize) -> Option<usize>) -> Option<usize> {
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, change).ok()
    }
}

/// The records of one log that a reader is expected to fetch next.
#[derive(Debug, Clone, Copy)]
pub struct ReadAhead {
    /// Where the reader's next fetch begins.
    pub cursor: ReadCursor,
    /// The exclusive offset at which the readable records end.
    pub end: Offset,
    /// The size of one fetch from this log.
    pub fetch_bytes: usize,
    /// How many bytes after `cursor` should be ready. With 0, the segment is only opened for `sendfile`.
    pub bytes: usize,
    /// How much of the reader's credit this log may take now, so that its other logs get some too. The
    /// log may always take what the next fetch lacks.
    pub credit_bytes_max: usize,
    /// How many more bytes the kernel may load by its own read-ahead.
    pub kernel_bytes_max: usize,
}

impl ReadAhead {
    const fn options(&self, cursor: ReadCursor, max_bytes: usize) -> ReadOptions {
        ReadOptions { max_bytes, min_one_batch: false, end: self.end, cursor: Some(cursor) }
    }

    /// Returns how many of these bytes should be loaded now. `position` says where the cursor is in
    /// `segment`, if that is known.
    fn missing_bytes(self, log: &Log, segment: &Segment, position: Option<u32>) -> usize {
        let Self { cursor, bytes, fetch_bytes, .. } = self;
        match position {
            _ if bytes == 0 => 0,
            Some(position) if bytes > fetch_bytes => {
                let end = position.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
                let missing = bytes.saturating_sub(segment.ready_bytes(position..end));
                // Smaller amounts wait, which gives the disk fewer and larger reads.
                if missing > bytes / 4 { missing } else { 0 }
            }
            _ if log.read_needs_disk(cursor.offset(), &self.options(cursor, fetch_bytes)) => bytes,
            _ => 0,
        }
    }
}

/// The work of one read-ahead that the reader's credit allows.
#[derive(Clone, Copy)]
struct Allowed {
    /// The bytes after the cursor to go through, including those that are ready.
    bytes: usize,
    taken_credit: usize,
    populate: Populate,
}

impl Log {
    /// Whether a reader at `cursor` is behind the appends. A cursor without a position in this log, such as
    /// one for records in the bucket, is not.
    pub fn is_behind(&self, cursor: ReadCursor) -> bool {
        let segments = self.segments_ref();
        let segment = segments.as_ref().and_then(|all| all.get(cursor.segment_in(all)?));
        segment.is_some_and(|segment| !segment.is_near_end(cursor.position))
    }

    /// Whether about `bytes` or more follow the offset `from`. This is a cheap guess, which assumes that the
    /// records of the active segment have one size, and that an earlier segment is large.
    #[inline]
    pub fn may_have_bytes_after(&self, from: Offset, bytes: usize) -> bool {
        let segments = self.segments_ref();
        let Some(active) = segments.as_ref().and_then(|all| all.last()) else { return true };
        let (end_offset, size) = active.tail();

        let after = i128::from(end_offset - from.get()) * i128::from(size);
        let needed = i128::from(end_offset - active.base_offset()) * i128::try_from(bytes).unwrap_or(0);
        from.get() < active.base_offset() || after >= needed
    }

    /// Like [`Log::read_ahead_with`], for a caller that is certain to read the `bytes` after `cursor`, and so
    /// needs no credit.
    pub fn read_ahead(self: &Arc<Self>, cursor: ReadCursor, end: Offset, bytes: usize) {
        let ahead =
            ReadAhead { cursor, end, fetch_bytes: 1, bytes, credit_bytes_max: bytes, kernel_bytes_max: 0 };
        self.read_ahead_with(ahead, &Arc::new(ReadAheadCredit(AtomicUsize::new(bytes))));
    }

    /// Lets a storage thread load and check the records of `ahead` as far as `credit` allows, unless most of
    /// them are ready. The records stay in the page cache, and use no memory of this process.
    ///
    /// Returns immediately, with whether the records were not ready.
    pub fn read_ahead_with(self: &Arc<Self>, ahead: ReadAhead, credit: &Arc<ReadAheadCredit>) -> bool {
        let segments = self.segments_ref();
        let Some(segments) = segments.as_ref() else { return false };
        let at = ahead.cursor.segment_in(segments);
        let Some(segment) = segments.get(at.unwrap_or_else(|| segment_of(segments, ahead.cursor.offset)))
        else {
            return false;
        };

        let position = at.map(|_| ahead.cursor.position);
        let missing_bytes = ahead.missing_bytes(self, segment, position);
        let is_behind = position.map_or(missing_bytes > 0, |position| !segment.is_near_end(position));
        if !is_behind {
            return false;
        }

        self.update_stored_high_watermark(segment, ahead.cursor.offset());
        self.queue_read_ahead(segment, ahead, missing_bytes, credit);
        missing_bytes > 0
    }

    fn queue_read_ahead(
        self: &Arc<Self>,
        segment: &Arc<Segment>,
        ahead: ReadAhead,
        missing_bytes: usize,
        credit: &Arc<ReadAheadCredit>,
    ) {
        let Some(only_job) = segment.read_ahead.begin() else { return };
        let allowed = take_credit(segment, ahead, missing_bytes, credit);
        if allowed.is_none() && segment.sending.file().is_some() {
            return;
        }

        let job = ReadAheadJob { log: Arc::clone(self), ahead };
        let segment = Arc::clone(segment);
        let credit = Arc::clone(credit);
        self.log_dir().storage.run(Work::ReadAhead, move || {
            job.open_to_send(&segment);
            if let Some(allowed) = allowed {
                let ((), disk_bytes) = count_disk_reads(|| job.read_and_drop(allowed));
                credit.settle(allowed.taken_credit, disk_bytes);
            }
            drop(only_job);
        });
    }

    /// Copies the high watermark from the checkpoint to the segment, where it limits what may be sent with
    /// `sendfile`. If the reader, whose next offset is `next`, needs committed records beyond that limit,
    /// this asks for an early write of the checkpoint. Until that write, the reader's records are copied,
    /// which takes twice the CPU time.
    fn update_stored_high_watermark(self: &Arc<Self>, segment: &Segment, next: Offset) {
        let log_dir = self.log_dir();
        let stored = log_dir.checkpoints.lock().get(Checkpoint::HighWatermark, self.partition());
        segment.sending.stored_high_watermark.store(stored, Ordering::Relaxed);

        if (stored..self.high_watermark().get()).contains(&next.get()) && log_dir.may_store_early() {
            let log = Arc::clone(self);
            let directory_id = log_dir.directory_id;
            // If this write fails, housekeeping tries again and reports the error.
            drop(log_dir.store_soon(Checkpoint::HighWatermark, move |offsets| {
                if log.directory_id() == directory_id && !log.is_removed() {
                    offsets.insert(log.partition().clone(), log.high_watermark().get());
                }
            }));
        }
    }
}

/// The part of a read-ahead that runs on a storage thread. Its methods wait for the disk.
struct ReadAheadJob {
    log: Arc<Log>,
    ahead: ReadAhead,
}

impl ReadAheadJob {
    /// Opens the file of a segment for `sendfile`, unless it is already open. If the file cannot be opened,
    /// the records are sent from the map.
    fn open_to_send(&self, segment: &Arc<Segment>) {
        let log_dir = self.log.log_dir();
        if segment.sending.file().is_some() {
            return;
        }

        let _no_swap = self.log.swapping.read();
        let file =
            log_dir.volume.open_to_send(&SegmentFile::Log.path(&self.log.directory(), segment.base_offset()));
        // If the segment was replaced or has left the log, its name may belong to another file by now.
        if let Some(file) = file
            && !segment.is_replaced()
            && self.log.has_segment(segment)
        {
            let file = Arc::new(file);
            segment.sending.set_file(&file);
            log_dir.sendable_files.lock().push(file);
        }
    }

    /// Prepares the segment that a read-ahead has reached at `cursor`, so that the reader's first fetch from
    /// it is sent with `sendfile` and does not wait. That fetch may end at another position than a step of
    /// the read-ahead, and needs the offset index to find that position.
    fn enter_segment(&self, cursor: ReadCursor) {
        let segments = self.log.segments().unwrap_or_default();
        let Some(segment) = cursor.segment_in(&segments).and_then(|at| segments.get(at)) else { return };

        let _ = self.log.provide(BlockingIo::Index(Arc::clone(segment), SegmentFile::Index, NotLoaded(0)));
        self.log.update_stored_high_watermark(segment, cursor.offset());
        self.open_to_send(segment);
    }

    /// Reads the allowed bytes and drops them, which leaves them checked and in the page cache. Ignores
    /// errors, because the reader gets them from its own read.
    fn read_and_drop(&self, Allowed { mut bytes, populate, .. }: Allowed) {
        let ahead = self.ahead;
        let mut cursor = ahead.cursor;
        while bytes > 0 {
            let options = ahead.options(cursor, bytes.min(STEP_BYTES.max(ahead.fetch_bytes)));
            let Ok(read) = self.log.retry_read(populate, || self.log.read_now(cursor.offset, &options))
            else {
                return;
            };
            let Some(next) = read.cursor else { return };
            if read.size_bytes == 0 {
                return;
            }

            if next.segment != cursor.segment {
                self.enter_segment(next);
            }
            cursor = next;
            bytes = bytes.saturating_sub(read.size_bytes);
        }
    }
}

/// Takes credit for as many of the `missing_bytes` of `ahead` as possible. Returns `None` if nothing is
/// missing, or if the credit does not cover the next fetch.
fn take_credit(
    segment: &Segment,
    ahead: ReadAhead,
    missing_bytes: usize,
    credit: &ReadAheadCredit,
) -> Option<Allowed> {
    let ready_bytes = ahead.bytes - missing_bytes;
    let for_next_fetch = ahead.fetch_bytes.saturating_sub(ready_bytes);
    let most = missing_bytes.min(ahead.credit_bytes_max.max(for_next_fetch));
    if most == 0 {
        return None;
    }
    let taken = credit.take(for_next_fetch.clamp(1, most)..=most)?;

    // The kernel's read-ahead needs much less CPU time, so it is used if memory and credit allow it.
    let kernel_bytes_max = ahead.kernel_bytes_max.min(ahead.credit_bytes_max.saturating_sub(taken));
    let for_kernel = segment
        .sending
        .file()
        .and_then(|file| file.kernel_read_ahead_bytes())
        .filter(|bytes| *bytes <= kernel_bytes_max)
        .and_then(|bytes| credit.take(bytes..=bytes));
    Some(Allowed {
        bytes: ready_bytes + taken,
        taken_credit: taken + for_kernel.unwrap_or(0),
        populate: if for_kernel.is_some() { Map::populate } else { Map::populate_exactly },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Reads 1,000 fetches from a cold log. After each, `is_lost` says whether the records that were read
    /// ahead are of no use. Returns the MiB from the disk, and the number of fetches that were read ahead.
    fn read_cold_log(is_lost: impl Fn(usize) -> bool) -> (usize, usize) {
        let credit = ReadAheadCredit::default();
        let mut ahead_bytes = 0;
        let mut disk_bytes = 0;
        let mut hits = 0;

        for fetch in 0..1_000 {
            let missing = MIB.saturating_sub(ahead_bytes);
            ahead_bytes -= MIB - missing;
            hits += usize::from(missing == 0);
            credit.note_response(MIB, missing, 32 * MIB);

            let taken = credit.take(MIB..=8 * MIB - ahead_bytes).unwrap_or(0);
            credit.settle(taken, taken);
            disk_bytes += missing + taken;
            ahead_bytes = if is_lost(fetch) { 0 } else { ahead_bytes + taken };
        }
        (disk_bytes / MIB, hits)
    }

    #[test]
    fn steady_reader_finds_each_fetch_after_the_sixteenth_read_ahead() {
        assert_eq!(read_cold_log(|_| false), (1_008, 1_000 - 16));
    }

    #[test]
    fn reader_that_loses_its_read_ahead_wastes_at_most_a_sixteenth() {
        for period in [1, 2, 17, 50, 300] {
            let (disk_mib, _) = read_cold_log(|fetch| fetch % period == 0);
            assert!(disk_mib <= 1_000 + 1_000 / 16, "{disk_mib} MiB with a loss after each {period} fetches");
        }
    }
}

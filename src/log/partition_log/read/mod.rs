//! Reads batches from a log, as slices of memory-mapped segments. A read finds its first batch with the
//! reader's [`ReadCursor`], or else with the offset index.
//!
//! The calling thread never waits for a disk. An attempt that would have to wait returns a [`BlockingIo`],
//! which says what it needs. A storage thread then provides that, and repeats the attempt.
//!
//! For example, a consumer fetches offset 1500 from a sealed segment that begins at offset 1000 and is not
//! mapped. The first attempt asks for the segment to be opened. Further attempts ask for the pages that are
//! not in memory, and for a check of the batches' CRCs. The last attempt returns the batches up to offset
//! 1800, and a cursor with the position of that offset. So the next fetch does not search for its first
//! batch.
//!
//! A *hole* is a damaged or missing range of a segment. A read ends before a hole, and a read that begins in
//! a hole fails.
//!
//! For a reader that is behind, `ahead.rs` loads and checks the next records in advance, and
//! [`Log::may_send_from_file`] decides whether they are sent with `sendfile`.

pub(crate) mod ahead;
pub(crate) mod by_timestamp;
mod missing_aborts;
pub(super) mod read_committed;
mod segment_files;
mod uncommitted;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ketcd_base::sys::files::pages::count_disk_reads;
use ketcd_base::sys::{FilesOfSlices, Map, MappedFile};
use ketcd_base::types::{MaybeFuture, Offset};
use smallvec::SmallVec;

use self::uncommitted::UncommittedRead;
use super::Log;
use crate::background::io_threads::Work;
use crate::error::{ReadError, Unusable};
use crate::format::offset;
use crate::segment::scan::next_position;
use crate::segment::search::HEADER_BYTES;
use crate::segment::{BlockingIo, Segment};

/// The maximum number of attempts of a read that must first open segments, load pages or check batches.
const ATTEMPTS: usize = 64;
/// The smallest chunk that is sent with `sendfile`. Copying a smaller chunk together with the rest of the
/// response is cheaper than a system call of its own.
const SENDFILE_BYTES_MIN: usize = 64 << 10;

/// The limits of a [`Log::read`], and the reader's cursor.
#[derive(Debug, Clone, Copy)]
pub struct ReadOptions {
    /// The maximum total size of the batches. Only `min_one_batch` lets a read exceed it.
    pub max_bytes: usize,
    /// Whether the read returns its first batch even if that batch is larger than `max_bytes`.
    pub min_one_batch: bool,
    /// The read returns only batches that end at or before this exclusive offset. Callers pass the high
    /// watermark, the last stable offset or the log end offset.
    pub end: Offset,
    /// Where this reader's last read ended, which saves the lookup in the index. The read does not begin at
    /// the cursor if the cursor's offset is not the requested offset.
    pub cursor: Option<ReadCursor>,
}

/// A position in a log that a reader keeps between reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadCursor {
    segment: i64,
    /// The id of the segment. The base offset alone does not identify a segment: a compacted segment has the
    /// base offset of the segment that it replaces, but its batches have other positions.
    id: u32,
    position: u32,
    offset: i64,
}

impl ReadCursor {
    /// Returns a cursor that has an offset but no position, so a read with it searches the index.
    pub const fn at(offset: Offset) -> Self {
        Self { segment: -1, id: 0, position: 0, offset: offset.get() }
    }

    /// Returns the offset at which the next read begins.
    pub fn offset(&self) -> Offset {
        offset(self.offset)
    }

    /// Returns the index of the cursor's segment in `segments`, or `None` if that segment was removed or
    /// replaced.
    fn segment_in(&self, segments: &[Arc<Segment>]) -> Option<usize> {
        let at = segments.binary_search_by_key(&self.segment, |segment| segment.base_offset()).ok()?;
        (segments.get(at)?.id() == self.id).then_some(at)
    }
}

/// The result of a read: whole batches, in order.
#[derive(Debug, Clone, Default)]
pub struct Read {
    /// The batches, as slices of mapped segments. A slice keeps its segment mapped, and its bytes never
    /// change (rule S3).
    pub chunks: SmallVec<Bytes, 2>,
    /// The segment files of the `chunks` that may be sent with `sendfile`.
    pub files: FilesOfSlices,
    /// The total size of `chunks`.
    pub size_bytes: usize,
    /// Where the next read begins. This is `None` if the next offset is unknown, or if nothing was read and
    /// the caller passed no cursor.
    pub cursor: Option<ReadCursor>,
    /// The bytes that this read has loaded from the disk, including pages of the index.
    pub disk_bytes: usize,
}

/// How a storage thread loads pages that a read needs: [`Map::populate`] or [`Map::populate_exactly`].
type Populate = fn(&Map, Range<usize>) -> io::Result<()>;

impl Log {
    /// Reads batches, beginning with the batch that contains `from`. That batch may have records before
    /// `from`, which the client skips, as it does with Kafka.
    ///
    /// The result is empty if `from` has reached `options.end`, or if the first batch is larger than
    /// `max_bytes` and `min_one_batch` is not set.
    ///
    /// # Cost
    ///
    /// A read copies no records. With a cursor, it does not search for its first batch. Without a cursor, it
    /// makes two binary searches and scans about `index.interval.bytes`. A storage thread first loads the
    /// pages that are not in memory, and no others: with many readers, whatever the kernel read ahead would
    /// be evicted before its turn.
    pub fn read(
        self: &Arc<Self>,
        from: Offset,
        options: ReadOptions,
    ) -> MaybeFuture<Result<Read, ReadError>> {
        let uncommitted = UncommittedRead::begin(self, options.end);
        let attempt = move |log: &Self| {
            let mut read = log.read_now(from.get(), &options)?;
            if let Some(uncommitted) = &uncommitted {
                uncommitted.extend_to(&mut read);
            }
            Ok(read)
        };

        match attempt(self) {
            Ok(read) => MaybeFuture::Ready(Ok(read)),
            Err(BlockingIo::Failed(error)) => MaybeFuture::Ready(Err(error)),
            Err(_) => self.when_open(Work::Read, move |log| {
                let (read, disk_bytes) =
                    count_disk_reads(|| log.retry_read(Map::populate_exactly, || attempt(log)));
                Ok(Read { disk_bytes, ..read? })
            }),
        }
    }

    /// Whether [`Log::read`] would wait for a storage thread. This call queues no work for such a thread.
    pub fn read_needs_disk(&self, from: Offset, options: &ReadOptions) -> bool {
        !matches!(self.read_now(from.get(), options), Ok(_) | Err(BlockingIo::Failed(_)))
    }

    /// Whether a read from `from` to `end` would succeed and return no records, provided that the log's
    /// directory is online. This call costs much less than that read, and does not count as a use of the log.
    #[inline]
    pub fn is_empty_read(&self, from: Offset, end: Offset) -> bool {
        from == end
            && (self.log_start_offset()..=self.log_end_offset()).contains(&from)
            && self.is_recovered()
    }

    /// Calls `step` until it succeeds, and provides what it asks for between the calls. Gives up with an I/O
    /// error after [`ATTEMPTS`] calls. Waits for the disk.
    pub(crate) fn retry<T>(&self, step: impl FnMut() -> Result<T, BlockingIo>) -> Result<T, ReadError> {
        retry_with(step, |need| self.provide(need))
    }

    /// Like [`Log::retry`], for an `attempt` to read batches, whose pages are loaded with `populate`.
    fn retry_read(
        &self,
        populate: Populate,
        attempt: impl Fn() -> Result<Read, BlockingIo>,
    ) -> Result<Read, ReadError> {
        retry_with(attempt, |need| match need {
            BlockingIo::Pages(segment, range) => {
                // The check of the last batch needs the header after it.
                let end = range.end.saturating_add(HEADER_BYTES).min(segment.size_bytes()).max(range.end);
                self.load_pages(&segment, range.start..end, populate)
            }
            need => self.provide(need),
        })
    }

    /// Does the I/O that a read needs before its next attempt. Waits for the disk.
    pub(crate) fn provide(&self, need: BlockingIo) -> Result<(), ReadError> {
        match need {
            BlockingIo::Failed(error) => Err(error),
            BlockingIo::Open => Err(self.why_closed().into()),
            BlockingIo::Segment(segment) => self.load(&segment, || self.open_segment(&segment)),
            BlockingIo::Index(segment, kind, needed) => {
                self.load(&segment, || self.load_index(&segment, kind, needed))
            }
            BlockingIo::Check(segment, range) => match self.check(&segment, range) {
                // The check has stored the hole in the segment, so the next attempt reads up to the hole.
                Err(ReadError::Damaged { .. }) => Ok(()),
                checked => checked,
            },
            BlockingIo::Pages(segment, range) => self.load_pages(&segment, range, Map::populate),
        }
    }

    fn load_pages(
        &self,
        segment: &Arc<Segment>,
        range: Range<u32>,
        populate: Populate,
    ) -> Result<(), ReadError> {
        let Some(map) = self.map_again(segment, range.end)? else { return Ok(()) };
        segment.forget_checks_if_evicted(&map, range.clone());

        let log_dir = self.log_dir();
        let _call = log_dir.volume.pending().begin("read");
        populate(&map, range.start as usize..range.end as usize)
            .map_err(|error| self.read_failed(segment, error))
    }

    /// Returns a map of at least `length` bytes of a segment, and opens the segment again if housekeeping has
    /// unmapped it since the caller used it. Returns `None` if the segment is gone. Waits for the disk.
    pub(super) fn map_again(
        &self,
        segment: &Arc<Segment>,
        length: u32,
    ) -> Result<Option<Arc<Map>>, ReadError> {
        if let Err(need) = segment.map(length, length) {
            self.provide(need)?;
        }
        Ok(segment.map(length, length).ok())
    }

    fn read_now(&self, from: i64, options: &ReadOptions) -> Result<Read, BlockingIo> {
        self.dir_for_read().map_err(|error| BlockingIo::Failed(error.into()))?;
        if !self.is_recovered() {
            return Err(BlockingIo::Open);
        }

        let start = self.log_start_offset();
        let log_end = self.log_end_offset();
        if from < start.get() || from > log_end.get() {
            let error = ReadError::OffsetOutOfRange { offset: from, start, end: log_end };
            return Err(BlockingIo::Failed(error));
        }

        let end = options.end.get().min(log_end.get());
        if from >= end {
            return Ok(Read { cursor: options.cursor, ..Read::default() });
        }

        let segments = self.segments_ref();
        let segments = segments.as_ref().ok_or(BlockingIo::Open)?;
        let cursor = options.cursor.filter(|cursor| cursor.offset == from);
        let resumed = cursor.and_then(|cursor| Some((cursor.segment_in(segments)?, Some(cursor.position))));
        let (mut at, mut position) = resumed.unwrap_or_else(|| (segment_of(segments, from), None));

        let mut read = Read { cursor: options.cursor, ..Read::default() };
        while let Some(segment) = segments.get(at) {
            let is_last = at + 1 == segments.len();
            match self.read_segment(segment, position, from, end, options, &mut read) {
                Ok(ReadOn::More) if !is_last => {
                    at += 1;
                    position = Some(0);
                }
                Ok(_) => break,
                // Return the batches that are available instead of waiting for more.
                Err(_) if read.size_bytes > 0 => break,
                // A batch header is bad, and no hole is known there yet. A check of the whole segment finds
                // the hole, so this happens only once.
                Err(BlockingIo::Failed(ReadError::Damaged { position, .. }))
                    if !segment.has_hole_at(position) =>
                {
                    return Err(BlockingIo::Check(Arc::clone(segment), 0..segment.size_bytes()));
                }
                Err(need) => return Err(need),
            }
        }
        Ok(read)
    }

    /// Adds the batches of one segment to `read`. Begins at `position`, or without a position at the batch
    /// that contains the offset `from`.
    fn read_segment(
        &self,
        segment: &Arc<Segment>,
        position: Option<u32>,
        from: i64,
        end: i64,
        options: &ReadOptions,
        read: &mut Read,
    ) -> Result<ReadOn, BlockingIo> {
        // ORDER: get the file before the end. A truncation lowers the end before it replaces the file, so
        // this file has all bytes before the end that is read here.
        let file = segment.sending.file();
        let (end_offset, end_position) = segment.tail();

        let hole = segment.hole_ahead_of(from);
        if let Some(hole) = &hole
            && position.map_or(from >= hole.offsets.start, |position| position >= hole.bytes.start)
        {
            return Err(BlockingIo::Failed(hole.error()));
        }
        if end_position == 0 {
            return Ok(ReadOn::More);
        }

        let map = segment.map(end_position, self.config_ref().segment_bytes)?;
        let position = match position {
            Some(position) if position <= end_position => position,
            _ => segment.position_with(&map, from, self.config_ref().cleanup_compact)?,
        };

        // `bound` is the position of the offset `end`, and `limit` below is the position at which the read
        // reaches `max_bytes`.
        let bound = if end >= end_offset { end_position } else { segment.position_of(&map, end)? };
        let (bound, end) = match &hole {
            Some(hole) if hole.bytes.start <= bound => (hole.bytes.start, hole.offsets.start),
            _ => (bound, end),
        };

        let left = options.max_bytes.saturating_sub(read.size_bytes);
        let limit = u32::try_from((position as usize).saturating_add(left)).unwrap_or(u32::MAX);
        let (mut cut, mut next_offset) = if bound <= limit {
            segment.probe(&map, position..bound)?;
            (
                bound.max(position),
                (bound == end_position && hole.is_none()).then_some(end_offset).or(Some(end)),
            )
        } else {
            self.cut_before(segment, &map, position, limit)?
        };

        if cut == position && bound > position && read.size_bytes == 0 && options.min_one_batch {
            let header = segment.header_at(&map, position, end_position)?;
            cut = next_position(position, &header);
            segment.probe(&map, position..cut)?;
            next_offset = Some(header.next_offset());
        }

        if cut > position {
            if let Some(unchecked) = segment.checks.unchecked(position..cut) {
                return Err(BlockingIo::Check(Arc::clone(segment), unchecked));
            }
            if segment.hole_ahead_of(from) != hole {
                // Another thread has just checked the segment and changed its holes. The range now counts as
                // checked, but it was chosen without knowing these holes.
                return Err(BlockingIo::Check(Arc::clone(segment), position..cut));
            }
            let chunk = map
                .slice(position as usize..cut as usize)
                .ok_or_else(|| BlockingIo::Segment(Arc::clone(segment)))?;
            if let Some(file) = file
                && self.may_send_from_file(segment, position..cut, next_offset)
            {
                read.files.add(&chunk, MappedFile { file, map: Map::clone(&map) });
            } else {
                // Checking the offsets is cheap here, because sending from the map reads these pages anyway.
                // With `sendfile`, the check would map pages that nothing else needs.
                let until = next_offset.unwrap_or(end_offset).min(end_offset);
                segment.check_offsets(&chunk, position, from..until, || self.may_have_gaps())?;
            }
            read.size_bytes += chunk.len();
            read.chunks.push(chunk);
            read.cursor = next_offset.map(|offset| ReadCursor {
                segment: segment.base_offset(),
                id: segment.id(),
                position: cut,
                offset,
            });
        }

        let wants_more =
            hole.is_none() && cut == end_position && end > end_offset && read.size_bytes < options.max_bytes;
        Ok(if wants_more { ReadOn::More } else { ReadOn::Done })
    }

    /// Returns the last batch boundary between the positions `from` and `limit`, and the offset there if it
    /// is known. All batches before that boundary are in memory.
    ///
    /// This does not ask for the batch that crosses `limit`. That batch may be large, and may be evicted
    /// before the reader returns for it.
    fn cut_before(
        &self,
        segment: &Arc<Segment>,
        map: &Map,
        from: u32,
        limit: u32,
    ) -> Result<(u32, Option<i64>), BlockingIo> {
        // The boundary is normally within one interval of the index entry, so one disk read gets both the
        // batches and the headers for the search.
        let indexed = segment.indexed_before(from, limit)?;
        let probed = indexed.saturating_add(self.config_ref().index_interval_bytes).min(limit);
        segment.probe(map, from..probed)?;

        let (cut, next_offset) =
            segment.boundary_before(map, indexed, limit).map_err(|need| need.with_pages_until(limit))?;
        segment.probe(map, probed..cut)?;
        Ok((cut, next_offset))
    }

    /// Whether the checked batches in `range`, which end at `next_offset`, are sent with `sendfile` instead
    /// of from the map.
    ///
    /// The batches must be committed, because a truncation may overwrite other records. A socket keeps the
    /// pages of the file even if this process is killed. So the next process must know that the batches are
    /// committed too, and they must lie below the high watermark in the checkpoint file.
    ///
    /// Readers near the end of the log use the map. They share its pages, which makes it as cheap as
    /// `sendfile`.
    fn may_send_from_file(&self, segment: &Segment, range: Range<u32>, next_offset: Option<i64>) -> bool {
        let committed =
            self.high_watermark().get().min(segment.sending.stored_high_watermark.load(Ordering::Relaxed));
        range.len() >= SENDFILE_BYTES_MIN
            && !segment.is_near_end(range.start)
            && next_offset.is_some_and(|next| next <= committed)
    }
}

/// Calls `step` until it succeeds, and `provide` with what it asks for, at most [`ATTEMPTS`] times.
fn retry_with<T>(
    mut step: impl FnMut() -> Result<T, BlockingIo>,
    provide: impl Fn(BlockingIo) -> Result<(), ReadError>,
) -> Result<T, ReadError> {
    for _ in 0..ATTEMPTS {
        match step() {
            Ok(value) => return Ok(value),
            Err(need) => provide(need)?,
        }
    }
    // The system evicts pages as fast as they are loaded.
    Err(ReadError::Unusable(Unusable::Io(Arc::new(ErrorKind::OutOfMemory.into()))))
}

/// Whether the read continues in the next segment.
enum ReadOn {
    More,
    Done,
}

/// Returns the index of the last segment that begins at or before `offset`, or 0 if there is no such segment.
pub(super) fn segment_of(segments: &[Arc<Segment>], offset: i64) -> usize {
    segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
}

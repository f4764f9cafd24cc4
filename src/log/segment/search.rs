//! Finds batches in a segment. The sparse offset index leads to a nearby batch, and the search walks from
//! there through the batch headers.
//!
//! A search does not wait for the disk. It returns a [`BlockingIo`] if it needs a page that is not in memory.
//! A *hole* is a damaged or missing range ([`super::holes`]).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ketcd_base::sys::Map;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::RwLock;

use super::index::Index;
use super::scan::next_position;
use super::{BlockingIo, Segment};
use crate::error::ReadError;
use crate::format::index::IndexEntry;
use crate::format::offset;

#[allow(clippy::cast_possible_truncation)] // It is 61.
pub(crate) const HEADER_BYTES: u32 = BATCH_HEADER_BYTES as u32;
/// A walk that needs the disk asks for up to this many more bytes for each batch that it has passed.
const WALK_BYTES_PER_BATCH: u32 = 64 << 10;
/// The most that a walk asks for at a time.
const WALK_BYTES_MAX: u32 = 4 << 20;

impl Segment {
    /// Returns the position of the batch or the hole that contains `offset`. If compaction has removed that
    /// batch, the result is the position of the next batch. If all batches end before `offset`, it is the end
    /// of the segment.
    pub fn position_of(self: &Arc<Self>, map: &Map, offset: i64) -> Result<u32, BlockingIo> {
        let (end_offset, end_position) = self.tail();
        if offset >= end_offset {
            return Ok(end_position);
        }
        if let Some(hole) = self.hole_ahead_of(offset).filter(|hole| hole.offsets.start <= offset) {
            return Ok(hole.bytes.start);
        }
        self.walk(map, self.floor(offset)?, offset)
    }

    /// Returns the position at which a search for `offset` begins: the nearest index entry, or the end of the
    /// last hole before `offset` if that is later.
    fn floor(self: &Arc<Self>, offset: i64) -> Result<u32, BlockingIo> {
        let relative = u32::try_from((offset - self.base_offset).max(0)).unwrap_or(u32::MAX);
        if relative == 0 {
            return Ok(0);
        }
        let floor = self.floor_in(&self.indexes.offsets, |entry| entry.relative_offset <= relative)?;
        Ok(floor.map_or(0, |entry| entry.position).max(self.end_of_holes_before(offset)))
    }

    /// Returns the last entry of `index` for which `holds` is true. `index` must belong to this segment.
    pub fn floor_in<E: IndexEntry>(
        self: &Arc<Self>,
        index: &RwLock<Index<E>>,
        holds: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, BlockingIo> {
        index.read().floor(holds).map_err(|needed| BlockingIo::Index(Arc::clone(self), E::FILE, needed))
    }

    /// Returns the position of the first batch from `position` on whose last offset is at least `offset`, or
    /// the end of the segment.
    fn walk(self: &Arc<Self>, map: &Map, start: u32, offset: i64) -> Result<u32, BlockingIo> {
        let end_position = self.size_bytes();
        let mut position = start;
        let mut batches: u32 = 0;

        while position < end_position {
            // Where the index is sparse, one disk read for each header would take too long. So the reads grow
            // with the walk. The step from an index entry to the next batch is usual, and adds nothing.
            let header = self.header_at(map, position, end_position).map_err(|need| {
                let for_batches = batches.saturating_sub(1).saturating_mul(WALK_BYTES_PER_BATCH);
                let more = for_batches.min(position - start).min(WALK_BYTES_MAX);
                need.with_pages_until(position.saturating_add(more))
            })?;
            if header.last_offset() >= offset {
                return Ok(position);
            }

            position = next_position(position, &header);
            batches += 1;
        }
        Ok(end_position)
    }

    /// Returns the position of the batch that contains `offset`, which must be in the segment. With
    /// `is_compacted`, that batch may be missing, and the result is then the position of the next batch.
    ///
    /// If the index and the headers do not lead to that batch, this asks for a check of the whole segment
    /// first ([`BlockingIo::Check`]). Base offsets have no checksum, and a wrong base offset could hide a
    /// batch.
    pub fn position_with(
        self: &Arc<Self>,
        map: &Map,
        offset: i64,
        is_compacted: bool,
    ) -> Result<u32, BlockingIo> {
        let floor = self.floor(offset)?;
        let position = self.walk(map, floor, offset)?;
        let (end_offset, end_position) = self.tail();
        let leads_there = position < end_position
            && self.header_at(map, position, end_position)?.base_offset <= offset.max(self.base_offset);
        // A correct index entry leads to a batch before the offset. So a gap is believable only if the walk
        // has passed a batch, or began at the start of the segment.
        let is_gap = is_compacted && (position > floor || floor == 0);
        if leads_there || is_gap || offset >= end_offset {
            return Ok(position);
        }

        let is_sealed = self.file.is_sealed();
        let is_certain = if is_sealed {
            self.checks.is_index_checked()
        } else {
            self.checks.unchecked(0..end_position).is_none()
        };
        match (is_certain, is_sealed) {
            (false, _) => Err(BlockingIo::Check(Arc::clone(self), 0..end_position)),
            (true, true) => Ok(position),
            // The batches are checked, but the index may come from a damaged file. Search without the index.
            (true, false) => self.walk(map, self.end_of_holes_before(offset), offset),
        }
    }

    /// Returns the position of the last batch at or before the position `limit` that the index has, or `from`
    /// if that is later.
    pub fn indexed_before(self: &Arc<Self>, from: u32, limit: u32) -> Result<u32, BlockingIo> {
        let floor = self.floor_in(&self.indexes.offsets, |entry| entry.position <= limit)?;
        Ok(floor.map_or(0, |entry| entry.position).max(from))
    }

    /// Returns the last batch boundary at or before the position `limit`, and the offset at that boundary if
    /// the search has read a header. The search begins at `position`, which must be a batch boundary: see
    /// [`Segment::indexed_before`].
    pub fn boundary_before(
        self: &Arc<Self>,
        map: &Map,
        mut position: u32,
        limit: u32,
    ) -> Result<(u32, Option<i64>), BlockingIo> {
        let (_, end_position) = self.tail();
        let mut next_offset = None;
        while position < end_position {
            let header = self.header_at(map, position, end_position)?;
            let next = next_position(position, &header);
            if next > limit {
                return Ok((position, Some(header.base_offset)));
            }
            next_offset = Some(header.next_offset());
            position = next;
        }
        Ok((position, next_offset))
    }

    /// Returns the header of the batch at `position`, which must be a batch boundary before `end_position`.
    /// An invalid header, or a batch that reaches beyond `end_position`, is reported as damage.
    pub fn header_at(
        self: &Arc<Self>,
        map: &Map,
        position: u32,
        end_position: u32,
    ) -> Result<BatchHeader, BlockingIo> {
        let end = position.saturating_add(HEADER_BYTES).min(end_position);
        if !self.is_hot(position) {
            self.probe(map, position..end)?;
        }

        let Some(bytes) = map.get(position as usize..end as usize) else {
            return Err(self.damaged(position, "the header is outside of the segment"));
        };
        let header = BatchHeader::parse(bytes).map_err(|error| self.damaged(position, &error.to_string()))?;
        if next_position(position, &header) > end_position {
            return Err(self.damaged(position, "the batch is longer than the segment"));
        }
        Ok(header)
    }

    /// Checks that the batches in `chunk`, which begins at `position`, have the `offsets` for which they were
    /// read. A client can verify everything else, but no checksum covers a base offset, and another program
    /// may have changed the file since the last check.
    pub fn check_offsets(
        &self,
        mut chunk: &[u8],
        position: u32,
        offsets: Range<i64>,
        may_have_gaps: impl Fn() -> bool,
    ) -> Result<(), BlockingIo> {
        let wrong = || self.damaged(position, "the offset of a batch has changed");
        let mut least = self.base_offset;
        let mut next = offsets.start.max(least);

        while !chunk.is_empty() {
            let header = BatchHeader::parse(chunk).map_err(|_| wrong())?;
            let begins_right = least <= header.base_offset && (header.base_offset <= next || may_have_gaps());
            if !begins_right || !(next..offsets.end).contains(&header.last_offset()) {
                return Err(wrong());
            }

            next = header.next_offset();
            least = next;
            chunk = chunk.get(header.size_bytes()..).ok_or_else(wrong)?;
        }
        Ok(())
    }

    fn damaged(&self, position: u32, reason: &str) -> BlockingIo {
        BlockingIo::Failed(ReadError::Damaged {
            segment: offset(self.base_offset),
            position,
            reason: reason.into(),
        })
    }

    /// Returns the header and all bytes of the batch at `position`, or `None` if no valid header is there or
    /// the batch reaches beyond the segment. May wait for the disk.
    pub fn batch_at(&self, map: &Map, position: u32) -> Option<(BatchHeader, Bytes)> {
        let end = self.size_bytes() as usize;
        let start = position as usize;
        let header = BatchHeader::parse(map.get(start..end)?).ok()?;
        let bytes = map.slice(start..start.checked_add(header.size_bytes())?)?;
        (start + bytes.len() <= end).then_some((header, bytes))
    }
}

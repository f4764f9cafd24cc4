//! Reads a segment for the cleaner: batch by batch, from a separate map of the file, at the configured rate.

use std::cell::Cell;
use std::sync::Arc;

use ketcd_base::sys::Map;
use ketcd_base::types::Moment;
use ketcd_protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};

use super::Stopped;
use super::control::{Control, Turn};
use crate::error::Unusable;
use crate::format::file_names::SegmentFile;
use crate::partition_log::Log;
use crate::segment::Segment;
use crate::segment::scan::{Scan, ScanOptions, continues, next_position, read_ahead};

/// Bytes between two checks whether the cleaning should continue.
const CHUNK_BYTES: usize = 256 << 10;

/// Counts the bytes that a cleaning reads and writes, limits its rate, lets urgent logs interrupt it, and
/// stops it.
pub struct IoThrottle<'a> {
    log: &'a Arc<Log>,
    control: &'a Control,
    /// A segment that the cleaning needs. The cleaning is aborted if the log loses it.
    needed: Cell<Option<Arc<Segment>>>,
    pub read: Cell<u64>,
    pub written: Cell<u64>,
    since_check: Cell<usize>,
    /// The earliest time of the next interruption.
    next_interruption: Cell<Moment>,
}

impl<'a> IoThrottle<'a> {
    pub fn new(log: &'a Arc<Log>, turn: Turn, control: &'a Control) -> Self {
        Self {
            log,
            control,
            needed: Cell::new(None),
            read: Cell::new(0),
            written: Cell::new(0),
            since_check: Cell::new(0),
            next_interruption: Cell::new(if turn == Turn::Whole { Moment::BOOT } else { Moment::NEVER }),
        }
    }

    /// Sets the segment that the cleaning needs.
    pub fn needs(&self, segment: &Arc<Segment>) {
        self.needed.set(Some(Arc::clone(segment)));
    }

    /// Counts bytes that were read.
    pub fn did_read(&self, bytes: usize) -> Result<(), Stopped> {
        self.read.set(self.read.get() + bytes as u64);
        self.did_move(bytes)
    }

    /// Counts bytes that were written.
    pub fn did_write(&self, bytes: usize) -> Result<(), Stopped> {
        self.written.set(self.written.get() + bytes as u64);
        self.did_move(bytes)
    }

    fn did_move(&self, bytes: usize) -> Result<(), Stopped> {
        let since = self.since_check.get() + bytes;
        self.since_check.set(since);
        if since < CHUNK_BYTES {
            return Ok(());
        }
        self.since_check.set(0);
        self.check()?;
        self.control.wait_for_rate(since);
        self.allow_interruption();
        Ok(())
    }

    /// Lets urgent logs be cleaned now, as long as this cleaning keeps half of the thread's time.
    fn allow_interruption(&self) {
        let now = || self.log.log_dir().clock.moment();
        let began = now();
        if began >= self.next_interruption.get() {
            self.control.interrupt(self.log);
            let ended = now();
            self.next_interruption.set(ended + (ended - began));
        }
    }

    /// Fails if the cleaning was stopped or the log lost the needed segment.
    pub fn check(&self) -> Result<(), Stopped> {
        // Keeps the log open: it would be closed as idle.
        self.log.touch();
        let needed = self.needed.take();
        let is_there = needed.as_ref().is_none_or(|segment| self.log.has_segment(segment));
        self.needed.set(needed);
        if self.control.is_stopped() || !is_there { Err(Stopped::Aborted) } else { Ok(()) }
    }
}

/// One segment, mapped.
pub struct Source {
    pub segment: Arc<Segment>,
    map: Map,
    end_position: u32,
}

impl Source {
    /// Maps a segment of the log. Of the active segment, maps the current content.
    pub fn open(log: &Arc<Log>, segment: &Arc<Segment>) -> Result<Self, Stopped> {
        // A concurrent swap renames files and replaces the segment.
        let _no_swap = log.hold_file_names();
        if segment.is_replaced() {
            return Err(Stopped::Aborted);
        }
        let end_position = segment.size_bytes();
        let path = SegmentFile::Log.path(&log.directory(), segment.base_offset());
        let bad = |position, reason: &str| Stopped::bad(segment.base_offset(), position, reason);
        // The cleaned segment would pass the hole off as a gap.
        if let Some(hole) = segment.holes().first() {
            return Err(bad(hole.bytes.start, &hole.reason));
        }

        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => bad(0, "the file of the segment is missing"),
            _ => Stopped::Unusable(log.log_dir().write_error("cleaning", error)),
        };
        let file = match segment.file.handle() {
            Some(file) => file,
            None => Arc::new(log.log_dir().volume.open_file(&path).map_err(failed)?),
        };
        if file.size().map_err(failed)? < u64::from(end_position) {
            return Err(bad(end_position, "the segment is shorter than it was"));
        }
        let map = file.map(end_position as usize).map_err(failed)?;
        Ok(Self { segment: Arc::clone(segment), map, end_position })
    }

    /// Calls `each` with every batch in order, until it returns false. Checks them, so that damaged data
    /// never gets a valid CRC or row.
    pub fn batches(
        &self,
        pace: &IoThrottle<'_>,
        mut each: impl FnMut(u32, &BatchHeader, &[u8]) -> Result<bool, Stopped>,
    ) -> Result<(), Stopped> {
        let io = |error| Stopped::Unusable(Unusable::Io(Arc::new(error)));
        let mut position = 0u32;
        let mut present = 0usize;
        let size = self.end_position as usize;
        let base = self.segment.base_offset();
        let mut found = Scan::of_empty(base);
        while position < self.end_position {
            let start = position as usize;
            let head = start..(start + BATCH_HEADER_BYTES).min(size);
            if head.end > present {
                pace.check()?;
            }
            present = read_ahead(&self.map, present, head.end).map_err(io)?;
            let header = BatchHeader::parse(self.map.get(head).expect("the map has `size` bytes"))
                .map_err(|error| self.bad(position, error.to_string()))?;
            let end = start + header.size_bytes();
            if end > size {
                return Err(self.bad(position, "the batch is longer than the segment".to_owned()));
            }
            present = read_ahead(&self.map, present, end).map_err(io)?;
            let bytes = self.map.get(start..end).expect("the map has `size` bytes");
            header.verify_crc(bytes).map_err(|error| self.bad(position, error.to_string()))?;
            continues(&found, &header, ScanOptions::known(base))
                .map_err(|reason| self.bad(position, reason))?;
            found.add(&header, u32::MAX);
            let goes_on = each(position, &header, bytes)?;
            pace.did_read(bytes.len())?;
            if !goes_on {
                return Ok(());
            }
            position = next_position(position, &header);
        }

        if self.segment.listed_end().is_some_and(|listed| listed.contradicts(&found.end)) {
            return Err(self.bad(0, "the segment differs from its row".to_owned()));
        }
        Ok(())
    }

    /// The error for a damaged batch at `position`.
    pub fn bad(&self, position: u32, reason: String) -> Stopped {
        Stopped::Bad { segment: self.segment.base_offset(), position, reason }
    }
}

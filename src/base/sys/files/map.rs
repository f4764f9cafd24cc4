//! Read-only memory maps of data files, shared as `Bytes` that keep the map alive.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use memmap2::{Advice, MmapOptions};

use super::pages;

/// The first bytes of a file, mapped for reading. The map may be longer than the file: only written bytes may
/// be read, and the file is never truncated below a byte that a slice may refer to (rule S3). Cheap to clone;
/// the file is unmapped when the last clone and the last slice are dropped.
#[derive(Debug, Clone)]
pub struct Map {
    bytes: Bytes,
}

impl Map {
    pub(in crate::sys) fn new(file: &File, length: usize) -> io::Result<Self> {
        if length == 0 {
            return Ok(Self { bytes: Bytes::new() });
        }
        // SAFETY: the file belongs to a directory that this process has locked; we never cut it below bytes
        // that were handed out (rule S3), and bytes below the log's end are never rewritten while a reader
        // may hold them. A disk error while touching a page ends the process (rule S2).
        let map = unsafe { MmapOptions::new().len(length).map(file)? };
        // Otherwise Linux counts each page that was read twice as active, and a container's working set,
        // which decides about evictions, grows by everything that consumers read. A failure has no other
        // effect.
        let _ = map.advise(Advice::Sequential);
        Ok(Self { bytes: Bytes::from_owner(map) })
    }

    /// Bytes that the map covers.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the map covers nothing.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The map of the first `length` bytes only: the file may have been truncated to them since it was
    /// mapped.
    pub fn first(&self, length: usize) -> Self {
        Self { bytes: self.bytes.slice(..length.min(self.bytes.len())) }
    }

    /// A slice that keeps the map alive; `None` if the map is shorter. The bytes are not touched.
    pub fn slice(&self, range: Range<usize>) -> Option<Bytes> {
        (range.start <= range.end && range.end <= self.bytes.len()).then(|| self.bytes.slice(range))
    }

    /// The bytes of `range`, borrowed; `None` if the map is shorter. Touching an absent page waits for the
    /// disk.
    pub fn get(&self, range: Range<usize>) -> Option<&[u8]> {
        self.bytes.get(range)
    }

    /// Where in the file a slice of this map begins; `None` if it is not one.
    pub fn position_of(&self, slice: &[u8]) -> Option<usize> {
        let position = slice.as_ptr().addr().checked_sub(self.bytes.as_ptr().addr())?;
        (position + slice.len() <= self.bytes.len()).then_some(position)
    }

    /// See [`pages::are_resident`].
    pub fn is_resident(&self, range: Range<usize>) -> bool {
        pages::are_resident(self.part(range))
    }

    /// See [`pages::populate`].
    pub fn populate(&self, range: Range<usize>) -> io::Result<()> {
        pages::populate(self.part(range))
    }

    /// See [`pages::populate_exactly`].
    pub fn populate_exactly(&self, range: Range<usize>) -> io::Result<()> {
        pages::populate_exactly(self.part(range))
    }

    /// See [`pages::expect_random_reads`].
    pub fn expect_random_reads(&self) {
        pages::expect_random_reads(&self.bytes);
    }

    /// See [`pages::deactivate`].
    pub(super) fn deactivate(&self, range: Range<usize>) {
        pages::deactivate(self.part(range));
    }

    /// Unmaps all pages. They stay in the page cache but no longer count as memory of this process; the next
    /// access maps them again.
    pub fn unmap_pages(&self) {
        if self.bytes.is_empty() {
            return;
        }
        // SAFETY: the region is a shared, read-only map of a file: its contents do not change. A failure has
        // no effect.
        unsafe {
            libc::madvise(self.bytes.as_ptr().cast_mut().cast(), self.bytes.len(), libc::MADV_DONTNEED);
        }
    }

    /// The bytes of `range` that the map covers.
    fn part(&self, range: Range<usize>) -> &[u8] {
        self.bytes.get(range.start..range.end.min(self.bytes.len())).unwrap_or_default()
    }
}

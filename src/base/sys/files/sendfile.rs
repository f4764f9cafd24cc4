//! Sends slices of maps with `sendfile`: the socket takes the pages of the file instead of a copy, and
//! nothing has to be mapped. It keeps them after the call has returned, so the bytes must never be
//! overwritten (rule S3).

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rustix::process::{Resource, getrlimit};

use super::map::Map;
use crate::sys::descriptors::{Counted, Purpose, Shares};
use crate::sys::os;

/// The largest group of pages that Linux keeps as one (a folio), with pages of 4 KiB. Advice for a part of
/// one would split it.
const FOLIO_BYTES_MAX: usize = 2 << 20;

/// A file that is open only to be sent.
#[derive(Debug)]
pub struct SendableFile {
    file: File,
    device_read_ahead_bytes: Option<usize>,
    _counted: Counted,
}

impl SendableFile {
    /// `None` if too many are open, or it cannot be opened.
    pub(in crate::sys) fn open(path: &Path) -> Option<Self> {
        let shares = Shares { open_files: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) };
        if Purpose::Sending.in_use() >= shares.sending_max() {
            return None;
        }
        // A new access time would make a send wait for the journal of the file system. Only the file's owner
        // may ask for this.
        let file = OpenOptions::new().read(true).custom_flags(os::O_NOATIME).open(path).ok()?;
        // A page may be evicted just before it is sent. That must not start the kernel's read-ahead, which
        // would go on for as long as the reader does.
        os::expect_random_reads(&file);

        let device_read_ahead_bytes = os::device_read_ahead_bytes(&file);
        Some(Self { file, device_read_ahead_bytes, _counted: Counted::new(Purpose::Sending) })
    }

    /// The most that [`Map::populate`] reads of this file beyond the bytes that it is asked for. `None` if
    /// that is unknown, or if the kernel does not read ahead and so would read each page alone.
    pub fn kernel_read_ahead_bytes(&self) -> Option<usize> {
        // Linux begins to read its next piece as soon as the reader reaches the one before it.
        self.device_read_ahead_bytes.filter(|bytes| *bytes > 0)?.checked_mul(2)
    }
}

/// A file and its map.
#[derive(Debug, Clone)]
pub struct MappedFile {
    pub file: Arc<SendableFile>,
    pub map: Map,
}

impl MappedFile {
    /// Sends as much of `slice`, a part of the map, as the socket takes. Returns the number of bytes.
    ///
    /// Errors: [`io::ErrorKind::Unsupported`] if the file system cannot do that; otherwise as a write.
    pub fn send(&self, slice: &[u8], socket: impl AsFd) -> io::Result<usize> {
        let start = self.map.position_of(slice).ok_or(io::ErrorKind::Unsupported)?;
        let sent = match os::send_file(socket, &self.file.file, start as u64, slice.len()) {
            Err(rustix::io::Errno::INVAL) => return Err(io::ErrorKind::Unsupported.into()),
            sent => sent?,
        };
        // Linux counts each call as a use, and so takes pages that are sent in two calls for ones that are
        // used often.
        let folio = |position: usize| position / FOLIO_BYTES_MAX * FOLIO_BYTES_MAX;
        self.map.deactivate(folio(start)..folio(start + sent));
        Ok(sent)
    }
}

/// The files of those among some slices that may be sent with `sendfile`. A slice is known by its address, so
/// it can pass as any other through code that encodes a response.
#[derive(Debug, Clone, Default)]
pub struct FilesOfSlices(BTreeMap<usize, MappedFile>);

impl FilesOfSlices {
    pub fn add(&mut self, slice: &Bytes, file: MappedFile) {
        self.0.insert(slice.as_ptr().addr(), file);
    }

    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Removes and returns the file of a slice.
    pub fn take(&mut self, slice: &Bytes) -> Option<MappedFile> {
        self.0.remove(&slice.as_ptr().addr())
    }
}

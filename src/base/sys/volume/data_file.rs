//! Data files: positioned writes, extension, syncing. Reading goes through [`crate::sys::Map`].

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use super::Volume;
use super::mmap_appender::MmapAppender;
use crate::sys::descriptors::{Counted, Purpose};
use crate::sys::files::map::Map;
use crate::sys::os;

/// An open file of a volume. All methods take positions; there is no cursor. Safe to share between threads.
#[derive(Debug)]
pub struct DataFile {
    file: File,
    volume: Arc<Volume>,
    appender: Mutex<MmapAppender>,
    _counted: Counted,
}

impl DataFile {
    pub(in crate::sys) fn new(file: File, volume: Arc<Volume>) -> Self {
        Self { file, volume, appender: Mutex::default(), _counted: Counted::new(Purpose::Log) }
    }

    /// Writes all of `bytes` at `position`. Does not wait for a disk: the page cache takes the bytes.
    pub fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.volume.faults().before_data_write()?;
        self.file.write_all_at(bytes, position)
    }

    /// Writes all of `bytes` at `position`. For small writes that follow each other, this is cheaper than
    /// [`DataFile::write_at`], but a failed disk may cause an error only at the next sync.
    ///
    /// If the process dies meanwhile, the file has either a prefix of `bytes`, as after every write, or any
    /// part of them without the eight bytes at `stored_last_at`.
    pub fn append_at(&self, bytes: &[u8], stored_last_at: usize, position: u64) -> io::Result<()> {
        self.volume.faults().before_data_write()?;
        let is_stored = self.appender.lock().store(&self.file, bytes, stored_last_at, position);
        if is_stored {
            return Ok(());
        }
        self.file.write_all_at(bytes, position)
    }

    /// Writes `head` and then `body` at `position`, with one system call if possible.
    pub fn write_both_at(&self, head: &[u8], body: &[u8], position: u64) -> io::Result<()> {
        self.volume.faults().before_data_write()?;

        let total = head.len() + body.len();
        let mut done = 0;
        while done < total {
            let head_rest = head.get(done..).unwrap_or_default();
            let body_rest = body.get(done.saturating_sub(head.len())..).unwrap_or_default();
            let slices = [IoSlice::new(head_rest), IoSlice::new(body_rest)];
            match rustix::io::pwritev(&self.file, &slices, position + done as u64) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => done += written,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Reads exactly `buffer.len()` bytes at `position`. May wait for a disk.
    pub fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let _call = self.volume.pending().begin("pread");
        self.file.read_exact_at(buffer, position)
    }

    /// Extends the file from `size` to `new_size` bytes. The new bytes read as zeros. With `reserves` they
    /// have their disk space, and this may wait for the disk; otherwise they use space when they are written.
    ///
    /// Errors: `StorageFull` if the disk (or the test's quota) has no room; an I/O error.
    pub fn extend(&self, size: u64, new_size: u64, reserves: bool) -> io::Result<()> {
        let _call = self.volume.pending().begin_bulk("ftruncate or fallocate");
        let faults = self.volume.faults();
        let length = new_size.saturating_sub(size);
        faults.before_extension(length)?;

        if !reserves {
            return self.file.set_len(new_size);
        }

        let reserved = faults.before_fallocate().and_then(|()| os::allocate(&self.file, size, length));
        match reserved {
            // On a file system without fallocate, zeros reserve the space as well. They must not begin before
            // `size`, because appends write there at the same time.
            Err(rustix::io::Errno::OPNOTSUPP) => self.write_zeros(size, length),
            reserved => Ok(reserved?),
        }
    }

    /// Overwrites `length` bytes from `position` on with zeros. The file keeps its size, so maps of it stay
    /// valid.
    pub fn write_zeros(&self, position: u64, length: u64) -> io::Result<()> {
        const ZEROS: &[u8] = &[0; 64 * 1024];
        self.volume.faults().before_data_write()?;

        let end = position + length;
        let mut at = position;
        while at < end {
            let chunk_bytes = usize::try_from(end - at).unwrap_or(usize::MAX).min(ZEROS.len());
            self.file.write_all_at(ZEROS.get(..chunk_bytes).unwrap_or_default(), at)?;
            at += chunk_bytes as u64;
        }
        Ok(())
    }

    /// Waits until the file's bytes and size are on the disk. An error is final: the caller must stop using
    /// the directory.
    pub fn sync(&self) -> io::Result<()> {
        let _call = self.volume.pending().begin_bulk("fdatasync");
        self.volume.faults().before_sync()?;
        self.file.sync_data()?;
        self.volume.pending().synced();
        Ok(())
    }

    /// Cuts or extends the file to `size` bytes. Only for ranges that no reader holds.
    pub fn set_size(&self, size: u64) -> io::Result<()> {
        let _call = self.volume.pending().begin_bulk("ftruncate");
        self.file.set_len(size)
    }

    /// Sets the modification time, in milliseconds since the Unix epoch: a copy keeps the time of its
    /// original.
    pub fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        let _call = self.volume.pending().begin("utimensat");
        let since_epoch = Duration::from_millis(u64::try_from(modified_ms).unwrap_or_default());
        self.file.set_modified(SystemTime::UNIX_EPOCH + since_epoch)
    }

    /// The file's size in bytes, zeros after the last record included.
    pub fn size(&self) -> io::Result<u64> {
        let size = rustix::fs::fstat(self.file.as_fd())?.st_size;
        Ok(u64::try_from(size).unwrap_or_default())
    }

    /// Maps the first `length` bytes for reading; see [`Map`]. Does not wait for a disk.
    ///
    /// Fails in particular if the process has too many maps.
    pub fn map(&self, length: usize) -> io::Result<Map> {
        Map::new(&self.file, length)
    }
}

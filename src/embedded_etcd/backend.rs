//! redb's file backend with control over syncs, and for files whose creation was interrupted.

use std::ops::Bound;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ketcd_base::sys::files::private;
use ketcd_base::warn;
use redb::backends::FileBackend;
use redb::{BackendError, DatabaseError, StorageBackend};

/// The first bytes of a file: redb writes them last when it creates one, and data only after that.
const MAGIC_BYTES: u64 = 9;
/// The first page has redb's header and no data.
const HEADER_PAGE_BYTES: u64 = 4096;

/// The open file; clones are the same file.
#[derive(Debug, Clone)]
pub struct Backend(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    file: FileBackend,
    fsync: bool,
    /// Whether redb has asked for the length, which it does first, once it has locked the file.
    measured: AtomicBool,
    sync_failed: AtomicBool,
    #[cfg(test)]
    fault: super::tests::Fault,
}

impl Backend {
    /// Opens or creates the file. Other users cannot read it, because the values may be secrets.
    pub fn open(path: &Path, fsync: bool) -> Result<Self, DatabaseError> {
        // The same options as redb's own `create`, which cannot be used with a custom backend.
        let options = std::fs::File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path);
        let file = FileBackend::new(options.map_err(redb::StorageError::Io)?);
        // Only the owner may change the mode, and some file systems have none.
        if let Err(error) = private::restrict(path) {
            warn!(path = %path.display(), %error, "other users may be able to read the metadata");
        }
        Ok(Self(Arc::new(Inner {
            file,
            fsync,
            measured: AtomicBool::new(false),
            sync_failed: AtomicBool::new(false),
            #[cfg(test)]
            fault: super::tests::Fault::default(),
        })))
    }

    /// Whether the process ended while redb created the file: it has neither the magic number nor any data.
    fn is_unfinished(&self, len: u64) -> Result<bool, std::io::Error> {
        let is_blank = |from: u64, to: u64| {
            let mut bytes = vec![0; usize::try_from(to.saturating_sub(from)).map_err(std::io::Error::other)?];
            self.0.file.read(from, &mut bytes)?;
            Ok::<_, std::io::Error>(bytes.iter().all(|byte| *byte == 0))
        };
        Ok(is_blank(0, len.min(MAGIC_BYTES))? && is_blank(HEADER_PAGE_BYTES, len)?)
    }

    /// Whether a sync has ever failed. Data read from the file since then may never reach the disk.
    pub fn sync_failed(&self) -> bool {
        self.0.sync_failed.load(Ordering::Relaxed)
    }

    /// Injects faults, for tests.
    #[cfg(test)]
    pub fn fault(&self) -> &super::tests::Fault {
        &self.0.fault
    }

    /// Present size of the file in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.0.file.len().unwrap_or(0)
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        let len = self.0.file.len()?;
        if !self.0.measured.swap(true, Ordering::Relaxed) && self.is_unfinished(len)? {
            // redb creates a database only in an empty file.
            self.0.file.set_len(0)?;
            return Ok(0);
        }
        Ok(len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        #[cfg(test)]
        self.0.fault.write()?;
        self.0.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if !self.0.fsync {
            return Ok(());
        }
        #[cfg(test)]
        let synced = self.0.fault.sync().map_err(BackendError::from).and_then(|()| self.0.file.sync_data());
        #[cfg(not(test))]
        let synced = self.0.file.sync_data();
        if synced.is_err() {
            self.0.sync_failed.store(true, Ordering::Relaxed);
        }
        synced
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        #[cfg(test)]
        self.0.fault.write()?;
        self.0.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        // Without `fsync` only a clean stop guarantees a complete file.
        if !self.0.fsync {
            self.0.file.sync_data()?;
        }
        self.0.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.file.query_lock_range(start, end)
    }
}

//! The lock of a log directory: its file `.lock`. ketcd locks it with `flock`, Apache Kafka with `fcntl`.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

use crate::sys::blocking::may_block;

/// The exclusive lock of a directory, until it is dropped. The kernel releases it when the process ends, for
/// any reason.
#[derive(Debug)]
pub struct DirectoryLock {
    file: Option<File>,
}

impl DirectoryLock {
    /// Locks a directory in order to change it; `None` if another process has the lock (rule B6).
    pub fn take(directory: &Path) -> io::Result<Option<Self>> {
        may_block("flock");
        let file =
            OpenOptions::new().create(true).truncate(false).write(true).open(directory.join(".lock"))?;
        Self::of(file, FlockOperation::NonBlockingLockExclusive)
    }

    /// Locks a directory that must stay as it is. A copied one may have no `.lock`, and nothing is locked
    /// then.
    pub fn take_to_read(directory: &Path) -> io::Result<Option<Self>> {
        may_block("flock");
        let path = directory.join(".lock");
        match OpenOptions::new().write(true).open(&path) {
            Ok(file) => Self::of(file, FlockOperation::NonBlockingLockExclusive),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Self { file: None })),
            // Without write permission, only a shared lock is possible.
            Err(_) => Self::of(File::open(path)?, FlockOperation::NonBlockingLockShared),
        }
    }

    fn of(file: File, operation: FlockOperation) -> io::Result<Option<Self>> {
        let locked = fcntl_lock(&file, operation)
            // On NFS, both kinds are the same, and exclude each other also within one process.
            .and_then(|()| fcntl_lock(&file, FlockOperation::Unlock))
            .and_then(|()| flock(&file, operation));
        match locked {
            Ok(()) => {
                // On other file systems this lock keeps Apache Kafka out.
                let _ = fcntl_lock(&file, operation);
                Ok(Some(Self { file: Some(file) }))
            }
            Err(Errno::WOULDBLOCK | Errno::ACCESS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Whether names that differ only in case are the same in a locked directory, as they usually are on macOS.
pub fn ignores_case(directory: &Path) -> bool {
    may_block("stat");
    directory.join(".LOCK").exists()
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is being started may have a copy of the
        // descriptor.
        if let Some(file) = &self.file
            && let Err(error) = flock(file, FlockOperation::Unlock)
        {
            crate::warn!(%error, "a directory cannot be unlocked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_has_one_lock_owner() {
        let directory = support::directory();
        let here = directory.path();
        assert!(DirectoryLock::take_to_read(here).unwrap().is_some(), "a copy without the file");
        assert!(!here.join(".lock").exists());
        for lock in [DirectoryLock::take, DirectoryLock::take_to_read] {
            let owner = lock(here).unwrap().unwrap();
            assert!(DirectoryLock::take(here).unwrap().is_none());
            assert!(DirectoryLock::take_to_read(here).unwrap().is_none());
            drop(owner);
            std::fs::write(here.join(".lock"), "").unwrap();
        }
    }
}

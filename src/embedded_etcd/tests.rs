//! Simulated disk faults and ends of the process, for tests.

use std::io::{Error, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The operations that fail.
#[derive(Debug, Default)]
pub struct Fault {
    writes: AtomicBool,
    syncs: AtomicBool,
    /// Number of writes until they all fail; 0: no limit.
    writes_left: AtomicUsize,
}

impl Fault {
    /// Makes writes fail, as on a full disk.
    pub fn fail_writes(&self) {
        self.writes.store(true, Ordering::Relaxed);
    }

    /// Makes all writes after the next `writes` fail: the file stays as if the process had been killed then.
    pub fn kill_after(&self, writes: usize) {
        self.writes_left.store(writes + 1, Ordering::Relaxed);
    }

    /// Whether a write has failed.
    pub fn has_failed_writes(&self) -> bool {
        self.writes.load(Ordering::Relaxed)
    }

    /// Makes syncs fail, as on a failing disk.
    pub fn fail_syncs(&self) {
        self.syncs.store(true, Ordering::Relaxed);
    }

    /// Called before a write and before a change of the length.
    pub fn write(&self) -> Result<(), Error> {
        match self.writes_left.load(Ordering::Relaxed) {
            0 => {}
            1 => self.fail_writes(),
            left => self.writes_left.store(left - 1, Ordering::Relaxed),
        }
        if self.writes.load(Ordering::Relaxed) { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Called before a sync.
    pub fn sync(&self) -> Result<(), Error> {
        if self.syncs.load(Ordering::Relaxed) { Err(ErrorKind::Other.into()) } else { Ok(()) }
    }
}

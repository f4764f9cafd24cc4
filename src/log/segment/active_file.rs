//! Holds a segment's file open, and changes its size. While the segment is active, the file is extended with
//! zeros in steps, ahead of the appends. Sealing the segment cuts the file back to the end of its batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use ketcd_base::debug;
use ketcd_base::sys::DataFile;
use parking_lot::Mutex;

/// The smallest step by which a file is extended, in bytes. An idle partition gets no more than this.
const STEP_MIN: u32 = 16 << 10;
/// The largest step by which a file is extended, in bytes.
const STEP_MAX: u32 = 32 << 20;
/// A step that allocates its disk space at once is the size of the segment divided by this number, within the
/// limits for all steps. Otherwise the extensions alone could fill a small disk.
const RESERVED_PART: u32 = 64;

/// The `.log` file of a segment as appends use it: its handle, its size, and whether it may still grow.
#[derive(Debug, Default)]
pub(crate) struct ActiveFile {
    /// The `.log` file, which is open while the segment is active or has bytes that are not synced.
    open: Mutex<Option<Arc<DataFile>>>,
    /// Whether appends go to the segment. Unlike `sealed`, this flag can be read without a lock.
    is_active: AtomicBool,
    /// The size of the file. While the segment is active, that includes the zeros after the last batch.
    size_bytes: AtomicU32,
    /// Whether an extension of the file is queued or running.
    extending: AtomicBool,
    /// Whether the last extension of the file was asked to allocate its disk space at once.
    reserves: AtomicBool,
    /// Whether the file must not be extended any more. The lock is held while the size of the file changes.
    sealed: Mutex<bool>,
}

impl ActiveFile {
    /// Returns the state of an active segment's open `file`, which has `size_bytes`.
    pub(super) fn active(file: Arc<DataFile>, size_bytes: u32) -> Self {
        Self {
            open: Mutex::new(Some(file)),
            is_active: AtomicBool::new(true),
            size_bytes: AtomicU32::new(size_bytes),
            ..Self::default()
        }
    }

    /// Returns the state of a sealed segment's file, which has `size_bytes` and is not open.
    pub(super) fn sealed(size_bytes: u32) -> Self {
        Self { size_bytes: AtomicU32::new(size_bytes), sealed: Mutex::new(true), ..Self::default() }
    }

    /// Returns the open `.log` file, or `None` once the segment is sealed and synced.
    pub fn handle(&self) -> Option<Arc<DataFile>> {
        self.open.lock().clone()
    }

    /// Whether the `.log` file is open.
    pub(super) fn is_open(&self) -> bool {
        self.open.lock().is_some()
    }

    /// Closes the `.log` file. Call it only when all bytes of the file are synced.
    pub fn close(&self) {
        *self.open.lock() = None;
    }

    /// Whether appends go to the segment. Takes no lock.
    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether the file takes no more extensions. Waits while another thread changes the size of the file.
    pub fn is_sealed(&self) -> bool {
        *self.sealed.lock()
    }

    /// Returns the size of the file. Appends up to that position need no extension.
    pub fn size_bytes(&self) -> u32 {
        self.size_bytes.load(Ordering::Acquire)
    }

    /// Whether the caller must now extend the file in the background: less than half a step is left after
    /// `position`, the file is smaller than `capacity`, and no other extension is queued or running.
    ///
    /// A result of `true` marks an extension as queued, until [`ActiveFile::extend`] has run.
    pub fn should_extend(&self, position: u32, capacity: u32) -> bool {
        let size = self.size_bytes();
        let is_short = size < capacity && size.saturating_sub(position) < self.next_step(position) / 2;
        is_short && !self.extending.swap(true, Ordering::Relaxed)
    }

    /// Returns the size of the next extension, for a segment that has `position` bytes.
    fn next_step(&self, position: u32) -> u32 {
        step(if self.reserves.load(Ordering::Relaxed) { position / RESERVED_PART } else { position })
    }

    /// Whether an extension of the file is queued or running. An extension locks the file, so a write would
    /// have to wait for it.
    pub fn is_extending(&self) -> bool {
        self.extending.load(Ordering::Relaxed)
    }

    /// Extends the file to `need` bytes after `position`, and by one more step as far as `capacity` allows.
    /// Does nothing for a sealed segment.
    ///
    /// The new part of the file is sparse: the file system allocates its space when it writes the pages to
    /// the disk. With `reserves`, the space is allocated now. Appends then wait while the file system reads
    /// its allocation tables, and on a busy disk those reads queue behind all writes.
    ///
    /// If there is no space for the whole step, only `need` bytes are added. The call fails if that is
    /// impossible too.
    pub fn extend(&self, position: u32, need: u32, capacity: u32, reserves: bool) -> std::io::Result<()> {
        let sealed = self.sealed.lock();
        let result = if *sealed { Ok(()) } else { self.extend_locked(position, need, capacity, reserves) };
        drop(sealed);
        self.extending.store(false, Ordering::Relaxed);
        result
    }

    /// Does the work of [`ActiveFile::extend`], while the caller holds the lock `sealed`.
    fn extend_locked(&self, position: u32, need: u32, capacity: u32, reserves: bool) -> std::io::Result<()> {
        let Some(file) = self.handle() else { return Ok(()) };
        let size = self.size_bytes();
        let least = position.saturating_add(need);
        self.reserves.store(reserves, Ordering::Relaxed);
        let wanted = least.saturating_add(self.next_step(position)).min(capacity).max(least);
        if wanted <= size {
            return Ok(());
        }
        let extend = |target: u32| {
            file.extend(u64::from(size), u64::from(target), reserves)?;
            // ORDER: appends use the new bytes from now on.
            self.size_bytes.store(target, Ordering::Release);
            Ok(())
        };
        match extend(wanted) {
            Err(error) if least > size && least < wanted => {
                debug!(target: "ketcd::log::segment::extension", %error, "not enough space for a whole step");
                extend(least)
            }
            done => done,
        }
    }

    /// Prevents further extensions, because another `Segment` value is about to take over the file.
    pub fn end_extensions(&self) {
        *self.sealed.lock() = true;
    }

    /// Undoes [`ActiveFile::seal`], because a later step of the roll failed: the segment stays active.
    pub fn unseal(&self) {
        *self.sealed.lock() = false;
        self.is_active.store(true, Ordering::Relaxed);
    }

    /// Seals the segment, and truncates its file to the final size `position`. That is safe because no reader
    /// holds bytes after `position` (rule S3).
    pub fn seal(&self, position: u32) -> std::io::Result<()> {
        let mut sealed = self.sealed.lock();
        // If the size is unchanged, keep the modification time: retention uses it for records without
        // timestamps.
        if let Some(file) = self.handle()
            && self.size_bytes() != position
        {
            file.set_size(u64::from(position))?;
        }
        self.size_bytes.store(position, Ordering::Release);
        self.is_active.store(false, Ordering::Relaxed);
        *sealed = true;
        Ok(())
    }
}

/// Returns the number of bytes by which to extend a segment that has `position` bytes. The step equals that
/// size, within limits, so that busy partitions take large steps and idle partitions take small steps.
pub(crate) fn step(position: u32) -> u32 {
    position.clamp(STEP_MIN, STEP_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a disk that is short of space, each of thousands of replicas allocates its step at once.
    #[test]
    fn step_of_a_small_segment_is_not_larger_than_its_records_or_the_smallest_step() {
        for position in [0, 5_000, 12_000, 40_000, 1 << 20] {
            assert!(step(position) <= position.max(16 << 10), "{position}");
        }
    }
}

//! Changes the size of a segment's file. While the segment is active, the file is extended with zeros in
//! steps, ahead of the appends. Sealing the segment cuts the file back to the end of its batches.

use std::sync::atomic::Ordering;

use ketcd_base::debug;

use super::Segment;

/// The smallest step by which a file is extended, in bytes. An idle partition gets no more than this.
const STEP_MIN: u32 = 16 << 10;
/// The largest step by which a file is extended, in bytes.
const STEP_MAX: u32 = 32 << 20;
/// A step that allocates its disk space at once is the size of the segment divided by this number, within the
/// limits for all steps. Otherwise the extensions alone could fill a small disk.
const RESERVED_PART: u32 = 64;

impl Segment {
    /// Returns the size of the file. Appends up to that position need no extension.
    pub fn file_bytes(&self) -> u32 {
        self.file_bytes.load(Ordering::Acquire)
    }

    /// Whether the caller must now extend the file in the background: less than half a step is left after
    /// `position`, the file is smaller than `capacity`, and no other extension is queued or running.
    ///
    /// A result of `true` marks an extension as queued, until [`Segment::extend`] has run.
    pub fn should_extend(&self, position: u32, capacity: u32) -> bool {
        let size = self.file_bytes();
        let is_short = size < capacity && size.saturating_sub(position) < self.next_step(position) / 2;
        is_short && !self.extending.swap(true, Ordering::Relaxed)
    }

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

    fn extend_locked(&self, position: u32, need: u32, capacity: u32, reserves: bool) -> std::io::Result<()> {
        let Some(file) = self.file() else { return Ok(()) };
        let size = self.file_bytes();
        let least = position.saturating_add(need);
        self.reserves.store(reserves, Ordering::Relaxed);
        let wanted = least.saturating_add(self.next_step(position)).min(capacity).max(least);
        if wanted <= size {
            return Ok(());
        }
        let extend = |target: u32| {
            file.extend(u64::from(size), u64::from(target), reserves)?;
            // ORDER: appends use the new bytes from now on.
            self.file_bytes.store(target, Ordering::Release);
            Ok(())
        };
        match extend(wanted) {
            Err(error) if least > size && least < wanted => {
                debug!(%error, "not enough space for a whole step");
                extend(least)
            }
            done => done,
        }
    }

    /// Prevents further extensions, because another `Segment` value is about to take over the file.
    pub fn end_extensions(&self) {
        *self.sealed.lock() = true;
    }

    /// Undoes [`Segment::seal`], because a later step of the roll failed: the segment stays active.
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
        if let Some(file) = self.file()
            && self.file_bytes() != position
        {
            file.set_size(u64::from(position))?;
        }
        self.file_bytes.store(position, Ordering::Release);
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

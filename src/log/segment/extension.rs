//! The size of a segment's file: extended in steps while the segment is active, final once it is sealed.

use std::sync::atomic::Ordering;

use ketcd_base::debug;

use super::Segment;

/// The smallest extension, in bytes: an idle partition gets no more.
const STEP_MIN: u32 = 16 << 10;
/// The largest extension, in bytes.
const STEP_MAX: u32 = 32 << 20;
/// An extension that takes space is at most this part of the records. Otherwise extensions alone could fill a small disk.
const RESERVED_PART: u32 = 64;

impl Segment {
    /// The size of the file. Appends need no extension up to there.
    pub fn file_bytes(&self) -> u32 {
        self.file_bytes.load(Ordering::Acquire)
    }

    /// Whether the caller should extend the file in the background: less than half a step is left, the file may have more than now, and no
    /// other extension is running.
    pub fn should_extend(&self, position: u32, capacity: u32) -> bool {
        let size = self.file_bytes();
        let is_short = size < capacity && size.saturating_sub(position) < self.next_step(position) / 2;
        is_short && !self.extending.swap(true, Ordering::Relaxed)
    }

    fn next_step(&self, position: u32) -> u32 {
        step(if self.reserves.load(Ordering::Relaxed) { position / RESERVED_PART } else { position })
    }

    /// Whether an extension of the file is queued or running. It locks the file, and a write waits for it.
    pub fn is_extending(&self) -> bool {
        self.extending.load(Ordering::Relaxed)
    }

    /// Extends the file to `need` bytes after `position`, and by one more step if `capacity` allows it. Does nothing for a sealed segment.
    /// The new bytes are a hole, whose space the file system allocates when it writes them to the disk. With `reserves` it does so now: appends
    /// wait while it reads its allocation tables, behind all writes of a busy disk.
    ///
    /// Fails if the file cannot even have `need` more bytes.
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

    /// Prevents further extensions: another segment continues the file.
    pub fn end_extensions(&self) {
        *self.sealed.lock() = true;
    }

    /// Undoes [`Segment::seal`], because a later step of the roll failed: the segment stays active.
    pub fn unseal(&self) {
        *self.sealed.lock() = false;
        self.is_active.store(true, Ordering::Relaxed);
    }

    /// Truncates the file to its final size. No reader holds bytes after `position` (rule S3).
    pub fn seal(&self, position: u32) -> std::io::Result<()> {
        let mut sealed = self.sealed.lock();
        // If the size is unchanged, keep the modification time: retention uses it for records without timestamps.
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

/// The step of an extension: the current size of the segment, so that busy partitions use large steps and idle ones small steps.
pub(crate) fn step(position: u32) -> u32 {
    position.clamp(STEP_MIN, STEP_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a disk that is short of space the steps are reserved, for each of thousands of replicas.
    #[test]
    fn step_of_a_small_segment_is_not_larger_than_its_records_or_the_smallest_step() {
        for position in [0, 5_000, 12_000, 40_000, 1 << 20] {
            assert!(step(position) <= position.max(16 << 10), "{position}");
        }
    }
}

//! Counts the reads that hold records above the high watermark, so that a truncation does not overwrite those
//! records (rule S3).
//!
//! A read returns slices of the segment file, not copies. A response to a follower can wait in a stalled
//! connection until this broker has lost the leadership and truncates its log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ketcd_base::types::Offset;

use super::Read;
use crate::partition_log::Log;
use crate::partition_log::writer_queue::Writing;

/// A guard for a read that may include uncommitted records. The log counts the read until the guard is
/// dropped.
pub(super) struct UncommittedRead(Arc<Log>);

impl UncommittedRead {
    /// Counts a read up to `end`, and must be called before that read. Returns `None` if all records before
    /// `end` are committed.
    pub fn begin(log: &Arc<Log>, end: Offset) -> Option<Self> {
        (end > log.high_watermark()).then(|| Self::of(log))
    }

    fn of(log: &Arc<Log>) -> Self {
        // ORDER: a truncation publishes the new log end, and then reads the count by adding zero to it. So
        // either the truncation sees this read, or this read sees the new end.
        log.uncommitted_reads.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(log))
    }

    /// Adds a guard to each chunk of `read`, so that the log counts the read until all chunks are dropped.
    pub fn extend_to(&self, read: &mut Read) {
        for chunk in &mut read.chunks {
            *chunk =
                Bytes::from_owner(CountedChunk { bytes: std::mem::take(chunk), _read: Self::of(&self.0) });
        }
    }
}

impl Drop for UncommittedRead {
    fn drop(&mut self) {
        self.0.uncommitted_reads.fetch_sub(1, Ordering::AcqRel);
    }
}

struct CountedChunk {
    bytes: Bytes,
    _read: UncommittedRead,
}

impl AsRef<[u8]> for CountedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Writing<'_> {
    /// Whether a reader may hold records above the high watermark.
    pub(crate) fn has_uncommitted_reads(&self) -> bool {
        self.log.uncommitted_reads.fetch_add(0, Ordering::AcqRel) > 0
    }
}

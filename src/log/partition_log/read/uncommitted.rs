//! Counts the reads that hold records above the high watermark, so that a truncation does not overwrite them (rule S3). A response to a
//! follower can wait in a stalled connection for longer than its broker leads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ketcd_base::types::Offset;

use super::Read;
use crate::partition_log::Log;

/// A read that may include uncommitted records. It counts until it is dropped.
pub(super) struct UncommittedRead(Arc<Log>);

impl UncommittedRead {
    /// To be called before a read up to `end`. `None` if all records before it are committed.
    pub fn begin(log: &Arc<Log>, end: Offset) -> Option<Self> {
        (end > log.high_watermark()).then(|| Self::of(log))
    }

    fn of(log: &Arc<Log>) -> Self {
        // ORDER: a truncation publishes the new end and then changes the count by zero. So it sees this read, or this read sees that end.
        log.uncommitted_reads.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(log))
    }

    /// Makes the read last until its records are dropped.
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

impl Log {
    /// Whether a reader may hold records above the high watermark.
    pub(crate) fn has_uncommitted_reads(&self) -> bool {
        self.uncommitted_reads.fetch_add(0, Ordering::AcqRel) > 0
    }
}

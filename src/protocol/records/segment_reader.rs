//! Reads the batches of a segment file, one after another, without a log: for tools, and for Kafka's metadata
//! log.

use std::io;
use std::path::Path;

use bytes::Bytes;
use ketcd_base::sys::files::read::FileReader;

use super::batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader};

/// A larger batch counts as damaged, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 30;
/// Bytes that are compared with zero at a time. Apache Kafka may preallocate a whole segment.
const CHUNK_BYTES: usize = 1 << 20;

/// A batch and its position.
#[derive(Debug, Clone)]
pub struct SegmentBatch {
    /// The position of its first byte in the file.
    pub position: u64,
    pub header: BatchHeader,
    /// The whole batch.
    pub bytes: Bytes,
}

/// Why reading a segment ended before the end of its file.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// The file cannot be read.
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
    /// The bytes are not a valid batch.
    #[error("position {position}: {error}")]
    Batch {
        /// The position of the bytes.
        position: u64,
        /// What is wrong.
        error: BatchError,
    },
    /// Damage has left zeros in the place of batches.
    #[error("position {position}: intact batches follow these zeros, and were not read")]
    Zeros {
        /// The position of the first zero.
        position: u64,
    },
}

/// Reads the batches of a segment file in order. Ends at the end of the file, at the zeros of its
/// preallocated space, or after an error.
#[derive(Debug)]
pub struct SegmentReader {
    file: FileReader,
    position: u64,
    ended: bool,
}

impl SegmentReader {
    /// Opens a `.log` file.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: FileReader::open(path)?, position: 0, ended: false })
    }

    /// Bytes after the last batch: space for later records, if the reader has ended without an error.
    pub const fn bytes_left(&self) -> u64 {
        self.file.size_bytes().saturating_sub(self.position)
    }

    /// The position of the first intact batch at or after `position`. Reads the rest of the file.
    pub fn find_intact_batch(&self, position: u64) -> io::Result<Option<u64>> {
        if self.has_only_zeros_from(position)? {
            return Ok(None);
        }

        let rest = self.read_at(position, usize::MAX)?;
        let found = (0..rest.len()).find(|start| rest.get(*start..).is_some_and(begins_with_intact_batch));
        Ok(found.map(|start| position + start as u64))
    }

    fn has_only_zeros_from(&self, position: u64) -> io::Result<bool> {
        for start in (position..self.file.size_bytes()).step_by(CHUNK_BYTES) {
            if self.read_at(start, CHUNK_BYTES)?.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn read_at(&self, position: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let left = usize::try_from(self.file.size_bytes().saturating_sub(position)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        self.file.read_exact_at(&mut bytes, position)?;
        Ok(bytes)
    }

    fn read(&mut self) -> Result<Option<SegmentBatch>, SegmentError> {
        let position = self.position;
        let head = self.read_at(position, BATCH_HEADER_BYTES)?;
        if head.iter().all(|byte| *byte == 0) {
            // A batch at this very position is one that a running broker has just appended.
            let is_damage = self.find_intact_batch(position)?.is_some_and(|found| found > position);
            return if is_damage { Err(SegmentError::Zeros { position }) } else { Ok(None) };
        }

        let bad = |error: BatchError| SegmentError::Batch { position, error };
        let header = BatchHeader::parse(&head).map_err(bad)?;
        let need = header.size_bytes();
        let left = usize::try_from(self.bytes_left()).unwrap_or(usize::MAX);
        if need > left || need > BATCH_BYTES_MAX {
            return Err(bad(BatchError::Truncated { have: left, need }));
        }

        let bytes = self.read_at(position, need)?;
        self.position += need as u64;
        Ok(Some(SegmentBatch { position, header, bytes: bytes.into() }))
    }
}

fn begins_with_intact_batch(bytes: &[u8]) -> bool {
    let Ok(header) = BatchHeader::parse(bytes) else { return false };
    bytes.get(..header.size_bytes()).is_some_and(|batch| header.verify_crc(batch).is_ok())
}

impl Iterator for SegmentReader {
    type Item = Result<SegmentBatch, SegmentError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = self.read().transpose();
        self.ended = !matches!(next, Some(Ok(_)));
        next
    }
}

//! Tells the preallocated space at the end of a segment from damage that has left zeros.

use std::path::Path;

use crate::admin::prelude::*;
use crate::protocol::records::batch::BatchHeader;
use crate::sys::files::read::FileReader;

/// Bytes that are compared at a time. Apache Kafka may preallocate a whole segment.
const CHUNK_BYTES: u64 = 1 << 20;

/// Fails if an intact batch follows the zeros at `position`, where a reader has ended.
pub fn check_end(path: &Path, position: u64) -> Outcome {
    let file = FileReader::open(path)?;
    if has_only_zeros(&file, position)? {
        return Ok(());
    }

    let rest = read(&file, position, u64::MAX)?;
    match (0..rest.len()).find(|start| rest.get(*start..).is_some_and(begins_with_batch)) {
        // A running broker has appended since, or a crash has interrupted its write.
        Some(0) | None => Ok(()),
        Some(_) => Err(Error::failure(format!(
            "position {position}: intact batches follow these zeros, and were not read"
        ))
        .help("ketcd log repair makes them readable")),
    }
}

fn has_only_zeros(file: &FileReader, mut position: u64) -> Outcome<bool> {
    while position < file.size_bytes() {
        if read(file, position, CHUNK_BYTES)?.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        position += CHUNK_BYTES;
    }
    Ok(true)
}

fn read(file: &FileReader, position: u64, bytes_max: u64) -> Outcome<Vec<u8>> {
    let length = file.size_bytes().saturating_sub(position).min(bytes_max);
    let mut bytes = vec![0; usize::try_from(length).map_err(std::io::Error::other)?];
    file.read_exact_at(&mut bytes, position)?;
    Ok(bytes)
}

fn begins_with_batch(bytes: &[u8]) -> bool {
    let Ok(header) = BatchHeader::parse(bytes) else { return false };
    bytes.get(..header.size_bytes()).is_some_and(|batch| header.verify_crc(batch).is_ok())
}

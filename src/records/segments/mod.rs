//! Reads the files of a segment without a broker, for `ketcd log`.

pub mod dump;
pub mod index;
pub mod markers;
pub mod verify;

use std::path::Path;

use ketcd_operations::prelude::*;
use ketcd_protocol::records::segment_reader::{SegmentBatch, SegmentReader};

/// Visits the batches of a segment, and returns the size of its preallocated space. Fails if damage keeps it
/// from reading all.
fn for_each_batch(path: &Path, mut visit: impl FnMut(&SegmentBatch) -> Outcome) -> Outcome<u64> {
    let mut reader = SegmentReader::open(path)?;
    for batch in reader.by_ref() {
        let batch = batch.map_err(|error| {
            Error::failure(error.to_string())
                .help("the rest of this file was not read; ketcd log repair finds intact batches there")
        })?;
        visit(&batch)?;
    }
    Ok(reader.bytes_left())
}

/// The base offset in a file's name.
pub fn base_offset(path: &Path) -> Option<i64> {
    path.file_stem()?.to_str()?.parse().ok().filter(|offset| *offset >= 0)
}

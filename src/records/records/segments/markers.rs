//! How the transactions in the segments of a partition have ended.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::protocol::records::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::protocol::records::marker::EndMarker;
use crate::protocol::records::segment_reader::{SegmentBatch, SegmentReader};

/// The markers by producer id and offset.
#[derive(Debug, Default)]
pub struct Markers(BTreeMap<i64, BTreeMap<i64, EndMarker>>);

impl Markers {
    /// Reads up to the first damage, which the dump then reports. A later marker could be taken for one that is lost there.
    pub fn read(segments: &[PathBuf]) -> Self {
        let mut markers = Self::default();
        for path in segments {
            let Ok(reader) = SegmentReader::open(path) else { return markers };
            for batch in reader {
                match batch {
                    Ok(batch) if batch.header.verify_crc(&batch.bytes).is_ok() => markers.add(&batch),
                    _ => return markers,
                }
            }
        }
        markers
    }

    fn add(&mut self, SegmentBatch { header, bytes, .. }: &SegmentBatch) {
        if header.is_control()
            && let Some(body) = bytes.get(BATCH_HEADER_BYTES..)
            && let Some(marker) = EndMarker::read(header, body)
        {
            self.0.entry(header.producer_id).or_default().insert(header.base_offset, marker);
        }
    }

    /// The marker that ends the transaction of this batch.
    pub fn end_of(&self, batch: &BatchHeader) -> Option<EndMarker> {
        let (_, marker) = self.0.get(&batch.producer_id)?.range(batch.base_offset..).next()?;
        Some(*marker)
    }
}

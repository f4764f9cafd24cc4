//! The batch that a run sends repeatedly.

use bytes::Bytes;
use ketcd_base::types::Clock;
use ketcd_operations::prelude::*;
use ketcd_protocol::records::compression::Codec;
use ketcd_protocol::records::{BatchBuilder, NewRecord};

/// Size of a record without key, headers and value: lengths, deltas, attributes.
const RECORD_OVERHEAD_BYTES_MAX: usize = 24;

/// A batch and its contents.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The encoded batch.
    pub bytes: Bytes,
    pub records: u64,
    record_size: usize,
    codec: Codec,
}

impl Batch {
    /// Fills a batch up to `batch_bytes` (before compression; at least one record) with records whose value
    /// has `record_size` bytes.
    pub fn fill(record_size: usize, batch_bytes: usize, codec: Codec) -> Outcome<Self> {
        Self::build(record_size, codec, |builder| {
            builder.size_bytes() + record_size + RECORD_OVERHEAD_BYTES_MAX <= batch_bytes
        })
    }

    /// A batch like this one with only `records` records.
    pub fn shortened(&self, records: u64) -> Outcome<Self> {
        Self::build(self.record_size, self.codec, |builder| count_of(builder) < records)
    }

    fn build(record_size: usize, codec: Codec, takes_more: impl Fn(&BatchBuilder) -> bool) -> Outcome<Self> {
        let timestamp = Clock::system().now_ms();
        let mut noise = Noise(0x9e37_79b9_7f4a_7c15);
        let mut builder = BatchBuilder::new().codec(codec, None);
        while builder.record_count() == 0 || takes_more(&builder) {
            let value = noise.text(record_size);
            let record = NewRecord { timestamp, value: Some(&value), ..NewRecord::default() };
            builder.push(record).map_err(|full| Error::invalid(full.to_string()))?;
        }
        Ok(Self { records: count_of(&builder), bytes: builder.build(), record_size, codec })
    }
}

fn count_of(builder: &BatchBuilder) -> u64 {
    u64::try_from(builder.record_count()).unwrap_or_default()
}

/// Text that compresses about as badly as random hexadecimal digits, but is reproducible.
struct Noise(u64);

impl Noise {
    fn text(&mut self, length: usize) -> Vec<u8> {
        let mut text = Vec::with_capacity(length + 16);
        while text.len() < length {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            text.extend_from_slice(format!("{:016x}", self.0).as_bytes());
        }
        text.truncate(length);
        text
    }
}

#[cfg(test)]
mod tests {
    use ketcd_protocol::records::batch::{BatchHeader, verify_crc};

    use super::*;

    #[test]
    fn batch_has_requested_size_and_is_valid() {
        let batch = Batch::fill(1024, 256 << 10, Codec::None).unwrap();
        let header = BatchHeader::parse(&batch.bytes).unwrap();
        verify_crc(&batch.bytes).unwrap();
        assert_eq!(header.size_bytes(), batch.bytes.len());
        assert_eq!(batch.records, u64::try_from(header.record_count).unwrap());
        assert!((255 << 10..=256 << 10).contains(&batch.bytes.len()), "{}", batch.bytes.len());
        assert_eq!(Batch::fill(100, 1, Codec::None).unwrap().records, 1);
    }
}

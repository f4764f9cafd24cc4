//! Markers: control batches that end a transaction in a partition.

use bytes::Bytes;
use ketcd_base::types::{Millis, Producer};

use super::batch::{ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchHeader};
use super::batch_builder::{BatchBuilder, NewRecord};
use super::compression;
use crate::records;

/// Attributes of a marker's batch: transactional and control.
const MARKER_ATTRIBUTES: i16 = ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL;
/// A larger control record does not end a transaction.
const PLAIN_BYTES_MAX: usize = 4 << 10;

/// The type of a control record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// The transaction was aborted.
    Abort,
    /// The transaction was committed.
    Commit,
    /// A control record that does not end a transaction.
    Other,
}

impl Marker {
    /// Reads the type from a control record's key: version i16, type i16 (`ControlRecordType`).
    pub const fn of_key(key: &[u8]) -> Self {
        match key {
            [_, _, 0, 0, ..] => Self::Abort,
            [_, _, 0, 1, ..] => Self::Commit,
            _ => Self::Other,
        }
    }
}

/// The record of a marker (`EndTransactionMarker`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndMarker {
    /// The transaction was committed, not aborted.
    pub commits: bool,
    /// Epoch of the transaction coordinator (rule T6).
    pub coordinator_epoch: i32,
}

impl EndMarker {
    /// Reads the record of a control batch from the bytes after its header. They may be compressed: Apache
    /// Kafka compresses markers too, if the topic has a codec. `None` if the batch does not end a
    /// transaction, or compaction removed the record.
    pub fn read(header: &BatchHeader, body: &[u8]) -> Option<Self> {
        if header.record_count == 0 {
            return None;
        }
        let plain = compression::decompress(header.codec()?, body, PLAIN_BYTES_MAX).ok()?;
        Self::of_records(header, &plain)
    }

    /// Reads the marker of a control batch from its decompressed records. Returns `None` if the batch does
    /// not end a transaction, or compaction removed the record.
    pub fn of_records(header: &BatchHeader, plain: &[u8]) -> Option<Self> {
        let record = records::walk(plain, header.record_count).next()?.ok()?;
        let commits = match Marker::of_key(record.key?) {
            Marker::Commit => true,
            Marker::Abort => false,
            Marker::Other => return None,
        };
        // Value: version i16, coordinator epoch i32.
        let coordinator_epoch = i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);
        Some(Self { commits, coordinator_epoch })
    }

    /// The batch that ends the transaction of `producer`.
    pub fn batch(self, producer: Producer, timestamp: Millis) -> Bytes {
        let key = [0, 0, 0, u8::from(self.commits)];
        let mut value = [0; 6];
        if let Some(epoch) = value.last_chunk_mut() {
            *epoch = self.coordinator_epoch.to_be_bytes();
        }
        let record = NewRecord { timestamp, key: Some(&key), value: Some(&value), headers: &[] };
        let builder = BatchBuilder::new().attributes(MARKER_ATTRIBUTES);
        let mut builder = builder.producer(producer.id.get(), producer.epoch.get(), -1);
        builder.push(record).expect("a marker has a few bytes");
        builder.build()
    }
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{ProducerEpoch, ProducerId};

    use super::*;
    use crate::records::batch::BATCH_HEADER_BYTES;
    use crate::records::compression::Codec;

    #[test]
    fn batch_of_a_marker_is_read_again() {
        let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(3) };
        for commits in [false, true] {
            let marker = EndMarker { commits, coordinator_epoch: 9 };
            let batch = marker.batch(producer, 5);
            let header = BatchHeader::parse(&batch).unwrap();
            assert!(header.is_control() && header.is_transactional());
            assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (7, 3, -1));
            assert_eq!(EndMarker::read(&header, &batch[BATCH_HEADER_BYTES..]), Some(marker));
        }
    }

    #[test]
    fn compressed_marker_is_read() {
        let value = [0, 0, 0, 0, 0, 9];
        let record = NewRecord { key: Some(&[0, 0, 0, 1]), value: Some(&value), ..NewRecord::default() };
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let mut builder = BatchBuilder::new().codec(codec, None).attributes(MARKER_ATTRIBUTES);
            builder.push(record).unwrap();
            let batch = builder.build();
            let header = BatchHeader::parse(&batch).unwrap();
            let marker = EndMarker::read(&header, &batch[BATCH_HEADER_BYTES..]);
            assert_eq!(marker, Some(EndMarker { commits: true, coordinator_epoch: 9 }), "{codec:?}");
        }
    }
}

//! Record batches (magic 2): the header of 61 bytes, its checks, and the fields that a broker updates in
//! place.
//!
//! Layout, big-endian, from `org.apache.kafka.common.record.DefaultRecordBatch`:
//!
//! | at | bytes | field | | at | bytes | field |
//! |---|---|---|---|---|---|---|
//! | 0 | 8 | baseOffset | | 27 | 8 | baseTimestamp |
//! | 8 | 4 | batchLength (bytes after this field) | | 35 | 8 | maxTimestamp |
//! | 12 | 4 | partitionLeaderEpoch | | 43 | 8 | producerId |
//! | 16 | 1 | magic | | 51 | 2 | producerEpoch |
//! | 17 | 4 | crc: CRC-32C of everything from byte 21 | | 53 | 4 | baseSequence |
//! | 21 | 2 | attributes | | 57 | 4 | record count |
//! | 23 | 4 | lastOffsetDelta | | 61 | | records, compressed as one block |
//!
//! No function panics on invalid bytes, allocates, or reads records.

use bytes::Bytes;
use ketcd_base::types::checksum::crc32c;
use ketcd_base::types::{Producer, ProducerEpoch, ProducerId};

use super::compression::Codec;
use super::crc_shift;

/// Size of a batch's header.
pub const BATCH_HEADER_BYTES: usize = 61;
/// Bytes of a batch that its `batchLength` does not count: baseOffset and batchLength themselves.
pub const LOG_OVERHEAD_BYTES: usize = 12;
/// The only record format that Kafka 4 supports.
pub const MAGIC: i8 = 2;
/// Start of the part that the CRC covers.
const CRC_FROM: usize = 21;
/// `batchLength` includes at least the rest of the header.
const BATCH_LENGTH_MIN: i32 = 49;

pub(super) const ATTRIBUTE_CODEC: i16 = 0x07;
pub(super) const ATTRIBUTE_LOG_APPEND_TIME: i16 = 0x08;
/// The batch belongs to a transaction.
pub const ATTRIBUTE_TRANSACTIONAL: i16 = 0x10;
/// The batch is a marker.
pub const ATTRIBUTE_CONTROL: i16 = 0x20;
const ATTRIBUTE_DELETE_HORIZON: i16 = 0x40;

/// Why bytes are not a record batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("batch is truncated: {have} of {need} bytes")]
    Truncated {
        /// Number of available bytes.
        have: usize,
        /// Size of the batch, or of its header.
        need: usize,
    },
    /// A record format other than 2.
    #[error("record format (magic) {magic} is not 2")]
    BadMagic {
        /// The magic byte.
        magic: i8,
    },
    /// A `batchLength` smaller than the header.
    #[error("batch length {batch_length} is smaller than a header")]
    BadLength {
        /// The value of the field.
        batch_length: i32,
    },
    /// The CRC does not match the bytes.
    #[error("batch crc is {computed:#010x}, its header contains {stored:#010x}")]
    BadCrc {
        /// The value of the field.
        stored: u32,
        /// CRC-32C of the bytes from 21 on.
        computed: u32,
    },
    /// A negative count or delta, or more records than offsets.
    #[error("record count {record_count} does not fit last offset delta {last_offset_delta}")]
    BadCount {
        /// The value of the field.
        record_count: i32,
        /// The value of the field.
        last_offset_delta: i32,
    },
    /// A negative base offset, or one whose last offset overflows.
    #[error("base offset {base_offset} with last offset delta {last_offset_delta} is no range of offsets")]
    BadOffset {
        /// The value of the field.
        base_offset: i64,
        /// The value of the field.
        last_offset_delta: i32,
    },
}

/// Declares the header: each field with its position.
macro_rules! header {
    (
        $(#[$about:meta])*
        pub struct $name:ident { $($(#[$about_field:meta])* $at:literal $field:ident: $type:ty,)* }
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub struct $name {
            $($(#[$about_field])* pub $field: $type,)*
        }

        impl $name {
            fn from_raw(raw: &[u8; BATCH_HEADER_BYTES]) -> Self {
                Self { $($field: <$type>::from_be_bytes(field(raw, $at)),)* }
            }

            /// The header's 61 bytes.
            pub fn to_bytes(&self) -> [u8; BATCH_HEADER_BYTES] {
                let mut raw = [0; BATCH_HEADER_BYTES];
                $(set(&mut raw, $at, self.$field.to_be_bytes());)*
                raw
            }
        }
    };
}

header! {
    /// The header of a record batch. [`BatchHeader::parse`] guarantees that its fields are consistent: magic
    /// 2, a length of at least the header, `0 <= record_count <= last_offset_delta + 1` (compaction removes
    /// records but keeps offsets), offsets that do not overflow. -1 means "no producer", "no timestamp" or
    /// "no epoch", as in the protocol.
    pub struct BatchHeader {
        /// Offset of the first record, >= 0.
        0 base_offset: i64,
        /// Bytes of the batch after this field, >= 49.
        8 batch_length: i32,
        /// Epoch of the leader that appended the batch.
        12 partition_leader_epoch: i32,
        /// Always 2.
        16 magic: i8,
        /// CRC-32C of the bytes from 21 on.
        17 crc: u32,
        /// Codec (bits 0-2), timestamp type, transactional, control, delete horizon (bits 3-6).
        21 attributes: i16,
        /// Offset of the last record minus `base_offset`.
        23 last_offset_delta: i32,
        /// Timestamp of the first record in milliseconds, or the delete horizon.
        27 base_timestamp: i64,
        /// Largest timestamp of the records, or the time of the append.
        35 max_timestamp: i64,
        /// -1 if the producer is not idempotent.
        43 producer_id: i64,
        /// -1 if the producer is not idempotent.
        51 producer_epoch: i16,
        /// Sequence of the first record, -1 if the producer is not idempotent.
        53 base_sequence: i32,
        /// Records in the batch; 0 in a batch that compaction emptied.
        57 record_count: i32,
    }
}

impl BatchHeader {
    /// Without records, timestamps and producer. [`BatchHeader::write`] sets the length and the CRC.
    pub const EMPTY: Self = Self {
        base_offset: 0,
        batch_length: 0,
        partition_leader_epoch: -1,
        magic: MAGIC,
        crc: 0,
        attributes: 0,
        last_offset_delta: -1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
    };

    /// Parses the header at the beginning of `bytes`. Ignores the bytes after it.
    ///
    /// Errors: [`BatchError`] if there are fewer than 61 bytes or the fields are inconsistent. The CRC is not
    /// checked.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        // All formats have the magic byte at the same position, and an old message may be shorter than this
        // header.
        if let Some(&magic) = bytes.get(16)
            && magic != MAGIC.cast_unsigned()
        {
            return Err(BatchError::BadMagic { magic: magic.cast_signed() });
        }
        let truncated = BatchError::Truncated { have: bytes.len(), need: BATCH_HEADER_BYTES };
        let raw: &[u8; BATCH_HEADER_BYTES] = bytes.first_chunk().ok_or(truncated)?;
        let header = Self::from_raw(raw);
        header.check()?;
        Ok(header)
    }

    fn check(&self) -> Result<(), BatchError> {
        let Self { base_offset, batch_length, last_offset_delta, record_count, .. } = *self;
        if batch_length < BATCH_LENGTH_MIN {
            return Err(BatchError::BadLength { batch_length });
        }
        if last_offset_delta < 0 || record_count < 0 || record_count - 1 > last_offset_delta {
            return Err(BatchError::BadCount { record_count, last_offset_delta });
        }
        // The next offset must not overflow either.
        if base_offset < 0 || base_offset > i64::MAX - i64::from(last_offset_delta) - 1 {
            return Err(BatchError::BadOffset { base_offset, last_offset_delta });
        }
        Ok(())
    }

    /// Checks the CRC of `batch`, which begins with this header. Ignores the bytes after the batch.
    pub fn verify_crc(&self, batch: &[u8]) -> Result<(), BatchError> {
        let need = self.size_bytes();
        let covered = batch.get(CRC_FROM..need).ok_or(BatchError::Truncated { have: batch.len(), need })?;
        let computed = crc32c(covered);
        if computed == self.crc { Ok(()) } else { Err(BatchError::BadCrc { stored: self.crc, computed }) }
    }

    /// Sets the largest timestamp, and the attribute that makes it the timestamp of every record
    /// (`message.timestamp.type=LogAppendTime`). Updates the CRC without reading the records (`crc_shift`): a
    /// wrong CRC stays wrong.
    pub fn set_max_timestamp(&mut self, max_timestamp: i64, log_append_time: bool) {
        let before = self.header_crc();
        self.max_timestamp = max_timestamp;
        if log_append_time {
            self.attributes |= ATTRIBUTE_LOG_APPEND_TIME;
        } else {
            self.attributes &= !ATTRIBUTE_LOG_APPEND_TIME;
        }
        self.update_crc(before);
    }

    /// Sets the producer id, and updates the CRC without reading the records: a wrong CRC stays wrong.
    pub fn set_producer_id(&mut self, producer_id: i64) {
        let before = self.header_crc();
        self.producer_id = producer_id;
        self.update_crc(before);
    }

    /// The CRC of only those bytes of the header that the batch's CRC covers.
    fn header_crc(&self) -> u32 {
        crc32c(self.to_bytes().get(CRC_FROM..).unwrap_or_default())
    }

    /// Updates the batch's CRC after a change of the header, whose [`Self::header_crc`] was `before`.
    fn update_crc(&mut self, before: u32) {
        let records_bytes = self.size_bytes().saturating_sub(BATCH_HEADER_BYTES);
        let records_bytes = u32::try_from(records_bytes).unwrap_or(u32::MAX);
        self.crc = crc_shift::replace_beginning(self.crc, before, self.header_crc(), records_bytes);
    }

    /// The whole batch with these records, whose codec the attributes name. Sets the length and the CRC.
    pub fn write(&mut self, records: &[u8]) -> Vec<u8> {
        let length = BATCH_HEADER_BYTES - LOG_OVERHEAD_BYTES + records.len();
        self.batch_length = i32::try_from(length).unwrap_or(i32::MAX);
        let mut batch = [self.to_bytes().as_slice(), records].concat();
        self.crc = crc32c(batch.get(CRC_FROM..).unwrap_or_default());
        batch.splice(..BATCH_HEADER_BYTES, self.to_bytes());
        batch
    }

    /// Size of the whole batch, header included.
    pub fn size_bytes(&self) -> usize {
        usize::try_from(self.batch_length).unwrap_or_default() + LOG_OVERHEAD_BYTES
    }

    /// Offset of the last record, also if compaction has removed that record.
    pub const fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(self.last_offset_delta as i64)
    }

    /// Base offset of the next batch.
    pub const fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Sequence of the last record; continues with 0 after the maximum. -1 if the producer is not idempotent.
    pub const fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return -1;
        }
        self.base_sequence.wrapping_add(self.last_offset_delta) & i32::MAX
    }

    /// The compression codec; `None` for the undefined codec numbers 5 to 7.
    pub fn codec(&self) -> Option<Codec> {
        Codec::from_id((self.attributes & ATTRIBUTE_CODEC) as u8)
    }

    /// Whether the broker set the timestamps: every record then has `max_timestamp`.
    pub const fn has_log_append_time(&self) -> bool {
        self.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0
    }

    /// The producer, whose id is -1 if there is none.
    pub const fn producer(&self) -> Producer {
        Producer { id: ProducerId(self.producer_id), epoch: ProducerEpoch(self.producer_epoch) }
    }

    /// Whether the batch belongs to a transaction.
    pub const fn is_transactional(&self) -> bool {
        self.attributes & ATTRIBUTE_TRANSACTIONAL != 0
    }

    /// Whether the batch is a marker written by a broker; clients must not send one.
    pub const fn is_control(&self) -> bool {
        self.attributes & ATTRIBUTE_CONTROL != 0
    }

    /// Whether an idempotent producer wrote the batch.
    pub const fn has_producer_id(&self) -> bool {
        self.producer_id >= 0
    }

    /// Whether it is like the empty batches with which a log covers the offsets of lost records.
    pub const fn may_stand_for_lost_offsets(&self) -> bool {
        self.record_count == 0 && !self.has_producer_id()
    }

    /// When compaction may remove the batch's tombstones, in milliseconds (KIP-534).
    pub const fn delete_horizon_ms(&self) -> Option<i64> {
        if self.attributes & ATTRIBUTE_DELETE_HORIZON != 0 { Some(self.base_timestamp) } else { None }
    }
}

/// Checks header and CRC of one whole batch. Ignores the bytes after it.
///
/// Errors: [`BatchError`] if the header is invalid, the batch is truncated, or the CRC does not match.
pub fn verify_crc(batch: &[u8]) -> Result<(), BatchError> {
    BatchHeader::parse(batch)?.verify_crc(batch)
}

/// Bytes that should be exactly one batch, as a producer sent them, with their header: it is parsed only once
/// on the way to the log.
#[derive(Debug, Clone)]
pub struct ProducedBatch {
    /// The header, or why there is none.
    pub header: Result<BatchHeader, BatchError>,
    pub bytes: Bytes,
}

impl From<Bytes> for ProducedBatch {
    fn from(bytes: Bytes) -> Self {
        Self { header: BatchHeader::parse(&bytes), bytes }
    }
}

/// Splits `records` into its batches, each as its header and a slice of its bytes (no copy). Ends after the
/// first error. Does not check CRCs.
pub fn split(records: &Bytes) -> impl Iterator<Item = Result<(BatchHeader, Bytes), BatchError>> + use<> {
    let mut rest = records.clone();
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let have = rest.len();
        let batch = BatchHeader::parse(&rest).and_then(|header| {
            let need = header.size_bytes();
            if need > have {
                return Err(BatchError::Truncated { have, need });
            }
            Ok((header, rest.split_to(need)))
        });
        if batch.is_err() {
            rest = Bytes::new();
        }
        Some(batch)
    })
}

/// Computes and writes the CRC of `batch`, which must be one whole batch.
///
/// Errors: [`BatchError::Truncated`] if there are fewer than 61 bytes; nothing is changed.
pub fn patch_crc(batch: &mut [u8]) -> Result<(), BatchError> {
    let crc = crc32c(batch.get(CRC_FROM..).unwrap_or_default());
    let truncated = BatchError::Truncated { have: batch.len(), need: BATCH_HEADER_BYTES };
    set(batch.first_chunk_mut().ok_or(truncated)?, 17, crc.to_be_bytes());
    Ok(())
}

fn field<const N: usize>(raw: &[u8; BATCH_HEADER_BYTES], at: usize) -> [u8; N] {
    raw.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

fn set<const N: usize>(raw: &mut [u8; BATCH_HEADER_BYTES], at: usize, value: [u8; N]) {
    if let Some(place) = raw.get_mut(at..).and_then(<[u8]>::first_chunk_mut) {
        *place = value;
    }
}

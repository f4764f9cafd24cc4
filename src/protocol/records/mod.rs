//! Iterates over the records of one uncompressed batch without copying.
//!
//! A record, from `org.apache.kafka.common.record.DefaultRecord`: length (varint), attributes (i8), timestamp
//! delta (varlong), offset delta (varint), key and value (varint length, -1 is null), headers (varint count,
//! then key and value each). All varints are zigzag. Header keys may repeat, and their order is kept.

pub mod batch;
mod batch_builder;
pub mod compression;
mod crc_shift;
pub mod legacy;
mod lz4;
pub mod marker;
pub mod segment_reader;
mod snappy;

use self::batch::{BATCH_HEADER_BYTES, BatchHeader};
pub use self::batch_builder::{BatchBuilder, BatchFull, NewRecord};
use self::compression::{Codec, DECOMPRESSED_BYTES_MAX, Decompressed, decompress};
use super::codec::varint;

/// Minimum size of a record, its length included: attributes, two deltas, null key, null value, no headers.
pub const RECORD_BYTES_MIN: usize = 7;
/// Minimum size of a header: an empty key and a null value.
const HEADER_BYTES_MIN: usize = 2;

/// The uncompressed records of a batch in a log.
pub fn plain<'a>(header: &BatchHeader, bytes: &'a [u8]) -> Result<Decompressed<'a>, String> {
    let codec = header.codec().ok_or("the codec is unknown")?;
    let body = bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    // An emptied batch has no compressed data.
    let codec = if header.record_count == 0 { Codec::None } else { codec };
    decompress(codec, body, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())
}

/// Why bytes are not valid records of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The batch declares more records than its bytes can contain.
    #[error("{count} records do not fit {bytes} bytes")]
    Count {
        /// The record count in the header.
        count: i32,
        /// Size of the records.
        bytes: usize,
    },
    /// The bytes end before the record does, or a varint in it is too long.
    #[error("record {index} is truncated")]
    Truncated {
        /// Index of the record, from 0.
        index: i32,
    },
    /// A length or a count exceeds the record.
    #[error("record {index} has an impossible {field} of {value}")]
    BadLength {
        /// Index of the record, from 0.
        index: i32,
        field: &'static str,
        value: i32,
    },
    /// The record is longer than its fields.
    #[error("record {index} has {bytes} unused bytes")]
    Unclaimed {
        /// Index of the record, from 0.
        index: i32,
        /// Number of unused bytes.
        bytes: usize,
    },
    /// Bytes follow the last record.
    #[error("{bytes} bytes follow the last record")]
    Trailing {
        /// Number of these bytes.
        bytes: usize,
    },
    /// An offset delta that differs from the index of the record (a producer's batch has no gaps).
    #[error("record {index} has offset delta {offset_delta}")]
    OffsetDelta {
        /// Index of the record, from 0.
        index: i32,
        offset_delta: i32,
    },
}

/// One record. Borrows the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// Unused in Kafka so far.
    pub attributes: i8,
    /// Milliseconds after the batch's `base_timestamp`.
    pub timestamp_delta: i64,
    /// Offset minus the batch's `base_offset`.
    pub offset_delta: i32,
    /// The key, if there is one.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone on a compacted topic.
    pub value: Option<&'a [u8]>,
    /// All bytes of the record, its length included.
    pub raw: &'a [u8],
    header_count: i32,
    headers: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// The headers in order. Keys may be repeated.
    pub fn headers(&self) -> impl Iterator<Item = HeaderView<'a>> + use<'a> {
        let mut rest = self.headers;
        // The record was validated before, so this cannot fail.
        (0..self.header_count).map_while(move |index| take_header(&mut rest, index).ok())
    }
}

/// One header. The key should be UTF-8, but like Kafka this does not check it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeaderView<'a> {
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

/// Iterates over the `count` records in `records`, the uncompressed part of a batch after its header.
///
/// Each record is validated completely (lengths, headers, size) when it is reached. Bytes after the last
/// record cause a final error item. Ends after the first error.
pub fn walk(records: &[u8], count: i32) -> Records<'_> {
    Records { rest: records, index: 0, count, ended: false }
}

/// Iterator of [`walk`].
#[derive(Debug, Clone)]
pub struct Records<'a> {
    rest: &'a [u8],
    index: i32,
    count: i32,
    ended: bool,
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    // Inlined with what it calls, because otherwise every record is copied several times.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = if self.index == 0 && !may_contain(self.rest, self.count) {
            Some(Err(RecordError::Count { count: self.count, bytes: self.rest.len() }))
        } else if self.index < self.count {
            Some(take_record(&mut self.rest, self.index))
        } else {
            let bytes = self.rest.len();
            (bytes > 0).then_some(Err(RecordError::Trailing { bytes }))
        };
        self.index += 1;
        self.ended = !matches!(next, Some(Ok(_)));
        next
    }
}

/// Whether the bytes are enough for `count` records.
fn may_contain(records: &[u8], count: i32) -> bool {
    usize::try_from(count).is_ok_and(|count| count <= records.len() / RECORD_BYTES_MIN)
}

/// The result of the validation of a producer's batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// Largest timestamp of the records in milliseconds; -1 if none has one.
    pub max_timestamp: i64,
    /// Smallest timestamp of the records in milliseconds; -1 if there are none.
    pub min_timestamp: i64,
    /// Offset delta of the first record with `max_timestamp`.
    pub offset_delta_of_max_timestamp: i32,
    /// Whether a record has no key (refused by compacted topics).
    pub has_null_key: bool,
}

/// Validates the records of a producer's batch like Kafka's `LogValidator`: each must be well formed, and its
/// offset delta must equal its index.
///
/// `records` is uncompressed.
pub fn validate(header: &BatchHeader, records: &[u8]) -> Result<Summary, RecordError> {
    let mut summary = Summary {
        max_timestamp: -1,
        min_timestamp: -1,
        offset_delta_of_max_timestamp: 0,
        has_null_key: false,
    };
    for (record, index) in walk(records, header.record_count).zip(0..) {
        let record = record?;
        let offset_delta = record.offset_delta;
        if offset_delta != index {
            return Err(RecordError::OffsetDelta { index, offset_delta });
        }
        let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
        if timestamp > summary.max_timestamp {
            summary.max_timestamp = timestamp;
            summary.offset_delta_of_max_timestamp = offset_delta;
        }
        if index == 0 || timestamp < summary.min_timestamp {
            summary.min_timestamp = timestamp;
        }
        summary.has_null_key |= record.key.is_none();
    }
    Ok(summary)
}

#[inline(always)]
fn take_record<'a>(rest: &mut &'a [u8], index: i32) -> Result<RecordView<'a>, RecordError> {
    let truncated = RecordError::Truncated { index };
    let all = *rest;
    let length = varint::take_i32(rest).ok_or(truncated)?;
    let (mut body, after) = usize::try_from(length)
        .map_err(|_| RecordError::BadLength { index, field: "length", value: length })
        .and_then(|length| rest.split_at_checked(length).ok_or(truncated))?;
    let raw = all.get(..all.len() - after.len()).unwrap_or_default();
    *rest = after;

    let (&attributes, tail) = body.split_first().ok_or(truncated)?;
    body = tail;
    let timestamp_delta = varint::take_i64(&mut body).ok_or(truncated)?;
    let offset_delta = varint::take_i32(&mut body).ok_or(truncated)?;
    let key = take_bytes(&mut body, index, "key length")?;
    let value = take_bytes(&mut body, index, "value length")?;
    let header_count = varint::take_i32(&mut body).ok_or(truncated)?;
    let too_many = RecordError::BadLength { index, field: "header count", value: header_count };
    if usize::try_from(header_count).map_err(|_| too_many)? > body.len() / HEADER_BYTES_MIN {
        return Err(too_many);
    }
    let headers = body;
    for _ in 0..header_count {
        take_header(&mut body, index)?;
    }
    if !body.is_empty() {
        return Err(RecordError::Unclaimed { index, bytes: body.len() });
    }
    Ok(RecordView {
        attributes: attributes.cast_signed(),
        timestamp_delta,
        offset_delta,
        key,
        value,
        raw,
        header_count,
        headers,
    })
}

fn take_header<'a>(body: &mut &'a [u8], index: i32) -> Result<HeaderView<'a>, RecordError> {
    let key = take_bytes(body, index, "header key length")?;
    let key = key.ok_or(RecordError::BadLength { index, field: "header key length", value: -1 })?;
    let value = take_bytes(body, index, "header value length")?;
    Ok(HeaderView { key, value })
}

#[inline(always)]
fn take_bytes<'a>(
    body: &mut &'a [u8],
    index: i32,
    field: &'static str,
) -> Result<Option<&'a [u8]>, RecordError> {
    let length = varint::take_i32(body).ok_or(RecordError::Truncated { index })?;
    if length == -1 {
        return Ok(None);
    }
    let bad = RecordError::BadLength { index, field, value: length };
    let length = usize::try_from(length).map_err(|_| bad)?;
    let (bytes, after) = body.split_at_checked(length).ok_or(bad)?;
    *body = after;
    Ok(Some(bytes))
}

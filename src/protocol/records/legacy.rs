//! Converts the message formats 0 and 1, which Kafka could write up to version 3.9, into record batches. Only
//! an adoption meets them.
//!
//! A message (`LegacyRecord`): offset (i64), size (i32), CRC-32 of the rest, magic, attributes, a timestamp
//! in format 1, key and value (i32 length, -1 is null). The value of a compressed message is a sequence of
//! messages, and its offset is the offset of the last message in that sequence.

use bytes::{Buf as _, Bytes};

use super::batch::{ATTRIBUTE_CODEC, ATTRIBUTE_LOG_APPEND_TIME, LOG_OVERHEAD_BYTES};
use super::compression::{Codec, CompressionError, DECOMPRESSED_BYTES_MAX, decompress};
use super::{BatchBuilder, BatchFull, NewRecord, lz4};

/// Why a message cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum LegacyError {
    #[error("the message is truncated or malformed")]
    Malformed,
    #[error("the checksum of the message is wrong")]
    BadCrc,
    #[error("the message has the codec {0}, which its format does not allow there")]
    BadCodec(i16),
    #[error("the offsets of the message are missing, out of range or do not increase")]
    BadOffsets,
    #[error(transparent)]
    Compression(#[from] CompressionError),
    #[error(transparent)]
    TooLarge(#[from] BatchFull),
}

/// The fields that messages and record batches have at the same positions.
#[derive(Debug, Clone, Copy)]
pub struct Prefix {
    pub offset: i64,
    /// Size of the whole message or batch.
    pub size_bytes: usize,
    magic: u8,
}

impl Prefix {
    pub const BYTES: usize = 17;

    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let [start @ .., magic] = bytes.first_chunk::<{ Self::BYTES }>()?;
        let mut start = start.as_slice();
        let offset = start.get_i64();
        let size_bytes = usize::try_from(start.get_i32()).ok()? + LOG_OVERHEAD_BYTES;
        (size_bytes > Self::BYTES).then_some(Self { offset, size_bytes, magic: *magic })
    }

    pub const fn is_legacy(self) -> bool {
        self.magic < 2
    }
}

/// A message whose checksum is right.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    prefix: Prefix,
    attributes: i16,
    record: NewRecord<'a>,
}

impl<'a> Message<'a> {
    /// Parses the message at the beginning of `bytes`. Ignores the bytes after it.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, LegacyError> {
        let prefix =
            Prefix::parse(bytes).filter(|prefix| prefix.is_legacy()).ok_or(LegacyError::Malformed)?;
        let mut rest = bytes.get(LOG_OVERHEAD_BYTES..prefix.size_bytes).ok_or(LegacyError::Malformed)?;
        if u32::from_be_bytes(take(&mut rest)?) != crc32fast::hash(rest) {
            return Err(LegacyError::BadCrc);
        }

        let [magic, attributes] = take(&mut rest)?;
        let timestamp = if magic == 0 { -1 } else { i64::from_be_bytes(take(&mut rest)?) };
        let key = take_nullable(&mut rest)?;
        let value = take_nullable(&mut rest)?;
        let known = if magic == 0 { ATTRIBUTE_CODEC } else { ATTRIBUTE_CODEC | ATTRIBUTE_LOG_APPEND_TIME };
        let record = NewRecord { timestamp, key, value, headers: &[] };
        Ok(Self { prefix, attributes: i16::from(attributes) & known, record })
    }

    /// The batch with the same records, offsets, timestamps and codec.
    pub fn to_batch(&self, leader_epoch: i32) -> Result<Bytes, LegacyError> {
        let codec = self.codec()?;
        let builder =
            BatchBuilder::new().codec(codec, None).attributes(self.attributes).leader_epoch(leader_epoch);
        if codec == Codec::None {
            return self.build(builder, &[*self]);
        }

        let value = self.record.value.ok_or(LegacyError::Malformed)?;
        let corrected =
            (codec == Codec::Lz4 && self.prefix.magic == 0).then(|| lz4::with_header_checksum(value));
        let plain = decompress(codec, corrected.as_deref().unwrap_or(value), DECOMPRESSED_BYTES_MAX)?;
        self.build(builder, &inner_messages(&plain)?)
    }

    fn codec(&self) -> Result<Codec, LegacyError> {
        let id = self.attributes & ATTRIBUTE_CODEC;
        let codec = u8::try_from(id).ok().and_then(Codec::from_id);
        codec.filter(|codec| *codec != Codec::Zstd).ok_or(LegacyError::BadCodec(id))
    }

    fn build(&self, builder: BatchBuilder, messages: &[Message<'_>]) -> Result<Bytes, LegacyError> {
        let first = messages.first().map_or(-1, |first| first.prefix.offset);
        let last = messages.last().map_or(-1, |last| last.prefix.offset);
        let increase = messages.is_sorted_by(|one, next| one.prefix.offset < next.prefix.offset);
        if first < 0 || last > self.prefix.offset || !increase {
            return Err(LegacyError::BadOffsets);
        }

        // Inner offsets are relative in format 1, and absolute in format 0.
        let base_offset = if self.prefix.magic == 0 { first } else { self.prefix.offset - last + first };
        let mut builder = builder.base_offset(base_offset);
        for message in messages {
            let delta = i32::try_from(message.prefix.offset - first).map_err(|_| LegacyError::BadOffsets)?;
            let timed = if self.attributes & ATTRIBUTE_LOG_APPEND_TIME == 0 { message } else { self };
            builder.push_at(delta, NewRecord { timestamp: timed.record.timestamp, ..message.record })?;
        }
        Ok(builder.build())
    }
}

fn inner_messages(mut plain: &[u8]) -> Result<Vec<Message<'_>>, LegacyError> {
    let mut messages = Vec::new();
    while !plain.is_empty() {
        let message = Message::parse(plain)?;
        if message.codec()? != Codec::None {
            return Err(LegacyError::BadCodec(message.attributes & ATTRIBUTE_CODEC));
        }
        plain.advance(message.prefix.size_bytes);
        messages.push(message);
    }
    Ok(messages)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], LegacyError> {
    let (taken, after) = rest.split_first_chunk().ok_or(LegacyError::Malformed)?;
    *rest = after;
    Ok(*taken)
}

fn take_nullable<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, LegacyError> {
    let Ok(length) = usize::try_from(i32::from_be_bytes(take(rest)?)) else { return Ok(None) };
    rest.split_off(..length).map(Some).ok_or(LegacyError::Malformed)
}

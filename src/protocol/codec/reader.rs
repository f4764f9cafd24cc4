//! Reads the primitive types of messages, in the compact format of flexible versions (KIP-482) or the
//! non-compact one. No announced length or count exceeds the bytes that follow it.

use bytes::Bytes;

use super::varint;
use crate::guard::{ELEMENTS_MAX, TAGGED_FIELDS_MAX};

/// Bytes that are not a valid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// An unknown API, or a version that cannot be decoded.
    #[error("api key {key} version {version} is not known")]
    Unknown {
        /// The API key.
        key: i16,
        version: i16,
    },
    /// The body ends before the field does.
    #[error("body ends within {field}")]
    Truncated { field: &'static str },
    /// A count or length below -1 or beyond the remaining bytes.
    #[error("{field} has length {length}, {remaining} bytes remain")]
    Length {
        field: &'static str,
        /// The value, minus one if compact.
        length: i64,
        /// Number of bytes after it.
        remaining: usize,
    },
    /// Null in a version that does not allow it.
    #[error("{field} is null")]
    Null { field: &'static str },
    /// A varint that is too long, an invalid null marker, or a string that is not UTF-8.
    #[error("{field} is malformed")]
    Malformed { field: &'static str },
    /// A string that is longer than Kafka allows.
    #[error("{field} has more than 32,767 bytes")]
    TooLong { field: &'static str },
    /// More elements than [`ELEMENTS_MAX`].
    #[error("the arrays up to {field} have more than {ELEMENTS_MAX} elements")]
    TooManyElements { field: &'static str },
    /// More unknown tagged fields than [`TAGGED_FIELDS_MAX`].
    #[error("more than {TAGGED_FIELDS_MAX} unknown tagged fields")]
    TooManyTaggedFields,
    /// Tags that are not in ascending order (required by KIP-482), which could hide a duplicate.
    #[error("tag {tag} follows tag {previous}")]
    TagOrder {
        tag: u32,
        /// The previous tag.
        previous: u32,
    },
    /// A known tagged field whose content does not match its size.
    #[error("tagged field {field} does not fit its size")]
    TagSize { field: &'static str },
}

type Read<T> = Result<T, DecodeError>;

const TAGGED_FIELDS: &str = "tagged fields";

/// Reads a message of `version`.
#[derive(Debug)]
pub struct Reader<'a> {
    /// If set, strings and bytes are slices of it; otherwise they are copied.
    frame: Option<&'a Bytes>,
    rest: &'a [u8],
    pub version: i16,
    /// Whether the version has compact lengths and tagged fields.
    pub flexible: bool,
    /// Bytes after a tagged field that is being read: `rest` ends with its value.
    outside: usize,
}

impl<'a> Reader<'a> {
    /// Reads `bytes`. Strings and bytes are copied.
    pub const fn new(bytes: &'a [u8], version: i16, flexible: bool) -> Self {
        Self { frame: None, rest: bytes, version, flexible, outside: 0 }
    }

    /// Reads `frame`. Strings and bytes are slices of it.
    pub fn slicing(frame: &'a Bytes, version: i16, flexible: bool) -> Self {
        Self { frame: Some(frame), rest: frame, version, flexible, outside: 0 }
    }

    /// Number of bytes that were not read.
    pub const fn remaining(&self) -> usize {
        self.rest.len() + self.outside
    }

    #[inline]
    pub fn fixed<const N: usize>(&mut self, field: &'static str) -> Read<[u8; N]> {
        let (bytes, after) = self.rest.split_first_chunk().ok_or(DecodeError::Truncated { field })?;
        self.rest = after;
        Ok(*bytes)
    }

    #[inline]
    pub fn take(&mut self, bytes: usize, field: &'static str) -> Read<&'a [u8]> {
        let (taken, after) = self.rest.split_at_checked(bytes).ok_or(DecodeError::Truncated { field })?;
        self.rest = after;
        Ok(taken)
    }

    #[inline]
    pub fn skip(&mut self, bytes: usize, field: &'static str) -> Read<()> {
        self.take(bytes, field).map(drop)
    }

    pub fn bytes(&mut self, length: usize, field: &'static str) -> Read<Bytes> {
        let bytes = self.take(length, field)?;
        Ok(self.frame.map_or_else(|| Bytes::copy_from_slice(bytes), |frame| frame.slice_ref(bytes)))
    }

    /// The length of bytes or the number of elements that follow; `None` is null, an error unless `nullable`.
    #[inline]
    pub fn length(&mut self, field: &'static str, nullable: bool) -> Read<Option<usize>> {
        let length = if self.flexible {
            i64::from(self.varint(field)?) - 1
        } else {
            i64::from(i32::from_be_bytes(self.fixed(field)?))
        };
        self.fitting(length, field, nullable)
    }

    #[inline]
    pub fn string_length(&mut self, field: &'static str, nullable: bool) -> Read<Option<usize>> {
        if self.flexible {
            return self.length(field, nullable);
        }
        let length = i16::from_be_bytes(self.fixed(field)?);
        self.fitting(length.into(), field, nullable)
    }

    /// Reads the marker before a nullable struct: 1 is present, -1 is null.
    pub fn is_present(&mut self, field: &'static str) -> Read<bool> {
        match i8::from_be_bytes(self.fixed(field)?) {
            1 => Ok(true),
            // In a tagged field the marker is a varint, and 0 is null.
            -1 | 0 => Ok(false),
            _ => Err(DecodeError::Malformed { field }),
        }
    }

    /// Reads the tagged fields at the end of a struct; other versions have none. `read` gets the tag and the
    /// reader at its value, and returns the field's name if it has read it, `None` if the tag is unknown.
    #[inline]
    pub fn tagged_fields(
        &mut self,
        read: impl FnMut(u32, &mut Self) -> Read<Option<&'static str>>,
    ) -> Read<()> {
        if !self.flexible {
            return Ok(());
        }
        match self.varint(TAGGED_FIELDS)? {
            0 => Ok(()),
            count => self.each_tagged_field(count, read),
        }
    }

    /// Most structs have none, so this stays out of the loops over them.
    #[inline(never)]
    fn each_tagged_field(
        &mut self,
        count: u32,
        mut read: impl FnMut(u32, &mut Self) -> Read<Option<&'static str>>,
    ) -> Read<()> {
        for _ in 0..count {
            let tag = self.varint(TAGGED_FIELDS)?;
            let length = self.varint(TAGGED_FIELDS)?;
            let size = self.fitting(length.into(), TAGGED_FIELDS, false)?.unwrap_or_default();
            let value = self.take(size, TAGGED_FIELDS)?;
            let after = std::mem::replace(&mut self.rest, value);
            self.outside += after.len();
            if let Some(field) = read(tag, self)?
                && !self.rest.is_empty()
            {
                return Err(DecodeError::TagSize { field });
            }
            self.outside -= after.len();
            self.rest = after;
        }
        Ok(())
    }

    #[inline]
    pub fn varint(&mut self, field: &'static str) -> Read<u32> {
        varint::take_u32(&mut self.rest).ok_or(DecodeError::Malformed { field })
    }

    #[inline]
    fn fitting(&self, length: i64, field: &'static str, nullable: bool) -> Read<Option<usize>> {
        let remaining = self.rest.len();
        match usize::try_from(length) {
            Ok(length) if length <= remaining => Ok(Some(length)),
            Err(_) if length == -1 && nullable => Ok(None),
            Err(_) if length == -1 => Err(DecodeError::Null { field }),
            _ => Err(DecodeError::Length { field, length, remaining }),
        }
    }
}

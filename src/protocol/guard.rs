//! Validates a request before the codec decodes it (rule X1).
//!
//! The codec allocates memory according to counts in the request, so five bytes from a client could cost
//! gigabytes. This module compares every count and length with the remaining bytes, using the table of
//! requests ([`apis`]). A request that passes contains every element that its counts promise.
//!
//! Nothing is allocated or copied. Record batches are an opaque bytes field here; [`crate::records::batch`]
//! checks them.

use super::apis;
use super::codec::fields::{Field, Kind};
pub use super::codec::reader::DecodeError;
use super::codec::reader::Reader;

/// Maximum number of elements in all arrays of a request together (Apache Kafka 4.4 allows as many in each
/// array).
pub const ELEMENTS_MAX: usize = 1_000_000;
/// Maximum number of unknown tagged fields in a request, because the codec keeps them in a map (Apache Kafka
/// 4.4 allows as many in each struct).
pub const TAGGED_FIELDS_MAX: usize = super::codec::header::TAGGED_FIELDS_MAX as usize;
/// Maximum memory that the codec uses for one array element (measured in `tests/request_guard`).
const ELEMENT_MEMORY_BYTES: usize = 128;
/// Maximum length of a string (`org.apache.kafka.common.protocol.types.Type`).
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The result for a request that is safe to decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checked {
    /// Bytes after the last field. Kafka ignores them.
    pub trailing_bytes: usize,
    /// Number of elements in all arrays, which determines the allocations of the decoder.
    pub elements: usize,
    /// Size of all strings. A string counts once more for each element that it applies to, because a handler
    /// may copy the name of a topic for each of its partitions.
    pub text_bytes: usize,
}

impl Checked {
    /// Maximum memory that decoding allocates in addition to the frame: for the budget of request memory
    /// (rule X3).
    pub const fn memory_bytes(&self) -> usize {
        self.elements.saturating_mul(ELEMENT_MEMORY_BYTES)
    }
}

/// Checks the body of a request, without its header.
/// # Cost
/// Reads only lengths and counts; about 3 ns per field. Stops at the first error.
pub fn check(api_key: i16, version: i16, body: &[u8]) -> Result<Checked, DecodeError> {
    let unknown = DecodeError::Unknown { key: api_key, version };
    let api = apis::api(api_key).filter(|api| api.decodes(version)).ok_or(unknown)?;
    let mut reader = Reader::new(body, version, version >= api.flexible_from);
    let mut counts = Counts::default();
    counts.fields(&mut reader, api.request)?;
    Ok(Checked {
        trailing_bytes: reader.remaining(),
        elements: counts.elements,
        text_bytes: counts.text_bytes,
    })
}

/// What the codec allocates memory for.
#[derive(Default)]
struct Counts {
    elements: usize,
    text_bytes: usize,
    /// Size of the strings that were read so far in the current struct and in the structs around it.
    enclosing_text_bytes: usize,
    unknown_tags: usize,
}

impl Counts {
    fn fields(&mut self, reader: &mut Reader<'_>, fields: &'static [Field]) -> Result<(), DecodeError> {
        let version = reader.version;
        for field in fields.iter().filter(|field| field.is_in(version)) {
            // Most fields are numbers, which cost less to skip than a call does.
            match field.kind {
                Kind::Fixed(bytes) => reader.skip(bytes, field.name)?,
                _ => self.field(reader, field)?,
            }
        }
        self.tagged_fields(reader, fields)
    }

    /// A large request is mostly an array of partitions. Their fields have fixed sizes, and are skipped
    /// together.
    fn structs(
        &mut self,
        reader: &mut Reader<'_>,
        count: usize,
        fields: &'static [Field],
    ) -> Result<(), DecodeError> {
        let size_bytes = if count > 1 { fixed_size(fields, reader.version) } else { None };
        let enclosing_text_bytes = self.enclosing_text_bytes;
        for _ in 0..count {
            match size_bytes {
                Some(bytes) if reader.skip(bytes, "").is_ok() => self.tagged_fields(reader, fields)?,
                // This also names the field in which a request ends.
                _ => self.fields(reader, fields)?,
            }
            self.enclosing_text_bytes = enclosing_text_bytes;
        }
        Ok(())
    }

    #[inline]
    fn tagged_fields(
        &mut self,
        reader: &mut Reader<'_>,
        fields: &'static [Field],
    ) -> Result<(), DecodeError> {
        let version = reader.version;
        let mut previous = None;
        reader.tagged_fields(|tag, reader| {
            if let Some(previous) = previous.replace(tag).filter(|previous| *previous >= tag) {
                return Err(DecodeError::TagOrder { tag, previous });
            }
            if let Some(field) = fields.iter().find(|field| field.tag_in(version) == Some(tag)) {
                return self.field(reader, field).map(|()| Some(field.name));
            }
            self.unknown_tags += 1;
            if self.unknown_tags > TAGGED_FIELDS_MAX {
                Err(DecodeError::TooManyTaggedFields)
            } else {
                Ok(None)
            }
        })
    }

    fn field(&mut self, reader: &mut Reader<'_>, field: &'static Field) -> Result<(), DecodeError> {
        let name = field.name;
        let version = reader.version;
        let nullable = || field.nullable.contain(version);
        match field.kind {
            Kind::Fixed(bytes) => reader.skip(bytes, name),
            Kind::String => {
                self.enclosing_text_bytes += self.string(reader, name, nullable())?;
                Ok(())
            }
            Kind::Bytes => {
                let bytes = reader.length(name, nullable())?;
                reader.skip(bytes.unwrap_or(0), name)
            }
            Kind::FixedArray(bytes) => {
                let count = self.elements(reader, name, nullable())?;
                reader.skip(count * bytes, name)
            }
            Kind::StringArray => {
                let count = self.elements(reader, name, nullable())?;
                (0..count).try_for_each(|_| self.string(reader, name, false).map(drop))
            }
            Kind::Struct(_) if nullable() && !reader.is_present(name)? => Ok(()),
            Kind::Struct(fields) => self.fields(reader, fields),
            Kind::StructArray(fields) => {
                let count = self.elements(reader, name, nullable())?;
                self.structs(reader, count, fields)
            }
        }
    }

    /// The number of elements in an array of structs or strings, 0 if it is null. Each element has at least
    /// one byte.
    fn elements(
        &mut self,
        reader: &mut Reader<'_>,
        field: &'static str,
        nullable: bool,
    ) -> Result<usize, DecodeError> {
        let count = reader.length(field, nullable)?.unwrap_or(0);
        self.elements = self.elements.saturating_add(count);
        self.text_bytes = self.text_bytes.saturating_add(count.saturating_mul(self.enclosing_text_bytes));
        if self.elements > ELEMENTS_MAX { Err(DecodeError::TooManyElements { field }) } else { Ok(count) }
    }

    /// Skips a string, and returns its size.
    fn string(
        &mut self,
        reader: &mut Reader<'_>,
        field: &'static str,
        nullable: bool,
    ) -> Result<usize, DecodeError> {
        let length = reader.string_length(field, nullable)?.unwrap_or(0);
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::TooLong { field });
        }
        reader.skip(length, field)?;
        self.text_bytes = self.text_bytes.saturating_add(length);
        Ok(length)
    }
}

/// The size of a struct without its tagged fields, if it is always the same.
fn fixed_size(fields: &[Field], version: i16) -> Option<usize> {
    let size_of = |field: &Field| match field.kind {
        Kind::Fixed(bytes) => Some(bytes),
        _ => None,
    };
    fields.iter().filter(|field| field.is_in(version)).map(size_of).sum()
}

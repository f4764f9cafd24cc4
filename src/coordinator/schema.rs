//! Keys and values of internal topics: a key is its type and fields in the non-compact format, a value is its
//! version and fields.

use std::sync::Arc;

use bytes::Bytes;
use ketcd_protocol::codec::message::Wire;
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::codec::writer::Writer;

/// The longest name that a record can hold: keys and classic groups use 16-bit lengths. `protocol::guard`
/// refuses longer strings; the shard checks ids that are built from several strings.
pub const NAME_BYTES_MAX: usize = i16::MAX as usize;

/// A key of this type that begins with these names.
pub(super) fn key(kind: i16, names: &[&Arc<str>]) -> Writer {
    let mut writer = Writer::new(64, 0, false);
    kind.write(&mut writer);
    names.iter().for_each(|name| name.write(&mut writer));
    writer
}

/// A value in a version with the compact format.
pub(super) fn flexible(version: i16, value: &impl Wire) -> Bytes {
    encode(Writer::new(64, version, true), value)
}

/// A value in a version with the non-compact format.
pub(super) fn non_flexible(version: i16, value: &impl Wire) -> Bytes {
    encode(Writer::new(64, version, false), value)
}

fn encode(mut writer: Writer, value: &impl Wire) -> Bytes {
    let version = writer.version;
    version.write(&mut writer);
    value.write(&mut writer);
    writer.buffer.freeze()
}

/// A tombstone gives `Some(None)`, a version above `newest` gives `None`. Versions from `flexible_from` on
/// use the compact format.
pub(super) fn decode_value<T: Wire>(
    value: Option<&[u8]>,
    newest: i16,
    flexible_from: i16,
) -> Result<Option<Option<T>>, DecodeError> {
    let Some(bytes) = value else { return Ok(Some(None)) };
    let mut reader = Reader::new(bytes, 0, false);
    reader.version = i16::read(&mut reader, "version")?;
    if !(0..=newest).contains(&reader.version) {
        return Ok(None);
    }
    reader.flexible = reader.version >= flexible_from;
    T::read(&mut reader, "value").map(|value| Some(Some(value)))
}

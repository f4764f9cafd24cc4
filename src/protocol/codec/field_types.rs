//! How the types of fields are read and written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::TopicId;
use smallvec::SmallVec;
use uuid::Uuid;

use super::fields::{Field, Kind, Versions};
use super::message::Wire;
use super::reader::{DecodeError, Reader};
use super::writer::{Chunks, Writer};
use crate::error::ErrorCode;

macro_rules! fixed {
    ($($type:ty: $read:expr, $write:expr;)*) => {$(
        impl Wire for $type {
            const KIND: Kind = Kind::Fixed(size_of::<Self>());

            #[inline]
            fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
                reader.fixed(field).map($read)
            }

            #[inline]
            fn write(&self, writer: &mut Writer) {
                writer.buffer.put_slice(&$write(*self));
            }
        }
    )*};
}

fixed! {
    i8: i8::from_be_bytes, i8::to_be_bytes;
    i16: i16::from_be_bytes, i16::to_be_bytes;
    u16: u16::from_be_bytes, u16::to_be_bytes;
    i32: i32::from_be_bytes, i32::to_be_bytes;
    i64: i64::from_be_bytes, i64::to_be_bytes;
    Uuid: Uuid::from_bytes, Uuid::into_bytes;
}

impl Wire for bool {
    const KIND: Kind = i8::KIND;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Ok(i8::read(reader, field)? != 0)
    }

    fn write(&self, writer: &mut Writer) {
        i8::from(*self).write(writer);
    }
}

/// An unknown code becomes UNKNOWN_SERVER_ERROR.
impl Wire for ErrorCode {
    const KIND: Kind = i16::KIND;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        i16::read(reader, field).map(|code| Self::from_code(code).unwrap_or(Self::UnknownServerError))
    }

    fn write(&self, writer: &mut Writer) {
        self.code().write(writer);
    }

    fn each_error(&self, found: &mut dyn FnMut(ErrorCode)) {
        found(*self);
    }
}

impl Wire for StrBytes {
    const KIND: Kind = Kind::String;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Option::<Self>::read(reader, field)?.ok_or(DecodeError::Null { field })
    }

    fn write(&self, writer: &mut Writer) {
        writer.string(Some(self));
    }
}

impl Wire for Option<StrBytes> {
    const KIND: Kind = Kind::String;
    const NULLABLE: bool = true;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let Some(length) = reader.string_length(field, true)? else { return Ok(None) };
        let text = StrBytes::from_utf8(reader.bytes(length, field)?);
        text.map(Some).map_err(|_| DecodeError::Malformed { field })
    }

    fn write(&self, writer: &mut Writer) {
        writer.string(self.as_deref());
    }
}

macro_rules! texts {
    ($($type:ty),*) => {$(
        impl Wire for $type {
            const KIND: Kind = Kind::String;

            fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
                Option::<Self>::read(reader, field)?.ok_or(DecodeError::Null { field })
            }

            fn write(&self, writer: &mut Writer) {
                writer.string(Some(self));
            }
        }

        impl Wire for Option<$type> {
            const KIND: Kind = Kind::String;
            const NULLABLE: bool = true;

            fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
                let Some(length) = reader.string_length(field, true)? else { return Ok(None) };
                let text = std::str::from_utf8(reader.take(length, field)?);
                let text = text.map_err(|_| DecodeError::Malformed { field })?;
                // All empty names share one allocation: most offsets have empty metadata.
                Ok(Some(if text.is_empty() { Default::default() } else { text.into() }))
            }

            fn write(&self, writer: &mut Writer) {
                writer.string(self.as_deref());
            }
        }
    )*};
}

texts!(Arc<str>, String);

/// The nil id if the topic is not known.
impl Wire for TopicId {
    const KIND: Kind = Uuid::KIND;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Uuid::read(reader, field).map(|id| Self::new(id).unwrap_or(Self::ZERO))
    }

    fn write(&self, writer: &mut Writer) {
        self.uuid().write(writer);
    }
}

impl Wire for Bytes {
    const KIND: Kind = Kind::Bytes;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let length = reader.length(field, false)?.unwrap_or_default();
        reader.bytes(length, field)
    }

    fn write(&self, writer: &mut Writer) {
        writer.length(Some(self.len()));
        writer.buffer.put_slice(self);
    }
}

/// Record batches, which are not copied.
impl Wire for Option<Bytes> {
    const KIND: Kind = Kind::Bytes;
    const NULLABLE: bool = true;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let length = reader.length(field, true)?;
        length.map(|length| reader.bytes(length, field)).transpose()
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Some(records) => writer.records(std::slice::from_ref(records)),
            None => writer.length(None),
        }
    }
}

/// Record batches in several pieces. Null is read as no piece.
impl Wire for Chunks {
    const KIND: Kind = Kind::Bytes;
    const NULLABLE: bool = true;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let records = Option::<Bytes>::read(reader, field)?;
        Ok(records.filter(|records| !records.is_empty()).into_iter().collect())
    }

    #[inline]
    fn write(&self, writer: &mut Writer) {
        // Most partitions of a large fetch have none.
        if self.is_empty() { writer.length(Some(0)) } else { writer.records(self) }
    }
}

impl<T: Wire> Wire for Vec<T> {
    const KIND: Kind = T::KIND.array();

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Option::<Self>::read(reader, field)?.ok_or(DecodeError::Null { field })
    }

    fn write(&self, writer: &mut Writer) {
        write_array(self, writer);
    }

    fn each_error(&self, found: &mut dyn FnMut(ErrorCode)) {
        self.iter().for_each(|element| element.each_error(found));
    }
}

impl<T: Wire> Wire for Option<Vec<T>> {
    const KIND: Kind = T::KIND.array();
    const NULLABLE: bool = true;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let Some(count) = reader.length(field, true)? else { return Ok(None) };
        let mut elements = Vec::with_capacity(capacity_for::<T>(count, reader));
        for _ in 0..count {
            elements.push(T::read(reader, field)?);
        }
        Ok(Some(elements))
    }

    #[inline]
    fn write(&self, writer: &mut Writer) {
        match self {
            Some(elements) => elements.write(writer),
            None => writer.length(None),
        }
    }
}

/// An array that usually has one element, which needs no allocation.
impl<T: Wire> Wire for SmallVec<T, 1> {
    const KIND: Kind = T::KIND.array();

    #[inline]
    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let count = reader.length(field, false)?.unwrap_or_default();
        let mut elements = Self::with_capacity(capacity_for::<T>(count, reader));
        for _ in 0..count {
            elements.push(T::read(reader, field)?);
        }
        Ok(elements)
    }

    fn write(&self, writer: &mut Writer) {
        write_array(self, writer);
    }
}

/// An array of structs of two fields: a key, and an array of its values.
impl<K: Wire + Ord, V: Wire + Ord> Wire for BTreeMap<K, BTreeSet<V>> {
    const KIND: Kind = <(K, Vec<V>)>::KIND.array();

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        Option::<Self>::read(reader, field)?.ok_or(DecodeError::Null { field })
    }

    fn write(&self, writer: &mut Writer) {
        writer.length(Some(self.len()));
        for (key, values) in self {
            key.write(writer);
            writer.length(Some(values.len()));
            values.iter().for_each(|value| value.write(writer));
            if writer.flexible {
                writer.varint(0);
            }
        }
    }
}

impl<K: Wire + Ord, V: Wire + Ord> Wire for Option<BTreeMap<K, BTreeSet<V>>> {
    const KIND: Kind = BTreeMap::<K, BTreeSet<V>>::KIND;
    const NULLABLE: bool = true;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let Some(keys) = Option::<Vec<(K, Vec<V>)>>::read(reader, field)? else { return Ok(None) };
        let mut map = BTreeMap::<K, BTreeSet<V>>::new();
        for (key, values) in keys {
            map.entry(key).or_default().extend(values);
        }
        Ok(Some(map))
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Some(map) => map.write(writer),
            None => writer.length(None),
        }
    }
}

/// At most twice the memory of the remaining bytes, whatever the `count` is. A decoded partition has about
/// twice its size on the wire.
fn capacity_for<T>(count: usize, reader: &Reader<'_>) -> usize {
    count.min(2 * reader.remaining() / size_of::<T>().max(1))
}

#[inline]
fn write_array<T: Wire>(elements: &[T], writer: &mut Writer) {
    writer.length(Some(elements.len()));
    elements.iter().for_each(|element| element.write(writer));
}

/// A struct of two fields.
impl<A: Wire, B: Wire> Wire for (A, B) {
    const KIND: Kind =
        Kind::Struct(&[Field::of::<A>("0", Versions::ALL), Field::of::<B>("1", Versions::ALL)]);

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let both = (A::read(reader, field)?, B::read(reader, field)?);
        reader.tagged_fields(|_, _| Ok(None))?;
        Ok(both)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
        self.1.write(writer);
        if writer.flexible {
            writer.varint(0);
        }
    }

    fn each_error(&self, found: &mut dyn FnMut(ErrorCode)) {
        self.0.each_error(found);
        self.1.each_error(found);
    }
}

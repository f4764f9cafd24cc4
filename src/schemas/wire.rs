//! Confluent's wire format: how a record names the schemas of its key and its value.

use std::fmt;

use apache_avro::Uuid;
use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Key,
    Value,
}

impl Role {
    /// The header that serializers can write instead of a prefix.
    pub const fn header(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }

    /// The subject that serializers use by default.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{self}")
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key => "key",
            Self::Value => "value",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub enum SchemaId {
    #[serde(rename = "schema_id")]
    Number(u32),
    #[serde(rename = "schema_guid")]
    Guid(Uuid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Guid(guid) => write!(f, "{guid}"),
        }
    }
}

/// A key or a value that names a schema.
#[derive(Debug, Clone, Copy)]
pub struct Framed<'a> {
    pub(super) id: SchemaId,
    /// What follows the id in a header: the message indexes of Protobuf.
    pub(super) indexes: &'a [u8],
    pub(super) payload: &'a [u8],
    /// A key of Java's `LongSerializer` looks like a prefix and three bytes, from 2^24 on.
    pub may_be_integer: bool,
}

impl<'a> Framed<'a> {
    /// `header` is the value of [`Role::header`]. `None` if neither it nor the bytes name a schema.
    pub fn of(role: Role, bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        if let Some((id, indexes)) = header.and_then(|header| split_guid(header).or(split_number(header))) {
            return Some(Self { id, indexes, payload: bytes, may_be_integer: false });
        }

        let may_be_integer = role == Role::Key && bytes.len() == size_of::<i64>();
        split_number(bytes).map(|(id, payload)| Self { id, indexes: &[], payload, may_be_integer })
    }
}

pub fn with_prefix(id: u32, payload: &[u8]) -> Vec<u8> {
    [[0].as_slice(), &id.to_be_bytes(), payload].concat()
}

/// No schema has the id 0, but every small number of Java's `LongSerializer` begins so.
fn split_number(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.strip_prefix(&[0])?.split_first_chunk()? {
        ([0, 0, 0, 0], _) => None,
        (id, rest) => Some((SchemaId::Number(u32::from_be_bytes(*id)), rest)),
    }
}

fn split_guid(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let split = bytes.strip_prefix(&[1])?.split_first_chunk();
    split.map(|(guid, rest)| (SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
}

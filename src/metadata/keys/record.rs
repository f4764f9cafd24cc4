//! The envelope of every value: a version, the known fields, and the unchanged unknown fields.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The version in `"v"` that this software writes and reads. New fields do not change it. A shape that this
/// version cannot read may only be written from a finalized level on ([`crate::features`]).
pub const VALUE_VERSION: u32 = 1;

/// A value as stored in etcd: `{"v":1, <fields of T>, <fields of later versions>}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record<T> {
    /// Version of the value's shape.
    v: u32,
    /// The fields that this version defines.
    #[serde(flatten)]
    pub value: T,
    /// All other fields. They are written back unchanged, so that an older broker does not lose them.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Why a value cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// A later version wrote the value, in a shape that this version cannot read.
    #[error("value has version {version}, this software reads {VALUE_VERSION}; upgrade this broker")]
    FutureVersion {
        /// Its `"v"`.
        version: u64,
    },
    /// The value is not the expected JSON.
    #[error("value is malformed: {why}")]
    Malformed {
        /// The error of the parser.
        why: String,
    },
}

impl<T: Serialize + DeserializeOwned> Record<T> {
    /// A value without fields of later versions.
    pub fn new(value: T) -> Self {
        Self { v: VALUE_VERSION, value, unknown: Map::new() }
    }

    /// A value with the unknown fields of an earlier read.
    pub fn with_unknown(value: T, unknown: Map<String, Value>) -> Self {
        Self { unknown, ..Self::new(value) }
    }

    /// Reads a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, ValueError> {
        // serde copies all fields to find the unknown ones. Almost no value has any, and then it is what this
        // version writes.
        if let Ok(value) = serde_json::from_slice(bytes) {
            let record = Self::new(value);
            if record.encode() == bytes {
                return Ok(record);
            }
        }
        match serde_json::from_slice::<Self>(bytes) {
            Ok(record) if record.v == VALUE_VERSION => Ok(record),
            Ok(record) => Err(ValueError::FutureVersion { version: u64::from(record.v) }),
            Err(error) => Err(Self::why(bytes, &error)),
        }
    }

    /// A value of a later version may lack known fields: then the version is the reason, not the missing
    /// field.
    fn why(bytes: &[u8], error: &serde_json::Error) -> ValueError {
        let version = serde_json::from_slice::<Value>(bytes).ok().and_then(|value| value.get("v")?.as_u64());
        match version {
            Some(version) if version > u64::from(VALUE_VERSION) => ValueError::FutureVersion { version },
            _ => ValueError::Malformed { why: error.to_string() },
        }
    }

    /// The bytes to store.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self)
            .expect("values are structs of strings, numbers and lists, which JSON can hold")
    }

    /// Replaces the value and keeps the unknown fields.
    pub fn with(self, value: T) -> Self {
        Self { value, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Plain {
        name: String,
        ids: Vec<i32>,
    }

    #[test]
    fn unknown_fields_survive_a_rewrite() {
        let stored = br#"{"v":1,"name":"a","later":{"x":[1,2]},"ids":[3]}"#;
        let mut record = Record::<Plain>::decode(stored).unwrap();
        assert_eq!(record.value, Plain { name: "a".into(), ids: vec![3] });
        record.value.name = "b".into();
        let rewritten: Value = serde_json::from_slice(&record.encode()).unwrap();
        assert_eq!(rewritten, serde_json::json!({"v":1,"name":"b","ids":[3],"later":{"x":[1,2]}}));
    }

    #[test]
    fn decode_error_contains_the_reason() {
        assert_eq!(
            Record::<Plain>::decode(br#"{"v":2,"name":"a","ids":[]}"#),
            Err(ValueError::FutureVersion { version: 2 })
        );
        assert_eq!(
            Record::<Plain>::decode(br#"{"v":9,"titles":[]}"#),
            Err(ValueError::FutureVersion { version: 9 })
        );
        for bad in [&b""[..], b"null", b"{}", b"\xff", br#"{"v":1}"#, br#"{"v":1,"name":7,"ids":[]}"#] {
            assert!(matches!(Record::<Plain>::decode(bad), Err(ValueError::Malformed { .. })), "{bad:?}");
        }
    }
}

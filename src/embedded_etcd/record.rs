//! The records of a write, which are applied to memory and stored in the file, and the encoding of a change.

use std::sync::Arc;

use bytes::Buf as _;

use super::mvcc::{Key, Live, Revision, Version};

/// One durable change. Memory and file change only through records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A key was put or deleted.
    Changed(Arc<Version>),
    /// A lease was granted.
    Granted {
        /// The lease.
        id: i64,
        /// Seconds granted.
        ttl: i64,
    },
    /// A lease was revoked or has expired. The deletions of its keys are separate records.
    Revoked {
        /// The lease.
        id: i64,
    },
    /// The history below `revision` was dropped.
    Compacted {
        /// The compaction's revision.
        revision: i64,
        /// The changes that were dropped.
        dropped: Vec<Revision>,
    },
}

const LIVE: u8 = 1;
const DELETED: u8 = 2;

/// Encodes a change without its revision, which is the key in the file. Format: one byte for the kind; for a
/// live key also create revision, version and lease (8 bytes each, big-endian); then the key's length (4
/// bytes), key, value.
pub fn encode(version: &Version) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(29 + version.size_bytes());
    match &version.live {
        Some(live) => {
            bytes.push(LIVE);
            for field in [live.create_revision, live.version, live.lease] {
                bytes.extend_from_slice(&field.to_be_bytes());
            }
        }
        None => bytes.push(DELETED),
    }
    bytes.extend_from_slice(&u32::try_from(version.key.len()).unwrap_or(u32::MAX).to_be_bytes());
    bytes.extend_from_slice(&version.key);
    if let Some(live) = &version.live {
        bytes.extend_from_slice(&live.value);
    }
    bytes
}

/// Decodes the output of [`encode`]; `None` if the bytes are invalid.
pub fn decode(at: Revision, mut bytes: &[u8]) -> Option<Version> {
    match bytes.try_get_u8().ok()? {
        LIVE => {
            let create_revision = bytes.try_get_i64().ok()?;
            let version = bytes.try_get_i64().ok()?;
            let lease = bytes.try_get_i64().ok()?;
            let (key, value) = key_and_rest(bytes)?;
            let live = Live { create_revision, version, lease, value: value.into() };
            Some(Version { key, at, live: Some(live) })
        }
        DELETED => {
            let (key, rest) = key_and_rest(bytes)?;
            rest.is_empty().then_some(Version { key, at, live: None })
        }
        _ => None,
    }
}

fn key_and_rest(mut bytes: &[u8]) -> Option<(Key, &[u8])> {
    let length = usize::try_from(bytes.try_get_u32().ok()?).ok()?;
    let (key, rest) = bytes.split_at_checked(length)?;
    Some((key.into(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_survive_encoding_and_truncated_ones_are_refused() {
        let at = Revision { main: 9, sub: 3 };
        let live = Live { create_revision: 4, version: 2, lease: -7, value: (*b"value").into() };
        for live in [Some(live), None] {
            let version = Version { key: (*b"key").into(), at, live };
            let bytes = encode(&version);
            assert_eq!(decode(at, &bytes), Some(version.clone()));
            let fixed = bytes.len() - version.live.as_ref().map_or(0, |live| live.value.len());
            assert!((0..fixed).all(|length| decode(at, &bytes[..length]).is_none()));
        }
    }
}

//! The records of `__share_group_state`, with the fields of Kafka's schemas (`kafka-share-coordinator`,
//! 4.3.1).
//!
//! Apache Kafka writes updates between snapshots, and deletes the start of the log itself. ketcd reads both,
//! but writes only snapshots: they are small, because neighbours with the same state are one batch, and
//! compaction deletes the earlier ones.

use bytes::Bytes;
use ketcd_base::types::Millis;
use ketcd_protocol::codec::message::{Wire, message};
use ketcd_protocol::codec::reader::{DecodeError, Reader};
use ketcd_protocol::messages::share_state::StateBatch;

use super::ShareKey;
use crate::runtime::LogRecord;
use crate::schema::{decode_value, flexible, key};

/// Types of keys.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The whole state; `None` is a tombstone.
    Snapshot(ShareKey, Option<Snapshot>),
    Update(ShareKey, Update),
}

message! {
    /// `ShareSnapshotValue`.
    pub struct Snapshot {
        /// Apache Kafka counts its snapshots.
        pub snapshot_epoch: i32,
        pub state_epoch: i32,
        pub leader_epoch: i32,
        pub start_offset: i64,
        pub finished: i32 [0+, tag 0] = -1,
        pub created_ms: Millis,
        pub written_ms: Millis,
        pub batches: Vec<StateBatch>,
    }

    /// `ShareUpdateValue`.
    pub struct Update {
        pub snapshot_epoch: i32,
        pub leader_epoch: i32,
        pub start_offset: i64,
        pub finished: i32 [0+, tag 0] = -1,
        pub batches: Vec<StateBatch>,
    }
}

impl LogRecord for Record {
    fn encode(&self) -> (Bytes, Option<Bytes>) {
        let (kind, of, value) = match self {
            Self::Snapshot(of, value) => (SNAPSHOT, of, value.as_ref().map(|value| flexible(0, value))),
            Self::Update(of, value) => (UPDATE, of, Some(flexible(0, value))),
        };
        let mut key = key(kind, &[&of.group]);
        (of.topic, of.index).write(&mut key);
        (key.buffer.freeze(), value)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let key = &mut Reader::new(key, 0, false);
        let kind = i16::read(key, "type")?;
        if !matches!(kind, SNAPSHOT | UPDATE) {
            return Ok(None);
        }
        let (group, (topic, index)) = Wire::read(key, "key")?;
        let of = ShareKey { group, topic, index };
        Ok(match kind {
            SNAPSHOT => decode_value(value, 0, 0)?.map(|value| Self::Snapshot(of, value)),
            _ => decode_value(value, 0, 0)?.flatten().map(|value| Self::Update(of, value)),
        })
    }
}

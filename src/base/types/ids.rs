//! Identifiers: brokers, epochs, offsets, producers, topics.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Declares a newtype over an integer with the derives and `Display` that all ids share.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($raw:ty)) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $raw);

        impl $name {
            /// The number as encoded in requests and files.
            pub const fn get(self) -> $raw {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// The `node.id` of a broker, >= 0.
    BrokerId(i32)
}
number! {
    /// Identifies one registration of a broker: the `create_revision` of its key in etcd.
    BrokerEpoch(i64)
}
number! {
    /// The `create_revision` of the controller's candidate key, which fences older controllers.
    ControllerEpoch(i64)
}
number! {
    /// Grows by one at each change of a partition's leader.
    LeaderEpoch(i32)
}
number! {
    /// Version of a partition's record: its `mod_revision` in etcd; 0 while the partition is as assigned.
    PartitionEpoch(i64)
}
number! {
    /// Identifies one idempotent producer, unique within the cluster.
    ProducerId(i64)
}
number! {
    /// Fences older instances of a [`ProducerId`].
    ProducerEpoch(i16)
}
/// An idempotent producer and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl LeaderEpoch {
    /// The epoch after the next change of the leader.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The number of a record in its partition, >= 0. Ends are exclusive: the *next* offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Offset(i64);

impl Offset {
    /// The first offset of every log.
    pub const ZERO: Self = Self(0);

    /// Creates an offset from a decoded number; `None` if it is negative.
    pub const fn new(raw: i64) -> Option<Self> {
        if raw >= 0 { Some(Self(raw)) } else { None }
    }

    /// The number as encoded in requests and files.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// The offset plus `records`. Saturates at the largest offset.
    pub const fn advance(self, records: u32) -> Self {
        Self(self.0.saturating_add(records as i64))
    }

    /// The number of offsets from `base` to `self`; `None` if `self` is before `base`.
    pub const fn distance_from(self, base: Self) -> Option<u64> {
        if self.0 >= base.0 { Some(self.0.abs_diff(base.0)) } else { None }
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The UUID of a topic (KIP-516). Written as Kafka writes it: 22 characters of unpadded URL-safe base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TopicId(Uuid);

impl TopicId {
    /// The id that means "none" in Kafka's protocol.
    pub const ZERO: Self = Self(Uuid::nil());

    /// Creates a topic id from a decoded UUID; `None` for the zero id.
    pub fn new(uuid: Uuid) -> Option<Self> {
        (!uuid.is_nil()).then_some(Self(uuid))
    }

    /// The UUID as encoded in requests.
    pub const fn uuid(self) -> Uuid {
        self.0
    }

    /// The id of old copies of this topic's logs that are kept as strays.
    pub const fn of_strays(self) -> Self {
        Self(Uuid::from_u128(self.0.as_u128() ^ u128::from_be_bytes(*b"copies kept, old")))
    }

    /// The id of this topic's records that end in the epoch `last`, and that the winner of `election` lacked.
    /// Replicas that have such records of one partition have the same history, so the longest copy contains
    /// the others.
    pub const fn of_set_aside(self, last: LeaderEpoch, election: LeaderEpoch) -> Self {
        let epochs = (last.get().cast_unsigned() as u128) << 32 | election.get().cast_unsigned() as u128;
        // An odd factor keeps different epochs apart, and makes their ids look different.
        let spread = (epochs + 1).wrapping_mul(u128::from_be_bytes(*b"record set aside"));
        Self(Uuid::from_u128(self.0.as_u128().wrapping_add(spread)))
    }

    /// An id of its own for a damaged copy in a log directory: it may be the longest one, and still lack
    /// records of the others.
    pub const fn of_copy_in(self, directory: Uuid) -> Self {
        Self(Uuid::from_u128(self.0.as_u128() ^ directory.as_u128()))
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&encode_uuid(self.0))
    }
}

impl FromStr for TopicId {
    type Err = InvalidUuid;

    fn from_str(text: &str) -> Result<Self, InvalidUuid> {
        decode_uuid(text).map(Self)
    }
}

impl Serialize for TopicId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TopicId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A text that is not Kafka's base64 form of a UUID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a UUID in Kafka's base64 form (22 characters)")]
pub struct InvalidUuid {
    /// The text as given.
    pub text: String,
}

/// Kafka's text form of a UUID: unpadded URL-safe base64 (`org.apache.kafka.common.Uuid`).
pub fn encode_uuid(uuid: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(uuid.as_bytes())
}

/// Reads Kafka's text form of a UUID.
///
/// Errors: [`InvalidUuid`] if `text` is not 16 bytes in unpadded URL-safe base64.
pub fn decode_uuid(text: &str) -> Result<Uuid, InvalidUuid> {
    URL_SAFE_NO_PAD
        .decode(text)
        .ok()
        .and_then(|bytes| Uuid::from_slice(&bytes).ok())
        .ok_or_else(|| InvalidUuid { text: text.to_owned() })
}

/// Names a restore of the metadata by its generation and its restored revision. A later restore has a larger
/// id. In JSON it is an array.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(u32, i64)", into = "(u32, i64)")]
pub struct RestoreId {
    generation: u32,
    restored_revision: i64,
}

impl RestoreId {
    pub const fn new(generation: u32, restored_revision: i64) -> Self {
        Self { generation, restored_revision }
    }
}

impl From<(u32, i64)> for RestoreId {
    fn from(array: (u32, i64)) -> Self {
        Self::new(array.0, array.1)
    }
}

impl From<RestoreId> for (u32, i64) {
    fn from(id: RestoreId) -> Self {
        (id.generation, id.restored_revision)
    }
}

/// An id on which all agree who know `content`. Its text does not begin with `-`, which tools would take for
/// an option.
pub fn derive_uuid(content: &[u8]) -> Uuid {
    let digest = <sha2::Sha256 as sha2::Digest>::digest(content);
    Uuid::from_u128(u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()) >> 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_id_round_trips_as_text() {
        let id = TopicId::new(Uuid::from_u128(0x0123_4567_89ab_cdef_fedc_ba98_7654_3210)).unwrap();
        assert_eq!(id.to_string(), "ASNFZ4mrze_-3LqYdlQyEA");
        assert_eq!(id.to_string().parse::<TopicId>().unwrap(), id);
        assert!("short".parse::<TopicId>().is_err());
    }

    #[test]
    fn offsets_are_not_negative_and_count_records() {
        assert_eq!(Offset::new(-1), None);
        let end = Offset::new(7).unwrap();
        assert_eq!(end.advance(3).get(), 10);
        assert_eq!(end.advance(3).distance_from(end), Some(3));
        assert_eq!(end.distance_from(end.advance(1)), None);
    }
}

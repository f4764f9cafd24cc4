//! The metadata and assignments that classic consumers exchange through their group:
//! `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`, both versions 0 to 3. All versions of the
//! assignment have the same format.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::message::{Wire, message};
use crate::codec::reader::Reader;
use crate::codec::writer::Writer;

/// Partitions of topics by name.
pub type Partitions = Vec<(Arc<str>, Vec<i32>)>;

/// The newest version of both. Newer ones are read as this one, which the schemas allow.
const VERSION_MAX: i16 = 3;

message! {
    /// The subscription of a classic consumer.
    pub struct Subscription {
        /// Topic names.
        pub topics: Vec<Arc<str>>,
        /// Opaque data of the assignor.
        pub user_data: Option<Bytes>,
        /// Its owned partitions (cooperative members only).
        pub owned: Partitions [1+],
        /// The generation in which it owned them.
        pub generation: i32 [2+] = -1,
        /// Its `client.rack`.
        pub rack: Option<Arc<str>> [3+],
    }

    /// The assignment of a classic consumer.
    pub struct Assignment {
        pub partitions: Partitions,
        /// Opaque data of the assignor.
        pub user_data: Option<Bytes>,
    }
}

/// The bytes do not match the schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bytes do not match the schemas of the embedded consumer protocol")]
pub struct Malformed;

/// The version at the start of the metadata.
pub fn version(metadata: &[u8]) -> Result<i16, Malformed> {
    let version = metadata.first_chunk().map(|version| i16::from_be_bytes(*version));
    version.filter(|version| *version >= 0).map(|version| version.min(VERSION_MAX)).ok_or(Malformed)
}

fn read<T: Wire>(bytes: &[u8]) -> Result<T, Malformed> {
    let version = version(bytes)?;
    let fields = bytes.get(2..).unwrap_or_default();
    T::read(&mut Reader::new(fields, version, false), "fields").map_err(|_| Malformed)
}

/// Reads a subscription.
pub fn subscription(metadata: &[u8]) -> Result<Subscription, Malformed> {
    read(metadata)
}

/// Reads only the topics of a subscription, its first field, and ignores the rest, like Kafka's
/// `ConsumerProtocol.deserializeConsumerProtocolSubscription` for `computeSubscribedTopics`.
pub fn subscribed_topics(metadata: &[u8]) -> Result<Vec<Arc<str>>, Malformed> {
    read(metadata)
}

/// Reads an assignment. Also returns whether it contains user data of the assignor.
pub fn assignment(bytes: &[u8]) -> Result<(Partitions, bool), Malformed> {
    let Assignment { partitions, user_data } = read(bytes)?;
    Ok((partitions, user_data.is_some_and(|data| !data.is_empty())))
}

/// Writes a subscription to topics, in the version that all consumers read.
pub fn encode_subscription(topics: Vec<Arc<str>>) -> Bytes {
    let mut writer = Writer::new(64, 0, false);
    0_i16.write(&mut writer);
    topics.write(&mut writer);
    writer.length(None);
    writer.buffer.freeze()
}

/// Writes an assignment without user data.
pub fn encode_assignment(version: i16, partitions: &Partitions) -> Bytes {
    let mut writer = Writer::new(64, version, false);
    version.write(&mut writer);
    partitions.write(&mut writer);
    writer.length(None);
    writer.buffer.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 3: topics a and b, no user data, owns a-0 and a-1, generation 7, rack r.
    const SUBSCRIPTION: &[u8] = b"\x00\x03\x00\x00\x00\x02\x00\x01a\x00\x01b\xff\xff\xff\xff\
        \x00\x00\x00\x01\x00\x01a\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x07\x00\x01r";

    #[test]
    fn subscription_is_read_in_every_version() {
        let owned = vec![("a".into(), vec![0, 1])];
        let topics: Vec<Arc<str>> = vec!["a".into(), "b".into()];
        let newest = Subscription {
            topics: topics.clone(),
            user_data: None,
            owned,
            generation: 7,
            rack: Some("r".into()),
        };
        assert_eq!(subscription(SUBSCRIPTION), Ok(newest.clone()));
        let mut bytes = SUBSCRIPTION.to_vec();
        bytes[1] = 9;
        assert_eq!(subscription(&bytes), Ok(newest.clone()), "a later version starts with the known fields");
        bytes[1] = 2;
        assert_eq!(subscription(&bytes), Ok(Subscription { rack: None, ..newest }));
        bytes[1] = 0;
        let oldest = Subscription { topics, ..Subscription::default() };
        assert_eq!(subscription(&bytes), Ok(oldest));
    }

    #[test]
    fn truncated_subscription_is_refused() {
        for length in 0..SUBSCRIPTION.len() {
            assert_eq!(subscription(&SUBSCRIPTION[..length]), Err(Malformed), "{length} bytes");
        }
        assert_eq!(subscription(b"\x00\x00\x7f\xff\xff\xff"), Err(Malformed), "two thousand million topics");
        assert_eq!(subscription(b"\xff\xff\x00\x00\x00\x00\xff\xff\xff\xff"), Err(Malformed));
    }

    #[test]
    fn subscribed_topics_ignore_the_rest_of_the_metadata() {
        let topics =
            subscribed_topics(b"\x00\x03\x00\x00\x00\x02\x00\x01b\x00\x02aa\xff\xff\xff\xffwhatever");
        assert_eq!(topics, Ok(vec!["b".into(), "aa".into()]));
        assert_eq!(subscribed_topics(b"\x00\x00\x00\x00\x00\x00"), Ok(vec![]));
    }

    #[test]
    fn topics_with_a_wrong_length_are_refused() {
        let malformed: [(&[u8], &str); 7] = [
            (b"", "nothing"),
            (b"\x00\x00\x7f\xff\xff\xff\x00\x01a", "more topics than bytes"),
            (b"\x00\x00\x00\x00\x00\x01\x00\x09a", "a longer name than bytes"),
            (b"\x00\x00\xff\xff\xff\xff", "a null array"),
            (b"\x00\x00\x00\x00\x00\x01\xff\xff", "a null name"),
            (b"\x00\x00\x00\x00\x00\x01\x00\x01\xff", "no UTF-8"),
            (b"\xff\xff\x00\x00\x00\x00", "a negative version"),
        ];
        for (bytes, what) in malformed {
            assert_eq!(subscribed_topics(bytes), Err(Malformed), "{what}");
        }
    }

    #[test]
    fn assignment_survives_encoding() {
        let partitions = vec![("a".into(), vec![0, 2]), ("b".into(), vec![])];
        let bytes = encode_assignment(1, &partitions);
        assert_eq!(assignment(&bytes), Ok((partitions, false)));
        assert_eq!(
            &bytes[..],
            b"\x00\x01\x00\x00\x00\x02\x00\x01a\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x02\
              \x00\x01b\x00\x00\x00\x00\xff\xff\xff\xff"
        );
    }
}

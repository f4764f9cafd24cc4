//! The checkpoint of a clean shutdown: the exact end of every log of a directory, in one file with a
//! checksum.
//!
//! After a clean shutdown the broker opens no other file at its start. The checkpoint is valid only with a
//! clean shutdown marker of the same broker epoch, and is removed with it (rule B1). If it is damaged or
//! belongs to another directory, every log is recovered.
//!
//! Format: a line `ketcd-log-ends 1 <crc-32c of the rest, 8 hex digits>`, then JSON.

use ketcd_base::types::{TopicId, TopicPartition, checksum, ids};
use serde::{Deserialize, Serialize};

const TITLE: &str = "ketcd-log-ends 1";

/// All logs of a directory after a clean shutdown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnds {
    /// The directory's id in Kafka's text form.
    pub directory_id: String,
    /// Epoch of the broker that stopped, -1 if it had none. It must equal the epoch in the marker.
    pub broker_epoch: i64,
    /// One entry per log.
    pub logs: Vec<LogEnd>,
}

/// One log after a clean shutdown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// Directory name of the partition: topic, `-`, partition.
    pub partition: String,
    /// The topic's id.
    pub topic_id: TopicId,
    /// Log start offset.
    pub log_start: i64,
    /// Log end offset. Everything below is synced.
    pub log_end: i64,
    pub high_watermark: i64,
    /// Base offset of the active segment.
    pub active_base: i64,
    /// Where the active segment ends, in bytes.
    pub active_position: u32,
    /// Bytes of all segments.
    pub size_bytes: u64,
    /// Largest timestamp of the first segment: retention uses it without opening the log.
    pub first_largest_timestamp: i64,
    /// Leader epochs and their start offsets.
    pub epochs: Vec<(i32, i64)>,
    /// First offset of the first open transaction, or [`UNKNOWN`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_undecided: Option<i64>,
}

/// [`LogEnd::first_undecided`] after a version without transactions ran: the log must be opened to find out.
pub(crate) const UNKNOWN: i64 = -1;

impl LogEnd {
    /// The offsets of a log without files.
    pub fn of_new_log() -> Self {
        Self { first_largest_timestamp: i64::MIN, ..Self::default() }
    }

    /// The partition; `None` if the name is not one.
    pub fn partition(&self) -> Option<TopicPartition> {
        TopicPartition::from_directory_name(&self.partition)
    }

    /// Whether the values are consistent.
    fn is_sound(&self) -> bool {
        self.partition().is_some()
            && 0 <= self.log_start
            && self.log_start <= self.high_watermark
            && self.high_watermark <= self.log_end
            && 0 <= self.active_base
            && self.active_base <= self.log_end
    }
}

impl LogEnds {
    /// Encodes the file.
    pub fn encode(&self) -> Vec<u8> {
        checksum::add(TITLE, serde_json::to_vec(self).expect("plain data is JSON"))
    }

    /// Decodes the file of directory `directory_id`; `None` if it is damaged or belongs to another directory.
    pub fn decode(bytes: &[u8], directory_id: uuid::Uuid) -> Option<Self> {
        let ends: Self = serde_json::from_slice(checksum::strip(TITLE, bytes)?).ok()?;
        let mine = ends.directory_id == ids::encode_uuid(directory_id);
        (mine && ends.logs.iter().all(LogEnd::is_sound)).then_some(ends)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn ends() -> LogEnds {
        LogEnds {
            directory_id: ids::encode_uuid(Uuid::from_u128(3)),
            broker_epoch: 8,
            logs: vec![LogEnd {
                partition: "a-0".to_owned(),
                topic_id: TopicId::new(Uuid::from_u128(1)).unwrap(),
                log_start: 2,
                log_end: 9,
                high_watermark: 9,
                active_base: 5,
                active_position: 700,
                size_bytes: 1400,
                first_largest_timestamp: 77,
                epochs: vec![(0, 2), (1, 7)],
                first_undecided: None,
            }],
        }
    }

    #[test]
    fn log_ends_are_valid_only_in_their_own_directory() {
        let bytes = ends().encode();
        assert_eq!(LogEnds::decode(&bytes, Uuid::from_u128(3)), Some(ends()));
        assert_eq!(LogEnds::decode(&bytes, Uuid::from_u128(4)), None);
    }

    #[test]
    fn damaged_log_ends_are_rejected() {
        let bytes = ends().encode();
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x01;
            assert_eq!(LogEnds::decode(&damaged, Uuid::from_u128(3)), None, "byte {at}");
        }
        let mut unsound = ends();
        unsound.logs[0].log_start = 10;
        assert_eq!(LogEnds::decode(&unsound.encode(), Uuid::from_u128(3)), None);
    }
}

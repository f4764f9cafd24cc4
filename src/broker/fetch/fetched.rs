//! What a fetch has found in one partition. Most partitions of a large fetch have no new records, so only the
//! result of the others is large.

use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_log::{AbortedTransaction, FollowerFetch, Read, ReadError};
use ketcd_protocol::error::ErrorCode;
use ketcd_replication::{Partition, PartitionError};

use super::session::{FetchPartition, ResumeAt};
use crate::errors::of_partition;

/// One partition of a fetch.
#[derive(Debug)]
pub struct Fetched {
    pub asked: FetchPartition,
    pub outcome: Result<PartitionData, FetchError>,
    /// The next read includes this partition.
    pub(super) is_outdated: bool,
}

#[derive(Debug, Default)]
pub struct PartitionData {
    /// The first offset that is not committed.
    pub high_watermark: Offset,
    /// The first offset that may belong to an open transaction.
    pub last_stable_offset: Offset,
    /// The first offset kept.
    pub log_start_offset: Offset,
    pub content: Content,
}

#[derive(Debug, Default)]
pub enum Content {
    /// The client has all records that it may read.
    #[default]
    Nothing,
    Records(Box<Records>),
    /// There are records, but the response has no room for them, or they are still in the bucket.
    LeftOut,
    /// The records are not in memory, and the response has waited long enough for the disk, or has loaded
    /// as much as it may.
    Cold,
    /// The leader's throttle leaves out the records for this long.
    Throttled(Duration),
    /// The client's log diverges from this one: its last fetched epoch ends here (KIP-595).
    Diverging {
        epoch: LeaderEpoch,
        end: Offset,
    },
    /// The consumer should fetch from this replica instead.
    Nearest(BrokerId),
}

#[derive(Debug)]
pub struct Records {
    pub partition: Arc<Partition>,
    /// Whole batches, borrowed from the mapped segments.
    pub read: Read,
    /// Aborted transactions among them, for `read_committed`.
    pub aborted: Vec<AbortedTransaction>,
    /// The end of the readable records at the time of the read.
    pub end: Offset,
    /// This broker served the read as a follower.
    pub is_from_follower: bool,
    /// Set if a follower reads committed records, which compaction may have changed (rule F9).
    pub copy: Option<FollowerFetch>,
}

impl Records {
    /// Whether a size limit ended the read: more records are readable.
    pub(super) fn is_cut(&self) -> bool {
        self.read.cursor.is_none_or(|cursor| cursor.offset() < self.end)
    }

    /// How far they advance a client that has fetched `from`. Without compaction and transactions, that is
    /// the number of records.
    pub fn offsets_after(&self, from: i64) -> u64 {
        self.read.cursor.map_or(0, |next| next.offset().get().saturating_sub(from).max(0).unsigned_abs())
    }

    /// Their size, if they come from the bucket.
    pub fn remote_bytes(&self, from: i64) -> usize {
        if from < self.partition.log().log_start_offset().get() { self.read.size_bytes } else { 0 }
    }
}

impl Fetched {
    pub(crate) fn unread(asked: FetchPartition) -> Self {
        Self { asked, outcome: Ok(PartitionData::default()), is_outdated: true }
    }

    pub(super) fn fail(&mut self, error: FetchError) {
        self.outcome = Err(error);
    }

    #[inline]
    pub fn has_topic_of(&self, other: &Self) -> bool {
        self.asked.key.topic == other.asked.key.topic
    }

    pub fn records(&self) -> Option<&Records> {
        match &self.outcome {
            Ok(PartitionData { content: Content::Records(records), .. }) => Some(records),
            _ => None,
        }
    }

    /// Where the read ended.
    pub(super) fn resume_at(&self) -> Option<ResumeAt> {
        let records = self.records()?;
        Some(ResumeAt { topic_id: records.partition.topic_id(), cursor: records.read.cursor? })
    }

    /// High watermark and log start, if the partition was read.
    pub(super) fn offsets(&self) -> Option<(Offset, Offset)> {
        self.outcome.as_ref().ok().map(|data| (data.high_watermark, data.log_start_offset))
    }

    fn content(&self) -> Option<&Content> {
        self.outcome.as_ref().ok().map(|data| &data.content)
    }

    /// Whether another read gives the same result, unless the partition reports a change.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.content(), Some(Content::Nothing))
    }

    /// Whether readable records are missing in the result.
    pub(super) fn is_left_out(&self) -> bool {
        matches!(self.content(), Some(Content::LeftOut | Content::Cold | Content::Throttled(_)))
    }

    pub(super) fn throttled_for(&self) -> Option<Duration> {
        match self.content() {
            Some(Content::Throttled(time)) => Some(*time),
            _ => None,
        }
    }

    /// Whether the result contains something that the session has not sent yet.
    pub fn is_new(&self) -> bool {
        self.asked.sent != self.offsets() || !(self.is_idle() || self.is_left_out())
    }

    /// Whether the log start has moved since the last response of the session.
    pub(super) fn has_new_start(&self) -> bool {
        self.asked.sent.zip(self.offsets()).is_some_and(|((_, sent), (_, now))| now > sent)
    }

    /// Whether the partition does not exist, or the client may not read it.
    pub(super) fn is_unknown_or_denied(&self) -> bool {
        use ErrorCode::{TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition};

        let code = self.outcome.as_ref().err().map(|error| error.code);
        matches!(code, Some(UnknownTopicOrPartition | UnknownTopicId | TopicAuthorizationFailed))
    }

    /// Whether this result is a reason to respond immediately, even with fewer than `min_bytes`.
    pub(super) fn is_due(&self) -> bool {
        match &self.outcome {
            Ok(data) => match &data.content {
                Content::Nothing | Content::LeftOut | Content::Throttled(_) => false,
                Content::Records(records) => records.is_cut(),
                Content::Cold | Content::Diverging { .. } | Content::Nearest(_) => true,
            },
            Err(error) => !error.can_wait,
        }
    }
}

/// Why a partition was not read, with what the response adds to the code.
#[derive(Debug, Clone, Copy)]
pub struct FetchError {
    pub code: ErrorCode,
    /// The leader, if the client has asked another broker or has an old epoch.
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// Start and end of the log, if the requested offset is outside of it.
    pub bounds: Option<(Offset, Offset)>,
    /// With `bounds`: the records from this offset to the start of the log were lost, and not deleted.
    pub lost_from: Option<Offset>,
    /// The error does not end the wait of the fetch. The store may be away for long, and clients would repeat
    /// their fetches without a pause.
    pub can_wait: bool,
}

impl From<ErrorCode> for FetchError {
    fn from(code: ErrorCode) -> Self {
        Self { code, leader: None, bounds: None, lost_from: None, can_wait: false }
    }
}

impl From<PartitionError> for FetchError {
    fn from(error: PartitionError) -> Self {
        let code = of_partition(&error).into();
        match error {
            PartitionError::NotLeader { leader, epoch, .. } => {
                Self { leader: leader.map(|leader| (leader, epoch)), ..code }
            }
            PartitionError::Read(ReadError::OffsetOutOfRange { start, end, .. }) => {
                Self { bounds: Some((start, end)), ..code }
            }
            PartitionError::Remote(_) => Self { can_wait: true, ..code },
            _ => code,
        }
    }
}

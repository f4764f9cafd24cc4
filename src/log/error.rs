//! Errors of logs, one enum per operation. `broker/errors.rs` maps them to Kafka's error codes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ketcd_base::types::{LeaderEpoch, Millis, Offset, ProducerEpoch, ProducerId, TopicName};
use ketcd_protocol::records::batch::BatchError;
use ketcd_protocol::state_id::StateId;

use super::segment::holes::Hole;

/// Why a log cannot be used. Cheap to clone, because every waiting request gets a copy.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unusable {
    /// The directory had an I/O error and is not used until a restart.
    #[error("log directory {directory} is offline: {reason}")]
    Offline {
        directory: PathBuf,
        /// The first error.
        reason: Arc<str>,
    },
    /// The partition was deleted, or the broker stops.
    #[error("log is closed")]
    Closed,
    /// The log ends before offsets that were committed or synced. It is not changed and not served.
    #[error("log ends at {end}, but had records up to {known}")]
    EndMissing {
        /// The end of its valid batches.
        end: Offset,
        /// The offset up to which it had records.
        known: Offset,
    },
    /// Valid batches follow this hole, which is the first one. The log is not changed and not served.
    #[error("log is corrupt in segment {} at byte {}: {}", .0.segment, .0.bytes.start, .0.reason)]
    Corrupt(Box<Hole>),
    /// A file could not be opened, created, read or mapped although the directory works, for example because
    /// of too many files or maps.
    #[error("log file: {0}")]
    Io(Arc<io::Error>),
    /// The disk has no space for the next bytes of the log.
    #[error("log directory {directory} is full")]
    DiskFull { directory: PathBuf },
    /// An earlier call on the directory has not returned for a long time.
    #[error("the disk of log directory {directory} does not respond")]
    Hangs { directory: PathBuf },
}

impl Unusable {
    /// Records are missing or damaged in the log itself: see
    /// [`Log::accept_damage`](crate::Log::accept_damage).
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::EndMissing { .. } | Self::Corrupt(_))
    }
}

/// An I/O error of a log's files before [`LogDir::classify`](super::log_dir::LogDir::classify) has decided
/// what it means, or the decision.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Unusable(#[from] Unusable),
}

/// A record because of which its batch was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedRecord {
    /// Its number in the batch, from 0.
    pub index: i32,
    /// Why.
    pub reason: RecordRefusal,
}

/// Why a topic refuses a record (`LogValidator.validateRecord`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordRefusal {
    /// A record without a key, on a compacted topic.
    #[error("a compacted topic needs keys")]
    NoKey,
    /// A timestamp beyond `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms`.
    #[error("timestamp {timestamp} is out of range at {now}")]
    TimestampOutOfRange {
        /// The record's timestamp.
        timestamp: Millis,
        /// The broker's time.
        now: Millis,
    },
    /// The producer set LogAppendTime, which only a broker may set.
    #[error("a producer must not set the timestamp type LogAppendTime")]
    LogAppendTime,
}

/// Why an append was refused. The log is unchanged.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AppendError {
    /// The bytes are not a valid batch, or the CRC does not match. Kafka: `CORRUPT_MESSAGE`.
    #[error("corrupt batch: {0}")]
    Corrupt(BatchError),
    /// A record format other than 2. Kafka: `UNSUPPORTED_FOR_MESSAGE_FORMAT`.
    #[error("record format (magic) {magic} is not 2")]
    UnsupportedMagic {
        /// The magic byte.
        magic: i8,
    },
    /// Kafka: `INVALID_RECORD`.
    #[error("invalid record: {reason}")]
    InvalidRecord { reason: &'static str },
    /// Records that the topic refuses; at least one. Kafka: `INVALID_TIMESTAMP` if one has an invalid
    /// timestamp, else `INVALID_RECORD`.
    #[error("{}", describe_refused(.0))]
    RefusedRecords(Arc<[RefusedRecord]>),
    /// Larger than `max.message.bytes`. Kafka: `MESSAGE_TOO_LARGE`.
    #[error("batch of {size_bytes} bytes is larger than max.message.bytes {max_bytes}")]
    TooLarge {
        /// The batch, as it would be stored.
        size_bytes: usize,
        /// The topic's limit.
        max_bytes: u32,
    },
    /// Larger than a segment. Kafka: `RECORD_LIST_TOO_LARGE`.
    #[error("batch of {size_bytes} bytes is larger than a segment of {max_bytes}")]
    LargerThanSegment {
        /// The batch, as it would be stored.
        size_bytes: usize,
        /// `segment.bytes`.
        max_bytes: u32,
    },
    /// The decompressed records exceed the limit. Kafka: `MESSAGE_TOO_LARGE`, after which the Java producer
    /// splits the batch.
    #[error("the batch's records have more than {max_bytes} bytes when decompressed")]
    TooLargeDecompressed {
        /// The limit.
        max_bytes: usize,
    },
    /// The compression codec is unknown or its data cannot be read. Kafka: `INVALID_RECORD`, because a retry
    /// would fail again.
    #[error("compressed records cannot be read: {reason}")]
    BadCompression {
        /// The error of the codec.
        reason: Arc<str>,
    },
    /// Kafka: `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    #[error("producer {producer} sent sequence {got}, expected {expected}")]
    OutOfOrderSequence {
        producer: ProducerId,
        /// The expected sequence.
        expected: i32,
        /// The batch's first sequence.
        got: i32,
    },
    /// The first batch of a transaction in this log, without the coordinator's confirmation. Kafka:
    /// `INVALID_TXN_STATE`.
    #[error("the batch is not part of an ongoing transaction")]
    UnverifiedTransaction,
    /// A marker that does not name the producer's open transaction. Kafka: `CONCURRENT_TRANSACTIONS`.
    #[error("the marker does not name the open transaction")]
    OtherTransaction { open: StateId },
    /// A marker of a coordinator that was replaced. Kafka: `TRANSACTION_COORDINATOR_FENCED`.
    #[error("the marker has coordinator epoch {got}, but epoch {current} is known")]
    CoordinatorFenced {
        /// The newest known epoch.
        current: LeaderEpoch,
        /// The marker's epoch.
        got: LeaderEpoch,
    },
    /// Kafka: `INVALID_PRODUCER_EPOCH`.
    #[error("producer {producer} has epoch {got}, older than {current}")]
    InvalidProducerEpoch {
        producer: ProducerId,
        /// The newest epoch seen.
        current: ProducerEpoch,
        /// The batch's epoch.
        got: ProducerEpoch,
    },
    /// The caller's leader epoch is older than one this log has seen. Kafka: `NOT_LEADER_OR_FOLLOWER`.
    #[error("leader epoch {got} is older than {latest}")]
    StaleLeaderEpoch {
        /// The newest epoch seen.
        latest: LeaderEpoch,
        /// The caller's epoch.
        got: LeaderEpoch,
    },
    /// Replicated batches that do not continue the log.
    #[error("replicated batch begins at {got}, expected {expected}")]
    NotContiguous {
        /// The log's end.
        expected: Offset,
        /// The batch's base offset.
        got: Offset,
    },
    /// The caller has said that the topic may not grow. Kafka: `POLICY_VIOLATION`.
    #[error("the topic is over its limit of bytes")]
    OverLimit,
    /// The batch is not from the mirror's source. Kafka: `POLICY_VIOLATION`, which clients do not retry.
    #[error(
        "topic {topic} is a read-only mirror of a topic in another cluster; `ketcd mirror promote {topic}` \
         makes it writable"
    )]
    ReadOnlyMirror { topic: TopicName },
    /// Batches with their own offsets, for an ordinary topic. Kafka: `POLICY_VIOLATION`.
    #[error("topic {topic} is not a mirror, so it takes no batches with their own offsets")]
    NotMirror { topic: TopicName },
    /// Batches of a mirror's source that do not continue the log. Kafka: `OFFSET_OUT_OF_RANGE`.
    #[error("the mirror's log ends at offset {log_end}, and a batch begins at {got} instead of {expected}")]
    NotAtMirrorEnd {
        log_end: Offset,
        /// The end of the log, or of the batch before the refused batch.
        expected: Offset,
        /// The batch's base offset.
        got: i64,
    },
    /// The log cannot be used. Kafka: `KAFKA_STORAGE_ERROR`.
    #[error(transparent)]
    Unusable(#[from] Unusable),
}

/// Why a read or a search failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// Before the log's start or after its end. Kafka: `OFFSET_OUT_OF_RANGE`.
    #[error("offset {offset} is not in {start}..={end}")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: i64,
        /// Log start offset.
        start: Offset,
        /// Log end offset.
        end: Offset,
    },
    /// A batch in the file is damaged. Kafka: `KAFKA_STORAGE_ERROR`.
    #[error("batch in segment {segment} at byte {position} is damaged: {reason}")]
    Damaged {
        /// Base offset of the segment.
        segment: Offset,
        /// The position in its file.
        position: u32,
        reason: Arc<str>,
    },
    /// The log cannot be used. Kafka: `KAFKA_STORAGE_ERROR`.
    #[error(transparent)]
    Unusable(#[from] Unusable),
}

/// Why log directories could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// No directory was given, or none could be used.
    #[error("no usable log directory: {reason}")]
    NoDirectory {
        /// The last directory's error.
        reason: String,
    },
    /// Another process uses the directory.
    #[error("log directory {directory} is in use by another process")]
    Locked { directory: PathBuf },
    /// The directory belongs to another broker or cluster.
    #[error(
        "log directory {directory} belongs to {key} {found}, not {expected}: wrong disk, or wrong \
         configuration"
    )]
    Mismatch {
        directory: PathBuf,
        /// `node.id` or `cluster.id`.
        key: &'static str,
        /// The value in meta.properties.
        found: String,
        /// The value in the broker's configuration.
        expected: String,
    },
    /// `meta.properties` cannot be read: repair or remove it.
    #[error("{path}: {reason}")]
    BadMetaProperties {
        /// The file.
        path: PathBuf,
        reason: String,
    },
    /// The partition is open already.
    #[error("{partition} is open already")]
    AlreadyOpen { partition: String },
    /// A file could not be opened or written.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

fn describe_refused(records: &[RefusedRecord]) -> String {
    let Some(RefusedRecord { index, reason }) = records.first() else { return String::new() };
    match records.len() {
        1 => format!("record {index} is refused: {reason}"),
        count => format!("{count} records are refused, first record {index}: {reason}"),
    }
}

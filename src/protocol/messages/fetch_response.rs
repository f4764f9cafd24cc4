//! The Fetch response, v4-18. Records are not copied: neither into the response, nor by a follower out of it.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

pub use super::leader_hints::{CurrentLeader, NodeEndpoint};
use crate::codec::message::{self, message};
use crate::codec::reader::DecodeError;
pub use crate::codec::writer::Chunks;
use crate::error::ErrorCode;

pub const FETCH_KEY: i16 = 1;
/// The most bytes of a partition without its records, aborted transactions and tagged fields.
const PARTITION_BYTES: usize = 42;

message! {
    /// A whole response.
    pub struct FetchResponse {
        /// How long the client is throttled, in milliseconds.
        pub throttle_time_ms: i32,
        /// Error of the whole request.
        pub error: ErrorCode [7+] = ErrorCode::None,
        /// Fetch session, 0 for none.
        pub session_id: i32 [7+],
        pub topics: Vec<FetchedTopic>,
        /// Addresses of the brokers in `current_leader`.
        pub node_endpoints: Vec<NodeEndpoint> [16+, tag 0],
    }

    /// One topic of the response.
    pub struct FetchedTopic {
        pub name: StrBytes [0-12],
        pub id: Uuid [13+],
        pub partitions: Vec<FetchedPartition>,
    }

    /// One partition of the response.
    pub struct FetchedPartition {
        pub index: i32,
        pub error: ErrorCode = ErrorCode::None,
        /// -1 with an error.
        pub high_watermark: i64 = -1,
        /// -1 with an error.
        pub last_stable_offset: i64 = -1,
        /// -1 with an error.
        pub log_start_offset: i64 [5+] = -1,
        /// Aborted transactions among the records; `None` (null) without `read_committed`.
        pub aborted_transactions: Option<Vec<AbortedTransaction>>,
        /// A closer replica to read from, -1 for none.
        pub preferred_read_replica: i32 [11+] = -1,
        /// Whole batches, in one or more pieces. Empty means an empty record set, not null.
        pub records: Chunks,
        /// Where the follower's log diverges from the leader's, if it does.
        pub diverging_epoch: EpochEndOffset [12+, tag 0],
        /// The leader, if this broker is not the leader.
        pub current_leader: CurrentLeader [12+, tag 1],
        /// ketcd only: for a follower that fetches before it, the offset after the last tombstone or marker
        /// that compaction has removed.
        pub removed_end: i64 [12+, tag 10000],
        /// ketcd only: the follower may lack one of those for its records, and must not append these.
        pub has_missed_removals: bool [12+, tag 10001],
        /// ketcd only: for a follower that fetches before it, the offset up to which the log is compacted.
        pub cleaned_end: i64 [12+, tag 10002],
        /// ketcd only: for a follower that is out of range, the records from this offset to the log start
        /// were lost, and not deleted.
        pub lost_from: i64 [12+, tag 10003] = -1,
    }

    #[derive(Copy)]
    pub struct AbortedTransaction {
        pub producer_id: i64,
        pub first_offset: i64,
    }

    /// The end of an epoch in the leader's log. -1 means none.
    #[derive(Copy)]
    pub struct EpochEndOffset {
        pub epoch: i32 = -1,
        /// Its end, exclusive.
        pub end_offset: i64 = -1,
    }
}

impl FetchResponse {
    /// The body in pieces: encoded fields alternate with the records.
    ///
    /// # Cost
    /// One allocation for a few partitions, and one reference count per piece of records.
    pub fn encode(&self, version: i16) -> Chunks {
        message::encode(self, FETCH_KEY, version)
    }

    /// Encodes the whole frame: length, header and body. The result is in pieces, in which encoded fields
    /// alternate with the records.
    pub fn encode_frame(&self, version: i16, correlation_id: i32) -> Chunks {
        let partitions: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let capacity = message::FRAME_BYTES + partitions * PARTITION_BYTES;
        message::encode_response(self, FETCH_KEY, version, correlation_id, capacity)
    }

    /// Decodes a body. Bytes after the last field are ignored.
    /// # Cost
    /// No copies; one allocation for the partitions of each topic.
    pub fn decode(body: &Bytes, version: i16) -> Result<Self, DecodeError> {
        message::decode(body, FETCH_KEY, version)
    }
}

impl FetchedPartition {
    /// A partition without records and errors.
    pub fn new(index: i32) -> Self {
        Self { index, ..Self::default() }
    }

    /// A partition with only an error.
    pub fn failed(index: i32, error: ErrorCode) -> Self {
        Self { index, error, ..Self::default() }
    }
}

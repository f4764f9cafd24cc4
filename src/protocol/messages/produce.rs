//! Produce, v3-13. The records of a request are slices of its frame.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use smallvec::SmallVec;
use uuid::Uuid;

pub use super::leader_hints::{CurrentLeader, NodeEndpoint};
use crate::codec::message::{self, message};
pub use crate::codec::reader::DecodeError;
use crate::codec::writer::Chunks;
use crate::error::ErrorCode;

pub const PRODUCE_KEY: i16 = 0;

message! {
    pub struct ProduceRequest {
        /// Set by transactional producers.
        pub transactional_id: Option<StrBytes>,
        /// 0, 1 or -1 (all).
        pub acks: i16,
        /// How long the broker may wait for replicas, in milliseconds.
        pub timeout_ms: i32,
        pub topics: SmallVec<[ProducedTopic; 1]>,
    }

    pub struct ProducedTopic {
        pub name: StrBytes [0-12],
        pub id: Uuid [13+],
        pub partitions: SmallVec<[ProducedPartition; 1]>,
    }

    /// One partition of the request.
    pub struct ProducedPartition {
        pub index: i32,
        /// Record batches.
        pub records: Option<Bytes>,
    }

    /// A whole response.
    pub struct ProduceResponse {
        pub topics: Vec<TopicResponse>,
        /// How long the client is throttled, in milliseconds.
        pub throttle_time_ms: i32,
        /// Addresses of the brokers in `current_leader`.
        pub node_endpoints: Vec<NodeEndpoint> [10+, tag 0],
    }

    pub struct TopicResponse {
        pub name: StrBytes [0-12],
        pub id: Uuid [13+],
        pub partitions: Vec<PartitionResponse>,
    }

    pub struct PartitionResponse {
        pub index: i32,
        pub error: ErrorCode = ErrorCode::None,
        /// Offset of the first record, -1 with an error.
        pub base_offset: i64 = -1,
        /// Time of the append, -1 if the records keep their create time.
        pub log_append_time_ms: i64 = -1,
        /// First offset of the log, -1 with an error.
        pub log_start_offset: i64 [5+] = -1,
        /// The refused records.
        pub record_errors: Vec<BatchRecordError> [8+],
        pub error_message: Option<StrBytes> [8+],
        /// The leader, if this broker is not the leader.
        pub current_leader: CurrentLeader [10+, tag 0],
    }

    /// A refused record.
    pub struct BatchRecordError {
        pub batch_index: i32,
        /// The reason.
        pub message: Option<StrBytes>,
    }
}

impl ProduceRequest {
    /// Decodes a body. Bytes after the last field are ignored, as in Kafka.
    ///
    /// Errors: [`DecodeError`] names the invalid field. Also safe for bytes that the guard has not checked.
    ///
    /// # Cost
    /// No copies; no allocation for a single partition.
    pub fn decode(body: &Bytes, version: i16) -> Result<Self, DecodeError> {
        message::decode(body, PRODUCE_KEY, version)
    }
}

impl ProduceResponse {
    /// The body.
    pub fn encode(&self, version: i16) -> Chunks {
        message::encode(self, PRODUCE_KEY, version)
    }

    /// The whole frame: length, header and body.
    ///
    /// # Cost
    /// One allocation for a few partitions.
    pub fn encode_frame(&self, version: i16, correlation_id: i32) -> Chunks {
        message::encode_response(self, PRODUCE_KEY, version, correlation_id, message::FRAME_BYTES)
    }
}

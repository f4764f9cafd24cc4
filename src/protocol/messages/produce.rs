//! Produce, v3-13. The records of a request are slices of its frame.

use bytes::{BufMut as _, Bytes};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::TopicId;
use smallvec::SmallVec;
use uuid::Uuid;

pub use super::leader_hints::{CurrentLeader, NodeEndpoint};
use crate::codec::fields::Kind;
use crate::codec::message::{self, Wire, message};
pub use crate::codec::reader::DecodeError;
use crate::codec::reader::Reader;
use crate::codec::writer::{Chunks, Writer};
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
        pub topics: SmallVec<ProducedTopic, 1>,
    }

    pub struct ProducedTopic {
        pub name: StrBytes [0-12],
        pub id: Uuid [13+],
        pub partitions: SmallVec<ProducedPartition, 1>,
    }

    /// One partition of the request.
    pub struct ProducedPartition {
        pub index: i32,
        /// Record batches.
        pub records: Option<Bytes>,
        /// Set if the batches come from the source of a mirror. Only ketcd has this field: see [`COPY_TAG`].
        pub copied_from: Option<Box<CopiedFrom>> [9+, tag 10_000],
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

/// The tag of the field of a partition in a Produce request that has a [`CopiedFrom`].
///
/// The records of such a partition are any number of batches, also none. The first batch must begin at the
/// end of the mirror's log, and each later batch at the end of the batch before it. Otherwise the error is
/// `OFFSET_OUT_OF_RANGE`, and the response's base offset is the end of the log. A topic that is no mirror of
/// that source answers `POLICY_VIOLATION`. After a success, the response has the log start offset of the
/// mirror. A tiered mirror raises that offset only in its next round of tiering.
pub const COPY_TAG: i32 = 10_000;

/// What a Produce request to a mirror says about the source's partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopiedFrom {
    /// It must equal the id of the source's topic in the mirror's mark.
    pub topic_id: Option<TopicId>,
    /// The mirror raises its log start offset to this offset, but not beyond its high watermark.
    pub log_start: i64,
}

impl CopiedFrom {
    /// Returns the value of the tagged field: 16 bytes of the topic id or zeros, and 8 bytes of the offset.
    pub fn encode(self) -> Bytes {
        let mut field = Vec::with_capacity(24);
        field.put_slice(self.topic_id.map(TopicId::uuid).unwrap_or_default().as_bytes());
        field.put_i64(self.log_start);
        field.into()
    }
}

/// The value of a tagged field, so it needs no marker for null. The box keeps ordinary partitions small.
impl Wire for Option<Box<CopiedFrom>> {
    const KIND: Kind = Kind::Fixed(24);

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let topic_id = TopicId::new(Uuid::read(reader, field)?);
        let log_start = i64::read(reader, field)?;
        Ok(Some(Box::new(CopiedFrom { topic_id, log_start })))
    }

    fn write(&self, writer: &mut Writer) {
        if let Some(source) = self {
            source.topic_id.unwrap_or(TopicId::ZERO).write(writer);
            source.log_start.write(writer);
        }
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

//! The Fetch request, v4-18. Brokers decode it, followers encode it.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use smallvec::SmallVec;
use uuid::Uuid;

use super::fetch_response::FETCH_KEY;
use crate::codec::message::{self, message};
pub use crate::codec::reader::DecodeError;

message! {
    pub struct FetchRequest {
        /// The cluster id that the sender expects.
        pub cluster_id: Option<StrBytes> [12+, tag 0],
        /// The follower, -1 for a consumer; since v15 in `replica_state`.
        pub replica_id: i32 [0-14] = -1,
        /// The follower.
        pub replica_state: ReplicaState [15+, tag 1],
        /// Maximum time to wait for `min_bytes`, in milliseconds.
        pub max_wait_ms: i32,
        /// Minimum size of the response before the wait ends.
        pub min_bytes: i32,
        /// Maximum size of the response; the first batch may be larger (KIP-74).
        pub max_bytes: i32,
        /// 0 read uncommitted, 1 read committed.
        pub isolation_level: i8,
        /// Fetch session, 0 for none.
        pub session_id: i32 [7+],
        /// Its epoch, -1 for no session.
        pub session_epoch: i32 [7+] = -1,
        /// Partitions to fetch; in a session only those that changed.
        pub topics: SmallVec<FetchTopic, 1>,
        /// Partitions to remove from the session.
        pub forgotten_topics: Vec<ForgottenTopic> [7+],
        /// The consumer's rack.
        pub rack_id: StrBytes [11+],
    }

    /// The replica that sends a request.
    #[derive(Copy)]
    pub struct ReplicaState {
        /// Its broker id, -1 for a consumer.
        pub replica_id: i32 = -1,
        /// Its broker epoch, -1 if unknown.
        pub replica_epoch: i64 = -1,
    }

    /// One topic of the request.
    pub struct FetchTopic {
        pub name: StrBytes [0-12],
        pub id: Uuid [13+],
        pub partitions: SmallVec<FetchPartition, 1>,
    }

    /// One partition of the request.
    #[derive(Copy)]
    pub struct FetchPartition {
        pub index: i32,
        /// The client's leader epoch, -1 for none.
        pub current_leader_epoch: i32 [9+] = -1,
        /// The first offset to return.
        pub fetch_offset: i64,
        /// Epoch of the follower's last record, -1 for none.
        pub last_fetched_epoch: i32 [12+] = -1,
        /// The start offset of the follower's log, -1 for a consumer.
        pub log_start_offset: i64 [5+] = -1,
        /// Maximum size for this partition; the first batch may be larger.
        pub max_bytes: i32,
        /// The follower's directory, nil for none.
        pub replica_directory_id: Uuid [17+, tag 0],
        /// The follower's high watermark, the maximum value if not sent.
        pub high_watermark: i64 [18+, tag 1] = i64::MAX,
        /// ketcd only: the records of this follower need no tombstone or marker before this offset.
        pub clean_end: i64 [12+, tag 10000],
    }

    /// A topic to remove from the session.
    pub struct ForgottenTopic {
        pub name: StrBytes [0-12],
        pub id: Uuid [13+],
        pub partitions: Vec<i32>,
    }
}

impl FetchRequest {
    /// Decodes a body. Bytes after the last field are ignored, as in Kafka.
    ///
    /// Errors: [`DecodeError`] names the invalid field. Also safe for bytes that the guard has not checked.
    ///
    /// # Cost
    /// No copies; no allocation for a single partition.
    pub fn decode(body: &Bytes, version: i16) -> Result<Self, DecodeError> {
        message::decode(body, FETCH_KEY, version)
    }

    /// The whole frame: length, header and body.
    pub fn encode_frame(&self, version: i16, correlation_id: i32, client_id: &str) -> Bytes {
        message::encode_request(self, FETCH_KEY, version, correlation_id, client_id)
    }

    /// The replica that sends the request.
    pub fn replica(&self) -> ReplicaState {
        match self.replica_state {
            ReplicaState { replica_id: -1, .. } => {
                ReplicaState { replica_id: self.replica_id, replica_epoch: -1 }
            }
            state => state,
        }
    }
}

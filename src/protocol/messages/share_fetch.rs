//! ShareFetch and ShareAcknowledge, v1-2: members of a share group acquire records and acknowledge them.

use std::sync::Arc;

use ketcd_base::types::TopicId;

use super::leader_hints::{CurrentLeader, NodeEndpoint};
use crate::codec::message::{self, api, message, with_error};
use crate::codec::writer::Chunks;
use crate::error::ErrorCode;

/// The session epoch that opens a session.
pub const OPENS: i32 = 0;

/// The session epoch that closes it.
pub const CLOSES: i32 = -1;

/// The [`ShareFetch::acquire_mode`] in which `max_records` is never exceeded (KIP-1206).
pub const RECORD_LIMIT: i8 = 1;

message! {
    pub struct ShareFetch {
        pub group: Option<Arc<str>>,
        pub member: Option<Arc<str>>,
        /// [`OPENS`], [`CLOSES`], or one more than in the previous request.
        pub session_epoch: i32,
        pub max_wait_ms: i32,
        pub min_bytes: i32,
        pub max_bytes: i32 = i32::MAX,
        pub max_records: i32,
        /// The number of records that the client would like in one [`AcquiredRecords`].
        pub batch_size: i32,
        /// 0: whole batches; or [`RECORD_LIMIT`].
        pub acquire_mode: i8 [2+],
        /// The request renews locks, and fetches nothing (KIP-1222).
        pub renews: bool [2+],
        /// Partitions that join the session, or have acknowledgements.
        pub topics: Vec<(TopicId, Vec<AcknowledgedPartition>)>,
        /// Partitions that leave the session.
        pub forgotten: Vec<(TopicId, Vec<i32>)>,
    }

    pub struct ShareAcknowledge {
        pub group: Option<Arc<str>>,
        pub member: Option<Arc<str>>,
        pub session_epoch: i32,
        /// The request may renew locks.
        pub renews: bool [2+],
        pub topics: Vec<(TopicId, Vec<AcknowledgedPartition>)>,
    }

    pub struct AcknowledgedPartition {
        pub index: i32,
        /// In the order of their offsets.
        pub batches: Vec<AcknowledgementBatch>,
    }

    pub struct AcknowledgementBatch {
        pub first_offset: i64,
        pub last_offset: i64,
        /// One for all offsets, or one for each: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
        pub types: Vec<i8>,
    }

    pub struct ShareFetchResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        /// How long the acquired records are locked.
        pub lock_ms: i32,
        pub topics: Vec<(TopicId, Vec<ShareFetchPartition>)>,
        /// Addresses of the brokers in `current_leader`.
        pub node_endpoints: Vec<NodeEndpoint>,
    }

    /// One partition of the response.
    pub struct ShareFetchPartition {
        pub index: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub acknowledge_error: ErrorCode,
        pub acknowledge_message: Option<String>,
        /// The leader, if it is another broker.
        pub current_leader: CurrentLeader,
        /// Whole batches. The client skips their records that are not acquired.
        pub records: Chunks,
        pub acquired: Vec<AcquiredRecords>,
    }

    #[derive(Copy)]
    pub struct AcquiredRecords {
        pub first_offset: i64,
        pub last_offset: i64,
        /// How often they have been delivered, this time included.
        pub deliveries: i16,
    }

    pub struct ShareAcknowledgeResponse {
        pub throttle_time_ms: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        /// How long renewed records are locked.
        pub lock_ms: i32 [2+],
        pub topics: Vec<(TopicId, Vec<Acknowledged>)>,
        /// Addresses of the brokers in `current_leader`.
        pub node_endpoints: Vec<NodeEndpoint>,
    }

    /// One partition of the response.
    pub struct Acknowledged {
        pub index: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        /// The leader, if it is another broker.
        pub current_leader: CurrentLeader,
    }
}

api!(78: ShareFetch -> ShareFetchResponse);
api!(79: ShareAcknowledge -> ShareAcknowledgeResponse);
with_error! { ShareFetchResponse ShareAcknowledgeResponse }

impl ShareFetchResponse {
    /// The whole frame in pieces: encoded fields alternate with the records, which are not copied.
    pub fn encode_frame(&self, version: i16, correlation_id: i32) -> Chunks {
        let key = <ShareFetch as kafka_protocol::protocol::Request>::KEY;
        message::encode_response(self, key, version, correlation_id, message::FRAME_BYTES)
    }
}

//! Messages between brokers and clients.

use ketcd_base::types::{BrokerId, LeaderEpoch, Offset};
use ketcd_metadata::image::ReplicaEntry;
use ketcd_replication::follower::FetchPosition;

/// A request or an answer that is sent to a broker.
#[derive(Debug, Clone)]
pub enum Message {
    Fetch(Fetch),
    FetchResponse(FetchResponse),
    Client(ClientRequest),
    /// The port of the broker refuses connections and the old connection was reset: its process is dead.
    Refused {
        broker: BrokerId,
    },
}

/// A follower's fetch of one partition.
#[derive(Debug, Clone)]
pub struct Fetch {
    pub id: u64,
    pub partition: i32,
    pub from: ReplicaEntry,
    /// The leader epoch in the follower's request.
    pub epoch: LeaderEpoch,
    pub position: FetchPosition,
    /// The follower's high watermark.
    pub high_watermark: Offset,
}

/// The answer to a [`Fetch`].
#[derive(Debug, Clone)]
pub struct FetchResponse {
    pub id: u64,
    pub partition: i32,
    /// The leader epoch of the request.
    pub epoch: LeaderEpoch,
    pub body: Body,
}

#[derive(Debug, Clone)]
pub enum Body {
    Records { base: Offset, records: Vec<(i32, u64)>, high_watermark: Offset },
    Diverging { epoch: LeaderEpoch, end: Offset },
    OutOfRange { start: Offset, end: Offset },
    Error,
}

/// The Kafka errors that this model needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiError {
    NotLeader,
    FencedLeaderEpoch,
    UnknownLeaderEpoch,
    NotEnoughReplicas,
    NotEnoughReplicasAfterAppend,
    OffsetNotAvailable,
    OffsetOutOfRange,
    /// The process is gone or did not answer in time: the result is unknown.
    Lost,
}

/// A client's request for one partition.
#[derive(Debug, Clone)]
pub struct ClientRequest {
    pub op: u64,
    pub partition: i32,
    /// The leader epoch that the client sends.
    pub epoch: Option<LeaderEpoch>,
    pub kind: ClientKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// The value written is the number of the operation.
    Produce {
        acks_all: bool,
    },
    Read {
        from: Offset,
    },
    Latest,
}

/// The answer to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientResponse {
    Acked { offset: Offset },
    Read { from: Offset, values: Vec<u64> },
    Latest { offset: Offset, epoch: LeaderEpoch },
    Failed(ApiError),
}

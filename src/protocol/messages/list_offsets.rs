//! ListOffsets, v1-11.

use kafka_protocol::protocol::StrBytes;

use crate::codec::message::{api, message, with_error};
use crate::error::ErrorCode;

message! {
    pub struct ListOffsetsRequest {
        /// The broker that sends it, -1 for a client.
        pub replica_id: i32 = -1,
        /// 0 read uncommitted, 1 read committed.
        pub isolation_level: i8 [2+],
        pub topics: Vec<ListOffsetsTopic>,
        /// How long the broker may read tiered records, in milliseconds.
        pub timeout_ms: i32 [10+],
    }

    pub struct ListOffsetsTopic {
        pub name: StrBytes,
        pub partitions: Vec<ListOffsetsPartition>,
    }

    /// One partition of the request.
    #[derive(Copy)]
    pub struct ListOffsetsPartition {
        pub index: i32,
        /// The client's leader epoch, -1 for none.
        pub current_leader_epoch: i32 [4+] = -1,
        /// The time to search for, or a negative number for a special offset.
        pub timestamp: i64,
    }

    pub struct ListOffsetsResponse {
        /// How long the client is throttled, in milliseconds.
        pub throttle_time_ms: i32 [2+],
        /// The topics of the request.
        pub topics: Vec<ListedOffsets>,
    }

    /// One topic of the response.
    pub struct ListedOffsets {
        pub name: StrBytes,
        pub partitions: Vec<ListedOffset>,
    }

    /// The offset of one partition.
    #[derive(Copy)]
    pub struct ListedOffset {
        /// Number of the partition.
        pub index: i32,
        pub error: ErrorCode,
        /// Timestamp of the record, -1 for none.
        pub timestamp: i64 = -1,
        /// The offset, -1 for none.
        pub offset: i64 = -1,
        /// Leader epoch of the record, -1 if not known.
        pub leader_epoch: i32 [4+] = -1,
    }
}

api!(2: ListOffsetsRequest -> ListOffsetsResponse);
with_error!(ListedOffset);

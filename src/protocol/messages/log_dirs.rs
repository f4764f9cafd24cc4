//! DescribeLogDirs, v1-5.

use kafka_protocol::protocol::StrBytes;

use crate::codec::message::{api, message};
use crate::error::ErrorCode;

message! {
    pub struct DescribeLogDirsRequest {
        /// The topics, with the numbers of their partitions; `None` for all.
        pub topics: Option<Vec<(StrBytes, Vec<i32>)>>,
    }

    pub struct DescribeLogDirsResponse {
        /// How long the client is throttled, in milliseconds.
        pub throttle_time_ms: i32,
        /// Error of the whole request.
        pub error: ErrorCode [3+],
        /// The log directories.
        pub results: Vec<DescribedLogDir>,
    }

    /// A log directory.
    pub struct DescribedLogDir {
        pub error: ErrorCode,
        pub path: StrBytes,
        pub topics: Vec<(StrBytes, Vec<DescribedLog>)>,
        /// Size of its file system; -1 if not known.
        pub total_bytes: i64 [4+] = -1,
        /// Free bytes of its file system; -1 if not known.
        pub usable_bytes: i64 [4+] = -1,
        /// It gets no new logs (KIP-1066).
        pub is_cordoned: bool [5+],
    }

    /// The log of a partition.
    #[derive(Copy)]
    pub struct DescribedLog {
        /// Number of the partition.
        pub index: i32,
        /// Size of its segments.
        pub size_bytes: i64,
        /// For a log that is being moved to the directory: the records that are still to copy.
        pub offset_lag: i64,
        /// Whether the log is being moved to the directory.
        pub is_future: bool,
    }
}

api!(35: DescribeLogDirsRequest -> DescribeLogDirsResponse);

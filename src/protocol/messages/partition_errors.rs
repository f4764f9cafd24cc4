//! The results of partitions, which many responses have.

use std::sync::Arc;

use crate::codec::message::message;
use crate::error::ErrorCode;

/// The topics of a request, with an error for each partition.
pub type PartitionErrors = Vec<(Arc<str>, Vec<PartitionError>)>;

message! {
    pub struct PartitionError {
        pub index: i32,
        pub error: ErrorCode,
    }
}

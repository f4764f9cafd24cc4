//! What most code that asks a cluster uses.

pub use ketcd_base::types::words::{self, count};
pub use ketcd_client::messages::metadata_response::MetadataResponseTopic;
pub use ketcd_client::messages::*;
pub use ketcd_client::requests::{text, topic_name};
pub use ketcd_protocol::error::ErrorCode;
pub use serde::Serialize;

pub use super::client::{Cluster, name_of};
pub use super::error::{Error, ErrorKind, Outcome, check};
pub use super::wait::{retry, retry_with_failover};

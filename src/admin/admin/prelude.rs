//! What most code that asks a cluster uses.

pub use serde::Serialize;

pub use super::client::{Cluster, name_of};
pub use super::error::{Error, ErrorKind, Outcome, check};
pub use super::wait::{retry, retry_with_failover};
pub use crate::client::admin::{text, topic_name};
pub use crate::client::messages::metadata_response::MetadataResponseTopic;
pub use crate::client::messages::*;
pub use crate::protocol::error::ErrorCode;
pub use crate::types::words::{self, count};

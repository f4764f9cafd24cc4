//! The requests and responses that are declared here, not in the crate `kafka-protocol`.

pub mod api_versions;
pub mod classic_group;
pub mod consumer_group;
pub mod consumer_protocol;
pub mod fetch_request;
pub mod fetch_response;
mod leader_hints;
pub mod list_offsets;
pub mod log_dirs;
pub mod offsets;
pub mod partition_errors;
pub mod produce;
pub mod share_fetch;
pub mod share_group;
pub mod share_state;
pub mod streams_group;
pub mod transactions;

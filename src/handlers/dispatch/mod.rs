//! What all APIs share: decoding, authorization, quotas and the response.

pub(super) mod access;
pub mod endpoint;
pub mod in_process;
pub(super) mod leader_hints;
pub(super) mod long_list;
pub(super) mod outcome;
pub(super) mod quotas;
pub mod refused_batches;
mod relay;
pub mod reply;
pub mod service;
pub(super) mod thread_budget;
pub(super) mod wire;
pub(super) mod wire_groups;

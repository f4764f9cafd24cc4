//! What all parts of ketcd build on: types, system calls, security, configuration, the Kafka protocol and its
//! client.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod log_macros;
pub mod net;
pub mod sys;
pub mod telemetry;
pub mod types;

//! Where ketcd keeps records: the log on disk, and tiered storage.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod log;
pub mod tier;

use ketcd_base::{client, config, protocol, security, sys, telemetry, types};

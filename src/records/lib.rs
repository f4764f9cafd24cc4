//! The code that each record passes in the commands and the web UI of ketcd.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod perf;
pub mod records;
pub mod schemas;

use ketcd_admin::admin;
use ketcd_base::{client, protocol, security, sys, telemetry, types};
use ketcd_storage::log;

//! The questions to a cluster that the commands and the web UI of ketcd share.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod admin;

use ketcd_base::{client, config, protocol, security, types};
use ketcd_cluster::metadata;
use ketcd_coordination::coordinator;

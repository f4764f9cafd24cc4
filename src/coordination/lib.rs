//! The coordinators of ketcd: groups, transactions and the state of share groups.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod coordinator;

use ketcd_base::{config, protocol, types};
use ketcd_cluster::metadata;

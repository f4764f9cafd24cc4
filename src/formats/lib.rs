//! The metadata of ketcd in other forms: resource files, and the metadata of Apache Kafka.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod migration;
pub mod resources;

use ketcd_base::{client, config, protocol, security, sys, types};
use ketcd_cluster::metadata;

//! The state that ketcd's brokers share: the metadata in etcd, the controller's plan, groups and transactions.
#![cfg(target_os = "linux")]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod controller;
pub mod coordinator;
pub mod embedded_etcd;
pub mod metadata;

use ketcd_base::{config, net, protocol, security, sys, types};

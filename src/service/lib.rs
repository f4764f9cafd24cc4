//! The broker of ketcd: replication, the handlers of Kafka's APIs, and the server.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod broker;
pub mod handlers;
pub mod node;
pub mod replication;
pub mod server;
#[cfg(test)]
mod sim;

use ketcd_base::{client, config, net, protocol, security, sys, telemetry, types};
use ketcd_cluster::{controller, embedded_etcd, metadata};
use ketcd_coordination::coordinator;
use ketcd_formats::{migration, resources};
use ketcd_storage::{log, tier};

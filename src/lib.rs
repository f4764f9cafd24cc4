//! This library is internal. It lets ketcd's own program, tests and benchmarks import all crates under one
//! name, and any release may change it.
//!
#![doc = include_str!("ARCHITECTURE.md")]
// On another system this library and its crates are empty, so that `main.rs` gives the only error.
#![cfg(unix)]

pub use ketcd_adoption as adoption;
pub use ketcd_base::{net, sys, telemetry, types};
pub use ketcd_broker as broker;
pub use ketcd_cli as cli;
pub use ketcd_client as client;
pub use ketcd_config as config;
pub use ketcd_controller as controller;
pub use ketcd_coordinator as coordinator;
pub use ketcd_embedded_etcd as embedded_etcd;
pub use ketcd_handlers as handlers;
pub use ketcd_log as log;
pub use ketcd_metadata as metadata;
pub use ketcd_migration as migration;
pub use ketcd_mirror as mirror;
pub use ketcd_node as node;
pub use ketcd_operations as operations;
pub use ketcd_perf as perf;
pub use ketcd_protocol as protocol;
pub use ketcd_records as records;
pub use ketcd_replication as replication;
pub use ketcd_resources as resources;
pub use ketcd_schemas as schemas;
pub use ketcd_security as security;
pub use ketcd_server as server;
pub use ketcd_tier as tier;
pub use ketcd_web as web;

#[doc = include_str!("RULES.md")]
pub mod rules {}

#![doc = include_str!("ARCHITECTURE.md")]
// On another system this library and its crates are empty, so that `main.rs` gives the only error.
#![cfg(unix)]

pub use ketcd_admin::admin;
pub use ketcd_base::{client, config, net, protocol, security, sys, telemetry, types};
pub use ketcd_cluster::{controller, embedded_etcd, metadata};
pub use ketcd_coordination::coordinator;
pub use ketcd_formats::{migration, resources};
pub use ketcd_records::{perf, records, schemas};
pub use ketcd_service::{broker, handlers, node, replication, server};
pub use ketcd_storage::{log, tier};
pub use ketcd_tools::{cli, web};

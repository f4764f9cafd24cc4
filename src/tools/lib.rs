//! The commands and the web UI of ketcd.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod cli;
pub mod web;

use ketcd_admin::admin;
use ketcd_base::{client, config, net, protocol, security, sys, telemetry, types};
use ketcd_cluster::{embedded_etcd, metadata};
use ketcd_coordination::coordinator;
use ketcd_formats::{migration, resources};
use ketcd_records::{perf, records, schemas};
use ketcd_service::{broker, handlers, node, server};
use ketcd_storage::{log, tier};

//! What the tests and benchmarks of the whole broker share. It re-exports [`support`].
//!
//! | to | use |
//! |---|---|
//! | run a broker, an etcd, or both as a cluster | [`Broker`], [`Etcd`], [`Cluster`]; [`store`] for the embedded etcd and etcd alike |
//! | give brokers an S3 server with faults | [`Bucket`] |
//! | run a command of ketcd, or another program | [`program`], [`Process`], [`Java`] |
//! | send requests | [`client`]; [`load`] for many clients whose results are checked |
//! | break links between servers | [`network`]; [`links`] under the load of clients with default settings |
//! | give a broker little memory, a slow disk or a cold cache | [`ControlGroup`], [`slow_volume`], [`page_cache`] |
//! | follow a page of the manual | [`manual`] |
//! | wait | [`eventually`], with the one [`TIMEOUT`] |
//! | share the machine with other tests | [`Ports`], [`Weight`], [`directory`] |
//! | measure | [`measure`]; [`logs`] without a broker |
//! | choose random input that can be repeated | [`Random`] |
//!
//! What starts a server or creates a topic returns when every broker shows the result. A function that fails
//! panics with what it has seen.
#![warn(unused_crate_dependencies)]
#![allow(clippy::disallowed_methods, reason = "the harness watches real processes in real time")]

pub mod bodies;
mod broker;
pub mod bucket;
pub mod certificates;
pub mod client;
pub mod cluster;
pub mod connect;
mod control_group;
pub mod disk;
pub mod etcd;
pub mod groups;
mod java;
pub mod links;
pub mod load;
pub mod logs;
pub mod manual;
pub mod measure;
pub mod name_servers;
pub mod namespaces;
pub mod network;
pub mod page_cache;
pub mod process;
pub mod program;
pub mod sasl;
pub mod scenario;
pub mod share_workers;
pub mod slow_volume;
pub mod steps;
pub mod store;
pub mod wall_clock;
mod weight;
pub mod zookeeper;

use std::path::PathBuf;

pub use broker::Broker;
pub use bucket::Bucket;
pub use cluster::Cluster;
pub use control_group::ControlGroup;
pub use etcd::Etcd;
pub use java::{Java, java_for};
pub use process::{Process, copy_directory};
pub use support::*;
pub use weight::{Permit, Weight};

/// The folder in which the scripts of `tests/setup` install clients and servers.
pub fn peers() -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let cache =
        variable("XDG_CACHE_HOME").unwrap_or_else(|| variable("HOME").unwrap_or_default().join(".cache"));
    variable("KETCD_PEERS").unwrap_or_else(|| cache.join("ketcd-peers"))
}

/// The released versions that have a Helm chart, which all but the first have.
pub const RELEASED_CHARTS: [&str; 5] = ["0.1.0-b", "0.1.0-c", "0.4.0", "0.5.0", "0.6.0"];

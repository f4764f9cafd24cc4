//! What the tests and benchmarks of ketcd share.
//!
//! | to | use |
//! |---|---|
//! | run a broker, an etcd, or both as a cluster | [`Broker`], [`Etcd`], [`Cluster`]; [`store`] for the embedded store and etcd alike |
//! | give brokers an S3 server with faults | [`Bucket`] |
//! | run a command of ketcd, or another program | [`program`], [`Process`], [`Java`] |
//! | send requests | [`client`]; [`load`] for many clients whose results are checked |
//! | wait | [`eventually`], with the one [`TIMEOUT`] |
//! | share the machine with other tests | [`Ports`], [`Weight`], [`directory`] |
//! | measure | [`measure`]; [`logs`] without a broker |
//! | choose random input that can be repeated | [`Random`] |
//!
//! What starts a server or creates a topic returns when every broker shows the result. A function that fails panics with what it has seen.
#![warn(unused_crate_dependencies)]
#![allow(clippy::disallowed_methods, reason = "the harness watches real processes in real time")]

pub mod bodies;
mod broker;
pub mod bucket;
pub mod certificates;
mod cleanup;
pub mod client;
pub mod cluster;
pub mod disk;
pub mod etcd;
mod java;
pub mod load;
pub mod logs;
pub mod measure;
pub mod name_servers;
pub mod namespaces;
pub mod network;
mod ports;
pub mod process;
pub mod program;
mod random;
pub mod scenario;
pub mod share_workers;
mod skip;
pub mod store;
pub mod tokens;
mod wait;
mod weight;

use std::path::PathBuf;

pub use broker::Broker;
pub use bucket::Bucket;
pub use cleanup::{directory, directory_in_memory};
pub use cluster::Cluster;
pub use etcd::Etcd;
pub use java::Java;
pub use ports::Ports;
pub use process::{Process, copy_directory};
pub use random::{Random, seed};
pub use skip::skip;
pub use wait::{
    REQUEST_TIMEOUT, TIMEOUT, Wait, block_on, eventually, eventually_blocking, in_time, pause, pause_blocking,
};
pub use weight::Weight;

/// A path below the root of the repository.
pub fn repository(path: &str) -> PathBuf {
    let mut root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.pop();
    root.pop();
    root.join(path)
}

/// The folder in which the scripts of `tests/setup` install clients and servers.
pub fn peers() -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let cache =
        variable("XDG_CACHE_HOME").unwrap_or_else(|| variable("HOME").unwrap_or_default().join(".cache"));
    variable("KETCD_PEERS").unwrap_or_else(|| cache.join("ketcd-peers"))
}

/// The name of the running test, which Rust gives to its thread.
fn test_name() -> String {
    std::thread::current().name().unwrap_or("a test").to_owned()
}

/// Appends a line to a file from which `tests/setup/test.sh` makes its summary, if that script runs this test.
fn report(file: &str, line: &str) {
    use std::io::Write as _;
    let Some(folder) = std::env::var_os("KETCD_TEST_REPORTS") else { return };
    let file = std::fs::File::options().create(true).append(true).open(PathBuf::from(folder).join(file));
    file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("the report is written");
}

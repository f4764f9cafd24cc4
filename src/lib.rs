#![doc = include_str!("ARCHITECTURE.md")]
// On another system the library is empty, so that `main.rs` gives the only error.
#![cfg(target_os = "linux")]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::cast_possible_truncation
    )
)]

// Only the program uses this crate, as its allocator.
use mimalloc as _;

pub mod broker;
pub mod cli;
pub mod client;
pub mod config;
pub mod controller;
pub mod coordinator;
pub mod embedded_etcd;
pub mod handlers;
pub mod log;
pub mod metadata;
pub mod migration;
pub mod net;
pub mod node;
pub mod protocol;
pub mod replication;
pub mod resources;
pub mod schemas;
pub mod security;
pub mod server;
pub mod sys;
pub mod telemetry;
#[cfg(test)]
mod tests;
pub mod tier;
pub mod types;
pub mod web;

/// What the unit tests of all layers share.
#[cfg(test)]
mod testing {
    use proptest::test_runner::{Config, RngAlgorithm, RngSeed};
    use tokio::sync::Mutex;

    /// Held by the tests that raise or compare [`crate::sys::blocked_calls`], which counts for the whole process.
    pub static BLOCKED_CALLS: Mutex<()> = Mutex::const_new(());

    /// The configuration of a property that runs `cases` cases. If `PROPTEST_CASES` is set, proptest uses that number instead.
    pub fn property(cases: u32) -> Config {
        let seed = harness::seed();
        // Without optimisation, the default generator (ChaCha) costs more than most properties.
        let rng_algorithm = RngAlgorithm::XorShift;
        Config {
            cases,
            rng_algorithm,
            rng_seed: RngSeed::Fixed(seed),
            failure_persistence: None,
            ..Config::default()
        }
    }
}

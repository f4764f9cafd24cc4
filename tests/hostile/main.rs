//! Hostile clients against a broker process with 512 MiB of memory.
//!
//! - [`connections`]: as many connections as the broker accepts, without a login.
//! - [`floods`]: half-sent frames, the largest frames, batches and look-ups that decompress to gigabytes, fetch sessions for
//!   partitions that do not exist, clients that do not read. A normal client runs at the same time: all its requests are
//!   answered, and their latency is printed next to that of the machine's loopback (`make hostile`).
//! - [`large_log`]: normal clients, but more records than memory.
//! - [`mutants`]: requests of every API with a changed count or length.
//! - The bad frames, batches and requests of `tests/broker`, here with little memory.
//!
//! After each test the broker runs, has not panicked, and has freed its memory. `KETCD_TEST_LONG=1` runs longer versions.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

#[path = "../broker/bad_batches.rs"]
mod bad_batches;
#[path = "../broker/bad_frames.rs"]
mod bad_frames;
#[path = "../broker/bad_requests.rs"]
mod bad_requests;
#[allow(dead_code, reason = "each test target uses a part of this")]
#[path = "../broker/fixture.rs"]
mod fixture;
#[path = "../process/node.rs"]
mod node;
#[path = "../broker/sample.rs"]
mod sample;
#[path = "../broker/sample_security.rs"]
mod sample_security;
#[path = "../broker/sample_share.rs"]
mod sample_share;
#[path = "../broker/sample_transactions.rs"]
mod sample_transactions;
#[allow(dead_code, reason = "each test target uses a part of this")]
#[path = "../guard_hostile/sample.rs"]
mod shapes;
#[path = "../common/skip.rs"]
mod skip;
#[path = "../broker/wire.rs"]
mod wire;

mod connections;
mod floods;
mod large_log;
mod mutants;
mod polite;
mod shared;

/// Whether to run the longer versions.
fn is_long() -> bool {
    std::env::var_os("KETCD_TEST_LONG").is_some()
}

//! Hostile clients against a broker process. Where the test may create a control group, the broker has
//! 512 MiB of memory.
//!
//! - [`bad_frames`], [`bad_batches`], [`bad_requests`]: input that no client library sends.
//! - [`mutants`]: requests of every API with a changed count or length.
//! - [`long`]: clients that use up the broker's resources.
//!
//! `KETCD_TEST_LONG=1` (`make hostile`) runs longer versions.

mod bad_batches;
mod bad_frames;
mod bad_requests;
mod long;
mod mutants;
mod shared;

const MIB: usize = 1 << 20;

/// Whether to run the longer versions.
fn is_long() -> bool {
    std::env::var_os("KETCD_TEST_LONG").is_some()
}

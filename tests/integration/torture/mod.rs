//! Data directories with every kind of damage that a disk, a crash or a person can cause. Afterwards, each
//! record is read as it was written, or there is a clear error: never a wrong byte, and never a silently
//! missing record.
//!
//! `make torture` runs `KETCD_TORTURE` times as many random cases, and every pair of damaged files. A failure
//! message names the damaged files.

mod auxiliary_files;
mod disk_full;
mod image;
mod segments;

/// How many times as many cases as in `make test-all`.
fn times() -> usize {
    std::env::var("KETCD_TORTURE").ok().and_then(|times| times.parse().ok()).unwrap_or(1)
}

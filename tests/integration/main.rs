//! The tests that need nothing but the build and `strace`. Each module is a set, which `README.md` describes.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

mod broker;
mod cli;
mod crash_points;
mod docs;
mod hostile;
mod metadata;
mod metadata_broker;
mod released;
mod scripts;
mod server;
mod torture;

//! The tests that need the clients, servers and tools which `setup/` installs. Each module is a set, which
//! `README.md` describes.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

mod browser;
mod clients;
mod cluster;
mod deploy;
mod process;
mod scale;
mod tiered;

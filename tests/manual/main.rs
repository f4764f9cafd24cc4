//! The tests that `make test-all` leaves out: each module has a `make` target of its name.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

mod applications;
mod instructions;
mod kubernetes;
mod links;
mod real_size;
mod upgrades;

//! Runs the program as a user does: help, exit codes, errors, JSON shapes, and the commands against a running broker.
//!
//! Text snapshots are in `snapshots/`; `KETCD_BLESS=1 cargo test --test cli` updates them (check the difference).
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "a test may fail, and these wait for real processes"
)]

#[path = "../common/broker.rs"]
mod brokers;
mod commands;
mod configuration;
mod daily;
mod errors;
mod files;
mod groups;
mod habits;
mod help;
mod inputs;
mod meanwhile;
mod program;
mod prune;
mod replicas;
#[path = "../common/share_member.rs"]
mod share_member;
mod transactions;
mod undelete;

//! Runs the program as a user does: help, exit codes, errors, JSON shapes, and the commands against a running broker.
//!
//! Text snapshots are in `snapshots/`; `KETCD_BLESS=1 cargo test --test integration cli::` updates them (check the difference).

mod apply;
mod commands;
mod configuration;
mod daily;
mod errors;
mod escapes;
mod files;
mod groups;
mod habits;
mod help;
mod inputs;
mod meanwhile;
mod prune;
mod replicas;
mod snapshot;
mod transactions;
mod undelete;

//! Runs the program as a user does: help, exit codes, errors, JSON shapes, and the commands against a running
//! broker.
//!
//! Text snapshots are in `snapshots/`; `KETCD_BLESS=1 cargo test --test integration cli::` updates them
//! (check the difference).

mod aliases;
mod apply;
mod client_files;
mod commands;
mod concurrent_writes;
mod configuration;
mod dev;
mod dynamic_config;
mod errors;
mod escapes;
mod files;
mod groups;
mod guesses;
mod help;
mod inputs;
mod kafka_directories;
mod loggers;
mod loopback;
mod many;
mod mirror;
mod mirror_marks;
mod perf;
mod permissions;
mod prune;
mod replicas;
mod retention;
mod schemas;
mod sharing;
mod snapshot;
mod tiered;
mod transactions;
mod undelete;

//! Fault injection in a cluster of real processes: faults of network, machines and operators, under the load of two real client
//! libraries. One checker verifies all responses that the clients got.
//!
//! Read first: `history` (what is recorded), `checker` (the invariants), `scenarios` (the faults).
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

#[path = "../common/etcd.rs"]
mod etcd;
#[path = "../process/node.rs"]
mod node;
#[path = "../common/share_member.rs"]
mod share_member;
#[path = "../common/share_workers.rs"]
mod share_workers;
#[path = "../common/skip.rs"]
mod skip;

mod agent;
mod bank;
mod checker;
mod checker_tests;
mod cluster;
mod directory;
mod disk;
mod etcds;
mod faults;
mod group;
mod history;
mod load;
mod network;
mod producer;
mod reader;
mod replicas;
mod scenarios;
mod turn;

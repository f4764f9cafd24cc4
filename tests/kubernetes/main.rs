//! ketcd on a real Kubernetes with three nodes: `make kubernetes`. The tests run inside the cluster's network (`run.sh`),
//! separately from the other tests.
//!
//! The load and its checker are those of `tests/cluster`; [`cluster`] provides pods instead of processes.
#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

#[path = "../common/etcd.rs"]
mod etcd;
#[path = "../common/skip.rs"]
mod skip;

#[path = "../cluster/agent.rs"]
mod agent;
#[path = "../cluster/checker.rs"]
mod checker;
#[path = "../cluster/directory.rs"]
mod directory;
#[path = "../cluster/history.rs"]
mod history;
#[path = "../cluster/load.rs"]
mod load;
#[path = "../cluster/producer.rs"]
mod producer;
#[path = "../cluster/reader.rs"]
mod reader;
#[path = "../cluster/replicas.rs"]
mod replicas;

mod cluster;
mod commands;
mod etcd_members;
mod faults;
mod guards;
mod outside;
mod overlays;
mod readme;
mod scaling;

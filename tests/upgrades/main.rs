//! Upgrades a cluster from an earlier version of ketcd to this one and back, one broker at a time, with the load and the checker of
//! `tests/cluster`. `make upgrades` builds the earlier version.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]
#![allow(dead_code, reason = "the modules of tests/cluster can do more than is needed here")]

#[path = "../common/etcd.rs"]
mod etcd;
#[path = "../process/node.rs"]
mod node;
#[path = "../common/share_member.rs"]
mod share_member;
#[path = "../common/skip.rs"]
mod skip;

#[path = "../cluster/agent.rs"]
mod agent;
#[path = "../cluster/checker.rs"]
mod checker;
#[path = "../cluster/cluster.rs"]
mod cluster;
#[path = "../cluster/directory.rs"]
mod directory;
#[path = "../cluster/disk.rs"]
mod disk;
#[path = "../cluster/etcds.rs"]
mod etcds;
#[path = "../cluster/faults.rs"]
mod faults;
#[path = "../cluster/group.rs"]
mod group;
#[path = "../cluster/history.rs"]
mod history;
#[path = "../cluster/load.rs"]
mod load;
#[path = "../cluster/network.rs"]
mod network;
#[path = "../cluster/producer.rs"]
mod producer;
#[path = "../cluster/reader.rs"]
mod reader;
#[path = "../cluster/replicas.rs"]
mod replicas;
#[path = "../cluster/turn.rs"]
mod turn;

mod rolling;
mod share;
mod transactions;

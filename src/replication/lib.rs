//! The replication of partitions: who leads, which replicas are in sync, and which records are committed.
//!
//! The leader, the ISR and the ELR (Kafka's eligible leader replicas) of a partition are stored in etcd, in
//! its *partition record*. No controller stands between the replicas and that record. The leader writes
//! changes of the ISR itself, and a replica that wants to lead sends a *ballot*, which is an etcd transaction
//! that names it as the leader.
//!
//! Most modules only decide. They are functions and state machines without I/O, clock or randomness. Their
//! input is offsets and the *image*, a snapshot of the cluster's metadata, so the simulation in `src/sim`
//! runs the same code as a broker.
//!
//! | module | what it decides |
//! |---|---|
//! | [`leader`] | the high watermark, and changes of the ISR |
//! | [`follower`] | where a follower fetches, and where it truncates |
//! | [`election`] | ballots, and transfers of the leadership |
//! | [`members`], [`record`] | the ISR and ELR of the next partition record; changes of that record |
//! | [`reassignment`] | the steps of a move of replicas |
//! | [`lifecycle`] | when a replica's log is opened, taken offline, repaired and deleted |
//! | [`offline`] | how a replica with a damaged or offline log leaves the partition record |
//! | [`holes`] | who leads if logs are damaged, and whether any replica has the records |
//! | [`restored`] | elections after a restore of etcd |
//! | [`replica_selector`] | the replica from which a consumer reads |
//! | [`stop_order`] | the order of brokers that are asked to stop together |
//! | [`tiered`] | whether a new leader must compare its log with the bucket |
//! | [`links`] | whether the link to another broker is broken |
//! | [`deposed`] | what a broker that has lost etcd tells its clients |
//!
//! [`partition`] connects these decisions to I/O. A [`Partition`] is one replica on this broker. It has the
//! log, and keeps the role and the state machine of that role under one lock. [`fetch_waiter`] wakes the
//! fetches that wait for records. Through [`events`], a partition asks the tasks of the crate `ketcd_broker`
//! for work, such as a change of the ISR in etcd.
//!
//! Begin reading at [`leader`], and then read [`election`] and [`partition`]. Comments cite the rules in
//! `src/RULES.md` by name.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod deposed;
pub mod election;
pub mod events;
pub mod fetch_waiter;
pub mod follower;
pub mod holes;
pub mod leader;
pub mod lifecycle;
pub mod links;
pub mod members;
pub mod offline;
pub mod partition;
pub mod reassignment;
pub mod replica_selector;
pub mod restored;
pub mod stop_order;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing)]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tiered;
pub mod traffic;

pub use events::{PartitionEvents, PartitionSet};
pub use ketcd_metadata::txn::partition_ref as record;
pub use offline::{OfflineReason, Stage};
pub use partition::{
    Acks, Appended, Applied, Losses, LossesSnapshot, Partition, PartitionError, Role, Source,
};

//! Replication of partitions: leader election, high watermark, ISR, and requests that wait for records.
//!
//! The core modules are pure functions and state machines without I/O: [`leader`] (high watermark, ISR), [`follower`] (fetch
//! position, truncation), [`election`] (ballots, leadership transfers), [`offline`] (replicas with damaged or offline logs),
//! [`repair`] (the steps that repair a bad replica),
//! [`restored`] (elections after a restore of etcd), [`reassignment`] (replicas that move), [`members`] (ISR and ELR of a record),
//! [`record`] (its changes), [`replica_selector`] (the replica that consumers read from), [`stop_order`] (brokers that stop together),
//! [`tiered`] (what a record says about the bucket), [`links`] (links between brokers), [`deposed`] (a broker that has lost etcd).
//! Their input is the metadata image and offsets, so the simulation runs the same code. [`partition`] connects them to I/O: it holds
//! one partition of this broker, its log, its role and the core of that role under one lock.
//!
//! Read first: [`leader`], then [`election`], then [`partition`].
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
pub mod links;
pub mod members;
pub mod offline;
pub mod partition;
pub mod reassignment;
pub mod repair;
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

/// The names under which released versions of the library have [`events`] and [`PartitionEvents`].
#[doc(hidden)]
pub mod isr_checks {
    pub use crate::events::{PartitionEvents as IsrCheckQueue, PartitionSet};
}
#[doc(hidden)]
pub use isr_checks::IsrCheckQueue;

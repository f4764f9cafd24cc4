//! Changes of the cluster that clients request. Each is checked here, and then written to etcd.

pub mod auto_create;
pub mod change_partitions;
pub mod configs;
pub mod elect_leaders;
mod features;
pub mod initial_topics;
pub mod reassignments;
pub mod topics;
pub mod undelete;

//! Decides where the replicas of partitions go, and what the cluster's controller does next.
//!
//! The decisions are functions of the *image*, which is a snapshot of the cluster's metadata. They do no I/O.
//! The crate `ketcd_broker` calls them, and writes their results to etcd through [`ketcd_metadata`].
//!
//! The controller is one of the brokers, which is elected in etcd. It does less than Kafka's controller. Any
//! broker may place a new topic or begin a reassignment, because its etcd transaction compares the keys on
//! which it relies. Only the controller completes the operations that take longer, such as a reassignment or
//! the deletion of a topic.
//!
//! | module | subject |
//! |---|---|
//! | [`placement`] | the brokers for the replicas of new partitions |
//! | [`plan`] | the controller's next tasks |
//! | [`balance`] | reassignments that balance replicas and leaders |
//! | [`locations`] | racks and nodes, and the moves that they allow |
//! | [`substitutes`] | replicas that the controller has moved automatically, and may move back |
//! | [`housekeeping`], [`kept_logs`] | completing the deletion of topics; the brokers that an undelete needs |
//!
//! Begin reading at [`placement`], and then read [`plan`] and [`balance`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod balance;
pub mod housekeeping;
pub mod kept_logs;
pub mod locations;
pub mod placement;
pub mod plan;
pub mod substitutes;

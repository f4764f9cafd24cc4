//! The coordinators: state shared by many clients, kept in memory and stored as records of an internal topic.
//!
//! [`runtime`] runs a coordinator of any kind: it loads the state by replay when this broker becomes leader
//! of a partition of the topic, appends the records, and sends a response when its records are below the high
//! watermark. The logic is a [`runtime::Shard`] without I/O, clock and randomness. There is one for groups
//! ([`group`]), one for transactions ([`transaction`]) and one for the state of share groups ([`share`]). The
//! runtime accesses the log through a trait that `broker/` implements. This module does not depend on
//! handlers, wire types or the partition table.
//!
//! Read first: [`runtime::Shard`], then [`group::command`] and [`group::shard`].
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod group;
pub mod restored;
pub mod runtime;
pub mod schema;
pub mod share;
pub mod transaction;

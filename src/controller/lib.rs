//! Placement of partitions, reassignments, balance of replicas and leaders, and the end of deleted topics.
//!
//! The decisions are pure functions of the image; the broker applies them through `metadata/`. Any broker may
//! place a new topic or begin a reassignment, because the transaction compares what it relies on. Only the
//! elected controller completes longer operations.
//!
//! Read first: [`placement`], then [`plan`], then [`balance`].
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

//! Groups: membership, assignment, committed offsets.
//!
//! A [`shard::GroupShard`] holds every group of one partition of `__consumer_offsets`. Its input is a
//! [`command::Command`] with a ticket and the time. Its output is a [`context::CoordinatorResult`] with the
//! records to write and the responses for tickets. A response may come in a later step: a join waits for the
//! other members. The state changes at once; if the records of a step cannot be appended, the shard is
//! dropped and replayed from its log, as after a change of leaders.
//!
//! Read first: [`command`], [`shard`]. Then [`classic`] (the protocol in which clients assign), [`consumer`]
//! (KIP-848), [`share`] (KIP-932) or [`streams`] (KIP-1071).

pub mod assignor;
pub mod classic;
pub mod command;
pub mod consumer;
pub mod context;
mod counts;
mod epochs;
mod fencing;
mod handle;
mod heartbeats;
pub mod offsets;
pub mod rebalances;
pub mod records;
pub mod regex;
pub mod shard;
pub mod share;
mod static_members;
pub mod streams;
#[cfg(test)]
mod tests;
pub mod timers;

pub use handle::{GroupCoordinator, OFFSETS_TOPIC};

/// A shard without a runtime, for tests.
#[cfg(test)]
type StandaloneShard = crate::runtime::testing::standalone::StandaloneShard<shard::GroupShard>;

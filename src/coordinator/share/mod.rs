//! The state of share groups (KIP-932): which records of a partition are finished, and how often the others
//! were delivered.
//!
//! The leader of a partition hands out its records and keeps the locks ([`partition`]). The share coordinator
//! stores everything but the locks in `__share_group_state` ([`shard`]), so that the next leader can go on.
//! The members of a group and their assignments are in the group coordinator.
//!
//! What is stored only grows ([`progress`]): so a write may be repeated, or arrive after a later one
//! (rule G4). The exception is a leader whose log lacks delivered records: it truncates the state when it
//! loads it.
//!
//! Read first: [`progress`], then [`partition`].

pub mod dead_letters;
mod handle;
pub mod partition;
pub mod progress;
pub(super) mod records;
pub mod shard;
mod state_numbers;
#[cfg(test)]
mod tests;

pub use handle::{STATE_TOPIC, ShareCoordinator, ShareKey};

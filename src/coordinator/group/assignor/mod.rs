//! The server-side assignors of KIP-848, and the assignor of share groups ([`simple`]).
//!
//! Pure functions of a [`GroupSpec`]: no clock, no randomness, ordered maps only, so that equal groups get
//! equal assignments. This module does not know group state or epochs. `consumer` moves the members from
//! their current to their target assignment.
//!
//! [`uniform`] balances the number of partitions per member and moves as few as possible. [`range`] gives
//! each member the same range of every topic, so that co-partitioned topics stay together; like Kafka 4's, it
//! is not sticky.
//!
//! Kafka 4 removed rack awareness from its server-side assignors. Here [`uniform`] prefers a member in the
//! rack of a replica when a partition moves anyway and the balance stays the same. [`range`] ignores racks.
//!
//! Read first: [`assign`].

mod layout;
mod racks;
pub mod range;
pub mod simple;
mod subscriptions;
#[cfg(test)]
mod tests;
pub mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::TopicId;

use super::command::{Name, Partitions};

/// The target of each member. Contains every member, also those without partitions.
pub type Assignment = BTreeMap<Name, Partitions>;

/// No partitions: the `current` of a new member.
pub static NOTHING: Partitions = Partitions::new();

/// The input of an assignor. Borrows from the group's state and from the image.
#[derive(Debug, Clone, Default)]
pub struct GroupSpec<'a> {
    /// The members by id.
    pub members: BTreeMap<Name, MemberSpec<'a>>,
    /// Every existing topic that a member subscribes to.
    pub topics: BTreeMap<TopicId, TopicSpec<'a>>,
}

#[derive(Debug, Clone)]
pub struct MemberSpec<'a> {
    /// Its instance id. `range` orders static members by it.
    pub instance: Option<&'a str>,
    pub rack: Option<&'a str>,
    /// The topics it subscribes to; ids that are not in [`GroupSpec::topics`] are ignored. Members with equal
    /// subscriptions should share one set, which makes the comparison cheap.
    pub subscribed: Arc<BTreeSet<TopicId>>,
    /// Its present target; [`NOTHING`] for a new member.
    pub current: &'a Partitions,
}

/// A subscribed topic.
#[derive(Debug, Clone, Default)]
pub struct TopicSpec<'a> {
    pub partitions: i32,
    /// Racks of the replicas by partition; empty if they are not known, or if no member has a rack.
    pub racks: Vec<Vec<&'a str>>,
}

/// Assigns every partition of every subscribed topic to exactly one of its subscribers, with the assignor
/// `name`. `None` if there is no such assignor.
/// # Cost
/// About O((partitions + members + subscriptions) log members). Does not clone the input.
pub fn assign(name: &str, spec: &GroupSpec<'_>) -> Option<Assignment> {
    match name {
        uniform::NAME => Some(uniform::assign(spec)),
        range::NAME => Some(range::assign(spec)),
        _ => None,
    }
}

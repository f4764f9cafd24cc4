//! A consumer group of KIP-848: the server assigns the partitions, members get them by heartbeats (Kafka's
//! `ConsumerGroup` and the consumer half of its `GroupMetadataManager`).
//!
//! There are three epochs. The *group epoch* increases when the subscriptions or the metadata of the
//! subscribed topics change. The *assignment epoch* is the group epoch of the latest target assignment
//! ([`target`]). The *member epoch* advances when a member has revoked the partitions that the target takes
//! from it ([`reconcile`]). A partition goes to its new owner only after the old one has confirmed the
//! revocation, is fenced, or has left.
//!
//! Every step changes the state by applying the records that it writes ([`replay`]), so that a replay of the
//! log gives the same state.
//!
//! Members of the classic protocol may be in such a group too ([`classic_member`]). [`migrate`] converts
//! groups between the protocols.
//!
//! Differences from Kafka:
//! - members that have not reached their target get a shorter heartbeat interval ([`times`]), so that
//!   rebalances finish in a fraction of the configured interval;
//! - a target delayed by `group.consumer.assignment.interval.ms` is computed when the interval ends, not at
//!   the next heartbeat;
//! - a pattern is resolved in the heartbeat that sends it, so that the first response already contains the
//!   assignment;
//! - the offsets of an empty group are kept for the whole retention after the last member left.
//!
//! No request is parked: each one is answered in its own step.
//!
//! Read first: [`heartbeat`], [`reconcile`], [`target`].

mod admit;
mod classic_member;
mod describe;
mod heartbeat;
mod index;
mod leave;
mod member;
mod migrate;
mod reconcile;
mod replay;
mod subscription;
mod target;
#[cfg(test)]
mod tests;
mod times;

use std::collections::{BTreeMap, VecDeque};

use ketcd_base::types::Millis;

pub use self::admit::validate;
use self::index::Index;
use self::member::{Member, Owned};
use self::migrate::PendingConversion;
use super::command::{CommitTopic, GroupState, Name, Partitions};
use super::fencing::{Committer, Fencing};
use super::heartbeats;
use super::offsets::OffsetExpiration;
use super::rebalances::Rebalances;
use super::records::RegularExpressionValue;

#[derive(Debug, Default)]
pub struct ConsumerGroup {
    group: Name,
    /// The group epoch: 0 before the first subscription.
    epoch: i32,
    /// Hash of the metadata of the subscribed topics at that epoch (KIP-1101).
    metadata_hash: i64,
    /// The group epoch of the target; -1 before the first.
    assignment_epoch: i32,
    /// When (wall clock) the target was computed; 0 if not known.
    assigned_at: Millis,
    /// When (wall clock) the last member left, or the group was loaded without members. Not in the log.
    empty_since: Millis,
    /// The members by id.
    members: BTreeMap<Name, Member>,
    /// Member ids that classic clients received but have not used yet (KIP-394), the oldest first. Not in the
    /// log.
    unused_ids: VecDeque<Name>,
    /// The target by member.
    targets: BTreeMap<Name, Partitions>,
    /// The topics that each subscribed pattern matches.
    matches: BTreeMap<Name, RegularExpressionValue>,
    /// Lookups that do not visit all members.
    index: Index,
    /// The image has changed since the subscribed topics were checked.
    is_stale: bool,
    /// The image has changed since the patterns were matched.
    patterns_are_stale: bool,
    /// The conversion that [`super::shard`] has to carry out after this step.
    conversion: Option<PendingConversion>,
    pub rebalances: Rebalances,
}

impl ConsumerGroup {
    /// A group without members.
    fn new(group: Name) -> Self {
        Self { group, assignment_epoch: -1, is_stale: true, patterns_are_stale: true, ..Self::default() }
    }

    /// Its state in Kafka's terms. O(1).
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch > self.assignment_epoch {
            GroupState::Assigning
        } else if self.index.settled < self.members.len() {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    /// When its offsets start to expire.
    pub fn offset_expiration(&self) -> OffsetExpiration {
        heartbeats::offset_expiration(!self.members.is_empty(), self.empty_since)
    }

    /// Whether a member subscribes to `topic`.
    pub fn reads(&self, topic: &str) -> bool {
        self.index.topics.contains_key(topic)
    }
}

impl Fencing for ConsumerGroup {
    fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    fn committer(&self, member: &str) -> Option<Committer> {
        let member = self.members.get(member)?;
        Some(Committer { epoch: member.current.epoch, is_classic: member.is_classic() })
    }

    fn owned_since(&self, member: &str, topic: &CommitTopic, partition: i32) -> Option<i32> {
        let current = &self.members.get(member)?.current;
        let since = |owned: &Owned| owned.get(&topic.id)?.get(&partition).copied();
        since(&current.assigned).or_else(|| since(&current.pending))
    }
}

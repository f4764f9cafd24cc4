//! A member of a consumer group: its subscription and its reconciliation state (Kafka's
//! `ConsumerGroupMember`).

use std::collections::BTreeMap;

use ketcd_base::types::TopicId;

use crate::group::command::{Name, Partitions};
use crate::group::epochs::{self, MemberState};
use crate::group::records::{ConsumerMemberValue, CurrentAssignmentValue, OwnedPartitions};

/// The number of [`MemberState::Stable`] in the records of consumer groups.
const FIRST_STATE: i8 = 0;

/// Owned partitions, each with the member epoch at which it was assigned: commits with older epochs are
/// refused.
pub(super) type Owned = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// The partitions that a member owns, and its epoch.
pub(super) type Current = epochs::Current<Owned>;

impl Current {
    /// All partitions that it owns: assigned and pending revocation.
    pub(super) fn owned(&self) -> Owned {
        let mut owned = self.assigned.clone();
        for (topic, partitions) in &self.pending {
            owned.entry(*topic).or_default().extend(partitions);
        }
        owned
    }

    /// From its record. Partitions without an assignment epoch (written before 4.2) get the member epoch.
    pub(super) fn from_value(value: &CurrentAssignmentValue) -> Self {
        Self {
            epoch: value.epoch,
            previous_epoch: value.previous_epoch,
            state: MemberState::from_code(value.state, FIRST_STATE),
            assigned: owned_from(&value.assigned, value.epoch),
            pending: owned_from(&value.pending_revocation, value.epoch),
        }
    }

    /// The value for its record.
    pub(super) fn value(&self) -> CurrentAssignmentValue {
        CurrentAssignmentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state.code(FIRST_STATE),
            assigned: owned_value(&self.assigned),
            pending_revocation: owned_value(&self.pending),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) id: Name,
    /// Its subscription and client data. `topic_names` is sorted, without duplicates.
    pub(super) metadata: ConsumerMemberValue,
    /// Its current assignment.
    pub(super) current: Current,
    /// Whether it has reported the assigned partitions as owned. Not in the log.
    pub(super) has_acknowledged: bool,
}

impl Member {
    /// A member without metadata and assignment.
    pub(super) fn new(id: Name) -> Self {
        let topic_regex = Some(Name::default());
        let metadata =
            ConsumerMemberValue { rebalance_timeout_ms: -1, topic_regex, ..ConsumerMemberValue::default() };
        Self { id, metadata, current: Current::default(), has_acknowledged: false }
    }

    /// Whether it uses the classic protocol.
    pub(super) const fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    /// The pattern that it subscribes to, if any.
    pub(super) fn pattern(&self) -> Option<&Name> {
        self.metadata.topic_regex.as_ref().filter(|pattern| !pattern.is_empty())
    }

    /// Rebalance timeout in milliseconds, not negative.
    pub(super) fn rebalance_timeout_ms(&self) -> i64 {
        self.metadata.rebalance_timeout_ms.max(0).into()
    }
}

/// Owned partitions without their epochs.
pub(super) fn without_epochs(owned: &Owned) -> Partitions {
    owned.iter().map(|(topic, partitions)| (*topic, partitions.keys().copied().collect())).collect()
}

fn owned_from(value: &[OwnedPartitions], epoch: i32) -> Owned {
    let mut owned = Owned::new();
    for topic in value {
        let epochs = topic.assignment_epochs.iter().copied().chain(std::iter::repeat(epoch));
        if !topic.partitions.is_empty() {
            owned.entry(topic.topic).or_default().extend(topic.partitions.iter().copied().zip(epochs));
        }
    }
    owned
}

fn owned_value(owned: &Owned) -> Vec<OwnedPartitions> {
    let of = |(topic, partitions): (&TopicId, &BTreeMap<i32, i32>)| OwnedPartitions {
        topic: *topic,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: partitions.values().copied().collect(),
    };
    owned.iter().map(of).collect()
}

//! Applies records to a group. Steps also write through [`ConsumerGroup::write`], so that log and memory stay
//! equal.

use super::ConsumerGroup;
use super::member::{Current, Member};
use crate::group::command::Name;
use crate::group::context::Context;
use crate::group::counts;
use crate::group::heartbeats::sorted_names;
use crate::group::records::{ConsumerRecord, Record, RegularExpressionValue, TargetAssignmentEpochValue};

impl ConsumerGroup {
    /// A group that begins with this record of its log.
    pub fn replayed(group: Name, record: &ConsumerRecord) -> Self {
        let mut replayed = Self::new(group);
        replayed.apply(record);
        replayed
    }

    /// Writes `record` and applies it.
    pub(super) fn write(&mut self, context: &mut Context<'_>, record: ConsumerRecord) {
        self.apply(&record);
        context.write(Record::Consumer { group: self.group.clone(), record });
    }

    /// Applies a record.
    pub fn apply(&mut self, record: &ConsumerRecord) {
        match record {
            ConsumerRecord::Group(Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            ConsumerRecord::Member(member, Some(value)) => self.change(member, |known| {
                let topic_names = sorted_names(value.topic_names.clone());
                known.metadata.clone_from(value);
                known.metadata.topic_names = topic_names;
            }),
            ConsumerRecord::Member(member, None) => {
                if let Some(member) = self.members.remove(member) {
                    self.index.remove(&member, self.assignment_epoch);
                }
            }
            ConsumerRecord::TargetEpoch(value) => self.set_assignment_epoch(*value),
            ConsumerRecord::Target(member, Some(value)) => {
                let mut target = value.clone();
                target.retain(|_, partitions| !partitions.is_empty());
                self.targets.insert(member.clone(), target);
            }
            ConsumerRecord::Target(member, None) => drop(self.targets.remove(member)),
            ConsumerRecord::Current(member, Some(value)) => {
                self.change(member, |known| known.current = Current::from_value(value));
            }
            ConsumerRecord::Current(member, None) => {
                if self.members.contains_key(member) {
                    self.change(member, |known| known.current = Current { epoch: -1, ..Current::default() });
                }
            }
            ConsumerRecord::Pattern(pattern, value) => self.set_matches(pattern, value.as_ref()),
            // The shard handles the tombstone of a group. The topic metadata written before 4.1 is not
            // needed.
            ConsumerRecord::Group(None) | ConsumerRecord::PartitionMetadata => {}
        }
    }

    /// Changes a member, which may be new, and updates the indexes.
    fn change(&mut self, member: &Name, change: impl FnOnce(&mut Member)) {
        let mut changed = match self.members.remove(member) {
            Some(known) => {
                self.index.remove(&known, self.assignment_epoch);
                known
            }
            None => Member::new(member.clone()),
        };
        change(&mut changed);
        self.index.add(&changed, self.assignment_epoch);
        self.members.insert(member.clone(), changed);
    }

    fn set_assignment_epoch(&mut self, value: Option<TargetAssignmentEpochValue>) {
        (self.assignment_epoch, self.assigned_at) =
            value.map_or((-1, 0), |value| (value.epoch, value.timestamp));
        let settled =
            self.members.values().filter(|member| member.current.is_reconciled_to(self.assignment_epoch));
        self.index.settled = settled.count();
    }

    fn set_matches(&mut self, pattern: &Name, value: Option<&RegularExpressionValue>) {
        let before = match value {
            Some(value) => self.matches.insert(pattern.clone(), value.clone()),
            None => self.matches.remove(pattern),
        };
        for topic in before.iter().flat_map(|value| &value.topics) {
            counts::remove(&mut self.index.topics, topic);
        }
        for topic in value.iter().flat_map(|value| &value.topics) {
            counts::add(&mut self.index.topics, topic);
        }
    }
}

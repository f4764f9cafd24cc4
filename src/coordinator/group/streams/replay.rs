//! Applies records to a group. Steps also write through [`StreamsGroup::write`], so that log and memory stay
//! equal.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_protocol::messages::streams_group::Topology;

use super::StreamsGroup;
use super::member::{Current, Member};
use super::tasks::{Task, roles_from};
use crate::group::command::Name;
use crate::group::context::Context;
use crate::group::records::{Record, StreamsRecord};
use crate::group::static_members::StaticMembers;

/// Lookups that visit neither all members nor the whole topology.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) statics: StaticMembers,
    /// The members that own each task in any role. While a compacted log is replayed, a task may have
    /// several active owners.
    pub(super) holders: BTreeMap<Task, BTreeSet<Name>>,
    /// The number of members that are reconciled to the assignment epoch.
    pub(super) settled: usize,
    /// The subtopology that reads each input topic.
    pub(super) readers: BTreeMap<Name, Name>,
}

impl StreamsGroup {
    /// Writes `record` and applies it.
    pub(super) fn write(&mut self, context: &mut Context<'_>, record: StreamsRecord) {
        context.write(Record::Streams { group: self.group.clone(), record: record.clone() });
        self.apply(record);
    }

    pub fn apply(&mut self, record: StreamsRecord) {
        match record {
            StreamsRecord::Group(value) => self.version = value.unwrap_or_default(),
            StreamsRecord::Topology(value) => self.set_topology(value.unwrap_or_default()),
            StreamsRecord::Member(id, Some(value)) => self.change(id, |member| member.metadata = value),
            StreamsRecord::Member(id, None) => drop(self.take(&id)),
            StreamsRecord::TargetEpoch(value) => {
                self.assignment = value.unwrap_or_default();
                let currents = self.members.values().map(|member| &member.current);
                self.index.settled = currents.filter(|it| it.is_reconciled_to(self.assignment.epoch)).count();
            }
            StreamsRecord::Target(id, Some(it)) => {
                self.targets.insert(id, roles_from(&it.active, &it.standby, &it.warmup));
            }
            StreamsRecord::Target(id, None) => drop(self.targets.remove(&id)),
            // Compaction may have left this record before the member's own.
            StreamsRecord::Current(id, Some(value)) => self.change(id, |member| {
                member.current = Current::from_value(&value);
                member.check_acknowledgement();
            }),
            // The tombstone of the member follows.
            StreamsRecord::Current(_, None) => {}
        }
    }

    fn set_topology(&mut self, topology: Topology) {
        let parts = topology.subtopologies.iter();
        let readers = parts.flat_map(|part| part.inputs().map(|topic| (topic.clone(), part.id.clone())));
        self.index.readers = readers.collect();
        self.topology = topology;
        self.knows_topics = false;
    }

    /// Changes a member, which may be new, and updates the index.
    fn change(&mut self, id: Name, change: impl FnOnce(&mut Member)) {
        let mut member = self.take(&id).unwrap_or_default();
        change(&mut member);

        self.index.statics.add(member.metadata.instance.as_ref(), &id);
        for task in member.current.tasks() {
            self.index.holders.entry(task.clone()).or_default().insert(id.clone());
        }
        self.index.settled += usize::from(member.current.is_reconciled_to(self.assignment.epoch));
        self.forget_endpoints_with(&member);
        self.members.insert(id, member);
    }

    /// Removes a member from the group and from the index.
    fn take(&mut self, id: &Name) -> Option<Member> {
        let member = self.members.remove(id)?;

        self.index.statics.remove(member.metadata.instance.as_ref(), id);
        for task in member.current.tasks() {
            if let Some(holders) = self.index.holders.get_mut(task)
                && holders.remove(id)
                && holders.is_empty()
            {
                self.index.holders.remove(task);
            }
        }
        self.index.settled -= usize::from(member.current.is_reconciled_to(self.assignment.epoch));
        self.forget_endpoints_with(&member);
        Some(member)
    }

    fn forget_endpoints_with(&mut self, changed: &Member) {
        if changed.metadata.endpoint.is_some() {
            self.endpoints = None;
        }
    }
}

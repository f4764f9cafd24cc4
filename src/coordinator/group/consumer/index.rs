//! Indexes over the members of a group, so that common lookups do not visit all members. Only
//! [`super::replay`] updates them, one member at a time.

use std::collections::BTreeMap;

use ketcd_base::types::TopicId;

use super::member::{Member, Owned};
use crate::group::command::Name;
use crate::group::counts::{self, Counts};
use crate::group::static_members::StaticMembers;

/// The indexes of a group. Adding or removing a member costs O((subscriptions + partitions of the member) log
/// group).
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    pub(super) statics: StaticMembers,
    /// The owner of each partition: no other member may get it.
    owners: BTreeMap<TopicId, BTreeMap<i32, Name>>,
    /// Subscribed topics: the number of members that subscribe by name, plus one for each pattern that
    /// matches.
    pub(super) topics: Counts,
    /// Number of members that subscribe to each pattern.
    pub(super) patterns: Counts,
    /// Number of members that request each assignor.
    pub(super) assignors: Counts,
    /// Number of classic members that support each protocol.
    pub(super) classic_protocols: Counts,
    /// Number of members that use the classic protocol.
    pub(super) classic: usize,
    /// Number of members that are reconciled to the assignment epoch.
    pub(super) settled: usize,
}

impl Index {
    pub(super) fn add(&mut self, member: &Member, assignment_epoch: i32) {
        self.statics.add(member.metadata.instance.as_ref(), &member.id);
        for owned in [&member.current.assigned, &member.current.pending] {
            self.own(owned, &member.id);
        }
        self.classic += usize::from(member.is_classic());
        self.change_counts(member, counts::add);
        self.settled += usize::from(member.current.is_reconciled_to(assignment_epoch));
    }

    /// Removes `member` from the indexes. It must be as it was when added.
    pub(super) fn remove(&mut self, member: &Member, assignment_epoch: i32) {
        self.statics.remove(member.metadata.instance.as_ref(), &member.id);
        for owned in [&member.current.assigned, &member.current.pending] {
            self.disown(owned, &member.id);
        }
        self.classic -= usize::from(member.is_classic());
        self.change_counts(member, counts::remove);
        self.settled -= usize::from(member.current.is_reconciled_to(assignment_epoch));
    }

    /// Calls `change` for each name that `member` is counted under.
    fn change_counts(&mut self, member: &Member, change: fn(&mut Counts, &Name)) {
        member.metadata.topic_names.iter().for_each(|topic| change(&mut self.topics, topic));
        member.pattern().into_iter().for_each(|pattern| change(&mut self.patterns, pattern));
        let assignor = member.metadata.server_assignor.iter();
        assignor.for_each(|assignor| change(&mut self.assignors, assignor));
        let protocols = member.metadata.classic.iter().flat_map(|classic| &classic.protocols);
        protocols.for_each(|protocol| change(&mut self.classic_protocols, &protocol.name));
    }

    pub(super) fn owner(&self, topic: TopicId, partition: i32) -> Option<&Name> {
        self.owners.get(&topic)?.get(&partition)
    }

    fn own(&mut self, owned: &Owned, member: &Name) {
        for (topic, partitions) in owned {
            let owners = self.owners.entry(*topic).or_default();
            owners.extend(partitions.keys().map(|partition| (*partition, member.clone())));
        }
    }

    fn disown(&mut self, owned: &Owned, member: &Name) {
        for (topic, partitions) in owned {
            let Some(owners) = self.owners.get_mut(topic) else { continue };
            for partition in partitions.keys() {
                if owners.get(partition) == Some(member) {
                    owners.remove(partition);
                }
            }
            if owners.is_empty() {
                self.owners.remove(topic);
            }
        }
    }
}

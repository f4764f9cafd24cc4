//! A share group (KIP-932): its members, and the partitions that each of them fetches from.
//!
//! The epochs work as they do in a consumer group. But a partition may have several members, so members
//! revoke no partitions: each gets its target with its next heartbeat. A partition is assigned only after the
//! share coordinator has initialized its state ([`states`]). What became of the records is not known here,
//! but in [`crate::share`].
//!
//! Every step changes the group by applying the records that it writes. As in Kafka, a share group does not
//! expire.
//!
//! Read first: [`heartbeat`], then [`states`].

mod heartbeat;
mod states;

use std::collections::BTreeMap;

use ketcd_metadata::image::ClusterImage;

pub use self::heartbeat::validate;
use self::states::{Running, States};
use super::assignor::simple;
use super::command::{DescribedShareGroup, DescribedShareMember, GroupState, Name, Partitions};
use super::context::Context;
use super::heartbeats::named;
use super::rebalances::{Reason, Rebalances};
use super::records::{
    Record, ShareAssignmentValue, ShareGroupValue, ShareMemberValue, ShareRecord, TargetAssignmentEpochValue,
};

#[derive(Debug, Default)]
pub struct ShareGroup {
    group: Name,
    /// The group epoch, and the subscribed topics at that epoch.
    version: ShareGroupValue,
    /// The group epoch of the targets, and when they were computed.
    assignment: TargetAssignmentEpochValue,
    members: BTreeMap<Name, Member>,
    targets: BTreeMap<Name, Partitions>,
    states: States,
    /// The subscribed topics have not changed since they were checked. Not in the log.
    knows_topics: bool,
    /// A group has one task at a time. Not in the log.
    running: Option<Running>,
    pub rebalances: Rebalances,
}

#[derive(Debug, Default)]
struct Member {
    metadata: ShareMemberValue,
    current: ShareAssignmentValue,
}

impl ShareGroup {
    /// A group without members and records.
    pub fn new(group: Name) -> Self {
        Self { group, ..Self::default() }
    }

    pub fn state(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    /// Whether a member subscribes to `topic`.
    pub fn reads(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.metadata.topic_names.iter().any(|name| **name == *topic))
    }

    /// The image changed. The next heartbeat of any member checks the subscribed topics.
    pub const fn image_changed(&mut self) {
        self.knows_topics = false;
    }

    pub fn described(&self, image: &ClusterImage) -> DescribedShareGroup {
        let members = self.members.iter().map(|(id, Member { metadata, current })| DescribedShareMember {
            member: id.clone(),
            rack: metadata.rack.clone(),
            epoch: current.epoch,
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            topic_names: metadata.topic_names.clone(),
            assignment: named(image, &current.assigned),
        });
        DescribedShareGroup {
            group: self.group.clone(),
            state: self.state().name().into(),
            epoch: self.version.epoch,
            assignment_epoch: self.assignment.epoch,
            assignor: simple::NAME.into(),
            members: members.collect(),
            ..DescribedShareGroup::default()
        }
    }

    /// Writes the tombstones of a group without members.
    pub fn write_tombstones(&mut self, context: &mut Context<'_>) {
        for record in [ShareRecord::TargetEpoch(None), ShareRecord::States(None), ShareRecord::Group(None)] {
            self.write(context, record);
        }
    }

    pub fn apply(&mut self, record: ShareRecord) {
        match record {
            ShareRecord::Group(value) => self.version = value.unwrap_or_default(),
            ShareRecord::Member(id, Some(value)) => self.members.entry(id).or_default().metadata = value,
            ShareRecord::Member(id, None) => drop(self.members.remove(&id)),
            ShareRecord::TargetEpoch(value) => self.assignment = value.unwrap_or_default(),
            ShareRecord::Target(id, Some(value)) => drop(self.targets.insert(id, value.partitions)),
            ShareRecord::Target(id, None) => drop(self.targets.remove(&id)),
            // Compaction may have left it before the member's own record.
            ShareRecord::Current(id, Some(value)) => self.members.entry(id).or_default().current = value,
            // The tombstone of the member follows.
            ShareRecord::Current(_, None) => {}
            ShareRecord::States(value) => self.states = value.map(States::from).unwrap_or_default(),
        }
    }

    /// Writes `record` and applies it.
    fn write(&mut self, context: &mut Context<'_>, record: ShareRecord) {
        context.write(Record::Share { group: self.group.clone(), record: record.clone() });
        self.apply(record);
    }

    /// Writes the next group epoch, which begins a rebalance.
    fn bump_epoch(&mut self, context: &mut Context<'_>, metadata_hash: i64, reason: &Reason<'_>) {
        self.rebalances.begin(&self.group, self.version.epoch, reason, context.now.wall_ms);
        let value = ShareGroupValue { epoch: self.version.epoch.saturating_add(1), metadata_hash };
        self.write(context, ShareRecord::Group(Some(value)));
    }
}

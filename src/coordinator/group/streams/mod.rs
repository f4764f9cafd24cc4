//! A streams group (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application.
//!
//! A *task* reads one partition of each input topic of a subtopology ([`topology`]). A member is a thread of
//! a *process*. It holds a task either as the *active* one, which processes records, or as a *standby*, which
//! only keeps a copy of the state. An active task has one owner, and a process never holds a task twice,
//! because its threads share one state directory (rule G5).
//!
//! The three epochs work as in a [consumer group](super::consumer), and so do static members and the checks
//! of commits. Every step changes the group by applying the records that it writes ([`replay`]).
//!
//! Differences from Kafka:
//! - a group without members accepts another topology;
//! - a member is asked to give up a task only after it has reported that task ([`reconcile`]);
//! - a member that has not reached its target gets a shorter heartbeat interval.
//!
//! Read first: [`heartbeat`], [`reconcile`], [`assignor`].

mod admit;
mod assignor;
mod describe;
mod endpoints;
mod heartbeat;
mod leave;
mod member;
mod reconcile;
mod replay;
mod target;
mod tasks;
mod topology;

use std::collections::BTreeMap;

use ketcd_base::types::{Millis, Moment};
use ketcd_config::Range;
use ketcd_protocol::messages::streams_group::Topology;

pub use self::admit::validate;
use self::endpoints::Endpoints;
use self::member::Member;
use self::replay::Index;
use self::tasks::{Owned, Role, Roles, Task};
use self::topology::Layout;
use super::command::{CommitTopic, GroupState, Name};
use super::context::Context;
use super::fencing::{Committer, Fencing};
use super::heartbeats;
use super::offsets::OffsetExpiration;
use super::rebalances::Rebalances;
use super::records::{StreamsGroupValue, TargetAssignmentEpochValue};

/// The epochs of a new group. A member that waits for the first target needs an epoch other than 0, which
/// would mean that it joins.
const FIRST_EPOCH: i32 = 1;

#[derive(Debug, Default)]
pub struct StreamsGroup {
    group: Name,
    /// The group epoch, and what it stands for.
    version: StreamsGroupValue,
    /// The group epoch of the targets, and when they were computed.
    assignment: TargetAssignmentEpochValue,
    topology: Topology,
    members: BTreeMap<Name, Member>,
    targets: BTreeMap<Name, Roles>,
    index: Index,

    // The log does not have the following fields.
    /// What the topics of the cluster mean for the topology.
    layout: Layout,
    /// Whether `layout` and `version` have been checked since the image or the topology changed.
    knows_topics: bool,
    /// The number of standbys for each task with state, as it was last checked.
    standbys: i32,
    /// The table for interactive queries, unless it has changed since it was built.
    endpoints: Option<Endpoints>,
    /// The end of the time in which the first members of an empty group wait for more.
    initial_delay_ends: Option<Moment>,
    /// The member that has asked all members to shut down. The request lasts until all have left.
    shutdown_by: Option<Name>,
    /// When (wall clock) the last member left.
    empty_since: Millis,
    pub rebalances: Rebalances,
}

impl StreamsGroup {
    /// A group without members and records.
    pub fn new(group: Name) -> Box<Self> {
        let version = StreamsGroupValue { epoch: FIRST_EPOCH, ..StreamsGroupValue::default() };
        let assignment = TargetAssignmentEpochValue { epoch: FIRST_EPOCH, timestamp: 0 };
        Box::new(Self { group, version, assignment, ..Self::default() })
    }

    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.version.validated_topology_epoch != self.topology.epoch {
            GroupState::NotReady
        } else if self.needs_target() {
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

    /// Whether its members read `topic`.
    pub fn reads(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.index.readers.contains_key(topic)
    }

    /// The image has changed. The next heartbeat of any member checks the topics.
    pub const fn image_changed(&mut self) {
        self.knows_topics = false;
    }

    /// Whether any member owns a task.
    fn has_tasks(&self) -> bool {
        !self.index.holders.is_empty()
    }

    fn needs_target(&self) -> bool {
        !self.members.is_empty() && self.version.epoch > self.assignment.epoch
    }

    /// The value of a setting for this group.
    fn configured(&self, context: &Context<'_>, range: Range) -> i32 {
        range.in_group(context.image.group_config(&self.group))
    }
}

impl Fencing for StreamsGroup {
    fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    fn committer(&self, member: &str) -> Option<Committer> {
        Some(Committer { epoch: self.members.get(member)?.current.epoch, is_classic: false })
    }

    fn owned_since(&self, member: &str, topic: &CommitTopic, partition: i32) -> Option<i32> {
        let current = &self.members.get(member)?.current;
        let task = Task { subtopology: self.index.readers.get(&topic.name)?.clone(), partition };
        let since = |owned: &Owned| owned.get(&task).filter(|it| it.role == Role::Active).map(|it| it.since);
        since(&current.assigned).or_else(|| since(&current.pending))
    }
}

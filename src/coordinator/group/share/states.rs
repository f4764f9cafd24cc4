//! The partitions of which the share coordinator has a state for the group, and the tasks that initialize and
//! delete it.
//!
//! A partition is *unsettled* in the log before a task creates or deletes its state. So, whatever fails, no
//! state is forgotten, and no member gets a partition without one. Each initialization has its own group
//! epoch as state epoch, which fences the earlier ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use ketcd_base::types::TopicId;
use ketcd_metadata::image::TopicImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::share_state::NO_START;

use super::ShareGroup;
use crate::group::command::{
    AlterStartOffsets, DescribedPartitions, Name, Partitions, Response, StartOffsets, StateChange,
    StoredStates,
};
use crate::group::context::{Context, Ticket};
use crate::group::rebalances::Reason;
use crate::group::records::{ShareRecord, ShareStatesValue};

/// Members get only the partitions for which the share coordinators have state.
const PARTITIONS_CHANGED: Reason<'static> = Reason::of("the partitions of the group have changed");

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct States {
    /// None of them is initialized.
    unsettled: Partitions,
    /// Shared with the check for lost states, which compares it every few seconds.
    initialized: Arc<Partitions>,
    /// The topics whose start offsets come from the source of a mirror. They become the group's own when a
    /// member subscribes to the topic, or when an operator sets them.
    copied: BTreeSet<TopicId>,
}

/// A task, and the request that waits for it.
#[derive(Debug)]
pub(super) struct Running {
    change: StateChange,
    waiting: Option<(Ticket, Purpose)>,
}

#[derive(Debug)]
enum Purpose {
    AlterOffsets,
    DeleteOffsets,
    DeleteGroup,
}

impl States {
    fn is_initialized(&self, topic: TopicId, index: i32) -> bool {
        self.initialized.get(&topic).is_some_and(|indexes| indexes.contains(&index))
    }

    fn has_own_offsets(&self, topic: &TopicId) -> bool {
        self.initialized.contains_key(topic) && !self.copied.contains(topic)
    }

    /// The first partition that was added to the topic after the group began to read it.
    fn first_added(&self, topic: TopicId) -> i32 {
        self.initialized.get(&topic).and_then(BTreeSet::last).map_or(i32::MAX, |last| last.saturating_add(1))
    }

    /// The partitions of a topic that are not initialized, with their start offsets. All records of an added
    /// partition are new to the group.
    fn missing(&self, topic: &TopicImage) -> impl Iterator<Item = ((TopicId, i32), i64)> {
        let all = (0..).take(topic.partitions.len());
        let first_added = self.first_added(topic.id);
        let missing =
            all.filter(|index| !self.is_initialized(topic.id, *index)).map(|index| (topic.id, index));
        missing.map(move |partition| (partition, if partition.1 < first_added { NO_START } else { 0 }))
    }
}

impl From<ShareStatesValue> for States {
    fn from(value: ShareStatesValue) -> Self {
        let by_id = |topics: Vec<DescribedPartitions>| {
            topics.into_iter().map(|topic| (topic.id, topic.partitions.into_iter().collect())).collect()
        };
        Self {
            unsettled: by_id(value.unsettled),
            initialized: Arc::new(by_id(value.initialized)),
            copied: value.copied.into_iter().collect(),
        }
    }
}

impl ShareGroup {
    /// The partitions that members may get.
    pub const fn initialized(&self) -> &Arc<Partitions> {
        &self.states.initialized
    }

    /// The partitions with a state, and the origin of their start offsets.
    pub fn stored_states(&self) -> StoredStates {
        StoredStates { partitions: Partitions::clone(self.initialized()), copied: self.states.copied.clone() }
    }

    /// Errors: NON_EMPTY_GROUP; COORDINATOR_LOAD_IN_PROGRESS, which clients retry, while a task runs;
    /// POLICY_VIOLATION for a copy that would replace the group's own offsets (rule M7). Otherwise the
    /// response follows later.
    pub fn alter_offsets(
        &mut self,
        context: &mut Context<'_>,
        ticket: Ticket,
        AlterStartOffsets { offsets, is_copy, .. }: AlterStartOffsets,
    ) -> Result<(), ErrorCode> {
        if offsets.is_empty() && self.waits_only_for_a_task() {
            context.respond(ticket, Response::AlterStartOffsets(Ok(())));
            return Ok(());
        }

        self.check_idle()?;
        let topics: BTreeSet<TopicId> = offsets.keys().map(|(topic, _)| *topic).collect();
        if !is_copy {
            self.take_over(context, &topics);
        } else if topics.iter().any(|topic| self.states.has_own_offsets(topic)) {
            return Err(ErrorCode::PolicyViolation);
        } else {
            self.change_states(context, |states| states.copied.extend(&topics));
        }

        // The other partitions of these topics would later be taken for added ones.
        let topics = topics.into_iter().filter_map(|id| context.image.topic_by_id(id));
        let offsets = topics.flat_map(|topic| self.states.missing(topic)).chain(offsets).collect();
        self.initialize(context, offsets, Some((ticket, Purpose::AlterOffsets)));
        Ok(())
    }

    /// Starts to delete the group's offsets for `topics`. Unless this returns an error, the response follows
    /// later.
    ///
    /// Errors: NON_EMPTY_GROUP; COORDINATOR_LOAD_IN_PROGRESS, which clients retry, while a task runs.
    pub fn delete_offsets(
        &mut self,
        context: &mut Context<'_>,
        ticket: Ticket,
        topics: &BTreeSet<TopicId>,
    ) -> Result<(), ErrorCode> {
        if topics.is_empty() && self.waits_only_for_a_task() {
            context.respond(ticket, Response::DeleteStartOffsets(Ok(BTreeSet::new())));
            return Ok(());
        }

        self.delete_states(context, |topic| topics.contains(topic), (ticket, Purpose::DeleteOffsets))
    }

    /// Starts to delete the group, beginning with the state of all its partitions. Unless this returns an
    /// error, the response follows later.
    ///
    /// Errors: NON_EMPTY_GROUP; COORDINATOR_LOAD_IN_PROGRESS, which clients retry, while a task runs.
    pub fn delete(&mut self, context: &mut Context<'_>, ticket: Ticket) -> Result<(), ErrorCode> {
        self.delete_states(context, |_| true, (ticket, Purpose::DeleteGroup))
    }

    /// Ends the running task. Returns whether the group is deleted.
    pub fn states_changed(&mut self, context: &mut Context<'_>, done: Result<(), ErrorCode>) -> bool {
        let Some(Running { change, waiting }) = self.running.take() else { return false };
        // The next heartbeat initializes what is still missing.
        self.knows_topics = false;
        if done.is_ok() {
            self.settle(context, &change);
            self.initialize_added_partitions(context);
        }
        let Some((ticket, purpose)) = waiting else { return false };
        let is_deleted = done.is_ok() && matches!(purpose, Purpose::DeleteGroup);
        if is_deleted {
            self.write_tombstones(context);
        }
        let response = match (purpose, change) {
            (Purpose::DeleteGroup, _) => Response::DeleteGroup(done.err().unwrap_or_default()),
            (_, StateChange::Delete(partitions)) => {
                Response::DeleteStartOffsets(done.map(|()| partitions.into_keys().collect()))
            }
            (_, StateChange::Initialize { .. }) => Response::AlterStartOffsets(done),
        };
        context.respond(ticket, response);
        is_deleted
    }

    /// The share coordinator deletes their state by itself.
    pub fn forget_deleted_topics(&mut self, context: &mut Context<'_>) {
        let image = context.image;
        self.change_states(context, |states| {
            states.unsettled.retain(|topic, _| !image.is_known_as_deleted(*topic));
            Arc::make_mut(&mut states.initialized).retain(|topic, _| !image.is_known_as_deleted(*topic));
            states.copied.retain(|topic| !image.is_known_as_deleted(*topic));
        });
    }

    /// Whether an admin request is running that requires the group to stay empty.
    pub(super) fn must_stay_empty(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.waiting.is_some())
    }

    /// Prepares the topics to which members have subscribed. It initializes their uninitialized partitions,
    /// unless a task is running.
    pub(super) fn initialize_topics(&mut self, context: &mut Context<'_>, names: &BTreeSet<Name>) {
        let image = context.image;
        let topics = || names.iter().filter_map(|name| image.topic(name));
        self.take_over(context, &topics().map(|topic| topic.id).collect());
        let offsets = topics().flat_map(|topic| self.states.missing(topic)).collect();
        self.initialize_if_idle(context, offsets);
    }

    /// Makes the start offsets in `topics` the group's own.
    fn take_over(&mut self, context: &mut Context<'_>, topics: &BTreeSet<TopicId>) {
        self.change_states(context, |states| states.copied.retain(|topic| !topics.contains(topic)));
    }

    /// Initializes the partitions that were added to the group's topics. It does not wait for a member: the
    /// lag must count their records.
    pub fn initialize_added_partitions(&mut self, context: &mut Context<'_>) {
        let image = context.image;
        let topics = self.states.initialized.keys().filter_map(|id| image.topic_by_id(*id));
        let grown = topics.filter(|topic| topic.partition(self.states.first_added(topic.id)).is_some());
        let offsets = grown.flat_map(|topic| self.states.missing(topic)).collect();
        if image.has_share_groups() {
            self.initialize_if_idle(context, offsets);
        }
    }

    fn initialize_if_idle(&mut self, context: &mut Context<'_>, offsets: StartOffsets) {
        if !offsets.is_empty() && self.running.is_none() {
            self.initialize(context, offsets, None);
        }
    }

    fn check_idle(&self) -> Result<(), ErrorCode> {
        if !self.members.is_empty() {
            Err(ErrorCode::NonEmptyGroup)
        } else if self.running.is_some() {
            Err(ErrorCode::CoordinatorLoadInProgress)
        } else {
            Ok(())
        }
    }

    /// Whether a running task is all that keeps the group's offsets from being changed. A request whose
    /// topics were all refused changes nothing, so it need not wait for that task.
    fn waits_only_for_a_task(&self) -> bool {
        self.members.is_empty() && self.running.is_some()
    }

    /// A partition that is initialized stays so: if the task fails, it keeps its start offset or has the new
    /// one.
    fn initialize(
        &mut self,
        context: &mut Context<'_>,
        offsets: StartOffsets,
        waiting: Option<(Ticket, Purpose)>,
    ) {
        self.bump_epoch(context, self.version.metadata_hash, &PARTITIONS_CHANGED);
        self.change_states(context, |states| {
            for &(topic, index) in offsets.keys() {
                if !states.is_initialized(topic, index) {
                    states.unsettled.entry(topic).or_default().insert(index);
                }
            }
        });
        self.start(context, StateChange::Initialize { state_epoch: self.version.epoch, offsets }, waiting);
    }

    fn delete_states(
        &mut self,
        context: &mut Context<'_>,
        is_deleted: impl Fn(&TopicId) -> bool,
        waiting: (Ticket, Purpose),
    ) -> Result<(), ErrorCode> {
        self.check_idle()?;
        self.change_states(context, |states| {
            for (topic, indexes) in
                Arc::make_mut(&mut states.initialized).extract_if(.., |topic, _| is_deleted(topic))
            {
                states.unsettled.entry(topic).or_default().extend(indexes);
            }
        });
        let mut partitions = self.states.unsettled.clone();
        partitions.retain(|topic, _| is_deleted(topic));
        self.start(context, StateChange::Delete(partitions), Some(waiting));
        Ok(())
    }

    fn start(&mut self, context: &mut Context<'_>, change: StateChange, waiting: Option<(Ticket, Purpose)>) {
        context.result.tasks.push((self.group.clone(), change.clone()));
        self.running = Some(Running { change, waiting });
    }

    /// Notes that the share coordinator has made a change.
    fn settle(&mut self, context: &mut Context<'_>, change: &StateChange) {
        self.change_states(context, |states| match change {
            StateChange::Initialize { offsets, .. } => {
                for (topic, index) in offsets.keys() {
                    if states.unsettled.get_mut(topic).is_some_and(|indexes| indexes.remove(index)) {
                        Arc::make_mut(&mut states.initialized).entry(*topic).or_default().insert(*index);
                    }
                }
                states.unsettled.retain(|_, indexes| !indexes.is_empty());
            }
            StateChange::Delete(partitions) => {
                states.unsettled.retain(|topic, _| !partitions.contains_key(topic))
            }
        });
        self.bump_epoch(context, self.version.metadata_hash, &PARTITIONS_CHANGED);
    }

    fn change_states(&mut self, context: &mut Context<'_>, change: impl FnOnce(&mut States)) {
        let mut states = self.states.clone();
        change(&mut states);
        if states == self.states {
            return;
        }
        let listed = |partitions: Partitions| {
            let topics = partitions.into_iter().map(|(id, indexes)| DescribedPartitions {
                id,
                name: context.image.topics.get(&id).map_or("", |topic| topic.name.as_str()).into(),
                partitions: indexes.into_iter().collect(),
            });
            topics.collect()
        };
        let unsettled = listed(states.unsettled);
        let initialized = listed(Arc::unwrap_or_clone(states.initialized));
        let copied = states.copied.into_iter().collect();
        let value = ShareStatesValue { unsettled, initialized, deleting: Vec::new(), copied };
        self.write(context, ShareRecord::States(Some(value)));
    }
}

//! One shard: every group of one partition of `__consumer_offsets`.

mod membership;
mod offset_requests;
mod share_requests;
mod streams_requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::{Millis, Producer, ProducerId, TopicId};
use ketcd_config::GroupConfig;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::{DescribedStreamsGroup, StreamsGroupHeartbeat};
use ketcd_protocol::records::marker::EndMarker;

pub use self::offset_requests::OffsetMove;
use super::classic::{CONSUMER, ClassicGroup};
use super::command::description::{classic_group_not_found, consumer_group_not_found, share_group_refused};
use super::command::{
    AlterStartOffsets, Command, ConsumerGroupHeartbeatResponse, ConsumerHeartbeat, DeleteGroup,
    DeleteStartOffsets, DescribeClassic, DescribeConsumer, DescribeShare, DescribeStreams,
    DescribedConsumerGroup, DescribedGroup, DescribedShareGroup, EndTransaction, FetchedGroup, GroupKind,
    GroupState, Heartbeat, InitializedPartitions, JoinGroup, JoinGroupResponse, LeaveGroup,
    LeaveGroupResponse, List, ListedGroup, MarkerRefusal, Name, OffsetCommit, OffsetDelete,
    OffsetDeleteResponse, OffsetFetch, PartitionErrors, Partitions, Response, ShareGroupHeartbeat,
    StateChange, StoredStates, StreamsHeartbeatResult, SyncGroup, SyncGroupResponse, TransactionOffsetCommit,
    TransactionOffsetCommitResult,
};
use super::consumer::ConsumerGroup;
use super::context::{Context, Ticket};
use super::fencing::Fencing;
use super::heartbeats::Refused;
use super::offsets::{Offsets, STEP_TOMBSTONES_MAX};
use super::rebalances::Rebalances;
use super::records::{ConsumerRecord, Record};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::timers::TimerKey;
use crate::runtime::{Shard, ask};

/// A group of any kind. An id names one group, so it has one kind.
#[derive(Debug)]
// The members hold most of the memory; a box would only add an indirection.
#[allow(clippy::large_enum_variant)]
pub enum Group {
    /// Clients assign. Also used for groups that have only offsets.
    Classic(ClassicGroup),
    /// The server assigns (KIP-848).
    Consumer(ConsumerGroup),
    /// Members share partitions (KIP-932).
    Share(ShareGroup),
    /// The server assigns the tasks of Kafka Streams (KIP-1071).
    Streams(Box<StreamsGroup>),
}

/// The same call for all kinds of groups.
macro_rules! any_kind {
    ($any:expr, $group:ident => $call:expr) => {
        match $any {
            Group::Classic($group) => $call,
            Group::Consumer($group) => $call,
            Group::Share($group) => $call,
            Group::Streams($group) => $call,
        }
    };
}

/// Delay until the next step if one step could not delete everything that is due, so that other requests can
/// run in between.
const SOON_MS: Millis = 1;

/// The groups of one partition of `__consumer_offsets`.
#[derive(Debug, Default)]
pub struct GroupShard {
    groups: BTreeMap<Name, Group>,
    /// Streams groups that a group of another kind has replaced in the log without their tombstones, because
    /// a broker without streams groups wrote it. They are only here until those tombstones are written.
    replaced: BTreeMap<Name, Box<StreamsGroup>>,
    offsets: Offsets,
    /// The image of the last call of `image_changed`.
    seen: Option<ClusterImage>,
}

ask! {
    GroupShard:
    JoinGroup => Join -> JoinGroupResponse;
    SyncGroup => Sync -> SyncGroupResponse;
    Heartbeat => Heartbeat -> ErrorCode;
    LeaveGroup => Leave -> LeaveGroupResponse;
    ConsumerHeartbeat => ConsumerHeartbeat -> ConsumerGroupHeartbeatResponse;
    OffsetCommit => CommitOffsets -> PartitionErrors;
    TransactionOffsetCommit => CommitInTransaction -> TransactionOffsetCommitResult;
    EndTransaction => EndTransaction -> Result<(), MarkerRefusal>;
    OffsetFetch => FetchOffsets -> FetchedGroup;
    OffsetDelete => DeleteOffsets -> OffsetDeleteResponse;
    List => List -> Vec<ListedGroup>;
    DescribeClassic => DescribeClassic.0 -> DescribedGroup;
    DescribeConsumer => DescribeConsumer.0 -> DescribedConsumerGroup;
    DeleteGroup => DeleteGroup.0 -> ErrorCode;
    ShareGroupHeartbeat => ShareHeartbeat -> ConsumerGroupHeartbeatResponse;
    DescribeShare => DescribeShare.0 -> DescribedShareGroup;
    InitializedPartitions => InitializedPartitions.0 -> StoredStates;
    AlterStartOffsets => AlterStartOffsets -> Result<(), ErrorCode>;
    DeleteStartOffsets => DeleteStartOffsets -> Result<BTreeSet<TopicId>, ErrorCode>;
    Box<StreamsGroupHeartbeat> => StreamsHeartbeat -> Box<StreamsHeartbeatResult>;
    DescribeStreams => DescribeStreams.0 -> Box<DescribedStreamsGroup>;
}

impl Shard for GroupShard {
    type Record = Record;
    type Command = Command;
    type Response = Response;
    type Timer = TimerKey;
    type Task = (Name, StateChange);
    type Settings = GroupConfig;

    fn needs_records(command: &Command) -> bool {
        match command {
            // The assignments come from the member that leads the group.
            Command::Sync(sync) => !sync.assignments.is_empty(),
            // A member that joins or leaves.
            Command::ConsumerHeartbeat(heartbeat) => heartbeat.request.epoch <= 0,
            Command::ShareHeartbeat(heartbeat) => heartbeat.epoch <= 0,
            Command::StreamsHeartbeat(heartbeat) => heartbeat.epoch <= 0,
            Command::Join(_)
            | Command::Leave(_)
            | Command::CommitOffsets(_)
            | Command::CommitInTransaction(_)
            | Command::EndTransaction(_)
            | Command::DeleteOffsets(_)
            | Command::DeleteGroup(_)
            | Command::AlterStartOffsets(_)
            | Command::DeleteStartOffsets(_)
            | Command::StatesChanged(..) => true,
            Command::Heartbeat(_)
            | Command::FetchOffsets(_)
            | Command::List(_)
            | Command::DescribeClassic(_)
            | Command::DescribeConsumer(_)
            | Command::DescribeShare(_)
            | Command::DescribeStreams(_)
            | Command::InitializedPartitions(_) => false,
        }
    }

    fn replay(&mut self, record: Record, transaction: Option<Producer>) {
        match record {
            Record::OffsetCommit { group, topic, partition, value } => {
                self.offsets.replay(&group, &topic, partition, value, transaction);
            }
            Record::Group { group, value: Some(value) } => {
                self.replace(group.clone(), Group::Classic(ClassicGroup::replayed(group, value)));
            }
            Record::Group { group, value: None } => {
                if matches!(self.groups.get(&group), Some(Group::Classic(_))) {
                    self.groups.remove(&group);
                }
            }
            Record::Share { group, record } => self.replay_share(group, record),
            Record::Streams { group, record } => self.replay_streams(group, record),
            Record::Consumer { group: name, record } => match self.groups.get_mut(&name) {
                Some(Group::Consumer(_)) if record == ConsumerRecord::Group(None) => {
                    self.groups.remove(&name);
                }
                Some(Group::Consumer(group)) => group.apply(&record),
                // Compaction may keep a tombstone longer than the records that it deletes.
                _ if record.is_tombstone() => {}
                _ => {
                    let group = ConsumerGroup::replayed(name.clone(), &record);
                    self.replace(name, Group::Consumer(group));
                }
            },
        }
    }

    fn replay_marker(&mut self, producer: ProducerId, marker: EndMarker) {
        self.offsets.replay_marker(producer, marker);
    }

    /// Starts the sessions and creates the groups that have only offsets.
    fn loaded(&mut self, context: &mut Context<'_>) {
        for group in self.offsets.groups() {
            self.add_group_of_offsets(context, &group);
        }
        set_next_expiry(context, false);
        for group in self.groups.values_mut() {
            any_kind!(group, group => group.loaded(context));
        }
    }

    fn step(&mut self, context: &mut Context<'_>, ticket: Ticket, command: Command) {
        let response = match command {
            Command::Join(request) => return self.join(context, request, ticket),
            Command::Sync(request) => match self.groups.get_mut(&request.group) {
                Some(Group::Classic(group)) => return group.sync(context, request, ticket),
                Some(Group::Consumer(group)) => Response::Sync(group.sync(context, request)),
                Some(Group::Share(_) | Group::Streams(_)) | None => {
                    Response::Sync(SyncGroupResponse::with_error(ErrorCode::UnknownMemberId))
                }
            },
            Command::Heartbeat(request) => {
                let checked = match self.groups.get_mut(&request.group) {
                    Some(Group::Classic(group)) => group.heartbeat(context, &request),
                    Some(Group::Consumer(group)) => group.heartbeat_classic(context, &request),
                    Some(Group::Share(_) | Group::Streams(_)) | None => Err(ErrorCode::UnknownMemberId),
                };
                Response::Heartbeat(checked.err().unwrap_or_default())
            }
            Command::Leave(request) => Response::Leave(self.leave(context, &request)),
            Command::ConsumerHeartbeat(heartbeat) => {
                Response::ConsumerHeartbeat(self.consumer_heartbeat(context, &heartbeat))
            }
            Command::CommitOffsets(request) => Response::CommitOffsets(self.commit(context, &request)),
            Command::CommitInTransaction(request) => {
                Response::CommitInTransaction(self.commit_in_transaction(context, &request))
            }
            Command::EndTransaction(request) => {
                Response::EndTransaction(self.offsets.end_transaction(context, &request))
            }
            Command::FetchOffsets(request) => Response::FetchOffsets(self.fetch_offsets(context, &request)),
            Command::DeleteOffsets(request) => {
                Response::DeleteOffsets(self.delete_offsets(context, &request))
            }
            Command::List(_) => Response::List(self.listed().collect()),
            Command::DescribeClassic(name) => Response::DescribeClassic(match self.groups.get(&name) {
                Some(Group::Classic(group)) => group.described(),
                Some(_) => classic_group_not_found(&name, format!("Group {name} is not a classic group.")),
                None => classic_group_not_found(&name, format!("Group {name} not found.")),
            }),
            Command::DescribeConsumer(name) => Response::DescribeConsumer(match self.groups.get(&name) {
                Some(Group::Consumer(group)) => group.described(context),
                Some(_) => consumer_group_not_found(&name, format!("Group {name} is not a consumer group.")),
                None => consumer_group_not_found(&name, format!("Group {name} not found.")),
            }),
            Command::DeleteGroup(name) => {
                match self.share_group(&name).map(|group| group.delete(context, ticket)) {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => Response::DeleteGroup(error),
                    Err(_) => Response::DeleteGroup(self.delete_group(context, &name)),
                }
            }
            Command::ShareHeartbeat(request) => Response::ShareHeartbeat(
                self.share_heartbeat(context, &request).unwrap_or_else(Refused::into_response),
            ),
            Command::DescribeShare(name) => Response::DescribeShare(match self.share_group(&name) {
                Ok(group) => group.described(context.image),
                Err(refused) => share_group_refused(&name, refused),
            }),
            Command::InitializedPartitions(name) => Response::InitializedPartitions(
                self.share_group(&name).map(|group| group.stored_states()).unwrap_or_default(),
            ),
            Command::AlterStartOffsets(request) => match self.alter_start_offsets(context, ticket, request) {
                Ok(()) => return,
                Err(error) => Response::AlterStartOffsets(Err(error)),
            },
            Command::DeleteStartOffsets(request) => {
                let group = self.share_group(&request.group).map_err(ErrorCode::from);
                match group.and_then(|group| group.delete_offsets(context, ticket, &request.topics)) {
                    Ok(()) => return,
                    Err(error) => Response::DeleteStartOffsets(Err(error)),
                }
            }
            Command::StreamsHeartbeat(request) => {
                Response::StreamsHeartbeat(Box::new(self.streams_heartbeat(context, &request)))
            }
            Command::DescribeStreams(name) => {
                Response::DescribeStreams(Box::new(self.describe_streams(context, name)))
            }
            Command::StatesChanged(name, done) => return self.states_changed(context, &name, done),
        };
        context.respond(ticket, response);
    }

    fn on_timer(&mut self, context: &mut Context<'_>, timer: TimerKey) {
        match &timer {
            TimerKey::Expiry => {
                let more = self.offsets.forget_deleted_topics(context) || self.expire(context);
                set_next_expiry(context, more);
            }
            TimerKey::Join(name)
            | TimerKey::Sync(name)
            | TimerKey::Session(name, _)
            | TimerKey::PendingMember(name, _)
            | TimerKey::ConsumerSession(name, _)
            | TimerKey::ConsumerRebalance(name, _)
            | TimerKey::Assignment(name)
            | TimerKey::ConsumerClassic(name, _)
            | TimerKey::ShareSession(name, _)
            | TimerKey::StreamsSession(name, _)
            | TimerKey::StreamsRebalance(name, _) => {
                if let Some(group) = self.groups.get_mut(name) {
                    any_kind!(group, group => group.on_timer(context, &timer));
                }
                self.settle(context, name);
            }
        }
    }

    /// Topics may have been created, grown or deleted.
    fn image_changed(&mut self, context: &mut Context<'_>) {
        // This is the first step after a load that may write records.
        for group in std::mem::take(&mut self.replaced).into_values() {
            group.write_tombstones(context);
        }

        let seen = self.seen.replace(context.image.clone());
        let has_lost_topics = seen.is_none_or(|seen| context.image.has_lost_topics(&seen));
        if has_lost_topics && self.offsets.forget_deleted_topics(context) {
            set_next_expiry(context, true);
        }
        for group in self.groups.values_mut() {
            match group {
                Group::Classic(_) => {}
                Group::Consumer(group) => group.image_changed(),
                Group::Streams(group) => group.image_changed(),
                Group::Share(group) => {
                    group.image_changed();
                    if has_lost_topics {
                        group.forget_deleted_topics(context);
                    }
                    group.initialize_added_partitions(context);
                }
            }
        }
    }
}

impl GroupShard {
    /// Every group.
    pub fn listed(&self) -> impl Iterator<Item = ListedGroup> + '_ {
        self.groups.iter().map(|(name, group)| group.listed(name))
    }

    /// Returns the rebalances of a group, if it exists.
    pub fn rebalances_of(&self, group: &str) -> Option<&Rebalances> {
        self.groups.get(group).map(|group| any_kind!(group, group => &group.rebalances))
    }

    /// Counts the rebalances of each group that has had one.
    pub fn rebalance_counts(&self) -> impl Iterator<Item = (Name, u64)> + '_ {
        let counts =
            self.groups.iter().map(|(name, group)| (name, any_kind!(group, it => it.rebalances.count)));
        counts.filter(|(_, count)| *count > 0).map(|(name, count)| (name.clone(), count))
    }

    /// The initialized partitions of each share group.
    pub fn share_partitions(&self) -> impl Iterator<Item = (Name, Arc<Partitions>)> + '_ {
        self.groups.iter().filter_map(|(name, group)| match group {
            Group::Share(group) => Some((name.clone(), Arc::clone(group.initialized()))),
            _ => None,
        })
    }

    /// The committed offsets of all groups, for the lag metrics.
    pub const fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    /// Adds a group that a record of the log begins.
    fn replace(&mut self, name: Name, group: Group) {
        if let Some(Group::Streams(replaced)) = self.groups.insert(name.clone(), group) {
            self.replaced.insert(name, replaced);
        }
    }

    fn delete_group(&mut self, context: &mut Context<'_>, name: &Name) -> ErrorCode {
        let Some(group) = self.groups.get_mut(name) else { return ErrorCode::GroupIdNotFound };
        if group.state() != GroupState::Empty {
            return ErrorCode::NonEmptyGroup;
        }
        // The group's own tombstones come last: until they are in the log, the deletion can be repeated.
        self.offsets.delete_group(context, name);
        any_kind!(group, group => group.write_tombstones(context));
        self.groups.remove(name);
        ErrorCode::None
    }

    /// Deletes expired offsets, and groups that have nothing left. Returns whether some are left for the next
    /// step.
    fn expire(&mut self, context: &mut Context<'_>) -> bool {
        let mut gone = Vec::new();
        let mut is_full = false;
        for (name, group) in &mut self.groups {
            let offset_expiration = match group {
                Group::Classic(group) => group.offset_expiration(),
                Group::Consumer(group) => group.offset_expiration(),
                Group::Streams(group) => group.offset_expiration(),
                Group::Share(_) => continue,
            };
            let none_left = self.offsets.expire(context, name, offset_expiration, |topic| group.reads(topic));
            if none_left && group.state() == GroupState::Empty {
                any_kind!(group, group => group.write_tombstones(context));
                gone.push(name.clone());
            }
            is_full = context.result.records.len() >= STEP_TOMBSTONES_MAX;
            if is_full {
                break;
            }
        }
        for name in gone {
            self.groups.remove(&name);
        }
        is_full
    }
}

impl Group {
    /// Its entry in ListGroups.
    pub fn listed(&self, name: &Name) -> ListedGroup {
        let (protocol_type, kind) = match self {
            Self::Classic(group) => (group.protocol_type(), GroupKind::Classic),
            Self::Consumer(_) => (CONSUMER.into(), GroupKind::Consumer),
            Self::Share(_) => (GroupKind::Share.name().into(), GroupKind::Share),
            Self::Streams(_) => (GroupKind::Streams.name().into(), GroupKind::Streams),
        };
        ListedGroup { group: name.clone(), protocol_type, state: self.state(), kind }
    }

    pub fn state(&self) -> GroupState {
        any_kind!(self, group => group.state())
    }

    /// Whether a member subscribes to `topic`, so that its offsets are in use.
    pub fn reads(&self, topic: &str) -> bool {
        any_kind!(self, group => group.reads(topic))
    }

    /// The checks of its commits, if its members have epochs of their own.
    fn fencing(&self) -> Option<&dyn Fencing> {
        match self {
            Self::Consumer(group) => Some(group),
            Self::Streams(group) => Some(&**group),
            Self::Classic(_) | Self::Share(_) => None,
        }
    }
}

/// Sets the deadline for the next search for expired offsets, which is soon if the last step left some.
fn set_next_expiry(context: &mut Context<'_>, more: bool) {
    let wait_ms = if more { SOON_MS } else { context.settings.offsets_retention_check_interval_ms };
    context.timers.set(TimerKey::Expiry, context.now.moment.plus_ms(wait_ms));
}

#[cfg(test)]
mod tests;

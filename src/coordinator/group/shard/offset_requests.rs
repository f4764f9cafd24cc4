//! Requests for committed offsets: check the group and the member, then change or read the offsets.

use ketcd_protocol::error::ErrorCode;

use super::{Group, GroupShard};
use crate::group::classic::ClassicGroup;
use crate::group::command::{
    CommitPartition, CommitTopic, FetchedGroup, Name, OffsetCommit, OffsetDelete, OffsetDeleteResponse,
    OffsetFetch, PartitionError, PartitionErrors, TransactionOffsetCommit, TransactionOffsetCommitResult,
};
use crate::group::context::Context;

/// What a commit does to the offset of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetMove {
    pub topic: Name,
    pub partition: i32,
    /// It is `None` if the group has no offset for the partition.
    pub from: Option<i64>,
    pub to: i64,
}

impl GroupShard {
    /// Lists the offsets that `commit` would change. Copies from a mirror's source do not count.
    pub fn moves(&self, commit: &OffsetCommit) -> impl Iterator<Item = OffsetMove> {
        let all = commit.topics.iter().flat_map(move |topic| {
            topic.partitions.iter().filter(|it| !it.is_copy()).map(move |it| OffsetMove {
                topic: topic.name.clone(),
                partition: it.index,
                from: self.offsets.committed(&commit.group, &topic.name, it.index),
                to: it.offset,
            })
        });
        all.filter(|it| it.from != Some(it.to))
    }

    /// Whether a group has had members. Otherwise its consumers choose their partitions themselves.
    pub fn has_had_members(&self, group: &str) -> bool {
        match self.groups.get(group) {
            Some(Group::Classic(group)) => !group.protocol_type().is_empty(),
            other => other.is_some(),
        }
    }

    /// The member is checked in the same step that writes the offsets, so that a fenced member cannot commit
    /// (rule G1).
    pub(super) fn commit(&mut self, context: &mut Context<'_>, request: &OffsetCommit) -> PartitionErrors {
        let checked = match self.groups.get_mut(&request.group) {
            _ if is_too_large(context, request) => Err(ErrorCode::InvalidCommitOffsetSize),
            Some(Group::Classic(group)) => group.check_commit(context, request),
            Some(group) => {
                group.fencing().map_or(Err(ErrorCode::GroupIdNotFound), |it| it.check_commit(request))
            }
            None if request.generation < 0 => Ok(()),
            None if request.knows_stale_epoch => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        };
        if let Err(code) = checked {
            return refused(request, code);
        }
        let fencing = self.groups.get(&request.group).and_then(Group::fencing);
        let response = self.offsets.commit(context, request, |topic, partition| {
            fencing.map_or(ErrorCode::None, |group| group.check_partition(request, topic, partition))
        });
        self.add_group_of_offsets(context, &request.group);
        response
    }

    /// Writes offsets that take effect once their transaction is committed. The member is checked in the same
    /// step that writes the offsets, so that a fenced member cannot commit.
    pub(super) fn commit_in_transaction(
        &mut self,
        context: &mut Context<'_>,
        request: &TransactionOffsetCommit,
    ) -> TransactionOffsetCommitResult {
        let TransactionOffsetCommit { commit, producer, verification } = request;
        let checked = match self.offsets.verify(*producer, *verification) {
            Ok(Some(number)) => return TransactionOffsetCommitResult::Unverified(number),
            Ok(None) => self.check_in_transaction(context, commit),
            Err(code) => Err(code),
        };
        TransactionOffsetCommitResult::Done(match checked {
            Ok(()) => {
                let response = self.offsets.commit_in_transaction(context, commit, *producer);
                self.add_group_of_offsets(context, &commit.group);
                response
            }
            Err(code) => refused(commit, code),
        })
    }

    /// Whether the member may commit in a transaction
    /// (`OffsetMetadataManager.validateTransactionalOffsetCommit`).
    fn check_in_transaction(&self, context: &Context<'_>, request: &OffsetCommit) -> Result<(), ErrorCode> {
        match self.groups.get(&request.group) {
            _ if is_too_large(context, request) => Err(ErrorCode::InvalidCommitOffsetSize),
            Some(Group::Classic(group)) => group.check_commit_in_transaction(request),
            Some(group) => {
                group.fencing().ok_or(ErrorCode::GroupIdNotFound)?.check_commit_in_transaction(request)
            }
            None if request.generation < 0 => Ok(()),
            None if request.knows_stale_epoch => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// Creates a group that has only offsets. It needs no record: a replay of its offsets creates it again.
    pub(super) fn add_group_of_offsets(&mut self, context: &Context<'_>, name: &Name) {
        if !self.groups.contains_key(name) && self.offsets.has_group(name) {
            self.groups.insert(name.clone(), Group::Classic(ClassicGroup::new(name.clone(), context.now)));
        }
    }

    /// An unknown group has no offsets. That is no error, whichever member the request contains
    /// (`OffsetMetadataManager.fetchOffsets`). A classic group ignores the member too.
    pub(super) fn fetch_offsets(&self, context: &Context<'_>, request: &OffsetFetch) -> FetchedGroup {
        let fencing = self.groups.get(&request.group).and_then(Group::fencing);
        let error = fencing.map_or(ErrorCode::None, |group| group.check_fetch(request));
        let fetched = || self.offsets.fetch(context.image, request);
        let mut topics = if error == ErrorCode::None { fetched() } else { Vec::new() };
        if request.wants_origins {
            self.offsets.add_origins(context, &request.group, &mut topics);
        }
        FetchedGroup { group: request.group.clone(), topics, error }
    }

    pub(super) fn delete_offsets(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetDelete,
    ) -> OffsetDeleteResponse {
        let Some(group) = self.groups.get(&request.group).filter(|it| !matches!(it, Group::Share(_))) else {
            return OffsetDeleteResponse::with_error(ErrorCode::GroupIdNotFound);
        };
        if let Group::Classic(classic) = group
            && !classic.knows_its_topics()
        {
            return OffsetDeleteResponse::with_error(ErrorCode::NonEmptyGroup);
        }
        let topics = self.offsets.delete(context, request, |topic| group.reads(topic));
        OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
    }
}

fn is_too_large(context: &Context<'_>, request: &OffsetCommit) -> bool {
    record_bytes_max(request) > context.batch_bytes_max
}

/// Maximum overhead of an offset record beside its names and metadata.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// Maximum size of the records of a commit: the request contains a topic name once, but each record repeats
/// it.
fn record_bytes_max(commit: &OffsetCommit) -> usize {
    let topics = commit.topics.iter().map(|topic| {
        let each = RECORD_OVERHEAD_BYTES + commit.group.len() + topic.name.len();
        let metadata = topic.partitions.iter().filter_map(|partition| partition.metadata.as_ref());
        let metadata: usize = metadata.map(|metadata| metadata.len()).sum();
        each.saturating_mul(topic.partitions.len()).saturating_add(metadata)
    });
    topics.fold(0, usize::saturating_add)
}

/// The response to a commit of which nothing was written.
fn refused(request: &OffsetCommit, error: ErrorCode) -> PartitionErrors {
    let refused = |one: &CommitPartition| PartitionError { index: one.index, error };
    let partitions = |topic: &CommitTopic| topic.partitions.iter().map(refused).collect();
    request.topics.iter().map(|topic| (topic.name.clone(), partitions(topic))).collect()
}

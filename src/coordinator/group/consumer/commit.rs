//! Whether a member may commit or fetch offsets.
//!
//! A commit may have an older epoch, because the member has not received its new one yet. It may then commit
//! partitions that it has owned since that epoch. A zombie, whose partitions now belong to others, is
//! refused.

use ketcd_base::types::TopicId;
use ketcd_protocol::error::ErrorCode;

use super::ConsumerGroup;
use super::member::{Member, Owned};
use crate::group::command::{CommitTopic, OffsetCommit, OffsetFetch};

impl ConsumerGroup {
    /// Whether the commit is allowed, apart from the checks per partition.
    ///
    /// Errors: UNKNOWN_MEMBER_ID; for an epoch that is too new STALE_MEMBER_EPOCH, or ILLEGAL_GENERATION for
    /// a classic member; UNSUPPORTED_VERSION if the response would be STALE_MEMBER_EPOCH but the request
    /// version does not support it.
    pub fn check_commit(&self, request: &OffsetCommit) -> Result<(), ErrorCode> {
        if self.is_admin_commit(request) {
            return Ok(());
        }
        let member = self.members.get(&request.member).ok_or(ErrorCode::UnknownMemberId)?;
        if !member.is_classic() && !request.knows_stale_epoch {
            return Err(ErrorCode::UnsupportedVersion);
        }
        if request.generation > member.current.epoch {
            return Err(stale(member));
        }
        Ok(())
    }

    /// Whether one partition of an allowed commit may be written: with an old epoch, only if the member has
    /// owned it since then.
    pub fn check_partition(&self, request: &OffsetCommit, topic: TopicId, partition: i32) -> ErrorCode {
        if self.is_admin_commit(request) {
            return ErrorCode::None;
        }
        let Some(member) = self.members.get(&request.member) else { return ErrorCode::UnknownMemberId };
        let current = &member.current;
        if request.generation == current.epoch {
            return ErrorCode::None;
        }
        let epoch = |owned: &Owned| owned.get(&topic)?.get(&partition).copied();
        match epoch(&current.assigned).or_else(|| epoch(&current.pending)) {
            Some(assignment_epoch) if request.generation >= assignment_epoch => ErrorCode::None,
            _ => stale(member),
        }
    }

    /// Whether a commit in a transaction is allowed, with all its partitions. Producers of old versions do
    /// not send the member.
    ///
    /// Errors: UNKNOWN_MEMBER_ID. A wrong epoch gives STALE_MEMBER_EPOCH, or ILLEGAL_GENERATION if the member
    /// is a classic member or the request version does not support STALE_MEMBER_EPOCH.
    pub fn check_commit_in_transaction(&self, request: &OffsetCommit) -> Result<(), ErrorCode> {
        let is_anonymous =
            request.generation == -1 && request.member.is_empty() && request.instance.is_none();
        if is_anonymous || self.is_admin_commit(request) {
            return Ok(());
        }
        let member = self.members.get(&request.member).ok_or(ErrorCode::UnknownMemberId)?;
        let may_commit = |topic: &CommitTopic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|one| self.check_partition(request, topic.id, one.index) == ErrorCode::None)
        };
        if request.generation > member.current.epoch || !request.topics.iter().all(may_commit) {
            return Err(if request.knows_stale_epoch { stale(member) } else { ErrorCode::IllegalGeneration });
        }
        Ok(())
    }

    /// Whether the requesting member may fetch the offsets.
    pub fn check_fetch(&self, request: &OffsetFetch) -> ErrorCode {
        if request.member.is_none() && request.epoch < 0 {
            return ErrorCode::None;
        }
        match request.member.as_ref().and_then(|member| self.members.get(member)) {
            None => ErrorCode::UnknownMemberId,
            Some(member) if member.current.epoch != request.epoch => stale(member),
            Some(_) => ErrorCode::None,
        }
    }

    /// A commit without a member to a group without members: an admin tool sets the offsets.
    fn is_admin_commit(&self, request: &OffsetCommit) -> bool {
        request.generation < 0 && self.members.is_empty()
    }
}

/// The error for a wrong epoch in the member's protocol.
const fn stale(member: &Member) -> ErrorCode {
    if member.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}

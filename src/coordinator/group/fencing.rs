//! Whether a member of a consumer group or a streams group may commit or fetch offsets.
//!
//! A commit may have an older epoch, because the member has not received its new one yet. It may then commit
//! partitions that it has owned since that epoch. A zombie, whose partitions now belong to others, is
//! refused.

use ketcd_protocol::error::ErrorCode;

use super::command::{CommitTopic, OffsetCommit, OffsetFetch};

/// A member that commits or fetches offsets.
#[derive(Debug, Clone, Copy)]
pub(super) struct Committer {
    pub(super) epoch: i32,
    /// Whether it uses the classic protocol, in which its epoch is a generation.
    pub(super) is_classic: bool,
}

impl Committer {
    /// The error for a wrong epoch in the member's protocol.
    const fn stale(self) -> ErrorCode {
        if self.is_classic { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
    }
}

/// A group whose members have epochs of their own.
pub(super) trait Fencing {
    fn has_members(&self) -> bool;

    fn committer(&self, member: &str) -> Option<Committer>;

    /// The epoch since which `member` owns a partition, also if it is revoking that partition.
    fn owned_since(&self, member: &str, topic: &CommitTopic, partition: i32) -> Option<i32>;
}

impl dyn Fencing + '_ {
    /// Whether the commit is allowed, apart from the checks per partition.
    ///
    /// Errors: UNKNOWN_MEMBER_ID; for an epoch that is too new STALE_MEMBER_EPOCH, or ILLEGAL_GENERATION for
    /// a classic member; UNSUPPORTED_VERSION if the response would be STALE_MEMBER_EPOCH but the request
    /// version does not support it.
    pub(super) fn check_commit(&self, request: &OffsetCommit) -> Result<(), ErrorCode> {
        if self.is_admin_commit(request) {
            return Ok(());
        }
        let member = self.committer(&request.member).ok_or(ErrorCode::UnknownMemberId)?;
        if !member.is_classic && !request.knows_stale_epoch {
            return Err(ErrorCode::UnsupportedVersion);
        }
        if request.generation > member.epoch {
            return Err(member.stale());
        }
        Ok(())
    }

    /// Whether one partition of an allowed commit may be written: with an old epoch, only if the member has
    /// owned it since then.
    pub(super) fn check_partition(
        &self,
        request: &OffsetCommit,
        topic: &CommitTopic,
        index: i32,
    ) -> ErrorCode {
        if self.is_admin_commit(request) {
            return ErrorCode::None;
        }
        let Some(member) = self.committer(&request.member) else { return ErrorCode::UnknownMemberId };
        let may_commit = request.generation == member.epoch
            || self
                .owned_since(&request.member, topic, index)
                .is_some_and(|since| request.generation >= since);
        if may_commit { ErrorCode::None } else { member.stale() }
    }

    /// Whether a commit in a transaction is allowed, with all its partitions. Producers of old versions do
    /// not send the member.
    ///
    /// Errors: UNKNOWN_MEMBER_ID. A wrong epoch gives STALE_MEMBER_EPOCH, or ILLEGAL_GENERATION if the member
    /// is a classic member or the request version does not support STALE_MEMBER_EPOCH.
    pub(super) fn check_commit_in_transaction(&self, request: &OffsetCommit) -> Result<(), ErrorCode> {
        let is_anonymous =
            request.generation == -1 && request.member.is_empty() && request.instance.is_none();
        if is_anonymous || self.is_admin_commit(request) {
            return Ok(());
        }
        let member = self.committer(&request.member).ok_or(ErrorCode::UnknownMemberId)?;
        let may_commit = |topic: &CommitTopic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|one| self.check_partition(request, topic, one.index) == ErrorCode::None)
        };
        if request.generation > member.epoch || !request.topics.iter().all(may_commit) {
            return Err(if request.knows_stale_epoch {
                member.stale()
            } else {
                ErrorCode::IllegalGeneration
            });
        }
        Ok(())
    }

    /// Whether the requesting member may fetch the offsets.
    pub(super) fn check_fetch(&self, request: &OffsetFetch) -> ErrorCode {
        if request.member.is_none() && request.epoch < 0 {
            return ErrorCode::None;
        }
        match request.member.as_ref().and_then(|member| self.committer(member)) {
            None => ErrorCode::UnknownMemberId,
            Some(member) if member.epoch != request.epoch => member.stale(),
            Some(_) => ErrorCode::None,
        }
    }

    /// A commit without a member to a group without members: an admin tool sets the offsets.
    fn is_admin_commit(&self, request: &OffsetCommit) -> bool {
        request.generation < 0 && !self.has_members()
    }
}

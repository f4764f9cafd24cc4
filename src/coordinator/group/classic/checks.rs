//! Checks of a classic group for offset commits, offset fetches, deletions and descriptions.

use ketcd_protocol::error::ErrorCode;

use super::{CONSUMER, ClassicGroup, Phase};
use crate::group::command::{DescribedGroup, DescribedMember, Name, OffsetCommit};
use crate::group::context::Context;
use crate::group::offsets::OffsetExpiration;

impl ClassicGroup {
    /// Whether the commit is allowed (Kafka's `validateOffsetCommit`). A member's commit also renews its
    /// session.
    pub fn check_commit(
        &mut self,
        context: &mut Context<'_>,
        request: &OffsetCommit,
    ) -> Result<(), ErrorCode> {
        if request.generation < 0 && self.phase == Phase::Empty {
            // An admin client, or a consumer with manual assignment: allowed while the group has no members.
            return Ok(());
        }
        if request.generation < 0 && request.member.is_empty() && request.instance.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.check_committer(request)?;
        if matches!(self.phase, Phase::Completing { .. }) {
            // The member has joined this generation but must sync before it commits.
            return Err(ErrorCode::RebalanceInProgress);
        }
        self.arm_session(context, &request.member);
        Ok(())
    }

    /// Whether a commit in a transaction is allowed. Producers of old versions do not send the member.
    pub fn check_commit_in_transaction(&self, request: &OffsetCommit) -> Result<(), ErrorCode> {
        let is_anonymous = request.member.is_empty() && request.instance.is_none();
        if request.generation < 0 && (is_anonymous || self.phase == Phase::Empty) {
            return Ok(());
        }
        self.check_committer(request)
    }

    fn check_committer(&self, request: &OffsetCommit) -> Result<(), ErrorCode> {
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)
    }

    /// Whether the subscribed topics are known. They are not if the members are not consumers.
    pub fn knows_its_topics(&self) -> bool {
        self.phase == Phase::Empty || self.has_consumers()
    }

    fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether a member subscribes to `topic`; true for every topic if the consumer metadata cannot be
    /// parsed.
    pub fn reads(&self, topic: &str) -> bool {
        self.topics.as_ref().map_or_else(|| self.has_consumers(), |topics| topics.contains(topic))
    }

    /// When the offsets of the group start to expire (KIP-211; Kafka's `offsetExpirationCondition`).
    pub fn offset_expiration(&self) -> OffsetExpiration {
        match (&self.protocol_type, &self.phase) {
            // The group never had members: a consumer with manual assignment, whose only activity is its
            // commits.
            (None, _) => OffsetExpiration::SinceCommit,
            (Some(_), Phase::Empty) => {
                self.since.map_or(OffsetExpiration::SinceCommit, OffsetExpiration::Since)
            }
            (Some(_), Phase::Stable { .. }) if self.has_consumers() && self.topics.is_some() => {
                OffsetExpiration::SinceCommit
            }
            (Some(_), _) => OffsetExpiration::InUse,
        }
    }

    /// For DescribeGroups. Contains protocol and metadata only if the group is stable.
    pub fn described(&self) -> DescribedGroup {
        let is_stable = matches!(self.phase, Phase::Stable { .. });
        let chosen = if is_stable { self.protocol.as_deref() } else { None };
        let members = self.members.iter().map(|(id, member)| DescribedMember {
            member: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: member.metadata(chosen),
            assignment: member.assignment.clone(),
        });
        DescribedGroup {
            group: self.group.clone(),
            state: self.state().name().into(),
            protocol_type: self.protocol_type(),
            protocol: chosen.map(Name::from).unwrap_or_default(),
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }
}

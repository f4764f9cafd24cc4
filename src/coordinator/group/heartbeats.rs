//! Code common to consumer groups, share groups and streams groups: the coordinator assigns their work, and
//! members only send heartbeats.

use ketcd_base::types::Millis;
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;

use super::command::{
    ConsumerGroupHeartbeatResponse, DescribedAssignment, DescribedPartitions, GroupKind, Name, Partitions,
};
use super::context::Context;
use super::offsets::OffsetExpiration;

/// Minimum time for which a new coordinator keeps the offsets of an empty group.
const KEPT_AFTER_LOAD_MS: Millis = 3_600_000;

/// The error and the message of a refused request.
#[derive(Debug)]
pub struct Refused {
    pub error: ErrorCode,
    pub message: String,
}

impl Refused {
    pub fn new(error: ErrorCode, message: impl Into<String>) -> Self {
        Self { error, message: message.into() }
    }

    pub fn into_response(self) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse {
            error: self.error,
            message: Some(self.message),
            ..ConsumerGroupHeartbeatResponse::default()
        }
    }
}

/// The responses to classic members have no message.
impl From<Refused> for ErrorCode {
    fn from(refused: Refused) -> Self {
        refused.error
    }
}

/// The error for a `member` that is not in `group`, which may not exist.
pub fn unknown_member(member: &str, group: &str) -> Refused {
    let message = format!("Member {member} is not a member of group {group}.");
    Refused::new(ErrorCode::UnknownMemberId, message)
}

/// The error for a new member of a group that has `max` members.
pub fn group_is_full(kind: GroupKind, max: usize) -> Refused {
    let message = format!("The {} group has reached its maximum capacity of {max} members.", kind.name());
    Refused::new(ErrorCode::GroupMaxSizeReached, message)
}

/// Refuses a heartbeat with a blank name.
pub fn check_names(group: &str, instance: Option<&str>, rack: Option<&str>) -> Result<(), Refused> {
    let names = [("GroupId", Some(group)), ("InstanceId", instance), ("RackId", rack)];
    match names.into_iter().find(|(_, name)| name.is_some_and(|name| name.trim().is_empty())) {
        Some((field, _)) => Err(Refused::new(ErrorCode::InvalidRequest, format!("{field} can't be empty."))),
        None => Ok(()),
    }
}

/// When the offsets of a group start to expire. `empty_since` is the time at which its last member left.
pub const fn offset_expiration(has_members: bool, empty_since: Millis) -> OffsetExpiration {
    if has_members { OffsetExpiration::SinceCommit } else { OffsetExpiration::Since(empty_since) }
}

/// The time from which the offsets of a group expire if it is loaded without members. A new coordinator does
/// not know when the last member left, and offsets must expire although coordinators change every day.
pub fn empty_since_after_load(context: &Context<'_>) -> Millis {
    let expired = context.settings.offsets_retention_ms.saturating_sub(KEPT_AFTER_LOAD_MS).max(0);
    context.now.wall_ms.saturating_sub(expired)
}

/// Topic names sorted and without duplicates.
pub fn sorted_names(mut names: Vec<Name>) -> Vec<Name> {
    names.sort_unstable();
    names.dedup();
    names
}

/// With topic names. Topics that do not exist any more are left out.
pub fn named(image: &ClusterImage, partitions: &Partitions) -> DescribedAssignment {
    let named = partitions.iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(*id)?;
        let name = topic.name.as_str().into();
        let partitions = partitions.iter().copied().collect();
        Some(DescribedPartitions { id: *id, name, partitions })
    });
    DescribedAssignment { topics: named.collect() }
}

/// The heartbeat interval of a member that is about to get another assignment: a tenth of the configured one,
/// but at least 100 ms. Kafka always returns the configured one.
pub fn short_interval(interval_ms: i32) -> i32 {
    (interval_ms / 10).max(100).min(interval_ms)
}

/// Time until the next target may be computed (KIP-1263). `assigned_at`: when the last one was; 0 if that is
/// not known.
pub fn assignment_wait_ms(wall_ms: Millis, assigned_at: Millis, interval_ms: i32) -> Millis {
    let passed_ms = wall_ms.saturating_sub(assigned_at);
    // A wall clock that was set back must not delay the group.
    if assigned_at == 0 || passed_ms < 0 { 0 } else { (Millis::from(interval_ms) - passed_ms).max(0) }
}

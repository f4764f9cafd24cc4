//! The static members of a consumer group or a streams group (KIP-345).

use std::collections::BTreeMap;

use ketcd_protocol::error::ErrorCode;

use super::command::Name;
use super::heartbeats::Refused;

/// The member id of each instance id.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StaticMembers(BTreeMap<Name, Name>);

impl StaticMembers {
    /// Notes the instance id of `member`, if it has one.
    pub(super) fn add(&mut self, instance: Option<&Name>, member: &Name) {
        self.0.extend(instance.map(|instance| (instance.clone(), member.clone())));
    }

    /// Forgets the instance id of `member`, unless another member has taken it.
    pub(super) fn remove(&mut self, instance: Option<&Name>, member: &Name) {
        if let Some(instance) = instance
            && self.owner(instance) == Some(member)
        {
            self.0.remove(instance);
        }
    }

    pub(super) fn owner(&self, instance: &str) -> Option<&Name> {
        self.0.get(instance)
    }

    /// Checks that the member with this instance id is `member`.
    pub(super) fn check(&self, member: &str, instance: &str) -> Result<(), Refused> {
        match self.owner(instance) {
            Some(owner) if **owner == *member => Ok(()),
            Some(owner) => Err(Refused::new(
                ErrorCode::FencedInstanceId,
                format!("Static member {member} with instance id {instance} was fenced by member {owner}."),
            )),
            None => {
                Err(Refused::new(ErrorCode::UnknownMemberId, format!("Instance id {instance} is unknown.")))
            }
        }
    }
}

/// The error for a `member` that joins with the instance id of an `owner` that has not left.
pub(super) fn unreleased(member: &str, instance: &str, owner: &str) -> Refused {
    let message = format!(
        "Static member {member} with instance id {instance} cannot join the group because the instance id is \
         owned by {owner} member."
    );
    Refused::new(ErrorCode::UnreleasedInstanceId, message)
}

//! Requests for share groups: find the group, or create it.

use ketcd_protocol::error::ErrorCode;

use super::{Group, GroupShard};
use crate::group::command::{AlterStartOffsets, ConsumerGroupHeartbeatResponse, Name, ShareGroupHeartbeat};
use crate::group::context::{Context, Ticket};
use crate::group::heartbeats::{Refused, unknown_member};
use crate::group::records::ShareRecord;
use crate::group::share::{ShareGroup, validate};

impl GroupShard {
    pub(super) fn share_group(&mut self, name: &Name) -> Result<&mut ShareGroup, Refused> {
        let not_found = |message| Err(Refused::new(ErrorCode::GroupIdNotFound, message));
        match self.groups.get_mut(name) {
            Some(Group::Share(group)) => Ok(group),
            Some(_) => not_found(format!("Group {name} is not a share group.")),
            None => not_found(format!("Group {name} not found.")),
        }
    }

    /// For requests that an empty group never refuses: the new group gets its first record in this step.
    fn share_group_or_new(&mut self, name: &Name) -> Result<&mut ShareGroup, Refused> {
        self.groups.entry(name.clone()).or_insert_with(|| Group::Share(ShareGroup::new(name.clone())));
        self.share_group(name)
    }

    pub(super) fn share_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &ShareGroupHeartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refused> {
        validate(context, request)?;
        let group = match request.epoch {
            0 => self.share_group_or_new(&request.group)?,
            // As for a consumer group, this error lets the member join again.
            1.. if !self.groups.contains_key(&request.group) => {
                return Err(unknown_member(&request.member, &request.group));
            }
            _ => self.share_group(&request.group)?,
        };
        group.heartbeat(context, request)
    }

    /// Unless it fails, the response follows later.
    pub(super) fn alter_start_offsets(
        &mut self,
        context: &mut Context<'_>,
        ticket: Ticket,
        request: AlterStartOffsets,
    ) -> Result<(), ErrorCode> {
        self.share_group_or_new(&request.group)?.alter_offsets(context, ticket, request)
    }

    pub(super) fn states_changed(
        &mut self,
        context: &mut Context<'_>,
        name: &Name,
        done: Result<(), ErrorCode>,
    ) {
        if self.share_group(name).is_ok_and(|group| group.states_changed(context, done)) {
            self.groups.remove(name);
        }
    }

    pub(super) fn replay_share(&mut self, name: Name, record: ShareRecord) {
        match self.share_group(&name) {
            Ok(_) if record == ShareRecord::Group(None) => drop(self.groups.remove(&name)),
            Ok(group) => group.apply(record),
            // Compaction may keep a tombstone longer than the records that it deletes.
            Err(_) if record.is_tombstone() => {}
            Err(_) => {
                let mut group = ShareGroup::new(name.clone());
                group.apply(record);
                self.replace(name, Group::Share(group));
            }
        }
    }
}

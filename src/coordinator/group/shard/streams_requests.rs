//! Requests for streams groups: find the group, or create it.

use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::{
    DescribedStreamsGroup, StreamsGroupHeartbeat, StreamsGroupHeartbeatResponse,
};

use super::{Group, GroupShard};
use crate::group::command::{GroupState, Name, StreamsHeartbeatResult};
use crate::group::context::Context;
use crate::group::epochs::JOIN;
use crate::group::heartbeats::{Refused, unknown_member};
use crate::group::records::StreamsRecord;
use crate::group::streams::{StreamsGroup, validate};

impl GroupShard {
    pub(super) fn streams_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &StreamsGroupHeartbeat,
    ) -> StreamsHeartbeatResult {
        let result = validate(context.settings, request)
            .and_then(|()| self.streams_group_of(context, request)?.heartbeat(context, request));
        result.unwrap_or_else(|Refused { error, message }| StreamsHeartbeatResult {
            response: StreamsGroupHeartbeatResponse { error, message: Some(message), ..Default::default() },
            ..Default::default()
        })
    }

    /// Finds the group of a valid heartbeat. A join creates the group, also in place of a classic group
    /// without members, whose offsets stay. A new group accepts every valid join.
    fn streams_group_of(
        &mut self,
        context: &mut Context<'_>,
        request: &StreamsGroupHeartbeat,
    ) -> Result<&mut StreamsGroup, Refused> {
        let name = &request.group;
        let rebalances = match self.groups.get_mut(name) {
            Some(Group::Streams(_)) => None,
            // The group was deleted or replaced after the member's session ended. GROUP_ID_NOT_FOUND is fatal
            // for clients; with this error the member joins again.
            _ if request.epoch != JOIN => return Err(unknown_member(&request.member, name)),
            Some(Group::Classic(classic)) if classic.state() == GroupState::Empty => {
                classic.abandon(context, ErrorCode::UnknownMemberId);
                classic.write_tombstones(context);
                Some(std::mem::take(&mut classic.rebalances))
            }
            Some(_) => None,
            None => Some(Default::default()),
        };
        if let Some(rebalances) = rebalances {
            self.replaced.remove(name).iter().for_each(|earlier| earlier.write_tombstones(context));
            let mut group = StreamsGroup::new(name.clone());
            group.rebalances = rebalances;
            self.groups.insert(name.clone(), Group::Streams(group));
        }

        match self.groups.get_mut(name) {
            Some(Group::Streams(group)) => Ok(group),
            Some(Group::Classic(_)) => {
                let message = format!(
                    "Group {name} is not a streams group: it still has members with group.protocol=classic. \
                     Stop them, and wait until their sessions have ended."
                );
                Err(Refused::new(ErrorCode::GroupIdNotFound, message))
            }
            _ => Err(Refused::new(ErrorCode::GroupIdNotFound, of_another_kind(name))),
        }
    }

    pub(super) fn describe_streams(&self, context: &Context<'_>, group: Name) -> DescribedStreamsGroup {
        let message = match self.groups.get(&group) {
            Some(Group::Streams(found)) => return found.described(context.image),
            Some(_) => of_another_kind(&group),
            None => format!("Group {group} not found."),
        };
        let error = ErrorCode::GroupIdNotFound;
        DescribedStreamsGroup { error, message: Some(message), group, ..Default::default() }
    }

    pub(super) fn replay_streams(&mut self, name: Name, record: StreamsRecord) {
        let is_deletion = record == StreamsRecord::Group(None);
        match self.groups.get_mut(&name) {
            Some(Group::Streams(_)) if is_deletion => drop(self.groups.remove(&name)),
            Some(Group::Streams(group)) => group.apply(record),
            _ if is_deletion => drop(self.replaced.remove(&name)),
            // Compaction may keep a tombstone longer than the records that it deletes.
            _ if record.is_tombstone() => {}
            _ => {
                let mut group =
                    self.replaced.remove(&name).unwrap_or_else(|| StreamsGroup::new(name.clone()));
                group.apply(record);
                self.groups.insert(name, Group::Streams(group));
            }
        }
    }
}

fn of_another_kind(group: &str) -> String {
    format!("Group {group} is not a streams group.")
}

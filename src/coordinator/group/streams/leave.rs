//! The deadlines of members, and their removal: they leave, or their session or rebalance timeout ends.

use ketcd_base::info;

use super::StreamsGroup;
use super::member::Current;
use super::tasks::Owned;
use crate::group::command::Name;
use crate::group::context::Context;
use crate::group::epochs::{LEAVE_STATIC, MemberState};
use crate::group::heartbeats::empty_since_after_load;
use crate::group::rebalances::{Reason, member_with_client};
use crate::group::records::{Record, StreamsRecord};
use crate::group::timers::TimerKey;

impl StreamsGroup {
    /// Runs after the shard was loaded: restarts the deadlines.
    pub fn loaded(&mut self, context: &mut Context<'_>) {
        self.empty_since = empty_since_after_load(context);
        for (id, Current { epoch, state, .. }) in
            self.members.iter().map(|(id, member)| (id, &member.current))
        {
            self.arm_session(context, id);
            if *state == MemberState::Unrevoked && *epoch != LEAVE_STATIC {
                self.arm_rebalance(context, id);
            }
        }
        self.arm_assignment(context);
    }

    /// Handles an expired deadline of this group.
    pub fn on_timer(&mut self, context: &mut Context<'_>, key: &TimerKey) {
        match key {
            TimerKey::Assignment(_) => {
                self.follow(context, None);
                self.maybe_assign(context);
            }
            TimerKey::StreamsSession(_, id) => self.remove_member(context, id, "a session ended"),
            TimerKey::StreamsRebalance(_, id) => {
                self.remove_member(context, id, "a member did not give up its tasks in time");
            }
            _ => {}
        }
    }

    /// Restarts the session of a member.
    pub(super) fn arm_session(&self, context: &mut Context<'_>, id: &Name) {
        let timeout_ms = self.configured(context, context.settings.streams.session_timeout_ms);
        let key = TimerKey::StreamsSession(self.group.clone(), id.clone());
        context.timers.set(key, context.now.moment.plus_ms(timeout_ms.into()));
    }

    /// Sets the deadline for a member's next step towards its target, unless it has one.
    pub(super) fn arm_rebalance(&self, context: &mut Context<'_>, id: &Name) {
        let key = TimerKey::StreamsRebalance(self.group.clone(), id.clone());
        if context.timers.get(&key).is_none()
            && let Some(member) = self.members.get(id)
        {
            let timeout_ms = member.metadata.rebalance_timeout_ms.max(0);
            context.timers.set(key, context.now.moment.plus_ms(timeout_ms.into()));
        }
    }

    /// Handles a heartbeat with a negative `epoch`.
    pub(super) fn leave(&mut self, context: &mut Context<'_>, id: &Name, epoch: i32) {
        if epoch == LEAVE_STATIC {
            self.leave_temporarily(context, id);
        } else {
            self.remove_member(context, id, "a member leaves");
        }
    }

    /// A static member leaves temporarily: it keeps its assignment until its session ends.
    fn leave_temporarily(&mut self, context: &mut Context<'_>, id: &Name) {
        let Some(member) = self.members.get(id) else { return };
        info!(group = %self.group, member = %id, "static member leaves, and keeps its tasks");
        let mut current = Current { epoch: LEAVE_STATIC, pending: Owned::new(), ..member.current.clone() };
        // It may commit for these tasks with any epoch after it comes back.
        current.assigned.values_mut().for_each(|held| held.since = 0);

        self.write(context, StreamsRecord::Current(id.clone(), Some(current.value())));
        context.timers.cancel(&TimerKey::StreamsRebalance(self.group.clone(), id.clone()));
        self.end_shutdown_if_all_have_left();
    }

    pub(super) fn remove_member(&mut self, context: &mut Context<'_>, id: &Name, why: &'static str) {
        let Some(metadata) = self.members.get(id).map(|member| &member.metadata) else { return };
        let member = member_with_client(id, &metadata.client_id, &metadata.client_host);
        info!(group = %self.group, member = %id, reason = why, "member is removed");

        self.write_member_tombstones(context, id);
        if self.members.is_empty() {
            self.empty_since = context.now.wall_ms;
        }
        self.end_shutdown_if_all_have_left();
        self.follow(context, Some(Reason::by(why, &member, None)));
        self.arm_assignment(context);
    }

    /// An application that has shut down can start again, even while its static members keep their places.
    fn end_shutdown_if_all_have_left(&mut self) {
        if self.shutdown_by.is_some() && self.members.values().all(|it| it.current.epoch == LEAVE_STATIC) {
            self.shutdown_by = None;
        }
    }

    /// Writes the tombstones of a member, and cancels its deadlines.
    pub(super) fn write_member_tombstones(&mut self, context: &mut Context<'_>, id: &Name) {
        member_tombstones(id).into_iter().for_each(|record| self.write(context, record));
        context.timers.cancel(&TimerKey::StreamsSession(self.group.clone(), id.clone()));
        context.timers.cancel(&TimerKey::StreamsRebalance(self.group.clone(), id.clone()));
    }

    /// Writes the tombstones of a group without deadlines, in an order that Kafka can load.
    pub fn write_tombstones(&self, context: &mut Context<'_>) {
        let own =
            [StreamsRecord::TargetEpoch(None), StreamsRecord::Group(None), StreamsRecord::Topology(None)];
        for record in self.members.keys().flat_map(member_tombstones).chain(own) {
            context.write(Record::Streams { group: self.group.clone(), record });
        }
    }
}

/// Kafka refuses to load the tombstone of a member that still has an assignment.
fn member_tombstones(id: &Name) -> [StreamsRecord; 3] {
    [
        StreamsRecord::Current(id.clone(), None),
        StreamsRecord::Target(id.clone(), None),
        StreamsRecord::Member(id.clone(), None),
    ]
}

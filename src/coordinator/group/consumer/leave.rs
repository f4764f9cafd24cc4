//! Removal of members: they leave, an admin client removes them, or they are fenced because their session or
//! rebalance timeout expired.

use ketcd_base::info;

use super::ConsumerGroup;
use super::member::{Member, Owned};
use super::migrate::PendingConversion;
use crate::group::command::Name;
use crate::group::context::Context;
use crate::group::epochs::{LEAVE_STATIC, MemberState};
use crate::group::heartbeats::empty_since_after_load;
use crate::group::rebalances::Reason;
use crate::group::records::{ConsumerRecord, Record};
use crate::group::timers::TimerKey;

impl ConsumerGroup {
    /// Runs after the shard was loaded: restarts session and rebalance deadlines.
    pub fn loaded(&mut self, context: &mut Context<'_>) {
        self.image_changed();
        self.empty_since = empty_since_after_load(context);
        for member in self.members.keys() {
            self.arm_session(context, member);
            self.arm_rebalance(context, member);
        }
        self.arm_assignment(context);
    }

    /// The image changed. The next heartbeat of any member checks the subscribed topics, as in Kafka. O(1).
    pub const fn image_changed(&mut self) {
        self.is_stale = true;
        self.patterns_are_stale = true;
    }

    /// Handles an expired deadline of this group.
    pub fn on_timer(&mut self, context: &mut Context<'_>, key: &TimerKey) {
        let (fenced, why) = match key {
            TimerKey::Assignment(_) => {
                // The target is computed from the present topics, so the group epoch must reflect them too.
                self.follow_topics(context, None);
                return self.maybe_assign(context);
            }
            TimerKey::ConsumerSession(_, member) => (self.members.get(member), "a session ended"),
            TimerKey::ConsumerRebalance(_, member) => (
                self.members.get(member).filter(|known| known.current.state == MemberState::Unrevoked),
                "a member did not give up its partitions in time",
            ),
            TimerKey::ConsumerClassic(_, member) => (
                self.members.get(member).filter(|known| known.is_classic()),
                "a member did not join or sync in time",
            ),
            _ => return,
        };
        if let Some(id) = fenced.map(|member| member.id.clone()) {
            self.remove_members(context, vec![id], why);
        }
    }

    /// A static member leaves temporarily: it keeps its assignment until its session ends.
    pub(super) fn leave_temporarily(&mut self, context: &mut Context<'_>, id: &Name) {
        let Some(member) = self.members.get(id) else { return };
        info!(group = %self.group, member = %id, "static member leaves, and keeps its partitions");
        let mut current = member.current.clone();
        current.epoch = LEAVE_STATIC;
        current.pending = Owned::new();
        // It may commit these partitions with any epoch after it comes back.
        for epoch in current.assigned.values_mut().flat_map(|partitions| partitions.values_mut()) {
            *epoch = 0;
        }
        self.write(context, ConsumerRecord::Current(id.clone(), Some(current.value())));
        context.timers.cancel(&TimerKey::ConsumerRebalance(self.group.clone(), id.clone()));
    }

    /// Removes members permanently; `gone` contains existing members, each once. If only classic members
    /// remain and the policy allows it, the group becomes a classic one instead (see
    /// [`ConsumerGroup::downgraded`]).
    pub(super) fn remove_members(&mut self, context: &mut Context<'_>, gone: Vec<Name>, why: &'static str) {
        let Some(first) = gone.first().map(|id| self.with_client(id)) else { return };
        for member in &gone {
            info!(group = %self.group, %member, reason = why, "member is removed");
        }
        if self.can_downgrade_without(context, &gone) {
            self.conversion = Some(PendingConversion::Classic { without: gone });
            return;
        }
        for id in &gone {
            let pattern = self.members.get(id).and_then(Member::pattern).cloned();
            self.write_member_tombstones(context, id);
            self.disarm(context, id);
            if let Some(pattern) = pattern {
                self.forget_pattern(context, &pattern);
            }
        }
        if self.members.is_empty() {
            self.empty_since = context.now.wall_ms;
        }
        let hash = self.hash_topics(context.image);
        self.bump_epoch(context, hash, &Reason::by(why, &first, None));
        self.arm_assignment(context);
    }

    /// Writes the tombstones of a member. The caller bumps the group epoch.
    pub(super) fn write_member_tombstones(&mut self, context: &mut Context<'_>, id: &Name) {
        self.write(context, ConsumerRecord::Current(id.clone(), None));
        self.write(context, ConsumerRecord::Target(id.clone(), None));
        self.write(context, ConsumerRecord::Member(id.clone(), None));
    }

    /// Writes the tombstones of the group in Kafka's order and cancels all deadlines.
    pub fn write_tombstones(&mut self, context: &mut Context<'_>) {
        let members: Vec<Name> = self.members.keys().cloned().collect();
        let each = |record: fn(Name) -> ConsumerRecord| members.iter().cloned().map(record);
        let records = each(|member| ConsumerRecord::Current(member, None))
            .chain(each(|member| ConsumerRecord::Target(member, None)))
            .chain([ConsumerRecord::TargetEpoch(None)])
            .chain(each(|member| ConsumerRecord::Member(member, None)))
            .chain(self.matches.keys().map(|pattern| ConsumerRecord::Pattern(pattern.clone(), None)))
            .chain([ConsumerRecord::PartitionMetadata, ConsumerRecord::Group(None)]);
        for record in records {
            context.write(Record::Consumer { group: self.group.clone(), record });
        }
        for member in &members {
            self.disarm(context, member);
        }
        context.timers.cancel(&TimerKey::Assignment(self.group.clone()));
    }
}

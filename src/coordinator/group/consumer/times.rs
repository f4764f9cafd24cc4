//! The deadlines of a group, and its effective configuration: the broker's values with the group's overrides,
//! within the broker's bounds.

use ketcd_base::types::Millis;
use ketcd_config::Range;

use super::ConsumerGroup;
use super::member::Member;
use crate::group::command::{GroupState, Name};
use crate::group::context::Context;
use crate::group::epochs::MemberState;
use crate::group::heartbeats::{assignment_wait_ms, short_interval};
use crate::group::timers::TimerKey;

impl ConsumerGroup {
    /// Restarts the session of `member`.
    pub(super) fn arm_session(&self, context: &mut Context<'_>, member: &Name) {
        let timeout_ms = match self.members.get(member).and_then(|known| known.metadata.classic.as_ref()) {
            Some(classic) => classic.session_timeout_ms,
            None => self.configured(context, context.settings.consumer_session_timeout_ms),
        };
        let key = TimerKey::ConsumerSession(self.group.clone(), member.clone());
        context.timers.set(key, context.now.moment.plus_ms(Millis::from(timeout_ms.max(0))));
    }

    /// Sets the revocation deadline of `member` if it must revoke partitions, else cancels it. Classic
    /// members have another deadline.
    pub(super) fn arm_rebalance(&self, context: &mut Context<'_>, member: &Name) {
        let Some(known) = self.members.get(member).filter(|known| !known.is_classic()) else { return };
        let key = TimerKey::ConsumerRebalance(self.group.clone(), member.clone());
        if known.current.state == MemberState::Unrevoked {
            context.timers.set(key, context.now.moment.plus_ms(known.rebalance_timeout_ms()));
        } else {
            context.timers.cancel(&key);
        }
    }

    /// Sets the deadline by which a classic member must sync or join again.
    pub(super) fn arm_classic(&self, context: &mut Context<'_>, member: &Name) {
        let timeout_ms = self.members.get(member).map_or(0, Member::rebalance_timeout_ms);
        let key = TimerKey::ConsumerClassic(self.group.clone(), member.clone());
        context.timers.set(key, context.now.moment.plus_ms(timeout_ms));
    }

    /// Sets the deadline by which a classic member must sync or join again, unless it already has a deadline.
    pub(super) fn arm_classic_once(&self, context: &mut Context<'_>, member: &Name) {
        let key = TimerKey::ConsumerClassic(self.group.clone(), member.clone());
        if context.timers.get(&key).is_none() {
            self.arm_classic(context, member);
        }
    }

    /// Cancels the deadline of [`ConsumerGroup::arm_classic`].
    pub(super) fn disarm_classic(&self, context: &mut Context<'_>, member: &Name) {
        context.timers.cancel(&TimerKey::ConsumerClassic(self.group.clone(), member.clone()));
    }

    /// Cancels all deadlines of `member`.
    pub(super) fn disarm(&self, context: &mut Context<'_>, member: &Name) {
        context.timers.cancel(&TimerKey::ConsumerSession(self.group.clone(), member.clone()));
        context.timers.cancel(&TimerKey::ConsumerRebalance(self.group.clone(), member.clone()));
        self.disarm_classic(context, member);
    }

    /// Sets the deadline at which a pending target may be computed; cancels it if none is pending.
    pub(super) fn arm_assignment(&self, context: &mut Context<'_>) {
        let key = TimerKey::Assignment(self.group.clone());
        if self.state() == GroupState::Assigning {
            let wait_ms = self.assignment_wait_ms(context);
            context.timers.set(key, context.now.moment.plus_ms(wait_ms));
        } else {
            context.timers.cancel(&key);
        }
    }

    /// Time until the next target may be computed, in milliseconds.
    pub(super) fn assignment_wait_ms(&self, context: &Context<'_>) -> Millis {
        let interval_ms = self.configured(context, context.settings.consumer_assignment_interval_ms);
        assignment_wait_ms(context.now.wall_ms, self.assigned_at, interval_ms)
    }

    /// The heartbeat interval for `member`, in milliseconds.
    pub(super) fn heartbeat_interval_ms(&self, context: &Context<'_>, member: &Name) -> i32 {
        let interval_ms = self.configured(context, context.settings.consumer_heartbeat_interval_ms);
        let member = self.members.get(member);
        let settled = member.is_none_or(|member| member.current.is_reconciled_to(self.assignment_epoch));
        if settled && self.epoch == self.assignment_epoch { interval_ms } else { short_interval(interval_ms) }
    }

    fn configured(&self, context: &Context<'_>, range: Range) -> i32 {
        range.in_group(context.image.group_config(&self.group))
    }
}

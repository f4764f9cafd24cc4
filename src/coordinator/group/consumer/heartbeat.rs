//! ConsumerGroupHeartbeat: a member joins, renews its session, changes its subscription or reconciles its
//! assignment.

use ketcd_base::info;

use super::ConsumerGroup;
use super::admit::Admitted;
use super::member::{Member, without_epochs};
use super::migrate::Upgrade;
use crate::group::classic::ClassicGroup;
use crate::group::command::{
    ConsumerGroupHeartbeat, ConsumerGroupHeartbeatResponse, ConsumerHeartbeat, MemberAssignment, Name,
};
use crate::group::context::Context;
use crate::group::epochs::LEAVE_STATIC;
use crate::group::heartbeats::{Refused, sorted_names};
use crate::group::rebalances::Reason;
use crate::group::records::{ConsumerMemberValue, ConsumerRecord};

type Response = ConsumerGroupHeartbeatResponse;

impl ConsumerGroup {
    /// Handles a join or a regular heartbeat.
    ///
    /// # Cost
    /// O(log members) if nothing changes. A change costs O(subscription and partitions of the member), and
    /// O(group) if it needs a new target.
    pub fn heartbeat(
        &mut self,
        context: &mut Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<Response, Refused> {
        let admitted = self.admit(context, heartbeat)?;
        Ok(self.apply_heartbeat(context, heartbeat, admitted))
    }

    /// A new group, with its first member.
    pub fn created(
        context: &mut Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<(Self, Response), Refused> {
        let mut group = Self::new(heartbeat.request.group.clone());
        let response = group.heartbeat(context, heartbeat)?;
        Ok((group, response))
    }

    /// The group that replaces a classic one, which is empty or can be upgraded, when a member of the new
    /// protocol joins.
    pub fn upgraded(
        context: &mut Context<'_>,
        classic: &mut ClassicGroup,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<(Self, Response), Refused> {
        let upgrade = Upgrade::of(context, classic)?;
        let admitted = upgrade.group.admit(context, heartbeat)?;
        let mut group = upgrade.carry_out(context, classic);
        let response = group.apply_heartbeat(context, heartbeat, admitted);
        Ok((group, response))
    }

    /// A member leaves, permanently or (static members) temporarily.
    pub fn leave_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &ConsumerGroupHeartbeat,
    ) -> Result<Response, Refused> {
        let id = self.known_member(&request.member, request.instance.as_deref())?.id.clone();
        if request.epoch == LEAVE_STATIC {
            self.leave_temporarily(context, &id);
        } else {
            self.remove_members(context, vec![id.clone()], "a member leaves");
        }
        Ok(Response { member: Some(id), epoch: request.epoch, ..Response::default() })
    }

    /// Applies an accepted heartbeat.
    fn apply_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        heartbeat: &ConsumerHeartbeat,
        admitted: Admitted,
    ) -> Response {
        let ConsumerHeartbeat { request, visible } = heartbeat;
        let Admitted { member: id, matched } = admitted;
        if request.epoch == 0
            && let Some(instance) = &request.instance
            && self.static_member(instance).is_some_and(|owner| owner.id != id)
        {
            self.replace_static(context, instance, &id);
        }
        let joins = request.epoch == 0;
        if joins {
            let ConsumerGroupHeartbeat { instance, client_id, client_host, .. } = request;
            let instance = instance.as_deref();
            info!(group = %self.group, member = %id, instance, %client_id, %client_host, "member joins");
        }
        let changed_metadata = changed(self.members.get(&id), request);
        let subscription_changed =
            changed_metadata.is_some_and(|metadata| self.set_metadata(context, &id, metadata, matched));
        let matches_changed = self.refresh_patterns(context, visible);
        let change = subscription_changed.then(|| Reason::of_subscription(&id, joins));
        self.follow_topics(context, change.or(matches_changed.then_some(Reason::TOPICS)));
        self.maybe_assign(context);
        let assignment_changed = self.reconcile(context, &id, subscription_changed, request.owned.as_ref());
        self.arm_session(context, &id);
        if let Some(member) = self.members.get_mut(&id) {
            let reported = request.owned.as_ref().map(|it| *it == without_epochs(&member.current.assigned));
            member.has_acknowledged = !assignment_changed && reported.unwrap_or(member.has_acknowledged);
        }
        self.respond(context, request, &id)
    }

    /// Contains the assignment if the member may not have it: it joins, sends its full state, or has not
    /// acknowledged it. Kafka sends a change only once, but after a failed heartbeat librdkafka does not ask
    /// again, and would never read its new partitions.
    fn respond(&self, context: &Context<'_>, request: &ConsumerGroupHeartbeat, id: &Name) -> Response {
        let is_full = request.rebalance_timeout_ms != -1
            && (request.topic_names.is_some() || request.topic_regex.is_some())
            && request.owned.is_some();
        let member = self.members.get(id);
        let assignment = member
            .filter(|member| request.epoch == 0 || is_full || !member.has_acknowledged)
            .map(|member| MemberAssignment { partitions: without_epochs(&member.current.assigned) });
        Response {
            member: Some(id.clone()),
            epoch: member.map_or(0, |member| member.current.epoch),
            heartbeat_interval_ms: self.heartbeat_interval_ms(context, id),
            assignment,
            ..Response::default()
        }
    }

    /// A static member comes back with another member id or in the other protocol: it takes over the state of
    /// the old member.
    pub(super) fn replace_static(&mut self, context: &mut Context<'_>, instance: &str, id: &Name) {
        let Some(before) = self.static_member(instance).cloned() else { return };
        let target = self.targets.get(&before.id).cloned().unwrap_or_default();
        self.write_member_tombstones(context, &before.id);
        self.disarm(context, &before.id);
        let mut current = before.current;
        current.epoch = 0;
        current.previous_epoch = 0;
        self.write(context, ConsumerRecord::Member(id.clone(), Some(before.metadata)));
        self.write(context, ConsumerRecord::Target(id.clone(), Some(target)));
        self.write(context, ConsumerRecord::Current(id.clone(), Some(current.value())));
    }
}

/// The member's metadata updated from the request; `None` if nothing changed. A heartbeat omits unchanged
/// fields. A join has all fields: a static member that returns without a pattern, for example, does not keep
/// its earlier one.
fn changed(known: Option<&Member>, request: &ConsumerGroupHeartbeat) -> Option<ConsumerMemberValue> {
    let topic_names = request.topic_names.clone().map(sorted_names);
    let before = match known {
        Some(member) if request.epoch != 0 => {
            let before = &member.metadata;
            let is_same = |value: &Option<Name>, known: &Option<Name>| value.is_none() || value == known;
            let is_unchanged = is_same(&request.instance, &before.instance)
                && is_same(&request.rack, &before.rack)
                && [-1, before.rebalance_timeout_ms].contains(&request.rebalance_timeout_ms)
                && topic_names.as_ref().is_none_or(|names| *names == before.topic_names)
                && is_same(&request.topic_regex, &before.topic_regex)
                && is_same(&request.server_assignor, &before.server_assignor)
                && request.client_id == before.client_id
                && request.client_host == before.client_host
                && before.classic.is_none();
            if is_unchanged {
                return None;
            }
            before.clone()
        }
        _ => Member::new(Name::default()).metadata,
    };
    let after = ConsumerMemberValue {
        instance: request.instance.clone().or(before.instance),
        rack: request.rack.clone().or(before.rack),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topic_names: topic_names.unwrap_or(before.topic_names),
        topic_regex: request.topic_regex.clone().or(before.topic_regex),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        server_assignor: request.server_assignor.clone().or(before.server_assignor),
        classic: None,
    };
    known.is_none_or(|known| known.metadata != after).then_some(after)
}

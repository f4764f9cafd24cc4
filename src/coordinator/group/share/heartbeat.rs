//! ShareGroupHeartbeat: a member joins, renews its session, changes its subscription, gets its assignment, or
//! leaves.

use std::collections::BTreeSet;

use ketcd_base::types::{Millis, TopicId};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::error::ErrorCode;

use super::ShareGroup;
use crate::group::assignor::{NOTHING, simple};
use crate::group::command::{
    ConsumerGroupHeartbeatResponse as Response, MemberAssignment, Name, ShareGroupHeartbeat,
};
use crate::group::context::Context;
use crate::group::heartbeats::{Refused, assignment_wait_ms, short_interval, sorted_names, unknown_member};
use crate::group::rebalances::Reason;
use crate::group::records::{
    ShareAssignmentValue, ShareMemberValue, ShareRecord, TargetAssignmentEpochValue,
};
use crate::group::regex::metadata_hash;
use crate::group::timers::TimerKey;

/// The member epochs with which a member joins and leaves.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;

/// Checks that do not depend on the group.
pub fn validate(context: &Context<'_>, request: &ShareGroupHeartbeat) -> Result<(), Refused> {
    let invalid = |message: &str| Err(Refused::new(ErrorCode::InvalidRequest, message));
    let topic_names = request.topic_names.as_deref().unwrap_or_default();
    if request.group.trim().is_empty() || request.member.trim().is_empty() {
        invalid("a heartbeat needs the ids of its group and its member")
    } else if request.epoch < LEAVES {
        invalid("the member epoch is less than -1")
    } else if request.epoch == JOINS && topic_names.is_empty() {
        invalid("a member that joins must name its topics")
    } else if topic_names.iter().map(|name| name.len()).sum::<usize>() > context.settings.group_bytes_max {
        // A member is one record, which must fit into the log.
        Err(Refused::new(ErrorCode::GroupMaxSizeReached, "the subscription is too large"))
    } else {
        Ok(())
    }
}

impl ShareGroup {
    /// Handles a valid heartbeat. It costs O(size of the group) if the topics or the subscriptions have
    /// changed.
    pub fn heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &ShareGroupHeartbeat,
    ) -> Result<Response, Refused> {
        self.admit(context, request)?;
        let id = &request.member;
        if request.epoch == LEAVES {
            self.remove_member(context, id, "a member leaves");
            return Ok(Response { member: Some(id.clone()), epoch: LEAVES, ..Response::default() });
        }
        let has_resubscribed = self.set_metadata(context, request);
        if has_resubscribed || !self.knows_topics {
            self.follow_topics(
                context,
                has_resubscribed.then(|| Reason::of_subscription(id, request.epoch == JOINS)),
            );
        }
        self.maybe_assign(context);
        let has_new_assignment = self.reconcile(context, id, has_resubscribed);
        self.arm_session(context, id);

        let current = self.members.get(id).map(|member| &member.current);
        // A member with another epoch may have lost the response with its assignment.
        let may_lack_it =
            has_new_assignment || request.topic_names.is_some() || request.epoch != self.assignment.epoch;
        let assignment = if may_lack_it { current } else { None };
        let interval_ms =
            context.settings.share.heartbeat_interval_ms.in_group(context.image.group_config(&self.group));
        let is_settled = self.version.epoch == self.assignment.epoch && self.running.is_none();
        Ok(Response {
            member: Some(id.clone()),
            epoch: self.assignment.epoch,
            heartbeat_interval_ms: if is_settled { interval_ms } else { short_interval(interval_ms) },
            assignment: assignment.map(|current| MemberAssignment { partitions: current.assigned.clone() }),
            ..Response::default()
        })
    }

    /// Runs after the shard was loaded: restarts the sessions.
    pub fn loaded(&self, context: &mut Context<'_>) {
        self.members.keys().for_each(|id| self.arm_session(context, id));
    }

    pub fn on_timer(&mut self, context: &mut Context<'_>, key: &TimerKey) {
        if let TimerKey::ShareSession(_, id) = key {
            self.remove_member(context, id, "a session ended");
        }
    }

    fn admit(&self, context: &Context<'_>, request: &ShareGroupHeartbeat) -> Result<(), Refused> {
        let max = context.settings.share.max_size;
        match self.members.get(&request.member).map(|member| &member.current) {
            Some(current)
                if ![JOINS, LEAVES, current.epoch, current.previous_epoch].contains(&request.epoch) =>
            {
                let message = format!(
                    "the member has epoch {}, not {}: it must join again",
                    current.epoch, request.epoch
                );
                Err(Refused::new(ErrorCode::FencedMemberEpoch, message))
            }
            Some(_) => Ok(()),
            None if request.epoch != JOINS => Err(unknown_member(&request.member, &self.group)),
            None if self.members.len() >= max => {
                let message = format!("the group has as many members as group.share.max.size allows ({max})");
                Err(Refused::new(ErrorCode::GroupMaxSizeReached, message))
            }
            None if self.must_stay_empty() => Err(Refused::new(
                ErrorCode::CoordinatorLoadInProgress,
                "the start offsets of the group are being changed",
            )),
            None => Ok(()),
        }
    }

    /// Writes the metadata of the member if it has changed. Returns whether its subscription has.
    fn set_metadata(&mut self, context: &mut Context<'_>, request: &ShareGroupHeartbeat) -> bool {
        let new = ShareMemberValue::default();
        let before = self.members.get(&request.member).map_or(&new, |member| &member.metadata);
        let after = ShareMemberValue {
            rack: request.rack.clone().or_else(|| before.rack.clone()),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topic_names: request.topic_names.clone().map_or_else(|| before.topic_names.clone(), sorted_names),
        };
        let has_resubscribed = after.topic_names != before.topic_names;
        if after != *before {
            self.write(context, ShareRecord::Member(request.member.clone(), Some(after)));
        }
        has_resubscribed
    }

    /// Bumps the group epoch if the subscriptions or their topics have changed, and initializes new
    /// partitions.
    fn follow_topics(&mut self, context: &mut Context<'_>, change: Option<Reason<'_>>) {
        let names = self.members.values().flat_map(|member| &member.metadata.topic_names);
        let names: BTreeSet<Name> = names.cloned().collect();
        let hash = metadata_hash(context.image, names.iter().map(AsRef::as_ref));
        if change.is_some() || hash != self.version.metadata_hash {
            self.bump_epoch(context, hash, &change.unwrap_or(Reason::TOPICS));
        }
        self.knows_topics = true;
        self.initialize_topics(context, &names);
    }

    /// Computes the targets of the group epoch, if they are missing and the assignment interval allows it.
    fn maybe_assign(&mut self, context: &mut Context<'_>) {
        if self.assignment.epoch == self.version.epoch {
            return;
        }
        let interval_ms =
            context.settings.share.assignment_interval_ms.in_group(context.image.group_config(&self.group));
        // A group that reads nothing yet does not wait.
        let reads = self.targets.values().any(|target| !target.is_empty());
        if reads && assignment_wait_ms(context.now.wall_ms, self.assignment.timestamp, interval_ms) > 0 {
            return;
        }
        let members =
            self.members.iter().map(|(id, member)| (id, subscribed(context.image, &member.metadata)));
        for (id, partitions) in simple::assign(&members.collect(), self.initialized(), &self.targets) {
            if self.targets.get(&id) != Some(&partitions) {
                self.write(context, ShareRecord::Target(id, Some(MemberAssignment { partitions })));
            }
        }
        let value = TargetAssignmentEpochValue { epoch: self.version.epoch, timestamp: context.now.wall_ms };
        self.write(context, ShareRecord::TargetEpoch(Some(value)));
    }

    /// Gives a member its target, as far as it still subscribes to it. Returns whether its partitions have
    /// changed.
    fn reconcile(&mut self, context: &mut Context<'_>, id: &Name, has_resubscribed: bool) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        let before = &member.current;
        let epoch = self.assignment.epoch;
        if before.epoch == epoch && !has_resubscribed {
            return false;
        }
        let topics = subscribed(context.image, &member.metadata);
        let mut assigned = self.targets.get(id).unwrap_or(&NOTHING).clone();
        assigned.retain(|topic, _| topics.contains(topic));
        let has_changed = assigned != before.assigned;
        let value = ShareAssignmentValue { epoch, previous_epoch: before.epoch, state: 0, assigned };
        self.write(context, ShareRecord::Current(id.clone(), Some(value)));
        has_changed
    }

    fn remove_member(&mut self, context: &mut Context<'_>, id: &Name, why: &'static str) {
        self.write(context, ShareRecord::Current(id.clone(), None));
        self.write(context, ShareRecord::Target(id.clone(), None));
        self.write(context, ShareRecord::Member(id.clone(), None));
        self.bump_epoch(context, self.version.metadata_hash, &Reason::by(why, id, None));
        self.knows_topics = false;
        context.timers.cancel(&TimerKey::ShareSession(self.group.clone(), id.clone()));
    }

    fn arm_session(&self, context: &mut Context<'_>, id: &Name) {
        let timeout_ms =
            context.settings.share.session_timeout_ms.in_group(context.image.group_config(&self.group));
        let key = TimerKey::ShareSession(self.group.clone(), id.clone());
        context.timers.set(key, context.now.moment.plus_ms(Millis::from(timeout_ms)));
    }
}

/// The ids of the existing topics that a member subscribes to.
fn subscribed(image: &ClusterImage, member: &ShareMemberValue) -> BTreeSet<TopicId> {
    member.topic_names.iter().filter_map(|name| Some(image.topic(name)?.id)).collect()
}

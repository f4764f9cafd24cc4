//! StreamsGroupHeartbeat: a member joins, renews its session, reports its tasks and gets its assignment.

use ketcd_base::info;
use ketcd_protocol::messages::streams_group::{
    Status, StreamsGroupHeartbeat, StreamsGroupHeartbeatResponse, TaskAssignment, Topology, status,
};

use super::member::{Current, Member};
use super::tasks::{lists_of, without_epochs};
use super::{StreamsGroup, topology};
use crate::group::command::{Name, StreamsHeartbeatResult};
use crate::group::context::Context;
use crate::group::epochs::JOIN;
use crate::group::heartbeats::{Refused, short_interval};
use crate::group::rebalances::{Reason, member_with_client};
use crate::group::records::{StreamsMemberValue, StreamsRecord};

/// The shortest heartbeat interval while source topics are missing. A client gives up after two intervals, so
/// this leaves as much time to create the topics as Kafka's default does.
const INTERVAL_WITHOUT_SOURCES_MS: i32 = 5_000;

impl StreamsGroup {
    /// Handles a valid heartbeat.
    ///
    /// # Cost
    /// O(log members) if nothing changes. A change costs O(tasks of the member), and O(group) if it needs a
    /// new target or a new table of endpoints.
    pub fn heartbeat(
        &mut self,
        context: &mut Context<'_>,
        request: &StreamsGroupHeartbeat,
    ) -> Result<StreamsHeartbeatResult, Refused> {
        self.admit(context, request)?;
        let id = &request.member;
        if request.shuts_down_application && self.shutdown_by.is_none() {
            info!(group = %self.group, member = %id, "member asks its application to shut down");
            self.shutdown_by = Some(id.clone());
        }
        if request.epoch < JOIN {
            self.leave(context, id, request.epoch);
            let response = StreamsGroupHeartbeatResponse {
                member: id.clone(),
                epoch: request.epoch,
                ..Default::default()
            };
            return Ok(StreamsHeartbeatResult { response, ..Default::default() });
        }

        match &request.topology {
            Some(topology) => self.join(context, request, topology),
            None => self.update_metadata(context, request),
        }
        if let Some(member) = self.members.get_mut(id) {
            member.note_reports(request);
        }
        self.follow(context, None);
        self.maybe_assign(context);
        self.reconcile(context, id, request.epoch == JOIN);
        self.arm_session(context, id);

        let response = self.respond(context, request);
        Ok(StreamsHeartbeatResult { response, missing_topics: self.layout.missing.clone() })
    }

    /// Writes the member, and the topology if it is new. A member that is known in the same process needs no
    /// new target.
    fn join(&mut self, context: &mut Context<'_>, request: &StreamsGroupHeartbeat, topology: &Topology) {
        let StreamsGroupHeartbeat { member: id, instance, client_id, client_host, .. } = request;
        let instance = instance.as_deref();
        info!(group = %self.group, member = %id, instance, %client_id, %client_host, "member joins");
        if self.members.is_empty() {
            self.begin(context, topology);
        }
        if let Some(owner) = instance.and_then(|it| self.index.statics.owner(it)).cloned()
            && owner != *id
        {
            self.replace_static(context, &owner, id);
        }

        let metadata = updated(&StreamsMemberValue::default(), request);
        let process = request.process.clone().unwrap_or_default();
        let is_known = self.members.get(id).is_some_and(|member| member.metadata.process == process);
        self.set_metadata(
            context,
            id,
            StreamsMemberValue { process, topology_epoch: topology.epoch, ..metadata },
        );
        if !is_known {
            let member = member_with_client(id, client_id, client_host);
            self.follow(context, Some(Reason::by("a member joins", &member, None)));
        }
    }

    /// Prepares an empty group for its first member.
    fn begin(&mut self, context: &mut Context<'_>, topology: &Topology) {
        let has_no_records = self.version.assignment_configs.is_none();
        if has_no_records || !topology::is_same(topology, &self.topology) {
            self.write(context, StreamsRecord::Topology(Some(topology.clone())));
        }
        let delay_ms = self.configured(context, context.settings.streams.initial_delay_ms);
        self.initial_delay_ends = Some(context.now.moment.plus_ms(delay_ms.into()));
    }

    /// A static member that has left comes back with the member id `id`, and takes over its earlier tasks.
    fn replace_static(&mut self, context: &mut Context<'_>, earlier: &Name, id: &Name) {
        if self.members.contains_key(id) {
            self.remove_member(context, id, "a member changes its instance id");
        }
        let Some(member) = self.members.get(earlier) else { return };
        let metadata = member.metadata.clone();
        let current = Current { epoch: JOIN, previous_epoch: JOIN, ..member.current.clone() };
        let target = self.targets.get(earlier).map(lists_of).unwrap_or_default();

        self.write_member_tombstones(context, earlier);
        self.write(context, StreamsRecord::Member(id.clone(), Some(metadata)));
        self.write(context, StreamsRecord::Target(id.clone(), Some(target)));
        self.write(context, StreamsRecord::Current(id.clone(), Some(current.value())));
    }

    fn update_metadata(&mut self, context: &mut Context<'_>, request: &StreamsGroupHeartbeat) {
        if let Some(member) = self.members.get(&request.member) {
            self.set_metadata(context, &request.member, updated(&member.metadata, request));
        }
    }

    fn set_metadata(&mut self, context: &mut Context<'_>, id: &Name, metadata: StreamsMemberValue) {
        if self.members.get(id).is_none_or(|member| member.metadata != metadata) {
            self.write(context, StreamsRecord::Member(id.clone(), Some(metadata)));
        }
    }

    /// The response has the assignment until the member has acknowledged it, because any response may be
    /// lost.
    fn respond(
        &mut self,
        context: &Context<'_>,
        request: &StreamsGroupHeartbeat,
    ) -> StreamsGroupHeartbeatResponse {
        let joins = request.epoch == JOIN;
        let mut response = StreamsGroupHeartbeatResponse {
            member: request.member.clone(),
            heartbeat_interval_ms: self.heartbeat_interval_ms(context, &request.member, joins),
            task_offset_interval_ms: self
                .configured(context, context.settings.streams.task_offset_interval_ms),
            statuses: Some(self.statuses()),
            ..StreamsGroupHeartbeatResponse::default()
        };
        if let Some(member) = self.members.get(&request.member) {
            response.epoch = member.current.epoch;
            if joins || !member.has_acknowledged {
                let TaskAssignment { active, standby, warmup } =
                    lists_of(&without_epochs(&member.current.assigned));
                (response.active, response.standby, response.warmup) =
                    (Some(active), Some(standby), Some(warmup));
            }
        }

        let endpoints = self.endpoints();
        response.endpoints_epoch = endpoints.epoch;
        response.endpoints = (request.endpoints_epoch != endpoints.epoch).then(|| endpoints.table.clone());
        response
    }

    /// The interval is short only if the next heartbeat can bring something new, because a client logs a
    /// warning for each response with a status.
    fn heartbeat_interval_ms(&self, context: &Context<'_>, id: &Name, joins: bool) -> i32 {
        let interval_ms = self.configured(context, context.settings.streams.heartbeat_interval_ms);
        let is_settled = |member: &Member| member.current.is_reconciled_to(self.version.epoch);
        match self.layout.problem.as_ref().map(|problem| problem.code) {
            Some(status::MISSING_SOURCE_TOPICS) => interval_ms.max(INTERVAL_WITHOUT_SOURCES_MS),
            // The handler of a join creates the internal topics. If they are still missing later, it has
            // failed.
            Some(_) if !joins => interval_ms,
            None if self.members.get(id).is_some_and(is_settled) => interval_ms,
            _ => {
                let delay_ms = i32::try_from(self.initial_delay_ms(context)).unwrap_or(i32::MAX);
                delay_ms.clamp(short_interval(interval_ms), interval_ms)
            }
        }
    }

    fn statuses(&self) -> Vec<Status> {
        let delay = || {
            let setting = if self.has_tasks() { "assignment interval" } else { "initial rebalance delay" };
            let detail = format!("Assignment delayed due to the configured {setting}.");
            Status { code: status::ASSIGNMENT_DELAYED, detail }
        };
        let shutdown = |member| Status {
            code: status::SHUTDOWN_APPLICATION,
            detail: format!("Member {member} has asked the whole application to shut down after an error."),
        };
        let all = [
            self.needs_target().then(delay),
            self.layout.problem.clone(),
            self.shutdown_by.as_ref().map(shutdown),
        ];
        all.into_iter().flatten().collect()
    }
}

/// Updates a member's metadata with the fields that a heartbeat has. Only a join sets its process.
fn updated(before: &StreamsMemberValue, request: &StreamsGroupHeartbeat) -> StreamsMemberValue {
    StreamsMemberValue {
        instance: request.instance.as_ref().or(before.instance.as_ref()).cloned(),
        rack: request.rack.as_ref().or(before.rack.as_ref()).cloned(),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        topology_epoch: before.topology_epoch,
        process: before.process.clone(),
        endpoint: request.endpoint.as_ref().or(before.endpoint.as_ref()).cloned(),
        tags: request.tags.as_ref().unwrap_or(&before.tags).clone(),
    }
}

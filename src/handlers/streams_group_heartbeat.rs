//! StreamsGroupHeartbeat (key 88), v0-1. Members of a streams group use this one request to join, stay in the
//! group, reconcile and leave.
//!
//! The coordinator names the internal topics that are missing. This handler creates them with the rights and
//! the quota of the client, whatever `auto.create.topics.enable` says. A failure is reported in the text of a
//! status, and the next heartbeat tries again.

use std::time::Duration;

use ketcd_base::types::{MaybeFuture, TopicName};
use ketcd_base::warn;
use ketcd_broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd_broker::admin::auto_create::KeptFor;
use ketcd_broker::admin::topics::{TopicSpec, is_internal};
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each};
use ketcd_client::requests::mirrors::MARK_SETTING;
use ketcd_coordinator::group::command::{Name, StreamsHeartbeatResult};
use ketcd_protocol::error::ErrorCode;
use ketcd_protocol::messages::streams_group::{
    InternalTopic, StreamsGroupHeartbeat, StreamsGroupHeartbeatResponse, Subtopology, Topology, status,
};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{Api, RequestContext, Versions};
use super::dispatch::quotas::MutationQuota;
use super::dispatch::wire_groups::{check_streams_groups, client_host, client_id, poll_in_order};

/// How long one heartbeat creates topics. The member must not miss the end of its session meanwhile.
const CREATE_FOR: Duration = Duration::from_secs(3);

impl Api for StreamsGroupHeartbeat {
    const VERSIONS: Versions = 0..=1;

    fn handle(mut self, context: RequestContext, access: Access) -> MaybeFuture<Self::Response> {
        if let Err(ApiError { code, message }) = check(&context, &access, &self) {
            return MaybeFuture::Ready(Self::Response {
                message: Some(message),
                ..Self::Response::with_error(code)
            });
        }

        self.client_id = client_id(&context);
        self.client_host = client_host(&context);
        let group = self.group.clone();
        let asked = context.broker.coordinators.group.ask(&group, Box::new(self));
        poll_in_order(async move {
            let StreamsHeartbeatResult { mut response, missing_topics } = match asked.await {
                Ok(result) => *result,
                Err(error) => return Self::Response::with_error(error),
            };
            // Without the box, this rare case would enlarge the future of every heartbeat.
            if !missing_topics.is_empty()
                && let Err(why) = Box::pin(create_topics(&context, &access, &group, &missing_topics)).await
            {
                log(&context, &group, &why);
                explain_missing_topics(&mut response, &why);
            }
            response
        })
    }
}

fn check(context: &RequestContext, access: &Access, request: &StreamsGroupHeartbeat) -> Result<(), ApiError> {
    // Kafka's client replaces this message with its own.
    check_streams_groups(context).inspect_err(|error| log(context, &request.group, &error.message))?;
    access.group(Operation::Read, &request.group)?;
    let Some(topology) = &request.topology else { return Ok(()) };

    check_topology(topology).map_err(|why| ApiError::new(ErrorCode::StreamsInvalidTopology, why))?;
    Ok(topology.topics().try_for_each(|topic| access.topic(Operation::Describe, topic))?)
}

/// Tells the operator why an application cannot run.
fn log(context: &RequestContext, group: &str, why: &str) {
    if let Some(kept_back) = context.may_log() {
        warn!(group, why, who = context.who(), kept_back, "a streams application cannot run");
    }
}

/// Checks what the coordinator cannot know: which topics and settings the broker keeps for itself.
fn check_topology(topology: &Topology) -> Result<(), String> {
    if let Some(topic) = topology.topics().find(|topic| is_internal(topic)) {
        return Err(format!(
            "Use of Kafka internal topics {topic} in a Kafka Streams topology is prohibited."
        ));
    }
    if let Some(topic) = topology.topics().find(|topic| TopicName::new(topic).is_err()) {
        return Err(format!("Topic names {topic} are not valid topic names."));
    }

    // These settings make CreateTopics do more than the right to create a topic allows.
    let mut configs =
        topology.subtopologies.iter().flat_map(Subtopology::internal_topics).flat_map(|it| &it.configs);
    match configs.find(|(key, _)| [TOPIC_ID_CONFIG, MARK_SETTING].contains(&&**key)) {
        Some((key, _)) => Err(format!("An internal topic cannot have the setting {key}.")),
        None => Ok(()),
    }
}

/// Creates the `topics` of a group, unless another heartbeat is doing that. The error is a sentence.
async fn create_topics(
    context: &RequestContext,
    access: &Access,
    group: &Name,
    topics: &[InternalTopic],
) -> Result<(), String> {
    check_create(access, topics)?;
    let Some(_turn) = context.broker.admin.creating_groups.take_turn(group) else { return Ok(()) };

    let image = context.broker.image();
    let missing = Vec::from_iter(topics.iter().filter(|topic| image.topic(&topic.name).is_none()));
    let mut quota = MutationQuota::new(context, 0);
    let deadline = Deadline::after(CREATE_FOR);
    let outcomes = each(missing, |topic| {
        let counted = quota.count(usize::try_from(topic.partitions).unwrap_or(0));
        async move {
            let created = async { create(context, topic, counted.and(deadline.start_element())?).await };
            created.await.map_err(|error| format!("Creation failed: {} ({error}).", topic.name))
        }
    });

    outcomes.await.into_iter().collect()
}

/// A client that may not create all topics creates none, because it could not use them.
fn check_create(access: &Access, topics: &[InternalTopic]) -> Result<(), String> {
    if access.quietly(|permissions| permissions.whole_cluster(Operation::Create)) {
        return Ok(());
    }
    match topics.iter().find(|topic| access.topic(Operation::Create, &topic.name).is_err()) {
        Some(topic) => Err(format!("Unauthorized to CREATE on topics {}.", topic.name)),
        None => Ok(()),
    }
}

async fn create(context: &RequestContext, topic: &InternalTopic, timeout: Duration) -> Result<(), ApiError> {
    let broker = &context.broker;
    if broker.admin.kept_names.kept_for(&topic.name, broker.cx.clock.moment()) == Some(KeptFor::Mirror) {
        return Err(ApiError::invalid("the name is kept for a mirror that was just deleted"));
    }

    let spec = TopicSpec {
        name: topic.name.to_string(),
        partitions: Some(topic.partitions),
        replication_factor: (topic.replication_factor > 0).then(|| topic.replication_factor.into()),
        configs: topic.configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        who: context.who(),
        // A changelog that has vanished in a restore must not come back empty.
        is_automatic: true,
        ..TopicSpec::default()
    };
    match broker.admin.create_topic(spec, false, timeout).await {
        Err(error) if error.code != ErrorCode::TopicAlreadyExists => Err(error),
        _ => Ok(()),
    }
}

fn explain_missing_topics(response: &mut StreamsGroupHeartbeatResponse, why: &str) {
    for missing in
        response.statuses.iter_mut().flatten().filter(|it| it.code == status::MISSING_INTERNAL_TOPICS)
    {
        missing.detail = format!("{}; {why}", missing.detail);
    }
}

//! CreateTopics (key 19), v2-7. Any broker assigns the replicas and creates a topic in one etcd transaction.
//!
//! - v5 returns partitions, replication factor and the effective configuration (KIP-525); v7 also the topic
//!   id.
//! - -1 selects the broker's `num.partitions` and `default.replication.factor` (KIP-464).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use ketcd_base::types::{BrokerId, words};
use ketcd_broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd_broker::admin::topics::{CreationMode, TopicSpec};
use ketcd_broker::auth::permissions::Permissions;
use ketcd_broker::errors::ApiError;
use ketcd_metadata::{Metadata, NewTopic};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::{check_once, timeout};
use super::dispatch::quotas::MutationQuota;
use super::dispatch::wire::{repeated, text, topic_name};

/// In earlier versions, a client above its mutation quota is throttled but not refused (KIP-599).
const FIRST_VERSION_WITH_QUOTAS: i16 = 6;
/// A request with more topics than this is logged in one line, not in one per topic.
pub(super) const LOGGED_ONE_BY_ONE: usize = 10;

impl AsyncApi for CreateTopicsRequest {
    const VERSIONS: Versions = 2..=7;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let repeated = repeated(self.topics.iter().map(|topic| topic.name.clone()));
        let mut mutations = MutationQuota::new(&context, FIRST_VERSION_WITH_QUOTAS);
        let timeout = timeout(self.timeout_ms);
        let validate_only = self.validate_only;
        let mode = CreationMode::from(validate_only);
        let are_many = self.topics.len() > LOGGED_ONE_BY_ONE && !validate_only;
        let created = self.topics.into_iter().map(|topic| {
            let partitions = if validate_only { 0 } else { partitions(&context, &topic) };
            let allowed = check(&access, &topic);
            let counted = allowed.and_then(|()| mutations.count(partitions));
            let admitted = counted.and(check_once(&repeated, &topic.name, "topic"));
            let name = topic.name.clone();
            let spec = admitted.and_then(|()| spec_of(topic, context.who(), are_many));
            create(&context, &access, name, spec, mode.clone(), timeout)
        });
        let created: Vec<_> = created.collect();
        let results = join_all(created).await;
        let created = results.iter().filter(|topic| are_many && topic.error_code == 0);
        log_many(&context, "created", created.map(|topic| &topic.name));
        CreateTopicsResponse::default()
            .with_topics(results)
            .with_throttle_time_ms(mutations.throttle_time_ms())
    }
}

/// Logs the one line of a request with many topics.
pub(super) fn log_many<'n>(context: &RequestContext, done: &str, names: impl Iterator<Item = &'n TopicName>) {
    let names: Vec<&str> = names.map(|name| name.as_str()).collect();
    if !names.is_empty() {
        let topics = words::count(names.len(), "topic");
        Metadata::log_change(&context.who(), &format!("{done} {topics}: {}", names.join(", ")));
    }
}

/// Whether the client may create this topic.
fn check(access: &Access, topic: &CreatableTopic) -> Result<(), ApiError> {
    if !access.may(|permissions| permissions.whole_cluster(Operation::Create)) {
        access
            .topic(Operation::Create, &topic.name)
            .map_err(|code| ApiError::new(code, "Authorization failed."))?;
    }
    // Logs of a deleted topic can hold records that this client had no permission to read.
    if topic.configs.iter().any(|config| config.name.as_str() == TOPIC_ID_CONFIG) {
        access.cluster(Operation::Alter).map_err(|_| ErrorCode::TopicAuthorizationFailed)?;
    }
    Ok(())
}

/// The number of partitions that are created.
fn partitions(context: &RequestContext, topic: &CreatableTopic) -> usize {
    if context.broker.image().topic(&topic.name).is_some() {
        return 0;
    }
    let asked = usize::try_from(topic.num_partitions).ok();
    let default = || usize::try_from(context.broker.broker_config().num_partitions).unwrap_or(0);
    if topic.assignments.is_empty() { asked.unwrap_or_else(default) } else { topic.assignments.len() }
}

async fn create(
    context: &RequestContext,
    access: &Access,
    name: TopicName,
    spec: Result<TopicSpec, ApiError>,
    mode: CreationMode,
    timeout: Duration,
) -> CreatableTopicResult {
    let created = async { context.broker.admin.create_topic(spec?, mode, timeout).await };
    match created.await {
        Ok(created) => described(context, access, &created),
        Err(error) => CreatableTopicResult::default()
            .with_name(name)
            .with_error_code(error.code.code())
            .with_error_message(error.text())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(Some(Vec::new())),
    }
}

fn spec_of(topic: CreatableTopic, who: String, is_one_of_many: bool) -> Result<TopicSpec, ApiError> {
    let mut by_index: BTreeMap<i32, Vec<BrokerId>> = BTreeMap::new();
    for one in &topic.assignments {
        by_index.insert(one.partition_index, one.broker_ids.iter().map(|id| BrokerId(id.0)).collect());
    }
    if !by_index.keys().copied().eq(0..i32::try_from(topic.assignments.len()).unwrap_or(i32::MAX)) {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    let mut configs = BTreeMap::new();
    for config in topic.configs {
        let name = config.name.as_str().to_owned();
        let Some(value) = config.value else {
            let message = format!("configuration {name} has no value");
            return Err(ApiError::new(ErrorCode::InvalidConfig, message));
        };
        configs.insert(name, value.as_str().to_owned());
    }
    Ok(TopicSpec {
        is_automatic: false,
        name: topic.name.as_str().to_owned(),
        partitions: (topic.num_partitions != -1).then_some(topic.num_partitions),
        replication_factor: (topic.replication_factor != -1).then(|| i32::from(topic.replication_factor)),
        assignment: (!by_index.is_empty()).then(|| by_index.into_values().collect()),
        who,
        is_one_of_many,
        configs,
    })
}

fn described(context: &RequestContext, access: &Access, created: &NewTopic) -> CreatableTopicResult {
    let result = CreatableTopicResult::default()
        .with_name(topic_name(&created.name))
        .with_topic_id(created.id.uuid())
        .with_error_message(None);
    let sees_configs =
        |permissions: &Permissions| permissions.topic(Operation::DescribeConfigs, created.name.as_str());
    if context.version >= 5 && !access.quietly(sees_configs) {
        let code = ErrorCode::TopicAuthorizationFailed.code();
        let result = result.with_topic_config_error_code(code).with_configs(None);
        return result.with_num_partitions(-1).with_replication_factor(-1);
    }
    let image = context.broker.image();
    let dynamic = context.broker.cx.dynamic(&image);
    let rows = context.broker.cx.config.describe_topic(&created.configs, &dynamic, |_| true);
    let configs = rows.into_iter().map(|row| {
        CreatableTopicConfigs::default()
            .with_name(text(row.name))
            .with_value(row.value.as_ref().map(text))
            .with_read_only(row.read_only)
            .with_config_source(row.source.code())
            .with_is_sensitive(row.sensitive)
    });
    let replicas = created.assignment.first().map_or(0, Vec::len);
    result
        .with_num_partitions(i32::try_from(created.assignment.len()).unwrap_or(i32::MAX))
        .with_replication_factor(i16::try_from(replicas).unwrap_or(i16::MAX))
        .with_configs(Some(configs.collect()))
}

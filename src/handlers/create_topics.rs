//! CreateTopics (key 19), v2-7. Any broker assigns the replicas and creates a topic in one etcd transaction.
//!
//! - v5 returns partitions, replication factor and the effective configuration (KIP-525); v7 also the topic
//!   id.
//! - -1 selects the broker's `num.partitions` and `default.replication.factor` (KIP-464).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, TopicName};
use ketcd_base::types::{BrokerId, MaybeFuture, TopicId, words};
use ketcd_broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd_broker::admin::topics::{CreationMode, TopicSpec};
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each};
use ketcd_client::requests::mirrors::MARK_SETTING;
use ketcd_metadata::Metadata;
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, handled};
use super::dispatch::long_list::LongList;
use super::dispatch::outcome::{check_once, timeout};
use super::dispatch::quotas::MutationQuota;
use super::dispatch::reply::{CloseReason, Reply};
use super::dispatch::wire::{repeated, text};

/// In earlier versions, a client above its mutation quota is throttled but not refused (KIP-599).
const FIRST_VERSION_WITH_QUOTAS: i16 = 6;
/// From this version on, the response describes each new topic (KIP-525).
const FIRST_VERSION_WITH_CONFIGS: i16 = 5;
/// A request with more topics than this is logged in one line, not in one per topic.
pub(super) const LOGGED_ONE_BY_ONE: usize = 10;

impl RawApi for CreateTopicsRequest {
    const KEY: i16 = ApiKey::CreateTopics as i16;
    const VERSIONS: Versions = 2..=7;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = decode(&context, body)?;
        let handle = |context, access| MaybeFuture::Pending(Box::pin(handle(request, context, access)));
        Ok(handled(context, Self::KEY, handle, |context, handled, pause| {
            let (results, mutation_pause) = handled?;
            Ok(results.finish(context, pause.max(mutation_pause)))
        }))
    }
}

/// What the response says about a new topic. Its assignment is left out, because it can take megabytes.
struct Created {
    id: TopicId,
    partitions: usize,
    replication_factor: usize,
    configs: BTreeMap<String, String>,
}

type Outcome = (TopicName, Result<Created, ApiError>);

/// Returns the results, and how long the client must pause because of its quota for mutations.
async fn handle(
    request: CreateTopicsRequest,
    context: RequestContext,
    access: Access,
) -> Result<(LongList, Duration), CloseReason> {
    let mut mutations = MutationQuota::new(&context, FIRST_VERSION_WITH_QUOTAS);
    let outcomes = create_all(&context, &access, request, &mut mutations).await;

    let mut results = LongList::new(CreateTopicsRequest::KEY);
    for (name, outcome) in outcomes {
        let result = match outcome {
            Ok(created) => described(&context, &access, name, &created, results.is_full(&context)),
            Err(error) => refused(name, &error),
        };
        let error_code = result.error_code;
        results.push(&context, result, error_code).await?;
    }
    Ok((results, timeout(mutations.throttle_time_ms())))
}

async fn create_all(
    context: &RequestContext,
    access: &Access,
    request: CreateTopicsRequest,
    mutations: &mut MutationQuota<'_>,
) -> Vec<Outcome> {
    let repeated = repeated(request.topics.iter().map(|topic| topic.name.clone()));
    let deadline = Deadline::after(timeout(request.timeout_ms));
    let validate_only = request.validate_only;
    let mode = CreationMode::from(validate_only);
    let are_many = request.topics.len() > LOGGED_ONE_BY_ONE && !validate_only;

    let outcomes = each(request.topics, |topic| {
        let partitions = if validate_only { 0 } else { partitions(context, &topic) };
        let allowed = check(access, &topic);
        let counted = allowed.and_then(|()| mutations.count(partitions));
        let admitted = counted.and(check_once(&repeated, &topic.name, "topic"));
        let name = topic.name.clone();
        let spec = admitted.and_then(|()| spec_of(topic, context.who(), are_many));
        create(context, spec, mode.clone(), deadline).map(|outcome| (name, outcome))
    });
    let outcomes = outcomes.await;

    if are_many {
        let created = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        log_many(context, "created", created.map(|(name, _)| name));
    }
    outcomes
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
    if topic.configs.iter().any(|config| config.name.as_str() == MARK_SETTING) {
        let why = "Authorization failed: creating a mirror needs Alter on the topic.";
        access.topic(Operation::Alter, &topic.name).map_err(|code| ApiError::new(code, why))?;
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
    spec: Result<TopicSpec, ApiError>,
    mode: CreationMode,
    deadline: Deadline,
) -> Result<Created, ApiError> {
    let topic = context.broker.admin.create_topic(spec?, mode, deadline.start_element()?).await?;
    Ok(Created {
        id: topic.id,
        partitions: topic.assignment.len(),
        replication_factor: topic.assignment.first().map_or(0, Vec::len),
        configs: topic.configs,
    })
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

fn refused(name: TopicName, error: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(error.code.code())
        .with_error_message(error.text())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

/// The result for a topic that was created. It has no settings if the client may not see them, or if the
/// response `is_full`.
fn described(
    context: &RequestContext,
    access: &Access,
    name: TopicName,
    created: &Created,
    is_full: bool,
) -> CreatableTopicResult {
    let may_describe = access.quietly(|permissions| permissions.topic(Operation::DescribeConfigs, &name));
    let result = CreatableTopicResult::default()
        .with_name(name)
        .with_topic_id(created.id.uuid())
        .with_error_message(None);
    if context.version < FIRST_VERSION_WITH_CONFIGS {
        return result;
    }
    if !may_describe || is_full {
        let code =
            if may_describe { ErrorCode::MessageTooLarge } else { ErrorCode::TopicAuthorizationFailed };
        let result = result.with_topic_config_error_code(code.code()).with_configs(None);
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
    result
        .with_num_partitions(i32::try_from(created.partitions).unwrap_or(i32::MAX))
        .with_replication_factor(i16::try_from(created.replication_factor).unwrap_or(i16::MAX))
        .with_configs(Some(configs.collect()))
}

//! DescribeConfigs (key 32), v1-4. The effective configuration of topics, brokers and groups, with source,
//! synonyms, type and documentation, all from the one registry of keys.
//!
//! - Resources: 2 topic; 4 broker (its own id, or the empty name for the cluster-wide dynamic values); 8 this
//!   broker's loggers; 32 group, whether it exists or not; 99, only in ketcd: what `ketcd apply` remembers
//!   ([`stored`]).
//! - Some keys of brokers and topics are not settings, but ketcd's [`reports`].

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use ketcd_base::types::MaybeFuture;
use ketcd_broker::admin::configs::entries;
use ketcd_broker::errors::ApiError;
use ketcd_client::reports::PROBLEMS;
use ketcd_config::key::Kind;
use ketcd_config::{ConfigRow, ConfigSource, REPLICATION_FACTOR};
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::Applied;
use ketcd_protocol::error::ErrorCode;
use ketcd_resources::owners::stored;

use super::broker_loggers;
use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, handled};
use super::dispatch::long_list::LongList;
use super::dispatch::reply::{CloseReason, Reply};
use super::dispatch::wire::{RESOURCE_BROKER_LOGGER, config_entity, keep_first, text};
use super::reports::{self, QUESTIONS, Question};

/// The documentation of each entry that is a report.
const REPORT_DOCUMENTATION: &str = "A report of this broker, as JSON; not a setting";

impl RawApi for DescribeConfigsRequest {
    const KEY: i16 = ApiKey::DescribeConfigs as i16;
    const VERSIONS: Versions = 1..=4;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = decode(&context, body)?;
        let handle = |context, access| MaybeFuture::Pending(Box::pin(handle(request, context, access)));
        Ok(handled(context, Self::KEY, handle, |context, results, pause| Ok(results?.finish(context, pause))))
    }
}

async fn handle(
    mut request: DescribeConfigsRequest,
    context: RequestContext,
    access: Access,
) -> Result<LongList, CloseReason> {
    keep_first(&mut request.resources, |one| (one.resource_type, one.resource_name.clone()));

    let mut results = LongList::new(DescribeConfigsRequest::KEY);
    for resource in &request.resources {
        let described = if results.is_full(&context) {
            let message =
                "the response is too large for the broker's memory: describe fewer resources at once";
            Err(ApiError::new(ErrorCode::MessageTooLarge, message))
        } else {
            describe(&context, &access, &request, resource).await
        };

        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let result = match described {
            Ok(entries) => result.with_configs(entries),
            Err(error) => result.with_error_code(error.code.code()).with_error_message(error.text()),
        };
        let error_code = result.error_code;
        results.push(&context, result, error_code).await?;
    }
    Ok(results)
}

/// Returns the entries of one resource of `request`.
async fn describe(
    context: &RequestContext,
    access: &Access,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    if resource.resource_type == RESOURCE_BROKER_LOGGER {
        return loggers(context, access, resource);
    }

    let questions = questions_in(resource);
    let mut entries = Vec::new();
    // Brokers ask each other for reports all the time, and need no permission to read settings for some.
    if questions.is_empty() || questions.len() != named_keys(resource).len() {
        let entity = entity(access, resource)?;
        let wanted = rows(context, &entity, resource)?.into_iter().filter(|row| is_asked(resource, row.name));
        entries.extend(wanted.map(|row| entry(row, request.include_synonyms, request.include_documentation)));
        entries.extend(applied(context, &entity).into_iter().map(|(name, value)| read_only(name, value)));
    }
    for (question, key) in questions {
        let report = match question.answer(&context.broker, access, &resource.resource_name, key).await {
            // A request for all keys still gets the settings.
            Err(_) if named_keys(resource).is_empty() => continue,
            report => report?,
        };
        let documentation = request.include_documentation.then(|| text(REPORT_DOCUMENTATION));
        entries.push(read_only(key.to_owned(), report).with_documentation(documentation));
    }
    Ok(entries)
}

/// The reports that a resource requests, each with the first key that names it. Most reports are expensive,
/// so a request for all keys gets only the problems.
fn questions_in(resource: &DescribeConfigsResource) -> Vec<(&'static Question, &str)> {
    let named = named_keys(resource);
    let keys = || named.iter().map(StrBytes::as_str).chain(named.is_empty().then_some(PROBLEMS.name));
    let asked = |question: &'static Question| {
        let is_asked =
            |key: &&str| question.is_asked_by(resource.resource_type, &resource.resource_name, key);
        Some((question, keys().find(is_asked)?))
    };
    QUESTIONS.iter().filter_map(asked).collect()
}

/// The requested loggers of this broker, with their levels as values.
fn loggers(
    context: &RequestContext,
    access: &Access,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let levels = broker_loggers::describe(context, access, &resource.resource_name)?;
    let asked = levels.into_iter().filter(|(logger, _)| is_asked(resource, logger));
    let entries = asked.map(|(logger, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(logger))
            .with_value(Some(text(level.name())))
            .with_config_source(ConfigSource::BrokerLogger.code())
    });
    Ok(entries.collect())
}

fn entity(access: &Access, resource: &DescribeConfigsResource) -> Result<ConfigEntity, ApiError> {
    config_entity(access, Operation::DescribeConfigs, resource.resource_type, &resource.resource_name)
}

/// The settings of a resource.
fn rows(
    context: &RequestContext,
    entity: &ConfigEntity,
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigRow>, ApiError> {
    let broker = &context.broker;
    reports::check_own_id(broker.id(), entity)?;

    let image = broker.image();
    let dynamic = broker.cx.dynamic(&image);
    let entries = entries(&image, entity);
    match entity {
        ConfigEntity::Topic(name) if image.topic(name.as_str()).is_none() => {
            // Kafka sends an empty message here.
            Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, ""))
        }
        ConfigEntity::Topic(_) => {
            Ok(broker.cx.config.describe_topic(entries, &dynamic, |name| is_asked(resource, name)))
        }
        ConfigEntity::Group(_) => Ok(broker.cx.config.describe_group(entries, &dynamic)),
        ConfigEntity::ClusterDefault => Ok(broker.cx.config.describe_cluster_default(entries)),
        ConfigEntity::Broker(id) => {
            let mut rows = broker.cx.config.describe_broker(*id, &dynamic);
            if let Some(row) = rows.iter_mut().find(|row| row.name == REPLICATION_FACTOR) {
                row.value = Some(broker.admin.default_replicas(&image).to_string());
            }
            Ok(rows)
        }
        ConfigEntity::Applied(_) => Ok(Vec::new()),
        ConfigEntity::ClientMetrics(_)
        | ConfigEntity::User(_)
        | ConfigEntity::Token(_)
        | ConfigEntity::Tier(_)
        | ConfigEntity::RemoteStore
        | ConfigEntity::Limit(_)
        | ConfigEntity::RestoredOffsets(_)
        | ConfigEntity::Quota(_) => Err(ApiError::invalid("client metrics have no configuration here")),
    }
}

/// The entries that `ketcd apply` has stored, if `entity` is one of its resources.
fn applied(context: &RequestContext, entity: &ConfigEntity) -> Vec<(String, String)> {
    match entity {
        ConfigEntity::Applied(Applied::Everything) => stored::all_entries(&context.broker.image()),
        ConfigEntity::Applied(_) => entries(&context.broker.image(), entity).clone().into_iter().collect(),
        _ => Vec::new(),
    }
}

/// An entry that is not a setting. It counts as a default, so that tools that compare configurations ignore
/// it.
fn read_only(name: String, value: String) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult::default()
        .with_name(text(name))
        .with_value(Some(text(value)))
        .with_read_only(true)
        .with_config_source(ConfigSource::Default.code())
        .with_config_type(Kind::String.code())
}

/// Whether a key is requested. A null or empty list requests all of them.
fn is_asked(resource: &DescribeConfigsResource, name: &str) -> bool {
    let named = named_keys(resource);
    named.is_empty() || named.iter().any(|key| key.as_str() == name)
}

fn named_keys(resource: &DescribeConfigsResource) -> &[StrBytes] {
    resource.configuration_keys.as_deref().unwrap_or_default()
}

fn entry(row: ConfigRow, synonyms: bool, documentation: bool) -> DescribeConfigsResourceResult {
    let names = if synonyms { row.synonyms.as_slice() } else { &[] };
    let synonyms = names.iter().map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(text(synonym.name))
            .with_value(synonym.value.as_ref().map(text))
            .with_source(synonym.source.code())
    });
    DescribeConfigsResourceResult::default()
        .with_name(text(row.name))
        .with_value(row.value.as_ref().map(text))
        .with_read_only(row.read_only)
        .with_config_source(row.source.code())
        .with_is_sensitive(row.sensitive)
        .with_synonyms(synonyms.collect())
        .with_config_type(row.kind.code())
        .with_documentation(documentation.then(|| text(row.documentation)))
}
